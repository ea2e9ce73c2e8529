//! The observer of a group, which checks the invariants.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{
    ACCEPTOR, Acceptor, Ballot, CHOSEN, Control, Message, Number, PROPOSER, Proposal, Quorums,
    Record, Role,
    disk_mirror::DiskMirror,
    invariants::{Violation, accepted, is_as_written, promised},
};
use crate::{
    base::sorted::SortedMap,
    contract::{
        log::Index,
        membership::voters::{Members, NodeId},
        process::{Effect, Input, RoleId, Ticket, Token},
    },
    protocols::single_decree::{Round, sent::Sent},
};

/// Everything observed of a group so far. Each new observation is checked against it.
///
/// The test reports every event of a role: each request, each step with its effects, each sync of
/// its disk, each message when it is sent, and each recovery.
#[derive(Clone, Debug, Default)]
pub struct Observer {
    acceptors: Members,
    quorums: Option<Quorums>,
    mirrors: SortedMap<(NodeId, RoleId), DiskMirror>,
    /// The values that callers have submitted.
    submitted: BTreeSet<Bytes>,
    /// The highest round that each proposer has used in a message.
    highest_round_sent: SortedMap<NodeId, Round>,
    /// The value that was proposed under each number; `None` for fast rounds, in which acceptors
    /// choose the value.
    proposed: SortedMap<Number, Option<Bytes>>,
    /// The values that acceptors have durably accepted.
    votes: SortedMap<Number, SortedMap<NodeId, Bytes>>,
    chosen: Option<Proposal>,
    /// The waiting reads, and whether a value was chosen when they arrived.
    reads: SortedMap<(NodeId, Ticket), bool>,
    /// The last promise and the last accepted number of each running acceptor.
    seen: SortedMap<NodeId, (Option<Ballot>, Option<Number>)>,
}

impl Observer {
    /// Checks a role that was rebuilt from its disk, at the start and after each crash.
    ///
    /// # Errors
    /// [`Violation::Restart`].
    pub fn recovered(&mut self, role: &Role) -> Result<(), Violation> {
        let node = role.config().id();
        self.acceptors = role.config().acceptors().clone();
        self.quorums = Some(role.config().quorums());
        if let Some(open) = role.config().open_from_the_start() {
            self.proposed.entry(open).or_insert(None);
        }
        let mirror = self.mirrors.entry((node, role.seat())).or_default();
        mirror.crash();
        if matches!(role, Role::Acceptor(_)) {
            self.seen.remove(&node);
        }
        let found = is_as_written(role, mirror);
        if found { Ok(()) } else { Err(Violation::Restart { node }) }
    }

    /// Notes a request that a role is about to receive.
    pub fn asked(&mut self, node: NodeId, input: &Input<Role>) {
        match input {
            Input::Submit(submissions) => {
                self.submitted
                    .extend(submissions.iter().map(|submission| submission.command.clone()));
            }
            Input::Control(Control::Read(reads)) => {
                let is_chosen = self.chosen.is_some();
                self.reads.extend(reads.iter().map(|ticket| ((node, *ticket), is_chosen)));
            }
            Input::Tick | Input::Receive { .. } | Input::Persisted { .. } | Input::Snapshot(_) => {}
        }
    }

    /// Checks a role after a step that returned `effects`.
    ///
    /// # Errors
    /// The first [`Violation`] found.
    pub fn observe(&mut self, role: &Role, effects: &[Effect<Role>]) -> Result<(), Violation> {
        let node = role.config().id();
        for effect in effects {
            match effect {
                Effect::Persist { token, record } => self.check_record(role, *token, record)?,
                Effect::Apply(decided) => {
                    let values = decided.iter().map(|entry| entry.command.as_ref());
                    let chosen = self.chosen.as_ref().map(|chosen| &chosen.value);
                    if chosen.is_none() || values.into_iter().any(|value| value != chosen) {
                        return Err(Violation::NotChosen { node });
                    }
                }
                Effect::ReadReady { ticket, at } => self.check_answer(node, *ticket, *at)?,
                Effect::Send { .. }
                | Effect::Answer { .. }
                | Effect::Done { .. }
                | Effect::Route { .. }
                | Effect::Compact { .. }
                | Effect::Snapshot(_) => {}
            }
        }
        match role {
            Role::Acceptor(acceptor) => self.check_order(acceptor),
            Role::Proposer(_) | Role::Learner(_) => Ok(()),
        }
    }

    /// Notes that a role's records up to `upto` are durable.
    ///
    /// # Errors
    /// [`Violation::Agreement`] if this makes a second value chosen. If an acceptor accepted two
    /// values under one number, the violation that the protocol defines for that.
    pub fn durable(&mut self, node: NodeId, seat: RoleId, upto: Token) -> Result<(), Violation> {
        let accepted = self.mirrors.entry((node, seat)).or_default().mark_durable(upto);
        for proposal in accepted {
            self.count_vote(node, proposal)?;
        }
        Ok(())
    }

    /// Counts a proposal that an acceptor has accepted.
    fn count_vote(&mut self, node: NodeId, proposal: Proposal) -> Result<(), Violation> {
        let number = proposal.number();
        let votes = self.votes.entry(number).or_default();
        let before = votes.insert(node, proposal.value.clone());
        if before.is_some_and(|before| before != proposal.value) {
            return Err(Violation::two_votes(node, number));
        }
        let alike = votes.iter().filter(|(_, value)| **value == proposal.value);
        let alike = alike.filter(|(node, _)| self.acceptors.is_voter(**node)).count();
        if alike < self.needed(number) {
            return Ok(());
        }
        match &self.chosen {
            Some(chosen) if chosen.value != proposal.value => {
                Err(Violation::Agreement { first: chosen.number(), second: number })
            }
            Some(_) => Ok(()),
            None => {
                self.chosen = Some(proposal);
                Ok(())
            }
        }
    }

    /// Returns how many acceptors must accept a value of this number for it to be chosen.
    fn needed(&self, number: Number) -> usize {
        self.quorums.map_or(usize::MAX, |quorums| quorums.needed(number))
    }

    /// Checks a message when it is sent.
    ///
    /// # Errors
    /// The first [`Violation`] found.
    pub fn sent(&mut self, node: NodeId, message: &Message) -> Result<(), Violation> {
        match message.sent() {
            Sent::Prepare(ballot) => self.check_prepare(node, ballot),
            Sent::Promise(ballot, accepted) => self.check_promise(node, ballot, accepted),
            Sent::Accept(number, value) => self.check_proposal(node, number, value),
            Sent::Accepted(proposal) => self.check_accepted(node, proposal),
            Sent::Chosen(proposal) => {
                let chosen = self.chosen.as_ref().map(|chosen| &chosen.value);
                let is_chosen = chosen == Some(&proposal.value);
                if is_chosen { Ok(()) } else { Err(Violation::NotChosen { node }) }
            }
            Sent::Nothing => Ok(()),
        }
    }

    /// Describes the durable state of each acceptor in words.
    pub fn standings(&self) -> Vec<String> {
        let acceptors = self.acceptors.voters();
        let told = acceptors.map(|node| match self.mirror(node, ACCEPTOR) {
            Some(mirror) => format!("{node} {}", mirror.describe()),
            None => format!("{node} was never started"),
        });
        told.collect()
    }

    fn mirror(&self, node: NodeId, seat: RoleId) -> Option<&DiskMirror> {
        self.mirrors.get(&(node, seat))
    }

    fn check_record(
        &mut self,
        role: &Role,
        token: Token,
        record: &Record,
    ) -> Result<(), Violation> {
        let node = role.config().id();
        if let Record::Round(round) = record {
            let sent = self.highest_round_sent.get(&node).copied().unwrap_or_default();
            let known = self.mirror(node, PROPOSER).map_or(sent, |mirror| mirror.round.max(sent));
            if *round <= known {
                return Err(Violation::RoundUsedTwice { node, round: *round });
            }
        }
        self.mirrors.entry((node, role.seat())).or_default().push(token, record.clone());
        Ok(())
    }

    fn check_answer(&mut self, node: NodeId, ticket: Ticket, at: Index) -> Result<(), Violation> {
        let was_chosen = self.reads.remove(&(node, ticket)).unwrap_or_default();
        if at == CHOSEN && self.chosen.is_none() {
            return Err(Violation::NotChosen { node });
        }
        if at < CHOSEN && was_chosen {
            return Err(Violation::StaleRead { node });
        }
        Ok(())
    }

    /// Checks that an acceptor's promise and the number of its accepted proposal never decrease.
    fn check_order(&mut self, acceptor: &Acceptor) -> Result<(), Violation> {
        let node = acceptor.config().id();
        let promised = promised(acceptor);
        let accepted = accepted(acceptor).map(Proposal::number);
        let broken = |what| Err(Violation::Order { node, what });
        if accepted.map(Number::ballot) > promised {
            return broken("it accepted a later ballot than it promised");
        }
        let now = (promised, accepted);
        let before = self.seen.insert(node, now).unwrap_or(now);
        if now.0 < before.0 {
            return broken("its promise decreased");
        }
        if now.1 < before.1 {
            return broken("the number of its accepted proposal decreased");
        }
        Ok(())
    }

    fn check_prepare(&mut self, node: NodeId, ballot: Ballot) -> Result<(), Violation> {
        let durable = self.mirror(node, PROPOSER).map(|mirror| mirror.round);
        if durable < Some(ballot.round) {
            return Err(Violation::Promise { node, what: "uses a round that is not durable" });
        }
        let highest_round_sent = self.highest_round_sent.entry(node).or_default();
        *highest_round_sent = ballot.round.max(*highest_round_sent);
        Ok(())
    }

    fn check_promise(
        &self,
        node: NodeId,
        ballot: Ballot,
        accepted: Option<&Proposal>,
    ) -> Result<(), Violation> {
        let broken = |what| Err(Violation::Promise { node, what });
        let Some(mirror) = self.mirror(node, ACCEPTOR) else {
            return broken("sends a promise but was never started");
        };
        if mirror.promised < Some(ballot) {
            return broken("sends a promise that is not durable");
        }
        let held = mirror.accepted.as_ref();
        // An acceptor reports a proposal of the same or a later ballot by other messages.
        let is_earlier = held.is_none_or(|held| held.number().ballot() < ballot);
        if is_earlier && held != accepted {
            return broken("sends a promise without its accepted proposal");
        }
        Ok(())
    }

    fn check_accepted(&self, node: NodeId, proposal: &Proposal) -> Result<(), Violation> {
        if !self.submitted.contains(&proposal.value) {
            return Err(Violation::validity(proposal.number()));
        }
        let held = self.mirror(node, ACCEPTOR).and_then(|mirror| mirror.accepted.as_ref());
        if held.is_some_and(|held| held == proposal || held.number() > proposal.number()) {
            return Ok(());
        }
        Err(Violation::Promise { node, what: "reports an accepted proposal that is not durable" })
    }

    /// Checks the start of phase 2, for one value or for any.
    fn check_proposal(
        &mut self,
        node: NodeId,
        number: Number,
        value: Option<&Bytes>,
    ) -> Result<(), Violation> {
        if number.ballot().node != node {
            return Err(Violation::Promise { node, what: "uses the ballot of another node" });
        }
        let durable = self.mirror(node, PROPOSER).map(|mirror| mirror.round);
        if value.is_some() && durable < Some(number.ballot().round) {
            return Err(Violation::Promise { node, what: "uses a round that is not durable" });
        }
        if value.is_some_and(|value| !self.submitted.contains(value)) {
            return Err(Violation::validity(number));
        }
        match self.proposed.insert(number, value.cloned()) {
            Some(before) if before.as_ref() != value => Err(Violation::two_values(number)),
            Some(_) => Ok(()),
            None => self.check_safe(number, value),
        }
    }

    /// Checks that no other value is or can become chosen under an earlier number. For that, the
    /// acceptors that have accepted the value, and those that still can, must be too few. In a fast
    /// round, an acceptor that has not voted may accept any value.
    fn check_safe(&self, number: Number, value: Option<&Bytes>) -> Result<(), Violation> {
        for (earlier, proposed) in self.proposed.range(..number) {
            if proposed.is_some() && proposed.as_ref() == value {
                continue;
            }
            let votes = self.votes.get(earlier);
            let mut counts: SortedMap<&Bytes, usize> = SortedMap::new();
            for (_, voted) in votes.into_iter().flatten() {
                if Some(voted) != value {
                    *counts.entry(voted).or_default() += 1;
                }
            }
            let has_accepted = |node: &NodeId| votes.is_some_and(|votes| votes.contains_key(node));
            let may = |node: &NodeId| {
                let mirror = self.mirror(*node, ACCEPTOR);
                !has_accepted(node) && mirror.is_none_or(|mirror| mirror.may_accept(*earlier))
            };
            let left = self.acceptors.voters().filter(may).count();
            let most = counts.into_values().max().unwrap_or_default();
            if most + left >= self.needed(*earlier) {
                return Err(Violation::not_safe(number, *earlier));
            }
        }
        Ok(())
    }
}
