//! The subcommands that read or write data directories, for a program with a disk of its own.

use std::{ffi::OsString, process::ExitCode, sync::Arc};

use clap::Parser;

use super::{backup, finish, keys, print_usage, recover};
use crate::surroundings::{Surroundings, disk::Disk};

/// Restores or recovers a cluster on this program's disk.
#[derive(Parser)]
enum DiskVerb {
    /// Saves, checks and restores a backup of all groups.
    #[command(subcommand)]
    Backup(backup::BackupVerb),
    /// Creates a new cluster from the surviving disks, after a majority is permanently lost.
    Recover(recover::Recover),
    /// Generates and changes the keys that pbft needs.
    #[command(subcommand)]
    Keys(keys::KeysVerb),
}

/// Runs the subcommand `backup`, `recover` or `keys` with all data directories on `disk`, and returns
/// its exit code.
///
/// `arguments` is a whole command line that begins with the program's name, such as
/// [`std::env::args_os`]. Backup files and keys stay on the file system of this machine. The
/// subcommand blocks, uses the terminal and may end the process, so call it from `main`, outside of
/// an async runtime and in place of starting a node.
pub fn run_subcommand(
    disk: impl Disk,
    arguments: impl IntoIterator<Item = impl Into<OsString>>,
) -> ExitCode {
    run(Arc::new(disk), arguments.into_iter().map(Into::into).collect())
}

fn run(disk: Arc<dyn Disk>, arguments: Vec<OsString>) -> ExitCode {
    let surroundings = Surroundings { disk, ..Surroundings::of_this_machine() };
    match DiskVerb::try_parse_from(arguments) {
        Ok(DiskVerb::Backup(verb)) => finish(backup::backup(verb, &surroundings)),
        Ok(DiskVerb::Recover(options)) => finish(recover::recover(&options, &surroundings)),
        Ok(DiskVerb::Keys(verb)) => finish(keys::keys(verb, &surroundings)),
        Err(error) => print_usage(&error),
    }
}
