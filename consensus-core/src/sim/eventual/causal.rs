//! The checks of causal order.
//!
//! They do not rely on version vectors. Each session and each change has a *past*, which is a set
//! of changes for each key. A change inherits the past of its session. A session inherits all
//! changes that its calls see, together with their pasts.

use super::{
    super::Flaw,
    checks::seen_by,
    history::{Change, Changes, KEYS, KeyHistory, PerKey},
    world::{Checked, World},
};
use crate::{
    contract::membership::voters::NodeId,
    protocols::eventual::Context,
    state::dot::{Dot, Writer},
};

/// The number of sessions that callers use at a time.
pub(super) const SESSIONS: usize = 3;

/// A caller that passes the token of each answer to its next call, at any node.
#[derive(Clone, Debug, Default)]
pub(super) struct Session {
    pub(super) token: Context,
    pub(super) past: PerKey,
}

fn add_all(past: &mut PerKey, more: &PerKey) {
    for (changes, more) in past.iter_mut().zip(more) {
        changes.add(more);
    }
}

/// Adds the changes `seen` to a past, with the pasts of their sessions.
fn add_with_causes(past: &mut PerKey, seen: &PerKey, histories: &[KeyHistory]) {
    add_all(past, seen);
    for (history, seen) in histories.iter().zip(seen) {
        for change in seen.iter().filter_map(|number| history.changes.get(number)) {
            add_all(past, &change.causes);
        }
    }
}

impl KeyHistory {
    /// Returns one of the changes `needed` that a replica lacks, unless it is lost.
    ///
    /// A replica that has finished no round cannot show that it has a delete whose mark is gone.
    fn find_missing(
        &self,
        mut needed: impl Iterator<Item = usize>,
        seen: &Changes,
        has_finished_round: bool,
    ) -> Option<&Change> {
        needed.find_map(|number| {
            let change = self.changes.get(number)?;
            let is_hidden = !has_finished_round && self.unmarked.has(number);
            (!seen.has(number) && !change.is_lost && !is_hidden).then_some(change)
        })
    }
}

impl<const LAZY: bool> World<'_, LAZY> {
    /// Checks that a call which runs now sees its session's past, and the causes of what it sees.
    /// Notes what it sees.
    pub(super) fn check_past(&mut self, id: NodeId, number: usize) -> Checked {
        let Some(node) = self.nodes.get(&id) else { return Ok(()) };
        let Some(call) = self.calls.get_mut(number) else { return Ok(()) };
        let Some(replica) = &node.replica else { return Ok(()) };
        let is_read = |key: usize| call.is_scan || key == call.key;
        let mut saw = PerKey::default();
        for (key, ((name, history), saw)) in
            KEYS.iter().zip(&self.history).zip(&mut saw).enumerate()
        {
            if is_read(key) {
                *saw = seen_by(replica, &replica.record_of(name), history);
            }
        }
        let mut needed = call.past.clone();
        if call.session.is_some() {
            add_with_causes(&mut needed, &saw, &self.history);
        }
        let keys = self.history.iter().zip(needed.iter().zip(&saw)).enumerate();
        let missed =
            keys.filter(|(key, _)| is_read(*key)).find_map(|(_, (history, (needed, saw)))| {
                history.find_missing(needed.iter(), saw, node.has_finished_round)
            });
        call.saw = Some(saw);
        let Some(Change { call: write, .. }) = missed else { return Ok(()) };
        self.fail(Flaw::Session, format!("call {number} lacks write {write} of its session's past"))
    }

    /// Returns the changes that the reply to a call is based on.
    fn basis_of_reply(&self, number: usize) -> Option<&PerKey> {
        let call = self.calls.get(number)?;
        if call.saw.is_some() {
            return call.saw.as_ref();
        }
        // The call has not run, and has got the reply of its other attempt.
        let attempt = match call.repeats {
            Some(first) => self.calls.get(first)?,
            None => self.calls.iter().find(|repeat| repeat.repeats == Some(number))?,
        };
        // Until the group is raised, only a change stores what its reply is based on.
        let is_stored = attempt.change.is_some() || self.raised_from.is_none();
        attempt.saw.as_ref().filter(|_| is_stored)
    }

    /// Adds an answer to its session, and checks that its token covers the new past.
    pub(super) fn on_token(&mut self, number: usize, token: &Context) -> Checked {
        let Some(call) = self.calls.get(number) else { return Ok(()) };
        let mut past = call.past.clone();
        if let Some(basis) = self.basis_of_reply(number) {
            add_with_causes(&mut past, basis, &self.history);
        }
        if let Some(session) = call.session.and_then(|session| self.sessions.get_mut(session)) {
            add_all(&mut session.past, &past);
            session.token.merge(token);
        }
        self.issued.merge(token);

        // Every member has the stable changes, so a token need not name them.
        let closed = &self.latest().0.rounds.closed;
        for (history, past) in self.history.iter().zip(&past) {
            let unstable = past.iter().filter(|change| !history.settled.has(*change));
            let mut changes = unstable.filter_map(|change| history.changes.get(change));
            if let Some(change) = changes.find(|change| !token.covers(change.dot, closed)) {
                let what = format!("the token of call {number} lacks write {}", change.call);
                return self.fail(Flaw::Session, what);
            }
        }
        Ok(())
    }

    /// Checks that a crash cannot take back what a scan has shown.
    pub(super) fn check_scan_is_durable(&self, id: NodeId, number: usize) -> Checked {
        let Some(node) = self.nodes.get(&id) else { return Ok(()) };
        let Some(call) = self.calls.get(number) else { return Ok(()) };
        let Some(saw) = call.saw.as_ref().filter(|_| call.is_scan && !node.is_disk_full) else {
            return Ok(());
        };
        for ((history, saw), durable) in self.history.iter().zip(saw).zip(&node.durable) {
            let unstable = saw.iter().filter(|change| !history.settled.has(*change));
            if let Some(change) = history.find_missing(unstable, durable, true) {
                let what =
                    format!("scan {number} shows write {} before it is durable", change.call);
                return self.fail(Flaw::Durability, what);
            }
        }
        Ok(())
    }

    /// Checks that a replica has every change that it claims to have.
    pub(super) fn check_completeness(&mut self, id: NodeId) -> Checked {
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let Some(claimed) = node.replica.as_ref().map(|replica| replica.complete_dots()) else {
            return Ok(());
        };
        if node.claimed == *claimed {
            return Ok(());
        }
        node.claimed.clone_from(claimed);
        let Some(node) = self.nodes.get(&id) else { return Ok(()) };
        let (metadata, _) = self.latest();
        for (history, seen) in self.history.iter().zip(&node.seen) {
            let is_claimed = |dot: Dot| node.claimed.covers(dot, &metadata.rounds.closed);
            let changes = history.changes.iter().enumerate();
            let claimed = changes.filter_map(|(at, change)| is_claimed(change.dot).then_some(at));
            if let Some(change) = history.find_missing(claimed, seen, node.has_finished_round) {
                let what = format!("{id} claims to have write {}, but lacks it", change.call);
                return self.fail(Flaw::Invariant, what);
            }
        }
        Ok(())
    }

    /// Tells whether a replica would serve every token of the run without waiting. `running` are
    /// the writers of the members.
    pub(super) fn serves_all_tokens(&self, id: NodeId, running: &[Writer]) -> bool {
        let closed = &self.latest().0.rounds.closed;
        // No round can close a writer if all its changes were lost. A replica gives such a writer up
        // only after a call has named it.
        let has_vanished = |writer: Writer| {
            self.may_have_lost_writers
                && !running.contains(&writer)
                && !closed.contains_key(&writer)
        };
        let mut needed = self.issued.clone();
        needed.vector.retain(|writer| !has_vanished(*writer));
        self.replica(id).is_some_and(|replica| replica.complete_dots().includes(&needed, closed))
    }
}
