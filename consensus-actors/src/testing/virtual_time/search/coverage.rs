//! How often each fault and action must happen to count as tested.

use crate::testing::virtual_time::tally::Tally;

/// The counts are for so many seeds. A run with fewer is not checked.
const SEEDS: u64 = 1_000;

/// The least count of each event. Each is about a third of the usual count.
const ENOUGH: &[(&str, u64)] = &[
    ("absence during a change", 100),
    ("all clocks ahead", 200),
    ("all disks filled", 80),
    ("atomic command that fails", 1_000),
    ("backup", 200),
    ("bad network", 150),
    ("call not applied", 5_000),
    ("call of an external client", 10_000),
    ("call of unknown outcome", 500),
    ("call served under frozen faults", 1_500),
    ("call whose caller died", 1_000),
    ("clock jump", 300),
    ("command with an idempotency key", 8_000),
    ("connection cut", 100),
    ("crash", 150),
    ("crash of all nodes", 100),
    ("crash of half the nodes", 150),
    ("decision", 4_000),
    ("disk filled", 200),
    ("disk slow", 250),
    ("disk stalled", 250),
    ("drain", 70),
    ("eventual command", 300),
    ("eventual session", 200),
    ("file of rows damaged", 100),
    ("frame lost", 3_000),
    ("frame torn", 70),
    ("full disk drained", 2),
    ("inspection", 200),
    ("large command", 4_000),
    ("leader isolated", 200),
    ("learner added", 25),
    ("long absence", 100),
    ("lookup", 3_000),
    ("lookup after a transaction", 1_000),
    ("merge by the operator", 5),
    ("message", 3_000),
    ("message to a sink", 3_000),
    ("move by the operator", 20),
    ("new command", 3_000),
    ("node caught up over a slow link", 5),
    ("node converted to sharding", 100),
    ("node removed", 70),
    ("node replaced", 70),
    ("node updated", 150),
    ("one link cut", 200),
    ("parted one way", 200),
    ("pause", 200),
    ("Paxos Commit", 1_000),
    ("power loss", 200),
    ("power loss of a relay", 5),
    ("power lost after a sync", 150),
    ("power lost before a sync", 100),
    ("power lost during checkpoints", 100),
    ("query", 4_000),
    ("recover from a minority", 30),
    ("recover with accepted loss", 5),
    ("recover with enough disks", 30),
    ("refusal", 1_000),
    ("restart with other families", 300),
    ("restore", 40),
    ("saga", 4_000),
    ("session", 2_000),
    ("scan", 5_000),
    ("short cursor", 1_000),
    ("slow link", 200),
    ("split", 200),
    ("split by the operator", 50),
    ("stream resumed", 3_000),
    ("switch to disk", 30),
    ("switch to memory", 50),
    ("sync failed", 150),
    ("three-phase commit", 1_000),
    ("timer", 4_000),
    ("timer fired under frozen faults", 400),
    ("timer fired while nodes restart", 20),
    ("transaction", 4_000),
    ("transaction repeated by its key", 400),
    ("transaction that reads", 3_000),
    ("transaction with services", 1_000),
    ("update that converts states", 20),
    ("voter added", 40),
    ("watch", 3_000),
    ("witness added", 2),
    ("write failed", 100),
    ("write torn", 1_000),
];

/// Returns the events that were too rare in a run of so many seeds.
pub(super) fn too_rare(tally: &Tally, seeds: u64) -> Vec<String> {
    let mut rare = Vec::new();
    for (event, least) in ENOUGH.iter().filter(|_| seeds >= SEEDS) {
        let least = least * seeds / SEEDS;
        if tally.of(event) < least {
            rare.push(format!("{event}: {} times, and not {least}", tally.of(event)));
        }
    }
    rare
}
