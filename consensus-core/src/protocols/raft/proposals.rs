//! The uncommitted commands of a leader: their number and size.

use std::collections::VecDeque;

use super::config::Config;
use crate::contract::{log::Index, process::Ticket};

/// The commands that a leader has accepted and not committed.
#[derive(Clone, Debug, Hash)]
pub(super) struct Proposals {
    /// The tickets in ascending order of index, with the bytes of each command.
    tickets: VecDeque<(Index, Ticket, usize)>,
    bytes: usize,
    /// The first entry of the leader's term. Once it is committed, so is everything before it.
    noop: Index,
    /// The bytes of uncommitted commands before `noop`.
    inherited: usize,
}

impl Proposals {
    /// Starts a leader's term with `noop` as its first entry. The uncommitted entries before it
    /// have `inherited` bytes.
    pub(super) fn begin(noop: Index, inherited: usize) -> Self {
        Self { tickets: VecDeque::new(), bytes: 0, noop, inherited }
    }

    /// Tells whether another command is accepted. The limit covers all uncommitted commands,
    /// including those of earlier leaders.
    ///
    /// Entries of the protocol itself are not limited, since nothing could be committed without
    /// them.
    pub(super) fn has_room(&self, config: &Config) -> bool {
        self.tickets.len() < config.proposals_max()
            && self.bytes + self.inherited < config.proposals_bytes_max()
    }

    /// Adds a command of `bytes` bytes, which will be the entry at `index`.
    pub(super) fn push(&mut self, index: Index, ticket: Ticket, bytes: usize) {
        self.tickets.push_back((index, ticket, bytes));
        self.bytes += bytes;
    }

    /// Notes that the entry at `index` is committed. Returns its ticket if it is a command that
    /// this leader accepted.
    pub(super) fn commit(&mut self, index: Index) -> Option<Ticket> {
        if index == self.noop {
            self.inherited = 0;
        }
        let (_, ticket, bytes) = self.tickets.pop_front_if(|(at, ..)| *at == index)?;
        self.bytes -= bytes;
        Some(ticket)
    }

    /// Ends the leader's term. Returns the tickets of commands whose outcome is unknown.
    pub(super) fn end(&mut self) -> impl Iterator<Item = Ticket> {
        self.bytes = 0;
        self.tickets.drain(..).map(|(_, ticket, _)| ticket)
    }
}
