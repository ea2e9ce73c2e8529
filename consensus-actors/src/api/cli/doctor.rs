//! `doctor`: reads the configuration and the state of all nodes, and says what to mend.

use std::{process::ExitCode, thread, time::Duration};

use serde_json::{Value, json};

use super::{
    endpoint::Endpoint,
    http,
    json::typed,
    members::request_members,
    options::{Output, Target},
    say, serve, storage,
};
use crate::{
    answers::{Diagnoses, GroupState, NodeStatus, Problem, SagaRow, Sagas},
    api::findings::{Findings, cluster},
    base::error::{Code, Error, Result},
    config::Sources,
    node::access::security::Security,
};

/// With findings, the cluster is asked again after this time. An election, or a connection after a
/// restart, has usually ended by then.
const SECOND_LOOK_AFTER: Duration = Duration::from_secs(1);

/// Prints the families on disk and the findings. Returns exit code 1 if there are findings.
pub(super) fn doctor(target: &Target) -> ExitCode {
    let mut findings = Findings::default();
    findings.check_configuration(target);
    let checked = target.address().and_then(|node| findings.check_cluster(&node));
    if let Err(error) = &checked {
        findings.add(
            error.message(),
            match error.code() {
                Code::Unreachable => "start it with `serve`, or run `doctor --addr OTHER_NODE`",
                Code::Unauthenticated | Code::Forbidden => "`tls client DIR NAME --role read`",
                _ => "correct it, then run `doctor`",
            },
        );
    }
    let nodes = checked.unwrap_or_default();
    match target.output {
        Output::Json => say(json_report(&findings, &nodes)),
        Output::Table => {
            storage::print_usage(&nodes);
            if findings.0.is_empty() {
                say("no findings");
            }
            for finding in &findings.0 {
                say(format_args!("! {}\n  fix: {}", finding.problem, finding.fix));
            }
        }
    }
    if findings.0.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn json_report(findings: &Findings, nodes: &[NodeStatus]) -> Value {
    let mut report = json!({ "findings": findings });
    for node in nodes.iter().filter(|node| !node.storage.is_empty()) {
        report["storage"][node.node.to_string()] = json!(node.storage);
    }
    report
}

/// Returns the diagnoses of all nodes that answer.
fn diagnose(node: &Endpoint) -> Result<Diagnoses> {
    // This also reports a refusal of the caller.
    request_members(node)?;
    let (_, body) = http::get(node, "/v1/status", &[("diagnose".into(), "true".into())])?;
    let answer: Diagnoses = typed(&body)?;
    if answer.nodes.is_empty() {
        return Err(Error::new(Code::Unreachable, typed::<Problem>(&body)?.detail));
    }
    Ok(answer)
}

impl Findings {
    fn check_configuration(&mut self, target: &Target) {
        let sources = Sources { file: target.configured.config.clone(), flags: Vec::new() };
        let problems = match sources.read() {
            // The configuration of an operator's machine, or one for all nodes, is incomplete.
            Ok(layers) if !layers.missing().is_empty() => Vec::new(),
            Ok(layers) => Vec::from_iter(
                serve::complete(layers).and_then(|settings| Security::open(&settings)).err(),
            ),
            Err(problems) => problems,
        };
        for problem in &problems {
            self.add(problem.message(), "correct it, then run `config check`");
        }
    }

    /// Adds the findings about the cluster. Returns the status of each node that has answered.
    fn check_cluster(&mut self, node: &Endpoint) -> Result<Vec<NodeStatus>> {
        let mut answer = diagnose(node)?;
        let mut first = Self::default();
        cluster::Cluster::new(&answer).check(&mut first);
        if !first.0.is_empty() {
            thread::sleep(SECOND_LOOK_AFTER);
            answer = diagnose(node)?;
            cluster::Cluster::new(&answer).check(self);
        }
        let called = &answer.nodes[0];
        for GroupState { name, sagas, leader, .. } in &called.groups {
            let answers = cluster::probe(called, name)
                .is_none_or(|probe| probe.answers != Some(false) && probe.obstacle.is_none());
            if *sagas && leader.is_some() && answers {
                let query = [("stuck".to_owned(), "true".to_owned())];
                let (_, stuck) = http::get(node, &http::path(&["v1", "sagas", name]), &query)?;
                for SagaRow { id, .. } in typed::<Sagas>(&stuck)?.sagas {
                    self.add_stuck_saga(name, &id);
                }
            }
        }
        Ok(answer.nodes)
    }
}
