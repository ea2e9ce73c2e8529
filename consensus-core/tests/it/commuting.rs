//! Entries of different keys that replicas apply in different orders.

use bytes::Bytes;
use consensus_core::{
    Decided, ForKey, GroupId, Keyed, WallTime,
    codec::Encode,
    replica::{
        Body, GroupCommand, Replica, Reply, RequestId, SESSION_LIFETIME, SessionId, Versions,
        marked,
    },
    sim::{Change, Store},
};

use crate::{bug, kv};

fn append(key: &str) -> Bytes {
    let change = Change::Append { key: String::new(), value: "x".into() };
    rmp_serde::to_vec_named(&ForKey(key.to_owned(), change)).unwrap().into()
}

fn apply(replica: &mut Replica<Keyed<Store>>, command: Option<Bytes>) -> Option<Reply> {
    replica.apply(&Decided { index: replica.applied().next(), command, ticket: None })
}

// Goal: replies do not depend on the order of keys. Neither do the sessions and idempotency keys
// after the barrier, and no repeat is executed (EPX-P17).
// Method: each entry comes first once. Some acknowledge others, share a number, or are much later.
#[test]
fn order_of_keys_changes_nothing() {
    let early = WallTime(1);
    let late = WallTime(2 * SESSION_LIFETIME.as_millis() as u64);
    let request = |key, request, low| Body::InSession {
        session: SessionId(1),
        request: RequestId(request),
        low: RequestId(low),
        command: append(key),
    };
    let keyed = |command| Body::Keyed { key: "once".into(), digest: 0, command };
    let entries = [
        (early, request("a", 1, 1)),
        (early, request("b", 2, 2)),
        (early, request("c", 2, 1)),
        (late, keyed(append("d"))),
        (early, keyed(append("e"))),
    ];
    let entries = entries.map(|(at, body)| Some(marked(kv::envelope(at, body), true)));
    let run = |first: usize| {
        let mut replica = bug::replica(Replica::new(GroupId(1)));
        let to = Versions::known(1);
        let command = GroupCommand::Raise { to, fields: Vec::new() }.encoded().into();
        for body in [Body::Open, Body::Keyed { key: "raise".into(), digest: 0, command }] {
            apply(&mut replica, Some(kv::envelope(early, body))).unwrap().unwrap();
        }
        for (count, entry) in entries.iter().cycle().skip(first).take(2 * entries.len()).enumerate()
        {
            let before = replica.applied();
            assert_eq!(apply(&mut replica, entry.clone()), Some(Ok(Bytes::from_static(b"\xa1x"))));
            // A watch runs its query again after each command that is no repeat.
            assert_eq!(replica.is_unchanged(&[], before), count >= entries.len());
        }
        let state = replica.machine().clone();
        apply(&mut replica, None);
        let repeats = entries.clone().map(|entry| apply(&mut replica, entry));
        assert_eq!(replica.machine(), &state);
        (repeats, state, replica.now())
    };
    assert!((1..entries.len()).all(|first| run(first) == run(0)));
}
