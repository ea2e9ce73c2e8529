//! The code of docs/storage.md.

use consensus_actors::{disk::Disk, network::Network, prelude::*};

fn start(disk: impl Disk, network: impl Network) -> consensus_actors::Result<Node> {
    Node::builder().disk(disk).network(network).start()
}

fn restore_or_recover(disk: impl Disk) -> std::process::ExitCode {
    consensus_actors::disk::run_subcommand(disk, std::env::args_os())
}
