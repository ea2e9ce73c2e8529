//! How an attempt claims its idempotency key, so that no earlier attempt can commit any more.
//!
//! A key without a scope is claimed by every attempt. To save a round, the first requests to groups
//! go out together with the claim. Their answers count only after the claim has succeeded: a group
//! may refuse merely because an earlier attempt has committed, and the caller must then get the
//! replies of that attempt.
//!
//! A key with a scope is claimed only before a service is called, after a refusal, and if an earlier
//! attempt has claimed it.
//!
//! The claim after a refusal stores that refusal, and later claims for the same calls get it.

use std::{pin::pin, sync::Arc, time::Duration};

use consensus_core::{
    GroupId,
    internal::KeyTask,
    replica::Versions,
    transaction::{Answer, Effect, Event, KeyHome, Role, TransactionCommand},
};
use futures_util::StreamExt;
use tokio::time::timeout;

use super::{
    attempt::{Answered, Attempt, End},
    branch::HomeGroup,
    requests::{describe, of_begin},
    services::send,
};
use crate::base::{
    error::{Code, Result},
    known_bugs::KnownBug,
};

/// How long an attempt keeps its locks while its claim has no answer. The key's group may lack a
/// quorum, or its hand-over may be waiting for transactions that need these locks.
const QUICK_CLAIM_MAX: Duration = Duration::from_millis(250);

/// A node that has just joined does not know the group's versions yet. The leader then decides.
fn may_keep_refusals(group: &HomeGroup) -> bool {
    let versions = group.info.status.versions();
    versions.keeps_refusals() || versions.framework == Versions::FIRST.framework
}

impl Attempt {
    /// Decides, with the claims that the idempotency key needs. An error is the end that a claim has
    /// brought about.
    pub(super) async fn decide_with_key(&mut self) -> Result<End, End> {
        let plan = Arc::clone(&self.plan);
        if let Some(key_home) = &plan.key_home {
            self.claim(key_home).await.inspect_err(|_| self.abort_branches())?;
        }
        if self.claims_scope
            && let Some(group) = plan.group_of_scope()
        {
            let answer = self.send_claim(&group, None).await;
            self.read_claim(&group, answer)?;
        }
        let end = self.decide().await;
        let is_refused = self.has_refusal && matches!(end, End::Answered(Err(_)));
        if is_refused {
            // Another call with the same key may have caused the refusal by its commit, or may be
            // about to commit. A claim finds out the former, and prevents the latter.
            let scope = plan.group_of_scope();
            let mut groups = plan.key_home.iter().chain(&scope).peekable();
            while let Some(group) = groups.next() {
                // Only after the last claim is it certain that no call has committed.
                let keeps_refusal =
                    plan.is_refusal_final && groups.peek().is_none() && may_keep_refusals(group);
                let refusal = self.final_refusal.as_ref().filter(|_| keeps_refusal);
                let claim = self.send_claim(group, refusal.map(KeyTask::refuse));
                let mut answer = self.abort_and_await(pin!(claim)).await;
                if answer.as_ref().is_err_and(|error| error.code() == Code::InvalidArgument) {
                    // Some member of the group runs a release that cannot keep refusals.
                    answer = self.send_claim(group, None).await;
                }
                self.read_claim(group, answer)?;
            }
        }
        Ok(end)
    }

    /// Claims the key for its family. Fails if the attempt must not go on.
    async fn claim(&mut self, key_home: &HomeGroup) -> Result<(), End> {
        let mut answer = pin!(self.send_claim(key_home, None));
        if self.may_run_beside_claim(key_home.info.id) {
            self.carry_out_effects();
        }
        let quick_answer = timeout(QUICK_CLAIM_MAX, &mut answer).await;
        let is_smooth =
            matches!(&quick_answer, Ok(Ok(answer)) if KeyHome::of(answer) == Some(KeyHome::Own));
        self.coordination.note_claim(key_home.info.id, is_smooth);
        let answer = match quick_answer {
            Ok(answer) => answer,
            Err(_) => self.abort_and_await(answer).await,
        };
        let found = self.read_claim(key_home, answer)?;
        let expected = self.known_key_home.unwrap_or(KeyHome::Own);
        let is_aborted = self.coordinator.is_answered();
        if found != expected || is_aborted { Err(End::ClaimFirst(found)) } else { Ok(()) }
    }

    fn send_claim(
        &self,
        key_home: &HomeGroup,
        task: Option<KeyTask>,
    ) -> impl Future<Output = Result<Answer>> + use<> {
        let key = key_home.key.clone().expect("the home of a key has that key");
        let command = TransactionCommand::Begin { id: self.id, key };
        send(Arc::clone(&key_home.sink), &command, task.as_ref(), Some(self.time_left()))
    }

    /// Returns where the decision is stored if a claim has succeeded, and else the attempt's end.
    fn read_claim(&self, key_home: &HomeGroup, answer: Result<Answer>) -> Result<KeyHome, End> {
        match answer {
            Ok(Answer::Repeated { .. }) if KnownBug::VoteBeforeClaim.is_back() => Ok(KeyHome::Own),
            Ok(Answer::Repeated { replies, others }) => {
                Err(End::Answered(self.replies.repeated(replies, &others)))
            }
            Ok(Answer::Locked { by }) => Err(End::Yielded(by)),
            Ok(answer) => KeyHome::of(&answer).ok_or_else(|| End::Answered(Err(describe(&answer)))),
            Err(error) if error.code() == Code::Moved => {
                Err(End::Moved(Some(key_home.info.name.to_string()), error))
            }
            Err(error) => Err(End::Answered(Err(of_begin(error)))),
        }
    }

    /// Returns whether the first requests may be sent before the claim is answered.
    fn may_run_beside_claim(&self, key_home: GroupId) -> bool {
        // A service runs the user's code, which must not happen for a repeat.
        !self.roles.contains(&Role::Service)
            && matches!(self.effects.first(), Some(Effect::Read(_) | Effect::Prepare { .. }))
            && self.known_key_home.is_none()
            && !self.claims_scope
            && self.coordination.expects_smooth_claim(key_home)
    }

    /// Releases any locks while it waits for a claim. The next attempt cannot begin sooner, since
    /// this claim could arrive after its own, and would then keep it from committing.
    async fn abort_and_await<T>(&mut self, mut claim: impl Future<Output = T> + Unpin) -> T {
        self.abort_branches();
        loop {
            tokio::select! {
                biased;
                answer = &mut claim => return answer,
                Some(received) = self.requests.next() => self.on_received(received),
            }
        }
    }

    /// Aborts what was requested beside the claim, if anything was.
    fn abort_branches(&mut self) {
        if !self.requests.is_empty() {
            // For the coordinator, this event means that the caller waits no longer.
            self.on_received((Event::Deadline, None, Answered::Nothing));
        }
    }
}
