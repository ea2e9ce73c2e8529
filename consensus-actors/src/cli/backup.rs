//! `backup save`, `backup check` and `backup restore`.

use std::{
    io,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant, SystemTime},
};

use clap::Subcommand;
use serde_json::json;

use super::{
    call::print_error,
    http,
    options::{Output, Target},
    say,
    snapshot::{age, table},
    warn,
};
use crate::{
    backup::{
        format::{Part, Reader},
        restore::{Contents, check, restore},
        seed::{read_parts, write_parts},
    },
    error::{Code, Error, Result},
};

/// The time limit for a whole backup.
const PATIENCE: Duration = Duration::from_secs(6 * 3_600);

#[derive(Debug, Subcommand)]
pub(super) enum BackupVerb {
    /// Copies all groups of a running cluster, as they were at one moment.
    Save {
        /// The file. An earlier backup in it is replaced once the new one is complete.
        file: PathBuf,
        /// For how long the cluster may delay writes at a time. Default: 2s.
        #[arg(long, value_name = "TIME")]
        pause_max: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Reads a whole backup, and shows what it contains.
    Check {
        /// The backup.
        file: PathBuf,
        /// The output format.
        #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
        output: Output,
    },
    /// Makes the data directory of a new cluster. Each founder starts on a copy of it.
    Restore {
        /// The backup.
        file: PathBuf,
        /// A new or empty directory.
        dir: PathBuf,
        /// The name of the new cluster. Default: that of the old one.
        #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        cluster: Option<String>,
    },
}

pub(super) fn failure(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::new(Code::Backup, format!("{}: {error}", path.display()))
}

pub(super) fn backup(verb: BackupVerb) -> Result<ExitCode> {
    let read = |file: &Path| {
        read_parts(file).and_then(|parts| check(parts, |_, _| Ok(()))).map_err(failure(file))
    };
    match verb {
        BackupVerb::Save { file, pause_max, target } => return save(&file, pause_max, &target),
        BackupVerb::Check { file, output } => print_contents(&read(&file)?, output),
        BackupVerb::Restore { file, dir, cluster } => {
            let contents = read(&file)?;
            let mut header = contents.header.clone();
            header.cluster = cluster.unwrap_or(header.cluster);
            restore(&file, &header, &dir).map_err(failure(&file))?;
            print_contents(&contents, Output::Table);
            print_next_steps(&dir, &header.cluster);
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn save(file: &Path, pause_max: Option<String>, target: &Target) -> Result<ExitCode> {
    if file.metadata().is_ok_and(|it| !it.is_file() || it.len() > 0 && read_parts(file).is_err()) {
        return Err(failure(file)(io::Error::other(
            "it exists and is no backup; name another file",
        )));
    }
    let node = target.address()?;
    let unreachable = |error| Error::new(Code::Unreachable, http::no_node_message(&node, &error));
    // A node that hangs is noticed here, long before the limit for the whole backup.
    http::get(&node, "/v1/status", &[])?;
    let request = node.agent(PATIENCE).post(node.url("/v1/backup"));
    let mut response = request
        .query_pairs(pause_max.map(|it| ("pause_max", it)))
        .send_empty()
        .map_err(unreachable)?;
    if response.status() != 200 {
        return Ok(print_error(
            &response.body_mut().read_json().map_err(unreachable)?,
            target.output,
        ));
    }
    let mut shown = Instant::now();
    let saved = write_parts(file, |out| {
        check(
            Reader::new(response.body_mut().as_reader())?,
            |part, Contents { header, states, bytes, .. }| {
                if let Some(state) = states.last()
                    && (matches!(part, Part::Group { .. }) || shown.elapsed().as_secs() > 0)
                {
                    shown = Instant::now();
                    warn(format_args!(
                        "group {} of {}: {}, {} MiB so far",
                        states.len(),
                        header.groups,
                        state.group,
                        bytes >> 20
                    ));
                }
                out.put(part)
            },
        )
    });
    print_contents(
        &saved.map_err(|error| failure(file)(error).with_prefix("nothing was saved to "))?,
        target.output,
    );
    Ok(ExitCode::SUCCESS)
}

fn print_contents(contents: &Contents, output: Output) {
    let Contents { header, states, decisions, .. } = contents;
    header.warnings.iter().for_each(|warning| warn(format_args!("warning: {warning}")));
    if output == Output::Json {
        return say(json!(contents));
    }
    let mut table = table(&["GROUP", "INDEX", "BYTES"]);
    table.add_rows(
        states.iter().map(|it| [it.group.clone(), it.index.to_string(), it.bytes.to_string()]),
    );
    let taken = age(Some(header.time), SystemTime::now());
    say(format_args!(
        "intact backup of cluster {}, taken {taken}\n{table}\ndecisions: {decisions}",
        header.cluster
    ));
}

pub(super) fn print_next_steps(dir: &Path, cluster: &str) {
    say(format_args!(
        "\n{} is the data directory of a new cluster {cluster:?}.\n\
         1. Stop all nodes of the old cluster.\n\
         2. Before you start a node, copy the directory to each node in `peers`.\n\
         3. Start the nodes with `serve`, all with the same release.\n\
         4. Run `doctor`. Sagas that were under way wait for your order.",
        dir.display()
    ));
}
