//! Executes decided batches in order: turns their requests into entries for the replica.

use bytes::Bytes;

use super::{
    Pbft,
    replies::FIRST_REMOTE_TICKET,
    request::{Batch, ClientId, Request},
    state::{Notice, State},
};
use crate::{
    base::{codec::Encode, hash::keyed_digest, time::WallTime},
    contract::{
        log::Decided,
        process::{Effect, Effects, Ticket},
    },
    state::replica::{BodyRef, Envelope, EnvelopeRef, GroupCommand, SessionId},
};

/// The id of no session: ids are indexes, which begin at 1.
const UNKNOWN_SESSION: SessionId = SessionId(0);

impl State {
    /// Executes the decided batches that follow.
    pub(super) fn execute(&mut self, out: &mut Effects<Pbft>) {
        let before = self.executed;
        while self.checkpoints.has_state()
            && !self.has_executed_stop()
            && let Some(digest) = self.decided(self.executed.next())
        {
            let batch = self.batch(self.executed.next(), digest).cloned();
            let next_keyring = self.changes.stops.get(&digest).map(|stop| stop.next.clone());
            if batch.is_none() && next_keyring.is_none() && digest != Batch::null() {
                break;
            }
            self.executed = self.executed.next();
            if let Some(batch) = batch {
                self.execute_batch(&batch, out);
            } else if let Some(next_keyring) = next_keyring {
                self.execute_stop(next_keyring, out);
            }
        }
        if self.executed > before {
            self.remove_stale_requests(out);
        }
        self.report_executed(out);
    }

    fn execute_batch(&mut self, batch: &Batch, out: &mut Effects<Pbft>) {
        self.clients.time = self.clients.time.max(batch.time);
        self.checkpoints.count_batch(batch);
        let mut wants_checkpoint = false;
        for request in &batch.requests {
            if self.clients.is_fresh(&request.body) {
                self.clients.record(&request.body);
                self.pool.on_served(request.body.client.key, self.now);
                wants_checkpoint |= request.body.wants_checkpoint;
                let time = self.log_time();
                if !self.has_expired_in_log(&request.body, time) {
                    self.execute_request(request, time, out);
                }
            }
        }
        if wants_checkpoint && self.clients.allows_checkpoint(batch.time) {
            self.clients.record_checkpoint(batch.time);
            self.apply_empty_entry(out);
            self.take_checkpoint(out);
        }
    }

    /// Adds the entry that precedes a checkpoint. With it, each snapshot has another index.
    pub(super) fn apply_empty_entry(&mut self, out: &mut Effects<Pbft>) {
        self.index = self.index.next();
        out.push(Effect::Apply(vec![Decided { index: self.index, command: None, ticket: None }]));
    }

    fn execute_request(&mut self, request: &Request, time: WallTime, out: &mut Effects<Pbft>) {
        let own_request = self.calls.in_flight.take_if(|sent| sent.request == *request);
        let signed_at = own_request.as_ref().map(|sent| sent.signed_at);
        let (commands, reads) = match own_request {
            Some(sent) => (sent.commands, sent.reads),
            None => self.remote_tickets(request),
        };
        let mut tickets = commands.into_iter();
        let mut entries = Vec::with_capacity(request.body.commands.len());
        for command in &request.body.commands {
            match (self.entry_of(request.body.client, command), tickets.next()) {
                (Some(entry), ticket) => {
                    self.index = self.index.next();
                    let command = Some(Envelope::stamped(entry, time));
                    entries.push(Decided { index: self.index, command, ticket });
                }
                (None, Some(ticket)) => out.push(Effect::Done { ticket }),
                (None, None) => {}
            }
        }
        if !entries.is_empty() {
            out.push(Effect::Apply(entries));
        }
        for ticket in reads {
            out.push(Effect::ReadReady { ticket, at: self.index });
        }
        if let Some(signed_at) = signed_at {
            self.calls.confirmed = Some((signed_at, self.index));
        }
    }

    /// Returns tickets for the commands and the queries of a remote client. Another replica needs
    /// no answers, so it gets none.
    fn remote_tickets(&mut self, request: &Request) -> (Vec<Ticket>, Vec<Ticket>) {
        let body = &request.body;
        if self.config.keyring().is_replica(body.client.key) {
            return (Vec::new(), Vec::new());
        }
        let first = FIRST_REMOTE_TICKET + self.remote_operations;
        self.remote_operations += (body.commands.len() + body.queries.len()) as u64;
        self.notices.push(Notice::RemoteRequest(request.clone(), Ticket(first)));
        let mut tickets = (first..).map(Ticket);
        (
            tickets.by_ref().take(body.commands.len()).collect(),
            tickets.take(body.queries.len()).collect(),
        )
    }

    /// Returns the next entry for a client's command, without the claims that the client could lie
    /// about. Returns `None` for a command to raise the versions that too few replicas have sent.
    fn entry_of(&mut self, client: ClientId, entry: &Bytes) -> Option<Bytes> {
        let Ok(mut envelope) = EnvelopeRef::read(entry) else { return Some(entry.clone()) };
        if let Some(raise @ GroupCommand::Raise { .. }) = GroupCommand::in_entry(entry)
            && !self.count_vote_for_raise(client, &raise)
        {
            return None;
        }
        match &mut envelope.body {
            BodyRef::Open => self.clients.add_session(client, self.index.next().0),
            BodyRef::InSession { numbered, .. } => {
                if self.clients.has_session(client, numbered.session.0) {
                    return Some(entry.clone());
                }
                numbered.session = UNKNOWN_SESSION;
            }
            BodyRef::Keyed { numbered, digest, command, .. } => {
                // With the digest of another command, that command's caller would get this one's
                // reply.
                *digest = keyed_digest(command);
                if let Some(numbered) = numbered
                    && !self.clients.has_session(client, numbered.session.0)
                {
                    numbered.session = UNKNOWN_SESSION;
                }
            }
        }
        Some(envelope.encoded().into())
    }

    /// Counts a replica's command to raise the versions. Returns whether so many replicas have sent
    /// it that one of them is correct.
    fn count_vote_for_raise(&mut self, client: ClientId, raise: &GroupCommand) -> bool {
        let votes = self.clients.vote_for_raise(client.key, &raise.encoded());
        votes >= self.config.keyring().one_correct()
    }
}
