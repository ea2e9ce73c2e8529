//! `doctor`: reads the configuration and a node's view of its cluster, and says what to mend.

use std::process::ExitCode;

use serde::Serialize;
use serde_json::{Value, json};

use super::{
    endpoint::Endpoint,
    http,
    json::{items, plain_text},
    members::request_members,
    options::{Output, Target},
    say, serve,
};
use crate::{
    config::Sources,
    error::{Code, Result},
    node::security::Security,
    tls::WARN_DAYS,
};

/// The limits beyond which there is a finding. `ops/alerts.yml` has the same ones.
const LAG_MAX: u64 = 1_000;
const IN_DOUBT_MS_MAX: u64 = 10_000;

#[derive(Default, Serialize)]
struct Findings(Vec<Finding>);

#[derive(PartialEq, Serialize)]
struct Finding {
    problem: String,
    fix: String,
}

/// Prints the findings. Returns exit code 1 if there are any.
pub(super) fn doctor(target: &Target) -> ExitCode {
    let mut findings = Findings::default();
    findings.check_configuration(target);
    if let Err(error) = target.address().and_then(|node| findings.check_cluster(&node)) {
        findings.add(
            error.message(),
            match error.code() {
                Code::Unreachable => "start it with `serve`, or run `doctor --addr OTHER_NODE`",
                Code::Unauthenticated | Code::Forbidden => "`tls client DIR NAME --role read`",
                _ => "correct it, then run `doctor`",
            },
        );
    }
    match target.output {
        Output::Json => say(json!({ "findings": findings })),
        Output::Table if findings.0.is_empty() => say("no findings"),
        Output::Table => findings
            .0
            .iter()
            .for_each(|it| say(format_args!("! {}\n  fix: {}", it.problem, it.fix))),
    }
    if findings.0.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn replace(node: &Value) -> String {
    format!("start a new node with --join, and run `replace {node} NEW_ID ADDRESS`")
}

impl Findings {
    fn add(&mut self, problem: impl Into<String>, fix: impl Into<String>) {
        let (problem, fix) = (problem.into(), fix.into());
        if self.0.iter().all(|known| known.problem != problem) {
            self.0.push(Finding { problem, fix });
        }
    }

    fn check_configuration(&mut self, target: &Target) {
        let sources = Sources { file: target.configured.config.clone(), flags: Vec::new() };
        let problems = match sources.read() {
            // The configuration of an operator's machine, or one for all nodes, is incomplete.
            Ok(layers) if !layers.missing().is_empty() => Vec::new(),
            Ok(layers) => {
                Vec::from_iter(serve::complete(layers).and_then(|it| Security::open(&it)).err())
            }
            Err(problems) => problems,
        };
        problems
            .iter()
            .for_each(|it| self.add(it.message(), "correct it, then run `config check`"));
    }

    fn check_cluster(&mut self, node: &Endpoint) -> Result {
        let members = request_members(node)?;
        let (_, status) = http::get(node, "/v1/status", &[])?;
        self.check_node(&status);
        self.check_members(&members);
        for group in items(&status, "groups") {
            let name = plain_text(&group["name"]);
            self.check_group(&status["node"], &name, group);
            if group["sagas"] == true && !group["leader"].is_null() {
                let query = [("stuck".to_owned(), "true".to_owned())];
                let (_, stuck) = http::get(node, &http::path(&["v1", "sagas", &name]), &query)?;
                for id in items(&stuck, "sagas").map(|saga| plain_text(&saga["id"])) {
                    self.add(
                        format!("saga {id} of {name} is stuck"),
                        format!(
                            "`saga show {name} {id}`, then `saga retry`, `cancel` or `abandon`"
                        ),
                    );
                }
            }
        }
        Ok(())
    }

    fn check_node(&mut self, status: &Value) {
        let (node, tls) = (&status["node"], &status["tls"]);
        match status["standing"].as_str() {
            Some("waiting") => self.add(
                format!("node {node} is not a member yet"),
                format!("`add {node} --addr MEMBER`"),
            ),
            Some("removed") => self
                .add(format!("node {node} was removed"), "stop it, and run `doctor --addr MEMBER`"),
            Some("refused") => self.add(plain_text(&status["refusal"]), replace(node)),
            _ => {}
        }
        if status["disk_full"] == true {
            self.add(
                format!("the disk of node {node} is full"),
                "free space, but delete nothing in the data directory; check with `df`",
            );
        }
        if let Some(days) = tls["days_left"].as_f64().filter(|days| *days < WARN_DAYS) {
            let when = if days < 0.0 {
                "has expired".to_owned()
            } else {
                format!("expires in {days:.1} days")
            };
            self.add(
                format!("the certificate of node {node} {when}"),
                "`tls renew DIR`, and copy the new files to the nodes",
            );
        }
        if let Some(error) = tls["reload_error"].as_str() {
            self.add(error, "correct the file, then run `doctor`");
        }
        if tls["mode"] == "optional" {
            self.add(
                format!("node {node} still accepts plain TCP"),
                "once all nodes have TLS: `serve --tls-mode required`",
            );
        }
        for service in items(status, "participants").filter(|it| it["in_doubt"] != 0) {
            self.add(
                format!("service {} is down or has branches in doubt", service["name"]),
                "start it, and run `tx list`",
            );
        }
    }

    fn check_members(&mut self, members: &Value) {
        for member in items(members, "members") {
            let id = &member["id"];
            if member["up"] == false {
                let reason =
                    member["refusal"].as_str().map(|it| format!(": {it}")).unwrap_or_default();
                self.add(
                    format!("node {id} cannot be reached{reason}"),
                    format!("run `doctor` there; if it is lost, {}", replace(id)),
                );
            } else if items(member, "groups").any(|it| it["behind"].as_u64() > Some(LAG_MAX)) {
                self.add(
                    format!("node {id} lacks more than {LAG_MAX} entries"),
                    "run `doctor` there",
                );
            }
        }
        for id in items(members, "waiting").map(|it| &it["id"]) {
            self.add(format!("node {id} waits to be added"), format!("`add {id}`"));
        }
        let votes = |member: &&Value| items(member, "groups").any(|it| it["role"] != "learner");
        if items(members, "members").filter(votes).count() < 3 {
            self.add(
                "with fewer than three voters, one failure stops the cluster",
                "start another node with --join, and run `add ID ADDRESS`",
            );
        }
    }

    fn check_group(&mut self, node: &Value, name: &str, group: &Value) {
        if group["leader"].is_null() {
            self.add(
                format!("{name} has no leader"),
                "start the missing nodes; if a majority is lost, `recover DIR`",
            );
        }
        match (group["stopped"].as_str(), group["comparison"]["result"].as_str()) {
            (Some(reason), result) => {
                let fix = if result == Some("diverged") {
                    replace(node)
                } else {
                    "`serve` with a release that can read it".to_owned()
                };
                self.add(format!("{name} has stopped on node {node}: {reason}"), fix);
            }
            (None, Some("disputed")) => self.add(
                format!("the replicas of {name} differ in {}", group["comparison"]["fields"]),
                "correct the commands; `backup save` from the best node, then `backup restore`",
            ),
            (None, _) => {}
        }
        for peer in items(group, "stopped_on").filter(|peer| *peer != node) {
            self.add(format!("{name} has stopped on node {peer}"), "run `doctor` there");
        }
        if group["disk_stalls"] == true {
            self.add(format!("the disk of node {node} stalls"), replace(node));
        }
        if group["transactions"]["oldest_ms"].as_u64() > Some(IN_DOUBT_MS_MAX) {
            self.add(
                format!("a transaction is in doubt in {name}"),
                "`tx list`; if its home is lost, `tx resolve ID abort --reason WHY`",
            );
        }
        let mut versions = group["versions"].as_object().into_iter().flat_map(|it| it.values());
        if versions.any(|version| !version.is_null() && *version != group["program_version"]) {
            self.add(
                format!("the members of {name} run different versions"),
                "`serve` with the same release on all nodes",
            );
        }
        for evidence in items(&group["pbft"], "evidence") {
            self.add(
                plain_text(&evidence["summary"]),
                "`evidence verify FILE --keys DIR`, and stop that node",
            );
        }
    }
}
