//! `export`: writes states as JSON lines, from a cluster or from a backup.

mod cluster;
mod state_type;

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufReader, BufWriter, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::Args;
use consensus_core::{
    internal::stored_range,
    scan::{KeyRange, successor},
};
use serde::de::IgnoredAny;
use serde_json::json;

use self::cluster::Cluster;
use super::{
    backup::{
        clean_up_on_signal, failure,
        streams::{is_standard_output, open_input},
    },
    options::{Output, Target},
    progress::Ticker,
    serve::Program,
    warn,
};
use crate::{
    base::{
        error::{Code, Error, Result},
        timestamp::format_time,
    },
    group::hosted::HostedType,
    node::operations::backup::export::{BackupExport, Moment},
    replicated::lookup::key_order::NumberRange,
    storage::operator_files::{SECRET, write_atomically},
    surroundings::Surroundings,
};

/// How often an export to files begins again after its moment has ended.
const RESTARTS_MAX: usize = 3;

#[derive(Debug, Args)]
pub(super) struct Export {
    /// The group or family. Several families, with commas between them, are exported at one moment.
    group: String,
    /// The file, which appears once it is complete, or the directory for several families. Default:
    /// standard output.
    file: Option<PathBuf>,
    /// Exports only the state with this key.
    #[arg(long, value_name = "KEY", conflicts_with_all = ["prefix", "start", "end"])]
    key: Option<String>,
    /// Exports only keys that begin with this text.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Begins at this key.
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    start: Option<String>,
    /// Ends before this key.
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    end: Option<String>,
    /// Exports the items in the logs of the states, and not the states.
    #[arg(long, conflicts_with = "from_backup")]
    log: bool,
    /// Reads this backup instead of a cluster: a file, a directory that `backup restore` has written,
    /// or - for standard input. Only your own program can do that.
    #[arg(long, value_name = "FILE", conflicts_with = "addr")]
    from_backup: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
}

/// What an export has written.
struct Summary {
    states: u64,
    moment: Option<Moment>,
}

/// The output of an export.
struct Lines<'a> {
    out: BufWriter<&'a mut (dyn Write + Send)>,
    count: u64,
    ticker: Ticker,
}

impl Lines<'_> {
    fn write(&mut self, line: &str) -> io::Result<()> {
        self.count += 1;
        self.ticker.show(format_args!("{} lines so far", self.count));
        writeln!(self.out, "{line}").map_err(|error| {
            io::Error::new(error.kind(), format!("the export cannot be written: {error}"))
        })
    }
}

/// `program` is `None` in the tool `consensus`.
pub(super) fn export(options: &Export, program: Option<Program<'_>>) -> Result<ExitCode> {
    let families = Vec::from_iter(options.group.split(',').map(str::trim));
    let path = options.file.as_deref().filter(|path| !is_standard_output(path));
    let summary = match (&options.from_backup, &families[..], path) {
        (Some(backup), [family], _) => {
            let kind = state_type::find(program, family)?;
            options.write_to(path, |lines| options.read_backup(backup, kind, lines).map(Some))?
        }
        (None, [family], _) => {
            let cluster = Cluster::reach(options)?;
            // What a pipe has got cannot be taken back.
            let restarts = if path.is_some() { RESTARTS_MAX } else { 0 };
            restarting(restarts, || {
                options.write_to(path, |lines| cluster.read(family, None, lines))
            })?
        }
        (None, _, Some(directory)) => {
            let cluster = Cluster::reach(options)?;
            restarting(RESTARTS_MAX, || {
                cluster.in_moment(&families, |id| {
                    options.write_each(&cluster, id, &families, directory)
                })
            })?
        }
        (None, _, None) => {
            return Err(Error::invalid("several families need a directory; name one"));
        }
        (Some(_), _, _) => {
            return Err(Error::invalid(
                "a backup is one moment already; export one family at a time",
            ));
        }
    };
    options.print_summary(summary);
    Ok(ExitCode::SUCCESS)
}

/// Runs an export again if its moment ends, at most so many times.
fn restarting(restarts: usize, export: impl Fn() -> Result<Summary>) -> Result<Summary> {
    for _ in 0..restarts {
        match export() {
            Err(error) if error.code() == Code::MomentEnded => {
                warn(format_args!("beginning again after: {error}"));
            }
            result => return result,
        }
    }
    export()
}

/// Replaces an earlier export, but no other file, and only if `write` succeeds.
fn write_file<T>(
    path: &Path,
    write: impl FnOnce(&mut (dyn Write + Send)) -> Result<T>,
) -> Result<T> {
    if path.is_file() && !is_empty_or_export(File::open(path)?) {
        return Err(Error::of_file(path, "it exists and is not an export; name another file"));
    }
    clean_up_on_signal()?;
    let written = write_atomically(path, SECRET, |file| write(file).map_err(io::Error::other));
    written.map_err(|error| error.downcast().unwrap_or_else(|error| Error::of_file(path, error)))
}

fn is_empty_or_export(file: File) -> bool {
    let mut lines = serde_json::Deserializer::from_reader(BufReader::new(file))
        .into_iter::<BTreeMap<String, IgnoredAny>>();
    lines.next().is_none_or(|first| {
        let Ok(fields) = first else { return false };
        let names = || fields.keys().filter(|name| *name != "key");
        names().eq(["state"]) || names().eq(["revision", "time", "value"])
    })
}

impl Export {
    /// Writes the lines that `read` produces to a file, or else to standard output.
    fn write_to(
        &self,
        path: Option<&Path>,
        read: impl FnOnce(&mut Lines<'_>) -> Result<Option<Moment>>,
    ) -> Result<Summary> {
        let write = |out: &mut (dyn Write + Send)| {
            let mut lines = Lines { out: BufWriter::new(out), count: 0, ticker: Ticker::new() };
            let moment = read(&mut lines)?;
            if let Some(key) = self.key.as_ref().filter(|_| lines.count == 0 && !self.log) {
                return Err(Error::new(Code::OrderRefused, format!("{key:?} has no state")));
            }
            lines.out.flush()?;
            Ok(Summary { states: lines.count, moment })
        };
        match path {
            Some(path) => write_file(path, write),
            None => write(&mut io::stdout()),
        }
    }

    /// Writes a file for each family of a moment. Each is finished only after all later ones are read,
    /// so that a moment which ends leaves no mix of new and old files.
    fn write_each(
        &self,
        cluster: &Cluster<'_>,
        moment_id: &str,
        families: &[&str],
        directory: &Path,
    ) -> Result<Summary> {
        let [family, later_families @ ..] = families else {
            return Ok(Summary { states: 0, moment: None });
        };
        let path = directory.join(format!("{family}.jsonl"));
        let mut later_states = 0;
        let own = self.write_to(Some(&path), |lines| {
            let moment = cluster.read(family, Some(moment_id), lines)?;
            later_states = self.write_each(cluster, moment_id, later_families, directory)?.states;
            Ok(moment)
        })?;
        Ok(Summary { states: own.states + later_states, ..own })
    }

    fn read_backup(
        &self,
        path: &Path,
        kind: &'static HostedType,
        lines: &mut Lines<'_>,
    ) -> Result<Moment> {
        let mut keys = KeyRange {
            prefix: self.prefix.clone().unwrap_or_default(),
            start: self.key.as_ref().or(self.start.as_ref()).cloned().unwrap_or_default(),
            end: self.key.as_deref().map(successor).or_else(|| self.end.clone()),
            ..KeyRange::default()
        };
        if !kind.has_keys && keys != KeyRange::default() {
            let message = format!("{:?} has a single state, so select no keys", self.group);
            return Err(Error::invalid(message));
        }
        let mut numbers = NumberRange::ALL;
        let is_by_value = self.key.is_none() && keys.prefix.is_empty();
        if is_by_value && kind.has_integer_keys() && !kind.is_keyspace() {
            // A backup has the keys in the order of their texts, so all are read.
            numbers = NumberRange::read(&std::mem::take(&mut keys))?;
        }
        let mut name = self.group.as_str();
        if kind.is_keyspace() {
            let table = name
                .rsplit_once('.')
                .filter(|(keyspace, _)| kind.table_named(keyspace, name).is_some());
            let (keyspace, table) = table.ok_or_else(|| kind.without_table(name))?;
            keys = stored_range(table, keys);
            name = keyspace;
        }
        let mut result = None;
        let machine = Surroundings::of_this_machine();
        let scratch = machine.path(path).join(format!("export-{}.tmp", machine.platform.random()?));
        // A deeply nested state needs the stack of such a thread.
        machine.platform.run_blocking_and_wait(&mut || {
            let write_line = &mut |line: &str| lines.write(line);
            let export = BackupExport { name, kind, keys: &keys, numbers: &numbers, write_line };
            result = Some(if path.is_dir() {
                export.run_on_seed(&machine.path(path), &scratch, &machine)
            } else {
                open_input(path).and_then(|parts| export.run(parts))
            });
        })?;
        result.expect("the job has run").map_err(failure(path))
    }

    /// Prints to standard error, since the states may be on standard output.
    fn print_summary(&self, Summary { states: count, moment }: Summary) {
        let counted = if self.log { "items" } else { "states" };
        match (self.target.output, moment) {
            (Output::Json, None) => warn(json!({ counted: count })),
            (Output::Json, Some(Moment { time, messages })) => {
                warn(json!({ counted: count, "time_ms": time, "messages": messages }));
            }
            (Output::Table, None) if count == 1 => {}
            (Output::Table, None) => warn(format_args!("{count} {counted}")),
            (Output::Table, Some(Moment { time, messages })) => warn(format_args!(
                "{count} {counted} as of {}; messages still on their way: {messages}",
                time.map_or_else(|| "the backup".to_owned(), format_time)
            )),
        }
    }
}
