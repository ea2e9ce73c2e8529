//! The token with which a caller keeps causal order.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::versions::{parse_dot, parse_hex};
use crate::{
    contract::{log::Index, process::GroupId, read::CommitToken},
    state::dot::{Context, VersionVector},
};

/// A caller's past in one family: the changes that it has made or seen, and their causes. A call
/// after this token sees them, for any key and on any replica.
///
/// It is opaque, and valid as long as the family exists. Its size does not depend on the number of
/// keys. Its text form is that of [`Display`](fmt::Display) and [`FromStr`]. The default
/// token, whose text is `new`, begins a session in any family.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionToken(Position);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Position {
    #[default]
    New,
    Merged(Scope, Context),
    /// The same program runs under a protocol with a log.
    Logged(CommitToken),
}

/// The calls for which the token of an eventual group is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Scope {
    /// `None` in the token of an earlier release, which is valid only for its key.
    group: Option<GroupId>,
    /// A hash of the group and the key that was called. Earlier releases check only this.
    key_hash: u64,
}

impl Scope {
    fn of(group: GroupId, key: &str) -> Self {
        let key_hash = twox_hash::XxHash3_64::oneshot_with_seed(group.0, key.as_bytes());
        Self { group: Some(group), key_hash }
    }

    /// Tells whether both are known to belong to one group.
    fn matches(self, other: Self) -> bool {
        self.key_hash == other.key_hash || (self.group.is_some() && self.group == other.group)
    }
}

/// The text is not a session token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a session token; use a token from an answer unchanged, or \"new\"")]
pub struct InvalidSessionToken;

impl SessionToken {
    /// Creates the token of an answer from the state of `key` in `group`.
    #[doc(hidden)]
    pub fn new(group: GroupId, key: &str, context: Context) -> Self {
        Self(Position::Merged(Scope::of(group, key), context))
    }

    /// Creates the token of a past in several logs. It is that of no group, so the next read is
    /// linearizable.
    #[doc(hidden)]
    pub fn of_several_logs() -> Self {
        CommitToken::new(GroupId(0), Index::ZERO).into()
    }

    /// Returns a token with the past of both, such as after two calls that ran at the same time.
    ///
    /// Returns `None` unless the tokens can belong to one family.
    pub fn merge(&self, other: &Self) -> Option<Self> {
        match (&self.0, &other.0) {
            (Position::New, _) => Some(other.clone()),
            (_, Position::New) => Some(self.clone()),
            (Position::Merged(scope, context), Position::Merged(other_scope, other_context)) => {
                let mut merged = context.clone();
                merged.merge(other_context);
                let group = scope.group.or(other_scope.group);
                let position = Position::Merged(Scope { group, ..*other_scope }, merged);
                scope.matches(*other_scope).then_some(Self(position))
            }
            (Position::Logged(one), Position::Logged(other)) if one.group() == other.group() => {
                Some(CommitToken::new(one.group(), one.index().max(other.index())).into())
            }
            (Position::Logged(_), Position::Logged(_)) => Some(Self::of_several_logs()),
            (Position::Merged(..), Position::Logged(_))
            | (Position::Logged(_), Position::Merged(..)) => None,
        }
    }

    /// Returns the changes, if the token is valid for this key and group.
    #[doc(hidden)]
    pub fn context_for(&self, group: GroupId, key: &str) -> Option<&Context> {
        static NO_CHANGES: Context = Context { vector: VersionVector::EMPTY, folded: 0 };
        match &self.0 {
            Position::New => Some(&NO_CHANGES),
            Position::Merged(scope, context) => {
                scope.matches(Scope::of(group, key)).then_some(context)
            }
            Position::Logged(_) => None,
        }
    }

    /// Returns the commit token, if the token is of a group with a log.
    #[doc(hidden)]
    pub fn commit_token(&self) -> Option<CommitToken> {
        match self.0 {
            Position::Logged(token) => Some(token),
            Position::New | Position::Merged(..) => None,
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
            Position::New => f.write_str("new"),
            Position::Logged(token) => token.fmt(f),
            Position::Merged(scope, context) => {
                write!(f, "s{:x}-{:x}", scope.key_hash, context.folded)?;
                context.dots().try_for_each(|dot| write!(f, "-{dot}"))?;
                // The group is written like a dot with the number 0, which earlier releases ignore.
                // So they accept the token for the same key, as during a rolling update. It comes
                // last, so that a text which was cut short is refused for other keys.
                scope.group.map_or(Ok(()), |group| write!(f, "-{:x}.0", group.0))
            }
        }
    }
}

impl FromStr for SessionToken {
    type Err = InvalidSessionToken;

    fn from_str(text: &str) -> Result<Self, InvalidSessionToken> {
        if text == "new" {
            return Ok(Self::default());
        }
        let merged = || {
            let mut parts = text.strip_prefix('s')?.split('-');
            let mut scope = Scope { key_hash: parse_hex(parts.next()?)?, group: None };
            let folded = parse_hex(parts.next()?)?;
            let mut context = Context { folded, ..Context::default() };
            for part in parts {
                match parse_dot(part)? {
                    group if group.number == 0 => scope.group = Some(GroupId(group.writer.0)),
                    dot => context.add(dot),
                }
            }
            Some(Position::Merged(scope, context))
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

    // Goal: a token is valid for all keys of its group, and one of an earlier release for its key.
    #[test]
    fn tokens_have_a_scope() {
        let [posts, carts] = [GroupId(1), GroupId(2)];
        let token = SessionToken::new(posts, "a", Context::default());
        assert!(token.context_for(posts, "b").is_some() && token.context_for(carts, "a").is_none());

        let text = format!("s{:x}-3-7.2a", Scope::of(posts, "a").key_hash);
        let released: SessionToken = text.parse().unwrap();
        assert_eq!(released.to_string(), text);
        assert!(released.context_for(posts, "a").is_some());
        assert!(released.context_for(posts, "b").is_none());
        let merged = token.merge(&released).unwrap();
        assert_eq!(merged.context_for(posts, "b"), released.context_for(posts, "a"));
        assert_eq!(token.merge(&SessionToken::new(carts, "a", Context::default())), None);
    }

    // Goal: the merge of two positions in logs requires both.
    #[test]
    fn commit_tokens_merge() {
        let at = |group, index| SessionToken::from(CommitToken::new(GroupId(group), Index(index)));
        assert_eq!(at(1, 9).merge(&at(1, 4)), Some(at(1, 9)));
        assert_eq!(at(1, 9).merge(&at(2, 4)), Some(SessionToken::of_several_logs()));
        assert_eq!(at(1, 9).merge(&SessionToken::new(GroupId(1), "a", Context::default())), None);
    }
}
