use consensus_actors::{
    prelude::*,
    saga::{StepOutcome, Undo},
};

#[derive(Clone, Serialize, Deserialize)]
struct PlaceOrder;

#[saga]
impl PlaceOrder {
    #[step]
    async fn reserve(&self) -> StepOutcome<u32> {
        StepOutcome::Done(1)
    }

    #[step(undo = refund, no_effect)]
    async fn charge(&self) -> StepOutcome<u32> {
        StepOutcome::Done(1)
    }

    async fn refund(&self) -> Undo {
        Undo::Done
    }

    #[step(pivot, undo = refund)]
    async fn ship(&self) -> StepOutcome<u32> {
        StepOutcome::Done(1)
    }
}

fn main() {}
