//! The calls of a transaction, by participant.

use std::{pin::Pin, sync::Arc};

use bytes::Bytes;
use consensus_core::{
    GroupId,
    client::Ask,
    sorted::SortedMap,
    transaction::{Call, Participant as ParticipantId, Role, TransactionKey},
};

use super::{
    participant::{BranchInfo, Participant, Vote},
    services::HostedGroupInfo,
};
use crate::{
    client::pending_call::CallSink,
    error::{Code, Error, Result},
};

/// Prepares a branch of a service. The future runs on the thread of the coordinator.
pub(crate) type Prepare =
    Arc<dyn Fn(BranchInfo) -> Pin<Box<dyn Future<Output = Result<Vote>>>> + Send + Sync>;

/// A call of a transaction, before it begins.
#[derive(Clone)]
pub(crate) enum PlannedCall {
    /// A call to a group.
    Group { sink: Arc<dyn CallSink>, ask: Ask },
    /// A branch of a service.
    Service { name: String, service: Arc<dyn Participant>, prepare: Prepare },
}

/// The receiver of a branch.
#[derive(Clone)]
pub(super) enum Target {
    Group { info: HostedGroupInfo, sink: Arc<dyn CallSink> },
    Service { name: String, service: Arc<dyn Participant>, prepare: Prepare },
}

/// The calls of a transaction to one participant.
#[derive(Clone)]
pub(super) struct Branch {
    pub(super) target: Target,
    /// The calls, empty for a service.
    pub(super) calls: Vec<Call>,
    /// The position of each call in the transaction.
    pub(super) positions: Vec<usize>,
}

impl Branch {
    /// Returns the name of the participant.
    pub(super) fn name(&self) -> &str {
        match &self.target {
            Target::Group { info, .. } => &info.name,
            Target::Service { name, .. } => name,
        }
    }

    /// Returns the id under which the home knows the participant.
    pub(super) fn participant(&self) -> ParticipantId {
        match &self.target {
            Target::Group { info, .. } => ParticipantId::Group(info.id),
            Target::Service { name, .. } => ParticipantId::Service(name.clone()),
        }
    }

    fn only_reads(&self) -> bool {
        matches!(self.target, Target::Group { .. })
            && self.calls.iter().all(|call| matches!(call, Call::Query(_)))
    }
}

/// A transaction that is ready to run.
pub(crate) struct Plan {
    /// The branches, in the order in which they are locked: services by name, then groups by id.
    pub(super) branches: Vec<Branch>,
    pub(super) home: HostedGroupInfo,
    pub(super) home_sink: Arc<dyn CallSink>,
    pub(super) key: Option<TransactionKey>,
    /// The number of calls.
    pub(super) calls: usize,
}

impl Plan {
    /// Sorts the calls by participant. `default_home` stores the decision if there is no other
    /// group.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] if a call cannot be part of a transaction.
    pub(crate) fn new(
        calls: Vec<PlannedCall>,
        key: Option<Bytes>,
        default_home: Arc<dyn CallSink>,
    ) -> Result<Self> {
        let count = calls.len();
        let key = key.map(|key| TransactionKey { key, digest: digest(&calls) });
        let mut groups: SortedMap<GroupId, Branch> = SortedMap::new();
        let mut services: SortedMap<String, Branch> = SortedMap::new();
        for (position, call) in calls.into_iter().enumerate() {
            match call {
                PlannedCall::Group { sink, ask } => {
                    let info = group_info(&*sink)?;
                    let call = addressed(&*sink, ask).ok_or_else(foreign_call)?;
                    let sink = group_sink(&info)?;
                    let branch = groups.entry(info.id).or_insert_with(|| Branch {
                        target: Target::Group { info, sink },
                        calls: Vec::new(),
                        positions: Vec::new(),
                    });
                    branch.calls.push(call);
                    branch.positions.push(position);
                }
                PlannedCall::Service { name, service, prepare } => {
                    let target = Target::Service { name: name.clone(), service, prepare };
                    let branch = Branch { target, calls: Vec::new(), positions: vec![position] };
                    if services.insert(name.clone(), branch).is_some() {
                        return Err(Error::two_branches(&name));
                    }
                }
            }
        }
        // The home is the last group that changes, because locks are taken in the order of the
        // groups, and those of the home last.
        let last = |reads: bool| groups.values().rfind(|branch| branch.only_reads() == reads);
        let home = match last(false).or_else(|| last(true)).map(|branch| &branch.target) {
            Some(Target::Group { info, sink }) => (info.clone(), Arc::clone(sink)),
            Some(Target::Service { .. }) | None => {
                let info = group_info(&*default_home)?;
                (info.clone(), group_sink(&info)?)
            }
        };
        let (home, home_sink) = home;
        let branches = services.into_values().chain(groups.into_values()).collect();
        Ok(Self { branches, home, home_sink, key, calls: count })
    }

    /// Returns what each branch does. If `locks_reads`, groups that are only read are locked, too.
    pub(super) fn roles(&self, locks_reads: bool) -> Vec<Role> {
        let role = |branch: &Branch| match &branch.target {
            Target::Service { .. } => Role::Service,
            // The home may come before a group that is only read. So it is locked in its place.
            Target::Group { .. } if locks_reads => Role::Group,
            Target::Group { .. } if branch.only_reads() => Role::Reader,
            Target::Group { info, .. } if info.id == self.home.id => Role::Home,
            Target::Group { .. } => Role::Group,
        };
        self.branches.iter().map(role).collect()
    }
}

/// Returns the call that the group receives; `None` if it cannot be part of a transaction.
fn addressed(sink: &dyn CallSink, ask: Ask) -> Option<Call> {
    match sink.address(ask) {
        Ask::Command(command) | Ask::Keyed { command, .. } => Some(Call::Command(command)),
        Ask::Query { query, .. } => Some(Call::Query(query)),
        Ask::Admin(_) => None,
    }
}

fn group_info(sink: &dyn CallSink) -> Result<HostedGroupInfo> {
    sink.group().cloned().ok_or_else(foreign_call)
}

/// Returns the receiver of entries of a group. The receiver of a call may add a key to them.
fn group_sink(info: &HostedGroupInfo) -> Result<Arc<dyn CallSink>> {
    let sink = info.services.group(info.id);
    sink.ok_or_else(|| Error::stopping(consensus_core::Outcome::NotApplied))
}

pub(super) fn foreign_call() -> Error {
    let message = "a transaction needs calls of clients that `node.host` or `node.family` has \
                   returned, of groups that are not eventual; from another program, \
                   send the transaction to a node over HTTP";
    Error::new(Code::InvalidArgument, message)
}

/// Returns a hash of the calls of a transaction. Its idempotency key is valid for them only.
fn digest(calls: &[PlannedCall]) -> u128 {
    let mut bytes = Vec::new();
    for call in calls {
        let (name, call) = match call {
            PlannedCall::Group { sink, ask } => {
                let call = match addressed(&**sink, ask.clone()) {
                    Some(Call::Command(bytes) | Call::Query(bytes)) => bytes,
                    None => Bytes::new(),
                };
                (sink.group().map(|info| info.name.to_string()).unwrap_or_default(), call)
            }
            PlannedCall::Service { name, .. } => (name.clone(), Bytes::new()),
        };
        for part in [name.as_bytes(), &call] {
            bytes.extend_from_slice(&(part.len() as u64).to_le_bytes());
            bytes.extend_from_slice(part);
        }
    }
    twox_hash::XxHash3_128::oneshot(&bytes)
}
