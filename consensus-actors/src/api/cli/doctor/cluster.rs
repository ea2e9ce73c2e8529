//! The findings that follow from the diagnoses of a cluster's nodes.

use serde_json::Value;

use super::Findings;
use crate::{
    api::cli::json::{items, plain_text},
    base::error::ACCEPTORS_LOST,
    net::tls::WARN_DAYS,
};

/// The limits beyond which there is a finding. `ops/alerts.yml` has the same ones.
const LAG_MAX: u64 = 1_000;
const IN_DOUBT_MS_MAX: u64 = 10_000;

const SAME_RELEASE: &str = "`serve` with the same release on all nodes";

/// The diagnoses of the nodes that have answered, the called one first.
pub(super) struct Cluster<'a> {
    nodes: Vec<&'a Value>,
    unfit_to_join: &'a Value,
    /// Whether the members are fixed.
    has_keys: bool,
}

fn members(node: &Value) -> impl Iterator<Item = &Value> + Clone {
    items(&node["diagnosis"]["members"], "members")
}

fn voters<'a>(node: &'a Value, group: &str) -> impl Iterator<Item = &'a Value> + Clone {
    let votes = move |role: &Value| role["group"] == group && role["role"] != "learner";
    members(node).filter(move |member| items(member, "groups").any(votes))
}

fn find_group<'a>(node: &'a Value, name: &str) -> Option<&'a Value> {
    items(node, "groups").find(|group| group["name"] == name)
}

fn is_pending(node: &Value, name: &str) -> bool {
    node["diagnosis"]["groups"][name]["is_pending"] == true
}

impl<'a> Cluster<'a> {
    pub(super) fn new(answer: &'a Value) -> Self {
        let called = &answer["nodes"][0];
        let has_keys = called["diagnosis"]["has_keys"] == true
            || items(called, "groups").any(|group| group["protocol"] == "pbft");
        // A removed node answers for a few more seconds.
        let is_member = |node: &&Value| {
            items(&called["diagnosis"]["members"], "removed").all(|id| *id != node["node"])
        };
        let peers = items(answer, "nodes").skip(1).filter(is_member);
        let nodes = [called].into_iter().chain(peers).collect();
        Self { nodes, unfit_to_join: &answer["unfit_to_join"], has_keys }
    }

    pub(super) fn check(&self, out: &mut Findings) {
        for node in &self.nodes {
            self.check_node(node, out);
            // A node that is no member has no current view of the groups.
            if node["standing"] != "member" {
                continue;
            }
            self.check_members(node, out);
            self.check_joining(node, out);
            for group in items(node, "groups") {
                let name = plain_text(&group["name"]);
                self.check_service(node, &name, group, out);
                self.check_state(&node["node"], &name, group, out);
            }
        }
        self.check_clocks(out);
        self.check_releases(out);
        if out.0.is_empty() {
            self.check_readiness(out);
        }
        self.check_voters(out);
    }

    /// Reports the reasons that no other finding explains.
    fn check_readiness(&self, out: &mut Findings) {
        for node in &self.nodes {
            if let Some(reason) = node["diagnosis"]["unready"].as_str() {
                let problem = format!("node {} is not ready: {reason}", node["node"]);
                out.add(problem, "read its log if this lasts");
            }
        }
    }

    fn node(&self, id: &Value) -> Option<&Value> {
        self.nodes.iter().copied().find(|node| node["node"] == *id)
    }

    fn has_leader(&self, name: &str) -> bool {
        let members = self.nodes.iter().filter(|node| node["standing"] == "member");
        members.filter_map(|node| find_group(node, name)).any(|group| !group["leader"].is_null())
    }

    /// Returns false if a group has lost its leader, so that a change of members is refused.
    fn can_change_members(&self) -> bool {
        let called = self.nodes[0];
        let mut names = items(called, "groups").map(|group| plain_text(&group["name"]));
        called["standing"] != "member"
            || names.all(|it| self.has_leader(&it) || is_pending(called, &it))
    }

    /// Says how to get rid of a node.
    fn replace(&self, node: &Value) -> String {
        if self.has_keys {
            return "`backup save` on another node and `backup restore`, as in \
                    docs/protocols/pbft.md#a-node-has-lost-its-disk"
                .to_owned();
        }
        if !self.can_change_members() {
            return "first give all groups a leader".to_owned();
        }
        let at = if self.nodes[0]["standing"] == "member" { "" } else { " --addr MEMBER" };
        format!("start a new node with --join, and run `replace {node} NEW_ID ADDRESS{at}`")
    }

    fn check_node(&self, status: &Value, out: &mut Findings) {
        let (node, tls) = (&status["node"], &status["tls"]);
        match (status["standing"].as_str(), status["diagnosis"]["join_refusal"].as_str()) {
            (Some("waiting"), Some(reason)) => {
                out.add(
                    format!("node {node} cannot join: {reason}"),
                    "correct it, and restart the node",
                );
            }
            (Some("waiting"), None) if self.has_keys => out.add(
                format!("node {node} cannot join a cluster with keys"),
                "stop it, and see docs/protocols/pbft.md#members",
            ),
            (Some("waiting"), None) => out.add(
                format!("node {node} is not a member yet"),
                format!("`add {node} --addr MEMBER`"),
            ),
            (Some("removed"), _) => {
                out.add(
                    format!("node {node} was removed"),
                    "stop it, and run `doctor --addr MEMBER`",
                );
            }
            (Some("refused"), _) => out.add(plain_text(&status["refusal"]), self.replace(node)),
            _ => {}
        }
        if status["disk_full"] == true {
            out.add(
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
            out.add(
                format!("the certificate of node {node}, or its issuer, {when}"),
                "`tls renew DIR`, and copy the new files to the nodes; for an issuer, see \
                 docs/operating.md#replace-the-authority",
            );
        }
        if let Some(error) = tls["reload_error"].as_str() {
            out.add(format!("node {node}: {error}"), "correct the file, then run `doctor`");
        }
        if tls["mode"] == "optional" {
            out.add(
                format!("node {node} still accepts plain TCP"),
                "once all nodes have TLS: `serve --tls-mode required`",
            );
        }
        for service in items(status, "participants").filter(|it| it["in_doubt"] != 0) {
            out.add(
                format!("service {} is down or has branches in doubt", service["name"]),
                "start it, and run `tx list`",
            );
        }
        if status["directory"]["acceptors_lost"] == true {
            out.add(ACCEPTORS_LOST, "read docs/decisions.md, then run `accept-loss`");
        } else if status["standing"] == "member"
            && items(&status["directory"], "awaited_acceptors").next().is_some()
        {
            out.add(
                "decisions and Paxos Commit wait for the votes of their former acceptors",
                format!(
                    "keep the nodes {} running, or start them",
                    status["directory"]["awaited_acceptors"]
                ),
            );
        }
    }

    fn check_members(&self, node: &Value, out: &mut Findings) {
        let is_called = node["node"] == self.nodes[0]["node"];
        for member in members(node) {
            let id = &member["id"];
            let reason = member["refusal"].as_str().map(|it| format!(": {it}")).unwrap_or_default();
            let is_up = |node: &&Value| members(node).any(|it| it["id"] == *id && it["up"] == true);
            if member["up"] == false && self.nodes.iter().any(is_up) {
                out.add(
                    format!("node {id} cannot be reached from node {}{reason}", node["node"]),
                    "check the network and the addresses between them",
                );
            } else if member["up"] == false && is_called {
                out.add(
                    format!("node {id} cannot be reached{reason}"),
                    format!("run `doctor` there; if it is lost, {}", self.replace(id)),
                );
            } else if member["up"] == true
                && items(member, "groups").any(|it| it["behind"].as_u64() > Some(LAG_MAX))
            {
                out.add(
                    format!("node {id} lacks more than {LAG_MAX} entries"),
                    "check its disk and its network if this lasts",
                );
            }
        }
    }

    fn check_voters(&self, out: &mut Findings) {
        let node = self.nodes[0];
        let votes = |member: &&Value| items(member, "groups").any(|it| it["role"] != "learner");
        if node["standing"] == "member"
            && matches!(members(node).filter(votes).count(), 1 | 2)
            && self.can_change_members()
        {
            let fix = match self.has_keys {
                true => "see docs/protocols/pbft.md#members",
                false => "start another node with --join, and run `add ID ADDRESS`",
            };
            out.add("with fewer than three voters, one failure stops the cluster", fix);
        } else if node["standing"] == "member" && self.can_change_members() {
            for name in items(node, "groups").map(|group| plain_text(&group["name"])) {
                if matches!(voters(node, &name).count(), 1 | 2) {
                    out.add(
                        format!("with fewer than three voters, one failure stops {name}"),
                        format!("`add ID --group {name}`"),
                    );
                }
            }
        }
    }

    fn check_joining(&self, node: &Value, out: &mut Findings) {
        for waiting in items(&node["diagnosis"]["members"], "waiting") {
            let id = &waiting["id"];
            let fix = match self.unfit_to_join[id.to_string()].as_str() {
                _ if self.has_keys => "stop it, and see docs/protocols/pbft.md#members".to_owned(),
                Some(reason) => reason.to_owned(),
                None if !self.can_change_members() => "first give all groups a leader".to_owned(),
                None => format!("`add {id} {}`", plain_text(&waiting["address"])),
            };
            out.add(format!("node {id} waits to be added"), fix);
        }
        for caller in items(&node["diagnosis"], "refused_callers") {
            out.add(
                format!("node {} has just refused a caller: {}", node["node"], plain_text(caller)),
                "correct or stop the caller",
            );
        }
    }

    /// Checks that a group serves the calls that a node takes.
    fn check_service(&self, node: &Value, name: &str, group: &Value, out: &mut Findings) {
        let (id, probe) = (&node["node"], &node["diagnosis"]["groups"][name]);
        for member in items(group, "members") {
            if self.node(member).is_some_and(|it| find_group(it, name).is_none()) {
                out.add(format!("node {member} does not host {name}"), SAME_RELEASE);
            }
        }
        if is_pending(node, name) {
            out.add(
                format!("{name} has no leader, because it is new and has not begun"),
                format!("{SAME_RELEASE}, and start or replace those that are down"),
            );
        } else if items(probe, "removed").any(|removed| removed == id) {
            out.add(
                format!("node {id} was removed from {name}, and cannot serve it"),
                format!("`remove {id}`; then start a new node with --join, and add it"),
            );
        } else if !self.has_leader(name) && !items(group, "members").any(|it| it == id) {
            out.add(format!("node {id} reaches no leader of {name}"), "start the missing nodes");
        } else if !items(group, "members").any(|member| member == id) {
            out.add(
                format!("node {id} is not a member of {name}"),
                format!("`add {id} --addr MEMBER`"),
            );
        } else if !self.has_leader(name) {
            out.add(format!("{name} has no leader"), self.leaderless_fix(name, group));
        } else if group["leader"].is_null() {
            out.add(format!("node {id} does not know the leader of {name}"), "check its network");
        } else if let Some(obstacle) = probe["obstacle"].as_str() {
            out.add(obstacle, "mend the other findings");
        } else if probe["answers"] == false && group["stopped"].is_null() {
            out.add(
                format!("{name} has a leader, but does not answer node {id}"),
                "read the logs of this node and of the leader",
            );
        }
    }

    /// Advises a recovery only if no node that is up may see a leader, or may elect one.
    fn leaderless_fix(&self, name: &str, group: &Value) -> String {
        let mut up = self.nodes.iter().flat_map(|it| members(it)).filter(|it| it["up"] == true);
        if up.any(|member| self.node(&member["id"]).is_none()) {
            return "start the missing nodes, and run `doctor` on the others".to_owned();
        }
        let voters = voters(self.nodes[0], name);
        let down = voters.clone().filter(|member| member["up"] == false).count() as u64;
        let tolerated = group["pbft"]["faulty_max"].as_u64();
        if down <= tolerated.unwrap_or_else(|| (voters.count() as u64).saturating_sub(1) / 2) {
            return "enough nodes are up: mend the other findings, and read their logs".to_owned();
        }
        let keys = if tolerated.is_some() { " --keys DIR" } else { "" };
        format!("start the missing nodes; if a majority is lost, `recover DIR{keys}`")
    }

    fn check_state(&self, node: &Value, name: &str, group: &Value, out: &mut Findings) {
        match (group["stopped"].as_str(), group["comparison"]["result"].as_str()) {
            (Some(reason), result) => {
                let fix = match result {
                    Some("diverged") if self.has_keys => "see docs/monitoring.md#divergence".into(),
                    Some("diverged") => self.replace(node),
                    _ => "`serve` with a release that can read it".to_owned(),
                };
                out.add(format!("{name} has stopped on node {node}: {reason}"), fix);
            }
            (None, Some("disputed")) => out.add(
                format!("the replicas of {name} differ in {}", group["comparison"]["fields"]),
                "correct the commands; `backup save` from the best node, then `backup restore`",
            ),
            (None, _) => {}
        }
        for peer in items(group, "stopped_on").filter(|peer| self.node(peer).is_none()) {
            out.add(format!("{name} has stopped on node {peer}"), "run `doctor` there");
        }
        if group["disk_stalls"] == true && self.node(node).is_none_or(|it| it["disk_full"] != true)
        {
            out.add(format!("the disk of node {node} stalls"), self.replace(node));
        }
        if group["transactions"]["oldest_ms"].as_u64() > Some(IN_DOUBT_MS_MAX) {
            out.add(
                format!("a transaction is in doubt in {name}"),
                "`tx list`; if its home is lost, `tx resolve ID abort --reason WHY`",
            );
        }
        let mut versions = group["versions"].as_object().into_iter().flat_map(|it| it.values());
        if versions.any(|version| !version.is_null() && *version != group["program_version"]) {
            out.add(format!("the members of {name} run different versions"), SAME_RELEASE);
        }
        for evidence in items(&group["pbft"], "evidence") {
            out.add(
                plain_text(&evidence["summary"]),
                "`evidence verify FILE --keys DIR`, and stop that node",
            );
        }
    }

    /// Compares each clock with the middle one. Half of the limit leaves time to correct them.
    fn check_clocks(&self, out: &mut Findings) {
        let (called, diagnosis) = (&self.nodes[0]["node"], &self.nodes[0]["diagnosis"]);
        let peers = items(diagnosis, "peers");
        let peers = peers.filter_map(|peer| Some((peer["clock_offset_ms"].as_i64()?, &peer["id"])));
        let mut clocks: Vec<_> = peers.chain([(0, called)]).collect();
        clocks.sort_by_key(|(offset, _)| *offset);
        let (middle, reference) = clocks[clocks.len() / 2];
        let limit = diagnosis["clock_error_max_ms"].as_u64().unwrap_or_default() / 2;
        for (offset, node) in clocks.into_iter().filter(|(it, _)| it.abs_diff(middle) > limit) {
            let seconds = offset.abs_diff(middle) as f64 / 1e3;
            let side = if offset < middle { "behind" } else { "ahead of" };
            out.add(
                format!(
                    "the clock of node {node} is {seconds:.1} s {side} that of node {reference}"
                ),
                "synchronize the clocks of the machines",
            );
        }
    }

    fn check_releases(&self, out: &mut Findings) {
        let called = self.nodes[0];
        let release = |node: &Value| match node["diagnosis"]["program_release"].as_str() {
            Some(program) => format!("{program} with framework {}", plain_text(&node["version"])),
            None => format!("framework {}", plain_text(&node["version"])),
        };
        let is_member = |peer: &&Value| members(called).any(|member| member["id"] == peer["id"]);
        for peer in items(&called["diagnosis"], "peers").filter(is_member) {
            let id = &peer["id"];
            match self.node(id).map(release) {
                Some(theirs) if theirs == release(called) => {}
                Some(theirs) => out.add(
                    format!(
                        "node {id} runs {theirs}, and node {} {}",
                        called["node"],
                        release(called)
                    ),
                    SAME_RELEASE,
                ),
                None if peer["is_older"] == true => out.add(
                    format!("node {id} runs an earlier release of the framework"),
                    format!("{SAME_RELEASE}; until then, run `doctor` there too"),
                ),
                None => out.add(
                    format!("node {id} is connected, but does not answer"),
                    "run `doctor` there",
                ),
            }
        }
    }
}
