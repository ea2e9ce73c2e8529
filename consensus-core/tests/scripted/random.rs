//! Seeded tests that each protocol must pass. `consensus sim` runs more seeds.

use std::time::Duration;

use consensus_core::{
    Effects, Input, Rng, StateMachine, Time,
    codec::Decode,
    sim::{Plan, Profile, Workload, run},
};
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};

use crate::host::{ListCluster, ListProtocol};

/// Runs clusters of all sizes under all faults. A seed must always give the same run.
pub(crate) fn simulate<P: ListProtocol, S: StateMachine>(workload: &dyn Workload<S>) {
    for seed in 0..14 {
        let plan =
            Plan::builder().nodes(1 + seed % 7).faults(Profile::All.faults()).operations(100);
        let plan = plan.duration(Duration::from_secs(10)).seed(seed).build().unwrap();
        let report = run::<P, S>(&plan, workload).unwrap();
        assert!(report.failure.is_none(), "seed {seed}: {:?}", report.failure);
        assert!(seed > 2 || report.digest == run::<P, S>(&plan, workload).unwrap().digest);
    }
}

/// Changes a byte in the messages of a run. Each one must be refused, or handled without a panic.
pub(crate) fn damage_messages<P: ListProtocol>() {
    let mut cluster = ListCluster::<P>::start("3", None);
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut handled = 0;
    let mut below = |limit: usize| random.next_u32() as usize % limit;
    for _ in 0..1_000 {
        let node = 1 + below(3);
        match below(20) {
            0 => {
                let verb = ["restart", "snapshot", "read"][below(3)];
                cluster.execute(&format!("{verb} {node}"));
            }
            1..4 => cluster.execute(&format!("put {node} a")),
            4..10 => cluster.execute(&format!("tick 100 {node}")),
            _ => {}
        }
        for (link, _) in cluster.links.busy() {
            let mut bytes = cluster.links.peek(link, 0).unwrap().bytes.to_vec();
            let place = below(bytes.len());
            bytes[place] = [0, 1, 7, 0x7f, 0xff][below(5)];
            if let Ok(message) = P::Message::decode_all(bytes.into()) {
                let mut process = cluster.process(link.to).clone();
                let out = &mut Effects::default();
                process.step(Time::ZERO, Input::Receive { from: link.from, message }, out);
                handled += 1;
            }
            cluster.deliver(link, 0);
        }
    }
    assert!(handled > 100, "{handled}");
}
