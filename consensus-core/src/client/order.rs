//! Keeps the commands to one key in the order of their calls.
//!
//! The unanswered commands to a key form a *line*. They need not wait for each other's answers:
//! each attempt names the requests directly ahead of it, and the replicas refuse it as
//! [`OutOfTurn`](crate::replica::Rejection::OutOfTurn) unless they have executed those. This alone
//! makes the order safe.
//!
//! It would be wasteful to send a call that is bound to be refused. So a call is sent only while
//! all calls directly ahead of it are *on course*: they are sent, and no earlier one has failed.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::{Ask, CallId, Client, Sender, call::Call};
use crate::state::replica::{Batch, GroupCommand, Predecessor, SessionId, key_hash};

/// What keeps the commands to one key in order once they are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrderedBy {
    /// Each attempt names its predecessors.
    Predecessors,
    /// The host sends attempts in order, and one signed request with several of them at a time.
    Host,
    /// The receiver may run release 0.1.4, which cannot read predecessors. A command can then
    /// overtake one that is lost or refused.
    Nothing,
}

impl OrderedBy {
    /// Returns the best means towards receivers that can or cannot read predecessors.
    pub fn best(are_predecessors_read: bool) -> Self {
        if are_predecessors_read { Self::Predecessors } else { Self::Nothing }
    }
}

/// The hash of a key and a sender. A state without keys counts as one key.
type Line = u64;

/// The order of calls. A command that leaves its batch stays at the place of that batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank(u64);

impl Rank {
    fn of(CallId(call): CallId) -> Self {
        Self(call << u8::BITS)
    }

    /// Returns the rank of a command in the batch that has this rank.
    pub(super) fn in_batch(self, position: usize) -> Self {
        Self(self.0 + position as u64)
    }
}

/// Where a call stands.
#[derive(Clone, Debug, Default)]
pub(super) struct Place {
    pub(super) rank: Rank,
    /// The lines of its commands. Queries and the framework's own requests have none.
    pub(super) lines: SmallVec<Line, 1>,
    pub(super) is_on_course: bool,
}

/// The calls in all lines.
#[derive(Clone, Debug, Default)]
pub(super) struct Lines(BTreeMap<(Line, Rank), CallId>);

impl Lines {
    /// Returns the call directly ahead of a place, in each of its lines that has one.
    fn ahead_of(&self, place: &Place) -> impl Iterator<Item = CallId> {
        place.lines.iter().filter_map(|line| {
            let ((found, _), call) = self.0.range(..(*line, place.rank)).next_back()?;
            (found == line).then_some(*call)
        })
    }

    /// Returns the call directly behind a place, in each of its lines that has one.
    fn behind(&self, place: &Place) -> impl Iterator<Item = CallId> {
        place.lines.iter().filter_map(|line| {
            let ((found, _), call) = self.0.range((*line, place.rank)..).nth(1)?;
            (found == line).then_some(*call)
        })
    }

    pub(super) fn remove(&mut self, place: &Place) {
        for line in &place.lines {
            self.0.remove(&(*line, place.rank));
        }
    }
}

/// Returns the line of a command. The framework's own requests have none, because they must pass
/// the commands that wait for them.
#[inline]
fn line_of(command: &[u8], sender: Sender) -> Option<Line> {
    if sender == Sender::Framework || !GroupCommand::is_of_caller(command) {
        return None;
    }
    Some(key_hash(command).unwrap_or_default() ^ sender as u64)
}

/// A call cannot be sent before an earlier one is sent again, or has ended.
pub(super) struct Blocked {
    pub(super) is_behind_lock: bool,
}

impl<W> Client<W> {
    /// Puts a new call into its lines: at their ends, unless it has a rank from an earlier call.
    pub(super) fn join_lines(&mut self, id: CallId, rank: Option<Rank>) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let Place { lines, rank: own_rank, .. } = &mut call.place;
        *own_rank = rank.unwrap_or_else(|| Rank::of(id));
        let Some(Ask::Command(command) | Ask::Keyed { command, .. }) = &call.ask else { return };
        let mut join = |command: &[u8]| {
            let Some(line) = line_of(command, call.sender) else { return };
            // Without keys, all commands of a batch have the same line.
            let is_new =
                lines.last() != Some(&line) && self.lines.0.insert((line, *own_rank), id).is_none();
            if is_new {
                lines.push(line);
            }
        };
        match Batch::in_command(command) {
            Some(batch) => batch.for_each(join),
            None => join(command),
        }
    }

    /// Returns whether an earlier command to one of a call's keys has no answer yet.
    pub(super) fn has_predecessor(&self, place: &Place) -> bool {
        self.lines.ahead_of(place).next().is_some()
    }

    /// Returns the encoded list of the requests that the next attempt of a call must follow.
    /// `session` is the one in which that attempt is sent, if any.
    pub(super) fn predecessors(
        &self,
        call: &Call<W>,
        session: Option<SessionId>,
    ) -> Result<Vec<u8>, Blocked> {
        let mut named = SmallVec::<CallId, 8>::new();
        let mut list = Vec::new();
        for id in self.lines.ahead_of(&call.place) {
            if named.contains(&id) {
                continue;
            }
            named.push(id);
            let earlier = self.calls.get(id).expect("a call that ends leaves its lines");
            let blocked = Blocked { is_behind_lock: earlier.is_locked };
            if !earlier.place.is_on_course {
                return Err(blocked);
            }
            match self.ordered_by {
                OrderedBy::Predecessors => {
                    let in_session = earlier.identity.filter(|(other, _)| Some(*other) == session);
                    let (_, request) = in_session.ok_or(blocked)?;
                    let batch_length = earlier.batch_length();
                    Predecessor { request, batch_length }.append_to(&mut list);
                }
                // An expired session would refuse only the earlier one.
                OrderedBy::Host if call.is_keyed() && !earlier.is_keyed() => return Err(blocked),
                OrderedBy::Host | OrderedBy::Nothing => {}
            }
        }
        Ok(list)
    }

    /// Notes that an attempt has failed. The attempts behind it will fail too.
    pub(super) fn take_off_course(&mut self, id: CallId) {
        let mut failing = vec![id];
        while let Some(id) = failing.pop() {
            let Some(call) = self.calls.get_mut(id) else { continue };
            if std::mem::take(&mut call.place.is_on_course) {
                failing.extend(self.lines.behind(&call.place));
            }
        }
    }

    /// Handles the refusal of an attempt whose predecessors have not been executed.
    pub(super) fn on_out_of_turn(&mut self, id: CallId) {
        let Some(call) = self.calls.get(id) else { return };
        if call.place.is_on_course {
            // One of them is lost or late. A repeat would overtake it again.
            for earlier in Vec::from_iter(self.lines.ahead_of(&call.place)) {
                self.take_off_course(earlier);
            }
            self.take_off_course(id);
        }
        self.make_ready(id);
    }
}
