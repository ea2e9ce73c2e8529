//! What callers from outside the process may do: their roles, and the application's own rule.

pub(crate) mod list;

use std::{borrow::Cow, fmt};

use clap::ValueEnum;
use consensus_core::{
    index::{Lookup, TotalQuery},
    scan::KeyRange,
};
use serde::Deserialize;

use crate::base::error::{Code, Error, Result};

/// What a caller may do. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Queries, status and metrics.
    Read,
    /// Commands, transactions and decisions.
    Write,
    /// Membership changes, leader transfers, backups, and interventions in sagas and transactions.
    Operate,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Operate => "operate",
        })
    }
}

/// A call that [`Node::authorize`](crate::Node::authorize) decides about.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Access<'a> {
    /// The name of the caller's certificate or token. `None` on a plain loopback connection.
    pub caller: Option<&'a str>,
    /// The caller's role.
    pub role: Role,
    /// The group or family.
    pub group: &'a str,
    /// The name of the command or query, or else `scan`, `events`, `delete`, `moment`, `total` or `log`.
    /// A lookup is a `scan`. So is a feed, which is also `log` if the states have one. For sagas it is `list`, `show` or an order, and for the group `decisions` it is
    /// `decide` or `decided`.
    pub operation: &'a str,
    /// Whether the operation is a command.
    pub is_command: bool,
    /// The key, if the call is for one state of a family. It is `None` for a scan and for the
    /// events of a whole family, so prefer [`Access::is_within`] to keep a caller to its keys.
    pub key: Option<&'a str>,
    /// The keys that the call may list, if it is a scan or the query that a scan runs on each key.
    pub range: Option<ScanRange<'a>>,
}

impl Access<'_> {
    /// Returns whether the call can only reach keys that begin with `prefix`.
    ///
    /// The events of a whole family, and a group without keys, are within the empty prefix only.
    pub fn is_within(&self, prefix: &str) -> bool {
        match (self.key, self.range) {
            (Some(key), _) => key.starts_with(prefix),
            (None, Some(range)) => range.is_within(prefix),
            (None, None) => prefix.is_empty(),
        }
    }
}

/// The keys that a scan may list, as [`Node::authorize`](crate::Node::authorize) sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScanRange<'a> {
    /// The text with which all keys begin, which may be empty. In a lookup it is `key_prefix`.
    pub prefix: &'a str,
    /// The lowest key. It is empty if the scan begins at the first key.
    pub start: &'a str,
    /// The first key after the range, if the range has an end.
    pub end: Option<&'a str>,
}

impl ScanRange<'_> {
    fn is_within(&self, prefix: &str) -> bool {
        // All keys between two keys with a prefix have that prefix too.
        let are_bounds_within =
            self.start.starts_with(prefix) && self.end.is_some_and(|end| end.starts_with(prefix));
        self.prefix.starts_with(prefix) || are_bounds_within
    }
}

/// What a caller wants of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Intent<'a> {
    pub(crate) operation: &'a str,
    pub(crate) is_command: bool,
    /// Whether it is the framework's `export`. A state may have an operation of that name too.
    pub(crate) is_export: bool,
    /// Whether it reads a feed, and so also the logs that the states may have.
    pub(crate) is_feed: bool,
    pub(crate) reach: Reach<'a>,
    /// The index by which a lookup finds its keys, or the total that is read.
    pub(crate) index: Option<String>,
}

impl<'a> Intent<'a> {
    pub(crate) fn new(operation: &'a str, is_command: bool, reach: Reach<'a>) -> Self {
        Self { operation, is_command, is_export: false, is_feed: false, reach, index: None }
    }

    /// Returns the intent to list the keys of a lookup.
    pub(crate) fn lookup(lookup: &Lookup) -> Self {
        Self { index: Some(lookup.index.clone()), ..Self::query("scan", Reach::of_lookup(lookup)) }
    }

    pub(crate) fn total(query: &TotalQuery) -> Self {
        let reach = Reach::of_prefix(query.key_prefix.clone());
        Self { index: Some(query.name.clone()), ..Self::query("total", reach) }
    }

    /// Returns the intent to read the changes of the keys with a prefix.
    pub(crate) fn feed(prefix: String) -> Self {
        Self { is_feed: true, ..Self::query("scan", Reach::of_prefix(prefix)) }
    }

    pub(crate) fn export(reach: Reach<'a>) -> Self {
        Self { is_export: true, ..Self::query("export", reach) }
    }

    pub(crate) fn command(operation: &'a str, reach: Reach<'a>) -> Self {
        Self::new(operation, true, reach)
    }

    pub(crate) fn query(operation: &'a str, reach: Reach<'a>) -> Self {
        Self::new(operation, false, reach)
    }
}

/// The states that a call can read or change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reach<'a> {
    /// All states of a family, or the only state of a group.
    All,
    Key(Cow<'a, str>),
    Range {
        prefix: String,
        start: String,
        end: Option<String>,
    },
}

impl<'a> Reach<'a> {
    pub(crate) fn of_key(key: Option<impl Into<Cow<'a, str>>>) -> Self {
        key.map_or(Self::All, |key| Self::Key(key.into()))
    }

    /// The bounds of a lookup are values of its index, so only its prefix limits the keys.
    pub(crate) fn of_lookup(lookup: &Lookup) -> Self {
        Self::of_prefix(lookup.key_prefix.clone())
    }

    fn of_prefix(prefix: String) -> Self {
        Self::Range { prefix, start: String::new(), end: None }
    }

    pub(crate) fn of_scan(range: &KeyRange) -> Self {
        let KeyRange { prefix, start, end, .. } = range.clone();
        Self::Range { prefix, start, end }
    }
}

/// An authenticated caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Principal {
    pub(crate) name: Option<String>,
    pub(crate) role: Role,
}

impl Principal {
    /// A caller on a plain loopback connection.
    pub(crate) const LOCAL: Self = Self { name: None, role: Role::Operate };

    pub(crate) fn label(&self) -> &str {
        self.name.as_deref().unwrap_or("a local caller")
    }

    pub(crate) fn require(&self, needed: Role) -> Result {
        if self.role >= needed {
            return Ok(());
        }
        let message = format!(
            "{:?} has the role {}, and this needs {needed}; ask an operator to change access.toml",
            self.label(),
            self.role
        );
        Err(Error::new(Code::Forbidden, message))
    }
}
