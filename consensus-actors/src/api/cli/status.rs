//! `status`: one line for each group, as the called node sees it.

use std::{process::ExitCode, slice};

use super::{
    http,
    json::typed,
    layout::{node_name, table},
    options::{Output, Target},
    say, storage,
};
use crate::{
    answers::{Clients, EPaxosStatus, Evidence, GroupState, NodeStatus},
    base::error::{Code, Error, Result},
};

/// Shows the state of the groups. Returns exit code 0 if each has a leader or needs none, else 1.
pub(super) fn status(target: &Target) -> Result<ExitCode> {
    let addr = &target.address()?;
    let (code, body) = http::get(addr, "/v1/status", &[])?;
    let node = match typed::<NodeStatus>(&body) {
        Ok(status) if code == 200 && status.node > 0 => status,
        Ok(_) | Err(_) => {
            let message = format!("the server at {addr} is not a node; check --addr");
            return Err(Error::new(Code::Unreachable, message));
        }
    };
    match target.output {
        Output::Json => say(&body),
        Output::Table => print_table(&node),
    }
    let groups_serve =
        node.groups.iter().all(|group| group.leader.is_some() || group.eventual.is_some());
    let regions_serve = node.families.iter().all(|family| family.leaderless == 0);
    Ok(if groups_serve && regions_serve { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print_table(node: &NodeStatus) {
    let clients = match node.clients {
        Clients { connected: 0, .. } => String::new(),
        Clients { connected, max } => format!(", {connected} of {max} remote clients"),
    };
    say(format_args!("node {} of cluster {}{clients}", node.node, node.cluster));
    let mut table = table(&[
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
    for group in &node.groups {
        table.add_row([
            group.name.clone(),
            group.protocol.clone(),
            if group.witness { "witness".to_owned() } else { group.role.clone() },
            node_name(group.leader),
            group.term.to_string(),
            group.committed.to_string(),
            group.applied.to_string(),
            group.snapshot.to_string(),
            Vec::from_iter(group.members.iter().map(u64::to_string)).join(","),
        ]);
    }
    if !node.groups.is_empty() || node.families.is_empty() {
        say(table);
    }
    if !node.families.is_empty() {
        super::regions::print_families(&node.families);
    }
    storage::print_usage(slice::from_ref(node));
    storage::print_notices(node);
    for group @ GroupState { name, .. } in &node.groups {
        print_eventual(group, node);
        if let Some(EPaxosStatus { instances: all @ 1.., fast }) = group.epaxos {
            say(format_args!(
                "{name}: {} % of this node's {all} instances took the fast path",
                fast * 100 / all
            ));
        }
        for Evidence { content, file } in group.pbft.iter().flat_map(|pbft| &pbft.evidence) {
            say(format_args!("\nfaulty replica in {name}: {}", content.summary));
            for message in &content.messages {
                say(format_args!("  {message}"));
            }
            say(format_args!("  evidence: {}", file.as_deref().unwrap_or("-")));
        }
        if let Some(reason) = &group.stopped {
            say(format_args!("\nthis node has stopped serving {name}: {reason}"));
        }
    }
}

/// Prints the state of the data, if the group is an eventual one.
fn print_eventual(group: &GroupState, node: &NodeStatus) {
    let Some(data) = &group.eventual else { return };
    let name = &group.name;
    let digest = &data.digest;
    say(format_args!(
        "\n{name} takes writes without a leader: {} keys, digest {digest}",
        data.keys
    ));
    if !data.is_counted {
        say("  this node does not count for quorums: it is not a voter, or is still copying data");
    }
    for (peer, keys) in data.hints.iter().filter(|(_, keys)| **keys != 0) {
        let phi = node
            .suspected
            .get(&peer.number())
            .copied()
            .flatten()
            .map(|phi| format!(", and is suspected (phi {phi:?})"));
        say(format_args!("  {peer} may lack {keys} keys{}", phi.unwrap_or_default()));
    }
    for peer in &data.clocks_ahead {
        say(format_args!(
            "  the clock of {peer} is far ahead, so its concurrent writes win; correct it"
        ));
    }
    if data.mismatches != 0 {
        say("  a peer has other data under the same version; see the log, and check the disks");
    }
}
