//! The error of a value that cannot be written.

use std::fmt::{self, Display, Write as _};

/// A value cannot be written, or would be read back as something else. The error has the path of
/// the value.
#[derive(Debug)]
pub struct EncodeError(Box<Details>);

/// The most parts of a path that are shown. The path of a value that is nested too deeply has
/// hundreds.
const PARTS_MAX: usize = 12;

#[derive(Debug)]
struct Details {
    /// The parts of the path, the innermost first.
    path: Vec<PathPart>,
    reason: Reason,
}

/// A part of a path.
#[derive(Debug)]
pub(super) enum PathPart {
    /// A field, or a variant of an enum.
    Name(&'static str),
    /// An item of a list.
    Item(usize),
    /// The value under this key of a map.
    Key(String),
}

/// The reason why a value is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum Reason {
    #[error(
        "`Some(None)` reads back as `None`; use an enum, or a struct around the inner `Option`"
    )]
    SomeNone,
    #[error(
        "`Some` around a unit or a null reads back as `None`; use a `bool` or an enum, or a struct \
         around what is inside"
    )]
    SomeUnit,
    #[error(
        "`None` reads back as `Some(None)`; leave it out with `#[serde(default, \
         skip_serializing_if = \"Option::is_none\")]`"
    )]
    None,
    #[error(
        "it reads back as another value; check that its `Deserialize` reads what its `Serialize` \
         writes"
    )]
    Other,
    #[error(
        "it is nested deeper than {limit} levels, which is not read back; keep such data in a list \
         or map whose items name each other by number or key"
    )]
    TooDeep { limit: u16 },
    #[error("it has more than {} items or bytes", u32::MAX)]
    TooLong,
    #[error(
        "it cannot be read back: {0}; a field with `skip_serializing_if` needs `default`, and \
         128-bit numbers cannot be used with `flatten`, `untagged` or `tag`"
    )]
    Unreadable(String),
    #[error(transparent)]
    Unwritable(#[from] rmp_serde::encode::Error),
}

impl EncodeError {
    #[cold]
    pub(super) fn new(reason: Reason) -> Self {
        Self(Box::new(Details { path: Vec::new(), reason }))
    }

    /// Makes the error for an encoding that cannot be read back.
    pub(crate) fn unreadable(error: &impl Display) -> Self {
        Self::new(Reason::Unreadable(error.to_string()))
    }

    /// Adds the next outer part of the path.
    #[cold]
    pub(super) fn within(mut self, part: PathPart) -> Self {
        self.0.path.push(part);
        self
    }

    /// Sets the limit of levels, if the value has too many.
    pub(super) fn with_depth_limit(mut self, depth: u16) -> Self {
        if let Reason::TooDeep { limit } = &mut self.0.reason {
            *limit = depth;
        }
        self
    }

    /// Replaces the reason, and keeps the path.
    pub(super) fn with_reason(mut self, reason: Reason) -> Self {
        self.0.reason = reason;
        self
    }

    /// Tells whether a type with its own deserializer may read the value back all the same.
    pub(super) fn may_read_back(&self) -> bool {
        matches!(self.0.reason, Reason::SomeNone | Reason::SomeUnit)
    }

    /// Returns the path of the value, as in `jobs[3].result`. It is empty if the error is about the
    /// whole value.
    pub fn path(&self) -> String {
        let mut shown = String::new();
        for part in self.0.path.iter().rev().take(PARTS_MAX) {
            let dot = if shown.is_empty() { "" } else { "." };
            // Writing to a `String` cannot fail.
            _ = match part {
                PathPart::Name(name) => write!(shown, "{dot}{name}"),
                PathPart::Item(place) => write!(shown, "[{place}]"),
                PathPart::Key(key) => write!(shown, "{dot}{key}"),
            };
        }
        if self.0.path.len() > PARTS_MAX {
            shown.push_str("..");
        }
        shown
    }
}

impl Display for EncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path();
        let reason = &self.0.reason;
        if path.is_empty() { write!(f, "{reason}") } else { write!(f, "`{path}`: {reason}") }
    }
}

impl std::error::Error for EncodeError {}

impl serde::ser::Error for EncodeError {
    #[cold]
    fn custom<T: Display>(message: T) -> Self {
        Self::new(Reason::Unwritable(rmp_serde::encode::Error::Syntax(message.to_string())))
    }
}

impl From<rmp_serde::encode::Error> for EncodeError {
    #[cold]
    fn from(error: rmp_serde::encode::Error) -> Self {
        Self::new(Reason::Unwritable(error))
    }
}

impl From<EncodeError> for rmp_serde::encode::Error {
    fn from(error: EncodeError) -> Self {
        Self::Syntax(error.to_string())
    }
}
