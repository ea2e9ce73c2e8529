//! Settings from a TOML file, with the line of each value.

use std::sync::Arc;

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{
    kind::Kind,
    layers::{Layers, Origin, invalid_value},
    setting_name::{self, SettingName, Spelling},
};
use crate::base::error::{Code, Error};

/// The maximum number of characters of the file that an error message quotes.
const SHOWN_MAX: usize = 40;

/// Reads the text of the file at `path`.
pub(super) fn read(path: &Arc<str>, text: &str, layers: &mut Layers, problems: &mut Vec<Error>) {
    let mut reader = Reader { path, text, layers, problems };
    match DeTable::parse(text) {
        Ok(table) => reader.read_table(table.get_ref(), &[]),
        Err(error) => {
            let at = error.span().map_or(0, |span| span.start);
            let reason = error.message().replace('\n', ", ");
            reader.report(at, &format!("this is not valid TOML: {reason}"));
        }
    }
    layers.set_file(Arc::clone(path));
}

struct Reader<'a> {
    path: &'a Arc<str>,
    text: &'a str,
    layers: &'a mut Layers,
    problems: &'a mut Vec<Error>,
}

impl Reader<'_> {
    fn read_table(&mut self, table: &DeTable<'_>, above: &[&str]) {
        for (name, value) in table {
            let parts = [above, &[&**name.get_ref()]].concat();
            match value.get_ref() {
                DeValue::Table(below) if setting_name::is_section(&parts) => {
                    self.read_table(below, &parts);
                }
                _ => match SettingName::parse(&parts, Spelling::File) {
                    Ok(setting) => self.read_value(&setting, value),
                    Err(reason) => self.report(name.span().start, &reason),
                },
            }
        }
    }

    fn read_value(&mut self, setting: &SettingName, value: &Spanned<DeValue<'_>>) {
        let origin = self.origin_of(value.span().start);
        let kind = if setting.peer.is_some() { Kind::Address } else { setting.key.kind };
        let text = match (value.get_ref(), kind) {
            (DeValue::Boolean(on), Kind::Switch) => Some(on.to_string()),
            (DeValue::Integer(number), Kind::Count | Kind::Size) => {
                let number = u64::from_str_radix(number.as_str(), number.radix());
                number.ok().map(|number| number.to_string())
            }
            (DeValue::String(_), Kind::Count | Kind::Switch) => None,
            (DeValue::String(text), _) => Some(text.to_string()),
            (DeValue::Array(items), Kind::Addresses) => {
                let texts = items.iter().map(|item| item.get_ref().as_str());
                texts.collect::<Option<Vec<&str>>>().map(|texts| texts.join(","))
            }
            _ => None,
        };
        let added = match text {
            Some(text) => self.layers.add_text(setting, &text, &origin),
            None => {
                let raw = self.text.get(value.span()).unwrap_or_default();
                let line = raw.lines().next().unwrap_or_default();
                let shown: String = line.chars().take(SHOWN_MAX).collect();
                Err(invalid_value(&origin, &setting.full_name(), &shown, kind.error_text()))
            }
        };
        added.unwrap_or_else(|error| self.problems.push(error));
    }

    fn origin_of(&self, at: usize) -> Origin {
        let before = self.text.as_bytes().get(..at).unwrap_or_default();
        let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
        Origin::File { path: Arc::clone(self.path), line }
    }

    fn report(&mut self, at: usize, reason: &str) {
        let message = format!("{}: {reason}", self.origin_of(at));
        self.problems.push(Error::new(Code::Config, message));
    }
}
