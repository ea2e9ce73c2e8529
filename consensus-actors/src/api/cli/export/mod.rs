//! `export`: writes states as JSON lines, from a cluster or from a backup.

mod state_type;

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufReader, BufWriter, Write},
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::Args;
use consensus_core::{
    Outcome,
    internal::stored_range,
    scan::{KeyRange, successor},
};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{json, value::RawValue};

use super::{
    backup::{
        clean_up_on_signal, failure,
        streams::{is_standard_output, open_input},
    },
    endpoint::Endpoint,
    http,
    json::unknown_answer,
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
    storage::operator_files::{SECRET, write_atomically},
    surroundings::Surroundings,
};

/// For so long a page is requested again, for example during an election.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(super) struct Export {
    /// The group or family.
    group: String,
    /// The file, which appears once it is complete. Default: standard output.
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
    /// Reads this backup instead of a cluster: a file, a directory that `backup restore` has written,
    /// or - for standard input. Only your own program can do that.
    #[arg(long, value_name = "FILE", conflicts_with = "addr")]
    from_backup: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
}

#[derive(Deserialize)]
struct StatePage {
    states: Vec<Box<RawValue>>,
    next: Option<String>,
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
        self.ticker.show(format_args!("{} states so far", self.count));
        writeln!(self.out, "{line}").map_err(|error| {
            io::Error::new(error.kind(), format!("the export cannot be written: {error}"))
        })
    }
}

/// `program` is `None` in the tool `consensus`.
pub(super) fn export(options: &Export, program: Option<Program<'_>>) -> Result<ExitCode> {
    let backup = match &options.from_backup {
        Some(path) => Some((path, state_type::find(program, &options.group)?)),
        None => None,
    };
    let write = |out: &mut (dyn Write + Send)| -> Result<(u64, Option<Moment>)> {
        let mut lines = Lines { out: BufWriter::new(out), count: 0, ticker: Ticker::new() };
        let moment = match backup {
            Some((path, kind)) => Some(options.read_backup(path, kind, &mut lines)?),
            None => options.read_cluster(&mut lines).map(|()| None)?,
        };
        if let Some(key) = options.key.as_ref().filter(|_| lines.count == 0) {
            return Err(Error::new(Code::OrderRefused, format!("{key:?} has no state")));
        }
        lines.out.flush()?;
        Ok((lines.count, moment))
    };
    let (count, moment) = match options.file.as_deref().filter(|path| !is_standard_output(path)) {
        Some(path) => write_file(path, write)?,
        None => write(&mut io::stdout())?,
    };
    options.print_summary(count, moment);
    Ok(ExitCode::SUCCESS)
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
        first.is_ok_and(|fields| fields.keys().filter(|name| *name != "key").eq(["state"]))
    })
}

impl Export {
    fn read_cluster(&self, lines: &mut Lines<'_>) -> Result {
        let node = self.target.address()?;
        // A wrong address is noticed here, without any patience.
        http::get(&node, "/v1/groups", &[])?;
        let mut after = None;
        loop {
            let page = self.read_page(&node, after)?;
            for state in &page.states {
                lines.write(state.get())?;
            }
            after = page.next;
            if after.is_none() || self.key.is_some() {
                return Ok(());
            }
        }
    }

    fn read_page(&self, node: &Endpoint, after: Option<String>) -> Result<StatePage> {
        let url = node.url(&http::path(&["v1", "groups", &self.group, "export"]));
        let form = http::parameters(&[
            ("key", self.key.clone()),
            ("prefix", self.prefix.clone()),
            ("start", self.start.clone()),
            ("end", self.end.clone()),
            ("after", after),
        ]);
        let began = Instant::now();
        let mut ticker = Ticker::new();
        loop {
            let sent = node.agent(http::TIME_LIMIT).post(&url).send_form(form.iter().cloned());
            let (error, is_passing) = match http::read_text(sent) {
                Ok((200, body)) => {
                    return serde_json::from_str(&body).map_err(|error| unknown_answer(&error));
                }
                Ok((status, body)) => {
                    (http::problem_of(status, &body).into(), http::is_passing(status))
                }
                Err(error) => (http::no_node_error(node, &error), true),
            };
            if error.code() == Code::UnknownPath {
                let message = "the node's release has no export; update it, or use --from-backup";
                return Err(Error::new(Code::NotYet, message));
            }
            if !is_passing || began.elapsed() >= PATIENCE {
                return Err(error.having(Outcome::NotApplied));
            }
            ticker.show(format_args!("trying again after: {error}"));
            std::thread::sleep(PAUSE);
        }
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
            return Err(Error::new(Code::InvalidArgument, message));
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
            let export = BackupExport { name, kind, keys: &keys, write_line };
            result = Some(if path.is_dir() {
                export.run_on_seed(&machine.path(path), &scratch, &machine)
            } else {
                open_input(path).and_then(|parts| export.run(parts))
            });
        })?;
        result.expect("the job has run").map_err(failure(path))
    }

    /// Prints to standard error, since the states may be on standard output.
    fn print_summary(&self, count: u64, moment: Option<Moment>) {
        match (self.target.output, moment) {
            (Output::Json, None) => warn(json!({ "states": count })),
            (Output::Json, Some(Moment { time, messages })) => {
                warn(json!({ "states": count, "time_ms": time, "messages": messages }));
            }
            (Output::Table, None) if count == 1 => {}
            (Output::Table, None) => warn(format_args!(
                "{count} states, read at different moments; for exact sums, use --from-backup"
            )),
            (Output::Table, Some(Moment { time, messages })) => warn(format_args!(
                "{count} states as of {}; messages still on their way: {messages}",
                time.map_or_else(|| "the backup".to_owned(), format_time)
            )),
        }
    }
}
