//! How a node proves, by its own clock alone, how fresh its state is.
//!
//! Suppose that a majority has confirmed an index. Then everything that was committed anywhere
//! before the node sent its request lies within that index, and this stays true. So a node that
//! remembers when it sent the request can answer reads that allow a lag of that age, without any
//! message. The time of the request counts, not that of the answer, which may have taken long.

use std::time::Duration;

#[cfg(feature = "mutants")]
use super::wrong;
use crate::{
    base::{bug_switch::mutant, time::Time},
    contract::{
        error::SubmitError,
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects, Process},
        read::{Read, ReadLevel},
    },
};

/// The newest confirmed index, and when this node requested it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmed {
    asked_at: Time,
    pub(crate) index: Index,
}

/// The settings of reads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadSettings {
    pub(crate) node: NodeId,
    /// Whether the node uses leases.
    pub(crate) lease: bool,
    /// How many reads may wait.
    pub(crate) reads_max: usize,
    /// How long a request for a read index may stay unanswered, and after how long it is sent
    /// again.
    pub(crate) give_up_after: Duration,
    pub(crate) repeat_after: Duration,
}

/// Known bugs of reads. Each protocol lists them under its own names.
#[derive(Clone, Copy, Debug)]
#[cfg(feature = "mutants")]
pub(crate) enum ReadBug {
    /// A read that allows some lag is answered from any state that was ever confirmed.
    LagIgnored,
    /// A read after a token is answered from the current state.
    TokenIgnored,
}

/// The functions that reads need of a protocol's state.
pub(crate) trait ReadState {
    /// The protocol's process.
    type Process: Process;

    /// Returns the settings of reads.
    fn read_settings(&self) -> ReadSettings;

    /// Returns the leader as far as this node knows.
    fn leader(&self) -> Option<NodeId>;

    /// Returns the newest confirmed index.
    fn confirmed(&self) -> Option<Confirmed>;

    /// Replaces the newest confirmed index.
    fn set_confirmed(&mut self, confirmed: Confirmed);

    /// Returns an id that no earlier request of this node for a read index has had, restarts
    /// included (RAFT-P17).
    fn next_read_id(&mut self) -> u64;

    /// Returns how many such requests may be in flight.
    fn read_requests_max(&self) -> usize {
        1
    }

    /// Sends the leader a request for a read index.
    fn send_read_index(&self, id: u64, lease: bool, out: &mut Effects<Self::Process>);

    /// Tells whether this known bug is switched on.
    #[cfg(feature = "mutants")]
    fn has_read_bug(&self, bug: ReadBug) -> bool {
        let _ = bug;
        false
    }

    /// Notes that everything that was committed anywhere before `asked_at` lies within `index`.
    fn confirm(&mut self, asked_at: Time, index: Index) {
        if self.confirmed().is_none_or(|confirmed| confirmed.asked_at < asked_at) {
            self.set_confirmed(Confirmed { asked_at, index });
        }
    }

    /// Answers a read that needs no message. Returns the read if it needs one.
    fn try_local_read(
        &self,
        now: Time,
        read: Read,
        out: &mut Effects<Self::Process>,
    ) -> Option<Read> {
        let at = match read.level {
            ReadLevel::Linearizable => return Some(read),
            ReadLevel::Lease if self.read_settings().lease => return Some(read),
            ReadLevel::Lease => {
                out.push(Effect::Answer { ticket: read.ticket, error: SubmitError::NoLeases });
                return None;
            }
            ReadLevel::Stale { max_lag } => match confirmed_within(self, now, max_lag) {
                Some(index) => index,
                None => return Some(read),
            },
            ReadLevel::After { index } => index,
        };
        mutant! { let at = wrong::index_not_awaited(self, read.level, at) }
        out.push(Effect::ReadReady { ticket: read.ticket, at });
        None
    }

    /// Answers reads that need no leader, and refuses the others, since there is no leader.
    fn read_without_leader(
        &self,
        now: Time,
        reads: impl IntoIterator<Item = Read>,
        out: &mut Effects<Self::Process>,
    ) {
        let node = self.read_settings().node;
        let leader = self.leader().filter(|leader| *leader != node);
        for read in reads {
            let Some(Read { ticket, level }) = self.try_local_read(now, read, out) else {
                continue;
            };
            let error = match level {
                ReadLevel::Linearizable | ReadLevel::Lease | ReadLevel::After { .. } => {
                    SubmitError::NotLeader { leader }
                }
                ReadLevel::Stale { .. } => {
                    let age = self.confirmed().map(|confirmed| now.since(confirmed.asked_at));
                    SubmitError::TooStale { age }
                }
            };
            out.push(Effect::Answer { ticket, error });
        }
    }
}

fn confirmed_within<S: ReadState + ?Sized>(
    state: &S,
    now: Time,
    max_lag: Duration,
) -> Option<Index> {
    let confirmed = state.confirmed()?;
    let fresh = now.since(confirmed.asked_at) <= max_lag;
    mutant! { let fresh = fresh || wrong::lag_ignored(state) }
    fresh.then_some(confirmed.index)
}
