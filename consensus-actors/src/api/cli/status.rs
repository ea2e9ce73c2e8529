//! `status`: one line for each group, as the called node sees it.

use std::process::ExitCode;

use comfy_table::{Table, presets};
use serde_json::Value;

use super::{
    http,
    json::{items, plain_text},
    options::{self, Output},
    say,
};
use crate::base::error::{Code, Error, Result};

/// Shows the state of the groups. Returns exit code 0 if each has a leader or needs none, else 1.
pub(super) fn status(options: &options::Status) -> Result<ExitCode> {
    let addr = &options.target.address()?;
    let (code, body) = http::get(addr, "/v1/status", &[])?;
    let groups = body.get("groups").and_then(Value::as_array).filter(|_| code == 200);
    let groups = groups.ok_or_else(|| {
        Error::new(Code::Unreachable, format!("the server at {addr} is not a node; check --addr"))
    })?;
    match options.target.output {
        Output::Json => say(&body),
        Output::Table => print_table(&body, groups),
    }
    let led = groups.iter().all(|it| !it["leader"].is_null() || !it["eventual"].is_null());
    Ok(if led { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print_table(body: &Value, groups: &[Value]) {
    let text = |value: &Value, name: &str| match value.get(name) {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    };
    let clients = |name: &str| body.get("clients")?.get(name)?.as_u64();
    let clients = match clients("connected").zip(clients("max")) {
        None | Some((0, _)) => String::new(),
        Some((connected, max)) => format!(", {connected} of {max} remote clients"),
    };
    say(format_args!("node {} of cluster {}{clients}", text(body, "node"), text(body, "cluster")));
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header([
        "GROUP",
        "PROTOCOL",
        "ROLE",
        "LEADER",
        "TERM",
        "COMMITTED",
        "APPLIED",
        "SNAPSHOT",
        "MEMBERS",
    ]);
    for group in groups {
        let members = group.get("members").and_then(Value::as_array);
        let members: Vec<String> = members.into_iter().flatten().map(Value::to_string).collect();
        let leader = group.get("leader").filter(|leader| !leader.is_null());
        let is_witness = group.get("witness").and_then(Value::as_bool).unwrap_or_default();
        let role = if is_witness { "witness".to_owned() } else { text(group, "role") };
        table.add_row([
            text(group, "name"),
            text(group, "protocol"),
            role,
            leader.map_or_else(|| "none".to_owned(), |leader| format!("n{leader}")),
            text(group, "term"),
            text(group, "committed"),
            text(group, "applied"),
            text(group, "snapshot"),
            members.join(","),
        ]);
    }
    say(table);
    for group in groups {
        print_eventual(group, body);
        for evidence in group["pbft"]["evidence"].as_array().into_iter().flatten() {
            say(format_args!(
                "\nfaulty replica in {}: {}",
                text(group, "name"),
                text(evidence, "summary")
            ));
            let messages = evidence["messages"].as_array().into_iter().flatten();
            messages.filter_map(Value::as_str).for_each(|message| say(format_args!("  {message}")));
            say(format_args!("  evidence: {}", text(evidence, "file")));
        }
        if let Some(reason) = group.get("stopped").and_then(Value::as_str) {
            let name = text(group, "name");
            say(format_args!("\nthis node has stopped applying commands to {name}: {reason}"));
        }
    }
}

/// Prints the state of the data, if the group is an eventual one.
fn print_eventual(group: &Value, node: &Value) {
    let Some(data) = group.get("eventual") else { return };
    let (name, digest) = (plain_text(&group["name"]), plain_text(&data["digest"]));
    say(format_args!(
        "\n{name} takes writes without a leader: {} keys, digest {digest}",
        data["keys"]
    ));
    if data["is_counted"] != true {
        say("  this node does not count for quorums: it is no voter, or still copies the data");
    }
    for (peer, keys) in
        data["hints"].as_object().into_iter().flatten().filter(|(_, keys)| **keys != 0)
    {
        let phi = node["suspected"].get(peer).map(|phi| format!(", and is suspected (phi {phi})"));
        say(format_args!("  n{peer} may lack {keys} keys{}", phi.unwrap_or_default()));
    }
    for peer in items(data, "clocks_ahead") {
        say(format_args!(
            "  the clock of n{peer} is far ahead, so its concurrent writes win; correct it"
        ));
    }
    if data["mismatches"] != 0 {
        say("  a peer has other data under the same version; see the log, and check the disks");
    }
}
