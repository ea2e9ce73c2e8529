//! Turns the lines of a file into calls.

use std::{fs::File, io, path::Path, time::SystemTime};

use clap::Args;
use consensus_core::Outcome;
use encoding_rs::Encoding;

use super::{cells::Signature, csv::Table, text::TextLines};
use crate::base::{
    arguments::JsonArguments,
    error::{Error, Result},
    json,
};

// The options that say how a file is read.
#[derive(Debug, Args)]
pub(super) struct FileFormat {
    /// The field or column that has the key of the state.
    #[arg(long, value_name = "NAME", default_value = "key")]
    pub(super) key_field: String,
    /// A field or column that is not an argument of the command. Repeat the option for several.
    #[arg(long, value_name = "NAME")]
    pub(super) ignore: Vec<String>,
    /// The text that stands for a missing value in CSV. Default: an empty cell.
    #[arg(long, value_name = "TEXT")]
    pub(super) null: Option<String>,
    /// The encoding of a file without a byte order mark, such as windows-1252. Default: UTF-8.
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    pub(super) encoding: Option<&'static Encoding>,
}

fn encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("name an encoding such as windows-1252, utf-16le or shift_jis")
}

/// A line with data. In CSV, a quoted cell can make it span several lines of text.
pub(super) struct Line {
    pub(super) number: u64,
    pub(super) text: String,
    /// The error is why the line is refused.
    pub(super) call: Result<Call, String>,
    /// Whether its command has run. After a panic, it is unknown how far.
    pub(super) outcome: Outcome,
}

impl Line {
    pub(super) fn new(number: u64, call: Result<Call, String>, text: String) -> Self {
        Self { number, text, call, outcome: Outcome::NotApplied }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Call {
    /// `None` in a group with a single state.
    pub(super) key: Option<String>,
    /// A JSON object.
    pub(super) arguments: String,
}

impl Call {
    pub(super) fn state(&self) -> &str {
        self.key.as_deref().unwrap_or_default()
    }
}

pub(super) struct Input<'a> {
    path: &'a Path,
    /// The length of the file and the time of its last change, when it was opened.
    stamp: (u64, SystemTime),
    lines: TextLines,
    /// `None` for JSON lines.
    table: Option<Table<'a>>,
    format: &'a FileFormat,
    signature: &'a Signature,
}

impl<'a> Input<'a> {
    pub(super) fn open(
        path: &'a Path,
        format: &'a FileFormat,
        signature: &'a Signature,
    ) -> Result<Self> {
        let open = || -> io::Result<Self> {
            let stamp = stamp(path)?;
            let mut lines = TextLines::new(Box::new(File::open(path)?), format.encoding);
            let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
            let is_json = ["jsonl", "ndjson", "json"].iter().any(|known| extension == *known)
                || lines.begins_with_brace()?;
            let table = if is_json {
                None
            } else {
                Some(Table::find_header(&mut lines, format, signature)?)
            };
            Ok(Self { path, stamp, lines, table, format, signature })
        };
        open().map_err(|error| Error::of_file(path, error))
    }

    /// Refuses a file that is still being written, or was replaced.
    pub(super) fn check_unchanged(&self) -> Result {
        if stamp(self.path).ok() == Some(self.stamp) {
            return Ok(());
        }
        Err(Error::of_file(self.path, "it has changed during the import; put the original back"))
    }

    pub(super) fn next_line(&mut self) -> Result<Option<Line>> {
        let line = match &mut self.table {
            Some(table) => table.next_row(&mut self.lines),
            None => self.next_json_line(),
        };
        line.map_err(|error| Error::of_file(self.path, error))
    }

    fn next_json_line(&mut self) -> io::Result<Option<Line>> {
        while let Some(text) = self.lines.next_line()? {
            // Files that were joined have a byte order mark in the middle.
            let json = text.trim_start_matches('\u{feff}').trim();
            if !json.is_empty() {
                return Ok(Some(Line::new(self.lines.number, self.read_json(json), text)));
            }
        }
        Ok(None)
    }

    /// The values stay texts, so that numbers keep all their digits.
    fn read_json(&self, line: &str) -> Result<Call, String> {
        let fields = json::check(line.as_bytes()).and_then(|()| serde_json::from_str(line));
        let mut fields: JsonArguments<'_> = fields.map_err(|error| {
            let reason = error.to_string().replace(" line 1 ", " ");
            format!("each line must be one JSON object: {reason}")
        })?;
        let name = &self.format.key_field;
        let mut key = None;
        if self.signature.is_keyed {
            let value = fields.get(name).ok_or_else(|| {
                format!("the field `{name}` is missing; name the field of the key with --key-field")
            })?;
            key = Some(
                read_key(value.get()).ok_or_else(|| format!("`{name}` is no text or integer"))?,
            );
            if !self.signature.arguments.iter().any(|argument| argument.name == *name) {
                fields.remove(name);
            }
        }
        fields.retain(|name, _| !self.format.ignore.contains(name));
        Ok(Call { key, arguments: serde_json::to_string(&fields).expect("the values are JSON") })
    }
}

fn read_key(json: &str) -> Option<String> {
    let is_integer = json.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
    if is_integer { Some(json.to_owned()) } else { serde_json::from_str(json).ok() }
}

fn stamp(path: &Path) -> io::Result<(u64, SystemTime)> {
    if path == "-" || !path.metadata()?.is_file() {
        return Err(io::Error::other("an import reads its input again after a crash; name a file"));
    }
    let found = path.metadata()?;
    Ok((found.len(), found.modified()?))
}
