//! Options of the commands that change the membership.

use std::time::Duration;

use clap::Args;

use super::{Target, duration};

#[derive(Debug, Args)]
pub(in crate::api::cli) struct Add {
    /// The id of the new node. It must never have been used before.
    pub(in crate::api::cli) id: u64,
    /// The node's address for peers. Default: the address that the node reported when it asked to
    /// join.
    #[arg(value_name = "HOST:PORT")]
    pub(in crate::api::cli) address: Option<String>,
    /// Adds the node as a voter, which votes once it has caught up. This is the default.
    #[arg(long, conflicts_with_all = ["learner", "witness"])]
    pub(in crate::api::cli) voter: bool,
    /// Adds the node as a learner, which receives the log but does not vote.
    #[arg(long, conflicts_with = "witness")]
    pub(in crate::api::cli) learner: bool,
    /// Adds the node as a witness, which votes but stores no data.
    #[arg(long)]
    pub(in crate::api::cli) witness: bool,
    #[command(flatten)]
    pub(in crate::api::cli) changing: Changing,
}

#[derive(Debug, Args)]
pub(in crate::api::cli) struct Promote {
    /// The id of the learner.
    pub(in crate::api::cli) id: u64,
    #[command(flatten)]
    pub(in crate::api::cli) changing: Changing,
}

#[derive(Debug, Args)]
pub(in crate::api::cli) struct Demote {
    /// The id of the voter.
    pub(in crate::api::cli) id: u64,
    #[command(flatten)]
    pub(in crate::api::cli) changing: Changing,
}

#[derive(Debug, Args)]
pub(in crate::api::cli) struct Remove {
    /// The id of the member. It can never be used again.
    pub(in crate::api::cli) id: u64,
    #[command(flatten)]
    pub(in crate::api::cli) changing: Changing,
}

#[derive(Debug, Args)]
pub(in crate::api::cli) struct Replace {
    /// The id of the member to be replaced. It can never be used again.
    pub(in crate::api::cli) dead: u64,
    /// The id of the new node. It must never have been used before.
    pub(in crate::api::cli) new: u64,
    /// The new node's address for peers. Default: the address that the node reported when it asked
    /// to join.
    #[arg(value_name = "HOST:PORT")]
    pub(in crate::api::cli) address: Option<String>,
    #[command(flatten)]
    pub(in crate::api::cli) changing: Changing,
}

#[derive(Debug, Args)]
pub(in crate::api::cli) struct AcceptLoss {
    /// Accepts the loss without asking for confirmation.
    #[arg(long)]
    pub(in crate::api::cli) yes: bool,
    #[command(flatten)]
    pub(in crate::api::cli) target: Target,
}

/// The common options of all membership changes.
#[derive(Debug, Args)]
pub(in crate::api::cli) struct Changing {
    /// Changes the membership of this group only. A node cannot leave only one of its groups.
    #[arg(long, value_name = "GROUP")]
    pub(in crate::api::cli) group: Option<String>,
    /// Makes the change without asking for confirmation.
    #[arg(long)]
    pub(in crate::api::cli) yes: bool,
    /// How long to wait for the change to finish. After that, the change continues in the
    /// background. If a leaving node is still handing over regions or eventual data, run this
    /// subcommand again to complete the change.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration)]
    pub(in crate::api::cli) wait: Duration,
    #[command(flatten)]
    pub(in crate::api::cli) target: Target,
}
