//! Whether the members of a simulated group keep leases, and how much their clocks differ.

use crate::{
    protocols::sim_hooks::{
        fault::{Fault, Faults},
        random::Random,
    },
    sim::common::plan::Plan,
};

/// The leases and the clock rates of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leases {
    /// Whether the group has leases.
    pub(crate) is_on: bool,
    /// The nodes that keep no leases, one bit each.
    nodes_without: u64,
    /// Whether clocks differ by more than is declared. Then reads under a lease may be stale, but
    /// no other reads.
    pub(crate) has_excess_drift: bool,
    /// The nodes with slow clocks, one bit each. The other clocks are fast. They differ by as much
    /// as is allowed, or by more with `has_excess_drift`. `None` if all rates are random.
    slow: Option<u64>,
    /// Whether all nodes campaign as early as they may.
    pub(crate) has_early_campaigns: bool,
    /// Whether callers make pauses in which the log does not grow.
    pub(crate) has_quiet_periods: bool,
}

const LEASES: u64 = 7;

/// The declared difference between clock rates, in hundredths. In truth, each clock is fast or slow
/// by a twentieth at most.
const DRIFT: u8 = 10;
/// The declared difference in runs with `has_excess_drift`. It is too small.
const DRIFT_TOO_LITTLE: u8 = 1;

impl Leases {
    /// Draws the leases of a run. The group has leases if queries are `declared` to use them.
    pub(crate) fn draw(plan: &Plan, declared: bool) -> Self {
        let mut random = Random::new(plan.seed(), LEASES);
        if plan.faults() == Faults::NONE {
            return Self { is_on: declared, ..Self::default() };
        }
        let is_on = random.happens(500_000) || declared;
        let mixed = random.happens(150_000) && !declared;
        let nodes_without = if mixed { random.below(1 << plan.nodes()) } else { 0 };
        let has_drift = is_on && plan.faults().has(Fault::Drift);
        let has_excess_drift = has_drift && random.happens(200_000);
        let is_extreme = has_drift && random.happens(600_000) || has_excess_drift;
        let some = random.below(1 << plan.nodes());
        let one = 1 << random.below(plan.nodes());
        let slow = is_extreme.then_some(if random.happens(500_000) { one } else { some });
        let has_early_campaigns = is_extreme && random.happens(700_000);
        let has_quiet_periods = is_on && random.happens(600_000);
        Self {
            is_on,
            nodes_without,
            has_excess_drift,
            slow,
            has_early_campaigns,
            has_quiet_periods,
        }
    }

    /// Tells whether a node keeps leases.
    pub(crate) fn are_kept_by(&self, node: u64) -> bool {
        let promises_nothing =
            node <= u64::from(u64::BITS) && self.nodes_without >> (node - 1) & 1 == 1;
        self.is_on && !promises_nothing
    }

    /// Tells whether a node may elect another leader during a lease. In a group with leases, the
    /// nodes that keep none do not check for a quorum either. So they vote even while they have a
    /// leader.
    pub(crate) fn may_vote_during_lease(&self, node: u64) -> bool {
        self.is_on && !self.are_kept_by(node)
    }

    /// Returns how much faster or slower than true time clocks run, in millionths.
    pub(crate) fn drift(&self, drawn: Vec<i64>) -> Vec<i64> {
        let Some(slow) = self.slow else { return drawn };
        let slowly = if self.has_excess_drift { -400_000 } else { -50_000 };
        let fast = if self.has_excess_drift { 0 } else { 50_000 };
        (0..drawn.len()).map(|node| if slow >> node & 1 == 1 { slowly } else { fast }).collect()
    }

    /// Returns the declared difference between clock rates, in hundredths.
    pub(crate) fn clock_drift(&self) -> u8 {
        if self.has_excess_drift { DRIFT_TOO_LITTLE } else { DRIFT }
    }
}
