//! A faulty replica, for simulations and tests. It runs the protocol with its real key, so that its
//! lies make sense, and changes the messages that it sends.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use super::{
    config::Config,
    forgeries::Forger,
    keys::Digest,
    message::{Commit, Message, PrePrepare, Prepare},
    request::{Batch, Request},
    signing::Signer,
};
use crate::{
    contract::membership::voters::NodeId,
    protocols::sim_hooks::{fault::Faults, incident::Incident, log::FaultyReplica, random::Random},
};

/// The number of old messages, requests and batches that are kept.
const KEPT_MAX: usize = 128;

/// The random stream of liars.
const LIES: u64 = 11;

pub(super) struct Liar {
    config: Config,
    random: Random,
    lies: Vec<Incident>,
    /// The present kind of lie, its odds for each message, and the messages until it changes.
    phase: (Option<Incident>, u64, u64),
    /// The correct replicas that get other messages than the rest. All liars choose the same ones.
    victims: Vec<NodeId>,
    /// For the digest of each batch, the digest of the batch that the victims get instead.
    twins: BTreeMap<Digest, Digest>,
    messages: Vec<Message>,
    requests: Vec<Request>,
    delayed: VecDeque<(NodeId, Message)>,
}

/// Returns another valid batch for the same position.
fn twin(batch: &Batch) -> Batch {
    Batch {
        time: batch.time + Duration::from_secs(2),
        requests: batch.requests.iter().rev().cloned().collect(),
    }
}

fn keep<T>(kept: &mut Vec<T>, item: T, random: &mut Random) {
    if kept.len() == KEPT_MAX {
        kept.swap_remove(random.place(KEPT_MAX));
    }
    kept.push(item);
}

impl Liar {
    pub(super) fn new(config: Config, faulty: &[NodeId], lies: Faults) -> Self {
        let correct = config.keyring().replicas().filter(|replica| !faulty.contains(replica));
        Self {
            random: Random::new(config.log.seed ^ config.log.reads_from, LIES),
            lies: lies.within(Faults::lies()).incidents().collect(),
            phase: (None, 0, 0),
            victims: correct.step_by(2).collect(),
            twins: BTreeMap::new(),
            messages: Vec::new(),
            requests: Vec::new(),
            delayed: VecDeque::new(),
            config,
        }
    }

    /// Returns the lie for the next message.
    fn draw_lie(&mut self) -> Option<Incident> {
        if self.phase.2 == 0 {
            let odds = self.random.pick(&[30_000, 200_000, 1_000_000]).copied()?;
            self.phase = (self.random.pick(&self.lies).copied(), odds, 1 + self.random.below(300));
        }
        self.phase.2 -= 1;
        let is_constant = |lie: &Incident| {
            matches!(lie, Incident::Silence | Incident::TargetedOmission | Incident::Equivocation)
        };
        self.phase.0.filter(|lie| is_constant(lie) || self.random.happens(self.phase.1))
    }

    /// Returns the lie for a message that is too rare to wait for a phase.
    fn draw_rare_lie(&mut self, message: &Message) -> Option<Incident> {
        let of_view = matches!(message, Message::ViewChange(_) | Message::NewView(_));
        let of_state =
            matches!(message, Message::StatePart(_) | Message::Checkpoint(_) | Message::Stable(_));
        let lie = of_view
            .then_some(Incident::BadViewChange)
            .or_else(|| of_state.then_some(Incident::CorruptState));
        lie.filter(|lie| self.lies.contains(lie) && self.random.happens(500_000))
    }

    /// Returns the message for a victim: the twin of a batch, or a vote for it.
    fn equivocate(&self, message: &Message) -> Option<Message> {
        let for_twin = |proposal: PrePrepare| {
            let digest = *self.twins.get(&proposal.digest)?;
            Some(PrePrepare { digest, ..proposal })
        };
        if let Message::PrePrepare(proposed, Some(batch)) = message {
            return Some(Message::PrePrepare(
                self.config.sign(for_twin(proposed.body)?),
                Some(twin(batch)),
            ));
        }
        if let Message::Prepare(vote) = message {
            return Some(Message::Prepare(self.config.sign(Prepare(for_twin(vote.body.0)?))));
        }
        let Message::Commit(vote) = message else { return None };
        Some(Message::Commit(self.config.sign(Commit(for_twin(vote.body.0)?))))
    }

    /// Returns the messages that replace a correct one; `None` if the lie does not apply to it.
    fn tell(&mut self, lie: Incident, to: NodeId, message: &Message) -> Option<Vec<Message>> {
        let is_victim = self.victims.contains(&to);
        let mut forger =
            Forger { config: &self.config, random: &mut self.random, requests: &self.requests };
        match lie {
            Incident::Silence | Incident::Omission => Some(Vec::new()),
            Incident::TargetedOmission | Incident::Equivocation if !is_victim => None,
            Incident::TargetedOmission => Some(Vec::new()),
            Incident::Equivocation => Some(vec![self.equivocate(message)?]),
            Incident::Forgery => forger.forge(message),
            Incident::Mutation => Some(vec![forger.mutate(message)?]),
            Incident::BadViewChange => Some(vec![forger.change_view_message(message)?]),
            Incident::CorruptState => Some(vec![forger.corrupt_state(message)?]),
            Incident::BadRequest => forger.add_bad_request(message),
            Incident::Replay => {
                Some(vec![self.random.pick(&self.messages)?.clone(), message.clone()])
            }
            Incident::Withholding if self.delayed.len() < KEPT_MAX => {
                self.delayed.push_back((to, message.clone()));
                Some(Vec::new())
            }
            // The other incidents are not lies.
            _ => None,
        }
    }
}

impl FaultyReplica<Message> for Liar {
    fn sign_with(&mut self, signer: &Signer) {
        self.config.byzantine.signer = signer.clone();
    }

    fn observe(&mut self, message: &Message) {
        if self.random.happens(100_000) {
            keep(&mut self.messages, message.clone(), &mut self.random);
        }
        let Message::PrePrepare(proposed, Some(batch)) = message else { return };
        if self.twins.len() == KEPT_MAX {
            self.twins.clear();
        }
        self.twins.entry(proposed.body.digest).or_insert_with(|| twin(batch).digest());
        for request in &batch.requests {
            keep(&mut self.requests, request.clone(), &mut self.random);
        }
    }

    fn send(
        &mut self,
        to: NodeId,
        message: Message,
        out: &mut Vec<(NodeId, Message)>,
    ) -> Option<Incident> {
        self.observe(&message);
        if self.random.happens(200_000) {
            out.extend(self.delayed.pop_front());
        }
        let lie = self.draw_rare_lie(&message).or_else(|| self.draw_lie());
        let Some(told) = lie.and_then(|lie| self.tell(lie, to, &message)) else {
            out.push((to, message));
            return None;
        };
        out.extend(told.into_iter().map(|message| (to, message)));
        lie
    }
}
