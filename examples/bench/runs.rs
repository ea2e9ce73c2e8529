//! The workflow that `comparison/workflows` and `comparison/workflow_peaks` measure.

use consensus_actors::{
    Family, Result,
    prelude::*,
    workflow::{Ending, Flow, Run, StepOutcome, Stop, Workflow},
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Clone, Serialize, Deserialize, Deterministic)]
#[serde(rename_all = "snake_case")]
enum Job {
    ThreeSteps,
    OneStep,
    /// Waits for so many children with one step each.
    Children(u32),
    Sleep,
}

impl Workflow for Job {
    type Output = ();
    type Services = Family<Run<Self>>;

    async fn run(&self, flow: &mut Flow, jobs: &Self::Services) -> Result<(), Stop> {
        match self {
            Self::ThreeSteps => {
                for name in ["first", "second", "third"] {
                    flow.step(name, async |_| StepOutcome::Done(())).await?;
                }
                Ok(())
            }
            Self::OneStep => flow.step("only", async |_| StepOutcome::Done(())).await,
            Self::Children(count) => {
                let parent = flow.key().to_owned();
                let children =
                    (0..*count).map(|child| (format!("{parent}.{child}"), Self::OneStep));
                let endings = flow.children("children", jobs, children).await?;
                endings.into_iter().try_for_each(Ending::output)
            }
            Self::Sleep => flow.sleep("30d").await,
        }
    }
}

#[consensus_actors::main]
async fn main(node: Node) -> Result {
    let jobs = node.family::<Run<Job>>("jobs").await?;
    node.workflow(&jobs, jobs.clone())?;
    node.schedules("schedules", &jobs).await?;
    node.run().await
}
