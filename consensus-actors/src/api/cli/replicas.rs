//! `replicas compare` and `replicas repair`.

use std::{process::ExitCode, time::Duration};

use clap::{Args, Subcommand};
use consensus_core::sorted::SortedMap;

use super::{
    call::{print_answer, print_error},
    http,
    json::by_group,
    layout::node_names,
    options::{Output, Target},
    say, shown,
};
use crate::{
    answers::{Compared, Repaired, StateVariant},
    base::error::Result,
};

/// The node reads all states before it answers, which takes hours for the largest families.
const TIME_LIMIT: Duration = Duration::from_secs(24 * 3_600);

#[derive(Debug, Subcommand)]
pub(super) enum ReplicasVerb {
    /// Lists the keys that differ, with their values on each node. Exits with 1 if anything differs.
    Compare {
        /// Lists at most so many keys, and counts the others. Default: 100.
        #[arg(long, value_name = "N")]
        limit: Option<usize>,
        #[command(flatten)]
        states: States,
    },
    /// Replaces the states that differ with those of one node, and lets all replicas serve again.
    Repair {
        /// The id of the node whose states are right.
        #[arg(long, value_name = "ID")]
        from: u64,
        #[command(flatten)]
        states: States,
    },
}

#[derive(Debug, Args)]
pub(super) struct States {
    /// The group, family or region.
    group: String,
    /// Only the state with this key.
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    target: Target,
}

impl States {
    fn post(&self, action: &str, name: &str, value: Option<String>) -> Result<http::Answer> {
        let path = http::path(&["v1", "groups", &self.group, action]);
        let query = http::parameters(&[("key", self.key.clone()), (name, value)]);
        http::post_within(&self.target.address()?, &path, &query, TIME_LIMIT)
    }
}

pub(super) fn replicas(verb: ReplicasVerb) -> Result<ExitCode> {
    match verb {
        ReplicasVerb::Compare { limit, states } => compare(&states, limit),
        ReplicasVerb::Repair { from, states } => repair(&states, from),
    }
}

fn compare(states: &States, limit: Option<usize>) -> Result<ExitCode> {
    let (status, body) = states.post("compare", "limit", limit.map(|limit| limit.to_string()))?;
    if status != 200 {
        return Ok(print_error(&body, states.target.output));
    }
    let mut groups: SortedMap<String, Compared> = by_group(&body, &states.group)?;
    groups.retain(|_, compared| compared.differing > 0 || compared.other_difference.is_some());
    if states.target.output == Output::Json {
        say(&body);
    } else if groups.is_empty() {
        say("no difference was found");
    } else {
        groups.iter().for_each(|(group, compared)| print_differences(group, compared));
    }
    Ok(if groups.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print_differences(group: &str, compared: &Compared) {
    say(format_args!("the replicas of {group} differ in {}", count_of_states(compared.differing)));
    for differing in &compared.keys {
        if let Some(key) = &differing.key {
            say(format_args!("  {}", shown(key)));
        }
        for variant in &differing.variants {
            let nodes = node_names(&variant.nodes);
            say(format_args!("    {nodes}: {}", shown(&describe(variant))));
        }
    }
    let unlisted = compared.differing.saturating_sub(compared.keys.len());
    if unlisted > 0 {
        say(format_args!("  and {unlisted} more; raise --limit to list them"));
    }
    if let Some(table) = &compared.other_difference {
        say(format_args!("  their {table} differ, so a repair is refused"));
    }
}

fn describe(variant: &StateVariant) -> String {
    let Some(fields) = &variant.fields else { return "no state".to_owned() };
    if fields.is_empty() {
        return "a state whose difference cannot be shown".to_owned();
    }
    Vec::from_iter(fields.iter().map(|(name, value)| format!("{name} = {value}"))).join(", ")
}

fn repair(states: &States, from: u64) -> Result<ExitCode> {
    let answer = states.post("repair", "from", Some(from.to_string()))?;
    print_answer(&answer, states.target.output, &|body| {
        let groups: SortedMap<String, Repaired> = by_group(body, &states.group)?;
        let replaced = count_of_states(groups.values().map(|repaired| repaired.replaced).sum());
        let result = match states.key {
            Some(_) => "finish with a repair without --key".to_owned(),
            None => format!("all replicas of {} are equal, and serve", states.group),
        };
        say(format_args!("copied {replaced} from n{from}; {result}"));
        Ok(())
    })
}

fn count_of_states(count: usize) -> String {
    if count == 1 { "1 state".to_owned() } else { format!("{count} states") }
}
