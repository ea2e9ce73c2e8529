use consensus_actors::{
    prelude::*,
    saga::{StepOutcome, Undo},
};

#[derive(Clone, Serialize, Deserialize)]
struct PlaceOrder;

#[saga]
impl PlaceOrder {
    #[step(retriable)]
    async fn greet(&self) -> StepOutcome<()> {
        StepOutcome::Done(())
    }

    #[step(pivot)]
    async fn ship(&self) -> StepOutcome<()> {
        StepOutcome::Done(())
    }

    #[step(pivot)]
    async fn bill(&self) -> StepOutcome<()> {
        StepOutcome::Done(())
    }

    #[step(undo = unmail)]
    async fn mail(&self) -> StepOutcome<()> {
        StepOutcome::Done(())
    }

    async fn unmail(&self) -> Undo {
        Undo::Done
    }

    #[step(no_effect)]
    async fn look(&self) -> StepOutcome<()> {
        StepOutcome::Done(())
    }
}

fn main() {}
