//! `members`: the members of the cluster, as the called node sees them.

use std::process::ExitCode;

use comfy_table::{Table, presets};
use serde_json::Value;

use super::{
    endpoint::Endpoint,
    http,
    json::items,
    options::{self, Output},
    say,
};
use crate::base::error::{Code, Error, Result};

/// Shows the members.
pub(super) fn members(options: &options::Members) -> Result<ExitCode> {
    let body = request_members(&options.target.address()?)?;
    match options.target.output {
        Output::Json => say(&body),
        Output::Table => print(&body, options.group.as_deref()),
    }
    Ok(ExitCode::SUCCESS)
}

/// Requests the list of members from a node.
pub(super) fn request_members(addr: &Endpoint) -> Result<Value> {
    let (code, body) = http::get(addr, "/v1/members", &[])?;
    if code == 200 && body.get("members").is_some_and(Value::is_array) {
        return Ok(body);
    }
    let message = format!("the server at {addr} is not a node; check --addr");
    Err(Error::new(Code::Unreachable, message))
}

fn text<'a>(value: &'a Value, name: &str) -> &'a str {
    value.get(name).and_then(Value::as_str).unwrap_or("-")
}

fn print(body: &Value, group: Option<&str>) {
    say(format_args!("cluster {}, as n{} sees it", text(body, "cluster"), body["node"]));
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["NODE", "ADDRESS", "ROLE", "LEADS", "BEHIND", "HEARD"]);
    for member in items(body, "members") {
        let parts = items(member, "groups");
        let parts = parts.filter(|part| group.is_none_or(|group| text(part, "group") == group));
        if parts.clone().next().is_none() {
            continue;
        }
        let leads = parts.clone().filter(|part| part["leads"] == true);
        let leads: Vec<&str> = leads.map(|part| text(part, "group")).collect();
        let behind = parts.clone().filter_map(|part| part["behind"].as_u64()).max();
        table.add_row([
            format!("n{}", member["id"]),
            text(member, "address").to_owned(),
            roles(parts),
            if leads.is_empty() { "-".to_owned() } else { leads.join(", ") },
            behind.map_or_else(|| "-".to_owned(), |behind| behind.to_string()),
            heard(member),
        ]);
    }
    say(table);
    for node in items(body, "waiting") {
        let (id, address) = (&node["id"], text(node, "address"));
        say(format_args!("n{id} waits to be added: `add {id} {address}`"));
    }
    let removed: Vec<String> = items(body, "removed").map(|id| format!("n{id}")).collect();
    if !removed.is_empty() {
        say(format_args!("removed ids, which cannot be used again: {}", removed.join(", ")));
    }
}

/// Returns how many log entries a member lacks, in the group where it lacks most. Only groups that
/// the called node leads are included.
pub(super) fn behind(body: &Value, node: u64) -> Option<u64> {
    let member = items(body, "members").find(|member| member["id"] == node)?;
    items(member, "groups").filter_map(|part| part["behind"].as_u64()).max()
}

/// Returns the role of a member: one word if it is the same in all groups.
fn roles<'a>(parts: impl Iterator<Item = &'a Value>) -> String {
    let mut counts: Vec<(String, usize)> = Vec::new();
    for part in parts {
        let role = text(part, "role");
        let role = match (part["joining"].as_bool(), part["replaces"].as_u64()) {
            (Some(true), Some(replaced)) => format!("{role}, to replace n{replaced}"),
            (Some(true), None) => format!("{role}, to vote"),
            (Some(false) | None, _) => role.to_owned(),
        };
        match counts.iter_mut().find(|(counted, _)| *counted == role) {
            Some((_, count)) => *count += 1,
            None => counts.push((role, 1)),
        }
    }
    match &counts[..] {
        [(role, _)] => role.clone(),
        _ => {
            let each = counts.iter().map(|(role, count)| format!("{role} in {count}"));
            each.collect::<Vec<_>>().join("; ")
        }
    }
}

/// Returns when the called node last received a message from a member.
fn heard(member: &Value) -> String {
    if member["answers_here"] == true {
        return "answers".to_owned();
    }
    match member["heard_ms_ago"].as_u64().filter(|_| member["up"] == true) {
        Some(ago) => format!("{:.1} s ago", ago as f64 / 1_000.0),
        None => "is down".to_owned(),
    }
}
