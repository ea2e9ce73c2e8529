use consensus_actors::{
    prelude::*,
    saga::{StepOutcome, Undo},
};

#[derive(Clone, Serialize, Deserialize)]
struct PlaceOrder;

#[saga]
impl PlaceOrder {
    #[step(undo = relase)]
    async fn reserve(&self) -> StepOutcome<u32, String> {
        StepOutcome::Done(1)
    }

    #[step(undo = reserve)]
    async fn charge(&self) -> StepOutcome<u32> {
        StepOutcome::Done(1)
    }

    #[step(undo = unload, after(reserve))]
    async fn load(&self) -> StepOutcome<u32> {
        StepOutcome::Done(1)
    }

    fn unload(load: &u32, charge: Option<&u32>, reserve: Option<u32>) {
        let _ = (load, charge, reserve);
    }

    async fn release(&self) -> Undo {
        Undo::Done
    }
}

fn main() {}
