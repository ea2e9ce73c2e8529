//! `dev cut` and `dev heal`: cut and join the links between the nodes of a running `dev` cluster.

use std::process::ExitCode;

use clap::Subcommand;
use consensus_core::sorted::SortedSet;

use super::{
    call::print_error,
    endpoint::Endpoint,
    http,
    json::typed,
    options::{Output, Target},
    say, warn,
};
use crate::{
    answers::NodeStatus,
    base::error::{Code, Error, Result},
};

#[derive(Debug, Subcommand)]
pub(super) enum DevVerb {
    /// Creates a network partition between sets of nodes, such as `cut 1 2,3`. It replaces any
    /// earlier partition.
    Cut {
        /// One argument for each side of the partition, with its node ids separated by commas.
        #[arg(required = true, num_args = 2.., value_name = "NODES", value_parser = side)]
        sides: Vec<SortedSet<u16>>,
    },
    /// Ends the network partition.
    Heal,
}

fn side(text: &str) -> Result<SortedSet<u16>, String> {
    let ids = text.split(',').map(|id| id.trim().parse().ok().filter(|id| (1..100).contains(id)));
    ids.collect::<Option<_>>().ok_or_else(|| "write a side as the ids of nodes, such as 2,3".into())
}

/// Tells each node from which peers it is cut off.
pub(super) fn run(verb: &DevVerb, base_port: u16) -> Result<ExitCode> {
    let sides = match verb {
        DevVerb::Cut { sides } => &sides[..],
        DevVerb::Heal => &[],
    };
    let members = members(base_port)?;
    let mut named = SortedSet::new();
    if let Some(id) = sides.iter().flatten().find(|id| !members.contains(id) || !named.insert(*id))
    {
        let message = format!("name each node once at most: {id} is not one of {}", list(&members));
        let twice = format!("node {id} is on two sides; name each node once at most");
        return Err(Error::new(Code::Config, if members.contains(id) { twice } else { message }));
    }
    for id in &members {
        let is_named = sides.iter().any(|side| side.contains(id));
        let others = sides.iter().filter(|side| is_named && !side.contains(id));
        let peers = [("peers".to_owned(), list(&others.flatten().copied().collect()))];
        match http::post(&endpoint(base_port, *id)?, "/v1/dev/cut", &peers) {
            Ok((200, _)) => {}
            Ok((_, problem)) => return Ok(print_error(&problem, Output::Table)),
            Err(_) => warn(format_args!("node {id} is down; its peers know of the change")),
        }
    }
    match sides {
        [] => say("all links are joined"),
        _ => say(format_args!("cut: {}", sides.iter().map(list).collect::<Vec<_>>().join(" | "))),
    }
    Ok(ExitCode::SUCCESS)
}

fn list(ids: &SortedSet<u16>) -> String {
    ids.iter().map(u16::to_string).collect::<Vec<_>>().join(",")
}

fn endpoint(base_port: u16, id: u16) -> Result<Endpoint> {
    Target { addr: Some(format!("127.0.0.1:{}", base_port + id)), ..Target::default() }.address()
}

/// Returns the members of all groups, as node 1 knows them, or node 2 if node 1 is down.
fn members(base_port: u16) -> Result<SortedSet<u16>> {
    let status = |id| http::get(&endpoint(base_port, id)?, "/v1/status", &[]);
    let (_, status) = status(1).or_else(|_| status(2)).map_err(|_| {
        let message = "no `dev` cluster answers; start one, or give its --base-port";
        Error::new(Code::Unreachable, message)
    })?;
    let NodeStatus { groups, directory, .. } = typed(&status)?;
    let of_groups = groups.into_iter().map(|group| group.members);
    let ids = of_groups.chain(directory.map(|directory| directory.members)).flatten();
    Ok(ids.filter(|id| *id < 100).map(|id| id as u16).collect())
}
