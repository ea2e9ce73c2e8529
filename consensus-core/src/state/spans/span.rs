//! Positions of keys, intervals of them, and maps from intervals to values.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    contract::process::GroupId,
    state::{any_state::StateType, keyspace::partition_of},
};

/// How a key gets its position, which is a text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Layout {
    /// The position is the key's hash, as 16 hexadecimal digits.
    #[default]
    Hash,
    /// The position is the key.
    Range,
    /// In a keyspace: the position is the hash of the key's partition, so no span divides one.
    Partition,
}

impl Layout {
    /// Returns the layout of a type, unless its family is sharded by range.
    pub fn first_of(state: &StateType) -> Self {
        if state.keyspace.is_some() { Self::Partition } else { Self::Hash }
    }

    /// Returns the hash by which a key is placed.
    #[inline]
    pub fn hash(self, key: &[u8]) -> u64 {
        twox_hash::XxHash3_64::oneshot(if self == Self::Partition {
            partition_of(key)
        } else {
            key
        })
    }

    /// Returns the position of a key.
    pub fn position(self, key: &[u8]) -> String {
        self.with_position(key, |position| String::from_utf8_lossy(position).into_owned())
    }

    /// Returns whether a key lies in a span.
    #[inline]
    pub fn is_in(self, key: &[u8], span: &Span) -> bool {
        self.with_position(key, |position| span.contains(position))
    }

    /// Calls `read` with the position of a key, without allocating it.
    #[inline]
    pub(crate) fn with_position<T>(self, key: &[u8], read: impl FnOnce(&[u8]) -> T) -> T {
        match self {
            Self::Hash | Self::Partition => read(&Self::of_hash(self.hash(key))),
            Self::Range => read(key),
        }
    }

    /// Returns the position for a hash: its hexadecimal digits, the highest first.
    #[inline]
    pub(crate) fn of_hash(hash: u64) -> [u8; 16] {
        let digits: [u8; 16] = std::array::from_fn(|at| (hash >> (60 - 4 * at)) as u8 & 0xf);
        digits.map(|digit| if digit < 10 { b'0' + digit } else { b'a' + (digit - 10) })
    }
}

/// An interval of positions. It is never empty, and by default has all.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Span {
    /// The first position.
    pub start: String,
    /// The first position after it, if there is one.
    pub end: Option<String>,
}

impl Span {
    /// Returns the span of one position.
    pub fn at(position: String) -> Self {
        // No text sorts between a text and the same text followed by a zero byte.
        Self { end: Some(format!("{position}\0")), start: position }
    }

    /// Returns the span of the positions that begin with `prefix`.
    pub fn with_prefix(prefix: &str) -> Self {
        Self { start: prefix.to_owned(), end: crate::state::scan::end_of_prefix(prefix) }
    }

    /// Returns the span of the keys in a range, or `None` if that is empty.
    pub fn of_range(range: &crate::state::scan::KeyRange) -> Option<Self> {
        let bounds = Self { start: range.start.clone(), end: range.end.clone() };
        bounds.and(&Self::with_prefix(&range.prefix))
    }

    /// Returns whether it has all positions.
    pub fn is_all(&self) -> bool {
        self.start.is_empty() && self.end.is_none()
    }

    /// Returns whether it has a position.
    #[inline]
    pub fn contains(&self, position: &[u8]) -> bool {
        self.start.as_bytes() <= position
            && self.end.as_ref().is_none_or(|end| position < end.as_bytes())
    }

    /// Returns whether it ends where another span begins.
    pub(crate) fn is_just_below(&self, upper: &Self) -> bool {
        self.end.as_ref() == Some(&upper.start)
    }

    /// Returns whether it has all positions of another span.
    pub fn covers(&self, other: &Self) -> bool {
        let reaches_as_far = match (&self.end, &other.end) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(end), Some(other_end)) => other_end <= end,
        };
        self.start <= other.start && reaches_as_far
    }

    /// Returns the positions that two spans share.
    pub fn and(&self, other: &Self) -> Option<Self> {
        let start = (&self.start).max(&other.start);
        // The result is open at the end only if both spans are.
        let end = self.end.iter().chain(&other.end).min();
        let overlaps = end.is_none_or(|end| start < end);
        overlaps.then(|| Self { start: start.clone(), end: end.cloned() })
    }

    /// Returns the part below a position.
    pub fn below(&self, position: &str) -> Option<Self> {
        self.and(&Self { start: String::new(), end: Some(position.to_owned()) })
    }

    /// Returns the part from a position on.
    pub fn from(&self, position: &str) -> Option<Self> {
        self.and(&Self { start: position.to_owned(), end: None })
    }

    /// Returns this span together with the one just below it, if there is one.
    #[must_use]
    pub fn joined_to(&self, lower: Option<&Self>) -> Self {
        Self { start: lower.unwrap_or(self).start.clone(), end: self.end.clone() }
    }
}

impl fmt::Display for Span {
    /// Writes `"start".."end"`. An open bound is left out, and a long one is shortened.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_MAX: usize = 48;
        let bound =
            |position: &str| match position.split_at(position.floor_char_boundary(SHOWN_MAX)) {
                ("", _) => String::new(),
                (all, "") => format!("{all:?}"),
                (first, _) => format!("{first:?}…"),
            };
        write!(f, "{}..{}", bound(&self.start), bound(self.end.as_deref().unwrap_or_default()))
    }
}

/// A value for each position. Neighbouring parts have different values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanMap<T> {
    first: T,
    /// The later parts, by their first positions.
    rest: Vec<(String, T)>,
}

impl<T: Clone + PartialEq> SpanMap<T> {
    /// Creates a map with one value.
    pub fn new(first: T) -> Self {
        Self { first, rest: Vec::new() }
    }

    /// Returns the value, if all positions have the same.
    #[inline]
    pub fn only(&self) -> Option<&T> {
        self.rest.is_empty().then_some(&self.first)
    }

    /// Returns the place of the part that has a position: 0 for `first`, and n for `rest[n - 1]`.
    #[inline]
    fn place(&self, position: &[u8]) -> usize {
        self.rest.partition_point(|(start, _)| start.as_bytes() <= position)
    }

    /// Returns the first position and the value of the part at a place.
    #[inline]
    fn part(&self, place: usize) -> (&str, &T) {
        match place.checked_sub(1).and_then(|index| self.rest.get(index)) {
            Some((start, value)) => (start, value),
            None => ("", &self.first),
        }
    }

    /// Returns the span of the part at a place.
    fn span(&self, place: usize) -> Span {
        let (start, _) = self.part(place);
        let end = self.rest.get(place).map(|(next_start, _)| next_start.clone());
        Span { start: start.to_owned(), end }
    }

    /// Returns the value of the part that contains the key's position under `layout`.
    #[inline]
    pub fn of_key(&self, layout: Layout, key: &[u8]) -> &T {
        // With a single part, the key need not be hashed.
        if let Some(value) = self.only() {
            return value;
        }
        let place = layout.with_position(key, |position| self.place(position));
        let (_, value) = self.part(place);
        value
    }

    /// Returns the part that has a key.
    pub fn span_of(&self, layout: Layout, key: &[u8]) -> Span {
        self.span(layout.with_position(key, |position| self.place(position)))
    }

    /// Returns the parts within a span, in order.
    pub fn within(&self, span: &Span) -> impl Iterator<Item = (Span, &T)> + use<'_, T> {
        let span = span.clone();
        let first_place = self.place(span.start.as_bytes());
        (first_place..=self.rest.len()).map_while(move |place| {
            let overlap = self.span(place).and(&span)?;
            let (_, value) = self.part(place);
            Some((overlap, value))
        })
    }

    /// Returns all parts, in order.
    pub fn parts(&self) -> impl Iterator<Item = (Span, &T)> {
        self.within(&Span::default())
    }

    /// Returns the values of all parts.
    pub fn values(&self) -> impl Iterator<Item = &T> {
        [&self.first].into_iter().chain(self.rest.iter().map(|(_, value)| value))
    }

    /// Gives all positions of `span` this value, and leaves the others as they are. Neighbouring
    /// parts that end up with equal values become one part.
    pub fn set(&mut self, span: &Span, value: T) {
        // These are the places of the parts that have the positions just before and after the span.
        let before = self.rest.partition_point(|(start, _)| *start < span.start);
        let after = span.end.as_ref().map_or(self.rest.len(), |end| self.place(end.as_bytes()));

        // A part begins at either end of the span only if the value changes there.
        let (_, value_after) = self.part(after);
        let part_at_end = match &span.end {
            Some(end) if *value_after != value => Some((end.clone(), value_after.clone())),
            Some(_) | None => None,
        };
        if span.start.is_empty() {
            self.first = value.clone();
        }
        let (_, value_before) = self.part(before);
        let part_at_start = (*value_before != value).then(|| (span.start.clone(), value));

        // These two replace all parts that begin within the span or at its end.
        self.rest.splice(before..after.max(before), part_at_start.into_iter().chain(part_at_end));
    }
}

/// The group that has owned a span since a hand-over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The name of the group.
    pub name: String,
    /// The id of the hand-over, or 0.
    pub epoch: u64,
}

impl Owner {
    /// Returns the id of the group.
    pub fn group(&self) -> GroupId {
        GroupId::named(&self.name)
    }
}

/// What a caller knows of the owners within a root. It may be outdated, since each group checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routes {
    /// The layout of the family.
    pub layout: Layout,
    /// The owners.
    pub owners: SpanMap<Owner>,
}

impl Routes {
    /// Returns the routes of a root that was never split.
    pub fn new(layout: Layout, root: &str) -> Self {
        Self { layout, owners: SpanMap::new(Owner { name: root.to_owned(), epoch: 0 }) }
    }

    /// Returns whether [`Self::learn`] would change something.
    pub fn lacks(&self, span: &Span, epoch: u64) -> bool {
        epoch > 0 && self.owners.within(span).any(|(_, known)| known.epoch < epoch)
    }

    /// Records the owner of a span, for those parts whose known owner is from an earlier epoch.
    pub fn learn(&mut self, span: &Span, owner: &Owner) {
        let older = self.owners.within(span).filter(|(_, known)| known.epoch < owner.epoch);
        for part in Vec::from_iter(older.map(|(part, _)| part)) {
            self.owners.set(&part, owner.clone());
        }
    }
}
