//! The operations of callers, and how they ended.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::{
    base::time::Time,
    client::CallError,
    contract::{log::Index, membership::voters::NodeId, read::ReadLevel},
    sim::{histories::history::Moment, workloads::workload::Body},
    state::replica::{self, Rejection, RequestId, SessionId},
};

/// The identity of a command. Commands with the same identity are applied once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Identity {
    /// A request of a session, and the place of the command in its batch.
    Request(SessionId, RequestId, usize),
    /// A command with an idempotency key.
    Key(Bytes),
}

impl Identity {
    /// Returns the identity of the command at a place of this request's batch.
    pub(crate) fn at(&self, place: usize) -> Self {
        match self {
            Self::Request(session, request, _) => Self::Request(*session, *request, place),
            Self::Key(_) => self.clone(),
        }
    }

    /// Returns the identity of the command in an envelope, if it has one.
    pub(crate) fn of(body: &replica::Body) -> Option<Self> {
        match body {
            replica::Body::Open => None,
            replica::Body::InSession { session, request, .. } => {
                Some(Self::Request(*session, *request, 0))
            }
            replica::Body::Keyed { key, .. } => Some(Self::Key(key.clone())),
        }
    }
}

/// How an operation ended for its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// It was applied, or answered, with this encoded reply.
    Ok(Bytes),
    /// It was applied and has no reply.
    Applied(Rejection),
    /// It is a command that has panicked, and was undone.
    Undone,
    /// It is a query that the state machine could not answer.
    Unanswered(Rejection),
    /// It was not applied and will not be.
    NotApplied(String),
    /// Its outcome is unknown.
    Unknown(String),
}

/// An operation of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked {
    /// The calling process. A process has one operation at a time.
    pub process: u64,
    /// The command or query.
    pub body: Body,
    /// When it began, in the order of all events that callers see.
    pub invoked: Moment,
    /// When it began, in virtual time.
    pub invoked_at: Time,
    /// When and how it ended; `None` while it has not.
    pub returned: Option<(Moment, Time, Ended)>,
    pub(crate) key: Option<Bytes>,
    pub(crate) deadline: Time,
    /// Whether an earlier attempt may have put the command into a log.
    pub(crate) may_be_in_log: bool,
    pub(crate) identities: Vec<Identity>,
    /// The last index in the state that answered the query.
    pub(crate) seen: Option<Index>,
    /// The read level, if it is a query.
    pub level: ReadLevel,
    /// Whether clocks differ by more than is declared. Then a read under a lease may be stale.
    pub clocks_betray: bool,
    /// The command whose token the query uses.
    pub(crate) after: Option<usize>,
}

impl Asked {
    /// Returns how it ended, if it has.
    pub fn ended(&self) -> Option<&Ended> {
        self.returned.as_ref().map(|(_, _, ended)| ended)
    }
}

/// All operations of a run, in the order in which they began.
#[derive(Clone, Debug, Default)]
pub(crate) struct Operations {
    list: Vec<Asked>,
    moment: u64,
    /// The processes without an open operation, and the number of all processes.
    idle: BTreeSet<u64>,
    processes: u64,
    open: usize,
    /// Operations that show whether a node serves, and have not succeeded yet.
    probes: Vec<(NodeId, usize)>,
    /// The nodes for which such an operation failed and will be tried again.
    retried: Vec<NodeId>,
    /// The operation that was sent under each identity.
    by_identity: BTreeMap<Identity, usize>,
    /// Commands that were answered, each with the index in its token.
    tokens: Vec<(usize, Index)>,
}

impl Operations {
    fn next_moment(&mut self) -> Moment {
        self.moment += 1;
        Moment(self.moment)
    }

    /// Records a new operation, and returns its number.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(crate) fn begin(
        &mut self,
        now: Time,
        body: Body,
        key: Option<Bytes>,
        deadline: Time,
    ) -> usize {
        let process = self.idle.pop_first().unwrap_or_else(|| {
            self.processes += 1;
            self.processes - 1
        });
        let invoked = self.next_moment();
        self.open += 1;
        self.list.push(Asked {
            process,
            body,
            invoked,
            invoked_at: now,
            returned: None,
            key,
            deadline,
            may_be_in_log: false,
            identities: Vec::new(),
            seen: None,
            level: ReadLevel::Linearizable,
            clocks_betray: false,
            after: None,
        });
        self.list.len() - 1
    }

    /// Records how an operation ended, unless it had ended before.
    pub(crate) fn end(&mut self, operation: usize, now: Time, ended: Ended) {
        let moment = self.next_moment();
        let Some(asked) = self.list.get_mut(operation) else { return };
        if asked.returned.is_none() {
            // A process whose operation has an unknown outcome begins no other.
            if !matches!(ended, Ended::Unknown(_)) {
                self.idle.insert(asked.process);
            }
            asked.returned = Some((moment, now, ended));
            self.open -= 1;
        }
    }

    /// Records an identity under which an operation was sent.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(crate) fn identify(&mut self, operation: usize, identity: Identity) {
        let Some(asked) = self.list.get_mut(operation) else { return };
        if !asked.identities.contains(&identity) {
            asked.identities.push(identity.clone());
            self.by_identity.insert(identity, operation);
        }
    }

    /// Returns the operation that was sent under an identity.
    pub(crate) fn identified(&self, identity: &Identity) -> Option<usize> {
        self.by_identity.get(identity).copied()
    }

    /// Records the index in the token of a command.
    pub(crate) fn record_token(&mut self, operation: usize, index: Option<Index>) {
        if let (Some(index), Body::Command(_)) = (index, &self.get(operation).body) {
            self.tokens.push((operation, index));
        }
    }

    /// Returns one of the latest commands that were answered, with the index of its token.
    pub(crate) fn token(&self, pick: u64) -> Option<(usize, Index)> {
        const LATEST: usize = 4;
        let back = pick as usize % LATEST.min(self.tokens.len().max(1));
        self.tokens.iter().rev().nth(back).copied()
    }

    /// Returns when operations began and ended, in order.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(crate) fn moments(&self) -> Vec<(Time, Moment)> {
        let began = self.list.iter().map(|asked| (asked.invoked_at, asked.invoked));
        let ended = self
            .list
            .iter()
            .filter_map(|asked| asked.returned.as_ref().map(|(moment, at, _)| (*at, *moment)));
        let mut moments: Vec<_> = began.chain(ended).collect();
        moments.sort_unstable();
        moments
    }

    pub(crate) fn get(&self, operation: usize) -> &Asked {
        self.list.get(operation).expect("no operation is ever removed")
    }

    pub(crate) fn get_mut(&mut self, operation: usize) -> &mut Asked {
        self.list.get_mut(operation).expect("no operation is ever removed")
    }

    pub(crate) fn all(&self) -> &[Asked] {
        &self.list
    }

    pub(crate) fn into_all(self) -> Vec<Asked> {
        self.list
    }

    pub(crate) fn all_ended(&self) -> bool {
        self.open == 0
    }

    /// Records an operation that shows whether a node serves after all faults are repaired.
    pub(crate) fn add_probe(&mut self, node: NodeId, operation: usize) {
        self.probes.push((node, operation));
    }

    /// Removes an operation from the probes. Returns the node that it was sent to.
    pub(crate) fn take_probe(&mut self, operation: usize) -> Option<NodeId> {
        let place = self.probes.iter().position(|(_, probe)| *probe == operation)?;
        Some(self.probes.swap_remove(place).0)
    }

    /// Records that a probe of a node failed and will be sent again. `remove_probe_retry` records
    /// that it was.
    pub(crate) fn add_probe_retry(&mut self, node: NodeId) {
        self.retried.push(node);
    }

    pub(crate) fn remove_probe_retry(&mut self, node: NodeId) {
        let place = self.retried.iter().position(|other| *other == node);
        place.map(|place| self.retried.swap_remove(place));
    }

    /// Tells whether all probes of the nodes for which `must_serve` is true were answered.
    pub(crate) fn probes_are_answered(&self, must_serve: impl Fn(NodeId) -> bool) -> bool {
        let mut waiting = self.probes.iter().map(|(node, _)| node).chain(&self.retried);
        !waiting.any(|node| must_serve(*node))
    }
}

/// Returns why a call has no reply.
pub(crate) fn rejection(error: &CallError) -> Rejection {
    match error {
        CallError::Rejected(rejection) | CallError::Unanswered(rejection) => *rejection,
        CallError::Deadline { .. }
        | CallError::Busy { .. }
        | CallError::Locked
        | CallError::StorageFull
        | CallError::SessionExpired
        | CallError::TooStale { .. }
        | CallError::Moved(_)
        | CallError::Behind { .. }
        | CallError::Refused(_) => unreachable!("only an applied call has no reply"),
    }
}
