//! `recover`: shows what the remaining disks hold, and founds a new cluster from them.

use std::{io, path::PathBuf, process::ExitCode, time::SystemTime};

use clap::Args;
use consensus_core::sorted;

use super::{
    backup::{failure, print_next_steps},
    layout::table,
    say,
    snapshot::age,
    warn,
};
use crate::{
    base::error::{Code, Error, Result},
    net::keys::Keys,
    node::{
        data_directory::seed::check_empty,
        operations::backup::{
            recover,
            recover::{GroupCopy, Recovery, Survivor},
        },
    },
    surroundings::Surroundings,
};

#[derive(Debug, Args)]
pub(super) struct Recover {
    /// The data directories of all nodes that are left, or copies of them. They are not changed.
    #[arg(required = true, value_name = "DIR")]
    directories: Vec<PathBuf>,
    /// The new data directory. Without it, the command only shows what the disks hold.
    #[arg(long, value_name = "DIR")]
    into: Option<PathBuf>,
    /// Confirms the recovery without a prompt. The value must be the cluster's name.
    #[arg(long, value_name = "NAME", requires = "into")]
    confirm: Option<String>,
    /// Continues even if no disk has a usable copy of some group or key range. That group or range
    /// then starts empty.
    #[arg(long, visible_alias = "accept-loss")]
    drop_unusable: bool,
    /// With pbft: the directory with the public.json of these nodes. No secret key is needed.
    #[arg(long, value_name = "DIR", env = "CONSENSUS_KEYS")]
    keys: Option<PathBuf>,
}

const MAY_BE_LOST: &str = "
What may be lost:
* Commands and decisions that only the missing nodes had, even if they were acknowledged.
* A part of a transaction, or its idempotency key, if the copies of two groups differ in age.
Commands at the end of a log may take effect, even if their callers got no answer.";

pub(super) fn recover(options: &Recover, surroundings: &Surroundings) -> Result<ExitCode> {
    let refuse =
        |message: &str| Err(Error::new(Code::Backup, format!("{message}; nothing was written")));
    let read_keys = |_| options.keys.as_deref().map(Keys::of_reader).transpose();
    let open =
        |path: &PathBuf| Survivor::open(&surroundings.path(path), read_keys).map_err(failure(path));
    let survivors = options.directories.iter().map(open).collect::<Result<_>>()?;
    let recovery = match Recovery::plan(survivors) {
        Ok(recovery) => recovery,
        Err(error) => return refuse(&error.to_string()),
    };
    let cluster = recovery.survivors[0].identity.cluster.clone();
    say(format_args!("cluster {cluster}"));
    print_copies(&recovery);
    for gap in &recovery.spans.gaps {
        say(format_args!("no used copy has {gap}"));
    }
    say(MAY_BE_LOST);
    let has_unaccepted_losses = !recovery.losses().is_empty() && !options.drop_unusable;
    let Some(into) = &options.into else {
        if recovery.losses().is_empty() {
            say("\nTo create a new cluster from these copies, add --into DIR.");
        } else {
            say("\nA group has no usable copy. See the column COPY for the reason.");
            say("To create a new cluster in which it is empty, add --into DIR --drop-unusable.");
        }
        return Ok(if has_unaccepted_losses { ExitCode::FAILURE } else { ExitCode::SUCCESS });
    };
    if has_unaccepted_losses {
        return refuse("a group has no usable copy: restore a backup, or add --drop-unusable");
    }
    let data = surroundings.path(into);
    check_empty(&data).map_err(|error| Error::new(Code::Backup, error.to_string()))?;
    let answer = options.confirm.clone().or_else(ask_for_cluster_name);
    if answer.as_deref().map(str::trim) != Some(cluster.trim()) {
        return refuse("the cluster's name was not confirmed: type it, or add --confirm NAME");
    }
    let key_epoch = recovery.key_epoch();
    recovery.write_seed(surroundings, &data).map_err(failure(into))?;
    print_next_steps(into, &cluster, key_epoch);
    Ok(ExitCode::SUCCESS)
}

fn ask_for_cluster_name() -> Option<String> {
    warn("\nIf the other nodes are permanently lost, type the cluster's name:");
    io::stdin().lines().next()?.ok()
}

/// Prints a row for each copy of each group, and one for each needed group that has no copy.
fn print_copies(recovery: &Recovery) {
    let Recovery { survivors, spans, .. } = recovery;
    let names = recovery.names();
    let mut rows = Vec::new();
    for (group, best) in recover::choose(survivors) {
        let name = names.get(&group).cloned().unwrap_or_else(|| format!("{group:?}"));
        let mut copies = Vec::new();
        for disk in survivors {
            let Some(copy) = disk.groups.get(&group) else { continue };
            if !recover::is_absent(copy) {
                copies.push((disk, copy));
            }
        }
        // A region that was split off matters only if its span is missing.
        let is_dispensable = spans.gaps.is_empty() && spans.splits.deleted.contains(&group);
        if copies.is_empty() && !is_dispensable {
            rows.push(
                [&name, "-", "-", "-", "-", "unusable: no disk has a replica"].map(String::from),
            );
        }
        for (disk, copy) in copies {
            let [snapshot, last, time, note] = match copy {
                Err(error) => ["-".into(), "-".into(), "-".into(), format!("unusable: {error}")],
                Ok(copy) => {
                    let is_used = best.is_some_and(|best| std::ptr::eq(best, copy));
                    [
                        copy.log.after.to_string(),
                        copy.log.last().to_string(),
                        age(copy.time().map(|time| time.0), SystemTime::now()),
                        describe_copy(copy, is_used),
                    ]
                }
            };
            rows.push([name.clone(), disk.identity.node.to_string(), snapshot, last, time, note]);
        }
    }
    sorted::sort(&mut rows);
    say(table(&["GROUP", "NODE", "SNAPSHOT", "LAST INDEX", "LAST COMMAND", "COPY"]).add_rows(rows));
    for outdated in survivors.iter().filter(|survivor| survivor.is_outdated) {
        say(format_args!(
            "{} is an older copy of the disk of {}, so it does not count towards a majority.",
            outdated.path.display(),
            outdated.identity.node
        ));
    }
}

fn describe_copy(copy: &GroupCopy, is_used: bool) -> String {
    let mut note = if is_used { "used" } else { "not used" }.to_owned();
    if copy.has_diverged {
        note += "; it had diverged";
    }
    if copy.log.unusable > 0 {
        note += &format!("; {} later entries are lost after a gap", copy.log.unusable);
    }
    note
}
