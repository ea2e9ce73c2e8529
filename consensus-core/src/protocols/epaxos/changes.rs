//! An operator's change of the members, from the request to the proposal of a stop.
//!
//! A stop cannot be taken back, and the group serves again only when a majority has saved a
//! snapshot (`epochs.rs`). So the node that takes the request first runs a *trial*: it asks all
//! voters to save a snapshot while the group still serves.

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    VOTERS_MAX,
    instance::{Id, Rank},
    message::Body,
    state::{Out, State},
};
use crate::{
    base::{
        bug_switch::mutant,
        sorted::{SortedMap, SortedSet},
        time::Time,
    },
    contract::{
        error::SubmitError,
        membership::{
            Membership,
            change::{Change, ChangeError, ChangeProgress, WaitingChanges},
            voters::NodeId,
        },
        process::{Effect, Ticket},
    },
};

#[derive(Clone, Debug, Default)]
pub(super) struct Changes {
    /// The requests of operators. They wait until the next epoch has its state.
    pub(super) waiting: WaitingChanges,
    /// The change that this node is making.
    pub(super) own: Option<OwnChange>,
    /// The nodes whose trials wait for this node's next snapshot.
    trial_owners: SortedSet<Rank>,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct OwnChange {
    pub(super) next_members: Membership,
    stage: Stage,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Stage {
    /// For each voter that has answered, `has_saved` says whether its snapshot has succeeded.
    Trial {
        has_saved: SortedMap<Rank, bool>,
        ask_at: Time,
    },
    /// The stop goes into this node's next barrier.
    Approved,
    Proposed(Id),
}

impl Changes {
    /// Tells whether a stop waits to be proposed.
    pub(super) fn has_approved_stop(&self) -> bool {
        matches!(self.own, Some(OwnChange { stage: Stage::Approved, .. }))
    }

    /// Returns the next members, if the barrier `id` is to be a stop.
    pub(super) fn take_stop(&mut self, id: Id) -> Option<Membership> {
        let change = self.own.as_mut().filter(|change| matches!(change.stage, Stage::Approved))?;
        change.stage = Stage::Proposed(id);
        Some(change.next_members.clone())
    }
}

/// Returns the members after a change.
fn members_after(change: &Change, present: &Membership) -> Result<Membership, ChangeError> {
    let next = change.apply_at_once(present)?;
    if next.voters().voters().len() > VOTERS_MAX {
        return Err(ChangeError::TooManyVoters { limit: VOTERS_MAX });
    }
    Ok(next)
}

impl State {
    pub(super) fn on_change(&mut self, ticket: Ticket, change: Change, out: &mut Out) {
        let progress = self.begin_change(&change);
        self.changes.waiting.answer_or_wait(ticket, change, progress, out);
        self.review_change(out);
    }

    /// Begins the trial for a change, unless the request repeats an earlier one.
    fn begin_change(&mut self, change: &Change) -> Result<ChangeProgress, SubmitError> {
        if self.peers.route != Some(self.config.log.id) {
            return Err(SubmitError::NotLeader { leader: self.peers.route });
        }
        let present = self.config.members();
        if change.is_done(present) {
            return Ok(ChangeProgress::Done);
        }
        if let Some(coming) = self.coming_members() {
            let is_repeated = change.is_done(&coming);
            return if is_repeated {
                Ok(ChangeProgress::UnderWay)
            } else {
                Err(ChangeError::Underway.into())
            };
        }
        let next_members = members_after(change, present)?;
        self.check_majority(&next_members)?;
        let stage = Stage::Trial { has_saved: SortedMap::new(), ask_at: self.now };
        mutant! { let stage = wrong::stop_without_trial(self, stage) }
        self.changes.own = Some(OwnChange { next_members, stage });
        Ok(ChangeProgress::UnderWay)
    }

    /// Returns the result of the change that is under way, if this node knows of one.
    fn coming_members(&self) -> Option<Membership> {
        let present = self.config.members();
        if present.is_joint() {
            return Some(present.after_joint());
        }
        let own = self.changes.own.as_ref().map(|change| &change.next_members);
        self.next_members.as_ref().or(own).cloned()
    }

    /// Checks that a majority of the next voters is up. The protocol has no link to a new node yet,
    /// so the host must have checked that one.
    fn check_majority(&self, next: &Membership) -> Result<(), ChangeError> {
        let is_up =
            |node: &NodeId| self.config.rank(*node).is_none_or(|rank| self.can_commit(rank));
        let heard = next.voters().voters().filter(is_up).count();
        if heard >= next.voters().majority() {
            return Ok(());
        }
        let voters = next.voters().voters().len();
        let is_early = self.now < self.epoch_progress.entered_at + self.config.timeout();
        Err(ChangeError::NoMajority { voters, heard }.unless_early(is_early))
    }

    /// Takes the next step of this node's change, and answers the requests that no longer wait.
    pub(super) fn review_change(&mut self, out: &mut Out) {
        let is_serving = self.peers.route == Some(self.config.log.id);
        self.changes.own.take_if(|change| match change.stage {
            Stage::Trial { .. } | Stage::Approved => !is_serving,
            // Either the epoch has stopped, or a recovery has made the instance a Nop.
            Stage::Proposed(id) => self.executed.contains(id),
        });
        self.request_trial(out);
        self.count_trial(out);
        if self.coming_members().is_none() {
            self.changes.waiting.answer(self.config.members(), out);
        }
    }

    /// Asks the voters that have not answered the trial, once in each timeout.
    fn request_trial(&mut self, out: &mut Out) {
        let Some(OwnChange { stage: Stage::Trial { has_saved, ask_at }, .. }) =
            &mut self.changes.own
        else {
            return;
        };
        if self.now < *ask_at {
            return;
        }
        *ask_at = self.now + self.config.timeout();
        let silent = (0..self.config.count()).filter(|voter| !has_saved.contains_key(voter));
        for voter in Vec::from_iter(silent) {
            if voter == self.config.me {
                self.on_trial(voter, out);
            } else {
                self.send(voter, Body::Trial, out);
            }
        }
    }

    pub(super) fn on_trial(&mut self, from: Rank, out: &mut Out) {
        self.changes.trial_owners.insert(from);
        if self.snapshots.is_lost || self.peers.is_stopped {
            self.answer_trials(false, out);
        } else {
            self.snapshots.want_unless_taking();
        }
    }

    /// Reports the outcome of a snapshot to the nodes that have asked for one.
    pub(super) fn answer_trials(&mut self, has_saved: bool, out: &mut Out) {
        for owner in std::mem::take(&mut self.changes.trial_owners) {
            if owner == self.config.me {
                self.on_trial_reply(owner, has_saved, out);
            } else {
                self.send(owner, Body::TrialReply(has_saved), out);
            }
        }
    }

    pub(super) fn on_trial_reply(&mut self, from: Rank, outcome: bool, out: &mut Out) {
        if let Some(OwnChange { stage: Stage::Trial { has_saved, .. }, .. }) = &mut self.changes.own
        {
            has_saved.insert(from, outcome);
            self.count_trial(out);
        }
    }

    /// Tells whether the snapshots of these voters could complete a change. The seal needs a
    /// majority of the present voters, and the joint phase one of the next voters.
    fn are_enough(&self, voters: &[Rank], next: &Membership) -> bool {
        let counts =
            |node: &NodeId| self.config.rank(*node).is_none_or(|rank| voters.contains(&rank));
        voters.len() >= self.config.quorum()
            && next.voters().voters().filter(counts).count() >= next.voters().majority()
    }

    /// Approves the stop once enough voters have saved a snapshot, and refuses it if too few can.
    fn count_trial(&mut self, out: &mut Out) {
        let Some(OwnChange { stage: Stage::Trial { has_saved, .. }, next_members }) =
            &self.changes.own
        else {
            return;
        };
        // A trial takes long with a large state, so a node may have failed since its answer.
        let running = || (0..self.config.count()).filter(|voter| self.can_commit(*voter));
        let passed = Vec::from_iter(running().filter(|voter| has_saved.get(voter) == Some(&true)));
        let (failed, passed_or_silent): (Vec<_>, Vec<_>) =
            running().partition(|voter| has_saved.get(voter) == Some(&false));
        let verdict = if self.are_enough(&passed, next_members) {
            Ok(())
        } else if self.are_enough(&passed_or_silent, next_members) {
            return;
        } else {
            let failed = failed.first().and_then(|voter| self.config.node(*voter));
            Err(failed.map_or(ChangeError::NotReady, |node| ChangeError::CannotSave { node }))
        };
        match verdict {
            Ok(()) => {
                let next_members = next_members.clone();
                self.changes.own = Some(OwnChange { next_members, stage: Stage::Approved });
            }
            Err(error) => {
                self.changes.own = None;
                for ticket in self.changes.waiting.drain() {
                    out.push(Effect::Answer { ticket, error: error.clone().into() });
                }
            }
        }
    }
}
