use consensus_actors::{
    prelude::*,
    saga::{StepOutcome, Undo},
};

#[derive(Clone, Serialize, Deserialize)]
struct PlaceOrder;

#[saga]
impl PlaceOrder {
    #[step(no_effect)]
    async fn reserve(&self) -> StepOutcome<u32> {
        StepOutcome::Done(1)
    }

    #[step(undo = refund)]
    async fn charge(&self) -> StepOutcome<u32> {
        StepOutcome::Done(1)
    }

    async fn refund(&self, charge: Option<&u32>, reserve: &u32) -> Undo {
        let _ = (charge, reserve);
        Undo::Done
    }
}

fn main() {}
