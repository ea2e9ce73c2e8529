//! One run of a plan, with its report.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
};

use super::{
    byzantine::ByzantineScript,
    callers::describe_level,
    engine::Engine,
    event::Event,
    failure::{Failure, Flaw},
    group::Group,
    log_checker,
    operations::Ended,
    plan::Plan,
    protocol::Adversary,
    random::Random,
    report::Report,
    rollout::{Edition, Rollout},
    script::Script,
    served::Reads,
    service::milliseconds,
    transactional,
    workload::{self, Workload},
    world::World,
};
use crate::{
    log_protocol::LogProtocol,
    members::NodeId,
    replica::{Program, TRANSACTIONS_FROM, Versions},
    sorted::SortedMap,
    state_machine::StateMachine,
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
        let mut random = Random::new(plan.seed(), WORKLOAD);
        let mut bodies = workload::bodies(workload, &mut random, plan.operations())?;
        let able = plan.with_faults(plan.faults().within(P::faults()));
        let former = workload.former();
        let rollout = former.and_then(|former| Rollout::draw::<S>(&able, former));
        // The probes at the end must be known to all releases.
        let is_common =
            |name: &str| rollout.is_none_or(|rollout| rollout.program(Edition::Former).knows(name));
        let probes = workload::probes(workload, plan.seed(), is_common)?;
        let program = former.map_or_else(Program::of::<S>, Program::with_all_commands);
        let mut begins = Versions { program: program.version(), ..Versions::FIRST };
        // In runs with several releases, groups learn of transactions too late.
        if rollout.is_none() && transactional::has_commands::<S>() {
            begins.framework = TRANSACTIONS_FROM;
            transactional::combine::<S>(&mut bodies, plan.seed());
        }
        let mut script = Script::draw(&able, (program, begins), bodies, probes);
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
        Ok(Self { plan, workload, adversaries: SortedMap::new(), script })
    }

    pub(super) fn scripted(plan: &'a Plan, workload: &'a dyn Workload<S>, script: Script) -> Self {
        Self { plan, workload, adversaries: SortedMap::new(), script }
    }

    pub(super) fn into_script(self) -> Script {
        self.script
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
        let mut world = match World::<P, S>::new(plan, script, workload, adversaries) {
            Ok(world) => world,
            Err(failure) => {
                return Engine::<Event>::new(plan).into_report(
                    plan,
                    Some(failure),
                    Reads::default(),
                );
            }
        };
        // A failed assertion in the code under test is reported as a failure of the run.
        let done = catch_unwind(AssertUnwindSafe(|| {
            world.run()?;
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

impl<P: LogProtocol, S: StateMachine> World<'_, P, S> {
    /// Checks the whole run after its end.
    fn check_results(&self) -> Result<(), Failure> {
        let Script { rollout, program, versions, .. } = &self.script;
        let latest = rollout.map_or(*program, |rollout| rollout.program(Edition::Later));
        let basis = (self.group, latest, *versions);
        let checked =
            log_checker::check_log(basis, &self.decided, &self.engine.operations, self.workload);
        let state = checked.map_err(|contradiction| {
            let mut failure = self.engine.failure(contradiction.flaw, contradiction.what);
            let all = contradiction.operations;
            failure.evidence =
                all.iter().map(|operation| self.describe_operation(*operation)).collect();
            failure
        })?;
        for (node, host) in self.hosts.iter().filter(|(node, _)| self.must_have_state(**node)) {
            if log_checker::encoded(host.replica.machine()) != state {
                let what = format!(
                    "the state of {node}{} differs from the state that the log gives if each \
                     command is executed once",
                    host.snapshot_remark()
                );
                return Err(self.engine.failure(Flaw::Divergence, what));
            }
        }
        Ok(())
    }

    /// Describes an operation and its answer, for people.
    pub(super) fn describe_operation(&self, operation: usize) -> String {
        let Some(asked) = self.engine.operations.get(operation) else { return String::new() };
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
                    Ended::Unanswered(why) => format!("no answer: {why}"),
                    Ended::NotApplied(why) => format!("not applied: {why}"),
                    Ended::Unknown(why) => format!("unknown: {why}"),
                };
                (milliseconds(*at), text)
            }
        };
        let (process, begin) = (asked.process, milliseconds(asked.invoked_at));
        format!("process {process}, {begin} to {end}: {call} -> {text}")
    }
}
