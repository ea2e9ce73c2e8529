//! `availability`: how often each protocol can serve, if nodes fail independently.

use std::process::ExitCode;

use clap::Args;
use serde_json::json;

use super::{layout::table, options::Output, say};
use crate::config::constants::NODES_MIN;

const SECONDS_A_YEAR: f64 = 365.25 * 86_400.0;

#[derive(Debug, Args)]
pub(super) struct Availability {
    /// The number of voters.
    #[arg(long, value_name = "COUNT", default_value_t = 3)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=99))]
    nodes: u32,
    /// The fraction of the time that each node is up, from 0 to 1.
    #[arg(long, value_name = "SHARE", default_value_t = 0.99, value_parser = share)]
    node_up: f64,
    /// The output format.
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = Output::Table)]
    output: Output,
}

fn share(text: &str) -> Result<f64, &'static str> {
    let share = text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
    share.ok_or("write a number from 0 to 1, such as 0.99 for 99 %")
}

/// Prints the availability of each protocol.
pub(super) fn availability(&Availability { nodes, node_up, output }: &Availability) -> ExitCode {
    let rows = needed_nodes(nodes)
        .into_iter()
        .map(|(name, needed)| (name, needed, down(nodes, needed, node_up)));
    if output == Output::Json {
        let rows = rows.map(|(name, needed, down)| {
            let available = 1.0 - down;
            json!({ "protocol": name, "needs": needed, "available": available })
        });
        say(json!({ "nodes": nodes, "node_up": node_up, "protocols": rows.collect::<Vec<_>>() }));
        return ExitCode::SUCCESS;
    }
    let mut table = table(&["PROTOCOL", "NEEDS", "AVAILABLE", "DOWN A YEAR"]);
    for (name, needed, down) in rows {
        let needs = format!("{needed} of {nodes}");
        let available = format!("{:.8} %", 100.0 * (1.0 - down));
        table.add_row([name, &needs, &available, &duration(down * SECONDS_A_YEAR)]);
    }
    say(table);
    say("This assumes independent node failures, and ignores elections and network partitions.");
    ExitCode::SUCCESS
}

/// Returns how many nodes each protocol needs.
fn needed_nodes(nodes: u32) -> Vec<(&'static str, u32)> {
    let majority = nodes / 2 + 1;
    let faulty = (nodes - 1) / 3;
    let pbft = (u64::from(nodes) >= NODES_MIN).then(|| ("pbft", (nodes + faulty) / 2 + 1));
    let eventual = [("eventual, one", 1), ("eventual, quorum", majority), ("eventual, all", nodes)];
    [("raft", majority), ("multi_paxos", majority), ("zab", majority)]
        .into_iter()
        .chain((nodes <= 7).then_some(("epaxos", majority)))
        .chain(pbft)
        .chain(eventual)
        .collect()
}

/// Returns the probability that fewer than `needed` nodes are up.
fn down(nodes: u32, needed: u32, up: f64) -> f64 {
    let ways = |count: u32| {
        (0..count).map(|chosen| f64::from(nodes - chosen) / f64::from(chosen + 1)).product::<f64>()
    };
    let exactly =
        |count| ways(count) * up.powi(count as i32) * (1.0 - up).powi((nodes - count) as i32);
    (0..needed).map(exactly).sum()
}

fn duration(seconds: f64) -> String {
    let units = [("days", 86_400.0), ("h", 3_600.0), ("min", 60.0), ("s", 1.0)];
    let (unit, length) =
        units.into_iter().find(|(_, length)| seconds >= *length).unwrap_or(("ms", 0.001));
    format!("{:.1} {unit}", seconds / length)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: the sums are right. Method: values that can be worked out by hand.
    #[test]
    fn availability_is_binomial() {
        for (nodes, needed, expected) in
            [(3, 2, 0.000_298), (5, 3, 9.850_6e-6), (5, 1, 1e-10), (2, 2, 0.019_9)]
        {
            assert!(
                (down(nodes, needed, 0.99) / expected - 1.0).abs() < 1e-9,
                "{needed} of {nodes}"
            );
        }
        let pbft = |nodes| needed_nodes(nodes).into_iter().find(|(name, _)| *name == "pbft");
        assert_eq!(
            [3, 4, 5, 7].map(|nodes| pbft(nodes).map(|(_, needed)| needed)),
            [None, Some(3), Some(4), Some(5)]
        );
    }
}
