use consensus_actors::{
    prelude::*,
    saga::{LockKeys, StepOutcome},
};

#[derive(Clone, Serialize, Deserialize)]
struct PlaceOrder;

#[saga(holds = kyes)]
impl PlaceOrder {
    fn keys(&self) -> LockKeys {
        LockKeys::waiting(["stock"])
    }

    #[step(no_effect)]
    async fn reserve(&self) -> StepOutcome<u32> {
        StepOutcome::Done(1)
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Pay;

#[saga(holds = keys)]
impl Pay {
    async fn keys(&self) -> LockKeys {
        LockKeys::nothing()
    }

    #[step(no_effect)]
    async fn charge(&self) -> StepOutcome<u32> {
        StepOutcome::Done(1)
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Ship;

#[saga(holds = keys)]
impl Ship {
    fn keys(&self) -> Vec<String> {
        Vec::new()
    }

    #[step(no_effect)]
    async fn book(&self) -> StepOutcome<u32> {
        StepOutcome::Done(1)
    }
}

fn main() {}
