//! `members`: the members of the cluster, as the called node sees them.

use std::process::ExitCode;

use serde_json::Value;

use super::{
    endpoint::Endpoint,
    http,
    json::typed,
    layout::{node_names, table},
    options::{self, Output},
    say,
};
use crate::{
    answers::{Member, MemberInGroup, Members},
    base::error::{Code, Error, Result},
};

/// Shows the members.
pub(super) fn members(options: &options::Members) -> Result<ExitCode> {
    let (members, body) = request_members(&options.target.address()?)?;
    match options.target.output {
        Output::Json => say(&body),
        Output::Table => print(&members, options.group.as_deref()),
    }
    Ok(ExitCode::SUCCESS)
}

/// Requests the list of members from a node.
pub(super) fn request_members(addr: &Endpoint) -> Result<(Members, Value)> {
    let (code, body) = http::get(addr, "/v1/members", &[])?;
    let members: Members = typed(&body)?;
    if code == 200 && members.node > 0 {
        return Ok((members, body));
    }
    let message = format!("the server at {addr} is not a node; check --addr");
    Err(Error::new(Code::Unreachable, message))
}

fn print(body: &Members, group: Option<&str>) {
    say(format_args!("cluster {}, as n{} sees it", body.cluster.as_str(), body.node));
    let mut table = table(&["NODE", "ADDRESS", "ROLE", "LEADS", "BEHIND", "HEARD"]);
    for member in body.members.iter() {
        let parts = member.groups.iter();
        let parts = parts.filter(|part| group.is_none_or(|group| part.group.as_str() == group));
        if parts.clone().next().is_none() {
            continue;
        }
        let leads = parts.clone().filter(|part| part.leads);
        let leads: Vec<&str> = leads.map(|part| part.group.as_str()).collect();
        let behind = parts.clone().filter_map(|part| part.behind).max();
        table.add_row([
            format!("n{}", member.id),
            member.address.as_deref().unwrap_or("-").to_owned(),
            roles(parts),
            if leads.is_empty() { "-".to_owned() } else { leads.join(", ") },
            behind.map_or_else(|| "-".to_owned(), |behind| behind.to_string()),
            heard(member),
        ]);
    }
    say(table);
    for node in body.waiting.iter() {
        let id = &node.id;
        let address = node.address.as_str();
        say(format_args!("n{id} waits to be added: `add {id} {address}`"));
    }
    if !body.removed.is_empty() {
        let removed = node_names(&body.removed);
        say(format_args!("removed ids, which cannot be used again: {removed}"));
    }
}

/// Returns how many log entries a member lacks, in the group where it lacks most. Only groups that
/// the called node leads are included.
pub(super) fn behind(body: &Members, node: u64) -> Option<u64> {
    let member = body.members.iter().find(|member| member.id == node)?;
    member.groups.iter().filter_map(|part| part.behind).max()
}

/// Returns the role of a member: one word if it is the same in all groups.
fn roles<'a>(parts: impl Iterator<Item = &'a MemberInGroup>) -> String {
    let mut counts: Vec<(String, usize)> = Vec::new();
    for part in parts {
        let role = part.role.as_str();
        let role = match (part.joining, part.replaces) {
            (true, Some(replaced)) => format!("{role}, to replace n{replaced}"),
            (true, None) => format!("{role}, to vote"),
            (false, _) => role.to_owned(),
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
fn heard(member: &Member) -> String {
    if member.answers_here {
        return "answers".to_owned();
    }
    match member.heard_ms_ago {
        Some(ago) if member.up => format!("{:.1} s ago", ago as f64 / 1_000.0),
        Some(_) | None => "is down".to_owned(),
    }
}
