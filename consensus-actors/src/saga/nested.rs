//! Steps that are sagas.

use consensus_core::{
    Outcome,
    saga::{EffectKey, Order, Parent, SagaId},
};

use super::{
    SagaCx, SagaDefinition,
    handle::Run,
    listed::Saga,
    outcome::{StepOutcome, Undo},
};
use crate::base::error::{Code, Error};

/// The reason for an unknown outcome if the step does not run on a node with sagas.
const NO_SAGAS: &str = "the step does not run on a node with sagas";

impl SagaCx {
    /// Runs another saga as this step. Its definition must be registered with the same sagas. If
    /// the step is requested again, on any node, it finds the saga that was already started.
    ///
    /// The step is done with the output of the nested saga, and rejected if the nested saga was
    /// undone. Its outcome is unknown if the nested saga takes longer than the timeout of the step,
    /// so choose a timeout that is long enough for the nested saga. The compensation is
    /// [`SagaCx::undo_saga`]. For it, the log of the nested saga is kept until the parent saga has
    /// ended.
    ///
    /// Keys that the nested saga [`holds`](SagaDefinition::holds) are held for the parent saga,
    /// until that has ended. If the two would wait for other sagas in a circle, the step is
    /// rejected.
    pub async fn saga<S: SagaDefinition>(&self, input: S) -> StepOutcome<S::Output> {
        let Some(sagas) = self.common.sagas.get() else { return StepOutcome::unknown(NO_SAGAS) };
        let parent = Parent { step: self.action(), epoch: self.epoch() };
        let run = match sagas.begin(self.child(), &input, Some(parent)).await {
            Ok(run) => run,
            Err(error) => return start_failure(self.key(), &error),
        };
        match run.wait().await {
            Ok(Saga::Completed(output)) => StepOutcome::Done(output),
            Ok(Saga::Compensated { failed: Some(step), cause }) => {
                StepOutcome::Rejected(format!("the nested saga failed at step {step:?}: {cause}"))
            }
            Ok(Saga::Compensated { failed: None, cause }) => StepOutcome::Rejected(cause),
            Ok(Saga::Stuck { hint, .. }) => {
                StepOutcome::unknown(format_args!("the nested saga is stuck: {hint}"))
            }
            Ok(Saga::Abandoned) => StepOutcome::unknown("the nested saga was abandoned"),
            Err(error) => StepOutcome::unknown(error),
        }
    }

    /// Undoes the saga that this step started, whether it is under way, completed or was never
    /// started. This fails if the nested saga has already requested its pivot, or if it is stuck.
    pub async fn undo_saga(&self) -> Undo {
        let Some(sagas) = self.common.sagas.get() else { return Undo::unknown(NO_SAGAS) };
        let child = self.child();
        let reason = format!("its parent saga {:032x} is being undone", self.key().saga.0);
        let refusal = match sagas.order(child, Order::Revoke, &reason).await {
            Ok(()) => String::new(),
            // It was never started. It cannot start later, because the log says that its step is
            // undone.
            Err(error) if error.code() == Code::UnknownSaga => return Undo::Done,
            // It may be in the process of being undone, or may be undone already.
            Err(error) if error.code() == Code::OrderRefused => error.message().to_owned(),
            Err(error) => return Undo::unknown(error),
        };
        let id = format!("{:032x}", child.0);
        match Run::<()>::of(sagas, child).standing().await {
            Ok(Saga::Compensated { .. }) => Undo::Done,
            Ok(Saga::Completed(_)) => Undo::Failed(format!(
                "nested saga {id} has completed and cannot be undone: {refusal}"
            )),
            Ok(Saga::Abandoned) => Undo::Failed(format!("nested saga {id} was abandoned")),
            Ok(Saga::Stuck { hint, .. }) => {
                Undo::Failed(format!("nested saga {id} is stuck: {hint}"))
            }
            Err(error) => Undo::unknown(error),
        }
    }

    /// Returns the id of the nested saga. It is the same for all attempts.
    fn child(&self) -> SagaId {
        SagaId::of_step(self.key())
    }
}

/// Returns the outcome if a nested saga could not be started. An error that would occur again is a
/// refusal.
fn start_failure<T>(key: EffectKey, error: &Error) -> StepOutcome<T> {
    tracing::debug!(%key, "a nested saga was not started: {error}");
    match (error.code(), error.outcome()) {
        (Code::KeyHeld | Code::TooLarge | Code::InvalidArgument, Outcome::NotApplied) => {
            StepOutcome::Rejected(error.message().to_owned())
        }
        (_, _) => StepOutcome::unknown(error),
    }
}
