//! The Learner: finds out which value was chosen, and requests messages that it missed (Paxos Made
//! Simple, 2.3; Fast Paxos, 3.1).

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
};

use super::{CHOSEN, Config, Control, LEARNER, Message, Number, Proposal, Record};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        error::RecoverError,
        log::Decided,
        membership::voters::NodeId,
        process::{Address, Effect, Effects, Input, Process, Token},
    },
    protocols::single_decree::{contradiction, pause::Pause},
};

/// The role that learns the chosen value from the acceptors' messages.
#[derive(Clone, Debug)]
pub struct Learner {
    config: Config,
    /// For each acceptor, the accepted proposal with the highest number that is known.
    accepted: SortedMap<NodeId, Proposal>,
    chosen: Option<Proposal>,
    /// Whether the host has received the chosen value since the process started.
    is_applied: bool,
    pause: Pause,
    /// When to ask the other nodes next; `None` before the first tick.
    ask_at: Option<Time>,
    /// How often it has asked since the last news.
    unanswered_asks: u32,
}

impl Learner {
    /// Returns its configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the chosen proposal, if known.
    pub fn chosen(&self) -> Option<&Proposal> {
        self.chosen.as_ref()
    }

    /// Hashes into `out` what [`Role::fingerprint`](super::Role::fingerprint) promises.
    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        let Self { config: _, accepted, chosen, is_applied, pause: _, ask_at: _, unanswered_asks } =
            self;
        (accepted, chosen, is_applied, *unanswered_asks > 0).hash(out);
    }

    /// Counts a proposal that an acceptor has accepted. It is chosen once enough acceptors have
    /// accepted it.
    fn on_accepted(
        &mut self,
        now: Time,
        from: NodeId,
        proposal: Proposal,
        out: &mut Effects<Self>,
    ) {
        if self.chosen.is_some() || !self.config.acceptors().is_voter(from) {
            return;
        }
        // The acceptor has accepted a proposal of the same or a higher number since, so this
        // message is old.
        let known: Option<Number> = self.accepted.get(&from).map(Proposal::number);
        if Some(proposal.number()) <= known {
            return;
        }

        self.accepted.insert(from, proposal.clone());
        if self.config.has_chosen(proposal.number(), &self.acceptors_of(&proposal)) {
            return self.learn(proposal, out);
        }
        // The answers of other acceptors in this ballot may be lost, so the learner asks soon.
        self.unanswered_asks = 0;
        self.pause.reset();
        let soon = now + self.pause.draw();
        self.ask_at = Some(self.ask_at.map_or(soon, |at| at.min(soon)));
    }

    /// Returns the acceptors that have accepted this proposal. The same value under another number
    /// is another proposal (PAX-P03).
    fn acceptors_of(&self, proposal: &Proposal) -> BTreeSet<NodeId> {
        let same = self.accepted.iter().filter(|(_, accepted)| *accepted == proposal);
        same.map(|(node, _)| *node).collect()
    }

    fn on_chosen(&mut self, proposal: Proposal, out: &mut Effects<Self>) {
        if self.chosen.is_none() {
            self.learn(proposal, out);
        }
    }

    fn on_ask(&self, from: NodeId, out: &mut Effects<Self>) {
        if self.chosen.is_some() && self.config.learners().is_voter(from) {
            self.send_chosen(self.config.learner(from), out);
        }
    }

    /// Asks the other nodes if nothing is chosen for too long: acceptors for what they have
    /// accepted, learners for the chosen value. If that does not help, only another ballot can
    /// (Paxos Made Simple, 2.3, end).
    fn on_tick(&mut self, now: Time, out: &mut Effects<Self>) {
        if self.chosen.is_some() {
            if !self.is_applied {
                self.report_chosen(out);
            }
            return;
        }
        let ask_at = *self.ask_at.get_or_insert_with(|| now + self.pause.draw());
        if now < ask_at {
            return;
        }

        let acceptors = self.config.acceptors().voters().map(|node| self.config.acceptor(node));
        let others = self.config.learners().voters().filter(|node| *node != self.config.id());
        let learners = others.map(|node| self.config.learner(node));
        let mut asked: Vec<Address> = acceptors.chain(learners).collect();
        // Some acceptors have accepted a proposal, and asking once did not help. This node's
        // proposer is to start a ballot.
        if !self.accepted.is_empty() && self.unanswered_asks > 0 {
            asked.push(self.config.proposer(self.config.id()));
        }
        for to in asked {
            out.push(Effect::Send { to, message: Message::Ask, after: None });
        }
        self.unanswered_asks = self.unanswered_asks.saturating_add(1);
        self.ask_at = Some(now + self.pause.draw());
    }

    fn learn(&mut self, proposal: Proposal, out: &mut Effects<Self>) {
        assert!(self.chosen.is_none(), "a learner learns the chosen value once");

        self.accepted.clear();
        // The value stays chosen even if this record is lost, so nothing waits for it.
        out.push(Effect::Persist { token: Token(1), record: Record::Chosen(proposal.clone()) });
        self.chosen = Some(proposal);
        self.report_chosen(out);
    }

    /// Hands the chosen value to the host, and to this node's proposer, which can then stop.
    fn report_chosen(&mut self, out: &mut Effects<Self>) {
        self.is_applied = true;
        let command = self.chosen.as_ref().map(|chosen| chosen.value.clone());
        out.push(Effect::Apply(vec![Decided { index: CHOSEN, command, ticket: None }]));
        self.send_chosen(self.config.proposer(self.config.id()), out);
    }

    fn send_chosen(&self, to: Address, out: &mut Effects<Self>) {
        let Some(proposal) = self.chosen.clone() else { return };
        out.push(Effect::Send { to, message: Message::Chosen { proposal }, after: None });
    }
}

impl Process for Learner {
    type Config = Config;
    type Message = Message;
    type Record = Record;
    type Control = Control;

    fn recover(
        config: Config,
        _: Time,
        records: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let pause = config.pause(LEARNER);
        let mut learner = Self {
            config,
            accepted: SortedMap::new(),
            chosen: None,
            is_applied: false,
            pause,
            ask_at: None,
            unanswered_asks: 0,
        };
        for (token, record) in records {
            let Record::Chosen(proposal) = record else {
                return contradiction(token, "it is not a record of a learner");
            };
            if learner.chosen.replace(proposal).is_some() {
                return contradiction(token, "a value was chosen before");
            }
        }
        Ok(learner)
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Effects<Self>) {
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Receive { from, message } => {
                if !self.config.is_member(from) || !message.is_plausible(from) {
                    return;
                }
                match message {
                    Message::Accepted { proposal } => self.on_accepted(now, from, proposal, out),
                    Message::Chosen { proposal } => self.on_chosen(proposal, out),
                    Message::Ask => self.on_ask(from, out),
                    // Messages for proposers and acceptors.
                    _ => {}
                }
            }
            // Nothing waits for the learner's only record, and it has no snapshots.
            Input::Persisted { .. } | Input::Snapshot(_) => {}
            Input::Submit(_) | Input::Control(_) => unreachable!("only proposers get this input"),
        }
    }
}
