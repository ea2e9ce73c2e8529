//! Chooses the lane in which a transaction waits for its start.
//!
//! Most transactions share one lane, because they share the node's links and disks. A transaction
//! gets another one if it needs something that can be slow by itself: a service, a group without a
//! leader, or a key that many transactions use.
//!
//! This happens on the caller's thread, so that refusals take no time from admitted transactions.

use std::{sync::Arc, time::Duration};

use consensus_core::{internal::Demand, replica::key_hash, transaction::Call};
use twox_hash::XxHash3_64;

use super::{
    branch::{Branch, Plan, PlannedCall},
    key_users::{KeyUse, KeyUsers, SLOTS},
};
use crate::{
    base::{
        error::{Error, Result},
        known_bugs::KnownBug,
    },
    group::calls::{
        hangup::Hangup,
        source::Source,
        task_gate::{Entrance, Lanes, Place, TaskGate},
    },
    net::transport::Reports,
    telemetry::recorder::GateMetrics,
};

/// A transaction waits for up to so many syncs in a row: those of its claim, votes and decision.
const SYNCS: u32 = 3;

/// After a shorter wait, a transaction runs even if its caller has left, as it does without a wait.
const ABANDONED_AFTER: Duration = Duration::from_millis(250);

/// Transactions on a busy key may have to take turns, so only a few fit into the first window.
const BUSY_KEY_WEIGHT_BYTES: usize = 2 << 10;

/// Only so many keys of a transaction count, so that a large one does not make all slots look busy.
const KEYS_MAX: usize = 16;

pub(super) struct Admission {
    gate: Arc<TaskGate>,
    key_users: Arc<KeyUsers>,
}

/// A transaction that runs or waits.
pub(super) struct Admitted {
    entrance: Entrance,
    key_use: KeyUse,
    timeout: Duration,
    hangup: Option<Hangup>,
}

impl Admission {
    pub(super) fn new(metrics: GateMetrics, reports: Reports) -> Self {
        let gate = TaskGate::on_this_runtime(metrics, Some(reports));
        Self { gate, key_users: KeyUsers::new() }
    }

    /// Lets a transaction run or wait, or refuses it.
    pub(super) fn admit(&self, plan: &Plan, timeout: Duration) -> Result<Admitted> {
        let slots = slots_of(plan);
        let busiest = slots.iter().max_by_key(|slot| self.key_users.of(**slot));
        let demand = Demand {
            lane: lane_for(unreliable_participants(plan)),
            key: busiest.map_or(0, |slot| *slot as u32),
            calls_service: plan.has_services(),
            has_busy_key: false,
            disk_time_ms: self.disk_time_ms(),
            bytes: plan.branches.iter().map(Branch::bytes).sum(),
            timeout,
        };
        self.enter(demand, slots)
    }

    /// Does the same for a transaction without a group.
    pub(super) fn admit_services(
        &self,
        calls: &[PlannedCall],
        timeout: Duration,
    ) -> Result<Admitted> {
        let mut names = Vec::new();
        let mut bytes = 0;
        for call in calls {
            if let PlannedCall::Service { name, request, .. } = call {
                names.push(name.as_str());
                bytes += request.len();
            }
        }
        let lane = lane_for(names.into_iter());
        let disk_time_ms = self.disk_time_ms();
        let demand = Demand {
            lane,
            key: 0,
            calls_service: true,
            has_busy_key: false,
            disk_time_ms,
            bytes,
            timeout,
        };
        self.enter(demand, Vec::new())
    }

    fn disk_time_ms(&self) -> u32 {
        SYNCS * self.gate.sync_time_ms()
    }

    /// Moves a transaction from its common lane to that of its busiest key, if any key is busy.
    fn choose_lane(&self, lanes: &Lanes, common: Demand, slots: &[usize]) -> Demand {
        if KnownBug::TransactionsShareOneLane.is_back() {
            return Demand { lane: 0, ..common };
        }
        let users_of = |slot: &usize| self.key_users.of(*slot);
        let lane_of = |slot: usize| common.lane.wrapping_add(1 + slot as u32);
        let contenders_min =
            self.key_users.contenders_min(common.lane, lanes.has_queue(common.lane));
        let is_busy =
            |slot: &usize| users_of(slot) >= contenders_min || lanes.is_in_use(lane_of(*slot));
        match slots.iter().copied().filter(is_busy).max_by_key(users_of) {
            Some(slot) => Demand {
                lane: lane_of(slot),
                has_busy_key: true,
                bytes: common.bytes + BUSY_KEY_WEIGHT_BYTES,
                ..common
            },
            None => common,
        }
    }

    fn enter(&self, demand: Demand, slots: Vec<usize>) -> Result<Admitted> {
        let entrance = self.gate.enter_with(|lanes| self.choose_lane(lanes, demand, &slots));
        let entrance = entrance.ok_or_else(overloaded)?;
        let key_use = self.key_users.add(demand.lane, slots);
        Ok(Admitted { entrance, key_use, timeout: demand.timeout, hangup: Hangup::current() })
    }
}

impl Admitted {
    /// Waits until the transaction may begin. Refuses it if its caller has left meanwhile.
    pub(super) async fn turn(self, is_dropped: impl Fn() -> bool) -> Result<(Place, KeyUse)> {
        let Self { entrance, key_use, timeout, hangup } = self;
        let place = entrance.place().await.ok_or_else(overloaded)?;
        let has_waited = place.time_left.is_some_and(|left| left + ABANDONED_AFTER <= timeout);
        let has_left = || is_dropped() || hangup.as_ref().is_some_and(Hangup::has_happened);
        if has_waited && has_left() {
            place.abandon();
            return Err(overloaded());
        }
        Ok((place, key_use))
    }
}

fn overloaded() -> Error {
    Error::overloaded("transactions like this one")
}

/// Returns the names of the services, and that of one group without a leader.
fn unreliable_participants(plan: &Plan) -> impl Iterator<Item = &str> {
    let services = plan.branches.iter().filter(|branch| branch.group().is_none());
    let leaderless = plan.groups().find(|group| !group.status.has_route());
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
            let hash = key_hash(operation).unwrap_or_default();
            let slot = (hash ^ group.id.0) as usize % SLOTS;
            if !slots.contains(&slot) {
                slots.push(slot);
            }
        }
    }
    slots
}
