//! The options for archives. A program without the feature `archive` has them too, to explain that.
#![cfg_attr(not(feature = "archive"), allow(dead_code, reason = "they are only refused"))]

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;

use crate::{
    api::cli::options::{Output, Target, duration},
    base::error::{Code, Error, Result},
};

#[derive(Debug, Args)]
pub(in crate::api::cli) struct Follow {
    /// The archive: a directory, or s3://BUCKET/FOLDER.
    pub(super) archive: PathBuf,
    /// The interval between two points.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration)]
    pub(super) every: Duration,
    /// The longest interval between two full copies.
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = duration)]
    pub(super) full_every: Duration,
    /// Begins with a full copy, even if the last one could be continued.
    #[arg(long)]
    pub(super) full_now: bool,
    /// How far back a restore must be able to go. Default: nothing is deleted.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(super) keep: Option<Duration>,
    /// Encrypts the data to this public key of age. Repeat the option for several.
    #[arg(long, value_name = "KEY")]
    pub(super) encrypt_to: Vec<String>,
    /// The longest single pause of writes that a point may cause. Nodes allow 60s, or 2s under PBFT.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = duration)]
    pub(super) pause_max: Duration,
    #[command(flatten)]
    pub(super) target: Target,
}

#[derive(Debug, Args)]
pub(in crate::api::cli) struct List {
    /// The archive: a directory, or s3://BUCKET/FOLDER.
    pub(super) archive: PathBuf,
    /// Prints the time of each point.
    #[arg(long)]
    pub(super) points: bool,
    /// The output format.
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    pub(super) output: Output,
}

// The options that choose a point of an archive.
#[derive(Debug, Args)]
pub(in crate::api::cli) struct Selection {
    /// In an archive: takes the last point up to this time, such as 2027-03-01T14:04:30Z. Default:
    /// the latest point.
    #[arg(long, value_name = "TIME")]
    pub(super) at: Option<String>,
    /// The file with the secret key of an encrypted archive.
    #[arg(long, value_name = "FILE")]
    pub(super) identity: Option<PathBuf>,
}

// The options that turn off the checks of a replay.
#[derive(Debug, Args)]
pub(in crate::api::cli) struct Overrides {
    /// Lets another program replay an archive's commands than the one that has applied them.
    #[arg(long)]
    pub(super) any_build: bool,
    /// Accepts a replay that leads to other states than the old cluster had.
    #[arg(long)]
    pub(super) ignore_digests: bool,
}

pub(super) fn is_archive(path: &Path) -> bool {
    path.is_dir() || !path.exists() && path.to_string_lossy().contains("://")
}

impl Selection {
    /// A file has one moment, which must not pass for the chosen one.
    pub(super) fn refuse_for_file(&self, file: &Path) -> Result {
        if self.at.is_none() && self.identity.is_none() {
            return Ok(());
        }
        let message = format!(
            "{} is no archive; check its name, or leave out --at and --identity",
            file.display()
        );
        Err(Error::new(Code::Config, message))
    }
}
