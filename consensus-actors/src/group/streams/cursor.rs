//! A place in the events of a group or a family.

use std::{fmt, str::FromStr};

use consensus_core::{
    GroupId,
    effects::{EffectQuery, Start},
};
use serde::{Deserialize, Serialize};

use crate::{
    base::error::{Code, Error, Result},
    group::calls::{
        call::{Answer, Call, Reads},
        encoding::decode,
    },
};

/// A place in a stream of events. It is valid on every node, and is stored as a short text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Cursor {
    /// The low bits of the id of the stream's first group.
    first: u32,
    /// Tells that group from its namesake in another cluster; 0 if it is not known.
    origin: u32,
    /// The last revision that was read of each group.
    revisions: Vec<u64>,
}

impl Cursor {
    pub(super) fn new(first: GroupId, origin: u32, revisions: Vec<u64>) -> Self {
        Self { first: first.0 as u32, origin, revisions }
    }

    pub(super) fn has_other_origin(&self, origin: u32) -> bool {
        self.origin != 0 && self.origin != origin
    }

    pub(super) fn starts(&self, first: GroupId, groups: usize) -> Result<Vec<Start>> {
        match (self.first, self.revisions.len()) == (first.0 as u32, groups) {
            true => Ok(self.revisions.iter().copied().map(Start::After).collect()),
            false => Err(foreign_cursor()),
        }
    }
}

pub(super) fn foreign_cursor() -> Error {
    let message = "this is not a cursor of these events; pass one that came from the same group, \
                   family or key of this cluster";
    Error::new(Code::ForeignToken, message)
}

/// Sends a query. Returns its answer, and the place in the events of the state that gave it.
pub(crate) async fn with_cursor<R, K>(query: Call<R, K>) -> Result<(Answer, Cursor)> {
    let answer = query
        .wrapped::<(), Reads>(|it| EffectQuery::WithCursor(it).to_request())
        .encoded_answer()
        .await?;
    let (origin, revision, reply) = decode(&answer.reply)?;
    let cursor =
        Cursor::new(answer.token.ok_or_else(Error::without_token)?.group(), origin, vec![revision]);
    Ok((Answer { reply, ..answer }, cursor))
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}{:08x}", self.origin, self.first)?;
        self.revisions.iter().try_for_each(|revision| write!(f, ".{revision}"))
    }
}

impl FromStr for Cursor {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let (first, revisions) = text.trim().split_once('.').ok_or_else(foreign_cursor)?;
        match (u64::from_str_radix(first, 16), revisions.split('.').map(str::parse).collect()) {
            (Ok(first), Ok(revisions)) => {
                Ok(Self::new(GroupId(first), (first >> 32) as u32, revisions))
            }
            _ => Err(foreign_cursor()),
        }
    }
}

impl TryFrom<String> for Cursor {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<Cursor> for String {
    fn from(cursor: Cursor) -> Self {
        cursor.to_string()
    }
}

impl crate::schema::deterministic::Deterministic for Cursor {}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: each cursor is read back from its text, and a damaged text is refused.
    #[test]
    fn text_is_read_back() {
        let mut random = consensus_core::sim::Random::new(1, 1);
        for _ in 0..1_000 {
            let cursor = Cursor::new(
                GroupId(random.any()),
                random.any() as u32,
                (0..=random.below(5)).map(|_| random.any() >> random.below(64)).collect(),
            );
            let mut text = cursor.to_string();
            assert_eq!(text.parse(), Ok(cursor));
            text.insert_str(
                random.below(text.len() as u64) as usize,
                random.pick(&["-", "é", "..", "x"]).unwrap(),
            );
            assert_eq!(text.parse::<Cursor>(), Err(foreign_cursor()));
        }
    }
}
