//! The subcommands of `backup`. Those for files are here.

mod archive_options;
#[cfg(feature = "archive")]
mod follow;
#[cfg(feature = "archive")]
mod points;
pub(super) mod streams;

use std::{
    fmt::Display,
    fs::File,
    io,
    io::Seek,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::mpsc::{self, RecvTimeoutError},
    time::{Duration, Instant, SystemTime},
};

use clap::Subcommand;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use self::{
    archive_options::{Follow, List, Overrides, Selection, is_archive},
    streams::{Download, is_standard_output, open_input, open_output},
};
use super::{
    call::print_error,
    endpoint::Endpoint,
    http,
    layout::table,
    options::{Output, Target},
    report_error, say,
    snapshot::age,
    warn,
};
use crate::{
    base::error::{Code, Error, Result},
    node::{
        data_directory::seed::{
            FileWriter, check_parts,
            format::{Part, Reader},
            write_all_parts,
        },
        operations::backup::restore::{Contents, check, restore},
        peer_questions::Stored,
    },
    storage::operator_files::{SECRET, exit_without_drafts, write_atomically},
    surroundings::Surroundings,
};

/// The time limit for a whole backup.
const TIME_LIMIT: Duration = Duration::from_secs(6 * 3_600);

#[derive(Debug, Subcommand)]
pub(super) enum BackupVerb {
    /// Saves a consistent backup of all groups of a running cluster.
    Save {
        /// The file, or - for standard output. An earlier backup in a file is replaced once the new
        /// one is complete.
        file: PathBuf,
        /// The longest single pause of writes that the backup may cause. Default: 2s.
        #[arg(long, value_name = "TIME")]
        pause_max: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Keeps backing a cluster up into an archive, with a point to restore for each minute.
    Follow(Box<Follow>),
    /// Lists the points of an archive.
    List(List),
    /// Reads a whole backup, and shows what it contains.
    Check {
        /// The backup or the archive, or - for standard input.
        file: PathBuf,
        #[command(flatten)]
        selection: Selection,
        /// The output format.
        #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
        output: Output,
    },
    /// Restores a backup into a data directory for a new cluster. Start each initial node on a copy
    /// of that directory.
    Restore {
        /// The backup or the archive, or - for standard input.
        file: PathBuf,
        /// A new or empty directory.
        dir: PathBuf,
        /// The name of the new cluster. Default: the name of the old cluster.
        #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        cluster: Option<String>,
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        overrides: Overrides,
    },
}

/// Returns a function that turns an I/O error into one that names the path.
pub(super) fn failure(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::new(Code::Backup, format!("{}: {error}", path.display()))
}

pub(super) fn backup(verb: BackupVerb, surroundings: &Surroundings) -> Result<ExitCode> {
    match verb {
        BackupVerb::Save { file, pause_max, target } => save(&file, pause_max, &target),
        BackupVerb::Check { file, selection, output } if !is_archive(&file) => {
            selection.refuse_for_file(&file)?;
            let checked = open_input(&file).and_then(|parts| check(parts, |_, _| Ok(())));
            print_contents(&checked.map_err(failure(&file))?, output, say);
            Ok(ExitCode::SUCCESS)
        }
        BackupVerb::Restore { file, dir, cluster, selection, .. } if !is_archive(&file) => {
            selection.refuse_for_file(&file)?;
            let data = surroundings.path(&dir);
            let restored = open_input(&file)
                .and_then(|parts| restore(parts, cluster.clone(), surroundings, &data));
            print_restored(&restored.map_err(failure(&file))?, &dir, cluster.as_deref());
            Ok(ExitCode::SUCCESS)
        }
        #[cfg(feature = "archive")]
        BackupVerb::Follow(options) => follow::follow(*options, surroundings),
        #[cfg(feature = "archive")]
        BackupVerb::List(options) => points::list(&options),
        #[cfg(feature = "archive")]
        BackupVerb::Check { file, selection, output } => points::check(&file, &selection, output),
        #[cfg(feature = "archive")]
        BackupVerb::Restore { file, dir, cluster, selection, overrides } => {
            points::restore(&file, &selection, &overrides, &dir, cluster, surroundings)
        }
        #[cfg(not(feature = "archive"))]
        BackupVerb::Follow(_)
        | BackupVerb::List(_)
        | BackupVerb::Check { .. }
        | BackupVerb::Restore { .. } => {
            let message = "this program reads only files from `backup save`; for archives, use the \
                           tool `consensus` with the feature `archive`: docs/backup.md";
            Err(Error::new(Code::Backup, message))
        }
    }
}

fn print_restored(contents: &Contents, dir: &Path, new_name: Option<&str>) {
    print_contents(contents, Output::Table, say);
    let old_name = &contents.header.cluster;
    let new_name = new_name.unwrap_or(old_name);
    print_next_steps(dir, new_name, contents.header.key_epoch);
    if new_name != old_name {
        print_branches_of(old_name);
    }
}

/// Tells the cluster that a backup is stored.
fn report_stored(node: &Endpoint, Stored { time_ms, interval_ms }: Stored) {
    let interval_ms = interval_ms.map(|interval| interval.to_string());
    let query =
        http::parameters(&[("time_ms", Some(time_ms.to_string())), ("interval_ms", interval_ms)]);
    if !matches!(http::post(node, "/v1/backup/stored", &query), Ok((200, _))) {
        warn(format_args!(
            "warning: the backup is stored, but {node} has not recorded that for monitoring"
        ));
    }
}

/// Downloads a backup into a file or a stream, and prints what it contains.
fn save(file: &Path, pause_max: Option<String>, target: &Target) -> Result<ExitCode> {
    let stream = open_output(file).map_err(failure(file))?;
    let uses_stdout = is_standard_output(file);
    let node = target.address()?;
    let unreachable = |error| Error::new(Code::Unreachable, stopped_message(&node, error));
    // A node that hangs is noticed here, long before the limit for the whole backup.
    http::get(&node, "/v1/status", &[])?;
    let watching = exit_if_node_freezes(target.address()?);
    let request = node.agent(TIME_LIMIT).post(node.url("/v1/backup"));
    let mut response = request
        .query_pairs(pause_max.map(|time| ("pause_max", time)))
        .send_empty()
        .map_err(unreachable)?;
    if response.status() != 200 {
        // An error in JSON would go to standard output.
        let output = if uses_stdout { Output::Table } else { target.output };
        return Ok(print_error(&response.body_mut().read_json().map_err(unreachable)?, output));
    }
    let mut download = Download { body: response.body_mut().as_reader(), ended: None };
    let write = |out: &mut FileWriter<'_>| {
        let copied = copy(&mut download, out);
        // The download is over, so a node that freezes now must not end the process.
        drop(watching);
        copied.map_err(|error| match download.ended {
            Some(reason) => io::Error::other(stopped_message(&node, reason)),
            None => error,
        })
    };
    let prefix =
        if stream.is_some() { "no whole backup was written to " } else { "nothing was saved to " };
    let saved = match stream {
        Some(stream) => write_stream(stream, write),
        None => clean_up_on_signal().and_then(|()| write_file(file, write)),
    };
    let contents = saved.map_err(|error| failure(file)(error).with_prefix(prefix))?;
    report_stored(&node, Stored { time_ms: contents.header.time, interval_ms: None });
    print_contents(&contents, target.output, if uses_stdout { warn } else { say });
    Ok(ExitCode::SUCCESS)
}

/// Ends the process if the node stops answering before the returned value is dropped.
///
/// A node may send nothing for minutes while it collects a large backup. So the silence of that
/// connection proves nothing, and the node is asked on others.
fn exit_if_node_freezes(node: Endpoint) -> mpsc::Sender<()> {
    const PAUSE: Duration = Duration::from_secs(5);
    const SILENCE_MAX: Duration = Duration::from_secs(60);
    let (watching, ended) = mpsc::channel();
    std::thread::spawn(move || {
        let is_watching = |pause| ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout);
        while is_watching(PAUSE) {
            let answer = node.agent(SILENCE_MAX).get(node.url("/livez")).call();
            if matches!(answer, Err(ureq::Error::Timeout(_))) && is_watching(Duration::ZERO) {
                let message = stopped_message(&node, "it has not answered for a minute");
                report_error(&Error::new(Code::Unreachable, message));
                exit_without_drafts(1);
            }
        }
    });
    watching
}

/// Replaces a file, once all parts are durable and were read back.
fn write_file<T>(
    path: &Path,
    write: impl FnOnce(&mut FileWriter<'_>) -> io::Result<T>,
) -> io::Result<T> {
    write_atomically(path, SECRET, |file| {
        let value = write_all_parts(file, write)?;
        file.rewind()?;
        check_parts(file)?;
        Ok(value)
    })
}

fn stopped_message(node: impl Display, reason: impl Display) -> String {
    format!(
        "the node at {node} has stopped, or the connection was lost ({reason}); see its log, and \
         save again from any node"
    )
}

/// Checks and copies all parts, and shows the progress.
fn copy(download: &mut Download<'_>, out: &mut FileWriter<'_>) -> io::Result<Contents> {
    let mut shown_at = Instant::now();
    check(Reader::new(download)?, |part, Contents { header, states, bytes, .. }| {
        let begins_group = matches!(part, Part::Group { .. });
        if let Some(state) = states.last()
            && (begins_group || shown_at.elapsed() >= Duration::from_secs(1))
        {
            shown_at = Instant::now();
            warn(format_args!(
                "group {} of {}: {}, {} MiB so far",
                states.len(),
                header.groups,
                state.group,
                bytes >> 20
            ));
        }
        out.put(part)
    })
}

/// Writes a backup in place. After an error its end is missing, so no reader accepts it.
fn write_stream(
    mut stream: File,
    write: impl FnOnce(&mut FileWriter<'_>) -> io::Result<Contents>,
) -> io::Result<Contents> {
    let contents = write_all_parts(&mut stream, write)?;
    if stream.metadata()?.is_file() {
        stream.sync_all()?;
    }
    Ok(contents)
}

/// Makes SIGINT and SIGTERM remove the unfinished file. SIGHUP is left alone, for `nohup`.
pub(super) fn clean_up_on_signal() -> io::Result<()> {
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let mut signals = runtime.block_on(async { signal(kind) })?;
        std::thread::spawn(move || {
            runtime.block_on(signals.recv());
            exit_without_drafts(128 + kind.as_raw_value())
        });
    }
    Ok(())
}

fn print_contents(contents: &Contents, output: Output, print: fn(String)) {
    let Contents { header, states, decisions, .. } = contents;
    for warning in &header.warnings {
        warn(format_args!("warning: {warning}"));
    }
    if output == Output::Json {
        return print(json!(contents).to_string());
    }
    let mut table = table(&["GROUP", "INDEX", "BYTES"]);
    table.add_rows(
        states
            .iter()
            .map(|state| [state.group.clone(), state.index.to_string(), state.bytes.to_string()]),
    );
    let taken = age(Some(header.time), SystemTime::now());
    print(format!(
        "intact backup of cluster {}, taken {taken}\n{table}\ndecisions: {decisions}",
        header.cluster
    ));
}

/// A renamed cluster leaves these branches alone, since the old one may still be running.
fn print_branches_of(old_name: &str) {
    say(format_args!(
        "\nThe new cluster does not end the transactions that {old_name:?} has prepared in \
         PostgreSQL, and\nthey keep their locks. If that cluster is gone for good, look for them \
         with\n  SELECT gid, prepared FROM pg_prepared_xacts WHERE gid LIKE 'consensus:%';\n\
         If there are any, restore without --cluster, so that the new cluster ends them."
    ));
}

/// `key_epoch` is the epoch of the old cluster's keys, if it had any.
pub(super) fn print_next_steps(dir: &Path, cluster: &str, key_epoch: Option<u64>) {
    let new_epoch = key_epoch.map(|_| {
        format!(
            "\n   Run `keys renew DIR --data {}`, and give its public.json to all nodes and clients.",
            dir.display()
        )
    });
    let new_epoch = new_epoch.unwrap_or_default();
    say(format_args!(
        "\n{} is the data directory of a new cluster {cluster:?}.\n\
         1. Stop all nodes of the old cluster.\n\
         2. Before you start a node, copy the directory to each node in `peers`.{new_epoch}\n\
         3. Start the nodes with `serve`, all with the same release.\n\
         4. Run `doctor`. Retry, cancel or abandon the sagas that were in progress.\n\
         5. Unless this is a trial, run `resume`. Timers, sinks and singletons wait for it.\n\
         6. If there are workflows, check their held runs, and run `workflow release`.",
        dir.display()
    ));
}
