//! A cell of the comparison: one peer in one mode with one number of clients. It runs in a process
//! of its own.

use std::{
    fmt::{self, Debug},
    io::{self, Write},
    path::PathBuf,
    time::Duration,
};

use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};

use crate::{
    Result,
    durable::Member,
    figures::Figures,
    floor,
    load::{Load, Tally},
    put::Put,
    with_etcd, with_omnipaxos, with_openraft,
};

/// A measured library or program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Peer {
    /// This project with Raft. It has a benchmark program of its own, which the driver starts.
    Consensus,
    /// This project with Multi-Paxos.
    ConsensusMultiPaxos,
    /// The crate `openraft`.
    Openraft,
    /// The crate `omnipaxos`.
    Omnipaxos,
    /// `openraft` with commands that are encoded, and applied once if they come twice.
    OpenraftSameDuty,
    /// `omnipaxos` with such commands.
    OmnipaxosSameDuty,
    /// The program `etcd`.
    Etcd,
    /// No library: commands are only encoded, sent, stored and applied.
    Floor,
}

/// How the three replicas are run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// All replicas in one process, on two threads, with logs in memory and channels instead of a
    /// network.
    Mem,
    /// Three processes with durable logs and TCP. The clients are in the leader's process.
    Durable,
    /// Three processes with durable logs and TCP. The clients are in a fourth process.
    DurableRemote,
}

/// The options of a cell.
#[derive(Clone, Debug, Args)]
pub struct Cell {
    /// The peer to measure
    #[arg(long)]
    pub peer: Peer,
    /// The mode in which the replicas run
    #[arg(long)]
    pub mode: Mode,
    /// The number of clients
    #[arg(long)]
    pub clients: usize,
    /// The measured time, in seconds
    #[arg(long, default_value_t = 3.0)]
    pub seconds: f64,
    /// The time before that to warm up, in seconds
    #[arg(long, default_value_t = 1.0)]
    pub warm_up: f64,
    /// The directory for the replicas' data; the data is deleted afterwards
    #[arg(long, default_value = "target")]
    pub data: PathBuf,
}

impl Peer {
    /// Returns the protocol that the peer uses.
    pub fn protocol(self) -> &'static str {
        match self {
            Self::Consensus | Self::Openraft | Self::OpenraftSameDuty | Self::Etcd => "raft",
            Self::ConsensusMultiPaxos => "multi_paxos",
            Self::Omnipaxos | Self::OmnipaxosSameDuty => "omnipaxos",
            Self::Floor => "none",
        }
    }
}

impl Mode {
    /// All modes.
    pub const ALL: [Self; 3] = [Self::Mem, Self::Durable, Self::DurableRemote];

    /// Returns the peers that can run in this mode on this machine, without this project's Raft.
    pub fn peers(self) -> &'static [Peer] {
        match self {
            Self::Mem => &[
                Peer::ConsensusMultiPaxos,
                Peer::Openraft,
                Peer::Omnipaxos,
                Peer::OpenraftSameDuty,
                Peer::OmnipaxosSameDuty,
            ],
            Self::Durable => &[
                Peer::ConsensusMultiPaxos,
                Peer::Openraft,
                Peer::Omnipaxos,
                Peer::Floor,
                Peer::OpenraftSameDuty,
                Peer::OmnipaxosSameDuty,
            ],
            Self::DurableRemote if with_etcd::on_path().is_some() => {
                &[Peer::ConsensusMultiPaxos, Peer::Etcd]
            }
            Self::DurableRemote => &[Peer::ConsensusMultiPaxos],
        }
    }

    /// Returns the default numbers of clients. They go from one, which measures the latency, to
    /// more than any peer needs for its highest throughput.
    pub fn clients(self) -> &'static [usize] {
        match self {
            Self::Mem => &[1, 64, 256, 1_024, 4_096],
            Self::Durable | Self::DurableRemote => &[1, 64, 256, 1_024],
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("every peer has a name").get_name())
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("every mode has a name").get_name())
    }
}

impl Cell {
    /// Runs the cell and prints its figures as a line of JSON.
    ///
    /// # Errors
    /// If the cell cannot be set up, or the peer has no such mode.
    pub fn run(&self) -> Result {
        let figures = match (self.peer, self.mode) {
            (Peer::Openraft | Peer::OpenraftSameDuty, Mode::Mem) => with_openraft::mem(self)?,
            (Peer::Openraft | Peer::OpenraftSameDuty, Mode::Durable) => {
                with_openraft::durable(self)?
            }
            (Peer::Omnipaxos | Peer::OmnipaxosSameDuty, Mode::Mem) => with_omnipaxos::mem(self)?,
            (Peer::Omnipaxos | Peer::OmnipaxosSameDuty, Mode::Durable) => {
                with_omnipaxos::durable(self)?
            }
            (Peer::Etcd, Mode::DurableRemote) => with_etcd::durable_remote(self)?,
            (Peer::Floor, Mode::Durable) => floor::durable(self)?,
            (
                Peer::Openraft
                | Peer::OpenraftSameDuty
                | Peer::Omnipaxos
                | Peer::OmnipaxosSameDuty
                | Peer::Etcd
                | Peer::Floor,
                _,
            ) => {
                let (peer, mode) = (self.peer, self.mode);
                return Err(format!("{peer} cannot be measured in mode {mode}").into());
            }
            (Peer::Consensus | Peer::ConsensusMultiPaxos, _) => {
                return Err("this project has its own benchmark; `comparison run` starts it".into());
            }
        };
        writeln!(io::stdout(), "{}", serde_json::to_string(&figures)?)?;
        Ok(())
    }

    /// Runs the clients on the current runtime, and returns the results. `call` sends a put, and
    /// completes when the put is answered.
    ///
    /// # Panics
    /// If a put fails.
    pub async fn measure<F, A, E>(&self, call: F) -> Figures
    where
        F: Fn(Put) -> A + Clone + Send + 'static,
        A: Future<Output = std::result::Result<(), E>> + Send + 'static,
        E: Debug + Send + 'static,
    {
        let has_same_duty = matches!(self.peer, Peer::OpenraftSameDuty | Peer::OmnipaxosSameDuty);
        self.measure_calls(move |client, operation| match has_same_duty {
            true => call(Put::in_session(client, operation)),
            false => call(Put::of(operation)),
        })
        .await
    }

    /// Does the same with a `call` that gets the numbers of the client and of the operation.
    pub async fn measure_calls<F, A, E>(&self, call: F) -> Figures
    where
        F: Fn(u64, u64) -> A + Clone + Send + 'static,
        A: Future<Output = std::result::Result<(), E>> + Send + 'static,
        E: Debug + Send + 'static,
    {
        let seconds = Duration::from_secs_f64;
        let load = Load::begin(seconds(self.warm_up), seconds(self.seconds));
        let clients: Vec<_> = (0..self.clients as u64)
            .map(|number| {
                let call = call.clone();
                tokio::spawn(load.clone().client(number, move |operation| call(number, operation)))
            })
            .collect();
        let mut total = Tally::default();
        for client in clients {
            total.add(&client.await.expect("clients do not fail"));
        }
        let (ops_per_s, p50_us, p99_us) = total.figures(&load);
        Figures {
            peer: self.peer,
            protocol: self.peer.protocol().to_owned(),
            mode: self.mode,
            clients: self.clients,
            ops_per_s,
            p50_us,
            p99_us,
        }
    }
}

/// Runs a follower until its cell ends.
///
/// # Errors
/// If it cannot be set up, or this peer's followers are not run by this program.
pub fn member(member: &Member) -> Result {
    match member.peer {
        Peer::Openraft | Peer::OpenraftSameDuty => with_openraft::member(member.setup()?),
        Peer::Omnipaxos | Peer::OmnipaxosSameDuty => with_omnipaxos::member(member.setup()?),
        Peer::Floor => floor::member(member.setup()?),
        Peer::Consensus | Peer::ConsensusMultiPaxos | Peer::Etcd => {
            Err("the members of this peer are not run by this program".into())
        }
    }
}
