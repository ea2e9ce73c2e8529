//! What differs under EPaxos, which has no leader: each node proposes for its own callers.
//!
//! The states of a family then agree at barriers only (`state/replica/commuting.rs`). The protocol
//! serves a read of the whole state at a barrier, so such a read is also how the server gets one.

use bytes::Bytes;

use super::{Now, ProtocolInput, Server, tickets::Requester};
use crate::{
    client::Admin,
    contract::{
        membership::{change::ChangeError, voters::NodeId},
        process::Ticket,
        read::{Read, ReadLevel},
    },
    state::replica::{Commands, GroupCommand, key_hash, marked},
};

/// After so many entries there is a barrier. This limits the replies that wait for one.
const UNSETTLED_MAX: usize = 4_096;

impl<C, R> Server<C, R> {
    /// Returns whether this node does the work that needs one node. Two may do so for a moment.
    pub(super) fn is_on_duty(&self, now: Now<'_>) -> bool {
        !self.config.is_leaderless || now.node.is_named_leader()
    }

    /// Returns the peer at which this node's requests queue for locks. Only a node that sees all of
    /// them can give each its turn. While nothing is locked, they are spared that detour.
    pub(super) fn arbiter(&self, now: Now<'_>) -> Option<NodeId> {
        if let Some(confirmer) = self.confirmer() {
            return Some(confirmer);
        }
        let is_needed = self.leads() && self.replica.has_locks();
        if !is_needed {
            return None;
        }
        let on_duty = now.node.named_leader()?;
        (on_duty != self.config.node && now.node.is_present(on_duty)).then_some(on_duty)
    }

    #[inline]
    fn is_leaderless_family(&self) -> bool {
        self.config.is_leaderless && self.replica.state_type().is_family
    }

    /// Returns whether this node must hear from a quorum before it proposes. Until then, the clocks
    /// that it knows may all be wrong.
    #[inline]
    pub(super) fn awaits_quorum(&self) -> bool {
        self.config.is_leaderless && !self.leads()
    }

    /// Marks an entry if it commutes with the entries of other keys, and else removes any such
    /// mark.
    #[inline]
    pub(super) fn mark_if_commuting(&self, entry: Bytes, commands: Option<&dyn Commands>) -> Bytes {
        let commutes = self.config.interferes_by_key
            && commands.is_some_and(|commands| self.replica.commutes(&entry, commands));
        marked(entry, commutes)
    }

    /// Returns whether an entry tells a family without a leader to pass over an index. Between
    /// barriers, an index names another entry on each replica.
    #[inline]
    pub(super) fn is_ambiguous_pass_over(&self, entry: &Bytes) -> bool {
        self.is_leaderless_family()
            && matches!(GroupCommand::in_entry(entry), Some(GroupCommand::PassOver { .. }))
    }

    /// Refuses a change of members that the releases of the running members do not allow.
    pub(super) fn admit_admin(&mut self, now: Now<'_>, admin: &Admin) -> Result<(), ChangeError> {
        let Admin::Change(change) = admin else { return Ok(()) };
        let begins_epoch = self.config.is_leaderless
            && self.leads()
            && !change.is_done(&now.node.membership().after_joint());
        if !begins_epoch {
            return Ok(());
        }
        if self.replica.is_saveable() {
            return Ok(());
        }
        // An update that converts the state prevents the snapshot. If only dead members hold that
        // update back, each repeated request shortens the wait for them.
        self.releases.on_skipped_snapshot(now);
        let will_pass = self.releases.known().awaits_absent();
        Err(if will_pass { ChangeError::NotReady } else { ChangeError::Updating })
    }

    /// Returns the input that asks the protocol to confirm reads. In a family without a leader,
    /// each read names the hash of its key.
    pub(super) fn read_input(&self, reads: Vec<Read>) -> ProtocolInput {
        if !self.is_leaderless_family() {
            return ProtocolInput::Read(reads);
        }
        let with_key = |mut read: Read| {
            // The index in a token means nothing on another node.
            if let ReadLevel::After { .. } = read.level {
                read.level = ReadLevel::Linearizable;
            }
            (read, self.query(read.ticket).and_then(|query| key_hash(query)))
        };
        ProtocolInput::ReadKeys(reads.into_iter().map(with_key).collect())
    }

    /// Sends a read of the whole state back to the protocol, if the replica is between barriers.
    /// Returns whether it has done so.
    pub(super) fn waits_for_barrier(&mut self, ticket: Ticket) -> bool {
        let waits = !self.replica.is_settled()
            && self.query(ticket).is_some_and(|query| key_hash(query).is_none());
        if waits {
            self.unsent.reads.push(Read { ticket, level: ReadLevel::Linearizable });
        }
        waits
    }

    /// Requests a barrier if the last one is too old, or too much waits for the next one.
    #[inline]
    pub(super) fn limit_unsettled(&mut self, now: Now<'_>) {
        if self.replica.is_settled() {
            return;
        }
        // Idempotency keys expire by the time of the last barrier.
        let is_overdue =
            self.stamps.latest() > self.replica.now() + self.replica.key_lifetime() / 10;
        let is_full = self.replica.unsettled_weight() >= UNSETTLED_MAX;
        if is_overdue || (is_full && self.is_on_duty(now)) {
            self.request_barrier();
        }
    }

    pub(super) fn request_barrier(&mut self) {
        if !self.awaits_barrier && self.leads() {
            self.awaits_barrier = true;
            let ticket = self.tickets.issue(Requester::Barrier, None);
            self.unsent.reads.push(Read { ticket, level: ReadLevel::Linearizable });
        }
    }
}
