//! Zab.

use std::hash::DefaultHasher;

use consensus_core::{
    Effect, Effects, Index, Input, LogProtocol, Process, Time, Token,
    sim::StoreWorkload,
    snapshot::Cut,
    zab::{Message, Notification, Standing, Zab},
};
use test_each_file::test_each_path;

use crate::{
    host::{self, ListHost, ListProtocol},
    random,
    runner::{self},
};

impl ListProtocol for Zab {
    fn hash_state(&self, out: &mut DefaultHasher) {
        self.fingerprint(out);
    }
}

test_each_path! {
    in "./consensus-core/tests/scripts/zab" as scripts => runner::run::<ListHost<Zab>>
}

// Goal: each rule has a script that fails without it.
#[test]
fn scripts_find_bugs() {
    host::find_bugs::<Zab>("zab");
}

// Goal: the invariants hold, and histories are linearizable.
#[test]
fn clusters_survive_all_faults() {
    random::simulate::<Zab, _>(&StoreWorkload);
}

// Goal: no message of a peer ends the process.
#[test]
fn damaged_messages_cause_no_panic() {
    random::damage_messages::<Zab>();
}

// Goal: a history beyond 2^32 entries wins against a shorter one (ZAB-P11).
#[test]
fn counters_do_not_wrap() {
    let vote = |index| {
        let config = host::config(1, 3, None);
        let mut out = Effects::default();
        let cut = Cut { index: Index(index), term: 1, membership: config.membership.clone() };
        let records = Vec::from_iter((1..).map(Token).zip(Zab::first_records(&cut)));
        let mut process =
            Zab::recover(Zab::configure(&config).unwrap(), Time::ZERO, records).unwrap();
        process.step(Time::ZERO, Input::Tick, &mut out);
        let Effect::Send { message: Message::Notification(sent), .. } = out.as_slice()[0] else {
            panic!("{out:?}")
        };
        let Notification { standing: Standing::Looking(vote), .. } = sent else {
            panic!("{sent:?}")
        };
        vote
    };
    assert!(vote(1 << 32) > vote((1 << 32) - 1));
}
