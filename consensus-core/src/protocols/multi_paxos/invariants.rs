//! The safety properties of Multi-Paxos, checked after every step of every test.
//!
//! The observer counts durable votes of acceptors itself. So its result for chosen values does not
//! depend on the state of any leader or learner.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub use super::violation::Violation;
use super::{
    LEARNER, PROPOSER, Role,
    ballot::Ballot,
    config::Config,
    message::{Message, Value},
    record::Record,
};
use crate::{
    base::{codec::Encode, sorted::SortedMap, time::Time},
    contract::{
        colocated_roles::{Addressed, ColocatedRoles, Entry},
        log::{Decided, Index},
        membership::{Membership, voters::NodeId},
        process::{Effect, Token},
    },
    protocols::{
        sim_hooks::log::Broken,
        single_decree::paxos::{Quorums, Round},
    },
    storage::snapshot::Order,
};

/// A value that was proposed in one slot under one ballot, and the acceptors that hold it durably.
#[derive(Clone, Debug)]
struct Decree {
    value: u64,
    /// The membership, if the value is one.
    membership: Option<Membership>,
    holders: BTreeSet<NodeId>,
}

/// The observed state of a node.
#[derive(Clone, Debug, Default)]
struct Mirror {
    /// Records that are not durable yet.
    waiting: VecDeque<(Token, Record)>,
    /// Contents of the durable records.
    round: Round,
    promised: Option<Ballot>,
    /// The acceptor may have discarded slots up to here.
    base: Index,
    applied: Index,
    leads: Option<Ballot>,
    lease: Option<(Ballot, Time)>,
}

/// The observed history of a group. Each new observation is checked against it.
#[derive(Clone, Debug, Default)]
pub struct Observer {
    /// The chosen configurations by slot. The first is the initial one.
    configurations: SortedMap<Index, Membership>,
    /// The configuration of some node, for the sizes of quorums.
    config: Option<Config>,
    /// The slot of the configuration that a ballot has proposed, if any.
    stops: SortedMap<Ballot, Index>,
    decrees: BTreeMap<(Index, Ballot), Decree>,
    /// The digest of the chosen value of each slot, and the first ballot that chose it.
    chosen: BTreeMap<Index, (Ballot, u64)>,
    mirrors: SortedMap<NodeId, Mirror>,
}

fn digest(value: &Value) -> u64 {
    twox_hash::XxHash3_64::oneshot(&value.encoded())
}

impl Decree {
    fn of(value: &Value) -> Self {
        let membership = value.membership().cloned();
        Self { value: digest(value), membership, holders: BTreeSet::new() }
    }
}

impl Observer {
    /// Checks a node that was restored from its disk.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub fn recovered(&mut self, process: &ColocatedRoles<Role>) -> Result<(), Violation> {
        let node = process.node();
        if let Some(Role::Proposer(proposer)) = process.role(PROPOSER)
            && self.config.is_none()
        {
            let founders = proposer.config().membership().clone();
            self.configurations.insert(Index::ZERO, founders);
            self.config = Some(proposer.config().clone());
        }
        // Unconfirmed records may have reached the disk before the crash, from the oldest on.
        self.durable(node, process.last())?;
        let mirror = self.mirrors.entry(node).or_default();
        mirror.waiting.clear();
        mirror.leads = None;
        mirror.applied = match process.role(LEARNER) {
            Some(Role::Learner(learner)) => learner.snapshot().map_or(Index::ZERO, |cut| cut.index),
            Some(_) | None => Index::ZERO,
        };
        self.check_nothing_forgotten(process)
    }

    /// Checks that a node has not forgotten durable facts.
    fn check_nothing_forgotten(&self, process: &ColocatedRoles<Role>) -> Result<(), Violation> {
        let node = process.node();
        let fail = |what| Err(Violation::Promise { node, what });
        let Some(mirror) = self.mirrors.get(&node) else { return Ok(()) };
        let Some(Role::Acceptor(acceptor)) = process.role(super::ACCEPTOR) else { return Ok(()) };
        if acceptor.promised() < mirror.promised {
            return fail("lost a promise that was durable");
        }
        let held = self.decrees.iter().filter(|(_, decree)| decree.holders.contains(&node));
        for ((slot, ballot), _) in held.filter(|((slot, _), _)| *slot > mirror.base) {
            if acceptor.accepted(*slot).is_none_or(|vote| vote < *ballot) {
                return fail("lost an accepted value that was durable");
            }
        }
        Ok(())
    }

    /// Checks a node after a step that had these `effects`.
    pub fn observe(
        &mut self,
        process: &ColocatedRoles<Role>,
        effects: &[Effect<ColocatedRoles<Role>>],
    ) -> Result<(), Violation> {
        let node = process.node();
        for effect in effects {
            match effect {
                Effect::Persist { token, record: Entry { record, .. } } => {
                    if let Record::Accepted { ballot, first, values, .. } = record {
                        self.proposed(*ballot, *first, values)?;
                    }
                    let mirror = self.mirrors.entry(node).or_default();
                    mirror.waiting.push_back((*token, record.clone()));
                }
                Effect::Send {
                    message:
                        Addressed { message: Message::Accept { ballot, first, values, .. }, .. },
                    ..
                } => {
                    self.proposed(*ballot, *first, values)?;
                }
                Effect::Apply(decided) => self.applied(node, decided)?,
                Effect::Snapshot(Order::Restore(snapshot)) => {
                    let mirror = self.mirrors.entry(node).or_default();
                    let slot = snapshot.index;
                    let after = mirror.applied;
                    // A node that has lost its state may install the same snapshot again.
                    if slot < after {
                        return Err(Violation::Order { node, slot, after });
                    }
                    mirror.applied = slot;
                }
                Effect::Send { .. }
                | Effect::ReadReady { .. }
                | Effect::Answer { .. }
                | Effect::Done { .. }
                | Effect::Route { .. }
                | Effect::Compact { .. }
                | Effect::Snapshot(_) => {}
            }
        }
        let leads = match process.role(PROPOSER) {
            Some(Role::Proposer(proposer)) if proposer.leads() => proposer.ballot(),
            Some(_) | None => None,
        };
        let mirror = self.mirrors.entry(node).or_default();
        let before = std::mem::replace(&mut mirror.leads, leads);
        if leads.is_some() && leads < before {
            return Err(Violation::Promise { node, what: "leads an earlier ballot than before" });
        }
        if let Some(ballot) = leads
            && leads > before
            && !self.is_promised(ballot)
        {
            return Err(Violation::Unpromised { ballot });
        }
        Ok(())
    }

    /// Returns whether a quorum of the configuration under which a ballot proposes has durably
    /// promised it.
    fn is_promised(&self, ballot: Ballot) -> bool {
        let promised = |node: &NodeId| {
            self.mirrors.get(node).is_some_and(|mirror| mirror.promised >= Some(ballot))
        };
        self.configurations.get(&ballot.era).is_some_and(|membership| {
            let promised = membership.voters().voters().filter(promised).count();
            promised >= self.quorums(membership).prepare()
        })
    }

    /// Returns whether `holders` contain a quorum of the configuration under which a ballot
    /// proposes.
    fn is_chosen(&self, ballot: Ballot, holders: &BTreeSet<NodeId>) -> bool {
        self.configurations.get(&ballot.era).is_some_and(|membership| {
            let accepted = holders.iter().filter(|node| membership.voters().is_voter(**node));
            accepted.count() >= self.quorums(membership).accept()
        })
    }

    fn quorums(&self, membership: &Membership) -> Quorums {
        let majorities = Quorums::majorities(membership.voters());
        let config = self.config.as_ref();
        config.and_then(|config| config.quorums_of(membership).ok()).unwrap_or(majorities)
    }

    /// Notes proposed values.
    fn proposed(
        &mut self,
        ballot: Ballot,
        first: Index,
        values: &[Value],
    ) -> Result<(), Violation> {
        for (slot, proposed) in (first.0..).map(Index).zip(values) {
            let value = digest(proposed);
            let decree = self.decrees.entry((slot, ballot)).or_insert_with(|| Decree::of(proposed));
            if value != decree.value {
                return Err(Violation::OneValue { ballot, slot });
            }
            if decree.membership.is_some() {
                self.stops.insert(ballot, slot);
            }
            if self.stops.get(&ballot).is_some_and(|stop| slot > *stop) {
                return Err(Violation::Stop { ballot, slot });
            }
            if let Some((chosen_in, chosen)) = self.chosen.get(&slot)
                && *chosen_in < ballot
                && *chosen != value
            {
                return Err(Violation::SafeAt { slot, ballot });
            }
        }
        Ok(())
    }

    fn applied(&mut self, node: NodeId, decided: &[Decided]) -> Result<(), Violation> {
        let mirror = self.mirrors.entry(node).or_default();
        for Decided { index, command, .. } in decided {
            let slot = *index;
            let after = mirror.applied;
            if slot != after.next() {
                return Err(Violation::Order { node, slot, after });
            }
            let value = command.clone().map_or(Value::NoOp, Value::Command);
            let chosen = self.chosen.get(&slot).map(|(_, chosen)| *chosen);
            let configures = command.is_none() && self.configurations.contains_key(&slot);
            if chosen != Some(digest(&value)) && !configures {
                return Err(Violation::AppliedUnchosen { node, slot });
            }
            mirror.applied = slot;
        }
        Ok(())
    }

    /// Notes that a node's records up to `upto` are durable.
    ///
    /// # Errors
    /// The first [`Violation`] found.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub fn durable(&mut self, node: NodeId, upto: Token) -> Result<(), Violation> {
        loop {
            let mirror = self.mirrors.entry(node).or_default();
            let front = mirror.waiting.pop_front_if(|(token, _)| *token <= upto);
            let Some((_, record)) = front else { return Ok(()) };
            match record {
                Record::Round(round) => {
                    if round < mirror.round {
                        let what = "uses an earlier round than before";
                        return Err(Violation::Promise { node, what });
                    }
                    mirror.round = round;
                }
                Record::Promised(ballot) => mirror.promise(node, Some(ballot))?,
                Record::Forgotten { upto, promised, .. } => {
                    mirror.promise(node, promised)?;
                    mirror.base = mirror.base.max(upto);
                }
                Record::Accepted { ballot, first, values, .. } => {
                    mirror.promise(node, Some(ballot))?;
                    self.voted(node, ballot, first, &values)?;
                }
                Record::Snapshot(_) => {}
            }
        }
    }

    /// Counts durable votes.
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn voted(
        &mut self,
        node: NodeId,
        ballot: Ballot,
        first: Index,
        values: &[Value],
    ) -> Result<(), Violation> {
        for (slot, voted) in (first.0..).map(Index).zip(values) {
            let value = digest(voted);
            let decree = self.decrees.entry((slot, ballot)).or_insert_with(|| Decree::of(voted));
            if decree.value != value {
                return Err(Violation::OneValue { ballot, slot });
            }
            decree.holders.insert(node);
            let holders = decree.holders.clone();
            let membership = decree.membership.clone();
            if !self.is_chosen(ballot, &holders) {
                continue;
            }
            match self.chosen.get(&slot) {
                Some((_, chosen)) if *chosen != value => {
                    return Err(Violation::Agreement { slot, ballot });
                }
                Some((first, _)) if *first <= ballot => continue,
                Some(_) | None => {
                    self.chosen.insert(slot, (ballot, value));
                }
            }
            self.configured(slot, ballot, membership)?;
            // Check the values that later ballots have already proposed.
            let later = self.decrees.range((slot, ballot)..(slot.next(), ballot));
            for ((at, later), decree) in later {
                if *at == slot && decree.value != value {
                    return Err(Violation::SafeAt { slot, ballot: *later });
                }
            }
        }
        Ok(())
    }

    /// Checks a chosen value against the configurations that were chosen before and after it.
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn configured(
        &mut self,
        slot: Index,
        ballot: Ballot,
        membership: Option<Membership>,
    ) -> Result<(), Violation> {
        let between = self.configurations.range(ballot.era.next().min(slot)..slot).next();
        if let Some((configured, _)) = between {
            return Err(Violation::Era { slot, ballot, configured: *configured });
        }
        let Some(membership) = membership else { return Ok(()) };
        self.configurations.insert(slot, membership);
        let behind = self.chosen.range(slot.next()..).find(|(_, (ballot, _))| ballot.era < slot);
        match behind {
            Some((late, (ballot, _))) => {
                Err(Violation::Era { slot: *late, ballot: *ballot, configured: slot })
            }
            None => Ok(()),
        }
    }

    /// Checks a message when it is sent: what it promises must be durable.
    pub fn sent(&mut self, node: NodeId, message: &Message) -> Result<(), Violation> {
        let Some(mirror) = self.mirrors.get(&node) else { return Ok(()) };
        let fail = |what| Err(Violation::Promise { node, what });
        match message {
            Message::Prepare { ballot, .. } if ballot.round > mirror.round => {
                fail("sends a round that is not durable")
            }
            Message::Promise { ballot, .. } | Message::HeartbeatReply { ballot, .. }
                if mirror.promised < Some(*ballot) =>
            {
                fail("sends a promise that is not durable")
            }
            Message::Accepted { ballot, first, last } => {
                let lacks = |slot: &Index| {
                    let decree = self.decrees.get(&(*slot, *ballot));
                    !decree.is_some_and(|decree| decree.holders.contains(&node))
                };
                let beyond = first.0.max(mirror.base.0 + 1)..=last.0;
                if mirror.promised < Some(*ballot) || beyond.map(Index).any(|slot| lacks(&slot)) {
                    return fail("reports accepted values that are not durable");
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Notes until when, in true time, a node answers reads under a lease; `None` if it has no
    /// lease.
    pub fn leased(
        &mut self,
        node: NodeId,
        now: Time,
        until: Option<Time>,
    ) -> Result<(), Violation> {
        let mirror = self.mirrors.entry(node).or_default();
        mirror.lease = mirror.leads.zip(until);
        for (earlier, until) in self.mirrors.values().filter_map(|mirror| mirror.lease) {
            let later = self.mirrors.values().filter_map(|mirror| mirror.leads);
            if let Some(later) = later.filter(|later| *later > earlier && until > now).max() {
                return Err(Violation::LeaseOverlap { earlier, later });
            }
        }
        Ok(())
    }

    /// Returns the latest chosen membership.
    pub(super) fn membership(&self) -> &Membership {
        let latest = self.configurations.last_key_value();
        latest.map(|(_, membership)| membership).expect("the initial configuration is always known")
    }

    /// Returns memberships that were proposed but are not chosen yet. It also returns earlier
    /// memberships that are still needed, since a quorum of the next one does not yet have their
    /// slots in durable snapshots.
    pub(super) fn pending(&self) -> Vec<Membership> {
        let latest = self.configurations.last_key_value().map_or(Index::ZERO, |(slot, _)| *slot);
        let stops = self.stops.iter().filter(|(_, slot)| **slot > latest);
        let decrees = stops.filter_map(|(ballot, slot)| self.decrees.get(&(*slot, *ballot)));
        let proposed = decrees.filter_map(|decree| decree.membership.clone());
        let mut needed = Vec::new();
        let mut later = None;
        for (era, membership) in self.configurations.iter().rev() {
            if later.is_some_and(|later| self.has_durable_quorum(later)) {
                break;
            }
            if later.is_some() {
                needed.push(membership.clone());
            }
            later = Some(*era);
        }
        proposed.chain(needed).collect()
    }

    /// Returns whether a quorum of a configuration has all slots up to it in durable snapshots.
    fn has_durable_quorum(&self, era: Index) -> bool {
        let keeps = |node: &NodeId| self.mirrors.get(node).is_some_and(|mirror| mirror.base >= era);
        self.configurations.get(&era).is_some_and(|membership| {
            let kept = membership.voters().voters().filter(keeps).count();
            kept >= self.quorums(membership).accept()
        })
    }

    /// Describes a violation, with the durable votes for the slot in question.
    pub(super) fn broken(&self, violation: &Violation) -> Broken {
        let slot = match violation {
            Violation::OneValue { slot, .. }
            | Violation::Agreement { slot, .. }
            | Violation::SafeAt { slot, .. }
            | Violation::Era { slot, .. }
            | Violation::Stop { slot, .. }
            | Violation::AppliedUnchosen { slot, .. } => Some(*slot),
            Violation::Order { .. }
            | Violation::Unpromised { .. }
            | Violation::Promise { .. }
            | Violation::LeaseOverlap { .. } => None,
        };
        let mut evidence = Vec::new();
        for ((at, ballot), Decree { value, holders, .. }) in &self.decrees {
            if Some(*at) == slot {
                let holders: Vec<_> = holders.iter().map(NodeId::to_string).collect();
                let holders = holders.join(", ");
                evidence.push(format!("slot {at}, {ballot}: {:08x} at {holders}", value >> 32));
            }
        }
        Broken { what: violation.to_string(), evidence }
    }
}

impl Mirror {
    fn promise(&mut self, node: NodeId, promised: Option<Ballot>) -> Result<(), Violation> {
        if promised < self.promised {
            let what = "promises or accepts an earlier ballot than it promised";
            return Err(Violation::Promise { node, what });
        }
        self.promised = promised;
        Ok(())
    }
}
