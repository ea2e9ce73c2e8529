//! Runs a cell once, in a process of its own.

use std::{
    env,
    process::{Command, Stdio},
};

use super::Comparison;
use crate::{
    Result,
    cell::{Mode, Peer},
    figures::Figures,
};

/// Starts the program that measures a peer, in one mode with one number of clients.
pub(super) struct Runner<'a> {
    pub(super) options: &'a Comparison,
    pub(super) mode: Mode,
    pub(super) clients: usize,
}

impl Runner<'_> {
    /// Measures a peer once.
    pub(super) fn run(&self, peer: Peer) -> Result<Figures> {
        let mut command = match peer {
            Peer::Consensus | Peer::ConsensusMultiPaxos => {
                let mut command = Command::new(&self.options.ours);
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
        let Self { mode, clients, options: Comparison { seconds, warm_up, data, .. } } = self;
        command.arg("--data").arg(data);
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
        command.args(["cell", "--peer", &peer.to_string()]);
        Ok(command)
    }
}
