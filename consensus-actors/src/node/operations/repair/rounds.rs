//! A *round* brings all replicas of a group to one index of its log, and reads or changes them
//! there. The group's commands wait meanwhile, so a round does only a little.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{
    NodeId, client::Ask, codec::Encode, internal::RepairStep, replica::GroupCommand,
};
use tokio::time::{Instant, sleep};

use super::replica::{Answer, is_long, members_with_state, obstacle, serve};
use crate::{
    base::{
        error::{Code, Error, Result},
        runtime::join_all,
    },
    group::hosted::Group,
    node::{
        Shared,
        peer_questions::{Question, RepairRequest, ask_while_up},
    },
};

/// How often a round is tried while the commands wait. Entries that were on their way spoil the
/// first attempts.
const ATTEMPTS_PER_HOLD: usize = 4;

/// How often those attempts are made, and the time in which the group runs freely between them.
const HOLDS_MAX: usize = 4;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// How long a peer may take to answer, and how long if it must read or save its whole replica.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
const LONG_ANSWER_LIMIT: Duration = Duration::from_secs(600);

/// The replicas of a group, as the operator's node reaches them.
pub(super) struct Replicas<'a> {
    node: &'a Shared,
    pub(super) group: &'a Group,
    pub(super) members: Vec<NodeId>,
}

impl<'a> Replicas<'a> {
    pub(super) fn of(node: &'a Shared, group: &'a Group) -> Result<Self> {
        let name = &group.name;
        if let Some(obstacle) = obstacle(group) {
            return Err(Error::new(Code::OrderRefused, format!("{name:?}: {obstacle}")));
        }
        let members = members_with_state(group);
        if members.is_empty() || group.log.status.membership().is_witness(node.id) {
            let message = format!("{} has no state of {name:?}; ask another node", node.id);
            return Err(Error::new(Code::OrderRefused, message));
        }
        Ok(Self { node, group, members })
    }

    /// Holds back the group's commands, and calls `work` with the index at which its log then ends.
    pub(super) async fn round<T>(&self, work: impl AsyncFn(u64) -> Result<T>) -> Result<T> {
        if let Some(down) = self.members.iter().find(|member| !self.node.identity.is_up(**member)) {
            return Err(self.unreachable(*down));
        }
        let attempt = async || {
            self.hold().await?;
            work(self.propose(RepairStep::Mark).await?).await
        };
        let mut held_since = Instant::now();
        let mut attempts = 0;
        loop {
            let result = attempt().await;
            attempts += 1;
            let is_busy = result.as_ref().is_err_and(|error| error.code() == Code::Busy);
            if is_busy && attempts % ATTEMPTS_PER_HOLD != 0 {
                continue;
            }
            let held_for = held_since.elapsed();
            // A replica that misses this ends its hold by itself.
            self.ask_all(RepairRequest::Hold(false)).await.ok();
            if !is_busy || attempts == ATTEMPTS_PER_HOLD * HOLDS_MAX {
                // Callers get at least half of the time.
                sleep(held_for).await;
                return result;
            }
            sleep(RETRY_AFTER.max(held_for)).await;
            held_since = Instant::now();
        }
    }

    /// Begins or renews the hold. Each step of a round that may take long needs that.
    pub(super) async fn hold(&self) -> Result {
        self.ask_all(RepairRequest::Hold(true)).await.map(drop)
    }

    /// Gives all replicas the states that one of them had at `index`.
    pub(super) async fn replace(&self, mut index: u64, mut encoded: Bytes) -> Result {
        let piece_bytes = self.node.surroundings.limits.command_bytes;
        loop {
            self.hold().await?;
            let bytes = encoded.split_to(piece_bytes.min(encoded.len()));
            let is_last = encoded.is_empty();
            index = self.propose(RepairStep::Piece { after: index, bytes, is_last }).await?;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Puts a step into the log, and returns its index.
    async fn propose(&self, step: RepairStep) -> Result<u64> {
        let command = Ask::Command(GroupCommand::Repair(step).encoded().into());
        let index: Option<u64> = self.group.log.start(command).await?;
        index.ok_or_else(|| {
            let name = &self.group.name;
            Error::new(Code::Busy, format!("other entries of {name:?} came between; try again"))
        })
    }

    /// Returns the answers of all members, in their order.
    pub(super) async fn ask_all(&self, request: RepairRequest) -> Result<Vec<Answer>> {
        let asked = self.members.iter().map(|member| self.ask(*member, request.clone()));
        join_all(asked).await.into_iter().collect()
    }

    pub(super) async fn ask(&self, member: NodeId, request: RepairRequest) -> Result<Answer> {
        let name = &self.group.name;
        let answer = if member == self.node.id {
            serve(self.node, name, request).await
        } else {
            self.ask_peer(member, request).await.ok_or_else(|| self.unreachable(member))?
        };
        match answer {
            Answer::Busy(reason) => {
                Err(Error::new(Code::Busy, format!("{name:?} on {member}: {reason}; try again")))
            }
            Answer::Failed(reason) => {
                Err(Error::new(Code::OrderRefused, format!("{name:?} on {member}: {reason}")))
            }
            answer => Ok(answer),
        }
    }

    async fn ask_peer(&self, peer: NodeId, request: RepairRequest) -> Option<Answer> {
        let limit = match &request {
            RepairRequest::Read(_, reading) if is_long(self.group, reading) => LONG_ANSWER_LIMIT,
            RepairRequest::Resume(_) => LONG_ANSWER_LIMIT,
            RepairRequest::Hold(_) | RepairRequest::Read(..) => ANSWER_LIMIT,
        };
        let question = Question::Repair { group: self.group.name.clone(), request };
        ask_while_up(self.node, peer, &question, limit).await
    }

    fn unreachable(&self, member: NodeId) -> Error {
        let message = format!(
            "{member} has a replica of {:?}, and does not answer; start or replace that node, and \
             try again",
            self.group.name
        );
        Error::new(Code::OrderRefused, message)
    }
}
