//! `keys generate` and `evidence verify`. Both work on files, without a running node.

use std::{path::PathBuf, process::ExitCode};

use clap::Subcommand;

use super::{say, warn};
use crate::{
    base::error::Result,
    config::constants::NODES_MIN,
    net::keys::{
        evidence::EvidenceFile,
        files::{PUBLIC_FILE, generate_keys, read_keyring},
    },
};

#[derive(Debug, Subcommand)]
pub(super) enum KeysVerb {
    /// Generates secret keys, and adds their public keys to DIR/public.json. No key is replaced.
    Generate {
        /// The directory for the keys.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Generates keys for the nodes from 1 to this number. Default: 4, unless you give --node
        /// or --client.
        #[arg(long, value_name = "COUNT", conflicts_with = "node",
            value_parser = clap::value_parser!(u64).range(NODES_MIN..))]
        nodes: Option<u64>,
        /// Generates the key of this node. May be repeated.
        #[arg(long, value_name = "ID")]
        node: Vec<u64>,
        /// Generates the key of a client in another process. May be repeated.
        #[arg(long, value_name = "NAME")]
        client: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum EvidenceVerb {
    /// Checks that a replica has signed two contradicting messages. Exits with 1 if not.
    Verify {
        /// A file from the folder `evidence` in a node's data directory.
        file: PathBuf,
        /// The directory with public.json. No secret key is needed.
        #[arg(long, value_name = "DIR", env = "CONSENSUS_KEYS")]
        keys: PathBuf,
    },
}

pub(super) fn keys(
    KeysVerb::Generate { directory, nodes, node, client }: KeysVerb,
) -> Result<ExitCode> {
    let default = if node.is_empty() && client.is_empty() { NODES_MIN } else { 0 };
    let clients: Vec<&str> = client.iter().map(String::as_str).collect();
    for file in generate_keys(&directory, (1..=nodes.unwrap_or(default)).chain(node), &clients)? {
        say(format_args!("secret  {}", file.display()));
    }
    say(format_args!(
        "public  {}\n\nGive each node and client {PUBLIC_FILE} and only its own secret key. Start \
         nodes with --keys DIR.",
        directory.join(PUBLIC_FILE).display()
    ));
    Ok(ExitCode::SUCCESS)
}

pub(super) fn evidence(EvidenceVerb::Verify { file, keys }: EvidenceVerb) -> Result<ExitCode> {
    let evidence = EvidenceFile::read(&file)?;
    if let Err(reason) = evidence.verify(read_keyring(&keys)?) {
        warn(format_args!("{} is not valid: {reason}", file.display()));
        return Ok(ExitCode::FAILURE);
    }
    let EvidenceFile { cluster, group, summary, messages: [first, second], .. } = evidence;
    say(format_args!(
        "valid: {summary}, in group {group:?} of cluster {cluster:?}\n  {first}\n  {second}"
    ));
    Ok(ExitCode::SUCCESS)
}
