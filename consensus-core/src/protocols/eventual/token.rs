//! The token with which a caller reads its own writes, and never reads back in time.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::versions::{parse_dot, parse_hex};
use crate::{
    contract::{process::GroupId, read::CommitToken},
    state::dot::Context,
};

/// The changes to one key that a caller has made or seen. A call after this token sees them, on any
/// replica.
///
/// It is opaque, and valid as long as the group exists. Its text form is that of
/// [`Display`](fmt::Display) and [`FromStr`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionToken(Position);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Position {
    /// `scope` is a hash of the group and the key.
    Merged { scope: u64, context: Context },
    /// The same program runs under a protocol with a log.
    Logged(CommitToken),
}

/// The text is not a session token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a session token; use a token from an answer unchanged")]
pub struct InvalidSessionToken;

fn scope_of(group: GroupId, key: &str) -> u64 {
    twox_hash::XxHash3_64::oneshot_with_seed(group.0, key.as_bytes())
}

impl SessionToken {
    /// Creates the token of a state of `key` in `group`.
    #[doc(hidden)]
    pub fn new(group: GroupId, key: &str, context: Context) -> Self {
        Self(Position::Merged { scope: scope_of(group, key), context })
    }

    /// Returns the changes, if the token is of this key and group.
    #[doc(hidden)]
    pub fn context_for(&self, group: GroupId, key: &str) -> Option<&Context> {
        match &self.0 {
            Position::Merged { scope, context } => {
                (*scope == scope_of(group, key)).then_some(context)
            }
            Position::Logged(_) => None,
        }
    }

    /// Returns the commit token, if the token is of a group with a log.
    #[doc(hidden)]
    pub fn commit_token(&self) -> Option<CommitToken> {
        match self.0 {
            Position::Logged(token) => Some(token),
            Position::Merged { .. } => None,
        }
    }
}

impl From<CommitToken> for SessionToken {
    fn from(token: CommitToken) -> Self {
        Self(Position::Logged(token))
    }
}

impl fmt::Display for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Position::Logged(token) => token.fmt(f),
            Position::Merged { scope, context } => {
                write!(f, "s{scope:x}-{:x}", context.folded)?;
                context.dots().try_for_each(|dot| write!(f, "-{dot}"))
            }
        }
    }
}

impl FromStr for SessionToken {
    type Err = InvalidSessionToken;

    fn from_str(text: &str) -> Result<Self, InvalidSessionToken> {
        let merged = || {
            let mut parts = text.strip_prefix('s')?.split('-');
            let scope = parse_hex(parts.next()?)?;
            let folded = parse_hex(parts.next()?)?;
            let mut context = Context { folded, ..Context::default() };
            for part in parts {
                context.add(parse_dot(part)?);
            }
            Some(Position::Merged { scope, context })
        };
        let logged = || text.parse().ok().map(Position::Logged);
        merged().or_else(logged).map(Self).ok_or(InvalidSessionToken)
    }
}

impl Serialize for SessionToken {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for SessionToken {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        protocols::sim_hooks::random::Random,
        state::dot::{Dot, Writer},
    };

    // Goal: a token is read back from its text, and a changed text is refused or read as a token.
    // Method: random tokens, and one random character put into each.
    #[test]
    fn tokens_round_trip_as_text() {
        let mut random = Random::new(1, 0);
        for _ in 0..2_000 {
            let mut context = Context { folded: random.below(300), ..Context::default() };
            for _ in 0..random.below(4) {
                context.add(Dot { writer: Writer(random.any()), number: 1 + random.below(999) });
            }
            let token = SessionToken::new(GroupId(random.any()), "key", context);
            let mut text = token.to_string();
            assert_eq!(text.parse(), Ok(token));
            let extra = *random.pick(&['-', '.', '+', 'é', ' ', 'f']).unwrap();
            text.insert(random.place(text.len() + 1), extra);
            if let Ok(read) = text.parse::<SessionToken>() {
                assert_eq!((extra, read.to_string().parse()), ('f', Ok(read)), "{text}");
            }
        }
    }
}
