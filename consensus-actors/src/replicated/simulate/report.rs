//! Reports a failure, as a message that fits on one screen and as a page.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use consensus_core::sim::{Flaw, Line, Report, Shrunk, What};

use super::{About, faults, timeline};

/// The most lines of a history on the screen; the page has all.
const LINES_MAX: usize = 20;
/// The most lines of evidence.
const EVIDENCE_MAX: usize = 8;

/// Describes a seed that failed, in a message that fits on one screen.
pub(super) fn failure(about: &About, shrunk: &Shrunk, seeds: u64) -> String {
    let report = &shrunk.report;
    let title = &about.title;
    let mut lines = vec![format!("{title}: seed {:#x} of {seeds} fails", report.seed)];
    if let Some(failure) = &report.failure {
        lines.push(String::new());
        lines.push(failure.to_string());
        indent(&mut lines, failure.evidence.iter().take(EVIDENCE_MAX));
        lines.extend(usual_cause(failure.flaw).map(str::to_owned));
    }
    let (operations_before, operations) = shrunk.operations;
    let (faults_before, faults) = shrunk.faults;
    lines.push(String::new());
    lines.push(format!(
        "The shrunk run has {operations} of {operations_before} operations and {faults} of \
         {faults_before} faults:"
    ));
    let history = history(&report.trace);
    // The last lines are the nearest to the failure.
    let earlier = history.len().saturating_sub(LINES_MAX);
    if earlier > 0 {
        lines.push(format!("  .. {earlier} earlier lines"));
    }
    indent(&mut lines, history.iter().skip(earlier));
    lines.push(String::new());
    lines.extend(repeat_lines(about, report));
    lines.join("\n")
}

/// Describes a seed that failed once and then passed.
pub(super) fn unstable(about: &About, seed: u64) -> String {
    let About { title, command, .. } = about;
    format!(
        "{title}: seed {seed:#x} failed, and passed when it was repeated\n\n\
         divergence: the state machine is not deterministic: the same commands give different \
         states in different runs; look for the order of hash maps, clocks, random numbers and \
         addresses\n\nrepeat    {command}"
    )
}

/// Returns a hint at the usual cause of a flaw.
fn usual_cause(flaw: Flaw) -> Option<&'static str> {
    match flaw {
        Flaw::Divergence => Some(
            "Replicas or copies of the state differ: look for the order of a hash map, a clock, \
             random numbers,\nor a field that the encoding leaves out, such as `#[serde(skip)]`.",
        ),
        Flaw::Invariant
        | Flaw::Durability
        | Flaw::Linearizability
        | Flaw::Session
        | Flaw::ExactlyOnce
        | Flaw::Outcome
        | Flaw::Liveness
        | Flaw::Panic => None,
    }
}

/// Writes the page, and returns how to run the seed again and where the page is.
fn repeat_lines(about: &About, report: &Report) -> Vec<String> {
    let page = match write_page(about, report) {
        Ok(path) => format!("timeline  {}", path.display()),
        Err(error) => format!("the timeline cannot be written: {error}"),
    };
    vec![format!("repeat    {}", about.command), page]
}

/// Writes the page that shows a run, and returns its path.
pub(super) fn write_page(about: &About, report: &Report) -> Result<PathBuf, String> {
    let folder = report_directory();
    // A title may have characters that a file name may not have.
    let name = about.title.replace(|letter: char| !letter.is_alphanumeric() && letter != '_', "-");
    let path = folder.join(format!("{name}.html"));
    let page = timeline::page(about, report);
    let written = fs::create_dir_all(&folder).and_then(|()| fs::write(&path, page));
    written.map(|()| path.clone()).map_err(|error| format!("{}: {error}", path.display()))
}

/// Returns the directory for the files that describe runs.
pub(crate) fn report_directory() -> PathBuf {
    target_directory().join("simulate")
}

/// Returns cargo's target directory: the directory above this program that has a `CACHEDIR.TAG`.
fn target_directory() -> PathBuf {
    let program = env::current_exe().unwrap_or_default();
    let marked = |folder: &&Path| folder.join("CACHEDIR.TAG").is_file();
    program.ancestors().find(marked).map_or_else(|| PathBuf::from("target"), Path::to_path_buf)
}

fn indent<'a>(lines: &mut Vec<String>, more: impl Iterator<Item = &'a String>) {
    lines.extend(more.map(|line| format!("  {line}")));
}

/// Returns a line for each event of callers and faults, up to the end of all faults.
fn history(trace: &[Line]) -> Vec<String> {
    let during = trace.iter().take_while(|line| line.what != What::Mended);
    let mut lines: Vec<String> = during.filter_map(describe_line).collect();
    if trace.iter().any(|line| line.what == What::Mended) {
        lines.push("then all faults are repaired, and every node is called".to_owned());
    }
    lines
}

fn describe_line(line: &Line) -> Option<String> {
    let text = match &line.what {
        What::Call { operation, text, .. } => format!("#{operation} {text}"),
        What::Return { operation, text } => format!("#{operation} -> {text}"),
        What::Fault { fault, text, .. } => {
            let word = fault.parse().map_or(*fault, faults::word);
            format!("{word}: {text}")
        }
        What::Down { text } => format!("down, {text}"),
        // All nodes start at the beginning of a run.
        What::Up { .. } if line.time == 0 => return None,
        What::Up { .. } => "up".to_owned(),
        What::Broken { text } => text.clone(),
        What::Role { .. }
        | What::Send { .. }
        | What::Receive { .. }
        | What::Persist { .. }
        | What::Durable { .. }
        | What::Apply { .. }
        | What::Snapshot { .. }
        | What::Mended => return None,
    };
    let node = line.node.map(|node| format!("n{node}")).unwrap_or_default();
    let microseconds = line.time / 1_000;
    let whole = microseconds / 1_000;
    let part = microseconds % 1_000;
    Some(format!("{whole:>6}.{part:03} ms  {node:<2}  {text}"))
}
