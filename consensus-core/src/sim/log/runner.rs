//! One run of a plan, with its report.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
};

use super::{callers::describe_level, event::Event, script::Script, world::World};
use crate::{
    base::sorted::SortedMap,
    contract::{membership::voters::NodeId, read::ReadLevel},
    protocols::{
        log_protocol::{Capability, LogProtocol},
        sim_hooks::{log::Adversary, random::Random},
    },
    sim::{
        checks::{effect_model::EffectModel, log_checker},
        common::{
            engine::Engine,
            failure::{Failure, Flaw},
            group::Group,
            operations::Ended,
            plan::Plan,
            report::Report,
            served::Reads,
        },
        faults::{
            byzantine::ByzantineScript,
            leases::Leases,
            rollout::{Edition, Rollout},
        },
        node::service::milliseconds,
        workloads::{
            transactional,
            workload::{self, AnyWorkload, Workload},
        },
    },
    state::{
        replica::{Program, Versions},
        state_machine::StateMachine,
    },
};

/// A plan with its script, ready to run.
pub struct Run<'a, P, S: StateMachine> {
    plan: &'a Plan,
    workload: &'a dyn Workload<S>,
    adversaries: SortedMap<NodeId, Box<dyn Adversary<P>>>,
    script: Script,
}

impl<P, S: StateMachine> fmt::Debug for Run<'_, P, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Run").field("plan", self.plan).finish_non_exhaustive()
    }
}

const WORKLOAD: u64 = 4;

impl<'a, P: LogProtocol, S: StateMachine> Run<'a, P, S> {
    /// Draws everything that the seed determines, including the operations of `workload`.
    ///
    /// # Errors
    /// A text for people, if the workload cannot make an operation.
    pub fn new(plan: &'a Plan, workload: &'a dyn Workload<S>) -> Result<Self, String> {
        let script = draw_script::<P>(plan, &workload)?;
        Ok(Self { plan, workload, adversaries: SortedMap::new(), script })
    }

    /// Replaces a node by an adversary.
    #[must_use]
    pub fn with_adversary(mut self, node: NodeId, adversary: Box<dyn Adversary<P>>) -> Self {
        self.adversaries.insert(node, adversary);
        self
    }

    /// Runs the plan, and returns the report.
    pub fn report(self) -> Report {
        let Self { plan, workload, adversaries, script } = self;
        run_script::<P>(plan, script, &workload, adversaries)
    }
}

pub(crate) fn draw_script<P: LogProtocol>(
    plan: &Plan,
    workload: &dyn AnyWorkload,
) -> Result<Script, String> {
    if plan.nodes() > P::VOTERS_MAX as u64 {
        return Err(format!("the protocol has at most {} nodes", P::VOTERS_MAX));
    }
    let state = workload.state_type();
    let mut random = Random::new(plan.seed(), WORKLOAD);
    let mut bodies = workload::bodies(workload, &mut random, plan.operations())?;
    let able = plan.with_faults(plan.faults().within(P::faults()));
    let former = workload.former();
    let rollout = former.and_then(|former| Rollout::draw(&able, state, former));
    // The probes at the end must be known to all releases.
    let is_common =
        |name: &str| rollout.is_none_or(|rollout| rollout.program(Edition::Former).knows(name));
    let probes = workload::probes(workload, plan.seed(), is_common)?;
    let program = former.map_or(state.program, Program::with_all_commands);
    let mut begins = Versions::known(program.version());
    if rollout.is_some() {
        // The group learns of transactions too late, so its callers use none.
        begins.framework = Versions::FIRST.framework;
    } else if state.has_transactions() {
        transactional::combine(state, &mut bodies, plan.seed());
    }
    if state.effects.is_deletable && rollout.is_none() {
        super::effects::add_deletions(&mut bodies, plan.seed());
    }
    let declares_leases = bodies.iter().any(|(_, level)| *level == ReadLevel::Lease);
    let leases = match Capability::Leases.check(P::LACKS) {
        Ok(()) => Leases::draw(&able, declares_leases),
        Err(message) if declares_leases => return Err(message.to_owned()),
        Err(_) => Leases::default(),
    };
    let mut script = Script::draw(&able, (program, begins), bodies, probes, leases);
    if P::FLEXIBLE_QUORUMS {
        script.environment.draw_quorums(plan);
    }
    if P::BYZANTINE {
        script.byzantine = Some(ByzantineScript::draw(&able, &mut script.environment));
    }
    if let Some(rollout) = rollout {
        script.roll_out(&able, rollout);
    }
    script.add_incidents(&able);
    script.draw_serving(&able);
    Ok(script)
}

pub(crate) fn run_script<P: LogProtocol>(
    plan: &Plan,
    script: Script,
    workload: &dyn AnyWorkload,
    adversaries: SortedMap<NodeId, Box<dyn Adversary<P>>>,
) -> Report {
    let mut world = match World::<P>::new(plan, script, workload, adversaries) {
        Ok(world) => world,
        Err(failure) => {
            return Engine::<Event>::new(plan).into_report(plan, Some(failure), Reads::default());
        }
    };
    // A failed assertion in the code under test is reported as a failure of the run.
    let done = catch_unwind(AssertUnwindSafe(|| {
        // A diverged replica stops, and so the run may not end.
        world.run().map_err(|failure| match (&world.divergence, failure.flaw) {
            (Some(divergence), Flaw::Liveness) => {
                world.check_log().err().unwrap_or_else(|| divergence.clone())
            }
            _ => failure,
        })?;
        world.check_results()
    }));
    let failure = match done {
        Ok(done) => done.err(),
        Err(panic) => {
            let failure = Failure::of_panic(panic.as_ref(), world.engine.now);
            Some(Failure { evidence: world.node_states(), ..failure })
        }
    };
    world.engine.into_report(plan, failure, world.reads)
}

/// Runs `plan` with operations of `workload`.
///
/// # Errors
/// A text for people, if the workload cannot make an operation.
pub fn run<P: LogProtocol, S: StateMachine>(
    plan: &Plan,
    workload: &dyn Workload<S>,
) -> Result<Report, String> {
    Run::<P, S>::new(plan, workload).map(Run::report)
}

impl<P: LogProtocol> World<'_, P> {
    /// Checks the log against what callers were told. Returns the state and effects at its end.
    pub(crate) fn check_log(&self) -> Result<(bytes::Bytes, EffectModel), Failure> {
        let Script { rollout, program, versions, .. } = &self.script;
        let latest = rollout.map_or(*program, |rollout| rollout.program(Edition::Later));

        let checked = log_checker::check_log(
            self.group,
            latest,
            *versions,
            &self.decided,
            &self.engine.operations,
            self.workload,
        );
        checked.map_err(|contradiction| {
            let mut failure = self.engine.failure(contradiction.flaw, contradiction.what);
            let all = contradiction.operations;
            failure.evidence =
                all.iter().map(|operation| self.describe_operation(*operation)).collect();
            failure
        })
    }

    /// Checks the whole run after its end.
    fn check_results(&self) -> Result<(), Failure> {
        let (state, effects) = self.check_log()?;
        let observed = effects
            .check_observed(&self.observed, self.workload.state_type().effects.events.is_some());
        observed.map_err(|what| self.engine.failure(Flaw::ExactlyOnce, what))?;
        for (node, host) in self.hosts.iter().filter(|(node, _)| self.must_have_state(**node)) {
            if self.workload.encode(host.server.replica().machine()) != state
                || !effects.is_in(host.server.replica().effects())
            {
                let what = format!(
                    "the state of {node}{} differs from the state that the log gives if each \
                     command is executed once",
                    host.snapshot_remark()
                );
                return Err(self.engine.failure(Flaw::Divergence, what));
            }
        }
        self.divergence.clone().map_or(Ok(()), Err)
    }

    /// Describes an operation and its answer, for people.
    pub(crate) fn describe_operation(&self, operation: usize) -> String {
        let asked = self.engine.operations.get(operation);
        let call = transactional::describe(self.workload, &asked.body)
            + &describe_level(&asked.body, asked.level);
        let (end, text) = match &asked.returned {
            None => ("open".to_owned(), "has not ended".to_owned()),
            Some((_, at, ended)) => {
                let text = match ended {
                    Ended::Ok(reply) => {
                        transactional::describe_reply(self.workload, &asked.body, reply)
                    }
                    Ended::Applied(why) => format!("applied without a reply: {why}"),
                    Ended::Undone => "panicked and undone".to_owned(),
                    Ended::Unanswered(why) => format!("no answer: {why}"),
                    Ended::NotApplied(why) => format!("not applied: {why}"),
                    Ended::Unknown(why) => format!("unknown: {why}"),
                };
                (milliseconds(*at), text)
            }
        };
        let process = asked.process;
        let begin = milliseconds(asked.invoked_at);
        format!("process {process}, {begin} to {end}: {call} -> {text}")
    }
}
