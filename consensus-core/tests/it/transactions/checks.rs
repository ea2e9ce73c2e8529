//! What a group accepts as part of a transaction, and what it refuses or ignores.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{
    Cx, ForKey, GroupId, Interface, Keyed, Members, Membership, Operation, StateMachine,
    codec::{Decode, Encode},
    releases::{Release, Releases},
    replica::{GroupCommand, KEY_LIFETIME, Program, Rejection, Replica, Versions},
    transaction::{Answer, Call, LockQueue, TransactionCommand, TransactionKey, TransactionQuery},
};
use serde::{Deserialize, Deserializer, Serialize};

use super::harness::{self, Account, Command, Group, ID, NOON, commit, deposit, query};
use crate::{kv, runner::id};

fn entry(command: TransactionCommand) -> Bytes {
    kv::entry("k", NOON, GroupCommand::Transaction(command).encoded())
}

fn prepare(calls: Vec<Call>) -> TransactionCommand {
    harness::prepare(ID, calls, false)
}

// Goal: a leader accepts only calls that can be part of a transaction, and queries of limited
// depth.
#[test]
fn calls_are_checked_before_they_are_in_the_log() {
    let group = Group::new(1);
    let check = |calls| group.replica.check(&entry(prepare(calls)));
    assert_eq!(check(vec![deposit("a", 1), Call::Query(query("a"))]), Ok(None));
    let credit = kv::encode(&ForKey("a".to_owned(), Command::Credit { amount: 1 }));
    assert!(check(vec![Call::Command(credit)]).is_err_and(|error| error.contains("\"Credit\"")));
    let deep = Bytes::from([vec![0x91; 100_000], vec![0]].concat());
    assert!(check(vec![Call::Query(deep.clone())]).is_err());
    let read = TransactionQuery::Read(vec![deep]);
    assert_eq!(group.ask(&read), Err(Rejection::Malformed));
}

// Goal: a group whose members may not know transactions ignores their entries, as those members do.
#[test]
fn transactions_need_the_groups_version() {
    let mut replica = Replica::<Keyed<Account>>::new(GroupId(1));
    let entry = entry(prepare(vec![deposit("a", 1)]));
    assert!(replica.check(&entry).is_err());
    assert_eq!(kv::apply(&mut replica, entry), Some(Err(Rejection::Malformed)));
    assert!(replica.has_finished_all() && !replica.has_locks());
}

// Goal: a command that a member does not know is refused also as part of a transaction.
#[test]
fn call_unknown_to_a_member_is_refused() {
    let group = Group::new(1);
    let mut releases = Releases::new(Release::of::<Account>(Program::of::<Account>()), u32::MAX);
    let former = Program::former(1, &["Deposit"]);
    releases.hear(id(2), Release::of::<Account>(former));
    let members = || Membership::from(Members::new([1, 2].map(id)).expect("there are some"));
    let accepts = |calls| {
        let command = GroupCommand::Transaction(prepare(calls)).encoded();
        releases.accept(&group.replica, members, &command).is_ok()
    };
    assert!(!accepts(vec![Call::Query(query("a")), deposit("a", 1)]));
    assert!(accepts(vec![Call::Query(query("a")), harness::withdraw("a", 1)]));
}

/// A state without transactions. One of its commands panics when it is read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Plain(u64);

#[derive(Debug, Serialize)]
struct Number(u64);

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let number = u64::deserialize(input)?;
        if number == 13 {
            std::panic::resume_unwind(Box::new("a command that panics when it is read"));
        }
        Ok(Self(number))
    }
}

#[derive(Debug, Serialize, Deserialize)]
enum Change {
    Set(Number),
}

impl StateMachine for Plain {
    type Command = Change;
    type Reply = ();
    type Query = ();
    type Answer = u64;

    const INTERFACE: Interface =
        Interface { commands: &[Operation { name: "Set", arguments: &[], doc: "" }], queries: &[] };

    fn apply(&mut self, _: &mut Cx, Change::Set(Number(number)): Change) {
        self.0 = number;
    }

    fn answer(&self, (): ()) -> u64 {
        self.0
    }

    /// Entries of the framework have no name.
    fn is_transactional(command: &str) -> bool {
        command.is_empty()
    }
}

fn raised() -> Replica<Plain> {
    let mut replica = Replica::new(GroupId(1));
    kv::apply_command(&mut replica, NOON, kv::raise(Versions::known(1))).expect("it is raised");
    replica
}

// Goal: an entry of the framework cannot be part of a transaction, even if the state machine
// accepts commands without a name.
#[test]
fn transactions_are_not_nested() {
    let nested = GroupCommand::Transaction(prepare(vec![])).encoded().into();
    assert!(raised().check(&entry(prepare(vec![Call::Command(nested)]))).is_err());
}

// Goal: a transaction notices that a state has changed that it has read, although the state has no
// commands for transactions.
#[test]
fn changes_are_found_in_any_state() {
    let mut replica = raised();
    let since = replica.applied();
    let query = TransactionQuery::IsUnchanged { since, queries: vec![kv::encode(&())] };
    let is_unchanged = |replica: &Replica<Plain>| {
        let answer = replica.query(&query.to_request()).expect("it is answered");
        Answer::decode_all(answer) == Ok(Answer::IsUnchanged(true))
    };
    assert!(is_unchanged(&replica));
    kv::apply_command(&mut replica, NOON, kv::encode(&Change::Set(Number(1)))).expect("it is set");
    assert!(!is_unchanged(&replica));
}

// Goal: a call that panics while it is read refuses the transaction on every replica, and harms
// neither the leader nor the replicas.
#[test]
fn call_that_panics_while_it_is_read_refuses() {
    let mut replica = raised();
    let calls = vec![Call::Command(kv::encode(&Change::Set(Number(13))))];
    let command = commit(ID, calls, vec![]);
    let submission = consensus_core::Submission {
        ticket: consensus_core::Ticket(1),
        command: entry(prepare(command.calls().to_vec())),
    };
    LockQueue::default().admit(&replica, None, submission, consensus_core::Time::ZERO);
    let reply = kv::apply_command(&mut replica, NOON, GroupCommand::Transaction(command).encoded());
    let failed = Answer::Failed { call: 0, rejection: Rejection::Panicked };
    assert_eq!(Answer::decode_all(reply.expect("it is answered")), Ok(failed));
}

// Goal: idempotency keys of transactions count towards the limit of keys.
#[test]
fn new_key_of_a_transaction_needs_room() {
    let group = Group::new(1);
    let begin = |key: &'static str| {
        let key = TransactionKey { key: Bytes::from_static(key.as_bytes()), digest: 0 };
        entry(TransactionCommand::Begin { id: ID, key })
    };
    // The entries of this group have used the keys "1" and "2".
    assert!(group.replica.lacks_room_for_key(&begin("new"), 2));
    assert!(!group.replica.lacks_room_for_key(&begin("1"), 2));
    assert!(!group.replica.lacks_room_for_key(&begin("new"), 3));
    let later = NOON + KEY_LIFETIME + Duration::from_millis(1);
    let later = consensus_core::replica::Envelope::no_later_than(begin("new"), later);
    assert!(group.replica.lacks_room_for_key(&later, 2));
}

// Goal: two groups of states are equal if all states are, whichever was used last. Any number of
// states is restored from a snapshot.
#[test]
fn keyed_states_are_compared_by_their_content() {
    let mut group = Group::new(1);
    for account in 0..20 {
        group.command(&account.to_string(), Command::Credit { amount: 1 }).expect("it is free");
    }
    let before = group.replica.machine().clone();
    group.restore();
    assert!(*group.replica.machine() == before);
    group.command("b", Command::Credit { amount: 1 }).expect("it is free");
    assert!(*group.replica.machine() != before);
}
