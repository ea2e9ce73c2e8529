//! A place in the events of a group or a family, and its text form.

use std::{fmt, str::FromStr, sync::Arc};

use consensus_core::{
    GroupId,
    effects::EffectQuery,
    replica::with_key_of,
    spans::{Span, SpanMap},
};
use serde::{Deserialize, Serialize};

use super::short_places::{self, ShortPlaces};
use crate::{
    base::error::{Code, Error, Result},
    group::calls::{
        call::{Answer, Call, Reads},
        encoding::decode,
        pending_call::CallSink,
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
    pub(super) places: Places,
}

/// The last revision that was read of each group, or of each span of a root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Places {
    /// The bounds between spans are spelled out. All releases read this form.
    Long(Vec<SpanMap<u64>>),
    Short(Vec<ShortPlaces>),
}

impl Places {
    fn root_count(&self) -> usize {
        match self {
            Self::Long(roots) => roots.len(),
            Self::Short(roots) => roots.len(),
        }
    }

    /// Returns whether some root has several spans.
    pub(super) fn has_bounds(&self) -> bool {
        match self {
            Self::Long(roots) => roots.iter().any(|root| root.only().is_none()),
            Self::Short(roots) => roots.iter().any(ShortPlaces::has_bounds),
        }
    }

    /// Returns the last revision that was read of each span of the root with this number, so that a
    /// stream can resume there. The short form has only hashes of the bounds between spans, so it
    /// must look the bounds up in the routes and regions of `root`.
    pub(super) async fn of_root(
        &self,
        number: usize,
        root: &Arc<dyn CallSink>,
    ) -> Result<SpanMap<u64>> {
        match self {
            Self::Long(roots) => Ok(roots[number].clone()),
            Self::Short(roots) => roots[number].expand(root).await,
        }
    }
}

impl Cursor {
    pub(super) fn new(first: GroupId, origin: u32, places: Places) -> Self {
        Self { first: first.0 as u32, origin, places }
    }

    /// Returns the revision, if this is the cursor of a query to a key of this group.
    pub(crate) fn revision_for(&self, group: &Arc<dyn CallSink>, key: &str) -> Option<u64> {
        let Places::Long(roots) = &self.places else { return None };
        let fits = self.fits(std::slice::from_ref(group), Some(key.as_bytes()));
        roots.first()?.only().copied().filter(|_| fits)
    }

    /// Returns whether the cursor is known to come from another cluster than `origin`.
    pub(crate) fn has_other_origin(&self, origin: u32) -> bool {
        self.origin != 0 && self.origin != origin
    }

    /// Returns whether this is a cursor of these groups, or of a key in them. A stream refuses any
    /// other cursor, because its revisions would make the stream skip or repeat events.
    pub(super) fn fits(&self, groups: &[Arc<dyn CallSink>], key: Option<&[u8]>) -> bool {
        let first = GroupId::named(groups[0].name());
        let has_id = |id: GroupId| id.0 as u32 == self.first;
        // The stream of a key also takes a cursor with the id of its group. See `stream_id`.
        let is_same_stream = key.is_some_and(|key| has_id(key_id(first, key))) || has_id(first);
        if !is_same_stream || self.places.root_count() != groups.len() {
            return false;
        }
        // Only a stream of all keys of a sharded family can have several spans in one root.
        let may_have_bounds = key.is_none() && groups[0].router().is_some();
        may_have_bounds || !self.places.has_bounds()
    }
}

/// Returns the id in the cursors of a stream. Regions count on their own, so after a split the cursor
/// of one key says nothing about other keys.
pub(super) fn stream_id(first: &dyn CallSink, key: Option<&[u8]>) -> GroupId {
    let group = GroupId::named(first.name());
    let Some(key) = key else { return group };
    let is_split = first.router().is_some_and(|router| router.is_split());
    if is_split { key_id(group, key) } else { group }
}

fn key_id(root: GroupId, key: &[u8]) -> GroupId {
    GroupId(twox_hash::XxHash3_64::oneshot_with_seed(root.0, key))
}

pub(super) fn foreign_cursor() -> Error {
    let message = "this is not a cursor of these events; pass one that came from the same group, \
                   family or key of this cluster";
    Error::new(Code::ForeignToken, message)
}

/// Sends a query. Returns its answer, and the place in the events of the state that gave it. A
/// stream that begins at this cursor has exactly the events that the answer does not reflect yet.
pub(crate) async fn with_cursor<R, K>(query: Call<R, K>) -> Result<(Answer, Cursor)> {
    // The replica answers the wrapped query and reads its revision from the same state.
    let query = query.wrapped::<(), Reads>(|inner| EffectQuery::WithCursor(inner).to_request());
    let (sink, operation) = query.target();
    let router = sink.router();
    let routed_key = if router.is_some() { with_key_of(operation, <[u8]>::to_vec) } else { None };
    let answer = query.encoded_answer().await?;
    let (origin, revision, reply) = decode(&answer.reply)?;
    let group = answer.token.ok_or_else(Error::without_token)?.group();
    // The token names the region that has answered, but a cursor is named after the root.
    let first = match (router, routed_key) {
        (Some(router), Some(key)) => stream_id(&*router, Some(&key)),
        _ => group,
    };
    let cursor = Cursor::new(first, origin, Places::Long(vec![SpanMap::new(revision)]));
    Ok((Answer { reply, ..answer }, cursor))
}

impl fmt::Display for Cursor {
    /// Writes the text that a subscriber stores to resume its stream. The two ids come first. The
    /// long form then has `.REVISION` for each root, and `~POSITION-REVISION` for each further span
    /// of it. The short form follows a `_`, and has hashes in place of positions, which can be as
    /// long as keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}{:08x}", self.origin, self.first)?;
        let roots = match &self.places {
            Places::Long(roots) => roots,
            Places::Short(roots) => return write!(f, "_{}", short_places::to_text(roots)),
        };
        for (span, revision) in roots.iter().flat_map(SpanMap::parts) {
            let begins_root = span.start.is_empty();
            if begins_root {
                write!(f, ".{revision}")?;
            } else {
                f.write_str("~")?;
                // A position may contain any character, even a separator of this text.
                for byte in span.start.bytes() {
                    write!(f, "{byte:02x}")?;
                }
                write!(f, "-{revision}")?;
            }
        }
        Ok(())
    }
}

/// Reads one root of a long cursor: the last revision that was read of each of its spans. The text
/// is `REVISION`, and `~POSITION-REVISION` for each further span, with its start in hexadecimal.
/// Returns `None` if the text is malformed or the positions do not ascend.
fn parse_revisions(text: &str) -> Option<SpanMap<u64>> {
    let mut pieces = text.split('~');
    let first_revision = pieces.next()?.parse().ok()?;
    let mut revisions = SpanMap::new(first_revision);
    // Each revision holds from its position to the end, until the next piece overwrites a part.
    let mut rest = Span::default();
    for piece in pieces {
        let (digits, revision) = piece.split_once('-')?;
        let position = parse_position(digits)?;
        if position <= rest.start {
            return None;
        }
        rest.start = position;
        revisions.set(&rest, revision.parse().ok()?);
    }
    Some(revisions)
}

/// Reads a position that has two hexadecimal digits for each byte.
fn parse_position(digits: &str) -> Option<String> {
    let mut bytes = Vec::new();
    for offset in (0..digits.len()).step_by(2) {
        let pair = digits.get(offset..offset + 2)?;
        bytes.push(u8::from_str_radix(pair, 16).ok()?);
    }
    String::from_utf8(bytes).ok()
}

impl FromStr for Cursor {
    type Err = Error;

    /// Reads what `Display` writes. The ids of the origin and of the first group have eight
    /// hexadecimal digits each. Then comes `.REVISIONS` for each root, or `_` and the short form,
    /// in which hashes stand for the bounds between spans.
    fn from_str(text: &str) -> Result<Self> {
        let text = text.trim();
        let (ids, places) = match text.split_once('.') {
            Some((ids, long)) => {
                let roots: Option<_> = long.split('.').map(parse_revisions).collect();
                (ids, roots.map(Places::Long))
            }
            None => {
                let (ids, short) = text.split_once('_').ok_or_else(foreign_cursor)?;
                (ids, short_places::from_text(short).map(Places::Short))
            }
        };
        let ids = u64::from_str_radix(ids, 16).map_err(|_| foreign_cursor())?;
        let places = places.ok_or_else(foreign_cursor)?;
        Ok(Self { origin: (ids >> 32) as u32, first: ids as u32, places })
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
    use consensus_core::sim::Random;

    use super::*;

    fn random_revisions(random: &mut Random) -> SpanMap<u64> {
        let mut revisions = SpanMap::new(random.any() >> random.below(64));
        for _ in 0..random.below(3) {
            let position = *random.pick(&["8", "a.~-", "é\n"]).unwrap();
            revisions.set(&Span::at(position.into()), random.any());
        }
        revisions
    }

    // Goal: each cursor is read back from its text, and a damaged text is refused.
    #[test]
    fn text_is_read_back() {
        let mut random = Random::new(1, 1);
        for _ in 0..1_000 {
            let first = GroupId(random.any());
            let origin = random.any() as u32;
            let roots = (0..=random.below(5)).map(|_| random_revisions(&mut random)).collect();
            let cursor = Cursor::new(first, origin, Places::Long(roots));
            let mut text = cursor.to_string();
            assert_eq!(text.parse(), Ok(cursor));
            text.insert_str(
                random.below(text.len() as u64) as usize,
                random.pick(&["-", "é", "..", "x", "~"]).unwrap(),
            );
            assert_eq!(text.parse::<Cursor>(), Err(foreign_cursor()));
        }
    }
}
