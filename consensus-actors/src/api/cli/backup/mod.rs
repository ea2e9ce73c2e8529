//! `backup save`, `backup check` and `backup restore`.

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

use self::streams::{Download, is_standard_output, open_input, open_output};
use super::{
    call::print_error,
    endpoint::Endpoint,
    http,
    options::{Output, Target},
    report_error, say,
    snapshot::{age, table},
    warn,
};
use crate::{
    base::error::{Code, Error, Result},
    node::{
        backup::restore::{Contents, check, restore},
        seed::{
            FileWriter, check_parts,
            format::{Part, Reader},
            write_all_parts,
        },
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
    /// Reads a whole backup, and shows what it contains.
    Check {
        /// The backup, or - for standard input.
        file: PathBuf,
        /// The output format.
        #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
        output: Output,
    },
    /// Restores a backup into a data directory for a new cluster. Start each initial node on a copy
    /// of that directory.
    Restore {
        /// The backup, or - for standard input.
        file: PathBuf,
        /// A new or empty directory.
        dir: PathBuf,
        /// The name of the new cluster. Default: the name of the old cluster.
        #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        cluster: Option<String>,
    },
}

/// Returns a function that turns an I/O error into one that names the path.
pub(super) fn failure(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::new(Code::Backup, format!("{}: {error}", path.display()))
}

pub(super) fn backup(verb: BackupVerb, surroundings: &Surroundings) -> Result<ExitCode> {
    match verb {
        BackupVerb::Save { file, pause_max, target } => return save(&file, pause_max, &target),
        BackupVerb::Check { file, output } => {
            let checked = open_input(&file).and_then(|parts| check(parts, |_, _| Ok(())));
            print_contents(&checked.map_err(failure(&file))?, output, say);
        }
        BackupVerb::Restore { file, dir, cluster } => {
            let data = surroundings.path(&dir);
            let restored = open_input(&file)
                .and_then(|parts| restore(parts, cluster.clone(), surroundings, &data));
            let contents = restored.map_err(failure(&file))?;
            print_contents(&contents, Output::Table, say);
            let key_epoch = contents.header.key_epoch;
            let old_name = &contents.header.cluster;
            let new_name = cluster.as_ref().unwrap_or(old_name);
            print_next_steps(&dir, new_name, key_epoch);
            if new_name != old_name {
                print_branches_of(old_name);
            }
        }
    }
    Ok(ExitCode::SUCCESS)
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
