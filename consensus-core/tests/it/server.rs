//! Tests of the server. It leads a group of three, and the tests play its protocol and its peers.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Decided, GroupId, Index, Members, Membership, NodeId, ReadLevel, SubmitError, Ticket, Time,
    TransferError, WallTime,
    client::{Admin, Attempt, Attempted, Failure, Request},
    codec::{Decode, Encode},
    divergence::{Report, StateDigest},
    internal::{Build, Builds, Entropy, Inspection, RepairStep, Replayed},
    releases::Release,
    replica::{
        Body, ClockReading, Envelope, GroupCommand, Program, Replica, RequestId, SessionId,
        Versions,
    },
    server::{Config, Effect, Input, NodeView, Now, ProtocolInput, ProtocolOutput, Server},
    sim::{Change, Look, Store},
    snapshot::SnapshotId,
};

use crate::{bug, kv, runner::id};

pub(crate) const NOON: WallTime = WallTime(43_200_000);

/// What a node of three knows. Its clock stands at noon.
#[derive(Default)]
pub(crate) struct View {
    is_paused: bool,
    /// The clock of node 2, once it has reported one.
    peer: Option<WallTime>,
    present: &'static [u64],
}

impl View {
    pub(crate) const fn with_present(present: &'static [u64]) -> Self {
        Self { is_paused: false, peer: None, present }
    }
}

impl NodeView for View {
    fn find_group(&self, _: &str, _: Option<&str>) -> Option<GroupId> {
        None
    }

    fn clocks(&self, _: Time) -> ClockReading {
        ClockReading { wall: NOON, steady: NOON }
    }

    fn peer_clocks(&self) -> Vec<(NodeId, ClockReading, Time)> {
        Vec::from_iter(
            self.peer.map(|wall| (id(2), ClockReading { wall, steady: wall }, Time::ZERO)),
        )
    }

    fn membership(&self) -> Membership {
        Members::new([1, 2, 3].map(id)).unwrap().into()
    }

    fn is_present(&self, peer: NodeId) -> bool {
        self.present.contains(&peer.number())
    }

    fn is_paused(&self) -> bool {
        self.is_paused
    }
}

type Answers = Vec<Result<Option<String>, Failure>>;

struct Leader {
    server: Server<(), ()>,
    view: View,
    /// The index at which reads are confirmed.
    read_index: Index,
    is_behind: bool,
    /// The indexes at which the server has asked for a digest.
    digested_at: Vec<Index>,
    /// The release that the server has last sent to all its peers.
    sent_release: Option<Release>,
    /// The requests to transfer the leadership.
    transfers: Vec<(Ticket, Option<NodeId>)>,
}

/// Returns an entry that puts `value`, which is also its idempotency key.
fn put(value: &str) -> Bytes {
    kv::entry(value, NOON, kv::encode(&Change::Put { key: "k".into(), value: value.into() }))
}

fn apply(first: u64, entries: Vec<Option<Bytes>>) -> Input<(), ()> {
    let decided = |(index, command)| Decided { index: Index(index), command, ticket: None };
    Input::Protocol(vec![ProtocolOutput::Apply(
        Vec::from_iter((first..).zip(entries).map(decided)).into_iter(),
    )])
}

fn value(text: &str) -> Answers {
    vec![Ok(Some(text.to_owned()))]
}

impl Leader {
    fn new() -> Self {
        let mut config = Config::new(id(1), GroupId(1), Duration::from_secs(1));
        config.keys_max = 3;
        config.digest_every = Duration::from_secs(300);
        let replica = Box::new(bug::replica(Replica::<Store>::new(GroupId(1))));
        let server = Server::new(config, replica, &mut Vec::new());
        let mut leader = Self {
            server,
            view: View::default(),
            read_index: Index(2),
            is_behind: false,
            digested_at: Vec::new(),
            sent_release: None,
            transfers: Vec::new(),
        };
        let raise = kv::entry("raise", NOON, kv::raise(Versions::known(1)));
        leader.step(apply(1, vec![Some(raise), Some(put("a"))]));
        leader.step(Input::Protocol(vec![ProtocolOutput::Route { leader: Some(id(1)) }]));
        leader
    }

    /// Passes on an input, commits what is proposed, and returns the answers to requests.
    fn step(&mut self, input: Input<(), ()>) -> Answers {
        let mut effects = Vec::new();
        let mut outputs = Vec::new();
        let mut answers = Vec::new();
        let now = Now { time: Time::ZERO, node: &self.view };
        self.server.step(now, input, &mut effects);
        // A step of work ends at a claim.
        while self.server.has_work() {
            self.server.step(now, Input::Work { commands: usize::MAX }, &mut effects);
        }
        self.server.step(now, Input::Flush, &mut effects);
        for effect in effects {
            match effect {
                Effect::Protocol(ProtocolInput::Submit(all)) => {
                    let indexes = self.server.replica().applied().0 + 1..;
                    let all = indexes.zip(all).map(|(index, submission)| Decided {
                        index: Index(index),
                        command: Some(submission.command),
                        ticket: Some(submission.ticket),
                    });
                    outputs.push(ProtocolOutput::Apply(Vec::from_iter(all).into_iter()));
                }
                Effect::Protocol(ProtocolInput::Read(all)) => {
                    outputs.extend(all.iter().map(|read| ProtocolOutput::ReadReady {
                        ticket: read.ticket,
                        at: self.read_index,
                    }))
                }
                Effect::Protocol(ProtocolInput::Behind(is_behind)) => self.is_behind = is_behind,
                Effect::Protocol(ProtocolInput::Admin(ticket, Admin::Transfer { to })) => {
                    self.transfers.push((ticket, to));
                }
                Effect::ComputeDigest => self.digested_at.push(self.server.replica().applied()),
                Effect::SendRelease(None) => {
                    self.sent_release = Some(self.server.releases().own().clone());
                }
                Effect::Respond((), response) => answers.push(
                    response.result.map(|answer| rmp_serde::from_slice(&answer.reply).unwrap()),
                ),
                _ => {}
            }
        }
        if !outputs.is_empty() {
            answers.extend(self.step(Input::Protocol(outputs)));
        }
        answers
    }

    fn request(&mut self, request: Request) -> Answers {
        self.step(Input::Request((), Attempted { attempt: Attempt(1), request }))
    }

    fn put(&mut self, value: &str) -> Answers {
        self.request(Request::Propose(put(value)))
    }

    fn get(&mut self) -> Answers {
        let query = rmp_serde::to_vec_named(&Look::Get { key: "k".into() }).unwrap().into();
        self.request(Request::Query { query, level: ReadLevel::Linearizable })
    }

    fn begin_restore(&mut self) {
        let snapshot = SnapshotId { index: Index(2), term: 1, digest: 0 };
        self.step(Input::Protocol(vec![ProtocolOutput::RestoreSnapshot(snapshot)]));
    }
}

// Goal: a read is answered from the state at its index, and not from an earlier one.
#[test]
fn read_waits_for_its_index() {
    let mut leader = Leader::new();
    leader.read_index = Index(3);
    assert_eq!(leader.get(), []);
    assert_eq!(leader.step(apply(3, vec![Some(put("b"))])), value("b"));
}

// Goal: while a worker has the state, queries and commands wait. Then they see all of it.
#[test]
fn calls_wait_for_a_lent_state() {
    let mut leader = Leader::new();
    let lent = leader.server.lend();
    assert_eq!((leader.get(), leader.put("b")), (vec![], vec![]));
    assert_eq!(leader.step(Input::Returned(lent)), [value("a"), value("a")].concat());
    assert_eq!(leader.get(), value("b"));
}

// Goal: a leader that has stopped does not insist on a successor that cannot take over.
#[test]
fn stopped_leader_tries_another_successor() {
    let mut leader = Leader::new();
    leader.view = View::with_present(&[2, 3]);
    leader.begin_restore();
    leader.step(Input::Restored(Err("it cannot be read".to_owned())));
    leader.step(Input::Tick);
    let (ticket, first) = leader.transfers.pop().unwrap();
    assert_eq!(first, Some(id(2)));

    let error = TransferError::Aborted { to: id(2) }.into();
    leader.step(Input::Protocol(vec![ProtocolOutput::Answer { ticket, error }]));
    leader.step(Input::Tick);
    assert_eq!(leader.transfers.pop().map(|(_, to)| to), Some(Some(id(3))));
}

// Goal: the pause of a backup holds back commands, but no queries.
#[test]
fn commands_wait_for_a_backup() {
    let mut leader = Leader::new();
    leader.view.is_paused = true;
    assert_eq!((leader.put("b"), leader.step(Input::Tick)), (vec![], vec![]));
    assert_eq!(leader.get(), value("a"));
    leader.view.is_paused = false;
    assert!(leader.server.needs_ticks());
    assert_eq!(leader.step(Input::Tick), value("a"));
}

// Goal: at the limit, a new idempotency key is refused, and a known one gets its first reply.
#[test]
fn new_keys_are_refused_at_the_limit() {
    let mut leader = Leader::new();
    assert_eq!(leader.put("b"), value("a"));
    assert_eq!(leader.put("c"), [Err(Failure::Refused(SubmitError::TooManyKeys { limit: 3 }))]);
    assert_eq!(leader.put("b"), value("a"));
}

// Goal: a replica serves while one peer has another state, and stops when a majority has.
#[test]
fn diverged_replica_serves_nothing() {
    let mut leader = Leader::new();
    leader.step(Input::DigestComputed(Some(report(2, 1))));
    leader.step(Input::PeerDigest(id(2), report(2, 2)));
    assert_eq!(leader.get(), value("a"));
    leader.step(Input::PeerDigest(id(3), report(2, 2)));
    let refused = [Err(Failure::Refused(SubmitError::NotLeader { leader: None }))];
    assert_eq!(leader.get(), refused);
    assert_eq!(leader.put("b"), refused);
}

// Goal: an entry is also skipped if the command to skip it arrives while a snapshot is read.
#[test]
fn restored_replica_knows_which_entries_are_skipped() {
    let mut leader = Leader::new();
    let saved = leader.server.replica().copy();
    leader.begin_restore();
    let skip = kv::entry("skip", NOON, GroupCommand::PassOver { index: Index(3) }.encoded());
    leader.step(apply(3, vec![Some(kv::entry("unreadable", NOON, vec![0])), Some(skip)]));
    leader.step(Input::Restored(Ok(saved)));
    assert_eq!(leader.server.replica().applied(), Index(4));
}

// Goal: after a snapshot has replaced a stopped replica, it counts neither as stopped nor as behind.
#[test]
fn snapshot_ends_a_stop() {
    let mut node = Leader::new();
    let saved = node.server.replica().copy();
    node.step(Input::Protocol(vec![ProtocolOutput::Route { leader: Some(id(2)) }]));
    node.step(apply(3, vec![Some(kv::entry("unreadable", NOON, vec![0]))]));
    node.step(apply(4, vec![None; 1 << 18]));
    assert!(node.is_behind && node.server.releases().own().is_stopped());
    node.begin_restore();
    node.step(Input::Restored(Ok(saved)));
    assert!(!node.is_behind && !node.server.releases().own().is_stopped());
}

// Goal: a node with a fast clock starts and is elected at once. A request that arrives before its
// server knows of that does not get the fast clock's time (seed 456 of Raft, with three nodes).
#[test]
fn first_entry_follows_the_clocks_of_the_voters() {
    let mut node = Leader::new();
    let replica = Box::new(bug::replica(Replica::<Store>::new(GroupId(1))));
    node.server = Server::new(node.server.config().clone(), replica, &mut Vec::new());
    node.step(Input::Tick);
    node.view.peer = Some(WallTime(7));
    assert_eq!(node.put("a"), [Ok(None)]);
    assert_eq!(node.server.replica().now(), WallTime(7));
}

fn report(index: u64, state: u8) -> Box<Report> {
    Box::new(Report { index, schema: 0, digest: StateDigest::of(&state).unwrap() })
}

// Goal: a leader that diverges applies the command in flight, but keeps the reply to itself. After
// a repair it serves again, whatever digests from before arrive.
#[test]
fn diverged_replica_follows_in_silence() {
    let diverge = |leader: &mut Leader| {
        leader.step(Input::DigestComputed(Some(report(2, 1))));
        leader.step(Input::PeerDigest(id(2), report(2, 2)));
        let request = Attempted { attempt: Attempt(1), request: Request::Propose(put("b")) };
        let now = Now { time: Time::ZERO, node: &leader.view };
        leader.server.step(now, Input::Request((), request), &mut Vec::new());
        leader.step(Input::PeerDigest(id(3), report(2, 2)))
    };
    let mut leader = Leader::new();
    assert_eq!(diverge(&mut leader), [Err(Failure::Refused(SubmitError::LeadershipLost))]);

    assert!(!leader.server.end_divergence(Index(1), &mut Vec::new()));
    assert!(leader.server.end_divergence(Index(3), &mut Vec::new()));
    leader.step(Input::PeerDigest(id(3), report(2, 2)));
    assert_eq!(leader.get(), value("b"));
}

/// Returns a claim after which results need receipts. It may confirm a first round of so many
/// entries.
fn claim_with_receipts(by: Option<Build>, confirmed_entries: Option<u64>) -> Option<Bytes> {
    // Only the server makes claims, so this one is decoded from the values of its fields.
    let receipt = confirmed_entries.map(|entries| (0, entries, 0, 0, ()));
    let authority = BTreeMap::from([("Receipts", [1])]);
    let fields = rmp_serde::to_vec(&(by, receipt, authority, (), ())).unwrap();
    let command = GroupCommand::Claim(rmp_serde::from_slice(&fields).unwrap()).encoded().into();
    let (session, request) = (SessionId(0), RequestId(0));
    Some(kv::envelope(NOON, Body::InSession { session, request, low: request, command }))
}

// Goal: replicas compare no results that still await their receipt. A majority with a careless
// release would otherwise mark the leader as diverged, whose results count.
#[test]
fn digest_waits_for_the_receipt() {
    let mut leader = Leader::new();
    leader.step(apply(3, vec![claim_with_receipts(None, None)]));
    leader.step(apply(4, vec![Some(put("b"))]));
    assert!(leader.server.replica().is_unconfirmed());
    leader.step(Input::DigestTimer);
    leader.step(Input::DigestTimer);
    assert_eq!(leader.digested_at, []);

    leader.step(apply(5, vec![claim_with_receipts(None, Some(1))]));
    assert_eq!(leader.digested_at, [Index(5)]);
}

// Goal: a second receipt for a round, as from a new leader that lags, says nothing about the next one.
#[test]
fn receipt_counts_only_for_its_round() {
    let mut leader = Leader::new();
    let receipt = || claim_with_receipts(None, Some(1));
    leader.step(apply(3, vec![claim_with_receipts(None, None), Some(put("b")), receipt()]));
    assert!(!leader.server.replica().is_unconfirmed());
    leader.step(apply(6, vec![Some(put("c")), receipt()]));
    assert!(leader.server.replica().is_unconfirmed());
}

const PREVIOUS_BUILD: Build = Build([1; 32]);
const NEW_BUILD: Build = Build([2; 32]);

/// Returns a node of a group without a leader, in which the previous build has asked for receipts.
/// It has not caught up yet.
fn leaderless_node(number: u64, build: Build) -> Leader {
    let mut config = Config::new(id(number), GroupId(1), Duration::from_secs(1));
    config.is_leaderless = true;
    config.entropy = Some(Entropy([7; 32]));
    config.builds = Some(Builds { own: build, replayed: Replayed::From(Vec::new()) });
    let replica = Box::new(bug::replica(Replica::<Store>::new(GroupId(1))));
    let server = Server::new(config, replica, &mut Vec::new());
    let mut node = Leader { server, view: View::with_present(&[1, 2, 3]), ..Leader::new() };
    let raise = kv::entry("raise", NOON, kv::raise(Versions::known(1)));
    node.step(apply(1, vec![Some(raise), claim_with_receipts(Some(PREVIOUS_BUILD), None)]));
    node
}

fn route_to(number: u64) -> Input<(), ()> {
    Input::Protocol(vec![ProtocolOutput::Route { leader: Some(id(number)) }])
}

/// Returns what a node reports after it has caught up. If its disk fills up then, its protocol
/// sends calls to node 2.
fn reported_release(number: u64, build: Build, is_disk_full: bool) -> Box<Release> {
    let mut node = leaderless_node(number, build);
    node.step(route_to(number));
    if is_disk_full {
        node.step(route_to(2));
    }
    Box::new(node.sent_release.expect("a node reports that it has caught up"))
}

/// Returns whether node 2 writes the receipt for a command, when the nodes 1 and 3 report this.
fn writes_receipt(build: Build, [first, third]: [Box<Release>; 2]) -> bool {
    let mut node = leaderless_node(2, build);
    node.step(Input::PeerRelease(id(1), first));
    node.step(Input::PeerRelease(id(3), third));
    node.step(route_to(2));
    // If the node has made a claim by now, that may have ended the need for receipts.
    let next = node.server.replica().applied().next().0;
    node.step(apply(next, vec![claim_with_receipts(Some(PREVIOUS_BUILD), None), Some(put("b"))]));
    !node.server.replica().is_unconfirmed()
}

// Goal: without a leader, commands do not wait for the receipts of a node that takes no commands.
#[test]
fn node_with_a_full_disk_writes_no_receipts() {
    let peer = |number, is_full| reported_release(number, PREVIOUS_BUILD, is_full);
    assert!(!writes_receipt(PREVIOUS_BUILD, [peer(1, false), peer(3, false)]));
    assert!(writes_receipt(PREVIOUS_BUILD, [peer(1, true), peer(3, false)]));
}

// Goal: a new build takes the receipts over from a node that takes no commands, but only if a
// majority serves. A careless release would otherwise stop most of the group.
#[test]
fn previous_build_writes_receipts_unless_a_majority_serves_without_it() {
    let previous = |number, is_full| reported_release(number, PREVIOUS_BUILD, is_full);
    let updated = || reported_release(3, NEW_BUILD, false);
    assert!(!writes_receipt(NEW_BUILD, [previous(1, false), updated()]));
    assert!(writes_receipt(NEW_BUILD, [previous(1, true), updated()]));
    assert!(!writes_receipt(NEW_BUILD, [previous(1, true), previous(3, true)]));
}

fn piece(after: u64, bytes: Bytes, is_last: bool) -> Option<Bytes> {
    let step = RepairStep::Piece { after, bytes, is_last };
    Some(kv::entry(format!("after {after}"), NOON, GroupCommand::Repair(step).encoded()))
}

fn encoded_state(leader: &Leader) -> Bytes {
    let (state, _) = Inspection(leader.server.replica()).replacement(&[String::new()], 0).unwrap();
    state
}

// Goal: states that were read before a command do not replace those after it.
#[test]
fn repair_never_undoes_a_command() {
    let mut leader = Leader::new();
    let state = encoded_state(&leader);
    leader.step(apply(3, vec![Some(put("b")), piece(2, state, true)]));
    assert_eq!(leader.get(), value("b"));
}

// Goal: a snapshot between two pieces of a repair has the first one.
#[test]
fn repair_goes_on_after_a_snapshot() {
    let mut leader = Leader::new();
    let mut state = encoded_state(&leader);
    leader.step(apply(3, vec![Some(put("b")), piece(3, state.split_to(5), false)]));
    let mut saved = Vec::new();
    leader.server.replica().save(&mut saved).unwrap();
    let restored = Replica::<Store>::restore(GroupId(1), &mut &*saved).unwrap();
    leader.begin_restore();
    leader.step(Input::Restored(Ok(Box::new(restored))));
    leader.step(apply(5, vec![piece(4, state, true)]));
    assert_eq!(leader.get(), value("a"));
}

// Goal: a hold delays commands but no queries, and ends by itself.
#[test]
fn abandoned_hold_ends() {
    let mut leader = Leader::new();
    leader.server.hold_for_repair(Some(Time::ZERO));
    assert_eq!((leader.put("b"), leader.step(Input::Tick)), (vec![], vec![]));
    assert_eq!(leader.get(), value("a"));
    let later = Now { time: Time::ZERO + Duration::from_secs(2), node: &leader.view };
    leader.server.step(later, Input::Tick, &mut Vec::new());
    assert_eq!(leader.step(Input::Flush), value("a"));
    assert_eq!(leader.get(), value("b"));
}

// Goal: a repair that no replica could read stays out of the log.
#[test]
fn unreadable_repair_is_refused() {
    for after in [2, 3] {
        let mut leader = Leader::new();
        let answers = leader.request(Request::Propose(piece(after, "junk".into(), true).unwrap()));
        assert!(matches!(answers[..], [Err(Failure::Rejected(_))]), "{answers:?}");
        assert_eq!(leader.server.replica().applied(), Index(2));
    }
}

// Goal: the first commands of a group that is founded beside release 0.1.4 wait for its raise. Before
// that, an idempotency key would count for all states of a family.
#[test]
fn new_group_with_older_peers_is_raised_before_its_first_command() {
    let mut config = Config::new(id(1), GroupId(1), Duration::from_secs(1));
    config.entropy = Some(Entropy([7; 32]));
    let replica = Box::new(Replica::<Store>::new(GroupId(1)));
    let mut server = Server::<(), ()>::new(config, replica, &mut Vec::new());
    let view = View::default();
    let older = Release::of::<Store>(Program::of::<Store>());
    let older = Box::new(older.with_framework(Versions::FLOOR.framework));
    let raise = kv::entry("raise", NOON, kv::raise(older.versions()));
    let body = |entry: &Bytes| Envelope::decode_all(entry.clone()).unwrap().body;
    let mut submits_put = |inputs: Vec<Input<(), ()>>| {
        let mut effects = Vec::new();
        for input in inputs.into_iter().chain([Input::Work { commands: usize::MAX }, Input::Flush])
        {
            server.step(Now { time: Time::ZERO, node: &view }, input, &mut effects);
        }
        effects.iter().any(|effect| match effect {
            Effect::Protocol(ProtocolInput::Submit(all)) => {
                all.iter().any(|submission| body(&submission.command) == body(&put("a")))
            }
            _ => false,
        })
    };

    submits_put(vec![
        Input::PeerRelease(id(2), older.clone()),
        Input::PeerRelease(id(3), older.clone()),
        Input::Protocol(vec![ProtocolOutput::Route { leader: Some(id(1)) }]),
    ]);
    let request = Attempted { attempt: Attempt(1), request: Request::Propose(put("a")) };
    assert!(!submits_put(vec![Input::Request((), request)]));
    assert!(submits_put(vec![apply(1, vec![Some(raise)])]));
}
