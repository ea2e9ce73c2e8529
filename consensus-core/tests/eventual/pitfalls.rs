//! One script for each known mistake. `docs/internals/pitfalls.md` explains the codes.

use std::time::Duration;

use consensus_core::{
    Outcome,
    codec::{Decode, Encode},
    eventual::{Action, Failure, Input, JournalRecord, Level, Machine, Message, Request},
    sim::Random,
};

use crate::cluster::{Cart, Cluster, Command::*, command, id, request};

const DAY: Duration = Duration::from_secs(86_400);

// Goal: a write that reaches too few replicas is unknown, and appears (QRP-P01). A hint is no
// replica (QRP-P02). A dead replica does not delay a quorum (QRP-P03).
#[test]
fn levels_count_disks() {
    let mut cluster = Cluster::new();
    cluster.isolated = [1].into();
    cluster.call(2, request(command(Put(1)), Level::Quorum)).unwrap();
    assert_eq!(cluster.elapsed, Duration::ZERO);
    let failure = cluster.call(2, request(command(Put(2)), Level::All)).unwrap_err();
    assert_eq!(failure, Failure::TooFewStored { stored: 2, needed: 3 });
    assert_eq!(failure.outcome(), Outcome::Unknown);
    let failure = cluster.call(1, request(command(Put(3)), Level::Quorum)).unwrap_err();
    assert_eq!(failure, Failure::TooFewStored { stored: 1, needed: 2 });
    cluster.heal();
    assert_eq!(cluster.items(3), [1, 2, 3]);
}

// Goal: a quorum read sees a quorum write that its node has missed, also after all have restarted
// (ABD-P04). The repair does not bring back what a later write has replaced (ABD-P05, EVC-P09).
#[test]
fn reads_merge_and_repair() {
    let mut cluster = Cluster::new();
    cluster.write(1, Note(1));
    cluster.isolated = [3].into();
    cluster.call(1, request(command(Note(2)), Level::Quorum)).unwrap();
    for node in 1..=3 {
        cluster.start(node, Machine::of::<Cart>());
    }
    assert_eq!(cluster.read(3, Level::One).note.get(), Some(&1));
    cluster.isolated = [1].into();
    assert_eq!(cluster.read(2, Level::Quorum).note.get(), Some(&2));
    assert_eq!(cluster.elapsed, Duration::ZERO, "only the read can have repaired node 3");
    assert_eq!(cluster.read(3, Level::One).note.get(), Some(&2));
}

// Goal: a delete removes what its node has seen, and a replica that missed it brings nothing back
// (ABD-P07, EVC-P04). A concurrent change survives.
#[test]
fn deletes_remove_what_was_seen() {
    let mut cluster = Cluster::new();
    cluster.write(1, Put(1));
    cluster.write(3, Visit(10));
    cluster.isolated = [3].into();
    cluster.call(1, request(Action::Delete, Level::Quorum)).unwrap();
    cluster.write(3, Put(2));
    cluster.write(3, Visit(5));
    cluster.elapsed += 30 * DAY;
    cluster.heal();
    assert_eq!((cluster.items(3), cluster.read(1, Level::One).visits.value()), (vec![2], 5));
}

// Goal: an insert wins over a concurrent removal, and an element can come back (EVC-P05).
#[test]
fn inserts_win() {
    let mut cluster = Cluster::new();
    for change in [Put(1), Take(1), Put(1)] {
        _ = cluster.write(1, change);
    }
    cluster.isolated = [2].into();
    cluster.write(2, Put(1));
    cluster.run(5);
    cluster.write(1, Take(1));
    cluster.heal();
    assert_eq!(cluster.items(1), [1]);
}

// Goal: a clock that is a day ahead is named, moves no other clock, and does not make a value
// permanent (EVC-P02, CLK-P07). Writes of the same millisecond have one winner (EVC-P03).
#[test]
fn wrong_clocks_do_not_pin_a_value() {
    let mut cluster = Cluster::new();
    cluster.isolated = [1].into();
    cluster.write(1, Note(1));
    cluster.write(2, Note(2));
    cluster.heal();
    assert_eq!(cluster.read(1, Level::One).note, cluster.read(2, Level::One).note);
    cluster.ahead.insert(3, DAY);
    cluster.write(3, Note(3));
    cluster.run(30);
    assert_eq!(cluster.replicas[&1].status().clocks_ahead, [id(3)]);
    assert_eq!(cluster.read(1, Level::One).note.get(), Some(&3));
    cluster.write(1, Note(4));
    assert_eq!(cluster.read(3, Level::One).note.get(), Some(&4));
    // Had node 1 taken the wrong time, its earlier write would win.
    cluster.isolated = [1].into();
    cluster.write(1, Note(5));
    cluster.run(1);
    cluster.write(2, Note(6));
    cluster.heal();
    assert_eq!(cluster.read(1, Level::One).note.get(), Some(&6));
}

// Goal: merges are no changes, so equal replicas write nothing more (CLK-P06). A wall clock that
// goes back neither delays a deadline (CLK-P08) nor, after a restart, a node's stamps (CLK-P09).
#[test]
fn clocks_may_go_back() {
    let mut cluster = Cluster::new();
    cluster.ahead.insert(1, Duration::from_secs(5));
    cluster.write(1, Note(1));
    cluster.heal();
    let written = cluster.disks.clone();
    cluster.run(50);
    assert_eq!(cluster.disks, written);

    cluster.isolated = [1].into();
    cluster.write(1, Note(3));
    cluster.ahead.insert(1, Duration::ZERO);
    cluster.start(1, Machine::of::<Cart>());
    cluster.elapsed += Duration::from_secs(1);
    cluster.write(2, Note(4));
    let failure = cluster.call(1, request(command(Note(5)), Level::All)).unwrap_err();
    assert_eq!(failure.outcome(), Outcome::Unknown);
    cluster.heal();
    assert_eq!(cluster.read(3, Level::One).note.get(), Some(&5));
}

// Goal: a node that suspects all its peers, as after a pause, still reaches its quorum (PHI-P04).
#[test]
fn suspicion_decides_nothing() {
    let mut cluster = Cluster::new();
    cluster.inputs.extend([2, 3].map(|peer| (1, Input::Presence(id(peer), false))));
    cluster.call(1, request(command(Put(1)), Level::Quorum)).unwrap();
    cluster.heal();
}

// Goal: a node that starts from an old disk loses none of its additions (EVC-P06). No hint leads to
// them, so the hash trees must (EVC-P01), also if the values are equal (EVC-P07).
#[test]
fn an_old_disk_does_no_harm() {
    let mut cluster = Cluster::new();
    cluster.write(1, Put(1));
    for (change, visits) in [(Put(1), 0), (Visit(5), 5)] {
        let image = cluster.disks[&1].clone();
        cluster.write(1, change);
        cluster.disks.insert(1, image);
        cluster.start(1, Machine::of::<Cart>());
        assert_ne!(cluster.replicas[&1].status().digest, cluster.replicas[&2].status().digest);
        cluster.heal();
        assert_eq!(cluster.read(1, Level::One).visits.value(), visits);
    }
    cluster.write(1, Visit(2));
    assert_eq!(cluster.read(3, Level::One).visits.value(), 7);
}

// Goal: hints outlive a restart, and one key has one hint however often it is written (EVC-P08).
#[test]
fn hints_are_durable_and_few() {
    let mut cluster = Cluster::new();
    cluster.isolated = [3].into();
    for item in 0..50 {
        _ = cluster.write(1, Put(item));
    }
    cluster.run(20);
    cluster.start(1, Machine::of::<Cart>());
    assert_eq!(cluster.replicas[&1].status().hints.get(&id(3)), Some(&1));
    cluster.heal();
    assert_eq!(cluster.replicas[&1].status().hints.values().sum::<usize>(), 0);
}

// Goal: writes without a context cannot add versions without end (EVC-P10).
#[test]
fn siblings_are_limited() {
    let mut cluster = Cluster::new();
    for draft in 0..256 {
        _ = cluster.write(1, BlindDraft(draft));
    }
    let failure = cluster.call(1, request(command(BlindDraft(0)), Level::One)).unwrap_err();
    assert!(failure.to_string().contains("`drafts` has 256 concurrent values"), "{failure}");
}

// Goal: a command that replaces a field changes nothing, and learns the method to use.
#[test]
fn a_replaced_field_is_refused() {
    let mut cluster = Cluster::new();
    cluster.write(1, Put(1));
    let failure = cluster.call(1, request(command(ReplaceItems), Level::One)).unwrap_err();
    assert!(failure.to_string().contains("`items`") && failure.to_string().contains("`clear(cx)`"));
    assert_eq!((cluster.items(1), cluster.read(1, Level::One).visits.value()), (vec![1], 0));
}

// Goal: a node of an earlier release passes on a field that it does not know.
#[test]
fn unknown_fields_are_passed_on() {
    let mut cluster = Cluster::new();
    cluster.start(2, Machine::of::<Cart<false>>());
    cluster.isolated = [3].into();
    cluster.write(1, Note(1));
    cluster.isolated = [1].into();
    cluster.write(2, Put(1));
    assert_eq!(cluster.read(3, Level::One).note.get(), Some(&1));
}

// Goal: a repeat counts once, on a node that has the first attempt and on one that was cut off. A
// session token makes a node wait for the change. The key is forgotten after a day.
#[test]
fn repeats_count_once() {
    let mut cluster = Cluster::new();
    let keyed = |change| Request {
        idempotency_key: Some("k".into()),
        ..request(command(change), Level::One)
    };
    cluster.isolated = [3].into();
    let first = cluster.call(1, keyed(Visit(5))).unwrap();
    let after = Request { after: Some(first.context), ..request(command(Put(1)), Level::One) };
    assert_eq!(cluster.call(3, after), Err(Failure::Behind));
    for node in 1..=3 {
        _ = cluster.call(node, keyed(Visit(5))).unwrap();
    }
    assert_eq!(cluster.call(2, keyed(Visit(6))), Err(Failure::KeyReused));
    cluster.heal();
    assert_eq!(cluster.read(3, Level::All).visits.value(), 5);
    cluster.elapsed += 2 * DAY;
    cluster.run(600);
    cluster.call(2, keyed(Visit(6))).unwrap();
}

// Goal: one node with a shorter lifetime of keys does not make a repeat count twice.
// Method: a command is repeated after an hour. Node 1, which expires the keys, keeps them a minute.
#[test]
fn longest_key_lifetime_applies() {
    let mut cluster = Cluster::with_rounds();
    cluster.reconfigure = Some(|config| config.key_lifetime = Duration::from_secs(60));
    cluster.start(1, Machine::of::<Cart>());
    let visit = request(command(Visit(5)), Level::All);
    let visit = Request { idempotency_key: Some("k".into()), ..visit };
    cluster.call(2, visit.clone()).unwrap();
    cluster.elapsed += DAY / 24;
    cluster.run(600);
    cluster.call(2, visit).unwrap();
    assert_eq!(cluster.read(3, Level::All).visits.value(), 5);
}

// Goal: no damaged message or journal record makes a replica panic. Method: real
// encodings, cut short and with one byte changed.
#[test]
fn damaged_encodings_are_refused() {
    let mut cluster = Cluster::new();
    let mut random = Random::new(1, 0);
    for change in [Put(1), Visit(2), Note(3), BlindDraft(4)] {
        _ = cluster.write(1, change);
    }
    cluster.heal();
    let mut all = cluster.messages.clone();
    all.extend(cluster.disks[&1].iter().map(|(_, record)| record.encoded()));
    let mut refused = 0;
    for _ in 0..20_000 {
        let mut bytes = random.pick(&all).unwrap().clone();
        let place = random.place(bytes.len());
        bytes[place] = random.any() as u8;
        bytes.truncate(place + 1 + random.place(400));
        let bytes = bytes::Bytes::from(bytes);
        let journal = JournalRecord::decode_all(bytes.clone());
        match Message::decode_all(bytes) {
            Ok(message) => {
                let mut replica = cluster.replicas[&2].clone();
                let input = Input::Receive(id(1), message);
                replica.step(Default::default(), input, &mut Vec::new());
            }
            Err(_) => refused += usize::from(journal.is_err()),
        }
    }
    assert!(refused > 1_000, "{refused}");
}

// Goal: no merge gives a record that is longer than a journal file. The replicas become equal once
// the state was made smaller.
#[test]
fn merged_state_fits_into_the_journal() {
    let longest_record = |cluster: &Cluster| {
        cluster.disks[&1].iter().map(|(_, record)| record.encoded().len()).max().unwrap()
    };
    let mut unlimited = Cluster::new();
    unlimited.write(1, Exchange(1_000, 100));
    let file_bytes = longest_record(&unlimited) * 3 / 2;

    let mut cluster = Cluster::with_journal_files_of(file_bytes);
    cluster.isolated = [1].into();
    cluster.write(1, Exchange(1_000, 100));
    cluster.write(2, Exchange(2_000, 100));
    for key in ["a", "b", "c"] {
        cluster
            .call(2, Request { key: key.into(), ..request(command(Put(1)), Level::One) })
            .unwrap();
    }
    // The restart drops the batches, so that only a pull can bring the other keys.
    cluster.start(2, Machine::of::<Cart>());
    cluster.isolated.clear();
    cluster.run(20);
    assert!(longest_record(&cluster) < file_bytes);
    let status = cluster.replicas[&1].status();
    assert_eq!((status.keys, status.complete_until), (4, None), "no pull counts as complete");
    assert_eq!(status.unmerged_key.as_deref(), Some("alice"));
    cluster.call(1, request(Action::Delete, Level::One)).unwrap();
    cluster.heal();
    assert_eq!(cluster.items(1), Vec::from_iter(2_000..2_100));
}

// Goal: an idempotency key that a wrong clock has dated a year ahead is kept for its lifetime, and
// does not take up room for that year.
#[test]
fn key_from_the_future_expires() {
    let keyed = |change| Request {
        idempotency_key: Some("k".into()),
        ..request(command(change), Level::All)
    };
    let mut cluster = Cluster::new();
    cluster.elapsed += 5 * DAY;
    cluster.ahead.insert(2, 365 * DAY);
    cluster.call(2, keyed(Visit(1))).unwrap();
    cluster.ahead.clear();
    for _ in 0..4 {
        cluster.elapsed += DAY / 5;
        cluster.run(20);
    }
    assert_eq!(cluster.call(2, keyed(Visit(2))), Err(Failure::KeyReused));
    cluster.elapsed += DAY;
    cluster.run(20);
    cluster.call(2, keyed(Visit(2))).unwrap();
}
