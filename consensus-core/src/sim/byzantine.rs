//! The keys and the faulty replicas of a run whose protocol tolerates lies.

use std::{sync::Arc, time::Duration};

use super::{plan::Plan, script::Environment};
use crate::{
    contract::{membership::voters::NodeId, process::GroupId},
    protocols::{
        pbft::{ByzantineConfig, Keyring, SecretKey, Signer, Verifier},
        sim_hooks::{
            fault::{DISK_LOSSES, Faults},
            random::Random,
        },
    },
    state::replica::StateType,
};

const FAULTY_REPLICAS: u64 = 12;

/// The largest difference between two wall clocks that faults have set, without their drift.
const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(25 * 60);

/// The bytes that a position takes in a new view, for each pair of replicas of a quorum.
const PROOF_BYTES: usize = 180;

#[derive(Clone, Debug)]
pub(super) struct ByzantineScript {
    /// The replicas that lie. They do not stop when the other faults are repaired.
    pub(super) faulty: Vec<NodeId>,
    pub(super) lies: Faults,
    /// Whether nodes tell their processes which peers are silent.
    pub(super) reports_presence: bool,
    verifier: Verifier,
    watermark_every: u64,
    clock_error_max: Duration,
}

fn key(node: NodeId) -> SecretKey {
    SecretKey::from_bytes(&[node.number() as u8; 32])
}

impl ByzantineScript {
    /// Draws the faulty replicas, and keeps the environment within what the protocol tolerates.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn draw(plan: &Plan, environment: &mut Environment) -> Self {
        let mut random = Random::new(plan.seed(), FAULTY_REPLICAS);
        let mut faulty: Vec<NodeId> = (1..=plan.nodes()).filter_map(NodeId::new).collect();
        let keyring =
            Keyring::new(1, faulty.iter().map(|node| (*node, key(*node).public())).collect(), &[]);
        let keyring = keyring.expect("a plan has few nodes, each with its own key");

        let all = plan.faults().within(Faults::lies());
        let some = all
            .incidents()
            .filter(|_| random.happens(300_000))
            .fold(Faults::NONE, Faults::with_incident);
        let loses_disks = DISK_LOSSES.iter().any(|fault| environment.faults.has(*fault))
            && random.happens(600_000);
        let tolerated = keyring.faulty_max().saturating_sub(usize::from(loses_disks));
        let count = plan.faulty().map_or(tolerated, |count| count.min(plan.nodes() - 1) as usize);
        // In a third of the runs, the first primaries are faulty.
        if random.happens(666_666) {
            random.shuffle(&mut faulty);
        }
        faulty.truncate(if all == Faults::NONE { 0 } else { count });

        let watermark_every = 1 + random.below(4);
        let new_view = PROOF_BYTES * keyring.quorum().pow(2) * (4 * watermark_every as usize + 1);
        environment.segment_bytes = environment.segment_bytes.max(new_view.next_multiple_of(512));
        environment.losses_max = keyring.faulty_max();
        // A replica whose clock is off by days is faulty.
        environment.sessions_expire = false;
        Self {
            faulty,
            lies: if some == Faults::NONE { all } else { some },
            reports_presence: random.happens(300_000) && plan.faults() != Faults::NONE,
            verifier: Verifier::new(Arc::new(keyring), "simulated", GroupId(0)).with_cache(),
            watermark_every,
            clock_error_max: CLOCK_OFFSET_MAX + plan.duration(),
        }
    }

    pub(super) fn faulty_max(&self) -> usize {
        self.verifier.keyring().faulty_max()
    }

    /// Returns the keys and checks of a node.
    pub(super) fn config(&self, state: &StateType, node: NodeId) -> ByzantineConfig {
        let mut config =
            ByzantineConfig::of_type(state, Signer::new(key(node), self.verifier.clone()));
        config.watermark_every = self.watermark_every;
        config.clock_error_max = self.clock_error_max;
        config
    }
}
