//! A client that trusts no single replica (section 4.1).
//!
//! It takes the attempts of a [`Client`](crate::client::Client), signs them as one request, and
//! accepts a reply that `f + 1` replicas have signed. Queries of all levels go through the log.
//!
//! Commands keep their order without naming predecessors, because only one request is in flight.

use std::{collections::VecDeque, time::Duration};

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    client_table::REQUEST_LIFETIME,
    epoch_proof::{EpochProof, proofs_after},
    keyring::Keyring,
    keys::Digest,
    log_time::{FIRST_NUMBER_BY_LOG, reported_log_time},
    message::{Reply, Signed},
    mutant::Mutant,
    request::{ClientId, REQUEST_BYTES_MAX, Request, RequestBody, count_fitting},
    signing::Signer,
};
use crate::{
    base::{
        bug_switch::{Bugs, mutant},
        codec::Decode,
        sorted::{self, SortedMap},
        time::{Time, WallTime},
    },
    client::{self, Attempt, Attempted, Failure, Response},
    contract::{error::SubmitError, membership::voters::NodeId},
};

/// The time after which a request is sent again.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// How often a request is sent before its calls go into a new one. Replicas that have restored a
/// snapshot lack the reply. It doubles with each request in a row that is given up.
const SENDS_MIN: u32 = 4;
const SENDS_MAX: u32 = 64;

/// Signs the requests of a remote client, and verifies the replies.
#[derive(Clone, Debug)]
pub struct RemoteClient {
    signer: Signer,
    id: ClientId,
    number: u64,
    /// The latest time that the log is known to have reached. No request is dated earlier.
    log_time: WallTime,
    waiting: VecDeque<Attempted>,
    in_flight: Option<PendingRequest>,
    sends: u32,
    #[cfg_attr(not(feature = "mutants"), expect(dead_code))]
    bugs: Bugs<Mutant>,
}

#[derive(Clone, Debug)]
struct PendingRequest {
    request: Request,
    digest: Digest,
    attempts: Vec<Attempt>,
    replies: SortedMap<NodeId, Reply>,
    /// The time in the log, as each replica has reported it.
    log_times: SortedMap<NodeId, WallTime>,
    sent: u32,
    due: Time,
}

impl RemoteClient {
    /// Creates a client. `instance` must be random.
    pub fn new(signer: Signer, instance: u64) -> Self {
        let id = ClientId { key: signer.public().id(), instance };
        Self {
            signer,
            id,
            number: 0,
            log_time: WallTime::default(),
            waiting: VecDeque::new(),
            in_flight: None,
            sends: SENDS_MIN,
            bugs: Bugs::default(),
        }
    }

    /// Puts a known bug back, for tests that must find it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn with_mutant(self, mutant: Mutant) -> Self {
        Self { bugs: Bugs::only(mutant), ..self }
    }

    /// Returns the keys of the latest epoch that the client knows of.
    pub fn keyring(&self) -> &Keyring {
        self.signer.verifier().keyring()
    }

    /// Moves to a later epoch, as far as these proofs lead on from the client's keyring. The request
    /// in flight is then signed again, and is due at once.
    pub fn follow(&mut self, proofs: &[EpochProof]) {
        let verifier = self.signer.verifier();
        let valid = proofs_after(verifier, proofs);
        mutant! { let valid = wrong::client_trusts_proof(self.bugs, valid, proofs) }
        let Some(last) = valid.last() else { return };
        self.signer = self.signer.with_verifier(verifier.with_replicas_of(&last.next));
        if let Some(pending) = &mut self.in_flight {
            pending.request = self.signer.sign_request((*pending.request.body).clone());
            pending.replies.clear();
            pending.log_times.clear();
            pending.sent = 0;
            pending.due = Time::ZERO;
        }
    }

    /// Returns whether all attempts are answered.
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_none() && self.waiting.is_empty()
    }

    /// Adds an attempt to the next request.
    pub fn push(&mut self, attempted: Attempted) {
        self.waiting.push_back(attempted);
    }

    /// Returns the request to send to all replicas now, if there is one. Adds the attempts that
    /// have failed to `out`.
    pub fn poll(&mut self, now: Time, wall: WallTime, out: &mut Vec<Response>) -> Option<&Request> {
        let is_lost =
            |pending: &mut PendingRequest| now >= pending.due && pending.sent >= self.sends;
        if let Some(lost) = self.in_flight.take_if(is_lost) {
            self.sends = SENDS_MAX.min(self.sends * 2);
            self.give_up(lost, out);
        }
        if self.in_flight.is_none() {
            self.in_flight = self.next_request(wall, out);
        }
        let pending = self.in_flight.as_mut().filter(|pending| now >= pending.due)?;
        pending.sent += 1;
        pending.due = now + REPEAT_AFTER;
        Some(&pending.request)
    }

    fn next_request(&mut self, wall: WallTime, out: &mut Vec<Response>) -> Option<PendingRequest> {
        let sizes = self.waiting.iter().map(|waiting| waiting.request.size());
        let count = count_fitting(sizes, REQUEST_BYTES_MAX);
        let mut body = RequestBody::new(self.id, self.number + 1, wall.max(self.log_time));
        let mut attempts = Vec::new();
        let mut reads = Vec::new();
        for Attempted { attempt, request } in
            self.waiting.drain(..count.max(1).min(self.waiting.len()))
        {
            match request {
                client::Request::Propose(command) => {
                    attempts.push(attempt);
                    body.commands.push(command);
                }
                client::Request::Query { query, .. } => {
                    reads.push(attempt);
                    body.queries.push(query);
                }
                client::Request::Admin(_) => out.push(refused(attempt, SubmitError::Unsupported)),
            }
        }
        attempts.extend(reads);
        if attempts.is_empty() {
            return None;
        }
        self.number += 1;
        let digest = body.digest();
        let request = self.signer.sign_request(body);
        Some(PendingRequest {
            request,
            digest,
            attempts,
            replies: SortedMap::new(),
            log_times: SortedMap::new(),
            sent: 0,
            due: Time::ZERO,
        })
    }

    /// Counts a reply. Adds the answers to `out` once enough replicas agree.
    pub fn on_reply(&mut self, reply: &Signed<Reply>, out: &mut Vec<Response>) {
        let verifier = self.signer.verifier();
        let Some(pending) = &mut self.in_flight else { return };
        if let Some(time) = reported_log_time(&reply.body, pending.digest)
            && verifier.is_signed(reply)
        {
            return self.on_log_time(reply.signer, time, out);
        }
        if reply.body.request != pending.digest || !verifier.is_signed(reply) {
            return;
        }
        pending.replies.insert(reply.signer, reply.body.clone());
        let equal = pending.replies.values().filter(|other| **other == reply.body).count();
        if equal < verifier.keyring().one_correct() {
            return;
        }
        let first_answer = out.len();
        out.extend(pending.attempts.iter().zip(&reply.body.responses).map(|(attempt, bytes)| {
            match Response::decode_all(bytes.clone()) {
                Ok(response) => Response { attempt: *attempt, ..response },
                Err(_) => refused(*attempt, SubmitError::LeadershipLost),
            }
        }));
        self.in_flight = None;
        self.sends = SENDS_MIN;
        if out.iter().skip(first_answer).any(|response| response.result.is_err()) {
            self.return_waiting(out);
        }
    }

    /// Counts a replica's report that the log is ahead of the request in flight.
    fn on_log_time(&mut self, replica: NodeId, time: WallTime, out: &mut Vec<Response>) {
        let distrusted = self.keyring().faulty_max();
        let Some(pending) = &mut self.in_flight else { return };
        pending.log_times.insert(replica, time);
        let mut times = Vec::from_iter(pending.log_times.values().copied());
        sorted::sort(&mut times);
        // A request from the future could be withheld until its idempotency key has expired.
        let Some(reached) = times.into_iter().nth_back(distrusted) else { return };
        self.log_time = self.log_time.max(reached);
        self.number = self.number.max(FIRST_NUMBER_BY_LOG);
        let has_expired = reached.since(pending.request.body.time) > REQUEST_LIFETIME;
        if let Some(expired) = self.in_flight.take_if(|_| has_expired) {
            self.give_up(expired, out);
        }
    }

    /// Gives the calls of a request back with an unknown outcome. They go into a new request.
    fn give_up(&mut self, request: PendingRequest, out: &mut Vec<Response>) {
        for attempt in request.attempts {
            out.push(refused(attempt, SubmitError::LeadershipLost));
        }
        self.return_waiting(out);
    }

    /// Gives back the attempts that did not fit into a request, so that they do not overtake the
    /// repeats of its commands.
    fn return_waiting(&mut self, out: &mut Vec<Response>) {
        for waiting in self.waiting.drain(..) {
            out.push(refused(waiting.attempt, SubmitError::NotLeader { leader: None }));
        }
    }
}

fn refused(attempt: Attempt, error: SubmitError) -> Response {
    Response { attempt, result: Err(Failure::Refused(error)) }
}
