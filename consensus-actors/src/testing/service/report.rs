//! Describes a run to the user.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use super::{
    choices::Step,
    run::{Failure, Plan, Run},
    story::{LOG, Line, Subject},
};
use crate::replicated::simulate::{SEED, report_directory};

/// How much of a story the message of a failure shows. The file has all of it.
const LINES_MAX: usize = 80;
const FEW_FAULTS: usize = 10;
const EARLIER_FAULTS_MAX: usize = 20;
const LINE_CHARACTERS_MAX: usize = 200;

pub(super) fn passed(plan: &Plan, run: &Run) -> String {
    format!("{} passes\n{}", title(plan), save(plan, run))
}

pub(super) fn failed(plan: &Plan, run: &Run, original_size: &str) -> String {
    let failure = run.failure.as_ref().expect("the run has failed");
    let mut text = format!("{} fails: {}\n\n", title(plan), failure.message);
    if failure.message.contains("pbft needs keys") {
        text += "In a simulation, add the options `keys, nodes = 4`.\n\n";
    }
    let size = size(run);
    if size != original_size {
        text += &format!("The run had {original_size}. It still fails with {size}.\n");
    }
    let subjects = failing_subjects(failure, &run.lines);
    if !subjects.is_empty() {
        let names = Vec::from_iter(subjects.iter().map(ToString::to_string));
        text += &format!("This is what has happened to {}:\n", names.join(", "));
    }
    // The faults that are left in a small run are its cause, even if they strike other states.
    let fault_count = run.lines.iter().filter(|line| line.source == "fault").count();
    let is_shown = |line: &&Line| {
        let is_cause = line.source == "fault" && fault_count <= FEW_FAULTS;
        is_cause
            || subjects.is_empty()
            || line.subject.as_ref().is_none_or(|state| subjects.contains(state))
    };
    let lines = without_unchanged_answers(run.lines.iter().filter(is_shown));
    let (earlier, last) = lines.split_at(lines.len().saturating_sub(LINES_MAX));
    let show = |line: &&Line| format!("{:.LINE_CHARACTERS_MAX$}\n", line.to_string());
    if !earlier.is_empty() {
        let faults = earlier.iter().filter(|line| line.source == "fault");
        text.extend(faults.take(EARLIER_FAULTS_MAX).map(show));
        text += &format!("  (of the {} lines up to here, only faults are shown)\n", earlier.len());
    }
    text.extend(last.iter().map(show));
    format!("{text}\n{}\n{}", save(plan, run), how_to_repeat(plan))
}

/// Leaves out the answers that repeat the previous line of their state, as those to a polling task do.
fn without_unchanged_answers<'a>(lines: impl Iterator<Item = &'a Line>) -> Vec<&'a Line> {
    let mut previous = BTreeMap::new();
    let is_news = |line: &&'a Line| {
        let content = (&line.source, &line.text);
        let is_repeat = previous.insert(&line.subject, content) == Some(content);
        !(is_repeat && line.is_query)
    };
    lines.filter(is_news).collect()
}

pub(super) fn blocked(plan: &Plan) -> String {
    format!(
        "{} has blocked its thread for a minute of real time\nAll nodes share that thread. Look for \
         a loop that retries without a sleep, and for a `std::sync::Mutex` that is held across an \
         `.await`.\n{}",
        title(plan),
        how_to_repeat(plan)
    )
}

/// Returns the state that has failed, or else those whose keys the failure's message names.
fn failing_subjects<'a>(failure: &'a Failure, lines: &'a [Line]) -> BTreeSet<&'a Subject> {
    if let Some(subject) = &failure.subject {
        return BTreeSet::from([subject]);
    }
    // The later lines have the values of an assertion, and its place.
    let first_line = failure.message.lines().next().unwrap_or_default();
    let is_named = |subject: &&Subject| {
        // A number in a message is more likely an amount than a key.
        let key = subject.key.as_ref().filter(|key| key.contains(char::is_alphabetic));
        has_word(first_line, &subject.to_string()) && subject.key.is_some()
            || key.is_some_and(|key| key.len() > 1 && has_word(first_line, key))
    };
    lines.iter().filter_map(|line| line.subject.as_ref()).filter(is_named).collect()
}

fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(start, _)| {
        !text[..start].ends_with(char::is_alphanumeric)
            && !text[start + word.len()..].starts_with(char::is_alphanumeric)
    })
}

/// Checks that two runs of the same plan are the same.
pub(super) fn check_equal(plan: &Plan, first: &Run, second: &Run) -> Result<(), String> {
    let [first_events, second_events] = [first, second].map(events);
    let mismatch = first_events.iter().zip(&second_events).find(|(one, other)| one != other);
    let difference = match mismatch {
        Some((one, other)) => format!("They first differ here:\n{one}\n{other}"),
        None if first.trace == second.trace => return Ok(()),
        None => "Their calls look alike, but their nodes have sent or stored other bytes.".into(),
    };
    let failure = first.failure.as_ref().or(second.failure.as_ref());
    let failure = failure.map(|failure| format!("A run has also failed: {}\n\n", failure.message));
    Err(format!(
        "the test is not deterministic: two runs of {} differ. {difference}\n\n\
         The usual causes are:\n\
         * the system's clock: use `node.time()`, `cx.time()` or `tokio::time`;\n\
         * random numbers, such as new UUIDs: use `node.random()`, `cx.rng()` or the generator;\n\
         * a socket, a file, a thread or a `static`: pass a fake to the start function;\n\
         * the order of a `HashMap` or `HashSet`: use a `BTreeMap` or `BTreeSet`;\n\
         * a `select!` without `biased;`.\n\n{}{}",
        title(plan),
        failure.unwrap_or_default(),
        how_to_repeat(plan)
    ))
}

/// Returns what two runs must have in common. A log may have real times without doing any harm.
fn events(run: &Run) -> Vec<String> {
    let lines = run.lines.iter().filter(|line| line.source != LOG).map(ToString::to_string);
    let end = match &run.failure {
        Some(failure) => format!("the run fails ({})", failure.kind),
        None => "the run passes".to_owned(),
    };
    lines.chain([end]).collect()
}

pub(super) fn size(run: &Run) -> String {
    let calls = run.taken.iter().filter(|step| matches!(step, Step::Call(_))).count();
    let faults = run.taken.iter().filter(|step| matches!(step, Step::Fault(_))).count();
    let plural = |count: usize| if count == 1 { "" } else { "s" };
    format!("{calls} call{} and {faults} fault{}", plural(calls), plural(faults))
}

fn title(plan: &Plan) -> String {
    match plan.protocol {
        Some(protocol) => format!("seed {} under {}", plan.seed, protocol.name()),
        None => format!("seed {}", plan.seed),
    }
}

fn how_to_repeat(plan: &Plan) -> String {
    let Plan { seed, options, .. } = plan;
    let name = options.name;
    format!("Repeat it, with your usual options of cargo: {SEED}={seed} cargo test {name}")
}

/// Writes the whole story to a file. Returns a sentence that names that file.
fn save(plan: &Plan, run: &Run) -> String {
    let directory = report_directory();
    let suffix = plan.protocol.map(|protocol| format!("-{}", protocol.name()));
    let name = plan.options.name.replace("::", "-");
    let path = directory.join(format!("{name}{}.txt", suffix.unwrap_or_default()));
    let story: String = run.lines.iter().map(|line| format!("{line}\n")).collect();
    match fs::create_dir_all(directory).and_then(|()| fs::write(&path, story)) {
        Ok(()) => format!("All lines of this run are in {}", path.display()),
        Err(error) => format!("The run cannot be written to {}: {error}", path.display()),
    }
}
