//! The scopes of idempotency keys, also while a cluster is updated.

use bytes::Bytes;
use consensus_core::{
    STATE_KEY_BYTES_MAX, WallTime,
    pbft::Digest,
    replica::{Body, KEY_LIFETIME, Rejection, Reply},
    transaction::{Answer, KeyHome, TransactionId, TransactionKey},
};

use super::{
    harness::{Command, Group, ID, NOON, encode, query},
    homes::{begin, commit_with_key, key},
};
use crate::kv;

/// The framework version of the release in which the calls chose the home.
const FORMER: u32 = 3;

fn claim(digest: u128) -> TransactionKey {
    TransactionKey::claim(b"order", digest)
}

/// Runs an attempt as a node of the former release does.
fn pay_as_before(former: &mut Group, id: u128) -> Answer {
    let id = TransactionId(id);
    let key = key("order", 5);
    match begin(former, id, &key) {
        Answer::Done => commit_with_key(former, id, &key),
        answer => answer,
    }
}

/// Runs an attempt as a node of this release does.
fn pay(own: &mut Group, former: &mut Group, id: u128) -> Answer {
    let answer = begin(own, TransactionId(id), &claim(5));
    let checked = match KeyHome::of(&answer) {
        None => return answer,
        Some(KeyHome::Former) => return pay_as_before(former, id),
        Some(KeyHome::OwnAfterFormer) => begin(former, TransactionId(id), &key("order", 5)),
        Some(KeyHome::Own) => Answer::Done,
    };
    if checked == Answer::Done {
        commit_with_key(own, TransactionId(id), &claim(5))
    } else {
        checked
    }
}

fn is_repeat(answer: &Answer) -> bool {
    matches!(answer, Answer::Repeated { .. })
}

// Goal: a key is free for other calls until an attempt commits, and the earlier attempt is fenced.
#[test]
fn key_of_an_aborted_transaction_is_free() {
    let mut own = Group::new(1);
    let later = TransactionId(8);
    assert_eq!(KeyHome::of(&begin(&mut own, ID, &claim(5))), Some(KeyHome::Own));
    own.restore();
    assert_eq!(KeyHome::of(&begin(&mut own, later, &claim(6))), Some(KeyHome::Own));
    assert_eq!(commit_with_key(&mut own, ID, &claim(5)), Answer::KeyReused);
    assert!(matches!(commit_with_key(&mut own, later, &claim(6)), Answer::Accepted { .. }));
    assert_eq!(begin(&mut own, ID, &claim(5)), Answer::KeyReused);
    assert!(is_repeat(&begin(&mut own, ID, &TransactionKey::claim(b"\"order\"", 6))));
}

// Goal: what this release commits during an update, both releases find, also after the raise. Other
// calls are refused, although they would have another former home.
#[test]
fn key_stays_at_the_home_where_it_began() {
    let [mut own, mut former] = [1, 2].map(|id| Group::of_framework(id, FORMER));
    assert!(matches!(pay(&mut own, &mut former, 1), Answer::Accepted { .. }));
    assert!(is_repeat(&pay_as_before(&mut former, 2)));
    assert_eq!(begin(&mut own, ID, &claim(6)), Answer::KeyReused);
    own.raise();
    former.raise();
    assert_eq!(begin(&mut own, ID, &claim(6)), Answer::KeyReused);
    assert!(is_repeat(&pay(&mut own, &mut former, 3)));
    assert_eq!((own.balances(), former.balances()), (vec![100, 0], vec![40, 0]));
}

// Goal: what the former release has committed, this one finds, before and after the raise. A day
// later, attempts go to the key's own group only.
#[test]
fn former_homes_are_checked_for_a_day() {
    let [mut own, mut former] = [1, 2].map(|id| Group::of_framework(id, FORMER));
    assert!(matches!(pay_as_before(&mut former, 1), Answer::Accepted { .. }));
    assert!(is_repeat(&pay(&mut own.clone(), &mut former, 2)));
    own.raise();
    own.restore();
    own.now = NOON + KEY_LIFETIME;
    assert!(is_repeat(&pay(&mut own, &mut former, 3)));
    own.now = WallTime(own.now.0 + 1);
    assert_eq!(KeyHome::of(&begin(&mut own, ID, &claim(5))), Some(KeyHome::Own));
}

/// Adds to an account under the key `k`, with the digest that PBFT or a client makes.
fn credit(group: &mut Group, account: &str, amount: u64, is_pbft: bool) -> Reply {
    let command = encode(account, Command::Credit { amount });
    let digest = match is_pbft {
        true => u128::from_le_bytes(
            *Digest::of("command", &[&command]).as_bytes().first_chunk().unwrap(),
        ),
        false => twox_hash::XxHash3_128::oneshot(&command),
    };
    let entry = kv::envelope(group.now, Body::Keyed { key: Bytes::from("k"), digest, command });
    kv::apply(&mut group.replica, entry).unwrap()
}

// Goal: the key of a command counts for the state that is called, under every protocol. A key from
// before the raise still answers its repeats.
#[test]
fn key_of_a_command_counts_for_its_state() {
    for (framework, is_pbft) in [(FORMER, false), (FORMER + 1, false), (FORMER + 1, true)] {
        let mut group = Group::of_framework(1, framework);
        let first = credit(&mut group, "a", 1, is_pbft);
        group.raise();
        group.restore();
        assert_eq!(credit(&mut group, "a", 1, is_pbft), first);
        assert_eq!(credit(&mut group, "a", 1, !is_pbft), first, "after a restore");
        assert_eq!(credit(&mut group, "a", 2, is_pbft), Err(Rejection::KeyReused));
        let other = credit(&mut group, "b", 1, is_pbft);
        assert_eq!(other.is_ok(), framework > FORMER);
        assert_eq!(group.balances(), [101, u64::from(other.is_ok())]);
    }
}

// Goal: no state gets a key beyond the limit, but one that has such a key stays reachable.
#[test]
fn long_key_is_refused_unless_it_is_stored() {
    let mut group = Group::new(1);
    let [longest, longer] = [0, 1].map(|more| "k".repeat(STATE_KEY_BYTES_MAX + more));
    let is_accepted = |group: &Group, key: &str| {
        let command = group.replica.check_command(&encode(key, Command::Credit { amount: 1 }));
        assert_eq!(group.replica.query(&query(key)).is_ok(), command.is_ok());
        command.is_ok()
    };
    assert!(is_accepted(&group, &longest) && !is_accepted(&group, &longer));
    group.command(&longer, Command::Credit { amount: 1 }).unwrap();
    assert!(is_accepted(&group, &longer));
}
