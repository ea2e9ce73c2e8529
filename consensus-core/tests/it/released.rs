//! Tests that this build writes and reads the same bytes as the first release, on the wire and on
//! disks.
//!
//! That release wrote `tests/released/encodings.txt`. The file must never be written again. An
//! encoding that is added later is only read by builds that know it, and has no line there.

use std::{collections::BTreeMap, fmt::Debug, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Change, GroupId, Index, Members, Membership, ReadLevel, RoleId, SubmitError, Token,
    TransferError, WallTime,
    client::{Admin, Answered, Attempt, Attempted, ClusterInfo, Failure, Request, Response},
    codec::{Decode, Encode},
    colocated_roles::{Addressed, Entry as Record},
    journal::{Config, Disk, Journal, JournalId, MemoryDisk},
    multi_paxos,
    paxos::Round,
    raft::{self, AppendResult, Entry, Message, Payload, SnapshotResult, Term},
    replica::{Body, Envelope, Rejection, Replica, RequestId, SessionId},
    snapshot::{Cut, SnapshotId},
};

use crate::{
    kv::{self, Command, Kv},
    runner::id,
};

const GROUP: GroupId = GroupId(7);
const INDEX: Index = Index(1_000);
const TERM: Term = Term(9);

fn membership() -> Membership {
    let members = Members::new([id(1), id(2), id(3)]).expect("there are members");
    Membership::from(members).with_contact(id(2), "127.0.0.1:4802").with_witness(id(3))
}

/// The encodings by name. Each one must read back as the value that was written.
#[derive(Default)]
struct Encodings(BTreeMap<String, Bytes>);

impl Encodings {
    fn add<T: Encode + Decode + Debug + PartialEq>(&mut self, name: &str, value: &T) {
        let bytes = Bytes::from(value.encoded());
        assert_eq!(T::decode_all(bytes.clone()).as_ref(), Ok(value), "{name}");
        assert!(self.0.insert(name.to_owned(), bytes).is_none(), "{name} is there twice");
    }
}

fn of_raft(all: &mut Encodings) {
    let term = TERM;
    let command = Bytes::from_static(b"command");
    let last_index = INDEX;
    let last_term = Term(8);
    let commit = Index(990);
    let entries: Vec<Entry> = [
        Payload::NoOp,
        Payload::Command(command.clone()),
        Payload::Stripped,
        Payload::Membership(membership()),
    ]
    .into_iter()
    .map(|payload| Entry { term, payload })
    .collect();
    let snapshot = SnapshotId { index: INDEX, term: 8, digest: 77 };
    let conflict = AppendResult::Conflict { refused: INDEX, hint: Index(900), hint_term: Term(3) };
    let stored = SnapshotResult::Stored { snapshot, next: 2 };
    let promise = Some(Duration::from_millis(250));
    let messages = [
        ("pre-vote", Message::PreVote { term, last_index, last_term }),
        ("pre-vote reply", Message::PreVoteReply { term, granted: true }),
        ("vote", Message::Vote { term, last_index, last_term, transfer: true }),
        ("vote reply", Message::VoteReply { term, granted: false }),
        (
            "append",
            Message::Append {
                term,
                prev_index: last_index,
                prev_term: last_term,
                entries: entries.clone(),
                commit,
            },
        ),
        ("matched", Message::AppendReply { term, result: AppendResult::Matched(INDEX) }),
        ("conflict", Message::AppendReply { term, result: conflict }),
        ("heartbeat", Message::Heartbeat { term, commit, round: 5 }),
        (
            "heartbeat reply",
            Message::HeartbeatReply { term, round: 5, priority: Some(100), promise: None },
        ),
        ("promise", Message::HeartbeatReply { term, round: 5, priority: None, promise }),
        ("read index", Message::ReadIndex { term, id: 6, lease: false }),
        ("lease read", Message::ReadIndex { term, id: 6, lease: true }),
        ("read index reply", Message::ReadIndexReply { term, id: 6, index: INDEX }),
        ("timeout now", Message::TimeoutNow { term, last_index, last_term }),
        ("install snapshot", Message::InstallSnapshot { term, snapshot, part: 1, bytes: command }),
        ("snapshot stored", Message::SnapshotReply { term, result: stored }),
        (
            "snapshot wanted",
            Message::SnapshotReply { term, result: SnapshotResult::Wanted { index: INDEX } },
        ),
        ("rest", Message::Rest { term, commit }),
        ("rest reply", Message::RestReply { term, commit }),
    ];
    for (name, message) in messages {
        all.add(&format!("raft message: {name}"), &message);
    }
    let cut = Cut { index: INDEX, term: 8, membership: membership() };
    let records = [
        ("vote", raft::Record::Vote { term, voted_for: Some(id(2)) }),
        ("append", raft::Record::Append { after: INDEX, entries }),
        ("snapshot", raft::Record::Snapshot { cut, replaces: true }),
    ];
    for (name, record) in records {
        all.add(&format!("raft record: {name}"), &record);
    }
}

fn of_multi_paxos(all: &mut Encodings) {
    use multi_paxos::{ACCEPTOR, Ballot, LEARNER, Message, PROPOSER, Record as Of, Value, Vote};
    let ballot = Ballot { era: Index(4), round: Round(3), node: id(2) };
    let value = Value::Command(Bytes::from_static(b"command"));
    let values = || vec![Value::NoOp, value.clone(), Value::Membership(membership())].into();
    let first = INDEX;
    let chosen = Index(990);
    let vote = Vote { slot: INDEX, ballot, value: value.clone() };
    let messages: [(&str, RoleId, Message); 8] = [
        ("canvass", ACCEPTOR, Message::Canvass { ballot }),
        ("prepare", ACCEPTOR, Message::Prepare { ballot, first, transfer: Some(ballot) }),
        ("accept", ACCEPTOR, Message::Accept { ballot, first, values: values(), chosen }),
        ("heartbeat", ACCEPTOR, Message::Heartbeat { ballot, round: 5, chosen }),
        (
            "promise",
            PROPOSER,
            Message::Promise {
                ballot,
                first,
                votes: vec![vote],
                upto: INDEX,
                last: INDEX,
                base: Index(9),
            },
        ),
        ("nack", PROPOSER, Message::Nack { ballot, promised: ballot }),
        ("accepted", PROPOSER, Message::Accepted { ballot, first, last: Index(1_002) }),
        ("take over", PROPOSER, Message::TakeOver { ballot }),
    ];
    for (name, seat, message) in messages {
        all.add(&format!("multi-paxos message: {name}"), &Addressed { seat, message });
    }
    let cut = Cut { index: INDEX, term: 8, membership: membership() };
    let records = [
        ("round", PROPOSER, Of::Round(Round(3))),
        ("promised", ACCEPTOR, Of::Promised(ballot)),
        ("accepted", ACCEPTOR, Of::Accepted { ballot, first, values: values(), chosen }),
        ("snapshot", LEARNER, Of::Snapshot(cut)),
    ];
    for (name, seat, record) in records {
        let record = Record { seat, token: Token(12), record };
        all.add(&format!("multi-paxos record: {name}"), &record);
    }
}

fn of_clients(all: &mut Encodings) {
    let at = WallTime(1_700_000_000_000);
    let command = Bytes::from_static(b"command");
    let session = SessionId(4);
    let request = RequestId(9);
    let low = RequestId(7);
    let key = Bytes::from_static(b"order-17");
    let envelopes = [
        ("open", Body::Open),
        ("session", Body::InSession { session, request, low, command: command.clone() }),
        ("key", Body::Keyed { key, digest: u128::MAX / 3, command: command.clone() }),
    ];
    for (name, body) in envelopes {
        all.add(&format!("envelope: {name}"), &Envelope { at, body });
    }
    let query = |level| Request::Query { query: command.clone(), level };
    let requests = [
        ("propose", Request::Propose(command.clone())),
        ("linearizable", query(ReadLevel::Linearizable)),
        ("lease", query(ReadLevel::Lease)),
        ("stale", query(ReadLevel::Stale { max_lag: Duration::from_secs(1) })),
        ("after", query(ReadLevel::After { index: INDEX })),
        ("transfer", Request::Admin(Admin::Transfer { to: Some(id(2)) })),
        ("change", Request::Admin(Admin::Change(Change::Remove { node: id(2) }))),
    ];
    for (name, request) in requests {
        let attempted = Attempted { attempt: Attempt(33), request };
        all.add(&format!("request: {name}"), &attempted);
    }
    let refused = |error: SubmitError| Err(Failure::Refused(error));
    let responses = [
        ("reply", Ok(Answered { reply: command.clone(), index: None })),
        ("reply at", Ok(Answered { reply: command, index: Some(INDEX) })),
        ("not leader", refused(SubmitError::NotLeader { leader: Some(id(2)) })),
        ("no state", refused(SubmitError::NoState { leader: None })),
        ("busy", refused(SubmitError::Busy { limit: 8 })),
        ("storage full", refused(SubmitError::StorageFull)),
        ("leadership lost", refused(SubmitError::LeadershipLost)),
        ("transferring", refused(SubmitError::Transferring { to: id(2) })),
        ("no follower", refused(TransferError::NoFollower.into())),
        ("too stale", refused(SubmitError::TooStale { age: Some(Duration::from_secs(3)) })),
        ("no leases", refused(SubmitError::NoLeases)),
        ("panicked", Err(Failure::Rejected(Rejection::Panicked))),
        ("malformed", Err(Failure::Rejected(Rejection::Malformed))),
        ("key reused", Err(Failure::Rejected(Rejection::KeyReused))),
    ];
    for (name, result) in responses {
        all.add(&format!("response: {name}"), &Response { attempt: Attempt(33), result });
    }
    let members = [(id(1), "127.0.0.1:4801".to_owned())].into();
    all.add("whereabouts", &ClusterInfo { leader: Some(id(1)), members });
}

/// Returns a replica that has applied an entry of each kind.
fn replica() -> Replica<Kv> {
    let mut replica = Replica::<Kv>::new(GROUP);
    let at = WallTime(1_700_000_000_000);
    let add = |by| kv::encode(&Command::Add { key: "a".into(), by });
    let request = |request, command| Body::InSession {
        session: SessionId(1),
        request: RequestId(request),
        low: RequestId(1),
        command,
    };
    let entries = [
        kv::envelope(at, Body::Open),
        kv::envelope(at, request(1, add(5))),
        kv::envelope(at, request(2, kv::encode(&Command::Panic { key: "b".into() }))),
        kv::keyed("order-17", at, &Command::Put { key: "c".into(), value: 7 }),
    ];
    for entry in entries {
        kv::apply(&mut replica, entry);
    }
    replica
}

/// Returns the contents of a journal's disk, without the zeros at the end.
fn journal() -> Bytes {
    let config = Config::builder().segment_bytes(8 << 10).build().expect("it is valid");
    let opened = Journal::open(MemoryDisk::new(), JournalId(7), config);
    let (mut journal, _) = opened.expect("an empty disk is a journal");
    for (token, record) in [b"one", b"two"].into_iter().enumerate() {
        journal.append(GROUP, Token(token as u64 + 1), record).expect("it takes records");
        journal.commit().expect("memory does not fail");
    }
    let mut disk = journal.into_disk();
    let files = disk.list().expect("memory does not fail");
    let bytes = disk.read(&files[0]).expect("memory does not fail");
    let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    bytes.slice(..end)
}

fn encodings() -> BTreeMap<String, Bytes> {
    let mut all = Encodings::default();
    of_raft(&mut all);
    of_multi_paxos(&mut all);
    of_clients(&mut all);
    let mut saved = Vec::new();
    replica().save(&mut saved).expect("memory does not fail");
    all.0.insert("replica".to_owned(), saved.into());
    all.0.insert("journal".to_owned(), journal());
    all.0
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

// Goal: nodes of two releases can communicate, and this build reads the data of the first release.
// Method: this build must write the same bytes as that release, and read them back.
#[test]
fn encodings_are_those_of_the_first_release() {
    let released = include_str!("../released/encodings.txt").lines();
    let released: BTreeMap<&str, &str> =
        released.filter_map(|line| line.split_once(" = ")).collect();
    let encodings = encodings();
    assert!(released.keys().eq(encodings.keys()), "each has its line");
    for (name, bytes) in encodings {
        assert_eq!(hex(&bytes), released[name.as_str()], "{name}");
    }
}
