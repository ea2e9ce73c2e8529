//! Participants that panic. Without an answer, their transactions would never end.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::Bytes;
use consensus_core::{Outcome, transaction::TransactionId};

use super::participant::{BranchInfo, Participant, ParticipantFuture, Vote};
use crate::base::{
    attempt::catch_panic,
    error::{Code, Error, Result},
    simulation::as_program,
};

/// A participant whose panics are errors.
pub(crate) struct PanicGuard<P>(pub(super) Arc<P>);

/// Calls a method of a participant within its own future, so that any panic is caught.
async fn guarded<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    catch_panic(as_program("participant", call)).await.unwrap_or_else(|_| {
        let message = "the participant panicked; see the log of the node that has it";
        Err(Error::new(Code::Panicked, message).having(Outcome::Unknown))
    })
}

impl<P: Participant> Participant for PanicGuard<P> {
    fn prepare(&self, info: BranchInfo, request: Bytes) -> ParticipantFuture<'_, Result<Vote>> {
        Box::pin(guarded(async move { self.0.prepare(info, request).await }))
    }

    fn commit(&self, id: TransactionId) -> ParticipantFuture<'_, Result> {
        Box::pin(guarded(async move { self.0.commit(id).await }))
    }

    fn abort(&self, id: TransactionId) -> ParticipantFuture<'_, Result> {
        Box::pin(guarded(async move { self.0.abort(id).await }))
    }

    fn in_doubt(&self) -> ParticipantFuture<'_, Result<Vec<BranchInfo>>> {
        Box::pin(guarded(async move { self.0.in_doubt().await }))
    }

    fn warning(&self) -> Option<String> {
        catch_unwind(AssertUnwindSafe(|| self.0.warning())).ok()?
    }
}
