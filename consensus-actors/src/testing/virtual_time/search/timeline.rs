//! The timeline of a run: its faults, the operator's actions, and what the nodes have logged.

use std::{
    fmt::{self, Write},
    sync::{Arc, Mutex},
};

use tokio::time::Instant;
use tracing::{Event, Level, Metadata, Subscriber, field::Field, span};

use crate::{
    base::sync::lock,
    testing::virtual_time::platform::{current_node, has_current_process_ended},
};

/// The targets of the lines that the simulation writes itself.
const STORY: [&str; 4] = ["phase", "fault", "operator", "caller"];

/// A node that logs one of these texts has found a bug of the framework.
const FORBIDDEN: [&str; 3] = ["please report it", "diverged", "a replica is faulty"];

/// Begins the line that announces damage to a node's files.
pub(super) const DAMAGE_INJECTED: &str = "the files of rows are damaged";

/// Texts with which a node reports that a replica has lost its state. Crashes must never cause that.
const LOSSES: [&str; 2] = ["waits for a snapshot from a peer", "the file of rows is damaged"];

/// No fault damages snapshots, so this text is wrong even after damage to the rows.
const SNAPSHOT_LOST: &str = "its snapshot cannot be imported";

/// A line is cut after so many characters, which only long keys exceed.
const LINE_CHARS_MAX: usize = 300;

/// Collects the lines of a run. Clones share them.
#[derive(Clone)]
pub(super) struct Timeline {
    began: Instant,
    level: Level,
    /// The only node that may be reported as faulty.
    liar: Option<u64>,
    lines: Arc<Mutex<Vec<Line>>>,
}

pub(super) struct Line {
    /// Whether the simulation has written the line, and not a node.
    pub(super) is_story: bool,
    pub(super) text: String,
}

impl Timeline {
    pub(super) fn new(level: Level, liar: Option<u64>) -> Self {
        Self { began: Instant::now(), level, liar, lines: Arc::default() }
    }

    fn has_injected_damage(&self) -> bool {
        lock(&self.lines).iter().any(|line| line.is_story && line.text.contains(DAMAGE_INJECTED))
    }

    pub(super) fn take_lines(&self) -> Vec<Line> {
        std::mem::take(&mut lock(&self.lines))
    }
}

/// Shortens the long keys in a text, and cuts what is still too long.
pub(super) fn readable(mut text: String) -> String {
    const FILLER: &str = "kkkkkkkkkkkkkkkk";
    while let Some(start) = text.find(FILLER) {
        let length = text[start..].bytes().take_while(|byte| *byte == b'k').count();
        text.replace_range(start..start + length, "k..k");
    }
    text
}

impl Subscriber for Timeline {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= self.level
    }

    fn event(&self, event: &Event<'_>) {
        let target = event.metadata().target();
        let is_story = STORY.contains(&target);
        let source = match current_node() {
            Some(node) if !is_story => format!("n{node} {}", event.metadata().level()),
            Some(node) => format!("n{node} {target}"),
            None if is_story => target.to_owned(),
            None => event.metadata().level().to_string(),
        };
        let mut text = format!("{:8.3} {source:<10}", self.began.elapsed().as_secs_f64());
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            match field.name() {
                "message" => write!(text, " {value:?}"),
                name => write!(text, " {name}={value:?}"),
            }
            .expect("a string has room");
        });
        let text = readable(text);
        let has_any = |texts: &[&str]| texts.iter().any(|words| text.contains(words));
        let is_needless_loss =
            text.contains(SNAPSHOT_LOST) || (has_any(&LOSSES) && !self.has_injected_damage());
        let accuses_liar =
            self.liar.is_some_and(|liar| text.contains(&format!("is faulty: n{liar} signed")));
        let is_forbidden = (has_any(&FORBIDDEN) && !accuses_liar)
            || (is_needless_loss && !has_current_process_ended());
        assert!(!is_forbidden || std::thread::panicking(), "a node logs:{text}");
        let text = text.chars().take(LINE_CHARS_MAX).collect();
        lock(&self.lines).push(Line { is_story, text });
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
