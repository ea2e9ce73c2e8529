//! The subcommands and options of the command line. The doc comments are the help texts.

mod call;
mod membership;

use std::{path::PathBuf, time::Duration};

pub(super) use call::{Call, Delete};
use clap::{Args, Parser, Subcommand, ValueEnum};
pub(super) use membership::{AcceptLoss, Add, Changing, Demote, Promote, Remove, Replace};

use super::flags;
use crate::base::duration::IntoDuration;

/// A replicated application. Without a command, it runs a single node that needs no configuration.
#[derive(Debug, Parser)]
#[command(disable_help_subcommand = true, args_conflicts_with_subcommands = true)]
pub(super) struct Options {
    #[command(flatten)]
    pub(super) configured: flags::Configured,
    #[command(subcommand)]
    pub(super) verb: Option<Verb>,
    /// Checks the command line without running it, for the test of the manual.
    #[arg(long, hide = true, global = true)]
    pub(super) parse_only: bool,
}

#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Starts a cluster on this machine, for development and tests.
    Dev(Dev),
    /// Runs one node of a cluster.
    Serve(Serve),
    #[command(flatten)]
    Operator(OperatorVerb),
}

// The verbs of both an application and `consensus`.
#[derive(Debug, Subcommand)]
pub(super) enum OperatorVerb {
    /// Lets an empty data directory found a new cluster. Run it once for each initial node.
    ///
    /// Without it, a node with an empty directory waits, because its volume may not be mounted. So
    /// it does not belong in a unit file or an init container.
    Init(super::init::Init),
    /// Shows the state of the groups on a node.
    Status(Target),
    /// Shows the members of a cluster.
    Members(Members),
    /// Adds a node to a cluster. By default it becomes a voter once it has caught up.
    Add(Add),
    /// Makes a learner a voter.
    Promote(Promote),
    /// Makes a voter a learner.
    Demote(Demote),
    /// Permanently removes a node from a cluster.
    Remove(Remove),
    /// Replaces a member with a new node in one step, even if the member is lost.
    Replace(Replace),
    /// Lets `decide` and Paxos Commit continue after too many of the nodes that stored their data
    /// have left. Decided values may be lost.
    AcceptLoss(AcceptLoss),
    /// Calls a command or a query of a group.
    Call(Call),
    /// Deletes a state, or all states with a prefix, if their type allows that.
    Delete(Delete),
    /// Lists the keys of a family, optionally by an index, and runs a query on each key's state.
    Scan(Box<super::scan::Scan>),
    /// Prints the sum and the number of the amounts in a total, also by value.
    Total(Box<super::total::Total>),
    /// Prints the log of a state.
    Log(Box<super::log::Log>),
    /// Follows the changes of a family, and prints them or passes them to a command.
    Changes(Box<super::changes::Changes>),
    /// Calls a command exactly once for each line of a file with JSON lines or CSV.
    Import(Box<super::import::Import>),
    /// Writes the states of a group or family as JSON lines, from a cluster or from a backup.
    Export(Box<super::export::Export>),
    /// Prints the events of a group or a family as they happen.
    Events(super::streams::Events),
    /// Prints the answer to a query whenever it changes.
    Watch(super::streams::Watch),
    /// Shows, splits, merges and moves the regions (shards) of sharded families.
    #[command(subcommand)]
    Regions(super::regions::RegionsVerb),
    /// Moves all region replicas off a node. The node stays a member, and still accepts calls.
    Drain(super::regions::Drain),
    /// Lists and cancels timers.
    #[command(subcommand)]
    Timers(super::effects::TimersVerb),
    /// Lists and drops the messages that a group has sent but not yet delivered.
    #[command(subcommand)]
    Outbox(super::effects::OutboxVerb),
    /// Lists, retries and drops the messages that a group has refused.
    #[command(subcommand)]
    DeadLetters(super::effects::DeadLettersVerb),
    /// Lists and clears the calls that are rejected because they have ended or blocked nodes.
    #[command(subcommand)]
    Quarantine(super::quarantine::QuarantineVerb),
    /// Lets timers, sinks and singletons run after `backup restore` or `recover`.
    Resume(super::effects::Resume),
    /// Sets a cluster-wide value that can be written only once, or shows that value.
    Decide(Decide),
    /// Lists and shows sagas, and retries, skips, cancels or abandons them.
    #[command(subcommand)]
    Saga(super::saga::SagaVerb),
    /// Starts, shows and steers the runs of a workflow. It needs the Cargo feature `workflows`.
    #[cfg(feature = "workflows")]
    #[command(subcommand)]
    Workflow(super::workflow::WorkflowVerb),
    /// Runs transactions, and shows or resolves unfinished ones.
    #[command(subcommand)]
    Tx(super::tx::TxVerb),
    /// Transfers the leadership of a group to another node.
    TransferLeader(TransferLeader),
    /// Skips a log entry that has stopped a group because no release of your program can read it.
    ///
    /// If the group holds before a call that has ended or blocked its nodes, only that call fails
    /// and is quarantined, where the group can do that. Its change is lost even if its caller has
    /// got a reply, so run `doctor` first, and ask a node that holds.
    ///
    /// This command can also be written `pass-over`.
    #[command(visible_alias = "pass-over")]
    SkipEntry(SkipEntry),
    /// Lists the keys in which the replicas of a group differ, or repairs them.
    #[command(subcommand)]
    Replicas(super::replicas::ReplicasVerb),
    /// Removes all deleted and overwritten values from the files of all nodes.
    Erase(super::erase::Erase),
    /// Takes a snapshot of a group on a node, or lists the node's snapshots.
    Snapshot(Snapshot),
    /// Saves, checks and restores a backup of all groups.
    #[command(subcommand)]
    Backup(super::backup::BackupVerb),
    /// Creates a new cluster from the surviving disks, after a majority is permanently lost.
    Recover(super::recover::Recover),
    /// Checks the configuration and the cluster, and says how to fix each problem.
    Doctor(Target),
    /// Creates and manages certificates and access tokens.
    #[command(subcommand)]
    Tls(super::tls::TlsVerb),
    /// Generates and changes the keys that pbft needs.
    #[command(subcommand)]
    Keys(super::keys::KeysVerb),
    /// Checks the evidence against a faulty replica under pbft.
    #[command(subcommand)]
    Evidence(super::keys::EvidenceVerb),
    /// Computes the expected availability of each protocol from that of a single node.
    Availability(super::availability::Availability),
    /// Shows or checks the configuration.
    #[command(subcommand)]
    Config(ConfigVerb),
}

#[derive(Debug, Args)]
pub(super) struct Dev {
    #[command(subcommand)]
    pub(super) verb: Option<super::cut::DevVerb>,
    /// The number of nodes. Default: 3, or 4 with pbft.
    #[arg(
        long,
        value_name = "COUNT",
        value_parser = clap::value_parser!(u16).range(1..=9)
    )]
    pub(super) nodes: Option<u16>,
    /// The base for port numbers. Node i uses base + i for HTTP, base + 50 + i for its public
    /// routes, and base + 100 + i for its peers.
    #[arg(
        long,
        value_name = "PORT",
        default_value_t = 4700,
        global = true,
        value_parser = clap::value_parser!(u16).range(1..=65_000)
    )]
    pub(super) base_port: u16,
    /// The directory for the nodes' data. Default: a temporary directory, which is removed at the
    /// end.
    #[arg(long, value_name = "DIR")]
    pub(super) data: Option<PathBuf>,
    /// Does not restart a node that has crashed.
    #[arg(long)]
    pub(super) no_restart: bool,
    #[command(flatten)]
    pub(super) settings: flags::DevSettings,
}

#[derive(Debug, Args)]
pub(super) struct Serve {
    #[command(flatten)]
    pub(super) settings: flags::Settings,
    /// Ends the node when its standard input is closed, so that a child of `dev` does not outlive
    /// its parent.
    #[arg(long, hide = true)]
    pub(super) end_with_stdin: bool,
    /// Uses the default settings of `dev`.
    #[arg(long, hide = true)]
    pub(super) dev_defaults: bool,
}

#[derive(Debug, Subcommand)]
pub(super) enum ConfigVerb {
    /// Prints the effective settings as a configuration file.
    Show(Show),
    /// Checks whether the settings are valid, without starting a node.
    Check(flags::Settings),
}

#[derive(Debug, Args)]
pub(super) struct Show {
    /// Shows the settings of the running node that serves HTTP at this address.
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) addr: Option<String>,
    /// Shows the source of each value.
    #[arg(long)]
    pub(super) origin: bool,
    /// The output format.
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = Output::Table)]
    pub(super) output: Output,
    #[command(flatten)]
    pub(super) settings: flags::Settings,
}

#[derive(Debug, Args)]
pub(super) struct Members {
    /// Shows only the members of this group.
    #[arg(long, value_name = "GROUP")]
    pub(super) group: Option<String>,
    #[command(flatten)]
    pub(super) target: Target,
}

#[derive(Debug, Args)]
pub(super) struct Decide {
    /// The name of the decision.
    pub(super) name: String,
    /// The value to decide on, as JSON or text. Without a value, the decided one is shown.
    pub(super) value: Option<String>,
    #[command(flatten)]
    pub(super) target: Target,
}

#[derive(Debug, Args)]
pub(super) struct TransferLeader {
    /// The group, or a family for all of its groups.
    pub(super) group: String,
    /// The id of the new leader. Default: the most suitable node.
    pub(super) to: Option<u64>,
    #[command(flatten)]
    pub(super) target: Target,
}

#[derive(Debug, Args)]
pub(super) struct SkipEntry {
    /// The group.
    pub(super) group: String,
    /// The index of the entry, as shown by `status` or `doctor`.
    pub(super) index: u64,
    #[command(flatten)]
    pub(super) target: Target,
}

#[derive(Debug, Args)]
pub(super) struct Snapshot {
    /// `save` takes a snapshot, and `list` shows those on the node.
    #[arg(value_enum)]
    pub(super) action: SnapshotAction,
    /// The group or family. Without one, `list` shows the snapshots of all groups.
    #[arg(required_if_eq("action", "save"))]
    pub(super) group: Option<String>,
    #[command(flatten)]
    pub(super) target: Target,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum SnapshotAction {
    /// Takes a snapshot of the state that the node has applied, and waits until it is durable.
    Save,
    /// Lists the node's snapshots, oldest first.
    List,
}

#[derive(Debug, Default, Args)]
pub(super) struct Target {
    /// The HTTP address of any node of the cluster. It may begin with http:// or https://.
    ///
    /// Default: the address in CONSENSUS_ADDR, then the one in the configuration, then
    /// 127.0.0.1:4701.
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) addr: Option<String>,
    /// The directory with ca.crt and the caller's certificate. Default: `tls.dir`.
    #[arg(long, value_name = "DIR")]
    pub(super) tls_dir: Option<PathBuf>,
    /// The file with a token, which is sent instead of a certificate. Default: `token_file`.
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) configured: flags::Configured,
    /// The output format.
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = Output::Table)]
    pub(super) output: Output,
}

/// The format in which a verb prints its result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Text for people.
    #[default]
    Table,
    /// JSON for programs.
    Json,
}

pub(super) fn argument(text: &str) -> Result<(String, String), String> {
    let parsed = text.split_once('=');
    let parsed = parsed.map(|(name, value)| (name.to_owned(), value.to_owned()));
    parsed.ok_or_else(|| "write each argument as NAME=VALUE, such as by=1".to_owned())
}

/// Parses a duration such as `1s`.
pub fn duration(text: &str) -> Result<Duration, String> {
    text.into_duration().map_err(|error| error.message().to_owned())
}
