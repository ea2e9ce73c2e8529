//! Selects the runs of a test, and plays them.

use std::collections::BTreeSet;

use consensus_core::{
    saga::{Class, Op, Seq},
    sorted::SortedMap,
};

use super::{
    case::Case,
    profile::Profile,
    report::{Broken, Report, Trial},
    script::{Fault, Scenario, Script, attempts_max},
    test_run::run_script,
};

/// The maximum number of runs of one kind in the test of a saga. If there are more, some are left
/// out evenly.
///
/// A saga of `n` steps has up to `3n` runs in which a step fails, and two for each step that can be
/// undone. For repeated requests, for lost replies and for crashes after a record, there are about
/// `n` runs for each step that is refused. So sagas of a dozen steps have all of their runs. The
/// runs in which a step or a compensation fails are never left out.
pub const RUNS_MAX: usize = 1_024;

/// The runs of a test.
pub(super) struct Runs<'a> {
    case: &'a Case,
    /// The profiles from which other runs are derived.
    profiles: SortedMap<Scenario, Profile>,
    played: u64,
    report: Report,
}

/// Plays all runs of these kinds.
///
/// # Errors
/// [`Broken`] for the first run that fails.
pub(super) async fn run_all(case: &Case, trials: &BTreeSet<Trial>) -> Result<Report, Broken> {
    let report = Report::new(case.graph.to_string());
    let mut runs = Runs { case, profiles: SortedMap::new(), played: 0, report };
    runs.profile(Scenario::Plain).await?;
    runs.report.add(Trial::Plain, 1, 0);
    for trial in trials {
        let scripts = match trial {
            Trial::Plain => continue,
            Trial::FailEachStep => runs.failing(),
            Trial::RepeatEachStep => runs.repeating().await?,
            Trial::LoseEachReply => runs.losing().await?,
            Trial::CrashAfterEachRecord => runs.crashing().await?,
            Trial::FailEachUndo => runs.undoing().await?,
        };
        let all = scripts.len();
        let scripts = thinned(scripts, RUNS_MAX);
        runs.report.add(*trial, scripts.len(), all - scripts.len());
        for script in scripts {
            runs.run(script).await?;
        }
    }
    Ok(runs.report)
}

impl Runs<'_> {
    /// Plays a run, unless it was already played for the profile of its scenario.
    async fn run(&mut self, script: Script) -> Result<(), Broken> {
        if script.fault == Fault::None {
            return self.profile(script.scenario).await.map(drop);
        }
        self.run_now(script).await.map(drop)
    }

    async fn run_now(&mut self, script: Script) -> Result<Profile, Broken> {
        self.played += 1;
        run_script(self.case, script, self.played).await
    }

    /// Returns the profile of the run in which only this scenario goes wrong.
    async fn profile(&mut self, scenario: Scenario) -> Result<Profile, Broken> {
        if let Some(profile) = self.profiles.get(&scenario) {
            return Ok(profile.clone());
        }
        let profile = self.run_now(Script { scenario, ..Script::PLAIN }).await?;
        self.profiles.insert(scenario, profile.clone());
        Ok(profile)
    }

    /// Returns the runs in which a step is refused, its requests are lost, or its replies are lost.
    fn failing(&self) -> Vec<Script> {
        let graph = &self.case.graph;
        let scenarios = graph.steps().flat_map(|(step, _)| {
            [Scenario::Refused(step), Scenario::RequestsLost(step), Scenario::RepliesLost(step)]
        });
        scenarios.map(|scenario| Script { scenario, ..Script::PLAIN }).collect()
    }

    /// Returns the runs in which a request of a scenario arrives twice.
    async fn repeating(&mut self) -> Result<Vec<Script>, Broken> {
        let mut scripts = Vec::new();
        for scenario in self.scenarios().await? {
            let profile = self.profile(scenario).await?;
            let faults = profile.requests.iter().map(|(effect, _)| Fault::Twice(*effect));
            scripts.extend(faults.map(|fault| Script { scenario, fault }));
        }
        Ok(scripts)
    }

    /// Returns the runs in which a reply of a scenario is lost, if its step is then requested
    /// again.
    async fn losing(&mut self) -> Result<Vec<Script>, Broken> {
        let mut scripts = Vec::new();
        for scenario in self.scenarios().await? {
            let profile = self.profile(scenario).await?;
            for (effect, is_heard) in profile.requests {
                if is_heard && attempts_max(&self.case.graph, effect.0) > 1 {
                    scripts.push(Script { scenario, fault: Fault::ReplyLost(effect) });
                }
            }
        }
        Ok(scripts)
    }

    /// Returns the runs in which the executor stops after a record of a scenario. Its requests in
    /// flight are lost or carried out.
    async fn crashing(&mut self) -> Result<Vec<Script>, Broken> {
        let mut scripts = Vec::new();
        for scenario in self.scenarios().await? {
            let profile = self.profile(scenario).await?;
            for (after, asks) in (1..).map(Seq).zip(profile.records) {
                for delivers in [false, true] {
                    if asks || !delivers {
                        let fault = Fault::Crash { after, delivers };
                        scripts.push(Script { scenario, fault });
                    }
                }
            }
        }
        Ok(scripts)
    }

    /// Returns the runs in which a compensation is refused, or its replies are lost.
    async fn undoing(&mut self) -> Result<Vec<Script>, Broken> {
        let scenario = self.turning().await?;
        let steps = self.case.graph.steps();
        let undone = steps.filter(|(_, step)| step.class == Class::Compensatable);
        let faults =
            undone.flat_map(|(step, _)| [Fault::UndoRefused(step), Fault::UndoRepliesLost(step)]);
        Ok(faults.map(|fault| Script { scenario, fault }).collect())
    }

    /// Returns the scenarios that are combined with other faults: the plain one, those in which a
    /// step up to the pivot is refused, and the one in which everything is undone.
    async fn scenarios(&mut self) -> Result<Vec<Scenario>, Broken> {
        let turning = self.turning().await?;
        let steps = self.case.graph.steps();
        let refused = steps.filter(|(_, step)| step.class != Class::Retriable);
        let mut scenarios = vec![Scenario::Plain];
        scenarios.extend(refused.map(|(step, _)| Scenario::Refused(step)));
        if !scenarios.contains(&turning) {
            scenarios.push(turning);
        }
        Ok(scenarios)
    }

    /// Returns the scenario in which all steps that can be undone are done, and then undone.
    async fn turning(&mut self) -> Result<Scenario, Broken> {
        if let Some(pivot) = self.case.graph.pivot() {
            return Ok(Scenario::Refused(pivot));
        }
        let plain = self.profile(Scenario::Plain).await?;
        let mut actions = plain.requests.iter().filter(|((_, op), _)| *op == Op::Action);
        let ((last, _), _) = actions.next_back().expect("a saga that completes has asked");
        let class = self.case.graph.step(*last).map(|step| step.class);
        let is_undone = class == Some(Class::Compensatable);
        Ok(if is_undone { Scenario::RepliesLost(*last) } else { Scenario::Refused(*last) })
    }
}

/// Returns at most `most` of the runs, evenly spread, with the first and the last.
fn thinned(scripts: Vec<Script>, most: usize) -> Vec<Script> {
    let all = scripts.len();
    if all <= most {
        return scripts;
    }
    (0..most).filter_map(|at| scripts.get(at * (all - 1) / (most - 1)).copied()).collect()
}

#[cfg(test)]
mod tests {
    use consensus_core::saga::StepId;

    use super::*;

    // Goal: if there are too many runs, the maximum number is kept, evenly spread from the first to
    // the last and without repetitions.
    #[test]
    fn runs_are_left_out_evenly() {
        let scripts = |count: u16| -> Vec<Script> {
            let steps = (0..count).map(StepId);
            steps
                .map(|step| Script { scenario: Scenario::Refused(step), ..Script::PLAIN })
                .collect()
        };
        for count in [0, 1, 9, 10] {
            assert_eq!(thinned(scripts(count), 10), scripts(count));
        }
        for count in [11, 19, 20, 1_000] {
            let left = thinned(scripts(count), 10);
            let all = scripts(count);
            assert_eq!((left.len(), left[0], left[9]), (10, all[0], all[all.len() - 1]));
            let places = left
                .iter()
                .map(|script| all.iter().position(|candidate| candidate == script).unwrap());
            let places: Vec<usize> = places.collect();
            let widths = places.windows(2).map(|two| two[1] - two[0]);
            let least = widths.clone().min().unwrap();
            let most = widths.max().unwrap();
            assert!(least > 0 && most - least <= 1, "{places:?}");
        }
    }
}
