use consensus_actors::{
    prelude::*,
    saga::{StepOutcome, Undo},
};

#[derive(Clone, Serialize, Deserialize)]
struct PlaceOrder;

#[saga]
impl PlaceOrder {
    #[step(no_effect)]
    async fn reserve(&self) -> StepOutcome<String> {
        StepOutcome::Done(String::new())
    }

    #[step(no_effect)]
    async fn charge(&self, reserve: &u64) -> StepOutcome<u32> {
        StepOutcome::Done(*reserve as u32)
    }

    #[step(undo = unload)]
    async fn load(&self) -> StepOutcome<u32> {
        StepOutcome::Done(1)
    }

    async fn unload(&self, load: Option<&u64>) -> Undo {
        let _ = load;
        Undo::Done
    }
}

fn main() {}
