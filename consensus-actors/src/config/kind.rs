//! How values are written: as text in options and variables, and as TOML in a file.

use std::{fmt, path::PathBuf, time::Duration};

use super::sharding::Sharding;
use crate::{
    base::duration::IntoDuration,
    config::{
        choices::{DecisionProtocol, Interference, Storage, TlsMode},
        heuristic::HeuristicDecision,
        placement::Placement,
        protocols::Protocol,
    },
};

/// The kind of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// `250ms`, `2s`, `1m`.
    Duration,
    /// `64MiB`, or a number of bytes.
    Size,
    /// A whole number.
    Count,
    /// `true` or `false`.
    Switch,
    /// Any text.
    Text,
    /// A path. Relative paths start at the working directory of the process.
    Path,
    /// `HOST:PORT`.
    Address,
    /// Several addresses, separated by commas.
    Addresses,
    /// The ids of nodes with their addresses.
    Peers,
}

impl Kind {
    /// Returns the placeholder for a value in help texts.
    pub(crate) fn placeholder(self) -> &'static str {
        match self {
            Self::Duration => "TIME",
            Self::Size => "SIZE",
            Self::Count => "COUNT",
            Self::Switch => "BOOL",
            Self::Text => "TEXT",
            Self::Path => "PATH",
            Self::Address => "HOST:PORT",
            Self::Addresses => "HOST:PORT,..",
            Self::Peers => "ID=HOST:PORT,..",
        }
    }

    /// Returns the end of the error message for an invalid text. It says how to write a valid one.
    pub(super) fn error_text(self) -> &'static str {
        match self {
            Self::Duration => "is not a duration; write it as \"250ms\", \"2s\" or \"1m\"",
            Self::Size => "is not a size; write it as \"64MiB\", \"16KiB\" or a number of bytes",
            Self::Count => "is not a whole number; write it as 1000",
            Self::Switch => "is neither true nor false",
            Self::Text => "is not a string; write it as \"name\"",
            Self::Path => "is not a path; write it as \"data\"",
            Self::Address => "is not an address; write HOST:PORT, such as \"127.0.0.1:4801\"",
            Self::Addresses => {
                "is not a list of addresses; write HOST:PORT, such as \
                 \"127.0.0.1:4801,127.0.0.1:4802\""
            }
            Self::Peers => "is not a list of peers; write each as 1=127.0.0.1:4801",
        }
    }

    /// Parses a text from an option or a variable.
    pub(super) fn parse(self, text: &str) -> Option<Value> {
        match self {
            Self::Duration => text.into_duration().ok().map(round_up).map(Value::Duration),
            Self::Size => parse_size(text).map(Value::Size),
            Self::Count => text.parse().ok().map(Value::Count),
            Self::Switch => text.parse().ok().map(Value::Switch),
            Self::Text | Self::Path | Self::Address | Self::Addresses => {
                Some(Value::Text(text.to_owned()))
            }
            // Each peer is parsed separately.
            Self::Peers => None,
        }
    }
}

fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    // The library would read `6 4MB` as 64 MB, and round `1.5` to 2 bytes.
    let is_unclear = number.trim().contains(' ')
        || number.contains('.') && matches!(unit.trim(), "" | "B" | "b");
    if is_unclear {
        return None;
    }
    parse_size::parse_size(text).ok()
}

/// The value of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Duration(Duration),
    Size(u64),
    Count(u64),
    Switch(bool),
    Text(String),
}

impl Value {
    /// Returns whether the value is written without quotes in a file.
    pub(crate) fn is_bare(&self) -> bool {
        match self {
            Self::Count(_) | Self::Switch(_) => true,
            Self::Duration(_) | Self::Size(_) | Self::Text(_) => false,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Duration(duration) => match duration.subsec_nanos() {
                0 => write!(f, "{}s", duration.as_secs()),
                nanos if nanos % 1_000_000 == 0 => write!(f, "{}ms", duration.as_millis()),
                _ => write!(f, "{duration:?}"),
            },
            Self::Size(bytes) => {
                let unit = UNITS.iter().find(|(_, unit)| *bytes > 0 && bytes.is_multiple_of(*unit));
                let (name, unit) = unit.unwrap_or(&("", 1));
                write!(f, "{}{name}", bytes / unit)
            }
            Self::Count(count) => write!(f, "{count}"),
            Self::Switch(on) => write!(f, "{on}"),
            Self::Text(text) => f.write_str(text),
        }
    }
}

/// The units in which sizes are shown, largest first.
const UNITS: [(&str, u64); 4] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// Rounds up to whole milliseconds, so that a short time does not become zero where it is stored.
fn round_up(duration: Duration) -> Duration {
    let nanos = duration.subsec_nanos().next_multiple_of(1_000_000);
    Duration::from_secs(duration.as_secs()).saturating_add(Duration::from_nanos(nanos.into()))
}

/// Returns a text as a TOML string.
pub(crate) fn toml_string(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            c if c.is_control() => quoted.push_str(&format!("\\u{:04X}", u32::from(c))),
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

/// A type of setting values.
pub(crate) trait Typed: Sized {
    /// The kind, which determines how values are written.
    const KIND: Kind;

    /// Converts a value. Returns `None` for a value of another kind.
    fn from_value(value: Value) -> Option<Self>;

    /// Converts to a value.
    fn into_value(self) -> Value;
}

/// A number of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Size(pub(crate) u64);

/// An address as it was written, `HOST:PORT`. Its name is not resolved yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address(pub(crate) String);

/// Addresses as they were written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Addresses(pub(crate) Vec<String>);

/// The ids of nodes with their addresses. Each one is set and read separately, so this type has no
/// values.
#[derive(Debug)]
pub(crate) enum Peers {}

macro_rules! typed {
    ($($type:ty: $kind:ident, $given:pat => $taken:expr, $self:ident => $made:expr;)+) => {
        $(impl Typed for $type {
            const KIND: Kind = Kind::$kind;

            fn from_value(value: Value) -> Option<Self> {
                match value {
                    $given => Some($taken),
                    _ => None,
                }
            }

            fn into_value($self) -> Value {
                $made
            }
        })+
    };
}

typed! {
    Duration: Duration, Value::Duration(duration) => duration, self => Value::Duration(self);
    Size: Size, Value::Size(bytes) => Self(bytes), self => Value::Size(self.0);
    u64: Count, Value::Count(count) => count, self => Value::Count(self);
    bool: Switch, Value::Switch(on) => on, self => Value::Switch(self);
    String: Text, Value::Text(text) => text, self => Value::Text(self);
    PathBuf: Path, Value::Text(path) => path.into(), self => {
        Value::Text(self.to_string_lossy().into_owned())
    };
    Addresses: Addresses, Value::Text(addresses) => {
        Self(addresses.split(',').map(|address| address.trim().to_owned()).collect())
    }, self => Value::Text(self.0.join(","));
    Address: Address, Value::Text(address) => Self(address), self => Value::Text(self.0);
}

/// A setting with a fixed list of named values.
pub(crate) trait Choice: Copy + 'static {
    /// The word for this type in error messages.
    const NOUN: &'static str;
    /// All values.
    const ALL: &'static [Self];

    /// Returns the name in the configuration.
    fn name(self) -> &'static str;
}

impl<T: Choice> Typed for T {
    const KIND: Kind = Kind::Text;

    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::Text(name) => T::ALL.iter().copied().find(|choice| choice.name() == name),
            _ => None,
        }
    }

    fn into_value(self) -> Value {
        Value::Text(self.name().to_owned())
    }
}

impl Choice for Protocol {
    const NOUN: &'static str = "protocol";
    const ALL: &'static [Self] = Self::SUPPORTED;

    fn name(self) -> &'static str {
        self.name()
    }
}

impl Choice for DecisionProtocol {
    const NOUN: &'static str = "protocol";
    const ALL: &'static [Self] = &Self::ALL;

    fn name(self) -> &'static str {
        self.name()
    }
}

impl Choice for Interference {
    const NOUN: &'static str = "interference";
    const ALL: &'static [Self] = &[Self::Key, Self::All];

    fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::All => "all",
        }
    }
}

impl Choice for Storage {
    const NOUN: &'static str = "storage";
    const ALL: &'static [Self] = &[Self::Memory, Self::Disk];

    fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "disk",
        }
    }
}

impl Choice for Placement {
    const NOUN: &'static str = "placement";
    const ALL: &'static [Self] = &Self::ALL;

    fn name(self) -> &'static str {
        self.name()
    }
}

impl Choice for HeuristicDecision {
    const NOUN: &'static str = "decision";
    const ALL: &'static [Self] = &[Self::Wait, Self::Commit, Self::Abort];

    fn name(self) -> &'static str {
        match self {
            Self::Wait => "wait",
            Self::Commit => "commit",
            Self::Abort => "abort",
        }
    }
}

impl Choice for Sharding {
    const NOUN: &'static str = "sharding";
    const ALL: &'static [Self] = &[Self::Fixed, Self::Hash, Self::Range];

    fn name(self) -> &'static str {
        match self {
            Self::Fixed => "fixed",
            Self::Hash => "hash",
            Self::Range => "range",
        }
    }
}

impl Choice for TlsMode {
    const NOUN: &'static str = "mode";
    const ALL: &'static [Self] = &[Self::Off, Self::Optional, Self::Required];

    fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Optional => "optional",
            Self::Required => "required",
        }
    }
}

impl Typed for Peers {
    const KIND: Kind = Kind::Peers;

    fn from_value(_: Value) -> Option<Self> {
        None
    }

    fn into_value(self) -> Value {
        match self {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: values are read as people type them. Method: each is compared with its plain form.
    #[test]
    fn values_are_read_as_typed() {
        for (kind, typed, plain) in [
            (Kind::Size, "64 MiB", "64MiB"),
            (Kind::Size, "64Mi", "64MiB"),
            (Kind::Size, "64mib", "64MiB"),
            (Kind::Size, "0.5GiB", "512MiB"),
            (Kind::Size, "64MB", "62500KiB"),
            (Kind::Size, "18446744073709551615", "18446744073709551615B"),
            (Kind::Duration, "1m30s", "90s"),
            (Kind::Duration, "1us", "1ms"),
        ] {
            assert_eq!(kind.parse(typed).unwrap().to_string(), plain);
        }
        for unclear in ["6 4MB", "1.5", "1.5 B"] {
            assert_eq!(Kind::Size.parse(unclear), None, "{unclear}");
        }
    }
}
