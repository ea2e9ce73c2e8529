//! Three replicas whose disks and links answer at once, unless a test cuts a node off.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use consensus_core::{
    Cx, GroupId, Interface, NodeId, StateMachine, Ticket, Time, Token, WallTime,
    codec::{Decode, Encode},
    eventual::{
        Action, AddWinsSet, Answered, Config, Counter, Effect, Failure, FieldError, FieldReader,
        FieldWriter, Input, JournalRecord, LastWrite, Level, Machine, Members, Mergeable, Message,
        Metadata, Replica, Request, VersionContext, Versions, Writer,
    },
};
use serde::{Deserialize, Serialize};

/// With `HAS_NOTE` false, this is an earlier release, which does not know the note.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Cart<const HAS_NOTE: bool = true> {
    pub(crate) items: AddWinsSet<u32>,
    pub(crate) visits: Counter,
    pub(crate) note: LastWrite<u32>,
    pub(crate) drafts: Versions<u32>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Put(u32),
    Take(u32),
    Visit(i64),
    ResetVisits,
    /// Puts this many items, from the first number on, in place of as many of the present ones.
    Exchange(u32, u32),
    Note(u32),
    BlindDraft(u32),
    ReplaceItems,
}

impl<const HAS_NOTE: bool> StateMachine for Cart<HAS_NOTE> {
    type Command = Command;
    type Reply = ();
    type Query = ();
    type Answer = Self;

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, cx: &mut Cx, command: Command) {
        match command {
            Command::Put(item) => _ = self.items.insert(cx, item),
            Command::Take(item) => _ = self.items.remove(cx, &item),
            Command::Visit(by) => _ = self.visits.add(cx, by),
            Command::ResetVisits => self.visits.reset(cx),
            Command::Exchange(first, count) => {
                let old: Vec<u32> = self.items.iter().copied().take(count as usize).collect();
                for item in old.iter() {
                    _ = self.items.remove(cx, item);
                }
                for item in first..first + count {
                    _ = self.items.insert(cx, item);
                }
            }
            Command::Note(note) => self.note.set(cx, note),
            Command::BlindDraft(draft) => self.drafts.put(cx, draft, &VersionContext::default()),
            Command::ReplaceItems => {
                self.visits.add(cx, 1);
                self.items = AddWinsSet::default();
            }
        }
    }

    fn answer(&self, (): ()) -> Self {
        self.clone()
    }
}

impl<const HAS_NOTE: bool> Mergeable for Cart<HAS_NOTE> {
    fn load(field: &FieldReader<'_>) -> Result<Self, FieldError> {
        let note = if HAS_NOTE { field.field("note")? } else { LastWrite::default() };
        let items = field.field("items")?;
        let visits = field.field("visits")?;
        Ok(Self { items, visits, note, drafts: field.field("drafts")? })
    }

    fn store(&self, field: &mut FieldWriter<'_>) -> Result<(), FieldError> {
        field.field("visits", &self.visits)?;
        field.field("items", &self.items)?;
        field.field("drafts", &self.drafts)?;
        if HAS_NOTE { field.field("note", &self.note) } else { Ok(()) }
    }
}

pub(crate) fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

pub(crate) fn request(action: Action, level: Level) -> Request {
    let key = "alice".to_owned();
    let timeout = Duration::from_secs(1);
    Request { key, action, level, after: None, idempotency_key: None, timeout }
}

pub(crate) fn command(command: Command) -> Action {
    Action::Command(rmp_serde::to_vec_named(&command).unwrap().into())
}

#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) replicas: BTreeMap<u64, Replica>,
    pub(crate) disks: BTreeMap<u64, Vec<(Token, JournalRecord)>>,
    /// The nodes that reach no other node.
    pub(crate) isolated: BTreeSet<u64>,
    /// Two nodes that do not reach each other.
    pub(crate) cut_link: BTreeSet<u64>,
    /// The nodes that reach their peers, but get no news from the group's log.
    pub(crate) lagging: BTreeSet<u64>,
    /// The messages that have not arrived.
    pub(crate) lost: Vec<(u64, Input)>,
    /// The members of the group's log.
    pub(crate) members: Members,
    /// The state of that log. Without it, no round or view ends.
    log: Option<Metadata>,
    segment_bytes: Option<usize>,
    /// Changes the configuration of the nodes that start from now on.
    pub(crate) reconfigure: Option<fn(&mut Config)>,
    /// How far each wall clock is ahead.
    pub(crate) ahead: BTreeMap<u64, Duration>,
    pub(crate) elapsed: Duration,
    /// The encodings of all messages so far.
    pub(crate) messages: Vec<Vec<u8>>,
    starts: u64,
    pub(crate) inputs: VecDeque<(u64, Input)>,
    pub(crate) answer: Option<Result<Answered, Failure>>,
}

impl Cluster {
    pub(crate) fn new() -> Self {
        Self::default().start_all()
    }

    /// Creates a cluster whose log reaches all nodes that are not isolated, at each tick.
    pub(crate) fn with_rounds() -> Self {
        Self { log: Some(Metadata::default()), ..Self::default() }.start_all()
    }

    pub(crate) fn with_journal_files_of(bytes: usize) -> Self {
        Self { segment_bytes: Some(bytes), ..Self::default() }.start_all()
    }

    fn start_all(mut self) -> Self {
        self.members.voters = (1..=3).map(id).collect();
        for node in 1..=3 {
            self.start(node, Machine::of::<Cart>());
        }
        self
    }

    /// Starts a node from its disk.
    pub(crate) fn start(&mut self, node: u64, machine: Machine) {
        self.starts += 1;
        let mut config = Config::new(id(node), GroupId(7), Writer(self.starts), machine);
        config.founders = (1..=3).map(id).collect();
        config.segment_bytes = self.segment_bytes.unwrap_or(config.segment_bytes);
        if let Some(reconfigure) = self.reconfigure {
            reconfigure(&mut config);
        }
        let disk = self.disks.entry(node).or_default().clone();
        let mut effects = Vec::new();
        let mut replica = Replica::recover(config, self.clocks(node), disk, &mut effects);
        if self.log.is_some() {
            replica.raise(consensus_core::replica::FRAMEWORK_VERSION, &mut effects);
        }
        self.replicas.insert(node, replica);
        self.carry_out(node, effects);
        self.read_log(node);
        self.settle();
    }

    fn read_log(&mut self, node: u64) {
        if self.lagging.contains(&node) {
            return;
        }
        let log = self.log.clone().filter(|_| !self.isolated.contains(&node)).unwrap_or_default();
        self.inputs.push_back((node, Input::Metadata(Box::new(log), self.members.clone())));
    }

    fn is_cut(&self, link: [u64; 2]) -> bool {
        link.iter().any(|node| self.isolated.contains(node)) || self.cut_link == link.into()
    }

    fn clocks(&self, node: u64) -> (Time, WallTime) {
        let ahead = self.ahead.get(&node).copied().unwrap_or_default();
        (Time::after_start(self.elapsed), WallTime(1 << 40) + self.elapsed + ahead)
    }

    pub(crate) fn carry_out(&mut self, node: u64, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Persist { token, record } => {
                    self.disks.entry(node).or_default().push((token, record));
                    self.inputs.push_back((node, Input::Persisted(token)));
                }
                Effect::Send(to, message) if self.is_cut([node, to.number()]) => {
                    self.lost.push((to.number(), Input::Receive(id(node), message)));
                }
                Effect::Send(to, message) => {
                    self.messages.push(message.encoded());
                    let message = Message::decode_all(message.encoded().into()).unwrap();
                    self.inputs.push_back((to.number(), Input::Receive(id(node), message)));
                }
                Effect::Answer(_, answer) => self.answer = Some(answer),
                Effect::Propose(command) => {
                    if let Some(log) = &mut self.log {
                        log.execute(command);
                    }
                }
                Effect::Ran(..) | Effect::Compact(_) => {}
            }
        }
    }

    pub(crate) fn settle(&mut self) {
        while let Some((node, input)) = self.inputs.pop_front() {
            let clocks = self.clocks(node);
            let mut effects = Vec::new();
            self.replicas.get_mut(&node).unwrap().step(clocks, input, &mut effects);
            self.carry_out(node, effects);
        }
    }

    /// Lets time pass, in ticks of 100 ms.
    pub(crate) fn run(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.elapsed += Duration::from_millis(100);
            for node in 1..=3 {
                self.read_log(node);
            }
            self.inputs.extend((1..=3).map(|node| (node, Input::Tick)));
            self.settle();
        }
    }

    /// Joins all links, and checks that the replicas become equal.
    pub(crate) fn heal(&mut self) {
        self.isolated.clear();
        self.run(50);
        let digests: BTreeSet<_> =
            self.replicas.values().map(|replica| replica.status().digest).collect();
        assert_eq!(digests.len(), 1, "the replicas differ");
    }

    pub(crate) fn call(&mut self, node: u64, request: Request) -> Result<Answered, Failure> {
        self.inputs.push_back((node, Input::Calls(vec![(Ticket(0), request)])));
        self.settle();
        for _ in 0..20 {
            match self.answer.take() {
                Some(answer) => return answer,
                None => self.run(1),
            }
        }
        panic!("the call has outlived its deadline");
    }

    pub(crate) fn write(&mut self, node: u64, what: Command) -> Answered {
        self.call(node, request(command(what), Level::One)).unwrap()
    }

    pub(crate) fn read(&mut self, node: u64, level: Level) -> Cart {
        let answered = self.call(node, request(Action::Query(vec![0xc0].into()), level)).unwrap();
        rmp_serde::from_slice(&answered.reply).unwrap()
    }

    pub(crate) fn items(&mut self, node: u64) -> Vec<u32> {
        self.read(node, Level::One).items.iter().copied().collect()
    }
}
