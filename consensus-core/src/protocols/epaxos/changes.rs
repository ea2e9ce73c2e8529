//! An operator's change of the members, from the request to the proposal of a stop.
//!
//! A stop cannot be taken back, and the group serves again only when a majority has saved a
//! snapshot (`epochs.rs`). So the node that takes the request first runs a *trial*: it asks all
//! voters to save a snapshot while the group still serves.

use super::{
    VOTERS_MAX,
    instance::{Id, Rank},
    message::Body,
    state::{Out, State},
};
use crate::{
    base::{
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
    /// The voters are asked to save a snapshot.
    Trial(Trial),
    /// The stop goes into this node's next barrier.
    Approved,
    /// The stop is in this instance, which has not been executed yet.
    Proposed(Id),
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Trial {
    /// For each voter that has answered, whether its snapshot has succeeded.
    has_saved: SortedMap<Rank, bool>,
    /// When the voters that have not answered are asked next.
    ask_at: Time,
}

/// What the answers to a trial show so far.
enum Verdict {
    Passed,
    /// It depends on voters that have not answered.
    Pending,
    Failed(ChangeError),
}

impl Changes {
    /// Tells whether a stop waits to be proposed.
    pub(super) fn has_approved_stop(&self) -> bool {
        matches!(self.own, Some(OwnChange { stage: Stage::Approved, .. }))
    }

    /// Returns the next members, if the barrier `id` is to be a stop.
    pub(super) fn take_stop(&mut self, id: Id) -> Option<Membership> {
        if !self.has_approved_stop() {
            return None;
        }
        let change = self.own.as_mut()?;
        change.stage = Stage::Proposed(id);
        Some(change.next_members.clone())
    }

    /// Returns this node's trial, if one is running.
    fn trial_mut(&mut self) -> Option<&mut Trial> {
        match &mut self.own.as_mut()?.stage {
            Stage::Trial(trial) => Some(trial),
            Stage::Approved | Stage::Proposed(_) => None,
        }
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
    /// Takes an operator's request. It is answered when the change is done, or has failed.
    pub(super) fn on_change(&mut self, ticket: Ticket, change: Change, out: &mut Out) {
        let progress = self.begin_change(&change);
        self.changes.waiting.answer_or_wait(ticket, change, progress, out);
        self.review_change(out);
    }

    /// Begins the trial for a change, unless the request repeats an earlier one.
    fn begin_change(&mut self, change: &Change) -> Result<ChangeProgress, SubmitError> {
        if !self.serves_callers() {
            // EPaxos has no leader. This error sends the operator to a node that serves.
            return Err(SubmitError::NotLeader { leader: self.peers.route });
        }
        let present_members = self.config.members();
        if change.is_done(present_members) {
            return Ok(ChangeProgress::Done);
        }
        // Only one change runs at a time. A request that it will fulfil waits for it, since
        // operators repeat a request that gets no answer.
        if let Some(coming_members) = self.coming_members() {
            let will_be_fulfilled = change.is_done(&coming_members);
            if !will_be_fulfilled {
                return Err(ChangeError::Underway.into());
            }
            return Ok(ChangeProgress::UnderWay);
        }
        let next_members = members_after(change, present_members)?;
        self.check_majority_is_up(&next_members)?;

        // The trial is due at once, so `review_change` asks the voters in this step.
        let stage = Stage::Trial(Trial { has_saved: SortedMap::new(), ask_at: self.now });
        self.changes.own = Some(OwnChange { next_members, stage });
        Ok(ChangeProgress::UnderWay)
    }

    /// Tells whether this node proposes for its callers, and does not send them to another node.
    fn serves_callers(&self) -> bool {
        self.peers.route == Some(self.config.log.id)
    }

    /// Returns the members after the change that is under way, if this node knows of one.
    fn coming_members(&self) -> Option<Membership> {
        // The next epoch has begun, and is still in its joint phase.
        let present_members = self.config.members();
        if present_members.is_joint() {
            return Some(present_members.after_joint());
        }
        // A stop has been executed. It may be that of another node.
        if let Some(decided_members) = &self.next_members {
            return Some(decided_members.clone());
        }
        let own_change = self.changes.own.as_ref()?;
        Some(own_change.next_members.clone())
    }

    /// Checks that a majority of the next voters is up. Otherwise the group would stop, and could
    /// not serve again.
    fn check_majority_is_up(&self, next_members: &Membership) -> Result<(), ChangeError> {
        let next_voters = next_members.voters();
        let up_count = self.count_next_voters(next_members, |rank| self.can_commit(rank));
        if up_count >= next_voters.majority() {
            return Ok(());
        }
        let error = ChangeError::NoMajority { voters: next_voters.voters().len(), heard: up_count };
        // Early in an epoch, the heartbeats of running peers may not have arrived yet.
        let is_early = self.now < self.epoch_progress.entered_at + self.config.timeout();
        Err(error.unless_early(is_early))
    }

    /// Counts the next voters that pass a test. A new node always counts: the protocol has no link
    /// to it yet, so the host must have checked it.
    fn count_next_voters(&self, next_members: &Membership, passes: impl Fn(Rank) -> bool) -> usize {
        let counts = |node: &NodeId| match self.config.rank(*node) {
            Some(rank) => passes(rank),
            None => true,
        };
        next_members.voters().voters().filter(counts).count()
    }

    /// Takes the next step of this node's change, and answers the requests that no longer wait.
    pub(super) fn review_change(&mut self, out: &mut Out) {
        if self.has_own_change_ended() {
            self.changes.own = None;
        }
        self.request_trial(out);
        self.count_trial(out);
        if self.coming_members().is_none() {
            self.changes.waiting.answer(self.config.members(), out);
        }
    }

    /// Tells whether this node has a change for which it can do nothing more.
    fn has_own_change_ended(&self) -> bool {
        let Some(change) = &self.changes.own else { return false };
        match change.stage {
            // Nothing has been proposed, so a node that no longer serves can give the change up.
            Stage::Trial(_) | Stage::Approved => !self.serves_callers(),
            // Either the epoch has stopped, or a recovery has made the instance a Nop.
            Stage::Proposed(id) => self.executed.contains(id),
        }
    }

    /// Asks the voters that have not answered the trial, once in each timeout.
    fn request_trial(&mut self, out: &mut Out) {
        let Some(trial) = self.changes.trial_mut() else { return };
        if self.now < trial.ask_at {
            return;
        }
        trial.ask_at = self.now + self.config.timeout();
        let voters = 0..self.config.count();
        let silent_voters: Vec<Rank> =
            voters.filter(|voter| !trial.has_saved.contains_key(voter)).collect();
        for voter in silent_voters {
            if voter == self.config.me {
                self.on_trial(voter, out);
            } else {
                self.send(voter, Body::Trial, out);
            }
        }
    }

    /// Has a snapshot saved for a node's trial. `answer_trials` then reports the outcome.
    pub(super) fn on_trial(&mut self, from: Rank, out: &mut Out) {
        self.changes.trial_owners.insert(from);
        let cannot_save = self.snapshots.is_lost || self.peers.is_stopped;
        if cannot_save {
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

    pub(super) fn on_trial_reply(&mut self, from: Rank, has_saved: bool, out: &mut Out) {
        let Some(trial) = self.changes.trial_mut() else { return };
        trial.has_saved.insert(from, has_saved);
        self.count_trial(out);
    }

    /// Approves the stop once enough voters have saved a snapshot, and refuses it if too few can.
    fn count_trial(&mut self, out: &mut Out) {
        let Some(OwnChange { stage: Stage::Trial(trial), next_members }) = &self.changes.own else {
            return;
        };
        match self.judge_trial(trial, next_members) {
            Verdict::Pending => {}
            Verdict::Passed => {
                let next_members = next_members.clone();
                self.changes.own = Some(OwnChange { next_members, stage: Stage::Approved });
            }
            Verdict::Failed(error) => {
                self.changes.own = None;
                for ticket in self.changes.waiting.drain() {
                    out.push(Effect::Answer { ticket, error: error.clone().into() });
                }
            }
        }
    }

    fn judge_trial(&self, trial: &Trial, next_members: &Membership) -> Verdict {
        let mut saved = Vec::new();
        let mut failed = Vec::new();
        let mut silent = Vec::new();
        // A trial takes long with a large state, so a node may have failed since its answer.
        let running_voters = (0..self.config.count()).filter(|voter| self.can_commit(*voter));
        for voter in running_voters {
            match trial.has_saved.get(&voter) {
                Some(true) => saved.push(voter),
                Some(false) => failed.push(voter),
                None => silent.push(voter),
            }
        }

        if self.can_complete_change(&saved, next_members) {
            return Verdict::Passed;
        }
        let saved_at_best = [saved, silent].concat();
        if self.can_complete_change(&saved_at_best, next_members) {
            return Verdict::Pending;
        }
        let failed_node = failed.first().and_then(|voter| self.config.node(*voter));
        match failed_node {
            Some(node) => Verdict::Failed(ChangeError::CannotSave { node }),
            // No snapshot has failed, but too few voters are running.
            None => Verdict::Failed(ChangeError::NotReady),
        }
    }

    /// Tells whether the snapshots of these voters could complete a change. The seal needs a
    /// majority of the present voters, and the joint phase one of the next voters.
    fn can_complete_change(&self, voters: &[Rank], next_members: &Membership) -> bool {
        let can_seal = voters.len() >= self.config.quorum();
        let next_count = self.count_next_voters(next_members, |rank| voters.contains(&rank));
        let can_end_joint_phase = next_count >= next_members.voters().majority();
        can_seal && can_end_joint_phase
    }
}
