use consensus_actors::{
    prelude::*,
    saga::{StepOutcome, SagaCx, Undo},
};

#[derive(Clone, Serialize, Deserialize)]
struct PlaceOrder;

#[derive(Serialize, Deserialize)]
struct Plain;

#[saga]
impl Plain {
    #[step(undo = release)]
    async fn reserve(&self, cx: &SagaCx) -> StepOutcome<u32> {
        StepOutcome::Done(cx.attempt())
    }

    async fn release(&self, reserve: Option<&u32>) -> Undo {
        let _ = reserve;
        Undo::Done
    }
}

#[saga]
impl PlaceOrder {
    #[step(no_effect)]
    async fn reserve(&self) -> StepOutcome<()> {
        let here = std::rc::Rc::new(1);
        std::future::ready(()).await;
        drop(here);
        StepOutcome::Done(())
    }
}

fn main() {}
