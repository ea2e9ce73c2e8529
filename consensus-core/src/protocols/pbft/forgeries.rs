//! The wrong messages that a simulated faulty replica makes of correct ones.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::{
    config::Config,
    epoch_proof::{EpochProof, Stop, Succession, final_clients_digest},
    evidence::Evidence,
    keyring::Keyring,
    keys::Digest,
    message::{
        Approval, Checkpoint, Commit, CommitProof, Decision, Executed, Message, PrePrepare,
        Prepare, Progress, Sequence, Signable, Signed, StableCheckpoint, Suspect, View, Watermark,
    },
    request::{Batch, ClientId, Request, RequestBody},
    transition::{PACKED, Transition},
};
use crate::{
    base::codec::Encode,
    protocols::sim_hooks::random::Random,
    state::replica::{Body, Envelope, GroupCommand, RequestId},
};

const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);

pub(super) struct Forger<'a> {
    pub(super) config: &'a Config,
    pub(super) random: &'a mut Random,
    /// Earlier requests of other clients.
    pub(super) requests: &'a [Request],
}

impl Forger<'_> {
    /// Returns a statement under the names of a quorum, all with this replica's signature.
    fn impersonate<T: Signable + Clone>(&self, body: T) -> Vec<Signed<T>> {
        let own = self.config.sign(body);
        self.config
            .peers()
            .take(self.config.quorum())
            .map(|signer| Signed { signer, ..own.clone() })
            .collect()
    }

    fn propose(&self, proposal: PrePrepare, batch: Batch) -> Message {
        Message::PrePrepare(
            self.config.sign(PrePrepare { digest: batch.digest(), ..proposal }),
            Some(batch),
        )
    }

    /// Forges the signature of a client, or those of other replicas.
    pub(super) fn forge(&mut self, message: &Message) -> Option<Vec<Message>> {
        if let Message::PrePrepare(proposed, Some(batch)) = message {
            let mut batch = batch.clone();
            Arc::make_mut(&mut batch.requests.first_mut()?.body).number += 1;
            return Some(vec![self.propose(proposed.body, batch)]);
        }
        if let Message::Checkpoint(vote) = message {
            return self.forge_change(vote.body);
        }
        let Message::Commit(vote) = message else { return None };
        let null = PrePrepare {
            digest: Batch::null(),
            sequence: vote.body.0.sequence.next(),
            ..vote.body.0
        };
        let mut commits = self.impersonate(Commit(null));
        Some(match self.random.below(4) {
            0 => commits.into_iter().map(Message::Commit).collect(),
            1 => vec![Message::Decisions(vec![Decision {
                proof: CommitProof { commits },
                batch: None,
            }])],
            2 => vec![Message::Watermark(Watermark {
                votes: self.impersonate(Executed(null.sequence.next())),
            })],
            _ => {
                let other = self
                    .impersonate(Commit(PrePrepare { digest: vote.body.0.digest, ..null }))
                    .pop()?;
                vec![Message::Evidence(Evidence::Commits(commits.pop()?, other))]
            }
        })
    }

    /// Claims that the group changes to a keyring with only this replica.
    fn forge_change(&self, own: Checkpoint) -> Option<Vec<Message>> {
        let previous = self.config.keyring().without_clients();
        let alone = [(self.config.id(), self.config.signer().public())].into();
        let next = Keyring::new(previous.epoch() + 1, alone, &[]).ok()?;
        let approval = Approval(next.digest());
        let stop = |approvals| Transition::Stop(Stop { next: next.clone(), approvals }).into();
        let mut checkpoint = StableCheckpoint::default();
        let clients = checkpoint.clients.digest();
        let last = Checkpoint { clients: final_clients_digest(clients, &next), ..own };
        checkpoint.checkpoints = self.impersonate(last);
        let checkpoints = checkpoint.checkpoints.clone();
        let proof = EpochProof { previous, next: next.clone(), checkpoints, clients };
        Some(vec![
            stop(vec![self.config.sign(approval)]),
            stop(self.impersonate(approval)),
            Transition::Succession(Succession { proofs: vec![proof], checkpoint }).into(),
        ])
    }

    fn near(&mut self, number: u64) -> u64 {
        let choices =
            [number.wrapping_sub(1), number.wrapping_add(1), number.wrapping_add(4), 0, u64::MAX];
        self.random.pick(&choices).copied().unwrap_or(number)
    }

    fn mutate_proposal(&mut self, proposal: PrePrepare) -> PrePrepare {
        match self.random.below(3) {
            0 => PrePrepare { digest: Batch::null(), ..proposal },
            1 => PrePrepare { view: View(self.near(proposal.view.0)), ..proposal },
            _ => PrePrepare { sequence: Sequence(self.near(proposal.sequence.0)), ..proposal },
        }
    }

    /// Changes one value of a message, and signs it again.
    pub(super) fn mutate(&mut self, message: &Message) -> Option<Message> {
        let config = self.config;
        Some(match message.clone() {
            Message::PrePrepare(proposed, Some(batch)) if self.random.happens(300_000) => {
                self.propose(proposed.body, Batch { time: batch.time + WEEK, ..batch })
            }
            Message::PrePrepare(proposed, batch) => {
                Message::PrePrepare(config.sign(self.mutate_proposal(proposed.body)), batch)
            }
            Message::Prepare(vote) => {
                Message::Prepare(config.sign(Prepare(self.mutate_proposal(vote.body.0))))
            }
            Message::Commit(vote) => {
                Message::Commit(config.sign(Commit(self.mutate_proposal(vote.body.0))))
            }
            Message::Executed(vote) => {
                Message::Executed(config.sign(Executed(Sequence(self.near(vote.body.0.0)))))
            }
            Message::Suspect(suspect) => {
                Message::Suspect(config.sign(Suspect(View(self.near(suspect.body.0.0)))))
            }
            Message::Progress(own) if self.random.happens(300_000) => {
                Message::Suspect(config.sign(Suspect(own.view.next())))
            }
            Message::Progress(own) => {
                Message::Progress(Progress { executed: Sequence(self.near(own.executed.0)), ..own })
            }
            Message::FetchDecisions(after) => Message::FetchDecisions(Sequence(self.near(after.0))),
            Message::FetchState(snapshot, part) => {
                Message::FetchState(snapshot, self.near(part.into()) as u32)
            }
            Message::Batch(PACKED, batch) => {
                self.mutate_transition(Transition::unpack(&batch)?).into()
            }
            Message::Batch(sequence, batch) => {
                Message::Batch(sequence, Batch { requests: Vec::new(), ..batch })
            }
            Message::Decisions(mut decisions) => {
                decisions.first_mut()?.batch.as_mut()?.requests.pop();
                Message::Decisions(decisions)
            }
            Message::Watermark(mut proof) => {
                proof.votes.fill(config.sign(Executed(Sequence(u64::MAX))));
                Message::Watermark(proof)
            }
            Message::ViewChange(_) | Message::NewView(_) => self.change_view_message(message)?,
            Message::Checkpoint(_) | Message::Stable(_) | Message::StatePart(_) => {
                self.corrupt_state(message)?
            }
            Message::Request(_) | Message::FetchBatch(..) | Message::Evidence(_) => return None,
        })
    }

    /// Approves another keyring, or leaves out a part of a proof.
    fn mutate_transition(&mut self, mut transition: Transition) -> Transition {
        match &mut transition {
            Transition::Approval(approval) => *approval = self.config.sign(Approval(Batch::null())),
            Transition::Stop(stop) => {
                stop.approvals.pop();
            }
            Transition::Succession(succession) => {
                let kept = self.random.place(succession.proofs.len());
                succession.proofs.truncate(kept);
            }
        }
        transition
    }

    /// Hides or invents prepared batches in a view change or a new view.
    pub(super) fn change_view_message(&mut self, message: &Message) -> Option<Message> {
        if let Message::ViewChange(change) = message {
            let mut change = change.body.clone();
            match self.random.below(4) {
                0 => change.prepared.clear(),
                1 => (change.watermark, change.prepared) = Default::default(),
                2 => change.view = View(self.near(change.view.0)),
                _ => {
                    let proposal = &mut change.prepared.first_mut()?.pre_prepare.body;
                    proposal.view = View(change.view.0.checked_sub(1)?);
                    proposal.digest = Batch::null();
                }
            }
            return Some(Message::ViewChange(self.config.sign(change)));
        }
        let Message::NewView(new_view) = message else { return None };
        let mut new_view = new_view.body.clone();
        match self.random.below(3) {
            0 => _ = new_view.pre_prepares.pop()?,
            1 => _ = new_view.view_changes.pop()?,
            _ => {
                let proposed = new_view.pre_prepares.first_mut()?;
                *proposed = self.config.sign(PrePrepare { digest: Batch::null(), ..proposed.body });
            }
        }
        Some(Message::NewView(self.config.sign(new_view)))
    }

    /// Claims another state, or changes a part of a snapshot.
    pub(super) fn corrupt_state(&mut self, message: &Message) -> Option<Message> {
        let wrong = |own: Checkpoint| Checkpoint { state: Digest::of("lie", &[]), ..own };
        let mut message = message.clone();
        if let Message::Checkpoint(vote) = &mut message {
            *vote = self.config.sign(wrong(vote.body));
        } else if let Message::Stable(proof) = &mut message {
            proof.checkpoints = self.impersonate(wrong(*proof.checkpoint()?));
        } else if let Message::StatePart(sent) = &mut message {
            let mut bytes = sent.bytes.to_vec();
            *bytes.get_mut(self.random.place(sent.bytes.len()))? ^= 1;
            sent.bytes = bytes.into();
        } else {
            return None;
        }
        Some(message)
    }

    /// Adds a bad request to a proposal, or sends one as a client.
    pub(super) fn add_bad_request(&mut self, message: &Message) -> Option<Vec<Message>> {
        if let Message::PrePrepare(proposed, Some(batch)) = message {
            let mut batch = batch.clone();
            batch.requests.push(self.requests.first()?.clone());
            return Some(vec![self.propose(proposed.body, batch)]);
        }
        if !matches!(message, Message::Progress(_)) {
            return None;
        }
        let request = self.bad_request()?;
        Some(vec![Message::Request(request), message.clone()])
    }

    /// Returns a signed request in another client's session. Its command may be unreadable, or may
    /// move the group's time.
    fn bad_request(&mut self) -> Option<Request> {
        let seen = &self.random.pick(self.requests)?.body;
        let mut envelope = Envelope::of_entry(seen.commands.first()?.clone()).ok()?;
        let Body::InSession { request, low, command, .. } = &mut envelope.body else { return None };
        *request = RequestId(request.0 + 20);
        *low = *request;
        match self.random.below(3) {
            0 => *command = Bytes::from_static(b"\xc1unreadable"),
            1 => *command = GroupCommand::Advance { to: seen.time + WEEK }.encoded().into(),
            _ => {}
        }
        let client = ClientId { instance: self.random.below(4), ..self.config.client() };
        let body = RequestBody::new(client, seen.time.0, seen.time);
        Some(
            self.config
                .signer()
                .sign_request(RequestBody { commands: vec![envelope.encoded().into()], ..body }),
        )
    }
}
