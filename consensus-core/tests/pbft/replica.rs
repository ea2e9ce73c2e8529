//! A replica whose host and peers are played by a test.

use std::{sync::Arc, time::Duration};

use consensus_core::{
    Effect, Effects, Input, Process, Time, Token,
    codec::Decode,
    pbft::{Batch, Config, Control, Keyring, Message, Pbft, PrePrepare, Record, Suspect, View},
    replica::{Body, Envelope},
};

use crate::group::{
    NOW, commit, config, config_with_history, decision, id, prepare, proposal, propose,
};

/// One replica of a group of four. The test plays the others.
#[derive(Clone)]
pub(crate) struct Replica {
    number: u64,
    pub(crate) process: Pbft,
    now: Time,
    /// The effects of the last step.
    pub(crate) effects: Vec<Effect<Pbft>>,
    /// The records that were not compacted.
    pub(crate) records: Vec<(Token, Record)>,
}

impl Replica {
    pub(crate) fn new(number: u64) -> Self {
        Self::with_config(config(number))
    }

    /// Returns a new node whose owner has given it these keyrings.
    pub(crate) fn joining(number: u64, keyrings: &[Arc<Keyring>]) -> Self {
        Self::with_config(config_with_history(number, keyrings))
    }

    pub(crate) fn with_config(config: Config) -> Self {
        let number = config.id().number();
        let process = Pbft::recover(config, Time::ZERO, []).expect("it is new");
        let mut replica =
            Self { number, records: Vec::new(), process, now: Time::ZERO, effects: Vec::new() };
        replica.input(Input::Control(Control::Clock(NOW)));
        replica
    }

    pub(crate) fn input(&mut self, input: Input<Pbft>) {
        let mut out = Effects::default();
        self.process.step(self.now, input, &mut out);
        self.effects = out.drain().collect();
        for effect in &self.effects {
            match effect {
                Effect::Persist { token, record } => self.records.push((*token, record.clone())),
                Effect::Compact { before } => self.records.retain(|(token, _)| token >= before),
                _ => {}
            }
        }
    }

    pub(crate) fn receive(&mut self, from: u64, message: Message) {
        self.input(Input::Receive { from: id(from), message });
    }

    pub(crate) fn persist_all(&mut self) {
        let upto = self.records.last().map(|(token, _)| *token).unwrap_or_default();
        self.input(Input::Persisted { upto });
    }

    /// Returns the messages of the last step, each once, with the record for which it waits.
    pub(crate) fn sent(&self) -> Vec<(Message, Option<Token>)> {
        let mut sent: Vec<(Message, Option<Token>)> = Vec::new();
        for effect in &self.effects {
            if let Effect::Send { message, after, .. } = effect
                && !sent.iter().any(|(known, _)| known == message)
            {
                sent.push((message.clone(), *after));
            }
        }
        sent
    }

    pub(crate) fn has_sent(&self, is_it: impl Fn(&Message) -> bool) -> bool {
        self.sent().iter().any(|(message, _)| is_it(message))
    }

    pub(crate) fn applied(&self) -> usize {
        let applied = self.effects.iter().map(|effect| match effect {
            Effect::Apply(entries) => entries.len(),
            _ => 0,
        });
        applied.sum()
    }

    /// Sends a batch at the first position, as the primary of the first view.
    pub(crate) fn propose(&mut self, batch: &Batch) -> PrePrepare {
        let proposal = proposal(0, 1, batch.digest());
        self.receive(1, Message::PrePrepare(propose(proposal), Some(batch.clone())));
        proposal
    }

    pub(crate) fn prepare(&mut self, from: u64, proposal: PrePrepare) {
        self.receive(from, Message::Prepare(prepare(from, proposal)));
    }

    pub(crate) fn commit(&mut self, from: u64, proposal: PrePrepare) {
        self.receive(from, Message::Commit(commit(from, proposal)));
    }

    pub(crate) fn has_voted(&self) -> bool {
        self.has_sent(|message| matches!(message, Message::Prepare(_)))
    }

    pub(crate) fn has_committed(&self) -> bool {
        self.has_sent(|message| matches!(message, Message::Commit(_)))
    }

    pub(crate) fn has_suspected(&self) -> bool {
        self.has_sent(|message| matches!(message, Message::Suspect(_)))
    }

    pub(crate) fn view(&self) -> u64 {
        self.process.state().view().0
    }

    /// Lets time pass.
    pub(crate) fn wait(&mut self, time: Duration) {
        self.now = self.now + time;
        self.input(Input::Tick);
    }

    pub(crate) fn restart(&mut self) {
        self.process = Pbft::recover(config(self.number), self.now, self.records.clone())
            .expect("the records agree");
        self.input(Input::Control(Control::Clock(NOW)));
    }

    /// Restarts with only the records that a message of the last step has waited for.
    pub(crate) fn crash_after(&mut self, is_it: impl Fn(&Message) -> bool) {
        let (_, after) =
            self.sent().into_iter().find(|(message, _)| is_it(message)).expect("it was sent");
        self.records.retain(|(token, _)| Some(*token) <= after);
        self.restart();
    }

    /// Lets the replica execute a batch at its next position. Returns the entries.
    pub(crate) fn decide(&mut self, batch: Batch) -> Vec<Body> {
        let next = self.process.state().executed().0 + 1;
        self.receive(1, Message::Decisions(vec![decision(next, batch)]));
        let entries = self.effects.iter().flat_map(|effect| match effect {
            Effect::Apply(entries) => entries.clone(),
            _ => Vec::new(),
        });
        entries.filter_map(|entry| Some(Envelope::decode_all(entry.command?).ok()?.body)).collect()
    }

    /// Lets two other replicas want a view.
    pub(crate) fn leave_for(&mut self, view: u64) {
        let own = self.number;
        for from in (1..=4).filter(|from| *from != own).take(2) {
            self.receive(from, Message::Suspect(config(from).sign(Suspect(View(view)))));
        }
    }
}
