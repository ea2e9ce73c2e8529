//! The rules of requests and replies, with clients that lie.

use bytes::Bytes;
use consensus_core::{
    Effect, Index, Input, Read, ReadLevel, Ticket, Time, WallTime,
    client::{Attempt, Attempted},
    codec::Encode,
    pbft::{
        Batch, Control, INSTANCES_MAX, Message, REQUEST_LIFETIME, RemoteClient, Replies, Reply,
        Request, Signed,
    },
    replica::{self, Body, GroupCommand, RequestId, SessionId, Versions},
};

use crate::{
    group::{
        CLIENT, NOW, TIMEOUT, batch, batch_of, command, config, envelope, id, keyed, request,
        request_with, signer, text,
    },
    replica::Replica,
};

fn request_of(client: u64, number: u64, entry: Bytes) -> Request {
    request_with(client, |body| (body.number, body.commands) = (number, vec![entry]))
}

// Goal: a request that would stop the replicas or move their time is refused by the primary and
// the backups alike, and starts no timer (PBFT-P14).
#[test]
fn harmful_commands_are_refused() {
    let session = SessionId(1);
    let last = RequestId(u64::MAX);
    let entries = [
        Bytes::from_static(b"no envelope"),
        keyed(vec![7]),
        keyed(GroupCommand::KeyLifetime(TIMEOUT).encoded()),
        keyed(GroupCommand::Advance { to: WallTime(u64::MAX) }.encoded()),
        keyed(GroupCommand::PassOver { index: Index(1) }.encoded()),
        keyed(GroupCommand::Raise { to: Versions::known(9), fields: Vec::new() }.encoded()),
        envelope(Body::InSession { session, request: last, low: last, command: text("a") }),
        command(&"long".repeat(300_000)),
    ];
    let forged = Request { signature: request(4, "b").signature, ..request(4, "a") };
    for bad in entries.map(|entry| request_of(4, 1, entry)).into_iter().chain([forged]) {
        let mut leading = Replica::new(1);
        let mut backup = Replica::new(2);
        leading.receive(4, Message::Request(bad.clone()));
        assert!(leading.effects.is_empty());
        backup.receive(4, Message::Request(bad.clone()));
        backup.wait(TIMEOUT);
        assert!(!backup.has_suspected());
        backup.propose(&batch_of(bad));
        assert!(!backup.has_voted());
    }
}

// Goal: backups refuse an entry with several commands, although their program could read it.
#[test]
fn commands_share_no_entry() {
    for (command, votes) in [(text("a"), true), (replica::Batch::encode(&[text("a")]), false)] {
        let mut backup = Replica::new(2);
        backup.propose(&batch_of(request_of(4, 1, keyed(command))));
        assert_eq!(backup.has_voted(), votes);
    }
}

// Goal: a client that floods a backup deposes no primary that serves it, and leaves room for other
// clients (PBFT-P15). A primary that serves only that client is suspected.
#[test]
fn flooding_client_drives_no_timer() {
    let mut replica = Replica::new(2);
    for number in 0..2 * INSTANCES_MAX {
        replica
            .input(Input::Control(Control::Request(request(CLIENT, &format!("flood {number}")))));
    }
    for round in 0..6 {
        if round == 4 {
            replica.receive(3, Message::Request(request(3, "ignored")));
        }
        replica.decide(batch_of(request(CLIENT, &format!("served {round}"))));
        replica.wait(TIMEOUT / 2);
        assert_eq!(replica.has_suspected(), round == 5);
    }
}

// Goal: a request is executed once, even after its client was forgotten, and never after it has
// expired. A repeated one starts no timer (PBFT-P17).
#[test]
fn replayed_requests_are_not_executed() {
    let mut replica = Replica::new(2);
    assert_eq!(replica.decide(batch("a")).len(), 1);
    assert_eq!(replica.decide(batch("a")), []);
    replica.receive(1, Message::Request(request(1, "a")));
    replica.wait(TIMEOUT);
    assert!(!replica.has_suspected());
    let later = |instance| {
        request_with(1, |body| (body.client.instance, body.time) = (instance, NOW + TIMEOUT))
    };
    replica.decide(Batch { time: NOW, requests: (0..INSTANCES_MAX as u64).map(later).collect() });
    assert_eq!(replica.decide(batch("a")), []);
    let time = NOW + REQUEST_LIFETIME + TIMEOUT;
    assert_eq!(replica.decide(Batch { time, requests: vec![request(3, "withheld")] }), []);
}

// Goal: a command in the session of another client reaches no session.
#[test]
fn sessions_belong_to_their_clients() {
    let in_session = |session| Body::InSession {
        session: SessionId(session),
        request: RequestId(1),
        low: RequestId(1),
        command: text("a"),
    };
    let mut replica = Replica::new(2);
    replica.decide(batch_of(request_of(3, 1, envelope(Body::Open))));
    for (client, session) in [(4, 0), (3, 1)] {
        assert_eq!(
            replica.decide(batch_of(request_of(client, 2, envelope(in_session(1))))),
            [in_session(session)]
        );
    }
}

// Goal: two commands under one idempotency key differ, although their clients claim one digest.
#[test]
fn key_digests_are_derived() {
    let mut replica = Replica::new(2);
    let [a, again, b] = [(1, "a"), (3, "a"), (4, "b")].map(|(client, name)| {
        let entries = replica.decide(batch_of(request(client, name)));
        let [Body::Keyed { digest, .. }] = entries[..] else { panic!("{entries:?}") };
        digest
    });
    assert!(a == again && a != b);
}

// Goal: the versions are raised once two of four replicas have sent the same command.
#[test]
fn one_replica_raises_no_version() {
    let mut replica = Replica::new(2);
    for (from, number, field, entries) in
        [(4, 1, "lie", 0), (4, 2, "lie", 0), (1, 1, "a", 0), (3, 1, "a", 1)]
    {
        let raise = GroupCommand::Raise { to: Versions::known(1), fields: vec![field.to_owned()] };
        assert_eq!(
            replica.decide(batch_of(request_of(from, number, keyed(raise.encoded())))).len(),
            entries
        );
    }
}

// Goal: a read is answered at the position of a request that was signed after it (PBFT-P16).
#[test]
fn reads_go_through_the_log() {
    let read = |ticket| {
        Input::Control(Control::Read(vec![Read {
            ticket: Ticket(ticket),
            level: ReadLevel::Linearizable,
        }]))
    };
    let mut replica = Replica::new(2);
    replica.input(read(1));
    let Some((Message::Request(own), _)) = replica.sent().pop() else { panic!("no request") };
    replica.input(read(2));
    replica.decide(Batch { time: NOW, requests: vec![request(1, "a"), own] });
    let ready = replica.effects.iter().filter_map(|effect| match effect {
        Effect::ReadReady { ticket, at } => Some((ticket.0, at.0)),
        _ => None,
    });
    assert_eq!(ready.collect::<Vec<_>>(), [(1, 1)]);
}

/// Returns a replica's reply to a request with one operation. It is kept for a repeated request.
fn reply_to(request: &Request, answer: &'static str) -> Reply {
    let mut replies = Replies::default();
    replies.expect(request.clone(), Ticket(5));
    replies.answer(Ticket(5), Ok(Bytes::from(answer).into()));
    replies.find(request.body.digest()).expect("the reply is kept").clone()
}

fn client_with_a_call() -> RemoteClient {
    let mut client = RemoteClient::new(signer(CLIENT), 1);
    let request = consensus_core::client::Request::Propose(command("a"));
    client.push(Attempted { attempt: Attempt(8), request });
    client
}

// Goal: a remote client accepts a reply once two of four replicas have signed it for this request.
#[test]
fn reply_needs_a_correct_replica() {
    let mut client = client_with_a_call();
    let mut answers = Vec::new();
    let sent = client.poll(Time::ZERO, NOW, &mut answers).expect("it is sent").clone();
    let lie = config(4).sign(reply_to(&sent, "wrong"));
    let old = reply_to(&request(CLIENT, "b"), "wrong");
    let right = |from| config(from).sign(reply_to(&sent, "right"));
    for reply in [
        lie.clone(),
        lie.clone(),
        Signed { signer: id(3), ..lie },
        config(1).sign(old.clone()),
        config(2).sign(old),
        right(1),
    ] {
        client.on_reply(&reply, &mut answers);
        assert_eq!(answers, []);
    }
    client.on_reply(&right(2), &mut answers);
    assert_eq!(
        (answers[0].attempt, &answers[0].result),
        (Attempt(8), &Ok(Bytes::from("right").into()))
    );
}

// Goal: if the replies are lost for good, the calls are given back with an unknown outcome.
#[test]
fn unanswered_request_is_given_up() {
    let mut client = client_with_a_call();
    let mut answers = Vec::new();
    let sends = (0..10)
        .filter(|round| client.poll(Time::ZERO + TIMEOUT * *round, NOW, &mut answers).is_some());
    assert_eq!(sends.count(), 4);
    let lost =
        consensus_core::client::Failure::Refused(consensus_core::SubmitError::LeadershipLost);
    assert!(client.is_idle() && answers[0].result == Err(lost));
}
