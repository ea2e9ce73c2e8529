//! `regions` and `drain`.

use std::{process::ExitCode, time::Duration};

use clap::{Args, Subcommand};
use serde::de::DeserializeOwned;

use super::{
    call::print_error,
    change::post_and_wait,
    http,
    json::typed,
    options::{Output, Target, duration},
    say, shown,
    snapshot::table,
};
use crate::{
    answers::{Change, Done, FamilyStatus, HandOverState, RegionList, RegionRow},
    base::error::Result,
};

/// Without `--all`, a list shows so many regions.
const ROWS_MAX: usize = 20;

#[derive(Debug, Subcommand)]
pub(super) enum RegionsVerb {
    /// Sums up the families and the nodes, and lists regions, first those that need attention.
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
        /// The region, or with --key its family.
        region: String,
        /// Shows the region that has this key.
        #[arg(long, value_name = "KEY")]
        key: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Splits a region. The two parts stay apart until `regions merge`.
    Split {
        /// The region, or with --at its family.
        region: String,
        /// The first key of the new region. Default: the middle.
        #[arg(long, value_name = "KEY")]
        at: Option<String>,
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Merges a region into the one before it.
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
    /// Stops the placement driver, also its repairs and drains. Running moves end.
    Pause(Target),
    /// Lets the placement driver go on.
    Resume(Target),
}

#[derive(Debug, Args)]
pub(super) struct Waiting {
    /// How long to wait for the end. After that, the change continues without this command.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration)]
    wait: Duration,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
pub(super) struct Drain {
    /// The id of the node.
    id: u64,
    /// Lets the node take replicas again.
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    waiting: Waiting,
}

pub(super) fn drain(
    Drain { id, cancel, waiting: Waiting { wait, target } }: Drain,
) -> Result<ExitCode> {
    let path = format!("/v1/members/{id}/drain");
    match cancel {
        true => print(http::delete(&target.address()?, &path, &[], &[])?, &target, |it: Change| {
            say(it.effect)
        }),
        false => post_and_wait(path, Vec::new(), wait, target),
    }
}

pub(super) fn regions(verb: RegionsVerb) -> Result<ExitCode> {
    let post = |path, target: Target| {
        print(http::post(&target.address()?, path, &[])?, &target, |it: Done| say(it.done))
    };
    match verb {
        RegionsVerb::List { family, all, target } => {
            let path = family.map_or_else(
                || "/v1/regions".into(),
                |it| http::path(&["v1", "groups", &it, "regions"]),
            );
            print(http::get(&target.address()?, &path, &[])?, &target, |it| print_list(it, all))
        }
        RegionsVerb::Show { region, key, target } => {
            let answer = http::get(
                &target.address()?,
                &http::path(&["v1", "regions", &region]),
                &http::parameters(&[("key", key)]),
            )?;
            print(answer, &target, |it| print_regions(&[it]))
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

fn hand_over(
    verb: &str,
    mut region: String,
    at: Option<String>,
    Waiting { wait, target }: Waiting,
) -> Result<ExitCode> {
    let (began, mut parameter) = (std::time::Instant::now(), ("at", at));
    loop {
        let path = http::path(&["v1", "regions", &region, verb]);
        let (status, body) =
            http::post(&target.address()?, &path, &http::parameters(&[parameter]))?;
        if status != 202 || began.elapsed() >= wait {
            let code = print((status, body), &target, |it: HandOverState| say(shown(&it.effect)))?;
            return Ok(if status == 202 { ExitCode::FAILURE } else { code });
        }
        let state: HandOverState = typed(&body)?;
        (region, parameter) = (state.region, ("id", Some(state.id.to_string())));
    }
}

fn print<T: DeserializeOwned>(
    (status, body): http::Answer,
    target: &Target,
    as_table: impl FnOnce(T),
) -> Result<ExitCode> {
    match target.output {
        _ if status >= 300 => return Ok(print_error(&body, target.output)),
        Output::Json => say(&body),
        Output::Table => as_table(typed(&body)?),
    }
    Ok(ExitCode::SUCCESS)
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

pub(super) fn print_families(families: &[FamilyStatus]) {
    let rows = families.iter().map(|it| {
        let counts = [
            it.regions,
            it.leaderless,
            it.under_replicated,
            it.moving,
            it.replicas_here,
            it.leaders_here,
            it.keys as usize,
        ];
        [vec![it.name.clone()], counts.map(|it| it.to_string()).into(), vec![mebibytes(it.bytes)]]
            .concat()
    });
    say(table(&[
        "FAMILY",
        "REGIONS",
        "NO LEADER",
        "LACK REPLICAS",
        "MOVING",
        "HERE",
        "LED HERE",
        "KEYS",
        "SIZE",
    ])
    .add_rows(rows));
    for it in families.iter().filter(|it| !it.awaited_nodes.is_empty()) {
        say(format_args!(
            "{} waits for the nodes {:?} to run with {}",
            it.name, it.awaited_nodes, it.layout
        ));
    }
}

fn print_list(RegionList { paused, families, nodes, mut regions, .. }: RegionList, all: bool) {
    if families.is_empty() {
        return say("no family is sharded; see docs/sharding.md");
    }
    print_families(&families);
    let rows = nodes.iter().map(|it| {
        let state =
            [if it.up { "up" } else { "down" }, if it.draining { ", draining" } else { "" }]
                .concat();
        let capacity = if it.up { mebibytes(it.capacity) } else { "-".into() };
        [
            format!("n{}", it.id),
            shown(it.zone.as_deref().unwrap_or("-")),
            state,
            it.replicas.to_string(),
            it.leaders.to_string(),
            mebibytes(it.bytes),
            capacity,
        ]
    });
    say(format_args!(
        "\n{}\n",
        table(&["NODE", "ZONE", "STATE", "REPLICAS", "LEADERS", "SIZE", "CAPACITY"]).add_rows(rows)
    ));
    let left_out = if all { 0 } else { regions.len().saturating_sub(ROWS_MAX) };
    regions.sort_by_key(|it| it.leader.is_some() || !it.serves);
    if left_out > 0 {
        regions.sort_by_key(|it| {
            (
                it.leader.is_some(),
                it.moving.is_none() && it.hand_over.is_none() && it.warning.is_none(),
            )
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

fn print_regions(regions: &[RegionRow]) {
    let node = |id: Option<u64>| id.map_or_else(|| "none".into(), |id| format!("n{id}"));
    let rows = regions.iter().map(|it| {
        let moving = it.moving.as_ref().map(|it| {
            let obstacle =
                it.obstacle.as_ref().map(|it| format!(": {}", shown(it))).unwrap_or_default();
            format!("{} to {} ({}){obstacle}", node(it.from), node(it.to), it.reason)
        });
        let nodes = Vec::from_iter(it.nodes.iter().map(u64::to_string)).join(",");
        let note = it
            .hand_over
            .as_deref()
            .or(it.warning.as_deref())
            .or_else(|| (!it.serves).then_some("merged"))
            .or_else(|| it.pinned.then_some("split by hand"));
        [
            it.name.clone(),
            it.span.as_ref().map_or_else(|| "-".into(), ToString::to_string),
            node(it.leader),
            nodes,
            it.keys.to_string(),
            mebibytes(it.bytes),
            moving.unwrap_or_else(|| shown(note.unwrap_or("-"))),
        ]
    });
    say(table(&["REGION", "RANGE", "LEADER", "NODES", "KEYS", "SIZE", "NOTE"]).add_rows(rows));
}
