//! What differs under a protocol without a leader, where each node proposes for its own callers.
//!
//! The states of a family then agree at barriers only (`state/replica/commuting.rs`). The protocol
//! serves a read of the whole state at a barrier, so such a read is also how the server gets one.

use super::{Now, ProtocolInput, Server, tickets::Requester};
use crate::{
    contract::{
        process::Ticket,
        read::{Read, ReadLevel},
    },
    state::replica::key_hash,
};

/// After so many entries there is a barrier. This limits the replies that wait for one.
const UNSETTLED_MAX: usize = 4_096;

impl<C, R> Server<C, R> {
    /// Returns whether this node does the work that needs one node. Two may do so for a moment.
    pub(super) fn is_on_duty(&self, now: Now<'_>) -> bool {
        !self.config.is_leaderless || now.node.is_named_leader()
    }

    pub(super) fn read_input(&self, reads: Vec<Read>) -> ProtocolInput {
        if !(self.config.is_leaderless && self.replica.state_type().is_family) {
            return ProtocolInput::Read(reads);
        }
        let with_key = |mut read: Read| {
            // The index in a token means nothing on another node.
            if let ReadLevel::After { .. } = read.level {
                read.level = ReadLevel::Linearizable;
            }
            (read, self.query(read.ticket).and_then(|it| key_hash(it)))
        };
        ProtocolInput::ReadKeys(reads.into_iter().map(with_key).collect())
    }

    /// Sends a read of the whole state back to the protocol, if the replica is between barriers.
    pub(super) fn waits_for_barrier(&mut self, ticket: Ticket) -> bool {
        let waits = !self.replica.is_settled()
            && self.query(ticket).is_some_and(|it| key_hash(it).is_none());
        self.unsent.reads.extend(waits.then_some(Read { ticket, level: ReadLevel::Linearizable }));
        waits
    }

    #[inline]
    pub(super) fn limit_unsettled(&mut self, now: Now<'_>) {
        if self.replica.is_settled() {
            return;
        }
        // Idempotency keys expire by the time of the last barrier.
        let is_overdue =
            self.stamps.latest() > self.replica.now() + self.replica.key_lifetime() / 10;
        if is_overdue || self.replica.unsettled_weight() >= UNSETTLED_MAX && self.is_on_duty(now) {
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
