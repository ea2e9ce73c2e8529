//! One simulated run: the nodes, their disks, the group's log, and the loop over events.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use super::{
    super::{Failure, Flaw},
    Subject,
    calls::Call,
    causal::{SESSIONS, Session},
    history::{KEYS, KeyHistory, PerKey},
    model::Basket,
};
use crate::state::replica::Versions;
use crate::{
    base::{
        bug_switch::Bugs,
        invariant::assert_holds,
        sorted::SortedMap,
        time::{Time, WallTime},
    },
    contract::{
        membership::voters::NodeId,
        process::{GroupId, Token},
    },
    protocols::{
        eventual::{
            Config, Context, Effect, Input, JournalRecord, Machine, Members, Message, Metadata,
            MetadataCommand, Mutant, Replica, RequestId, invariants::check_eventual_indexes,
        },
        sim_hooks::{
            fault::{Fault, Faults},
            random::Random,
        },
    },
    sim::common::{
        engine::Engine,
        plan::Plan,
        trace::{What, nanoseconds},
    },
    state::{
        dot::Writer,
        replica::{FRAMEWORK_VERSION, invariants::Checks},
    },
};

/// The random stream of the operations. The faults and the network have others.
pub(super) const OPERATIONS: u64 = 1;

const TICK: Duration = Duration::from_millis(20);

/// How long after the faults the replicas must be equal and have dropped all marks.
const SETTLE_WITHIN: Duration = Duration::from_secs(20);

pub(super) type Checked = Result<(), Failure>;

#[derive(Clone, Debug)]
pub(super) enum Event {
    Tick,
    Call(Box<Call>),
    Message {
        from: NodeId,
        to: NodeId,
        number: u64,
        message: Box<Message>,
    },
    /// The disk of a process, named by its writer, has synced.
    Synced(NodeId, Writer, Token),
    Commit(Box<MetadataCommand>),
    Fault,
    /// A node loses its disk. The others were cut off until now.
    LoseDisk(NodeId, Vec<NodeId>),
    Restart(NodeId),
    Mend(Vec<(NodeId, NodeId)>),
    DiskFreed(NodeId),
}

#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) replica: Option<Replica>,
    pub(super) writer: Writer,
    pub(super) is_founder: bool,
    pub(super) disk: Vec<(Token, JournalRecord)>,
    pub(super) unsynced: VecDeque<(Token, JournalRecord)>,
    /// An earlier state of the disk.
    pub(super) image: Option<Vec<(Token, JournalRecord)>>,
    pub(super) is_disk_full: bool,
    pub(super) clock_ahead: Duration,
    /// How many states of the group's log the node has read.
    log_read: usize,
    suspected: BTreeSet<NodeId>,
    /// The changes in memory, those on disk, and those that each write will make durable.
    pub(super) seen: PerKey,
    pub(super) durable: PerKey,
    pub(super) syncing: VecDeque<(Token, PerKey)>,
    pub(super) versions: [Option<(u64, u64)>; KEYS.len()],
    /// The completeness that was last checked.
    pub(super) claimed: Context,
    /// Whether it has finished a round since a disk was last replaced by an image.
    pub(super) has_finished_round: bool,
}

/// The state of a run.
///
/// `LAZY` only makes the code generic, so that programs without a simulation do not compile it.
pub(super) struct World<'a, const LAZY: bool> {
    pub(super) engine: Engine<Event>,
    pub(super) subject: Option<&'a dyn Subject>,
    pub(super) machine: Machine,
    pub(super) random: Random,
    pub(super) faults: Faults,
    pub(super) faults_end: Time,
    pub(super) nodes: SortedMap<NodeId, Node>,
    /// The states of the group's log, each with its members.
    pub(super) log: Vec<(Metadata, Members)>,
    pub(super) cut: SortedMap<(NodeId, NodeId), usize>,
    pub(super) history: [KeyHistory; KEYS.len()],
    pub(super) calls: Vec<Call>,
    pub(super) answered: usize,
    pub(super) sessions: [Session; SESSIONS],
    /// The union of all tokens that callers have got.
    pub(super) issued: Context,
    /// Whether a fault may have destroyed every change of a writer, although a caller has seen one.
    pub(super) may_have_lost_writers: bool,
    /// The writers that some replica has searched for in vain.
    pub(super) lost_writers: BTreeSet<Writer>,
    /// In a run that begins with the previous version of the framework: when the group is raised.
    pub(super) raised_from: Option<Time>,
    /// The node that runs on an old disk image, until it has finished a round.
    pub(super) on_image: Option<NodeId>,
    /// The one node whose clock may be ahead.
    pub(super) wrong_clock: Option<NodeId>,
    /// The number of calls before the last loss of a disk or change of members.
    pub(super) calls_before_loss: usize,
    /// The messages that were lost once, in runs that lose each message once.
    lost_once: Option<BTreeSet<(NodeId, NodeId, &'static str, RequestId)>>,
    /// The odds in a million that a message is lost, and the longest sync.
    loss: u64,
    sync_max: Duration,
    last_arrival: SortedMap<(NodeId, NodeId), Time>,
    messages: u64,
    bugs: Bugs<Mutant>,
}

impl<'a, const LAZY: bool> World<'a, LAZY> {
    pub(super) fn new(plan: &Plan, subject: Option<&'a dyn Subject>, operations: usize) -> Self {
        #[cfg(feature = "mutants")]
        let bugs = match plan.bug() {
            Some(crate::protocols::mutants::Bug::Eventual(mutant)) => Bugs::only(mutant),
            Some(_) | None => Bugs::default(),
        };
        #[cfg(not(feature = "mutants"))]
        let bugs = Bugs::default();
        let mut random = Random::new(plan.seed(), 0);
        let faults = plan.faults();
        let voters: BTreeSet<NodeId> = (1..=plan.nodes()).filter_map(NodeId::new).collect();
        let founder = || Node { is_founder: true, has_finished_round: true, ..Node::default() };
        let mut world = Self {
            engine: Engine::new(plan),
            subject,
            machine: subject.map_or(Machine::of::<Basket>(), Subject::machine),
            faults,
            faults_end: Time::ZERO + plan.duration(),
            nodes: voters.iter().map(|id| (*id, founder())).collect(),
            log: vec![(Metadata::default(), Members { voters, learners: BTreeSet::new() })],
            cut: SortedMap::new(),
            history: Default::default(),
            calls: Vec::new(),
            answered: 0,
            sessions: Default::default(),
            issued: Context::default(),
            may_have_lost_writers: false,
            lost_writers: BTreeSet::new(),
            raised_from: (random.below(8) == 0)
                .then(|| Time::ZERO + random.between(Duration::ZERO, plan.duration())),
            on_image: None,
            wrong_clock: None,
            calls_before_loss: 0,
            lost_once: (faults.has(Fault::Loss) && random.below(4) == 0).then(BTreeSet::new),
            loss: random.pick(&[0, 5_000, 30_000, 150_000]).copied().unwrap_or_default(),
            sync_max: Duration::from_millis(1 << random.below(6)),
            last_arrival: SortedMap::new(),
            messages: 0,
            bugs,
            random,
        };
        world.plan_calls(plan, operations);
        world.plan_faults(plan);
        world
    }

    pub(super) fn run(&mut self) -> Checked {
        for id in self.ids() {
            self.start(id)?;
        }
        self.engine.schedule_in(TICK, Event::Tick);
        while let Some(event) = self.engine.next() {
            let is_tick = matches!(event, Event::Tick);
            self.handle(event)?;
            if !is_tick || self.engine.now < self.faults_end {
                continue;
            }
            if !std::mem::replace(&mut self.engine.mended, true) {
                self.mend()?;
            }
            match self.unsettled() {
                None => return self.check_end(),
                Some(reason) if self.engine.now > self.faults_end + SETTLE_WITHIN => {
                    return self.fail(Flaw::Liveness, reason);
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) -> Checked {
        match event {
            Event::Tick => {
                self.engine.schedule_in(TICK, Event::Tick);
                self.ids().into_iter().try_for_each(|id| self.on_tick(id))
            }
            Event::Call(call) => self.on_call(*call),
            // An old image cannot know that a node was removed since. The manual says to stop it.
            Event::Message { from, to, .. }
                if self.on_image == Some(to) && !self.members().contains(&from) =>
            {
                Ok(())
            }
            Event::Message { from, to, number, message } => {
                let what = || What::Receive { from: from.number(), message: number };
                self.engine.note(Some(to), [2, number, 0], what);
                self.step(to, Input::Receive(from, *message))
            }
            Event::Synced(id, writer, upto) => self.on_synced(id, writer, upto),
            Event::Commit(command) => self.commit(|metadata, _| metadata.execute(*command)),
            Event::Fault => self.on_fault(),
            Event::LoseDisk(id, behind) => self.lose_disk(id, &behind),
            Event::Restart(id) => self.start(id),
            Event::Mend(links) => {
                for link in &links {
                    if let Some(cuts) = self.cut.get_mut(link) {
                        *cuts -= 1;
                    }
                }
                Ok(())
            }
            Event::DiskFreed(id) => self.set_disk_full(id, false),
        }
    }

    pub(super) fn fail(&self, flaw: Flaw, what: impl Into<String>) -> Checked {
        Err(self.engine.failure(flaw, what))
    }

    pub(super) fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    pub(super) fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.entry(id).or_default()
    }

    pub(super) fn replica(&self, id: NodeId) -> Option<&Replica> {
        self.nodes.get(&id)?.replica.as_ref()
    }

    pub(super) fn latest(&self) -> &(Metadata, Members) {
        self.log.last().expect("the log has a first state")
    }

    pub(super) fn members(&self) -> Vec<NodeId> {
        let (_, Members { voters, learners }) = self.latest();
        voters.union(learners).copied().collect()
    }

    fn clocks(&self, id: NodeId) -> (Time, WallTime) {
        let ahead = self.nodes.get(&id).map(|node| node.clock_ahead).unwrap_or_default();
        (self.engine.now, WallTime(1 << 40) + self.engine.now.since(Time::ZERO) + ahead)
    }

    /// Recovers a replica from a node's disk.
    pub(super) fn recover(&self, id: NodeId, writer: Writer, out: &mut Vec<Effect>) -> Replica {
        let mut config = Config::new(id, GroupId(1), writer, self.machine);
        let node = self.nodes.get(&id);
        let is_founder = node.is_some_and(|node| node.is_founder);
        if is_founder && let Some((_, first)) = self.log.first() {
            config.founders.clone_from(&first.voters);
        }
        config.retry_after = 3 * TICK;
        config.sync_every = 5 * TICK;
        config.checkpoint_bytes = 8 << 10;
        config.bugs = self.bugs;
        let disk = node.map(|node| node.disk.clone()).unwrap_or_default();
        Replica::recover(config, self.clocks(id), disk, out)
    }

    pub(super) fn start(&mut self, id: NodeId) -> Checked {
        if self.nodes.get(&id).is_none_or(|node| node.replica.is_some()) {
            return Ok(());
        }
        let writer = Writer(self.random.any());
        let mut out = Vec::new();
        let mut replica = self.recover(id, writer, &mut out);
        let version =
            if self.raised_from.is_some() { Versions::FIRST.framework } else { FRAMEWORK_VERSION };
        replica.raise(version, &mut out);
        self.engine.note(Some(id), [3, 0, 0], || What::Up { text: "starts".to_owned() });
        let node = self.node(id);
        node.replica = Some(replica);
        node.writer = writer;
        node.log_read = 0;
        (node.suspected, node.versions, node.is_disk_full, node.claimed) = Default::default();
        node.seen = node.durable.clone();
        self.carry_out(id, out)?;
        let node = self.node(id);
        node.durable = node.seen.clone();
        Ok(())
    }

    pub(super) fn step(&mut self, id: NodeId, input: Input) -> Checked {
        let clocks = self.clocks(id);
        let mut out = Vec::new();
        let Some(replica) = self.nodes.get_mut(&id).and_then(|node| node.replica.as_mut()) else {
            return Ok(());
        };
        replica.step(clocks, input, &mut out);
        assert_holds(check_eventual_indexes(replica, Checks::AnyProgram), &id);
        self.carry_out(id, out)
    }

    fn carry_out(&mut self, id: NodeId, effects: Vec<Effect>) -> Checked {
        self.observe(id, &effects)?;
        let mut written = None;
        for effect in effects {
            match effect {
                Effect::Persist { token, record } => {
                    self.node(id).unsynced.push_back((token, record));
                    written = Some(token);
                }
                Effect::Send(to, message) => self.send(id, to, message),
                Effect::Ran(..) => {}
                Effect::Answer(ticket, result) => self.on_answer(id, ticket, result)?,
                Effect::Compact(before) => self.node(id).disk.retain(|(token, _)| *token >= before),
                Effect::Propose(command) if self.reaches_log(id) => {
                    let delay = self.random.between(Duration::ZERO, TICK);
                    self.engine.schedule_in(delay, Event::Commit(Box::new(command)));
                }
                Effect::Propose(_) => {}
            }
        }
        if let Some(token) = written {
            let node = self.node(id);
            node.syncing.push_back((token, node.seen.clone()));
            self.schedule_sync(id, token);
        }
        Ok(())
    }

    pub(super) fn schedule_sync(&mut self, id: NodeId, upto: Token) {
        let delay = self.random.between(Duration::ZERO, self.sync_max);
        let writer = self.node(id).writer;
        self.engine.schedule_in(delay, Event::Synced(id, writer, upto));
    }

    fn on_synced(&mut self, id: NodeId, writer: Writer, upto: Token) -> Checked {
        let is_running = |node: &&mut Node| node.writer == writer && node.replica.is_some();
        let node = self.nodes.get_mut(&id).filter(is_running).filter(|node| !node.is_disk_full);
        let Some(node) = node else { return Ok(()) };
        node.sync(upto);
        self.step(id, Input::Persisted(upto))
    }

    fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        self.cut.get(&(from, to)).is_none_or(|cuts| *cuts == 0) && self.replica(to).is_some()
    }

    pub(super) fn reaches_log(&self, id: NodeId) -> bool {
        let voters = &self.latest().1.voters;
        let reached =
            voters.iter().filter(|voter| self.reaches(id, **voter) && self.reaches(**voter, id));
        2 * reached.count() > voters.len() && self.members().contains(&id)
    }

    /// Adds a state to the group's log.
    pub(super) fn commit(&mut self, change: impl FnOnce(&mut Metadata, &mut Members)) -> Checked {
        let (mut metadata, mut members) = self.latest().clone();
        change(&mut metadata, &mut members);
        self.engine.terms.insert(metadata.rounds.number);
        self.log.push((metadata, members));
        self.check_stable()
    }

    fn on_tick(&mut self, id: NodeId) -> Checked {
        // The failure detector and the log's replica are late by a random number of ticks.
        for peer in self.ids().into_iter().filter(|peer| *peer != id) {
            let is_trusted = self.reaches(id, peer) && self.reaches(peer, id);
            if self.node(id).suspected.contains(&peer) == is_trusted && self.random.below(3) == 0 {
                let suspected = &mut self.node(id).suspected;
                _ = suspected.remove(&peer) || suspected.insert(peer);
                self.step(id, Input::Presence(peer, is_trusted))?;
            }
        }
        let length = self.log.len();
        if self.node(id).log_read < length && self.reaches_log(id) && self.random.below(3) > 0 {
            self.node(id).log_read = length;
            let (metadata, members) = self.latest().clone();
            self.step(id, Input::Metadata(Box::new(metadata), members))?;
        }
        if self.raised_from.is_some_and(|from| self.engine.now >= from) && self.reaches_log(id) {
            self.raise(id)?;
        }
        self.step(id, Input::Tick)
    }

    fn raise(&mut self, id: NodeId) -> Checked {
        let mut out = Vec::new();
        if let Some(replica) = &mut self.node(id).replica {
            replica.raise(FRAMEWORK_VERSION, &mut out);
        }
        self.carry_out(id, out)
    }

    /// Returns whether a fault of the network happens that has these odds in a million.
    fn happens(&mut self, fault: Fault, odds: u64) -> bool {
        let happens = !self.engine.mended && self.faults.has(fault) && self.random.happens(odds);
        if happens {
            self.engine.counts.count(fault);
        }
        happens
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: Message) {
        let (name, id) = message.body.label();
        let is_first =
            |lost: &mut BTreeSet<_>| id.is_some_and(|id| lost.insert((from, to, name, id)));
        let odds =
            if self.lost_once.as_mut().is_some_and(is_first) { 1_000_000 } else { self.loss };
        let is_lost = !self.reaches(from, to) || self.happens(Fault::Loss, odds);
        self.messages += 1;
        let number = self.messages;
        let mut at = self.engine.now + self.random.between(TICK / 100, TICK / 4);
        if self.happens(Fault::Delay, 10_000) {
            at = at + self.random.between(TICK, 100 * TICK);
        } else if !self.happens(Fault::Reordering, 100_000) {
            let last = self.last_arrival.entry((from, to)).or_default();
            at = at.max(*last);
            *last = at;
        }
        self.engine.note(Some(from), [1, to.number(), number], || {
            let arrives = (!is_lost).then(|| nanoseconds(at));
            What::Send { to: to.number(), message: number, text: name.to_owned(), arrives }
        });
        let event = Event::Message { from, to, number, message: Box::new(message) };
        if !is_lost && self.happens(Fault::Duplication, 20_000) {
            let again = at + self.random.between(Duration::ZERO, 150 * TICK);
            self.engine.schedule(again, event.clone());
        }
        if !is_lost {
            self.engine.schedule(at, event);
        }
    }
}

impl Node {
    /// Makes the records up to a token durable.
    pub(super) fn sync(&mut self, upto: Token) {
        while let Some(record) = self.unsynced.pop_front_if(|(token, _)| *token <= upto) {
            self.disk.push(record);
        }
        while let Some((_, seen)) = self.syncing.pop_front_if(|(token, _)| *token <= upto) {
            self.durable = seen;
        }
    }
}
