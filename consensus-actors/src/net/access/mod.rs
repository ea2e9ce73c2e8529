//! What callers from outside the process may do: their roles, and the application's own rule.

pub(crate) mod list;

use std::fmt;

use clap::ValueEnum;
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
    /// Members, leaders, backups, and orders for sagas and transactions.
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
    /// The name of the command or query.
    pub operation: &'a str,
    /// Whether the operation is a command.
    pub is_command: bool,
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
