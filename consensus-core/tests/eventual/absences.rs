//! What holds while a replica is away for long, and when it returns.

use consensus_core::{
    Time,
    codec::Encode,
    eventual::{Action, Answered, Failure, Level, Machine, Request},
    replica::FRAMEWORK_VERSION,
};

use crate::{
    cluster::{Cart, Cluster, Command::*, command, request},
    rounds::ALL_ROUNDS,
};

fn visit(cluster: &mut Cluster, node: u64, key: u64, by: i64) -> Result<Answered, Failure> {
    let idempotency_key = Some(key.to_string().into());
    cluster.call(node, Request { idempotency_key, ..request(command(Visit(by)), Level::One) })
}

fn visits(cluster: &mut Cluster) -> i64 {
    cluster.heal();
    cluster.read(1, Level::One).visits.value()
}

/// Returns how many bytes node 1 writes for one more change.
fn bytes_of_a_visit(cluster: &mut Cluster) -> usize {
    let before = cluster.disks[&1].len();
    cluster.write(1, Put(0));
    cluster.disks[&1][before..].iter().map(|(_, record)| record.encoded().len()).sum()
}

// Goal: additions under keys count once, although both sides of a cut have run them, and their
// record stays small.
#[test]
fn repeats_count_once_after_a_long_cut() {
    let mut cluster = Cluster::with_rounds();
    cluster.isolated = [3].into();
    for key in 0..300 {
        visit(&mut cluster, 1, key, 1).unwrap();
        visit(&mut cluster, 3, 399 - key, 1).unwrap();
    }
    assert!(bytes_of_a_visit(&mut cluster) < 4_000);
    assert_eq!(visits(&mut cluster), 400);
    cluster.run(ALL_ROUNDS);
    assert!(bytes_of_a_visit(&mut cluster) < 1_000);
    cluster.start(3, Machine::of::<Cart>());
    cluster.run(ALL_ROUNDS);
    assert_eq!(visits(&mut cluster), 400);
}

// Goal: whatever is cut, restarted, repeated and reset, each key counts at most once, and exactly
// once unless a reset may have seen it. The replicas come to rest.
// Method: the key with the number n adds 4^n, so that the total shows how often each one counts.
#[test]
fn repeats_count_once_among_cuts_restarts_and_resets() {
    for seed in 0..60 {
        let mut draws = 0_u64;
        let mut draw = |below: u64| {
            draws += 1;
            twox_hash::XxHash3_64::oneshot_with_seed(seed, &draws.to_le_bytes()) % below
        };
        let mut cluster = Cluster::with_rounds();
        let mut sent = 0_i64;
        let mut certain = 0_i64;
        let mut filler = 100;
        for _ in 0..60 {
            let node = 1 + draw(3);
            match draw(20) {
                0..3 => cluster.isolated = [node].into(),
                3 => cluster.isolated.clear(),
                4 => cluster.start(node, Machine::of::<Cart>()),
                5 | 6 => cluster.run(draw(100) as u32),
                7 if seed % 2 == 0 => {
                    cluster.write(node, ResetVisits);
                    certain = 0;
                }
                // These cancel each other, and make further additions go into runs.
                7..10 if seed % 2 == 1 || certain == 0 => {
                    for by in [1 << 40, -1 << 40].repeat(16) {
                        filler += 1;
                        visit(&mut cluster, node, filler, by).unwrap();
                    }
                }
                _ => {
                    let key = draw(16);
                    visit(&mut cluster, node, key, 1 << (2 * key)).unwrap();
                    certain |= 1 << (2 * key) & !sent;
                    sent |= 1 << (2 * key);
                }
            }
        }
        let found = visits(&mut cluster);
        let keys = found & ((1 << 40) - 1);
        assert_eq!((keys & !sent, certain & !keys), (0, 0), "seed {seed}: {found:b}");
        assert!(seed % 2 == 0 || found == sent, "seed {seed}: {found:b}");
        cluster.run(ALL_ROUNDS / 2);
        assert_eq!(visits(&mut cluster), found, "seed {seed}");
        assert_eq!(cluster.replicas[&1].status().pending_keys, 0, "seed {seed}");
    }
}

// Goal: repeats count once although one side of the cut has missed the raise of the framework.
#[test]
fn repeats_count_once_across_the_raise() {
    let mut cluster = Cluster::new();
    cluster.isolated = [3].into();
    let mut effects = Vec::new();
    cluster.replicas.get_mut(&1).unwrap().raise(FRAMEWORK_VERSION, &mut effects);
    cluster.carry_out(1, effects);
    for (key, node) in (0..100).flat_map(|key| [(key, 1), (key, 3)]) {
        visit(&mut cluster, node, key, 1).unwrap();
    }
    assert_eq!(visits(&mut cluster), 100);
}

// Goal: a repeat survives a reset that has only seen the other attempt, on either side of a cut.
#[test]
fn repeat_survives_a_concurrent_reset() {
    for resets in [1, 3] {
        let mut cluster = Cluster::with_rounds();
        cluster.isolated = [3].into();
        for (key, node) in (0..80).flat_map(|key| [(key, 1), (key, 3)]) {
            visit(&mut cluster, node, key, 1).unwrap();
        }
        cluster.write(resets, ResetVisits);
        assert_eq!(visits(&mut cluster), 80);
    }
}

// Goal: an idempotency key counts for the state that is called.
#[test]
fn key_counts_for_its_state() {
    let mut cluster = Cluster::with_rounds();
    visit(&mut cluster, 1, 7, 1).unwrap();
    assert_eq!(visit(&mut cluster, 2, 7, 2), Err(Failure::KeyReused));
    let other = Request { key: "bob".to_owned(), ..request(command(Visit(2)), Level::One) };
    cluster.call(2, Request { idempotency_key: Some("7".into()), ..other }).unwrap();
    assert_eq!(cluster.replicas[&1].status().keys, 2);
}

// Goal: a removal at a quorum acts on what a quorum has, although the called node was away. Without
// a quorum it does not run.
#[test]
fn removal_acts_on_what_a_quorum_has() {
    for (removal, left) in [(command(Take(1)), vec![2]), (Action::Delete, vec![])] {
        let mut cluster = Cluster::new();
        cluster.isolated = [3].into();
        for item in [1, 2] {
            cluster.call(1, request(command(Put(item)), Level::Quorum)).unwrap();
        }
        let early = cluster.call(3, request(removal.clone(), Level::Quorum));
        assert_eq!(early, Err(Failure::TooFewAnswered { answered: 1, needed: 2 }));
        cluster.isolated.clear();
        cluster.call(3, request(removal, Level::Quorum)).unwrap();
        cluster.heal();
        assert_eq!(cluster.items(1), left);
    }
}

// Goal: a replica says that it is complete, and has caught up, only when it has pulled.
#[test]
fn replica_knows_until_when_it_is_complete() {
    let mut cluster = Cluster::new();
    cluster.run(20);
    cluster.isolated = [3].into();
    cluster.call(1, request(command(Put(1)), Level::Quorum)).unwrap();
    cluster.run(20);
    let written = Some(Time::after_start(cluster.elapsed));
    assert!(cluster.replicas[&3].status().complete_until < written);
    cluster.start(3, Machine::of::<Cart>());
    cluster.run(20);
    let status = cluster.replicas[&3].status();
    assert_eq!((status.is_catching_up, status.complete_until), (true, None));
    cluster.heal();
    let status = cluster.replicas[&3].status();
    assert!(!status.is_catching_up && status.complete_until > written);
}

// Goal: a record that merges have made too large can change, but no writer's part of it grows
// beyond the limit.
#[test]
fn merged_record_does_not_grow_further() {
    let mut cluster = Cluster::new();
    cluster.isolated = [1, 2, 3].into();
    for node in 1..=2 {
        cluster.write(node, Exchange(100_000 * node as u32, 7_000));
    }
    cluster.heal();
    let more = cluster.call(3, request(command(Exchange(300_000, 13_000)), Level::One));
    assert!(matches!(more, Err(Failure::TooLarge(_))), "{more:?}");
    cluster.write(3, Exchange(300_000, 100));
}
