//! Participants that panic. Without an answer, their transactions would never end.

use std::{
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::Arc,
    task::Poll,
};

use bytes::Bytes;
use consensus_core::{Outcome, transaction::TransactionId};

use super::participant::{BranchInfo, Participant, ParticipantFuture, Vote};
use crate::base::{
    error::{Code, Error, Result},
    simulation::as_program,
};

/// Runs a future of the program. Returns `None` if it panics.
pub(crate) async fn catch_panic<T>(work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    poll_fn(|cx| {
        let polled = catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(cx)));
        polled.map_or(Poll::Ready(None), |polled| polled.map(Some))
    })
    .await
}

/// A participant whose panics are errors.
pub(crate) struct PanicGuard<P>(pub(super) Arc<P>);

/// Calls a method of a participant within its own future, so that any panic is caught.
async fn guarded<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    catch_panic(as_program("participant", call)).await.unwrap_or_else(|| {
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
