//! `init`: marks the data directory of a node that founds a cluster.

use std::{path::PathBuf, process::ExitCode};

use clap::Args;

use super::say;
use crate::{base::error::Result, node::data_directory::founding, surroundings::DiskPath};

#[derive(Debug, Args)]
pub(super) struct Init {
    /// The node's data directory. It must be empty, and is created if it is missing.
    #[arg(long, value_name = "DIR", env = "CONSENSUS_DATA")]
    data: PathBuf,
}

pub(super) fn init(Init { data }: Init) -> Result<ExitCode> {
    let directory = DiskPath::local(data);
    founding::mark(&directory)?;
    say(format_args!("the node that starts in {} founds a new cluster", directory.display()));
    Ok(ExitCode::SUCCESS)
}
