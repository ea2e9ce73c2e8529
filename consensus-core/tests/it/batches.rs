//! Tests of batches: each command has the result that it would have in an entry of its own.

use bytes::Bytes;
use consensus_core::{
    GroupId, Outcome, StateMachine, SubmitError, Time, WallTime,
    client::{Answered, Ask, CallError, Client, ClientEffect, Failure, Request, RetryTimes, Terms},
    replica::{
        BATCH_COMMAND_BYTES_MAX, BATCH_COMMANDS_MAX, Batch, BatchReplies, Body, Envelope,
        REPLY_BYTES_MAX, Rejection, Replica, SESSION_WINDOW, Versions,
    },
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

/// The first version of the framework with batches.
const BATCHES_FROM: u32 = 3;

use crate::{
    bug,
    driver::{DEADLINE, PAUSE, RETRY_AFTER},
    keys::Pages,
    kv::{self, Command, Kv, apply},
    runner::id,
};

const NOON: WallTime = WallTime(43_200_000);

fn add(by: u64) -> Bytes {
    kv::encode(&Command::Add { key: "sum".to_owned(), by })
}

/// Returns an entry with a key that no earlier entry of the replica has.
fn entry(replica: &Replica<impl StateMachine>, command: Bytes) -> Bytes {
    kv::entry(replica.applied(), NOON, command)
}

fn replica<S: StateMachine>(framework: u32) -> Replica<S> {
    let mut replica = bug::replica(Replica::new(GroupId(3)));
    let mut to = Versions::FIRST;
    to.framework = framework;
    let raise = entry(&replica, kv::raise(to));
    assert!(matches!(apply(&mut replica, raise), Some(Ok(_))));
    replica
}

/// A client whose callers are numbers, and the only replica of its group.
struct Group {
    client: Client<u64>,
    replica: Replica<Kv>,
    now: Time,
    results: Vec<(u64, Result<Option<u64>, CallError>)>,
    /// The number of commands in each request so far, except for the one that opens the session.
    requests: Vec<usize>,
}

impl Group {
    fn new() -> Self {
        let mut client = Client::new(RetryTimes { retry_after: RETRY_AFTER, pause: PAUSE });
        client.route(Some(id(1)));
        let results = Vec::new();
        let requests = Vec::new();
        Self { client, replica: replica(BATCHES_FROM), now: Time::ZERO, results, requests }
    }

    /// Calls the commands at the same time. Their callers are numbered from 0.
    fn call(&mut self, commands: impl IntoIterator<Item = Bytes>) {
        for (caller, command) in (0..).zip(commands) {
            let started =
                self.client.call_in_batch(command, caller, Terms::new(NOON, self.now + DEADLINE));
            started.expect("there is room");
        }
    }

    /// Serves requests until none is left. `network` may change or lose the answer to a command.
    fn serve(
        &mut self,
        mut network: impl FnMut(Result<Answered, Failure>) -> Option<Result<Answered, Failure>>,
    ) {
        let mut effects = Vec::new();
        self.client.tick(self.now, &mut effects);
        loop {
            self.client.flush(self.now, NOON, &mut effects);
            if effects.is_empty() {
                return;
            }
            for effect in std::mem::take(&mut effects) {
                match effect {
                    ClientEffect::Request { attempt, request: Request::Propose(entry), .. } => {
                        let opens = Envelope::of_entry(entry.clone()).unwrap().body == Body::Open;
                        let commands = Batch::in_entry(&entry).map_or(1, Iterator::count);
                        self.requests.extend((!opens).then_some(commands));
                        let result = self.propose(entry);
                        if let Some(result) = if opens { Some(result) } else { network(result) } {
                            self.client.answered(self.now, attempt, result, &mut effects);
                        }
                    }
                    ClientEffect::Request { request, .. } => panic!("{request:?} was not called"),
                    ClientEffect::Finish { caller, result, .. } => {
                        self.results.push((caller, result.map(|answer| kv::number(&answer.reply))));
                    }
                }
            }
        }
    }

    fn propose(&mut self, entry: Bytes) -> Result<Answered, Failure> {
        self.replica.check(&entry).map_err(|_| Failure::Rejected(Rejection::Malformed))?;
        let reply = apply(&mut self.replica, entry).expect("a checked entry is applied");
        reply.map(Answered::from).map_err(Failure::Rejected)
    }

    fn additions(&self) -> usize {
        self.replica.machine().history.len()
    }
}

// Goal: commands share requests within the limits, keep their order, and get their own results.
#[test]
fn each_caller_gets_its_own_result() {
    let mut group = Group::new();
    let panics = kv::encode(&Command::Panic { key: "panic".to_owned() });
    let long = kv::encode(&Command::Put { key: "k".repeat(BATCH_COMMAND_BYTES_MAX), value: 1 });
    group.call(
        [add(1), panics, add(2), long].into_iter().chain(vec![add(1); BATCH_COMMANDS_MAX + 1]),
    );
    group.serve(Some);
    assert_eq!(group.requests, [3, 1, BATCH_COMMANDS_MAX, 1]);
    let first = [Ok(Some(1)), Err(CallError::Rejected(Rejection::Panicked)), Ok(Some(3)), Ok(None)];
    let sums = (4..).take(BATCH_COMMANDS_MAX + 1).map(|sum| Ok(Some(sum)));
    assert_eq!(group.results, (0..).zip(first.into_iter().chain(sums)).collect::<Vec<_>>());
    assert!(group.client.is_idle());
}

// Goal: a command keeps its own deadline.
#[test]
fn commands_with_other_deadlines_share_no_request() {
    let mut group = Group::new();
    group.call([add(1), add(1)]);
    group.now = group.now + PAUSE;
    group.call([add(1), add(1), add(1)]);
    group.serve(Some);
    assert_eq!(group.requests, [2, 3]);
}

// Goal: a batch whose answer was lost is applied once, and its callers get the first replies.
#[test]
fn repeated_batch_applies_once() {
    let mut group = Group::new();
    group.call([add(1), add(2)]);
    group.serve(|_| None);
    group.now = group.now + RETRY_AFTER;
    group.serve(Some);
    assert_eq!((&group.requests[..], group.additions()), (&[2, 2][..], 2));
    assert_eq!(group.results, [(0, Ok(Some(1))), (1, Ok(Some(3)))]);
}

// Goal: if a batch may have been applied, none of its commands is sent under a new number.
// Method: the answer is lost until the deadline, or cannot be read.
#[test]
fn batch_with_unknown_outcome_is_not_split() {
    for answer in [None, Some(&b""[..]), Some(b"\x02\x07")] {
        let mut group = Group::new();
        group.call([add(1), add(2)]);
        group.serve(|_| answer.map(|reply| Ok(Bytes::from_static(reply).into())));
        group.now = group.now + DEADLINE;
        group.serve(Some);
        let outcomes =
            group.results.iter().map(|(_, result)| result.as_ref().err().map(CallError::outcome));
        assert_eq!(outcomes.collect::<Vec<_>>(), [Some(Outcome::Unknown); 2]);
        assert_eq!(group.additions(), 2);
    }
}

// Goal: a command that the leader refuses does not make the others of its batch fail.
#[test]
fn refused_batch_is_sent_one_by_one() {
    let mut group = Group::new();
    group.call([add(1), Bytes::from_static(b"\xc0"), add(2)]);
    group.serve(Some);
    let malformed = Err(CallError::Rejected(Rejection::Malformed));
    assert_eq!(group.results, [(0, Ok(Some(1))), (1, malformed), (2, Ok(Some(3)))]);

    let mut group = Group::new();
    group.call([add(1), add(2)]);
    group.serve(|_| Some(Err(Failure::Refused(SubmitError::Forbidden))));
    assert_eq!(group.requests, [2, 1, 1]);
}

// Goal: if replicas end a batch early, exactly the remaining commands are sent again.
#[test]
fn rest_of_a_batch_is_sent_one_by_one() {
    let mut group = Group::new();
    group.call([add(1), add(10), add(100)]);
    let mut early_end = Some(Bytes::from_static(b"\x01\x00\x01\x00\x00\x00\x01"));
    group.serve(|result| Some(early_end.take().map_or(result, |reply| Ok(reply.into()))));
    assert_eq!(group.requests, [3, 1, 1]);
    assert_eq!(group.results, [(0, Ok(Some(1))), (1, Ok(Some(121))), (2, Ok(Some(221)))]);
}

// Goal: a batch ends once its replies are long, and the commands after that change nothing.
#[test]
fn batch_ends_after_long_replies() {
    let mut replica = replica::<Pages>(BATCHES_FROM);
    let batch =
        entry(&replica, Batch::encode(&[200_000_usize; 4].map(|length| kv::encode(&length))));
    let reply = apply(&mut replica, batch).unwrap().unwrap();
    assert_eq!((BatchReplies::new(&reply).count(), replica.machine().written), (2, 2));
}

// Goal: a reply that is too long leaves nothing in the batch's reply but its rejection.
#[test]
fn too_long_reply_does_not_affect_the_others() {
    let mut replica = replica::<Pages>(BATCHES_FROM);
    let batch =
        entry(&replica, Batch::encode(&[1, REPLY_BYTES_MAX, 2].map(|length| kv::encode(&length))));
    let reply = apply(&mut replica, batch).unwrap().unwrap();
    let expected = [Ok(&b"\xa1x"[..]), Err(Rejection::ReplyTooLarge), Ok(b"\xa2xx")];
    assert_eq!(BatchReplies::new(&reply).collect::<Vec<_>>(), expected);
}

// Goal: each command counts for the limit of calls, and each caller is told when the client ends.
#[test]
fn callers_of_batches_are_counted() {
    let mut group = Group::new();
    let limit = SESSION_WINDOW as usize / 2;
    group.call(vec![add(1); limit]);
    let busy = Err((CallError::Busy { limit }, 0));
    assert_eq!(group.client.call_in_batch(add(1), 0, Terms::new(NOON, group.now)), busy);
    assert_eq!(
        group.client.call(Ask::Command(add(1)), 0, Terms::new(NOON, group.now)).map(drop),
        busy
    );
    group.serve(Some);
    group.call(vec![add(1); limit]);
    assert!(!group.client.is_quiet());
    assert!(group.client.drain().eq(0..limit as u64));
    group.call(vec![add(1); limit]);
}

// Goal: before the group is raised, a batch is what it is for the previous release: unreadable.
#[test]
fn batch_needs_all_members() {
    let mut replica = replica::<Kv>(BATCHES_FROM - 1);
    let batch = entry(&replica, Batch::encode(&[add(1), add(2)]));
    assert!(replica.check(&batch).is_err());
    assert_eq!(apply(&mut replica, batch), None);
    assert!(replica.stopped().is_some());
}

// Goal: two commands never draw the same random numbers because they were called together.
#[test]
fn command_that_reads_its_index_has_its_own_entry() {
    let mut group = Group::new();
    group.call(["a", "b"].map(|key| kv::encode(&Command::Draw { key: key.to_owned() })));
    group.serve(Some);
    let values = &group.replica.machine().values;
    assert_ne!(values["a"], values["b"]);
}

// Goal: a damaged batch is applied whole or not at all, and only if the leader would accept it.
// Method: changes batches at random, and compares with a replica that gets the commands one by one.
#[test]
fn batch_equals_its_commands() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut accepted = 0;
    let mut below = |limit: usize| random.next_u32() as usize % limit;
    for _ in 0..5_000 {
        let commands: Vec<Bytes> = (0..below(5)).map(|_| add(1 << below(40))).collect();
        let mut batch = Batch::encode(&commands).to_vec();
        for _ in 0..below(3) {
            let at = 2 + below(batch.len() - 2);
            match below(3) {
                0 => batch.resize(at + 2, 0xc0),
                _ => batch[at] ^= 1 << below(8),
            }
        }
        let mut together = replica::<Kv>(BATCHES_FROM);
        let mut alone = replica::<Kv>(BATCHES_FROM);
        let whole = entry(&together, batch.clone().into());
        let is_accepted = together.check(&whole).is_ok();
        let reply = apply(&mut together, whole);
        assert_eq!(reply.is_some(), is_accepted, "{batch:x?}");
        if let Some(reply) = reply {
            let replies = Batch::in_command(&batch).unwrap().map(|command| {
                let single = entry(&alone, Bytes::copy_from_slice(command));
                apply(&mut alone, single).unwrap()
            });
            let reply = reply.unwrap();
            assert!(
                BatchReplies::new(&reply)
                    .map(|result| result.map(Bytes::copy_from_slice))
                    .eq(replies)
            );
            accepted += 1;
        }
        assert_eq!(together.machine(), alone.machine());
    }
    assert!((1_500..4_000).contains(&accepted), "{accepted}");
}
