//! `keys` and `evidence verify`. Only `keys approve` needs a running node. The others work on files.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::Subcommand;

use super::{change::post_confirmed, options::Target, say, warn};
use crate::{
    base::error::{Error, Result},
    config::constants::NODES_MIN,
    net::keys::{
        change::{ChangedKeys, KeyChange, change_keys},
        evidence::EvidenceFile,
        files::{PUBLIC_FILE, generate_keys, read_keyrings},
    },
    node::data_directory::seed::Seed,
    surroundings::Surroundings,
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
    /// Writes the next epoch into DIR/public.json, to change a node or its key in a running cluster.
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Change {
        /// The directory with the cluster's present public.json.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Generates the key of this new node. Together with --remove, it replaces a node.
        #[arg(long, value_name = "ID", group = "change")]
        add: Option<u64>,
        /// Removes this node.
        #[arg(long, value_name = "ID", group = "change")]
        remove: Option<u64>,
        /// Generates a new key for this node.
        #[arg(long, value_name = "ID", group = "change", conflicts_with_all = ["add", "remove"])]
        rotate: Option<u64>,
        /// Abandons the changes that are listed after this epoch, which is still in force.
        #[arg(long, value_name = "EPOCH", group = "change",
            conflicts_with_all = ["add", "remove", "rotate"])]
        back_to: Option<u64>,
    },
    /// Writes the first epoch of a restored or recovered cluster into DIR/public.json.
    Renew {
        /// The directory with the public.json that lists the nodes of the new cluster.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// The data directory that `backup restore` or `recover` has written, or a copy of it.
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
    },
    /// Makes a node read its keys again, and so approves the change in its public.json.
    Approve {
        /// Does not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        target: Target,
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

pub(super) fn keys(verb: KeysVerb, surroundings: &Surroundings) -> Result<ExitCode> {
    match verb {
        KeysVerb::Generate { directory, nodes, node, client } => {
            generate(&directory, nodes, node, &client)
        }
        KeysVerb::Change { directory, back_to: Some(epoch), .. } => {
            change(&directory, KeyChange::BackTo(epoch))
        }
        KeysVerb::Change { directory, add, remove, rotate, back_to: None } => {
            let key_change = match (add, remove, rotate) {
                (Some(new), Some(old), _) => KeyChange::Replace { old, new },
                (Some(new), None, _) => KeyChange::Add(new),
                (None, Some(old), _) => KeyChange::Remove(old),
                (None, None, node) => KeyChange::Rotate(node.expect("one option is required")),
            };
            change(&directory, key_change)
        }
        KeysVerb::Renew { directory, data } => renew(&directory, &data, surroundings),
        KeysVerb::Approve { yes, target } => post_confirmed("/v1/keys/approve", yes, target),
    }
}

fn change(directory: &Path, key_change: KeyChange) -> Result<ExitCode> {
    let ChangedKeys { epoch, secret_file } = change_keys(directory, key_change)?;
    if let Some(file) = secret_file {
        say(format_args!("secret  {}", file.display()));
    }
    say(format_args!("public  {} (epoch {epoch})\n", directory.join(PUBLIC_FILE).display()));
    let last_step = match key_change {
        KeyChange::Add(new) => {
            format!("Start node {new} with --join before that, and run `add {new}` afterwards.")
        }
        KeyChange::Remove(old) => format!("Then run `remove {old}`."),
        KeyChange::Replace { old, new } => {
            format!(
                "Start node {new} with --join before that, and run `replace {old} {new}` afterwards."
            )
        }
        KeyChange::BackTo(_) => "If that says that the epoch removes a node, the node was added \
                                 already, so `remove` it before you stop it."
            .to_owned(),
        KeyChange::Rotate(node) => format!("Begin with node {node}, which needs both of its keys."),
    };
    say(format_args!("Give each node {PUBLIC_FILE}, and run `keys approve` there. {last_step}"));
    Ok(ExitCode::SUCCESS)
}

fn renew(directory: &Path, data: &Path, surroundings: &Surroundings) -> Result<ExitCode> {
    let seed = Seed::open(&surroundings.path(data))?.ok_or_else(|| {
        Error::of_file(
            data,
            "this directory is not from `backup restore` or `recover`; name that one",
        )
    })?;
    let Some(renewal) = seed.key_renewal() else {
        say("The old cluster had no keys, so there is nothing to renew.");
        return Ok(ExitCode::SUCCESS);
    };
    if let Some(copy) = renewal.write(directory)? {
        say(format_args!("former  {}", copy.display()));
    }
    say(format_args!(
        "public  {} (from epoch {})\n\nGive {PUBLIC_FILE} to each node and client of the new cluster.",
        directory.join(PUBLIC_FILE).display(),
        renewal.epoch()
    ));
    Ok(ExitCode::SUCCESS)
}

fn generate(
    directory: &Path,
    nodes: Option<u64>,
    node: Vec<u64>,
    client: &[String],
) -> Result<ExitCode> {
    let default = if node.is_empty() && client.is_empty() { NODES_MIN } else { 0 };
    let clients: Vec<&str> = client.iter().map(String::as_str).collect();
    for file in generate_keys(directory, (1..=nodes.unwrap_or(default)).chain(node), &clients)? {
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
    if let Err(reason) = evidence.verify(&read_keyrings(&keys)?) {
        warn(format_args!("{} is not valid: {reason}", file.display()));
        return Ok(ExitCode::FAILURE);
    }
    let EvidenceFile { cluster, group, summary, messages: [first, second], .. } = evidence;
    say(format_args!(
        "valid: {summary}, in group {group:?} of cluster {cluster:?}\n  {first}\n  {second}"
    ));
    Ok(ExitCode::SUCCESS)
}
