//! Runs a cell once, in a process of its own.

use std::{
    env,
    path::Path,
    process::{Command, Stdio},
};

use crate::{
    Result,
    cell::{Mode, Peer},
    figures::Figures,
};

/// The parameters of a run, which are the same for all peers.
pub(super) struct Parameters {
    pub(super) mode: Mode,
    pub(super) clients: usize,
    pub(super) seconds: f64,
    pub(super) warm_up: f64,
}

/// Starts the program that measures a peer.
pub(super) struct Runner<'a> {
    pub(super) ours: &'a Path,
    pub(super) data: &'a Path,
    pub(super) parameters: Parameters,
}

impl Runner<'_> {
    /// Measures a peer once.
    pub(super) fn run(&self, peer: Peer) -> Result<Figures> {
        let mut command = match peer {
            Peer::Consensus | Peer::ConsensusMultiPaxos => {
                let mut command = Command::new(self.ours);
                command.args(["--protocol", peer.protocol()]);
                command
            }
            Peer::Openraft
            | Peer::OpenraftSameDuty
            | Peer::Omnipaxos
            | Peer::OmnipaxosSameDuty
            | Peer::Etcd
            | Peer::Floor => self.cell_command(peer)?,
        };
        let Parameters { mode, clients, seconds, warm_up } = &self.parameters;
        command.args(["--mode", &mode.to_string(), "--clients", &clients.to_string()]);
        command.args(["--seconds", &seconds.to_string(), "--warm-up", &warm_up.to_string()]);
        let output = command
            .stderr(Stdio::inherit())
            .output()
            .map_err(|error| format!("{command:?} cannot be started: {error}"))?;
        if !output.status.success() {
            return Err(format!("{command:?} failed: {}", output.status).into());
        }
        str::from_utf8(&output.stdout)?
            .lines()
            .filter_map(|line| serde_json::from_str::<Figures>(line).ok())
            .find(|figures| figures.mode == *mode && figures.clients == *clients)
            .map(|figures| Figures { peer, ..figures })
            .ok_or_else(|| {
                format!("{command:?} printed no result for {mode} with {clients} clients").into()
            })
    }

    fn cell_command(&self, peer: Peer) -> Result<Command> {
        let mut command = Command::new(env::current_exe()?);
        command.args(["cell", "--peer", &peer.to_string()]).arg("--data").arg(self.data);
        Ok(command)
    }
}
