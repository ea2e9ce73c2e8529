//! Seeded tests that each protocol must pass. `consensus sim` runs more seeds.

use std::time::Duration;

use consensus_core::{
    Effects, Input, Rng, StateMachine, Time,
    codec::Decode,
    sim::{Plan, Profile, Workload, run},
};
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};

use crate::{
    cluster::{Cluster, Scripted, id},
    script::{carry_out, config},
};

/// Runs clusters of all sizes under all faults. A seed must always give the same run.
pub(crate) fn simulate<P: Scripted, S: StateMachine>(workload: &dyn Workload<S>) {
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
pub(crate) fn damage_messages<P: Scripted>() {
    let mut cluster = Cluster::<P>::new((1..=3).map(|node| config(node, 3, None)));
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut handled = 0;
    let mut below = |limit: usize| random.next_u32() as usize % limit;
    for _ in 0..1_000 {
        let node = ["1", "2", "3"][below(3)];
        match below(20) {
            0 => carry_out(&mut cluster, ["restart", "snapshot", "read"][below(3)], &[node], None),
            1..4 => carry_out(&mut cluster, "put", &[node, "a"], None),
            4..10 => carry_out(&mut cluster, "tick", &["100", node], None),
            _ => {}
        }
        for ((from, to), link) in cluster.links.clone() {
            let Some(mut bytes) = link.front().map(|message| message.to_vec()) else { continue };
            let place = below(bytes.len());
            bytes[place] = [0, 1, 7, 0x7f, 0xff][below(5)];
            if let Ok(message) = P::Message::decode_all(bytes.into()) {
                let mut process = cluster.nodes[&to].process.clone();
                let out = &mut Effects::default();
                process.step(Time::ZERO, Input::Receive { from: id(from), message }, out);
                handled += 1;
            }
            cluster.deliver((from, to), None);
        }
    }
    assert!(handled > 100, "{handled}");
}
