//! `regions` and `drain`.

use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::{Args, Subcommand};
use consensus_core::sorted;
use serde::de::DeserializeOwned;

use super::{
    call::print_error,
    change::post_and_wait,
    http,
    json::typed,
    layout::{node_name, table},
    options::{Output, Target, duration},
    say, shown,
};
use crate::{
    answers::{
        Change, Done, FamilyStatus, HandOverState, RegionList, RegionMove, RegionNode, RegionRow,
    },
    base::error::Result,
};

/// Without `--all`, a list shows so many regions.
const ROWS_MAX: usize = 20;

#[derive(Debug, Subcommand)]
pub(super) enum RegionsVerb {
    /// Shows totals for each family and node, and lists regions. Regions with problems come first.
    List {
        /// The family. Default: all.
        family: Option<String>,
        /// Lists all regions, and not only 20.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Shows a region.
    Show {
        /// The name of the region. With --key, the name of the family.
        region: String,
        /// Shows the region that has this key.
        #[arg(long, value_name = "KEY")]
        key: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Splits a region. The two parts stay apart until `regions merge`.
    Split {
        /// The name of the region. With --at, you can name the family instead.
        region: String,
        /// The first key of the new region. Default: the middle, once the leader has measured the
        /// region.
        #[arg(long, value_name = "KEY")]
        at: Option<String>,
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Merges a region into the region with the preceding key range.
    Merge {
        /// The region.
        region: String,
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Moves a replica to another node.
    Move {
        /// The region.
        region: String,
        /// The id of the node that has the replica.
        from: u64,
        /// The id of the node that gets it.
        to: u64,
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Pauses the automatic placement of regions, including repairs and drains. Moves that are in
    /// progress still finish.
    Pause(Target),
    /// Resumes the automatic placement of regions.
    Resume(Target),
}

#[derive(Debug, Args)]
pub(super) struct Waiting {
    /// How long to wait for the change to finish. After that, it continues in the background.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration)]
    wait: Duration,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
pub(super) struct Drain {
    /// The id of the node.
    id: u64,
    /// Cancels the drain, so that the node can receive replicas again.
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    waiting: Waiting,
}

pub(super) fn drain(Drain { id, cancel, waiting }: Drain) -> Result<ExitCode> {
    let Waiting { wait, target } = waiting;
    let path = format!("/v1/members/{id}/drain");
    if cancel {
        let answer = http::delete(&target.address()?, &path, &[], &[])?;
        return print(answer, &target, |change: Change| say(change.effect));
    }
    post_and_wait(path, Vec::new(), wait, target)
}

pub(super) fn regions(verb: RegionsVerb) -> Result<ExitCode> {
    let post = |path, target: Target| {
        let answer = http::post(&target.address()?, path, &[])?;
        print(answer, &target, |Done { done, .. }| say(done))
    };
    match verb {
        RegionsVerb::List { family, all, target } => {
            let path = match family {
                Some(family) => http::path(&["v1", "groups", &family, "regions"]),
                None => "/v1/regions".into(),
            };
            let answer = http::get(&target.address()?, &path, &[])?;
            print(answer, &target, |list| print_list(list, all))
        }
        RegionsVerb::Show { region, key, target } => {
            let answer = http::get(
                &target.address()?,
                &http::path(&["v1", "regions", &region]),
                &http::parameters(&[("key", key)]),
            )?;
            print(answer, &target, |row| print_regions(&[row]))
        }
        RegionsVerb::Move { region, from, to, waiting: Waiting { wait, target } } => {
            let nodes =
                http::parameters(&[("from", Some(from.to_string())), ("to", Some(to.to_string()))]);
            post_and_wait(http::path(&["v1", "regions", &region, "move"]), nodes, wait, target)
        }
        RegionsVerb::Split { region, at, waiting } => hand_over("split", region, at, waiting),
        RegionsVerb::Merge { region, waiting } => hand_over("merge", region, None, waiting),
        RegionsVerb::Pause(target) => post("/v1/regions/pause", target),
        RegionsVerb::Resume(target) => post("/v1/regions/resume", target),
    }
}

/// Begins a split or a merge, and asks for its state until it has ended or `wait` has passed.
fn hand_over(
    verb: &str,
    mut region: String,
    at: Option<String>,
    Waiting { wait, target }: Waiting,
) -> Result<ExitCode> {
    let began = Instant::now();
    let mut parameter = ("at", at);
    loop {
        let path = http::path(&["v1", "regions", &region, verb]);
        let (status, body) =
            http::post_hand_over(&target.address()?, &path, &http::parameters(&[parameter]))?;
        let is_under_way = status == 202;
        if !is_under_way || began.elapsed() >= wait {
            let code =
                print((status, body), &target, |state: HandOverState| say(shown(&state.effect)))?;
            return Ok(if is_under_way { ExitCode::FAILURE } else { code });
        }
        let state: HandOverState = typed(&body)?;
        // A request with an id waits for that hand-over, and begins no new one.
        region = state.region;
        parameter = ("id", Some(state.id.to_string()));
    }
}

/// Prints an answer in the chosen format, or the error that it holds.
fn print<T: DeserializeOwned>(
    (status, body): http::Answer,
    target: &Target,
    as_table: impl FnOnce(T),
) -> Result<ExitCode> {
    if status >= 300 {
        return Ok(print_error(&body, target.output));
    }
    match target.output {
        Output::Json => say(&body),
        Output::Table => as_table(typed(&body)?),
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

pub(super) fn print_families(families: &[FamilyStatus]) {
    let columns = [
        "FAMILY",
        "REGIONS",
        "NO LEADER",
        "LACK REPLICAS",
        "MOVING",
        "HERE",
        "LED HERE",
        "KEYS",
        "SIZE",
    ];
    let rows = families.iter().map(|family| {
        [
            family.name.clone(),
            family.regions.to_string(),
            family.leaderless.to_string(),
            family.under_replicated.to_string(),
            family.moving.to_string(),
            family.replicas_here.to_string(),
            family.leaders_here.to_string(),
            family.keys.to_string(),
            mebibytes(family.bytes),
        ]
    });
    say(table(&columns).add_rows(rows));
    for family in families.iter().filter(|family| !family.awaited_nodes.is_empty()) {
        say(format_args!(
            "{} waits for the nodes {:?} to run with {}",
            family.name, family.awaited_nodes, family.layout
        ));
    }
}

fn print_list(RegionList { paused, families, nodes, mut regions, .. }: RegionList, all: bool) {
    if families.is_empty() {
        return say("no family is sharded; see docs/sharding.md");
    }
    print_families(&families);
    print_nodes(&nodes);
    let left_out = if all { 0 } else { regions.len().saturating_sub(ROWS_MAX) };
    // `false` sorts first, so serving regions without a leader come to the top.
    sorted::sort_by_key(&mut regions, |region| region.leader.is_some() || !region.serves);
    if left_out > 0 {
        // The end of the list is cut off, so the regions that need no attention go there.
        sorted::sort_by_key(&mut regions, |region| {
            let is_quiet =
                region.moving.is_none() && region.hand_over.is_none() && region.warning.is_none();
            (region.leader.is_some(), is_quiet)
        });
    }
    print_regions(&regions[..regions.len() - left_out]);
    if left_out > 0 {
        say(format_args!("and {left_out} more; add --all"));
    }
    if paused {
        say("the placement driver waits for `regions resume`");
    }
}

fn print_nodes(nodes: &[RegionNode]) {
    let columns = ["NODE", "ZONE", "STATE", "REPLICAS", "LEADERS", "SIZE", "CAPACITY"];
    let rows = nodes.iter().map(|node| {
        let state = if node.up { "up" } else { "down" };
        let draining = if node.draining { ", draining" } else { "" };
        let capacity = if node.up { mebibytes(node.capacity) } else { "-".into() };
        [
            format!("n{}", node.id),
            shown(node.zone.as_deref().unwrap_or("-")),
            format!("{state}{draining}"),
            node.replicas.to_string(),
            node.leaders.to_string(),
            mebibytes(node.bytes),
            capacity,
        ]
    });
    say(format_args!("\n{}\n", table(&columns).add_rows(rows)));
}

fn print_regions(regions: &[RegionRow]) {
    let rows = regions.iter().map(|region| {
        [
            region.name.clone(),
            region.span.as_ref().map_or_else(|| "-".into(), ToString::to_string),
            node_name(region.leader),
            Vec::from_iter(region.nodes.iter().map(u64::to_string)).join(","),
            region.keys.to_string(),
            mebibytes(region.bytes),
            note(region),
        ]
    });
    say(table(&["REGION", "RANGE", "LEADER", "NODES", "KEYS", "SIZE", "NOTE"]).add_rows(rows));
}

/// Returns the most important thing that there is to say about a region.
fn note(region: &RegionRow) -> String {
    if let Some(moving) = &region.moving {
        describe_move(moving)
    } else if let Some(hand_over) = &region.hand_over {
        shown(hand_over)
    } else if let Some(warning) = &region.warning {
        shown(warning)
    } else if !region.serves {
        "merged".into()
    } else if region.pinned {
        "split by hand".into()
    } else {
        "-".into()
    }
}

fn describe_move(moving: &RegionMove) -> String {
    let obstacle = match &moving.obstacle {
        Some(obstacle) => format!(": {}", shown(obstacle)),
        None => String::new(),
    };
    format!("{} to {} ({}){obstacle}", node_name(moving.from), node_name(moving.to), moving.reason)
}
