//! The keys and the faulty replicas of a run whose protocol tolerates lies.

use std::{sync::Arc, time::Duration};

use super::key_changes::KeyChange;
use crate::{
    base::sorted::SortedMap,
    contract::{membership::voters::NodeId, process::GroupId},
    protocols::{
        pbft::{ByzantineConfig, KeyHistory, Keyring, SecretKey, Signer, Verifier},
        sim_hooks::{
            fault::{DISK_LOSSES, Faults},
            random::Random,
        },
    },
    sim::{common::plan::Plan, log::script::Environment},
    state::replica::StateType,
};

const FAULTY_REPLICAS: u64 = 12;

/// The largest difference between two wall clocks that faults have set, without their drift.
const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(25 * 60);

/// The bytes that a position takes in a new view, for each pair of replicas of a quorum.
const PROOF_BYTES: usize = 180;

/// The greatest number of epochs in a run.
const EPOCHS_MAX: usize = 8;

/// The bytes that the proofs of all epochs and a checkpoint take, for each replica of a quorum.
const SUCCESSION_BYTES: usize = 400 * (EPOCHS_MAX + 1);

#[derive(Clone, Debug)]
pub(crate) struct ByzantineScript {
    /// The replicas that lie. They do not stop when the other faults are repaired.
    pub(crate) faulty: Vec<NodeId>,
    pub(crate) lies: Faults,
    /// Whether nodes tell their processes which peers are silent.
    pub(crate) reports_presence: bool,
    /// The keyrings on which the owners have agreed, one for each epoch from 1.
    keyrings: Vec<Arc<Keyring>>,
    /// How many of them each node has, if it has more than the first.
    known_counts: SortedMap<NodeId, usize>,
    /// The change that has led to the last keyring.
    pub(crate) last_change: Option<KeyChange>,
    verifier: Verifier,
    watermark_every: u64,
    clock_error_max: Duration,
}

/// Returns the key that a node gets in an epoch, if it gets a new one.
pub(crate) fn key(node: NodeId, epoch: u64) -> SecretKey {
    let mut bytes = [node.number() as u8; 32];
    bytes[0] ^= (epoch - 1) as u8;
    SecretKey::from_bytes(&bytes)
}

impl ByzantineScript {
    /// Draws the faulty replicas, and keeps the environment within what the protocol tolerates.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(crate) fn draw(plan: &Plan, environment: &mut Environment) -> Self {
        let mut random = Random::new(plan.seed(), FAULTY_REPLICAS);
        let mut faulty: Vec<NodeId> = (1..=plan.nodes()).filter_map(NodeId::new).collect();
        let replicas = faulty.iter().map(|node| (*node, key(*node, 1).public())).collect();
        let keyring = Keyring::new(1, replicas, &[]);
        let keyring = Arc::new(keyring.expect("a plan has few nodes, each with its own key"));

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
        // A group may grow by one node, and its quorum with it.
        let quorum = keyring.quorum() + 1;
        let new_view = PROOF_BYTES * quorum.pow(2) * (4 * watermark_every as usize + 1);
        let succession = SUCCESSION_BYTES * quorum;
        let longest_record = new_view.max(succession).next_multiple_of(512);
        environment.segment_bytes = environment.segment_bytes.max(longest_record);
        environment.losses_max = keyring.faulty_max();
        // A replica whose clock is off by days is faulty.
        environment.sessions_expire = false;
        Self {
            faulty,
            lies: if some == Faults::NONE { all } else { some },
            reports_presence: random.happens(300_000) && plan.faults() != Faults::NONE,
            keyrings: vec![Arc::clone(&keyring)],
            known_counts: SortedMap::new(),
            last_change: None,
            verifier: Verifier::new(keyring, "simulated", GroupId(0)).with_cache(),
            watermark_every,
            clock_error_max: CLOCK_OFFSET_MAX + plan.duration(),
        }
    }

    pub(crate) fn faulty_max(&self) -> usize {
        self.verifier.keyring().faulty_max()
    }

    pub(crate) fn latest(&self) -> &Keyring {
        self.keyrings.last().expect("a run begins with a keyring")
    }

    pub(crate) fn has_room_for_epoch(&self) -> bool {
        self.keyrings.len() < EPOCHS_MAX
    }

    pub(crate) fn add_keyring(&mut self, keyring: Keyring, change: KeyChange) {
        self.keyrings.push(Arc::new(keyring));
        self.last_change = Some(change);
    }

    /// Lets a node have all keyrings from its next start on.
    pub(crate) fn give_keys_to(&mut self, node: NodeId) {
        self.known_counts.insert(node, self.keyrings.len());
    }

    /// Returns the keys that a node's owner has given it.
    pub(crate) fn history(&self, node: NodeId) -> KeyHistory {
        let known_count = self.known_counts.get(&node).copied().unwrap_or(1);
        let known = Vec::from_iter(self.keyrings.iter().take(known_count).cloned());
        let secrets = known.iter().map(|keyring| key(node, keyring.epoch())).collect();
        KeyHistory::new(known, secrets).expect("the epochs ascend")
    }

    /// Returns the keys and checks of a node.
    pub(crate) fn config(&self, state: &StateType, node: NodeId) -> ByzantineConfig {
        let mut config =
            ByzantineConfig::of_type(state, Signer::new(key(node, 1), self.verifier.clone()));
        config.history = self.history(node);
        config.watermark_every = self.watermark_every;
        config.clock_error_max = self.clock_error_max;
        config
    }
}
