//! Releases of the program in a run: the release that each node begins with, and when nodes are
//! restarted with another.

use std::time::Duration;

use crate::{
    base::time::Time,
    protocols::sim_hooks::{
        incident::{Incident, PlannedIncident},
        random::Random,
    },
    sim::common::plan::Plan,
    state::replica::{Program, StateType},
};

/// A release that a node may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Edition {
    /// The earlier release.
    Former,
    /// The later release.
    Later,
}

/// The releases that a run has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rollout {
    former: Program,
    later: Program,
    /// Whether the programmer forgot to raise the version: the later release has more commands
    /// under the version of the earlier one.
    pub(crate) is_version_forgotten: bool,
}

const RELEASES: u64 = 9;

impl Rollout {
    /// Draws the releases of a run; `None` if the run has only one.
    pub(crate) fn draw(plan: &Plan, state: &StateType, former: Program) -> Option<Self> {
        let mut random = Random::new(plan.seed(), RELEASES);
        let faults = plan.faults();
        if !faults.has_incident(Incident::Update) || !random.happens(400_000) {
            return None;
        }
        let is_version_forgotten = random.happens(150_000);
        let mut former = former;
        let mut later = state.program;
        if random.happens(500_000) {
            // The later release encodes the state differently, and adds no field.
            later = later.with_form(later.version());
            former = former.with_fields(state.fields);
        }
        if is_version_forgotten {
            // The later release only adds commands. It changes neither what commands do nor the
            // state.
            let version = former.version();
            let all = Program::former(version, &[]);
            return Some(Self {
                former: former.with_fields(state.fields),
                later: all,
                is_version_forgotten,
            });
        }
        Some(Self { former, later, is_version_forgotten })
    }

    /// Returns the program of a release.
    pub(crate) fn program(&self, edition: Edition) -> Program {
        match edition {
            Edition::Former => self.former,
            Edition::Later => self.later,
        }
    }

    /// Draws when nodes are restarted with another release. Usually they are updated one after the
    /// other, and some return to the earlier release for a while.
    pub(crate) fn draw_incidents(&self, plan: &Plan) -> Vec<PlannedIncident> {
        let mut random = Random::new(plan.seed(), RELEASES + (1 << 8));
        let whole = plan.duration();
        let mut nodes: Vec<u64> = (1..=plan.nodes()).collect();
        random.shuffle(&mut nodes);
        let mut at = random.between(Duration::ZERO, whole / 2);
        let pause = random.between(Duration::ZERO, whole / 10);
        let mut all = Vec::new();
        let mut add = |at: Duration, incident, node, pick| {
            all.push(PlannedIncident { at: Time::ZERO + at, incident, node, pick });
        };
        for node in &nodes {
            add(at, Incident::Update, *node, random.any());
            if random.happens(200_000) {
                let back = at + random.between(Duration::ZERO, whole / 10);
                add(back, Incident::Rollback, *node, random.any());
                let again = back + random.between(Duration::ZERO, whole / 5);
                add(again, Incident::Update, *node, random.any());
            }
            at += random.between(pause / 2, pause * 3 / 2);
        }
        // Some nodes return to the earlier release after the group's version was raised. Their
        // replicas stop until the nodes are updated.
        for node in nodes.iter().take(random.place(3)) {
            let back = random.between(at.min(whole), whole);
            add(back, Incident::LateRollback, *node, random.any());
            if random.happens(500_000) {
                add(random.between(back, whole), Incident::Update, *node, random.any());
            }
        }
        all
    }
}
