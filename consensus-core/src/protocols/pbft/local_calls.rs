//! The calls of this node's callers. The replica is their client: it signs all waiting calls as one
//! request, and has one request in flight.
//!
//! The answers come from this node's own state, which executes only what a quorum has signed. A
//! read waits for a request that was signed after the read arrived (PBFT-P16).

use std::{collections::VecDeque, mem};

use super::{
    Pbft,
    message::Message,
    request::{REQUEST_BYTES_MAX, Request, RequestBody, count_fitting},
    state::State,
};
use crate::{
    base::time::Time,
    contract::{
        error::SubmitError,
        log::Index,
        process::{Effect, Effects, Submission, Ticket},
        read::{Read, ReadLevel},
    },
    state::replica::GroupCommand,
};

#[derive(Clone, Debug, Default)]
pub(super) struct LocalCalls {
    commands: VecDeque<Submission>,
    bytes: usize,
    reads: Vec<Ticket>,
    /// The number of the last request.
    number: u64,
    pub(super) in_flight: Option<OwnRequest>,
    /// Everything that was answered anywhere before this time is within this index.
    pub(super) confirmed: Option<(Time, Index)>,
    /// Whether the host was told to send calls to this replica.
    is_routed: bool,
}

/// A request of this replica, and the tickets of its calls.
#[derive(Clone, Debug)]
pub(super) struct OwnRequest {
    pub(super) request: Request,
    pub(super) signed_at: Time,
    pub(super) commands: Vec<Ticket>,
    pub(super) reads: Vec<Ticket>,
}

impl State {
    pub(super) fn on_submit(&mut self, submissions: Vec<Submission>, out: &mut Effects<Pbft>) {
        for submission in submissions {
            match self.refusal_of(&submission.command) {
                Some(error) => out.push(Effect::Answer { ticket: submission.ticket, error }),
                None => {
                    self.calls.bytes += submission.command.len();
                    self.calls.commands.push_back(submission);
                }
            }
        }
    }

    fn refusal_of(&self, command: &[u8]) -> Option<SubmitError> {
        let waiting = self.calls.commands.len();
        let limits = &self.config.log;
        if count_fitting([command.len()], REQUEST_BYTES_MAX) == 0 || !self.is_allowed(command, true)
        {
            return Some(SubmitError::Unsupported);
        }
        if !self.is_voter() {
            return Some(SubmitError::NotLeader { leader: None });
        }
        let is_busy =
            waiting >= limits.proposals_max || self.calls.bytes >= limits.proposals_bytes_max;
        if is_busy && !GroupCommand::frees_something(command) {
            return Some(SubmitError::Busy { limit: waiting });
        }
        self.is_storage_full.then_some(SubmitError::StorageFull)
    }

    pub(super) fn on_read(&mut self, Read { ticket, level }: Read, out: &mut Effects<Pbft>) {
        let confirmed = self.calls.confirmed.map(|(at, index)| (self.now.since(at), index));
        let (known, unreachable) = match level {
            ReadLevel::After { index } => return out.push(Effect::ReadReady { ticket, at: index }),
            ReadLevel::Stale { max_lag } => (
                confirmed.filter(|(age, _)| *age <= max_lag).map(|(_, index)| index),
                SubmitError::TooStale { age: confirmed.map(|(age, _)| age) },
            ),
            ReadLevel::Linearizable | ReadLevel::Lease => {
                (None, SubmitError::NotLeader { leader: None })
            }
        };
        let limit = self.config.log.proposals_max;
        if let Some(at) = known {
            out.push(Effect::ReadReady { ticket, at });
        } else if !self.reaches_quorum() {
            out.push(Effect::Answer { ticket, error: unreachable });
        } else if self.calls.reads.len() >= limit {
            out.push(Effect::Answer { ticket, error: SubmitError::Busy { limit } });
        } else {
            self.calls.reads.push(ticket);
        }
    }

    /// Lets the host send calls to this replica while a quorum is reachable. Otherwise the host
    /// keeps them, and can tell its callers that nothing was applied.
    pub(super) fn update_route(&mut self, out: &mut Effects<Pbft>) {
        let is_routed = self.reaches_quorum();
        if mem::replace(&mut self.calls.is_routed, is_routed) != is_routed {
            out.push(Effect::Route { leader: is_routed.then(|| self.config.id()) });
        }
    }

    /// Sends the waiting calls to the primary, unless a request is in flight.
    pub(super) fn send_own_request(&mut self, out: &mut Effects<Pbft>) {
        let Some(time) = self.wall_time() else { return };
        if self.calls.in_flight.is_some() || !self.is_voter() {
            return;
        }
        let wants_checkpoint = self.request_checkpoint_if_due();
        let calls = &mut self.calls;
        if calls.commands.is_empty() && calls.reads.is_empty() && !wants_checkpoint {
            return;
        }
        let lengths = calls.commands.iter().map(|call| call.command.len());
        let count =
            count_fitting(lengths, self.config.batch_bytes()).max(1).min(calls.commands.len());
        let (tickets, commands): (Vec<_>, Vec<_>) =
            calls.commands.drain(..count).map(|call| (call.ticket, call.command)).unzip();
        calls.bytes -= commands.iter().map(|command| command.len()).sum::<usize>();
        calls.number += 1;
        // With a slow clock, the request would seem to have expired.
        let time = time.max(self.log_time());
        let body = RequestBody::new(self.config.client(), self.calls.number, time);
        let request =
            self.config.signer().sign_request(RequestBody { commands, wants_checkpoint, ..body });
        let signed_at = self.now;
        let reads = mem::take(&mut self.calls.reads);
        self.calls.in_flight =
            Some(OwnRequest { request: request.clone(), signed_at, commands: tickets, reads });
        self.pool.add(request.clone(), self.now);
        if self.has_begun() {
            self.send_to_primary(&request, out);
        } else {
            // This replica may have left its view alone. The others then keep their primary.
            self.send_all(&Message::Request(request), out);
        }
    }

    /// Repeats the request in flight in a new epoch. It keeps its number, so the client table shows
    /// whether the previous epoch has executed it. A replica without a vote gives its calls up.
    pub(super) fn sign_own_request_again(&mut self, out: &mut Effects<Pbft>) {
        if !self.is_voter() {
            return self.give_up_calls(out);
        }
        let Some(sent) = &mut self.calls.in_flight else { return };
        let body = RequestBody { client: self.config.client(), ..(*sent.request.body).clone() };
        let request = self.config.signer().sign_request(body);
        sent.request = request.clone();
        self.on_request(request.clone());
        self.send_to_primary(&request, out);
    }

    fn give_up_calls(&mut self, out: &mut Effects<Pbft>) {
        let calls = &mut self.calls;
        if let Some(OwnRequest { commands, reads, .. }) = calls.in_flight.take() {
            for ticket in commands {
                out.push(Effect::Answer { ticket, error: SubmitError::LeadershipLost });
            }
            calls.reads.extend(reads);
        }
        calls.bytes = 0;
        let unsent = calls.commands.drain(..).map(|call| call.ticket);
        for ticket in unsent.chain(calls.reads.drain(..)) {
            out.push(Effect::Answer { ticket, error: SubmitError::NotLeader { leader: None } });
        }
    }

    pub(super) fn send_to_primary(&self, request: &Request, out: &mut Effects<Pbft>) {
        if !self.is_primary() {
            self.send(self.primary(), Message::Request(request.clone()), out);
        }
    }

    /// Removes the requests that this replica will not execute. Its own request may have expired,
    /// or may be part of a snapshot that it has restored: the host sends those commands again.
    pub(super) fn remove_stale_requests(&mut self, out: &mut Effects<Pbft>) {
        self.pool.remove_stale(&self.clients, self.now);
        let stale = self.calls.in_flight.take_if(|sent| !self.clients.is_fresh(&sent.request.body));
        let Some(OwnRequest { commands, reads, .. }) = stale else { return };
        for ticket in commands {
            out.push(Effect::Answer { ticket, error: SubmitError::LeadershipLost });
        }
        self.calls.reads.extend(reads);
    }
}
