//! EPaxos. The command `k:a` is for the key `k`, and one without a key is a barrier. The verb
//! `recover NODE OWNER.COUNTER` begins a recovery.

use std::{hash::DefaultHasher, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Input, LogProtocol, StoredLog, Token, WallTime,
    codec::Encode,
    epaxos::{Control, EPaxos},
    replica::{Body, Envelope, marked},
    sim::{Sites, StoreFamily, StoreWorkload},
};
use test_each_file::test_each_path;

use crate::{
    host::{self, ListCluster, ListHost, ListProtocol},
    random,
    runner::{self, Arguments, Host, ScriptResult, id, links::Link, only},
};

impl ListProtocol for EPaxos {
    fn hash_state(&self, out: &mut DefaultHasher) {
        self.fingerprint(out);
    }

    fn entry(text: &str) -> Bytes {
        let key = text.split_once(':').map(|(key, _)| key);
        let command = rmp_serde::to_vec(&(key, format!(" {text}"))).unwrap().into();
        let body = Body::Keyed { key: Bytes::new(), digest: 0, command };
        marked(Envelope { at: WallTime(0), body }.encoded().into(), key.is_some())
    }

    fn input(verb: &str, arguments: &mut Arguments<'_>) -> ScriptResult<Input<Self>> {
        assert_eq!(verb, "recover");
        let (owner, counter) =
            arguments.word()?.split_once('.').ok_or("an instance is written 1.2")?;
        Ok(Input::Control(Control::Recover(owner.parse()?, counter.parse()?)))
    }
}

test_each_path! {
    in "./consensus-core/tests/scripts/epaxos" as scripts => runner::run::<ListHost<EPaxos>>
}

// Goal: each rule has a script that fails without it.
#[test]
fn scripts_find_bugs() {
    host::find_bugs::<EPaxos>("epaxos");
}

// Goal: the invariants hold, and histories are linearizable, for a single state and for a family.
#[test]
fn clusters_survive_all_faults() {
    random::simulate::<EPaxos, _>(&StoreWorkload);
    random::simulate::<EPaxos, _>(&StoreFamily);
}

// Goal: no message of a peer ends the process.
#[test]
fn damaged_messages_cause_no_panic() {
    random::damage_messages::<EPaxos>();
}

fn stored_log(cluster: &ListCluster<EPaxos>, node: u64) -> StoredLog {
    let role = only(id(node));
    EPaxos::stored_log(cluster.host.config(role), cluster.role(role).disk.records()).unwrap()
}

fn has_blank_disk(cluster: &ListCluster<EPaxos>, node: u64) -> bool {
    cluster.role(only(id(node))).disk.upto() == Token(0)
}

// Goal: `recover` with all disks keeps each acknowledged command, although no disk has all.
#[test]
fn disks_share_their_commits() {
    let mut cluster = ListCluster::start("3", None);
    cluster.execute("run 100");
    for put in ["put 1 k:a", "put 2 l:b"] {
        cluster.execute(put);
        cluster.execute("settle 1 2 until=Commit");
        cluster.execute("drop");
    }
    let mut logs = [1, 2, 3].map(|node| stored_log(&cluster, node));
    let commands = |log: &StoredLog| log.entries.iter().flatten().count();
    assert_eq!(logs.each_ref().map(commands), [1, 1, 0]);
    StoredLog::combine(&mut logs.each_mut());
    assert_eq!(logs.each_ref().map(commands), [2; 3]);
}

/// Proposes commands on random nodes, and delivers some of the messages. Returns the cluster
/// and the commands.
fn interrupted_run(nodes: u64, seed: u64) -> (ListCluster<EPaxos>, Vec<String>) {
    let mut cluster = ListCluster::start(&nodes.to_string(), None);
    cluster.execute("run 100");
    let mut state = seed;
    let mut draw = |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) % below
    };
    let mut commands = Vec::new();
    for step in 0..nodes * nodes * (2 + draw(12)) {
        let node = 1 + draw(nodes);
        if draw(nodes * 3) == 0 {
            let command = format!("{}c{step}", ["k:", "k:", "l:", ""][draw(4) as usize]);
            cluster.execute(&format!("put {node} {command}"));
            commands.push(command);
        } else if seed.is_multiple_of(3) && draw(nodes * 4) == 0 {
            // The node takes its peers for dead, and begins to recover their instances.
            cluster.execute(&format!("tick 700 {node}"));
        } else {
            // Half of the runs hold the commits back, so that only one disk has each.
            let held_back = seed.is_multiple_of(2).then_some("Commit");
            let link = Link { from: id(node), to: id(1 + draw(nodes)) };
            cluster.deliver_first(link, held_back);
        }
    }
    (cluster, commands)
}

/// Checks that the disks of each majority yield what any node has applied, in that order.
fn check_majorities() {
    for (nodes, seed) in [3, 5].into_iter().flat_map(|nodes| (0..60).map(move |seed| (nodes, seed)))
    {
        let (cluster, commands) = interrupted_run(nodes, seed);
        for first in 0..nodes {
            let majority = (first..=first + nodes / 2).map(|place| 1 + place % nodes);
            let (blank, written): (Vec<_>, Vec<_>) =
                majority.partition(|node| has_blank_disk(&cluster, *node));
            let mut logs = Vec::from_iter(written.iter().map(|node| stored_log(&cluster, *node)));
            let blank = Vec::from_iter(blank.into_iter().map(id));
            consensus_core::internal::recover_open_instances(
                &mut Vec::from_iter(&mut logs),
                &blank,
            );
            StoredLog::combine(&mut Vec::from_iter(&mut logs));
            assert!(logs.iter().all(|log| log.unusable == 0), "seed {seed}");

            let entries = logs.first().map(|log| log.entries.clone()).unwrap_or_default();
            let text_of = |entry| commands.iter().find(|text| EPaxos::entry(text) == entry);
            let recovered = Vec::from_iter(entries.into_iter().flatten().filter_map(text_of));
            for (node, other_key) in (1..=nodes).flat_map(|node| [(node, "k:"), (node, "l:")]) {
                let interferes = |text: &&String| !text.starts_with(other_key);
                let applied =
                    Vec::from_iter(cluster.host.nodes[&id(node)].applied.iter().filter(interferes));
                let kept = Vec::from_iter(recovered.iter().copied().filter(interferes));
                assert!(
                    kept.starts_with(&applied),
                    "seed {seed} loses some of {applied:?}: {kept:?}"
                );
            }
        }
    }
}

// Goal: `recover` with the disks of a majority keeps each command that a lost node has applied.
// Method: runs that end while instances are open.
#[test]
fn majority_has_every_applied_command() {
    check_majorities();
}

// Goal: `recover` gets the commands of both epochs from a node that has switched without a snapshot,
// and a disk that has missed the switch gets them from that node.
#[test]
fn disks_are_read_across_epochs() {
    let mut cluster = ListCluster::start("4", None);
    cluster.execute("run 100");
    cluster.execute("put 1 a");
    cluster.execute("settle");
    let early = stored_log(&cluster, 4);
    cluster.execute("unsaveable 3");
    cluster.execute("remove 1 4");
    cluster.execute("run 300");
    cluster.execute("put 3 b");
    cluster.execute("settle 1 2 3");
    assert_eq!(cluster.process(id(3)).status().term, 2);

    let mut logs = [early, stored_log(&cluster, 3)];
    let commands = |log: &StoredLog| log.entries.iter().flatten().count();
    assert_eq!(logs.each_ref().map(commands), [1, 2]);
    StoredLog::combine(&mut logs.each_mut());
    assert_eq!(logs.each_ref().map(commands), [2, 2]);
}

/// Returns the slowest of 500 puts a second at five sites, in ms. A round trip takes 100 ms.
fn slowest(puts: usize, keys: usize, crash: Option<(Duration, usize)>) -> u128 {
    let put = |number: usize| {
        (Duration::from_millis(2 * number as u64), number % 5, (number % keys).to_string())
    };
    let delays = vec![vec![Duration::from_millis(50); 5]; 5];
    let sites = Sites { delays, puts: (0..puts).map(put).collect(), crash, ..Sites::default() };
    let times = sites.run::<EPaxos>().unwrap().into_iter().zip(&sites.puts);
    let of_survivors = times.filter(|(_, put)| crash.is_none_or(|(_, site)| site != put.1));
    of_survivors.map(|(latency, _)| latency.unwrap().as_millis()).max().unwrap()
}

// Goal: without conflicts a put takes one round trip, also while a busy node dies.
#[test]
fn other_keys_take_one_round_trip() {
    let time = slowest(1_500, 1_500, Some((Duration::from_micros(500_500), 0)));
    assert!((100..110).contains(&time), "{time}");
}

// Goal: a steady stream of conflicts delays no command without bound (EPX-P18).
#[test]
fn conflicts_starve_no_command() {
    let time = slowest(5_000, 1, None);
    assert!(time < 1_500, "{time}");
}
