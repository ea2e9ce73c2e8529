//! Replicas that lie. They have real keys, know what the others of them do, and run the protocol so
//! that their lies make sense.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Rng,
    pbft::{
        Batch, Checkpoint, Commit, Config, Digest, Message, NewView, PrePrepare, Prepare, Progress,
        Sequence, View, ViewChange,
    },
};
use rand_chacha::ChaCha8Rng;

use crate::group::command;

/// What the liars have agreed on: for each position, a proposal for the replicas with odd numbers,
/// and another one for those with even numbers.
#[derive(Default)]
pub(crate) struct Plot {
    proposals: BTreeMap<(View, Sequence), [Digest; 2]>,
}

pub(crate) struct Liar {
    config: Config,
    /// Messages that can be sent again.
    sent: Vec<Message>,
    commands: u64,
}

/// The number of messages that a liar keeps.
const SENT_MAX: usize = 100;

impl Liar {
    pub(crate) fn new(config: Config) -> Self {
        Self { config, sent: Vec::new(), commands: 0 }
    }

    /// Returns what the liar sends instead of a message.
    pub(crate) fn tell(
        &mut self,
        plot: &mut Plot,
        random: &mut ChaCha8Rng,
        (to, message): (u64, Message),
    ) -> Vec<Message> {
        let mut told = match random.next_u64() % 10 {
            0 => Vec::new(),
            1 => vec![self.distort(random, message.clone())],
            _ => vec![self.contradict(plot, (to, message.clone()))],
        };
        if random.next_u64().is_multiple_of(20)
            && let Some(old) = self.sent.get(random.next_u64() as usize % self.sent.len().max(1))
        {
            told.push(old.clone());
        }
        if self.sent.len() < SENT_MAX {
            self.sent.push(message);
        }
        told
    }

    /// Tells half of the replicas another story: another batch, and votes for it.
    fn contradict(&self, plot: &mut Plot, (to, message): (u64, Message)) -> Message {
        let half = usize::from(to.is_multiple_of(2));
        let second = |plot: &Plot, proposal: PrePrepare| {
            let digests = plot.proposals.get(&(proposal.view, proposal.sequence));
            PrePrepare { digest: digests.map_or(proposal.digest, |it| it[half]), ..proposal }
        };
        match message {
            Message::PrePrepare(proposed, Some(batch)) if proposed.signer == self.config.id() => {
                let other = Batch { time: batch.time + Duration::from_millis(1), ..batch.clone() };
                let PrePrepare { view, sequence, .. } = proposed.body;
                plot.proposals.insert((view, sequence), [batch.digest(), other.digest()]);
                let batch = if half == 0 { batch } else { other };
                let proposal = PrePrepare { digest: batch.digest(), ..proposed.body };
                Message::PrePrepare(self.config.sign(proposal), Some(batch))
            }
            Message::Prepare(vote) => {
                Message::Prepare(self.config.sign(Prepare(second(plot, vote.body.0))))
            }
            Message::Commit(vote) => {
                Message::Commit(self.config.sign(Commit(second(plot, vote.body.0))))
            }
            other => other,
        }
    }

    /// Changes a small part of a message, and signs it again.
    fn distort(&mut self, random: &mut ChaCha8Rng, message: Message) -> Message {
        let choice = random.next_u64() % 3;
        let distort = |proposal: PrePrepare| match choice {
            0 => PrePrepare { digest: Digest::of("lie", &[]), ..proposal },
            1 => PrePrepare { view: proposal.view.next(), ..proposal },
            _ => PrePrepare { sequence: proposal.sequence.next(), ..proposal },
        };
        match message {
            Message::Request(mut request) => {
                self.commands += 1;
                if choice == 0 {
                    request.command = command("forged");
                    return Message::Request(request);
                }
                let name = format!("liar {} {}", self.config.id(), self.commands);
                Message::Request(self.config.sign_request(command(&name)))
            }
            Message::PrePrepare(proposed, batch) => {
                let batch = batch.map(|mut batch| {
                    let forged = batch.requests.first().cloned();
                    let forged = forged.into_iter().map(|mut request| {
                        request.command = command("forged");
                        request
                    });
                    batch.requests.extend(forged);
                    batch
                });
                let digest = batch.as_ref().map_or_else(Batch::null, Batch::digest);
                let proposal = PrePrepare { digest, ..proposed.body };
                Message::PrePrepare(self.config.sign(proposal), batch)
            }
            Message::Prepare(vote) => {
                Message::Prepare(self.config.sign(Prepare(distort(vote.body.0))))
            }
            Message::Commit(vote) => {
                Message::Commit(self.config.sign(Commit(distort(vote.body.0))))
            }
            Message::Checkpoint(vote) => {
                let state = Digest::of("lie", &[]);
                Message::Checkpoint(self.config.sign(Checkpoint { state, ..vote.body }))
            }
            Message::ViewChange(change) => {
                let ViewChange { mut view, stable, mut prepared } = change.body;
                match choice {
                    0 => prepared.clear(),
                    1 => prepared.iter_mut().for_each(|proof| proof.prepares.truncate(1)),
                    _ => view = view.next(),
                }
                Message::ViewChange(self.config.sign(ViewChange { view, stable, prepared }))
            }
            Message::NewView(new_view) => {
                let NewView { view, mut view_changes, mut pre_prepares } = new_view.body;
                match choice {
                    0 => pre_prepares.clear(),
                    1 => pre_prepares.iter_mut().for_each(|proposed| {
                        let null = PrePrepare { digest: Batch::null(), ..proposed.body };
                        *proposed = self.config.sign(null);
                    }),
                    _ => view_changes.truncate(1),
                }
                Message::NewView(self.config.sign(NewView { view, view_changes, pre_prepares }))
            }
            Message::Progress(progress) => {
                Message::Progress(Progress { view: View(progress.view.0 + choice), ..progress })
            }
            Message::Decided(mut proof, batch) => {
                proof.commits.truncate(2);
                Message::Decided(proof, batch)
            }
            Message::Batch(mut batch) => {
                batch.requests.clear();
                Message::Batch(batch)
            }
            Message::Stable(mut proof) => {
                proof.checkpoints.truncate(1);
                Message::Stable(proof)
            }
            Message::FetchBatch(_) => Message::FetchBatch(Digest::of("lie", &[])),
            Message::FetchState { sequence, part } => {
                Message::FetchState { sequence, part: part + choice as u32 }
            }
            // A part of the state is left out, or is not one.
            Message::StatePart { snapshot, part, bytes } => {
                let bytes = if choice == 0 { bytes.slice(1..) } else { Bytes::new() };
                Message::StatePart { snapshot, part, bytes }
            }
        }
    }
}
