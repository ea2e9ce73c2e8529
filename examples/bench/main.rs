//! Benchmarks of this framework. `make bench` runs all of them. This command runs one:
//!
//! ```console
//! $ cargo run --release --example bench -- --mode mem --clients 1,64
//! ```
//!
//! Each result is printed immediately as a line of JSON. At the end, all results are printed as a
//! table.

mod cluster;
mod decide;
mod durable;
mod effects;
mod eventual;
mod floor;
mod growth;
mod hosted_groups;
mod ledger;
mod load;
mod map;
mod memory;
mod mode;
mod overload;
mod pbft;
mod refusals;
mod remote;
mod replica;
mod report;
mod sagas;
mod threads;
mod transfers;

use std::{path::PathBuf, time::Duration};

use clap::{Parser, ValueEnum};
use consensus_actors::{Placement, Protocol};

use crate::{
    cluster::{Member, Replication, Setup},
    mode::Mode,
    report::{Report, Span},
};

/// The peers in `comparison/` use the same allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures clusters on this machine: three nodes, or four under pbft.
#[derive(Parser)]
struct Options {
    /// What to measure; by default everything
    #[arg(long, value_delimiter = ',', value_name = "MODE")]
    mode: Vec<Mode>,

    /// The numbers of closed-loop clients, each in turn; by default those of the mode
    #[arg(long, value_delimiter = ',', value_name = "COUNT")]
    clients: Vec<usize>,

    /// The measured time of each run, in seconds
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,

    /// The time that each run takes before that to warm up, in seconds
    #[arg(long, default_value_t = 1.0)]
    warm_up: f64,

    /// The protocols, each in turn
    #[arg(long, value_delimiter = ',', value_name = "NAME", default_value = "raft",
        value_parser = protocol)]
    protocol: Vec<Protocol>,

    /// The placements of Multi-Paxos's roles on the nodes, each in turn
    #[arg(long, value_delimiter = ',', value_name = "NAME", default_value = "together",
        value_parser = placement)]
    placement: Vec<Placement>,

    /// The directory for the clusters' data, on the disk to measure
    #[arg(long, value_name = "DIR", default_value = "target/bench")]
    data: PathBuf,

    /// Measures the mode `durable` with TLS, too. It takes the directory of `tls init`.
    #[arg(long, value_name = "DIR")]
    tls: Option<PathBuf>,
    #[command(flatten)]
    member: Member,

    /// Writes blocks of this size. The benchmark starts such processes itself
    #[arg(long, hide = true, value_name = "BYTES")]
    floor_block: Option<usize>,
}

fn protocol(name: &str) -> Result<Protocol, String> {
    let known = || {
        Protocol::SUPPORTED.iter().map(|protocol| protocol.name()).collect::<Vec<_>>().join(", ")
    };
    match name.parse() {
        Ok(Protocol::Eventual) => Err("the map cannot be merged; use --mode eventual".to_owned()),
        parsed => parsed.map_err(|()| format!("unknown protocol; the protocols are {}", known())),
    }
}

fn placement(name: &str) -> Result<Placement, String> {
    let known = || Placement::ALL.map(Placement::name).join(", ");
    name.parse().map_err(|()| format!("unknown placement; the placements are {}", known()))
}

impl Options {
    /// Returns the combinations of protocol and placement, in the order of measurement.
    fn replications(&self) -> Vec<Replication> {
        let mut replications = Vec::new();
        for protocol in self.protocol.iter().copied() {
            let has_one_placement = protocol != Protocol::MultiPaxos;
            let placements =
                if has_one_placement { &[Placement::Together] } else { &self.placement[..] };
            for placement in placements.iter().copied() {
                replications.push(Replication { protocol, placement, tls: None });
            }
        }
        replications
    }
}

fn main() -> consensus_actors::Result {
    let options = Options::parse();
    let span = Span {
        warm_up: Duration::from_secs_f64(options.warm_up),
        measured: Duration::from_secs_f64(options.seconds),
    };
    let tls = options.tls.clone().map(|directory| &*directory.leak());
    if let Some(id) = options.member.id {
        let Some(replication) = options.replications().first().copied() else {
            return Ok(());
        };
        return options.member.run(id, Replication { tls, ..replication }, &options.data);
    }
    if let Some(block) = options.floor_block {
        return floor::disk::write_blocks(block, &options.data, span);
    }
    let mut report = Report::default();
    let modes = if options.mode.is_empty() { Mode::value_variants() } else { &options.mode };
    for mode in modes {
        let counts = if options.clients.is_empty() { mode.clients() } else { &options.clients };
        for clients in counts.iter().copied() {
            for replication in options.replications().into_iter().take(mode.protocols()) {
                if !mode.supports(replication.protocol) {
                    eprintln!(
                        "{mode:?} is skipped: it cannot measure {}",
                        replication.protocol.name()
                    );
                    continue;
                }
                let setup = Setup { data: &options.data, clients, span, replication };
                mode.measure(&setup, &mut report)?;
                if tls.is_some() && matches!(mode, Mode::Durable) {
                    mode.measure(
                        &Setup { replication: Replication { tls, ..replication }, ..setup },
                        &mut report,
                    )?;
                }
            }
        }
    }
    report.print();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: the manual's commands for this program are valid. `ops/tests/test_manual.py` cannot
    // parse them, because this program is built only as a test.
    #[test]
    fn the_commands_of_the_manual_are_valid() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/performance.md");
        let page = std::fs::read_to_string(path).unwrap().replace("\\\n", "");
        let lines = page.lines().filter(|line| line.starts_with("$ "));
        let commands = Vec::from_iter(lines.filter_map(|line| line.split_once(" bench ")));
        assert!(!commands.is_empty());
        let is_missing = |protocol: &str| protocol.parse::<Protocol>().is_err();
        for (start, arguments) in commands {
            let arguments = arguments.trim_start_matches("-- ");
            let parsed = Options::try_parse_from(format!("bench {arguments}").split_whitespace());
            // The tests of the whole workspace have all protocols, but this package alone has not.
            let lacks_feature =
                ["zab", "epaxos"].iter().any(|name| start.contains(name) && is_missing(name));
            let error = parsed.err().map(|error| error.to_string());
            assert_eq!(error.is_some(), lacks_feature, "{arguments}: {error:?}");
        }
    }
}
