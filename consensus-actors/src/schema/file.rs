//! The lock file, which lists how commands and states are encoded, with their history.
//!
//! ```text
//! [counter, version 2]
//! 1     command add
//! 1     command add.by = i64
//! 2     command add.note = option<text>, optional
//! 1     state = Counter
//! 1     Counter.value = i64
//! 1..2  Counter.old = text
//! ```

use std::{fmt, str::FromStr};

use consensus_core::sorted::{self, SortedMap};

use super::shape::{Key, Lines};

const HEAD: &str = "\
# The formats of the commands and states of replicated actors. `cargo test` compares them with the
# source. `UPDATE_STATE_LOCK=1 cargo test` writes this file; commit it with the source.
# A line begins with the version since which it is valid. `1..2` marks a line that was valid before
# version 2: delete it when no log and no snapshot has data from that time.
# Names of types are not stored in the data. `not_traced` marks a type that accepts any format, such
# as an untagged enum or a flattened field: changes in it are not detected.
";

/// The content of the file, by the names of state machines.
pub(super) type Sections = SortedMap<String, Section>;

/// How the commands and the state of a state machine are encoded, now and in former versions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Section {
    pub(super) version: u32,
    /// The lines that are valid, each with the version since which it is.
    pub(super) lines: SortedMap<Key, (u32, String)>,
    /// The lines that are no longer valid, each with the version since which it was and the version
    /// that changed it.
    pub(super) former_lines: SortedMap<(Key, u32, u32), String>,
}

impl Section {
    /// Returns the lines that are valid.
    pub(super) fn current_lines(&self) -> Lines {
        self.lines.iter().map(|(key, (_, text))| (key.clone(), text.clone())).collect()
    }

    /// Replaces the valid lines by those of a program of this version, and keeps the replaced ones
    /// as history.
    pub(super) fn update(&mut self, version: u32, lines: Lines) {
        let former = std::mem::take(&mut self.lines);
        for (key, (since, text)) in &former {
            // A body is only a number, of which former values are of no use.
            if lines.get(key) != Some(text)
                && !matches!(key, Key::Body(_) | Key::Index(_) | Key::Option(_))
            {
                self.former_lines.insert((key.clone(), *since, version), text.clone());
            }
        }
        let since = |key: &Key, text: &String| match former.get(key) {
            Some((since, former)) if former == text => *since,
            Some(_) | None => version,
        };
        let lines = lines.into_iter().map(|(key, text)| {
            let since = since(&key, &text);
            (key, (since, text))
        });
        self.lines = lines.collect();
        self.version = version;
    }
}

/// Reads the file.
///
/// # Errors
/// A message about the first line that cannot be read.
pub(super) fn read(text: &str) -> Result<Sections, String> {
    let mut sections = Sections::new();
    let mut section = None;
    for (at, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let wrong = || format!("line {} cannot be read: {line:?}", at + 1);
        if let Some(head) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            let (name, version) = head.split_once(", version ").ok_or_else(wrong)?;
            let known = sections.entry(name.to_owned()).or_default();
            known.version = version.parse().map_err(|_| wrong())?;
            section = Some(known);
            continue;
        }
        let section = section.as_mut().ok_or_else(wrong)?;
        read_line(line, section).ok_or_else(wrong)?;
    }
    Ok(sections)
}

fn read_line(line: &str, section: &mut Section) -> Option<()> {
    let (versions, line) = line.split_once(' ')?;
    // Release 0.1.4 has written such lines.
    if line.trim_start().starts_with("atomic ") {
        return Some(());
    }
    let (key, text) =
        line.trim_start().split_once(" = ").unwrap_or_else(|| (line.trim_start(), ""));
    let key = key.parse().ok()?;
    let text = text.to_owned();
    match versions.split_once("..") {
        Some((since, until)) => {
            let place = (key, since.parse().ok()?, until.parse().ok()?);
            section.former_lines.insert(place, text);
        }
        None => {
            section.lines.insert(key, (versions.parse().ok()?, text));
        }
    }
    Some(())
}

/// Returns the text of the file.
pub(super) fn write(sections: &Sections) -> String {
    HEAD.to_owned() + &write_sections(sections)
}

/// Returns the same without the comment at its head.
pub(super) fn write_sections(sections: &Sections) -> String {
    let mut text = String::new();
    for (name, Section { version, lines, former_lines }) in sections {
        text += &format!("\n[{name}, version {version}]\n");
        let present = lines.iter().map(|(key, (since, text))| (key, since.to_string(), text));
        let former = former_lines
            .iter()
            .map(|((key, since, until), text)| (key, format!("{since}..{until}"), text));
        // Sorts arguments after their command, and the fields of a variant after the variant.
        let named = |(key, versions, line): (&Key, String, _)| {
            (key.sort_order(), key.to_string(), versions, line)
        };
        let mut all: Vec<_> = present.chain(former).map(named).collect();
        sorted::sort(&mut all);
        for (_, key, versions, line) in all {
            let equals = if line.is_empty() { "" } else { " = " };
            text += &format!("{versions:<5} {key}{equals}{line}\n");
        }
    }
    text
}

impl Key {
    /// Returns the position, within a section, of the lines of this kind.
    fn sort_order(&self) -> u8 {
        match self {
            Self::Command(_) | Self::Argument(..) => 0,
            Self::Default(..) => 1,
            Self::Body(_) | Self::Reply(_) | Self::Index(_) => 2,
            Self::Events | Self::Log | Self::Option(_) | Self::State => 3,
            Self::Type(_) | Self::Variant(..) | Self::Field(..) => 4,
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(name) => write!(f, "command {name}"),
            Self::Argument(command, name) => write!(f, "command {command}.{name}"),
            Self::Default(command, name) => write!(f, "default {command}.{name}"),
            Self::Body(name) => write!(f, "body {name}"),
            Self::Reply(name) => write!(f, "reply {name}"),
            Self::Index(name) => write!(f, "index {name}"),
            Self::State => f.write_str("state"),
            Self::Events => f.write_str("events"),
            Self::Log => f.write_str("log"),
            Self::Option(name) => write!(f, "option {name}"),
            Self::Type(name) => write!(f, "type {name}"),
            Self::Variant(of, name) => write!(f, "{of}::{name}"),
            Self::Field(of, name) => write!(f, "{of}.{name}"),
        }
    }
}

impl FromStr for Key {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let pair = |(of, name): (&str, &str)| (of.to_owned(), name.to_owned());
        if let Some(command) = text.strip_prefix("command ") {
            let argument = command.split_once('.').map(pair);
            return Ok(match argument {
                Some((command, name)) => Self::Argument(command, name),
                None => Self::Command(command.to_owned()),
            });
        }
        if let Some(argument) = text.strip_prefix("default ") {
            let (command, name) = argument.split_once('.').map(pair).ok_or(())?;
            return Ok(Self::Default(command, name));
        }
        if let Some(name) = text.strip_prefix("body ") {
            return Ok(Self::Body(name.to_owned()));
        }
        if let Some(name) = text.strip_prefix("reply ") {
            return Ok(Self::Reply(name.to_owned()));
        }
        if let Some(name) = text.strip_prefix("index ") {
            return Ok(Self::Index(name.to_owned()));
        }
        if let Some(name) = text.strip_prefix("type ") {
            return Ok(Self::Type(name.to_owned()));
        }
        if let Some(name) = text.strip_prefix("option ") {
            return Ok(Self::Option(name.to_owned()));
        }
        if text == "events" {
            return Ok(Self::Events);
        }
        if text == "log" {
            return Ok(Self::Log);
        }
        if text == "state" {
            return Ok(Self::State);
        }
        if let Some((of, name)) = text.split_once('.').map(pair) {
            return Ok(Self::Field(of, name));
        }
        let (of, name) = text.split_once("::").map(pair).ok_or(())?;
        Ok(Self::Variant(of, name))
    }
}
