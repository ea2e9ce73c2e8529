//! A server whose protocol and clock the tests play. What it proposes is committed at once.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{
    Decided, ForKey, GroupId, Index, Keyed, Members, Membership, NodeId, Time, WallTime,
    client::{Ask, CallError, Sender},
    codec::Encode,
    effects::{EffectCommand, EffectQuery, Tables},
    internal::Checks,
    msgpack::read_value,
    replica::{AnyReplica, ClockReading, GroupCommand, Replica, Reply, Versions},
    server::{
        Config, Delivery, Effect, Event, Input, NodeView, Now, ProtocolInput, ProtocolOutput,
        Receiver, Server,
    },
    transaction::{Call, Decision, TransactionCommand, TransactionId},
};
use serde::de::DeserializeOwned;

use super::actor::{Actor, Command, Step};
use crate::{bug, kv, runner::id};

struct View;

fn wall(now: Time) -> WallTime {
    WallTime(1_000_000) + now.since(Time::ZERO)
}

impl NodeView for View {
    fn clocks(&self, now: Time) -> ClockReading {
        ClockReading { wall: wall(now), steady: wall(now) }
    }

    fn peer_clocks(&self) -> Vec<(NodeId, ClockReading, Time)> {
        Vec::new()
    }

    fn membership(&self) -> Membership {
        Members::new([1, 2, 3].map(id)).unwrap().into()
    }

    fn is_present(&self, _: NodeId) -> bool {
        true
    }

    fn is_paused(&self) -> bool {
        false
    }

    fn find_group(&self, _: &str, _: Option<&str>) -> Option<GroupId> {
        Some(GroupId(9))
    }
}

pub(super) struct Node {
    pub(super) server: Server<(), ()>,
    pub(super) now: Time,
    pub(super) deliveries: Vec<Delivery>,
    pub(super) results: Vec<Result<Bytes, CallError>>,
    /// The replies to the entries of the last `commit`.
    replies: Vec<Reply>,
}

pub(super) fn command(key: &str, steps: impl Into<Vec<Step>>) -> Bytes {
    kv::encode(&ForKey(key.into(), Command::Run { steps: steps.into() }))
}

pub(super) fn prepare(id: u128, calls: Vec<Call>) -> TransactionCommand {
    TransactionCommand::Prepare {
        reports_time: false,
        id: TransactionId(id),
        home: GroupId(7),
        expires: WallTime(u64::MAX),
        waits: true,
        calls,
    }
}

fn empty(group: GroupId) -> Box<AnyReplica> {
    Box::new(bug::replica(Replica::<Keyed<Actor>>::new(group)))
}

impl Node {
    /// Returns a leader whose group has the first versions.
    pub(super) fn before_raise(group: u64) -> Self {
        let mut config = Config::new(id(1), GroupId(group), Duration::from_secs(1));
        config.checks = Some(Checks::CorrectProgram);
        let server = Server::new(config, empty(GroupId(group)), &mut Vec::new());
        let mut node = Self {
            server,
            now: Time::ZERO,
            deliveries: Vec::new(),
            results: Vec::new(),
            replies: Vec::new(),
        };
        node.route(1);
        node.wait(1_000);
        node
    }

    pub(super) fn new(group: u64) -> Self {
        let mut node = Self::before_raise(group);
        node.raise();
        node
    }

    pub(super) fn raise(&mut self) {
        self.commit(kv::raise(Versions::known(1))).unwrap();
    }

    pub(super) fn route(&mut self, leader: u64) {
        self.step(Input::Protocol(vec![ProtocolOutput::Route { leader: Some(id(leader)) }]));
    }

    /// Returns what a snapshot restores.
    pub(super) fn saved(&self) -> Box<AnyReplica> {
        let mut bytes = Vec::new();
        let mut replica = empty(self.server.config().group);
        self.server.replica().save(&mut bytes).unwrap();
        replica.load(&mut &bytes[..]).unwrap();
        replica
    }

    pub(super) fn start_from(&mut self, replica: Box<AnyReplica>, leader: u64) {
        self.server = Server::new(self.server.config().clone(), replica, &mut Vec::new());
        self.deliveries.clear();
        self.route(leader);
    }

    /// Starts from a snapshot after so many milliseconds, as the new leader.
    pub(super) fn restart(&mut self, after: u64) {
        self.now = self.now + Duration::from_millis(after);
        self.start_from(self.saved(), 1);
    }

    /// Lets milliseconds pass. The server gets only the ticks that it asks for.
    pub(super) fn wait(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds / 10 {
            self.now = self.now + Duration::from_millis(10);
            if self.server.needs_ticks() || self.server.wake_at().is_some_and(|at| at <= self.now) {
                self.step(Input::Tick);
            }
        }
    }

    pub(super) fn step(&mut self, input: Input<(), ()>) {
        let mut effects = Vec::new();
        let mut outputs = Vec::new();
        for input in [input, Input::Work { commands: usize::MAX }, Input::Flush] {
            self.server.step(Now { time: self.now, node: &View }, input, &mut effects);
        }
        let at = self.server.replica().applied();
        for effect in effects {
            match effect {
                Effect::Protocol(ProtocolInput::Submit(all)) => {
                    let all = (at.0 + 1..).zip(all).map(|(index, submission)| Decided {
                        index: Index(index),
                        command: Some(submission.command),
                        ticket: Some(submission.ticket),
                    });
                    outputs.push(ProtocolOutput::Apply(Vec::from_iter(all).into_iter()));
                }
                Effect::Protocol(ProtocolInput::Read(all)) => outputs.extend(
                    all.iter().map(|read| ProtocolOutput::ReadReady { ticket: read.ticket, at }),
                ),
                Effect::Deliver(delivery) => self.deliveries.push(*delivery),
                Effect::Finish { result, .. } => {
                    self.results.push(result.map(|answer| answer.reply))
                }
                Effect::Note(Event::Applied { reply, .. }) => self.replies.extend(reply),
                _ => {}
            }
        }
        if !outputs.is_empty() {
            self.step(Input::Protocol(outputs));
        }
    }

    pub(super) fn call(&mut self, ask: Ask) {
        self.step(Input::Call {
            ask,
            caller: (),
            deadline: None,
            may_batch: false,
            sender: Sender::Caller,
        });
    }

    pub(super) fn run(&mut self, key: &str, steps: impl Into<Vec<Step>>) {
        self.call(Ask::Command(command(key, steps)));
    }

    /// Applies a command that another leader has proposed.
    pub(super) fn commit(&mut self, command: Bytes) -> Reply {
        let index = self.server.replica().applied().next();
        let entry = kv::entry(index, wall(self.now), command);
        self.replies.clear();
        self.step(Input::Protocol(vec![ProtocolOutput::Apply(
            vec![Decided { index, command: Some(entry), ticket: None }].into_iter(),
        )]));
        self.replies[0].clone()
    }

    pub(super) fn order(&mut self, command: EffectCommand) -> u64 {
        read_value(&self.commit(command.to_request()).unwrap()).unwrap()
    }

    pub(super) fn prepare(&mut self, id: u128, key: &str, steps: impl Into<Vec<Step>>) {
        let calls = vec![Call::Command(command(key, steps))];
        self.transact(prepare(id, calls));
    }

    pub(super) fn finish(&mut self, id: u128, decision: Decision) {
        self.transact(TransactionCommand::Finish { id: TransactionId(id), decision });
    }

    fn transact(&mut self, command: TransactionCommand) {
        self.call(Ask::Command(GroupCommand::Transaction(command).encoded().into()));
    }

    /// Passes the oldest delivery to `to`, and returns the answer for this node.
    pub(super) fn deliver(&mut self, to: &mut Self) -> Input<(), ()> {
        let Delivery { id, receiver: Receiver::Group(_, command), .. } = self.deliveries.remove(0)
        else {
            panic!("it is for a sink")
        };
        Input::Delivered { id, upto: read_value(&to.commit(command).unwrap()).unwrap() }
    }

    /// Delivers messages for three seconds.
    pub(super) fn deliver_all(&mut self, to: &mut Self) {
        for _ in 0..300 {
            self.wait(10);
            if !self.deliveries.is_empty() {
                let answer = self.deliver(to);
                self.step(answer);
            }
        }
    }

    pub(super) fn tables(&self) -> &Tables {
        self.server.replica().effects()
    }

    pub(super) fn notes(&self, key: &str) -> Vec<u64> {
        let states = self.server.replica().machine().typed::<Keyed<Actor>>().states();
        states.get(key).map(|state| state.notes.clone()).unwrap_or_default()
    }

    pub(super) fn ask<T: DeserializeOwned>(&self, query: EffectQuery) -> Option<T> {
        self.server
            .replica()
            .query(&query.to_request())
            .ok()
            .map(|reply| read_value(&reply).unwrap())
    }
}
