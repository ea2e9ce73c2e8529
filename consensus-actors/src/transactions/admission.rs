//! Chooses the lane in which a transaction waits for its start.
//!
//! Most transactions share one lane, because they share the node's links and disks. A transaction
//! gets another one if it needs something that can be slow by itself: a service, a group without a
//! leader, or a key that many running transactions use.

use std::{cell::RefCell, sync::Arc, time::Duration};

use consensus_core::{internal::Demand, replica::with_key_of, transaction::Call};
use twox_hash::XxHash3_64;

use super::branch::{Branch, Plan, PlannedCall};
use crate::{
    base::{
        error::{Error, Result},
        known_bugs::KnownBug,
    },
    group::calls::{
        source::Source,
        task_gate::{Place, TaskGate},
    },
    telemetry::recorder::GateMetrics,
};

/// The number of counters. Keys with the same hash share one.
const SLOTS: usize = 4_096;

/// A key gets its own lane when so many running transactions use it.
const CONTENDERS_MIN: u32 = 16;

/// Transactions on a busy key may have to take turns, so only a few fit into the first window.
const BUSY_KEY_WEIGHT_BYTES: usize = 2 << 10;

/// Only so many keys of a transaction count, so that a large one does not make all slots look busy.
const KEYS_MAX: usize = 16;

pub(super) struct Admission {
    gate: Arc<TaskGate>,
    /// How many running transactions use the keys of each slot.
    users: RefCell<Vec<u32>>,
}

/// Counts a transaction among the users of its keys until it is dropped.
pub(super) struct KeyUse<'a> {
    admission: &'a Admission,
    slots: Vec<usize>,
}

impl Admission {
    pub(super) fn new(metrics: GateMetrics) -> Self {
        let gate = TaskGate::on_this_runtime(metrics);
        Self { gate, users: RefCell::new(vec![0; SLOTS]) }
    }

    /// Waits until a transaction may begin.
    pub(super) async fn admit(
        &self,
        plan: &Plan,
        timeout: Duration,
    ) -> Result<(Place, KeyUse<'_>)> {
        let slots = slots_of(plan);
        let common_lane = lane_for(unreliable_participants(plan));
        let lane_of = |slot: usize| common_lane.wrapping_add(1 + slot as u32);
        let is_busy = |slot: &usize| {
            self.users.borrow()[*slot] >= CONTENDERS_MIN || self.gate.is_in_use(lane_of(*slot))
        };
        let lane = slots.iter().copied().find(is_busy).map_or(common_lane, lane_of);
        let mut bytes = plan.branches.iter().map(Branch::bytes).sum();
        if lane != common_lane {
            bytes += BUSY_KEY_WEIGHT_BYTES;
        }
        let busiest = slots.iter().max_by_key(|slot| self.users.borrow()[**slot]);
        let key = busiest.map_or(0, |slot| *slot as u32);
        let place = self
            .enter(Demand { lane, key, calls_service: plan.has_services(), bytes, timeout })
            .await?;
        for slot in &slots {
            self.users.borrow_mut()[*slot] += 1;
        }
        Ok((place, KeyUse { admission: self, slots }))
    }

    /// Does the same for a transaction without a group.
    pub(super) async fn admit_services(
        &self,
        calls: &[PlannedCall],
        timeout: Duration,
    ) -> Result<Place> {
        let mut names = Vec::new();
        let mut bytes = 0;
        for call in calls {
            if let PlannedCall::Service { name, request, .. } = call {
                names.push(name.as_str());
                bytes += request.len();
            }
        }
        self.enter(Demand {
            lane: lane_for(names.into_iter()),
            key: 0,
            calls_service: true,
            bytes,
            timeout,
        })
        .await
    }

    async fn enter(&self, mut demand: Demand) -> Result<Place> {
        if KnownBug::TransactionsShareOneLane.is_back() {
            demand.lane = 0;
        }
        self.gate.enter(demand).await.ok_or_else(|| Error::overloaded("transactions like this one"))
    }
}

impl Drop for KeyUse<'_> {
    fn drop(&mut self) {
        for slot in &self.slots {
            self.admission.users.borrow_mut()[*slot] -= 1;
        }
    }
}

/// Returns the names of the services, and that of one group without a leader.
fn unreliable_participants(plan: &Plan) -> impl Iterator<Item = &str> {
    let services = plan.branches.iter().filter(|branch| branch.group().is_none());
    let key_home = plan.key_home.as_ref().map(|home| &home.info);
    let mut groups = plan.branches.iter().filter_map(Branch::group).chain(key_home);
    let leaderless = groups.find(|group| !group.status.has_route());
    services.map(Branch::name).chain(leaderless.map(|group| &*group.name))
}

fn lane_for<'a>(participants: impl Iterator<Item = &'a str>) -> u32 {
    // The lanes of busy keys follow this one.
    let mut lane = Source::current() as u64 * (1 + SLOTS as u64);
    for name in participants {
        lane = XxHash3_64::oneshot_with_seed(lane, name.as_bytes());
    }
    lane as u32
}

fn slots_of(plan: &Plan) -> Vec<usize> {
    let mut slots = Vec::new();
    for branch in &plan.branches {
        let Some(group) = branch.group() else { continue };
        for call in branch.calls.iter().take(KEYS_MAX - slots.len()) {
            let (Call::Command(operation) | Call::Query(operation)) = call;
            // A state outside of a family counts as a single key.
            let hash = with_key_of(operation, XxHash3_64::oneshot).unwrap_or_default();
            let slot = (hash ^ group.id.0) as usize % SLOTS;
            if !slots.contains(&slot) {
                slots.push(slot);
            }
        }
    }
    slots
}
