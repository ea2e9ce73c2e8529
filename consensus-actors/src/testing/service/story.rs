//! What has happened in a run, in order: calls, messages, timers and faults.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    fmt::{self, Write},
    time::Duration,
};

use tracing::{Event, Level, Metadata, Subscriber, field::Field, span};

use super::hooks::current_world;
use crate::config::sharding::family_of;

/// The source of the lines that the program logs.
pub(super) const LOG: &str = "log";

/// One state: a group, or a key of a family.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    pub(super) name: String,
    pub(super) key: Option<String>,
}

impl Subject {
    pub(super) fn new(group: &str, key: Option<String>) -> Self {
        Self { name: family_of(group).unwrap_or(group).to_owned(), key }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.key {
            Some(key) => write!(f, "{}/{:.60}", self.name, key.escape_debug().to_string()),
            None => f.write_str(&self.name),
        }
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) time: Duration,
    /// Who has acted, such as "caller 2 on n3", "timer" or "fault".
    pub(super) source: String,
    pub(super) subject: Option<Subject>,
    pub(super) text: String,
    pub(super) is_query: bool,
}

impl Line {
    pub(super) fn new(time: Duration, source: &str, text: String) -> Self {
        Self { time, source: source.to_owned(), subject: None, text, is_query: false }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:9.3}  {:<16} ", self.time.as_secs_f64(), self.source)?;
        if let Some(subject) = &self.subject {
            write!(f, "{subject}: ")?;
        }
        f.write_str(&self.text)
    }
}

#[derive(Default)]
pub(super) struct Story(RefCell<Vec<Line>>);

impl Story {
    pub(super) fn add(&self, line: Line) {
        self.0.borrow_mut().push(line);
    }

    /// Returns the states that have been used.
    pub(super) fn subjects(&self) -> BTreeSet<Subject> {
        self.0.borrow().iter().filter_map(|line| line.subject.clone()).collect()
    }

    pub(super) fn take_lines(&self) -> Vec<Line> {
        self.0.take()
    }
}

/// Adds to the story what the program logs with `tracing`, and what the nodes log about its errors.
pub(super) struct LogsIntoStory;

/// The modules of the framework whose warnings are about the program's sinks, singletons and sagas.
const ABOUT_THE_PROGRAM: [&str; 3] = ["::replica::host", "::singletons", "::saga::attempt"];

impl Subscriber for LogsIntoStory {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let level = *metadata.level();
        if !metadata.is_event() || level > Level::INFO {
            return false;
        }
        let target = metadata.target();
        let is_of_framework =
            target.starts_with("consensus_actors") || target.starts_with("consensus_core");
        let is_about_program = ABOUT_THE_PROGRAM.iter().any(|module| target.ends_with(module));
        !is_of_framework || level == Level::ERROR || (level == Level::WARN && is_about_program)
    }

    fn event(&self, event: &Event<'_>) {
        let Some(world) = current_world() else { return };
        let mut text = event.metadata().level().to_string();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let written = match field.name() {
                "message" => write!(text, " {value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
            written.ok();
        });
        world.record(LOG, text);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
