//! How often each fault and action must happen to count as tested, and which features must meet.

use super::{
    features::{Pairs, pairs_in, possible_pairs},
    plan::Plan,
};
use crate::testing::virtual_time::{random::Random, tally::Tally};

/// The counts are for so many seeds. A run with fewer is not checked.
const SEEDS: u64 = 1_000;

/// The least count of each event. Each is at most about a third of the usual count.
const ENOUGH: &[(&str, u64)] = &[
    ("absence during a change", 100),
    ("all clocks ahead", 200),
    ("all disks filled", 80),
    ("atomic command that fails", 1_000),
    ("backup", 200),
    ("backup abandoned", 20),
    ("backup in haste", 15),
    ("bad call failed by its group", 25),
    ("bad call failed by the operator", 2),
    ("bad call held until the program is mended", 15),
    ("bad call on one replica", 12),
    ("bad network", 150),
    ("burst of commands", 3_000),
    ("call not applied", 5_000),
    ("call of an external client", 10_000),
    ("call of unknown outcome", 500),
    ("call served under frozen faults", 1_500),
    ("call to the names", 8_000),
    ("call to the names of an external client", 2_500),
    ("call whose caller died", 1_000),
    ("change abandoned", 10),
    ("change repeated", 3),
    ("changes overlap", 10),
    ("clock jump", 300),
    ("command applied in a batch", 800),
    ("command with an idempotency key", 8_000),
    ("connection attempt between parted nodes", 5_000),
    ("connection cut", 100),
    ("crash", 150),
    ("crash amid transactions while clocks are ahead", 40),
    ("crash of all nodes", 100),
    ("crash of half the nodes", 150),
    ("death at the start", 5),
    ("decision", 4_000),
    ("disk filled", 200),
    ("disk found full", 1_000),
    ("disk of a leader filled", 6),
    ("disk slow", 250),
    ("disk stalled", 250),
    ("divergence repaired", 8),
    ("careless release deployed", 25),
    ("drain", 70),
    ("erasure", 100),
    ("eventual command", 300),
    ("eventual session", 200),
    ("file of rows damaged", 100),
    ("frame delayed", 5_000),
    ("frame held back and delivered", 20_000),
    ("frame lost", 3_000),
    ("frame lost between parted nodes", 20_000),
    ("frame torn", 70),
    ("full disk drained", 2),
    ("hand-over met", 12),
    ("inspection", 200),
    ("large command", 4_000),
    ("lead of the sagas transferred", 50),
    ("leader isolated", 200),
    ("learner added", 25),
    ("lease read", 2_000),
    ("lease read of an external client", 400),
    ("lease read refused", 300),
    ("link cut during an absence", 6),
    ("long absence", 100),
    ("long run", 13),
    ("lookup", 3_000),
    ("lookup after a transaction", 1_000),
    ("merge by the operator", 5),
    ("message", 3_000),
    ("message to a sink", 3_000),
    ("mistake with keys", 20),
    ("move by the operator", 20),
    ("moment", 200),
    ("new command", 3_000),
    ("new node not started", 20),
    ("node caught up over a slow link", 5),
    ("node converted to sharding", 100),
    ("node removed", 70),
    ("node replaced", 70),
    ("node stopped before its removal", 3),
    ("node updated", 150),
    ("one link cut", 200),
    ("outbox filled", 100),
    ("parted one way", 200),
    ("pause", 200),
    ("Paxos Commit", 1_000),
    ("payment", 1_000),
    ("point checked", 200),
    ("power loss", 200),
    ("power loss of a relay", 5),
    ("power lost after a sync", 150),
    ("power lost amid commands", 6),
    ("power lost before a sync", 100),
    ("power lost during a join", 6),
    ("power lost during checkpoints", 100),
    ("procedure", 3_000),
    ("procedure after other calls", 3_000),
    ("query", 4_000),
    ("read after a token", 4_000),
    ("read after a token of an external client", 1_000),
    ("read of an older state", 800),
    ("recover from a minority", 30),
    ("recover with accepted loss", 5),
    ("recover with enough disks", 30),
    ("overload", 15),
    ("refusal", 1_000),
    ("refused transaction repeated by its key", 20),
    ("request sent twice", 20),
    ("restart with other families", 300),
    ("run of a workflow", 200),
    ("restore", 40),
    ("rows damaged before calls", 4),
    ("running node replaced", 10),
    ("saga", 4_000),
    ("scan", 5_000),
    ("session", 2_000),
    ("short cursor", 1_000),
    ("slow link", 200),
    ("split", 200),
    ("split by the operator", 50),
    ("stale read", 10_000),
    ("stale read of an external client", 2_500),
    ("stale read refused", 1_000),
    ("step's reply lost", 200),
    ("step's request doubled", 400),
    ("step's request lost", 200),
    ("step's request too late", 10),
    ("stream resumed", 3_000),
    ("switch to disk", 30),
    ("switch to memory", 50),
    ("sync failed", 150),
    ("sync slow", 5_000),
    ("three-phase commit", 1_000),
    ("timer", 4_000),
    ("timer fired under frozen faults", 400),
    ("timer fired while nodes restart", 20),
    ("tour completed", 200),
    ("tour undone", 200),
    ("transaction", 4_000),
    ("transaction repeated by its key", 400),
    ("transaction that reads", 3_000),
    ("transaction with services", 1_000),
    ("trip completed", 500),
    ("trip refused", 250),
    ("trip whose caller left", 200),
    ("trip whose caller was told", 300),
    ("update that converts states", 20),
    ("update without waiting", 3),
    ("voter added", 40),
    ("watch", 3_000),
    ("witness added", 2),
    ("write failed", 100),
    ("write torn", 1_000),
    ("wrong setting", 50),
];

/// What some runs have been through together.
#[derive(Default)]
pub(super) struct Coverage {
    pub(super) tally: Tally,
    pairs: Pairs,
    seeds: u64,
}

impl Coverage {
    pub(super) fn add_run(&mut self, plan: &Plan, tally: &Tally) {
        self.tally.merge(tally);
        self.pairs.extend(pairs_in(plan));
        self.seeds += 1;
    }

    /// Returns the events that were too rare, and the pairs of features that have never met.
    pub(super) fn gaps(&self) -> Vec<String> {
        if self.seeds < SEEDS {
            return Vec::new();
        }
        let mut gaps = self.missing_pairs();
        for (event, least) in ENOUGH {
            let least = least * self.seeds / SEEDS;
            if self.tally.of(event) < least {
                gaps.push(format!("{event}: {} times, and not {least}", self.tally.of(event)));
            }
        }
        gaps
    }

    fn missing_pairs(&self) -> Vec<String> {
        possible_pairs().difference(&self.pairs).map(|pair| format!("{pair:?}: never")).collect()
    }
}

// Goal: a run of many seeds combines any two features, unless the framework refuses that.
// Method: only the plans are drawn.
#[test]
fn plans_have_all_pairs_of_features() {
    let mut coverage = Coverage::default();
    assert_eq!(coverage.missing_pairs().len(), possible_pairs().len());
    for seed in 0..SEEDS {
        coverage.add_run(&Plan::new(seed, &mut Random::new(seed)), &Tally::default());
    }
    assert_eq!(coverage.missing_pairs(), [""; 0]);
}
