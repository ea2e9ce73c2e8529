//! The features that a seed combines.
//!
//! Each feature is drawn from random numbers of its own, so it meets every other one in some runs,
//! and a new feature changes no choice of the others. Each is in only a part of the runs, because a
//! run with everything at once seldom gets far in any one direction.

use std::collections::BTreeSet;

use consensus_core::Capability;

use super::{
    careless::program::Change,
    key_mistakes::KeyMistake,
    plan::{PROTOCOLS, Plan},
};
use crate::{
    config::{protocols::Protocol, sharding::Sharding},
    testing::virtual_time::random::Random,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Feature {
    Sharding,
    Disk,
    Update,
    Eventual,
    Names,
    Trips,
    Workflows,
    Erasure,
    Archive,
    Repair,
    CarelessRelease,
    KeyMistakes,
    BadCalls,
    Keyspace,
}

/// Pairs of features, each with the lower one first.
pub(super) type Pairs = BTreeSet<[Feature; 2]>;

impl Feature {
    const ALL: [Self; 14] = [
        Self::Sharding,
        Self::Disk,
        Self::Update,
        Self::Eventual,
        Self::Names,
        Self::Trips,
        Self::Workflows,
        Self::Erasure,
        Self::Archive,
        Self::Repair,
        Self::CarelessRelease,
        Self::KeyMistakes,
        Self::BadCalls,
        Self::Keyspace,
    ];

    fn own_random(self, seed: u64) -> Random {
        Random::new(seed ^ ((self as u64 + 1) << 56)).fork()
    }

    /// Returns the chance in thousandths. Many actions and absences need regions. Bad calls cost
    /// dozens of restarts.
    fn chance(self) -> u64 {
        if self == Self::Sharding {
            750
        } else if self == Self::BadCalls {
            125
        } else {
            250
        }
    }

    fn add_to(self, plan: &mut Plan, random: &mut Random) {
        match self {
            Self::Sharding => {
                plan.sharding = random.pick(&[Sharding::Hash, Sharding::Range, Sharding::Range]);
            }
            // With the least memory, nothing is cached and most changes are spilled. With the most,
            // all small states fit.
            Self::Disk => plan.storage_memory = Some(random.pick(&[2_000, 30_000, 400_000])),
            Self::Update => plan.begins_outdated = true,
            Self::Eventual => plan.has_eventual_family = true,
            Self::Names => plan.has_name_list = true,
            Self::Trips => plan.has_trips = true,
            Self::Workflows => plan.has_workflows = true,
            Self::Erasure => plan.has_people = true,
            Self::Archive => plan.has_archive = true,
            Self::Repair => plan.has_meters = true,
            Self::CarelessRelease => plan.next_release = Some(random.pick(&Change::ALL)),
            Self::KeyMistakes => plan.key_mistakes = KeyMistake::choose(plan.protocol, random),
            Self::BadCalls => plan.has_bad_calls = true,
            Self::Keyspace => plan.has_keyspace = true,
        }
    }

    pub(super) fn is_in(self, plan: &Plan) -> bool {
        match self {
            Self::Sharding => plan.sharding != Sharding::Fixed,
            Self::Disk => plan.storage_memory.is_some(),
            Self::Update => plan.begins_outdated,
            Self::Eventual => plan.has_eventual_family,
            Self::Names => plan.has_name_list,
            Self::Trips => plan.has_trips,
            Self::Workflows => plan.has_workflows,
            Self::Erasure => plan.has_people,
            Self::Archive => plan.has_archive,
            Self::Repair => plan.has_meters,
            Self::CarelessRelease => plan.next_release.is_some(),
            Self::KeyMistakes => !plan.key_mistakes.is_empty(),
            Self::BadCalls => plan.has_bad_calls,
            Self::Keyspace => plan.has_keyspace,
        }
    }
}

/// Adds the features of a seed to a plan that has its protocol.
pub(super) fn draw(seed: u64, plan: &mut Plan) {
    let mut features = Feature::ALL.to_vec();
    features.retain(|feature| feature.own_random(seed).chance(feature.chance()));
    for feature in without_refused(plan.protocol, &features) {
        feature.add_to(plan, &mut feature.own_random(seed).fork());
    }
}

/// Removes what the framework refuses. Nothing else may keep two features apart.
fn without_refused(protocol: Protocol, features: &[Feature]) -> Vec<Feature> {
    let trusts_nodes = !protocol.is_byzantine();
    let can_shard = trusts_nodes && protocol.has(Capability::Sharding);
    let is_sharded = can_shard && features.contains(&Feature::Sharding);
    let is_accepted = |feature: &Feature| match feature {
        Feature::Sharding => can_shard,
        Feature::Disk | Feature::Keyspace => trusts_nodes && !protocol.is_leaderless(),
        // In a cluster with keys, each node stores all groups.
        Feature::KeyMistakes => !is_sharded,
        // PBFT has no sinks, which run the steps.
        Feature::Workflows => trusts_nodes,
        // Under PBFT, no single node may decide whose state or whose results count.
        Feature::Repair | Feature::CarelessRelease => trusts_nodes,
        Feature::Update
        | Feature::Eventual
        | Feature::Names
        | Feature::Trips
        | Feature::Erasure
        | Feature::Archive
        | Feature::BadCalls => true,
    };
    features.iter().copied().filter(is_accepted).collect()
}

fn all_pairs() -> impl Iterator<Item = [Feature; 2]> {
    let pairs = Feature::ALL.into_iter().flat_map(|first| Feature::ALL.map(|next| [first, next]));
    pairs.filter(|[first, second]| first < second)
}

pub(super) fn pairs_in(plan: &Plan) -> Pairs {
    all_pairs().filter(|pair| pair.iter().all(|feature| feature.is_in(plan))).collect()
}

/// Returns the pairs that some protocol accepts.
pub(super) fn possible_pairs() -> Pairs {
    let is_possible = |pair: &[Feature; 2]| {
        PROTOCOLS.into_iter().any(|protocol| without_refused(protocol, pair) == pair)
    };
    all_pairs().filter(is_possible).collect()
}
