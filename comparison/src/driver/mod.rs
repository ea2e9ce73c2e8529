//! Runs the cells of the comparison in turn, and reports the results.
//!
//! The speed of a machine changes over time, so the peers take turns. A round measures each of them
//! once, and the next round does so in reverse order. Ratios are computed from figures of the same
//! round.

use std::{
    fs::File,
    io::{self, Write},
    path::PathBuf,
};

use clap::Args;

use crate::{
    Result,
    cell::{Mode, Peer},
    figures::Figures,
};

mod process;
mod row;
mod table;

use process::Runner;
use row::Row;

/// The options of a comparison.
#[derive(Clone, Debug, Args)]
pub struct Comparison {
    /// The modes to measure
    #[arg(long, value_delimiter = ',', default_values_t = Mode::ALL)]
    modes: Vec<Mode>,
    /// The numbers of clients. By default, each mode has its own
    #[arg(long, value_delimiter = ',')]
    clients: Vec<usize>,
    /// The number of times that each cell is run
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// The measured time of each run, in seconds
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// The time that each run takes before that to warm up, in seconds
    #[arg(long, default_value_t = 1.0)]
    warm_up: f64,
    /// The file for the results, with one line of JSON for each
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// The directory for the replicas' data during a run
    #[arg(long, value_name = "DIR", default_value = "target")]
    data: PathBuf,
    /// The program that measures this project
    #[arg(long, value_name = "PATH")]
    ours: PathBuf,
}

impl Comparison {
    /// Runs all cells, and prints a table.
    ///
    /// # Errors
    /// If a cell fails. The results up to then are printed.
    pub fn run(&self) -> Result {
        if self.rounds == 0 {
            return Err("--rounds must be at least 1".into());
        }
        let mut json = self.json.as_ref().map(File::create).transpose()?;
        let mut rows = Vec::new();
        let done = self.measure(|row| {
            if let Some(file) = &mut json {
                writeln!(file, "{}", serde_json::to_string(&row)?)?;
            }
            rows.push(row);
            Ok(())
        });
        writeln!(io::stdout(), "{}", table::build(&rows))?;
        done
    }

    /// Measures every mode with every number of clients, and passes each result to `done`.
    fn measure(&self, mut done: impl FnMut(Row) -> Result) -> Result {
        for &mode in &self.modes {
            let clients = if self.clients.is_empty() { mode.clients() } else { &self.clients };
            for &clients in clients {
                self.measure_cell(mode, clients)?.into_iter().try_for_each(&mut done)?;
            }
        }
        Ok(())
    }

    /// Measures this project and its peers in one mode with one number of clients. The first row is
    /// that of this project.
    fn measure_cell(&self, mode: Mode, clients: usize) -> Result<Vec<Row>> {
        let mut peers = vec![Peer::Consensus];
        peers.extend(mode.peers());
        let runner = Runner { options: self, mode, clients };
        let mut rounds = Vec::new();
        for round in 0..self.rounds {
            let mut figures = Vec::new();
            for index in 0..peers.len() {
                let forwards = round % 2 == 0;
                let peer = peers[if forwards { index } else { peers.len() - 1 - index }];
                figures.push(self.measure_peer(&runner, peer, round)?);
            }
            rounds.push(figures);
        }
        Ok(peers.into_iter().map(|peer| Row::of(peer, &rounds)).collect())
    }

    /// Measures a peer once, and prints the result as progress, because a comparison takes a while.
    fn measure_peer(&self, runner: &Runner<'_>, peer: Peer, round: usize) -> Result<Figures> {
        let figures = runner.run(peer)?;
        writeln!(
            io::stderr(),
            "{} with {} clients, round {} of {}: {} {:.0}/s",
            figures.mode,
            figures.clients,
            round + 1,
            self.rounds,
            peer,
            figures.ops_per_s
        )?;
        Ok(figures)
    }
}
