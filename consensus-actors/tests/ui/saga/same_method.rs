use consensus_actors::{prelude::*, saga::StepOutcome};

#[derive(Clone, Serialize, Deserialize)]
struct PlaceOrder;

#[saga]
impl PlaceOrder {
    #[step(no_effect)]
    async fn reserve(&self) -> StepOutcome<()> {
        StepOutcome::Done(())
    }

    #[step(no_effect)]
    async fn reserve(&self) -> StepOutcome<()> {
        StepOutcome::Done(())
    }
}

fn main() {}
