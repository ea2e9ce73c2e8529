//! The releases that the members run: which calls they allow, and when the leader acts on them.

use std::time::Duration;

use super::{Config, Now, Refusal};
use crate::{
    base::{codec::Decode, time::Time},
    contract::membership::voters::NodeId,
    state::{
        effects::EFFECTS_FROM,
        releases::{Duty, Release, Releases},
        replica::{AnyReplica, EnvelopeRef, GroupCommand, TRANSACTIONS_FROM, Versions},
    },
};

/// The pause before the leader repeats a request that had no effect.
const RETRY: Duration = Duration::from_secs(1);

pub(super) struct MemberReleases {
    node: NodeId,
    known: Releases,
    key_lifetime: Duration,
    election_timeout: Duration,
    /// When the leader must check next whether it has to act.
    review_at: Option<Time>,
    /// The group's versions that the host knows of.
    reported: Versions,
}

impl MemberReleases {
    pub(super) fn new(config: &Config, replica: &AnyReplica) -> Self {
        let own = Release::of_type(replica.state_type(), replica.program())
            .with_key_lifetime(config.key_lifetime)
            .with_framework(config.framework_version);
        let known =
            Releases::new(own, config.version_max).tolerating(config.faulty_max.unwrap_or(0));
        Self {
            node: config.node,
            known,
            key_lifetime: config.key_lifetime,
            election_timeout: config.timeouts.retry_after,
            review_at: None,
            reported: Versions::FIRST,
        }
    }

    pub(super) fn known(&self) -> &Releases {
        &self.known
    }

    /// Notes the release of a peer. Returns whether it is new.
    pub(super) fn hear(&mut self, peer: NodeId, release: Release) -> bool {
        self.known.check_absence(|member| member == peer);
        let is_new = self.known.of(peer) != Some(&release);
        if is_new {
            self.known.hear(peer, release);
            self.review_soon();
        }
        is_new
    }

    /// Notes that a snapshot was skipped, because the group is not raised yet.
    pub(super) fn on_skipped_snapshot(&mut self, now: Now<'_>, replica: &AnyReplica) {
        self.known.on_skipped_snapshot(
            replica,
            (self.node, &now.node.possible_members()),
            now.time,
            self.election_timeout,
            |peer| now.node.is_present(peer),
        );
        self.review_at.get_or_insert(now.time);
    }

    /// Notes whether this replica has stopped. Returns whether that has changed.
    pub(super) fn set_stopped(&mut self, is_stopped: bool) -> bool {
        self.known.set_stopped(is_stopped)
    }

    /// Notes the group's versions. Returns whether they have changed.
    #[inline]
    pub(super) fn set_versions(&mut self, versions: Versions) -> bool {
        std::mem::replace(&mut self.reported, versions) != versions
    }

    pub(super) fn review_soon(&mut self) {
        self.review_at = Some(Time::ZERO);
    }

    pub(super) fn review_later(&mut self, now: Time) {
        self.review_at = Some(now + RETRY);
    }

    pub(super) fn has_review(&self) -> bool {
        self.review_at.is_some()
    }

    /// Returns whether a review is due, once for each.
    #[inline]
    pub(super) fn take_review(&mut self, now: Time) -> bool {
        self.review_at.take_if(|due| now >= *due).is_some()
    }

    /// Returns what the leader must do. If there is something, it is reviewed again later.
    pub(super) fn duty(&mut self, now: Now<'_>, replica: &AnyReplica) -> Option<Duty> {
        let is_present = |peer| now.node.is_present(peer);
        self.known.check_absence(is_present);
        let duty = self.known.duty(replica, (self.node, &now.node.possible_members()), is_present);
        // A member with another key lifetime may go down, which no input reports.
        if duty.is_some() || replica.key_lifetime() != self.key_lifetime {
            self.review_at = Some(now.time + RETRY);
        }
        duty
    }

    /// Checks a command before it is sent, because a leader of the first release checks none.
    #[inline]
    pub(super) fn check_call(
        &self,
        now: Now<'_>,
        replica: &AnyReplica,
        command: &bytes::Bytes,
    ) -> Result<(), Refusal> {
        let membership = || now.node.possible_members();
        if replica.awaits_effects(command)
            && let Some(node) = self.known.find_older(
                EFFECTS_FROM,
                membership().members().filter(|it| self.known.of(*it).is_some()),
            )
        {
            return Err(Refusal::UnknownCommand(format!(
                "{node} runs a release without timers, events, messages and deletion; update all members"
            )));
        }
        if !GroupCommand::is_encoded_in(command) {
            return self
                .known
                .accept(replica, membership, command)
                .map_err(Refusal::UnknownCommand);
        }
        if !replica.knows_transactions()
            && let Ok(GroupCommand::Transaction(_)) = GroupCommand::decode_all(command.clone())
            && let Some(node) = self.known.find_older(TRANSACTIONS_FROM, membership().members())
        {
            return Err(Refusal::NoTransactions(node));
        }
        Ok(())
    }

    /// Returns whether an entry may be sent to a leader. One without effects would lose them.
    #[inline]
    pub(super) fn may_send(&self, to: NodeId, replica: &AnyReplica, entry: &bytes::Bytes) -> bool {
        let has_effects = replica.knows_effects()
            || to == self.node
            || self.known.of(to).is_some_and(|it| it.versions().framework >= EFFECTS_FROM);
        self.known.may_send(to, entry)
            && (has_effects
                || EnvelopeRef::command(entry).is_none_or(|it| !replica.awaits_effects(&it)))
    }

    pub(super) fn are_all_stopped(&self, now: Now<'_>) -> bool {
        self.known.are_all_stopped(self.node, now.node.membership().voters().voters())
    }
}
