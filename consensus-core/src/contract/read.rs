//! The consistency levels of queries, and the token with which a caller reads its own writes.

use std::{fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::contract::{
    log::Index,
    process::{GroupId, Ticket},
};

/// The consistency level of a query. A replica that cannot guarantee it refuses the query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ReadLevel {
    /// The query sees every command that was answered anywhere before the query was sent.
    #[default]
    Linearizable,
    /// As linearizable, if clocks differ in rate by no more than the group is configured for. The
    /// leader may answer without contacting other members (dissertation 6.4.1). If it has no lease,
    /// it lets a majority confirm the read. For groups whose members use leases.
    Lease,
    /// The query sees every command that was answered anywhere up to `max_lag` before it was sent,
    /// by the clock of the replica that answers.
    Stale {
        /// The maximum age of the state.
        max_lag: Duration,
    },
    /// The query sees everything up to this index, which is part of a [`CommitToken`].
    After {
        /// The index.
        index: Index,
    },
}

impl fmt::Display for ReadLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Linearizable => f.write_str("linearizable"),
            Self::Lease => f.write_str("lease"),
            Self::Stale { max_lag } => write!(f, "stale {max_lag:?}"),
            Self::After { index } => write!(f, "after {index}"),
        }
    }
}

/// A read, in the form in which a protocol gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Read {
    /// The id that the answer repeats.
    pub ticket: Ticket,
    /// The consistency level.
    pub level: ReadLevel,
}

/// A position in the log of a group, at or after the entry of a command. A read with this token
/// sees the effect of the command, on any replica.
///
/// It is opaque, and valid as long as the group exists. Its text form, in headers and in
/// human-readable serde formats, is that of [`Display`](fmt::Display) and [`FromStr`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CommitToken {
    group: GroupId,
    index: Index,
}

impl CommitToken {
    /// Creates the token for `index` in the log of `group`.
    pub fn new(group: GroupId, index: Index) -> Self {
        Self { group, index }
    }

    /// Returns the group to which the token belongs.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the index that a read with this token must see.
    pub fn index(&self) -> Index {
        self.index
    }
}

impl fmt::Display for CommitToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.group.0, self.index.0)
    }
}

/// The text is not a commit token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a commit token; use a token from the answer to a command unchanged")]
pub struct InvalidCommitToken;

impl FromStr for CommitToken {
    type Err = InvalidCommitToken;

    fn from_str(text: &str) -> Result<Self, InvalidCommitToken> {
        let (group, index) = text.split_once('-').ok_or(InvalidCommitToken)?;
        let digits = |text: &str, radix| text.bytes().all(|byte| char::from(byte).is_digit(radix));
        if group.len() != 16 || !digits(group, 16) || !digits(index, 10) {
            return Err(InvalidCommitToken);
        }
        let group = u64::from_str_radix(group, 16).map_err(|_| InvalidCommitToken)?;
        let index = index.parse().map_err(|_| InvalidCommitToken)?;
        Ok(Self::new(GroupId(group), Index(index)))
    }
}

impl Serialize for CommitToken {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for CommitToken {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a token can be read from its text, and any other text is refused.
    #[test]
    fn commit_token_round_trips_as_text() {
        let token = CommitToken::new(GroupId::named("hits"), Index(42));
        assert_eq!(token.to_string().parse(), Ok(token));
        for text in ["", "-", "42", "0-1", "+123456789abcdef-1", "0123456789abcdef-", "x-1"] {
            assert_eq!(text.parse::<CommitToken>(), Err(InvalidCommitToken), "{text}");
        }
        let beyond = format!("{:016x}-{}0", 7, u64::MAX);
        assert_eq!(beyond.parse::<CommitToken>(), Err(InvalidCommitToken));
        assert_eq!("0123456789abcdef-+1".parse::<CommitToken>(), Err(InvalidCommitToken));
        assert_eq!("é123456789abcde-1".parse::<CommitToken>(), Err(InvalidCommitToken));
    }
}
