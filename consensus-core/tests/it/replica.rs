//! Tests of replicas: each command is applied once, with the same result on all replicas.

use bytes::Bytes;
use consensus_core::{
    Decided, GroupId, Index, Ticket, WallTime,
    codec::Encode,
    replica::{
        Body, GroupCommand, KEY_LIFETIME, Rejection, Replica, Reply, RequestId, RestoreError,
        SESSION_LIFETIME, SESSION_WINDOW, SessionId,
    },
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use crate::{
    bug,
    kv::{self, Answer, Command, Kv, Query},
};

const GROUP: GroupId = GroupId(3);
const NOON: WallTime = WallTime(43_200_000);

/// A replica that applies entries one after another.
struct Log {
    replica: Replica<Kv>,
    /// The ticket of the next entries, if this replica received their requests.
    ticket: Option<Ticket>,
}

impl Log {
    fn new() -> Self {
        Self { replica: bug::replica(Replica::new(GROUP)), ticket: None }
    }

    fn apply(&mut self, envelope: Bytes) -> Reply {
        let index = self.replica.applied().next();
        let decided = Decided { index, command: Some(envelope), ticket: self.ticket };
        self.replica.apply(&decided).expect("a command has a reply")
    }

    /// Applies an entry. If it cannot be read, the group passes over it.
    fn apply_or_pass(&mut self, envelope: &Bytes) -> Reply {
        let index = self.replica.applied().next();
        let decided = Decided { index, command: Some(envelope.clone()), ticket: self.ticket };
        if let Some(reply) = self.replica.apply(&decided) {
            return reply;
        }
        let command = GroupCommand::PassOver { index }.encoded().into();
        let body = Body::Keyed { key: Bytes::new(), digest: 0, command };
        let passes = kv::envelope(NOON, body);
        let later = Decided { index: index.next(), command: Some(passes), ticket: None };
        assert!(self.replica.look_ahead(&later), "the replica goes on");
        self.replica.apply(&decided).expect("what is passed over has a reply")
    }

    fn open(&mut self, at: WallTime) -> SessionId {
        let reply = self.apply(kv::envelope(at, Body::Open)).expect("a session opens");
        SessionId(u64::from_le_bytes(reply.as_ref().try_into().expect("eight bytes")))
    }

    fn in_session(
        &mut self,
        at: WallTime,
        session: SessionId,
        request: u64,
        low: u64,
        command: &Command,
    ) -> Reply {
        let request = RequestId(request);
        let low = RequestId(low);
        let command = kv::encode(command);
        self.apply(kv::envelope(at, Body::InSession { session, request, low, command }))
    }

    fn keyed(&mut self, at: WallTime, key: &str, command: &Command) -> Reply {
        self.apply(kv::keyed(key, at, command))
    }

    /// Returns another replica, restored from a snapshot of this one.
    fn restored(&self) -> Self {
        let mut saved = Vec::new();
        self.replica.save(&mut saved).expect("memory does not fail");
        let restored = Replica::restore(GROUP, &mut saved.as_slice()).expect("it was just saved");
        Self { replica: bug::replica(restored), ticket: self.ticket }
    }

    fn value(&self, key: &str) -> Option<u64> {
        self.replica.machine().values.get(key).copied()
    }
}

fn add(by: u64) -> Command {
    Command::Add { key: "a".into(), by }
}

// Goal: entries without a command are skipped, and count as applied.
#[test]
fn entry_without_command_has_no_reply() {
    let mut log = Log::new();
    let decided = Decided { index: Index(1), command: None, ticket: None };
    assert_eq!(log.replica.apply(&decided), None);
    assert_eq!(log.replica.applied(), Index(1));
    // A session's id is the index of its entry, so no two sessions have the same id.
    assert_eq!(log.open(NOON), SessionId(2));
}

// Goal: a request in a session is applied once. Its repetitions get the same reply, in whatever
// order requests arrive (SES-P01).
#[test]
pub(crate) fn request_of_a_session_applies_once() {
    let mut log = Log::new();
    let session = log.open(NOON);
    let second = log.in_session(NOON, session, 2, 1, &add(10));
    let first = log.in_session(NOON, session, 1, 1, &add(1));
    assert_eq!((kv::number(&second.clone().unwrap()), log.value("a")), (Some(10), Some(11)));
    assert_eq!(log.in_session(NOON, session, 2, 1, &add(10)), second);
    assert_eq!(log.in_session(NOON, session, 1, 1, &add(1)), first);
    assert_eq!(log.value("a"), Some(11));
}

// Goal: the reply to a request is kept until the client acknowledges this very request (SES-P01).
#[test]
fn reply_is_kept_until_it_is_acknowledged() {
    let mut log = Log::new();
    let session = log.open(NOON);
    log.in_session(NOON, session, 1, 1, &add(1)).unwrap();
    let second = log.in_session(NOON, session, 2, 1, &add(10));
    log.in_session(NOON, session, 3, 2, &add(100)).unwrap();
    assert_eq!(log.in_session(NOON, session, 2, 2, &add(10)), second);
    assert_eq!(log.value("a"), Some(111));
}

// Goal: it does not matter which replica received a request. After a change of the leader, all
// replicas know which requests were executed (SES-P01).
#[test]
fn sessions_do_not_depend_on_the_receiving_replica() {
    let mut logs = [Log::new(), Log::new()];
    for taker in [0, 1] {
        for (at, log) in logs.iter_mut().enumerate() {
            log.ticket = (at == taker).then_some(Ticket(1));
            let session = if taker == 0 { log.open(NOON) } else { SessionId(1) };
            let reply = log.in_session(NOON, session, 1, 1, &add(1));
            assert_eq!(kv::number(&reply.unwrap()), Some(1));
        }
    }
    let [left, right] = logs;
    assert_eq!(left.replica.machine(), right.replica.machine());
}

// Goal: a request that cannot be applied exactly once is not applied at all. Each case has its own
// error (SES-P03).
#[test]
fn refused_requests_change_nothing() {
    let mut log = Log::new();
    let session = log.open(NOON);
    log.in_session(NOON, session, 1, 1, &add(1)).unwrap();
    let reused = log.in_session(NOON, session, 1, 1, &add(2));
    assert_eq!(reused, Err(Rejection::RequestReused));
    let unknown = log.in_session(NOON, SessionId(99), 1, 1, &add(2));
    assert_eq!(unknown, Err(Rejection::UnknownSession));
    let beyond = log.in_session(NOON, session, SESSION_WINDOW + 1, 1, &add(2));
    assert_eq!(beyond, Err(Rejection::SessionWindow));
    log.in_session(NOON, session, 2, 2, &add(1)).unwrap();
    let answered = log.in_session(NOON, session, 1, 1, &add(1));
    assert_eq!(answered, Err(Rejection::AlreadyAnswered));
    assert_eq!(log.value("a"), Some(2));
}

// Goal: a session expires a day after its last request, by the time in the log. After that its
// requests are refused.
#[test]
fn session_expires_by_the_time_in_the_log() {
    let mut log = Log::new();
    let day = SESSION_LIFETIME.as_millis() as u64;
    let session = log.open(NOON);
    let next_noon = WallTime(NOON.0 + day);
    log.in_session(next_noon, session, 1, 1, &add(1)).unwrap();
    let much_later = WallTime(next_noon.0 + day + 1);
    let refused = log.in_session(much_later, session, 1, 1, &add(1));
    assert_eq!(refused, Err(Rejection::UnknownSession));
    // A slow clock does not restore the session, and the repeated request is not applied again.
    let refused = log.in_session(NOON, session, 1, 1, &add(1));
    assert_eq!(refused, Err(Rejection::UnknownSession));
    assert_eq!(log.value("a"), Some(1));
}

// Goal: a key belongs to one command for a day. Repetitions of the command get its reply, and
// another command under the same key is refused.
#[test]
pub(crate) fn key_is_valid_for_one_command() {
    let mut log = Log::new();
    let first = log.keyed(NOON, "k", &add(1));
    assert_eq!(kv::number(&first.clone().unwrap()), Some(1));
    assert_eq!(log.keyed(NOON, "k", &add(1)), first);
    assert_eq!(log.keyed(NOON, "k", &add(2)), Err(Rejection::KeyReused));
    assert_eq!(log.value("a"), Some(1));
    let later = WallTime(NOON.0 + KEY_LIFETIME.as_millis() as u64 + 1);
    assert_eq!(kv::number(&log.keyed(later, "k", &add(2)).unwrap()), Some(3));
}

// Goal: if a command panics, that is its outcome on every replica. Its changes up to the panic
// stay, it is not applied again, and later commands are not affected.
#[test]
fn panic_is_the_result_of_the_command() {
    let mut logs = [Log::new(), Log::new()];
    for log in &mut logs {
        let session = log.open(NOON);
        let panic = Command::Panic { key: "a".into() };
        assert_eq!(log.in_session(NOON, session, 1, 1, &panic), Err(Rejection::Panicked));
        assert_eq!(log.in_session(NOON, session, 1, 1, &panic), Err(Rejection::Panicked));
        let reply = log.in_session(NOON, session, 2, 1, &add(1));
        assert_eq!(kv::number(&reply.unwrap()), Some(2));
    }
    let [left, right] = logs;
    assert_eq!(left.replica.machine(), right.replica.machine());
    assert_eq!(left.replica.machine().history, ["a", "a"]);
}

// Goal: the time in the log never goes back, even if the clocks that stamp the commands do.
#[test]
fn time_never_goes_back() {
    let mut log = Log::new();
    let stamp = |key: &str| Command::Stamp { key: key.into() };
    for (key, at, seen) in [("a", 5_000, 5_000), ("b", 3_000, 5_000), ("c", 6_000, 6_000)] {
        log.keyed(WallTime(at), key, &stamp(key)).unwrap();
        assert_eq!(log.value(key), Some(seen));
    }
}

// Goal: a command draws the same random numbers on every replica, but not the same as earlier
// commands.
#[test]
fn random_numbers_are_the_same_on_every_replica() {
    let mut logs = [Log::new(), Log::new()];
    for log in &mut logs {
        for key in ["a", "b"] {
            log.keyed(NOON, key, &Command::Draw { key: key.into() }).unwrap();
        }
    }
    let [left, right] = logs;
    assert_eq!(left.replica.machine(), right.replica.machine());
    assert_ne!(left.value("a"), left.value("b"));
    let other = Replica::<Kv>::new(GroupId(4));
    let mut other = Log { replica: other, ticket: None };
    other.keyed(NOON, "a", &Command::Draw { key: "a".into() }).unwrap();
    assert_ne!(other.value("a"), left.value("a"), "groups draw differently");
}

// Goal: a query sees all applied commands, and changes nothing. A query that panics or cannot be
// decoded gets an error.
#[test]
fn query_sees_what_is_applied() {
    let mut log = Log::new();
    log.keyed(NOON, "k", &add(4)).unwrap();
    let get = kv::encode(&Query::Get { key: "a".into() });
    let answer = log.replica.query(&get).unwrap();
    assert_eq!(rmp_serde::from_slice::<Answer>(&answer).unwrap(), Answer::Value(Some(4)));
    assert_eq!(log.replica.query(&kv::encode(&Query::Panic)), Err(Rejection::Panicked));
    assert_eq!(log.replica.query(b"\xc1"), Err(Rejection::Malformed));
    assert_eq!(log.replica.applied(), Index(1));
}

// Goal: whatever is decided, all replicas give the same replies and have the same state, and none
// panics.
// Method: seeded envelopes, many of them repetitions, with small numbers so that they conflict.
// Some are invalid bytes, which the group passes over.
#[test]
fn replicas_agree_on_anything() {
    for seed in 0..40 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |bound: u64| rng.next_u64() % bound;
        let (mut left, mut right) = (Log::new(), Log::new());
        for _ in 0..300 {
            let at = WallTime(below(4) * SESSION_LIFETIME.as_millis() as u64 / 2);
            let key = format!("k{}", below(4));
            let command = match below(4) {
                0 => Command::Draw { key: key.clone() },
                1 => Command::Stamp { key: key.clone() },
                2 => Command::Panic { key: key.clone() },
                _ => Command::Add { key: key.clone(), by: below(2) },
            };
            let envelope = match below(6) {
                0 => kv::envelope(at, Body::Open),
                1 => (0..below(40)).map(|_| below(256) as u8).collect(),
                2 => kv::keyed(&key, at, &command),
                _ => {
                    let session = SessionId(below(30));
                    let request = RequestId(below(8));
                    let low = RequestId(below(8));
                    let command = kv::encode(&command);
                    kv::envelope(at, Body::InSession { session, request, low, command })
                }
            };
            assert_eq!(left.apply_or_pass(&envelope), right.apply_or_pass(&envelope));
            assert_eq!(left.replica.machine(), right.replica.machine());
        }
    }
}

// Goal: a snapshot contains which requests were executed, and which were acknowledged (SES-P02).
// Method: the restored replica receives requests that were executed before.
#[test]
pub(crate) fn snapshot_contains_the_sessions() {
    let mut log = Log::new();
    let session = log.open(NOON);
    log.in_session(NOON, session, 1, 1, &add(1)).unwrap();
    let second = log.in_session(NOON, session, 2, 2, &add(10));
    let mut restored = log.restored();
    assert_eq!(restored.in_session(NOON, session, 2, 2, &add(10)), second);
    let first = restored.in_session(NOON, session, 1, 1, &add(1));
    assert_eq!(first, Err(Rejection::AlreadyAnswered));
    assert_eq!((restored.value("a"), restored.replica.applied()), (Some(11), Index(5)));
}

// Goal: after a snapshot, a key still belongs to its command, and expires at the same time
// (SES-P02).
#[test]
fn snapshot_contains_the_keys() {
    let mut log = Log::new();
    let reply = log.keyed(NOON, "k", &add(1));
    let mut restored = log.restored();
    assert_eq!(restored.keyed(NOON, "k", &add(1)), reply);
    assert_eq!(restored.keyed(NOON, "k", &add(2)), Err(Rejection::KeyReused));
    let later = WallTime(NOON.0 + KEY_LIFETIME.as_millis() as u64 + 1);
    restored.keyed(later, "k", &add(2)).unwrap();
    assert_eq!(restored.value("a"), Some(3));
}

// Goal: a replica that was restored from a snapshot behaves like the original. Snapshots of the
// same state are equal on all replicas.
// Method: two replicas apply the same entries. One of them is restored half-way.
#[test]
fn restored_replica_behaves_like_the_original() {
    let (mut left, mut right) = (Log::new(), Log::new());
    for log in [&mut left, &mut right] {
        let session = log.open(NOON);
        log.in_session(NOON, session, 1, 1, &Command::Panic { key: "a".into() }).ok();
        log.keyed(NOON, "k", &add(1)).unwrap();
    }
    let mut right = right.restored();
    for log in [&mut left, &mut right] {
        log.keyed(NOON, "l", &add(7)).unwrap();
    }
    let saved = |log: &Log| {
        let mut saved = Vec::new();
        log.replica.save(&mut saved).map(|()| saved).expect("memory does not fail")
    };
    assert_eq!(saved(&left), saved(&right));
}

// Goal: an incomplete snapshot is refused without a panic. A snapshot of another group is refused
// with its own error.
#[test]
fn damaged_snapshot_is_refused() {
    let mut log = Log::new();
    let session = log.open(NOON);
    log.in_session(NOON, session, 1, 1, &add(1)).unwrap();
    let mut saved = Vec::new();
    log.replica.save(&mut saved).expect("memory does not fail");
    for length in 0..saved.len() {
        let cut = Replica::<Kv>::restore(GROUP, &mut &saved[..length]);
        assert!(cut.is_err(), "{length} bytes are not enough");
    }
    let other = Replica::<Kv>::restore(GroupId(4), &mut saved.as_slice());
    assert!(matches!(other, Err(RestoreError::OtherGroup)));
}
