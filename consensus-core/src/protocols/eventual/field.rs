//! The traits of fields that can be merged, and how such a field is read from and written to its
//! record.

use std::{any::type_name, fmt::Display};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    counting,
    counting::Repeat,
    field_types::{ANY_KEY, Survey},
    record::{Item, Record},
};
use crate::{
    base::{
        clocks::HybridTime,
        codec::to_compact,
        msgpack::{COMMAND_DEPTH_MAX, first_value, is_deeper, read_value, write_command},
    },
    state::dot::Dot,
};

/// A type with its own rule for concurrent changes.
///
/// The rule must be commutative, associative and idempotent; `#[derive(Replicated)]` generates a
/// test of that. A command may only change the value to one that includes the old one: merging the
/// old value into the new one must change nothing.
///
/// ```
/// # use consensus_core::eventual::Merge;
/// #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
/// struct HighScore(u32);
///
/// impl Merge for HighScore {
///     fn merge(&mut self, other: &Self) {
///         self.0 = self.0.max(other.0);
///     }
/// }
/// ```
pub trait Merge {
    /// Adds to this value what `other` has.
    fn merge(&mut self, other: &Self);
}

/// A type that can be a field of a state under `protocol = eventual`: one of the built-in types, a
/// type with [`Merge`], or a struct of such fields with `#[derive(Mergeable)]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be merged, which `protocol = eventual` needs of every field",
    label = "two nodes could change this at the same time",
    note = "use `Counter` for a number that counts, `LastWrite<{Self}>` to keep the last write, \
    `Versions<{Self}>` to keep all concurrent ones, `AddWinsSet` or `AddWinsMap`, all in \
    `consensus_actors::eventual`",
    note = "or write your own rule with `impl Merge`, or derive `Mergeable` for a struct of such \
    fields"
)]
pub trait Mergeable: Default {
    /// How the value is stored. Nodes keep this text on their disks, so it must not change.
    #[doc(hidden)]
    const MERGE_KIND: &'static str = "struct";

    /// Builds the value from its record.
    #[doc(hidden)]
    fn load(field: &FieldReader<'_>) -> Result<Self, FieldError>;

    /// Writes the changes of a command to the record.
    #[doc(hidden)]
    fn store(&self, field: &mut FieldWriter<'_>) -> Result<(), FieldError>;

    /// Passes each type with a rule of its own to `check`.
    #[doc(hidden)]
    fn check_laws(check: &mut impl LawCheck) {
        let _ = check;
    }
}

/// Tests the rules of types with [`Merge`].
#[doc(hidden)]
pub trait LawCheck {
    /// Tests the rule of `T`.
    fn check<T: Merge + Clone + Serialize + DeserializeOwned>(&mut self);
}

/// The reason why a field cannot be read or written.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    /// The names that lead to the field, innermost first.
    names: Vec<&'static str>,
    problem: Problem,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Problem {
    /// The command replaced the field. Has the methods to use instead.
    Replaced(&'static str),
    Unreadable(String),
    Invalid(String),
}

impl FieldError {
    fn new(problem: Problem) -> Self {
        Self { names: Vec::new(), problem }
    }

    pub(super) fn invalid(reason: impl Display) -> Self {
        Self::new(Problem::Invalid(reason.to_string()))
    }

    fn within(mut self, name: &'static str) -> Self {
        self.names.push(name);
        self
    }
}

impl From<FieldError> for super::Failure {
    fn from(FieldError { mut names, problem }: FieldError) -> Self {
        names.reverse();
        let field = names.join(".");
        match problem {
            Problem::Replaced(methods) => Self::Replaced { field, advice: methods.to_owned() },
            Problem::Unreadable(reason) => Self::Unreadable { field, reason },
            Problem::Invalid(reason) => Self::Invalid(format!("`{field}` {reason}")),
        }
    }
}

/// The place in a record that a field was read from. A value that a command has made has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Origin(Option<u64>);

impl Origin {
    fn of(path: &[u8]) -> Self {
        Self(Some(twox_hash::XxHash3_64::oneshot(path)))
    }
}

/// The part of a record under one path.
#[doc(hidden)]
#[derive(Debug)]
pub struct FieldReader<'a> {
    pub(super) record: &'a Record,
    pub(super) path: Vec<u8>,
    /// Set if a state is read only to list its fields.
    pub(super) survey: Option<&'a Survey>,
}

impl<'a> FieldReader<'a> {
    /// Reads the field of a struct.
    pub fn field<T: Mergeable>(&self, name: &'static str) -> Result<T, FieldError> {
        let child = self.child(&to_compact(name));
        if let Some(survey) = self.survey {
            survey.add(&child.path, T::MERGE_KIND, type_name::<T>());
        }
        T::load(&child).map_err(|error| error.within(name))
    }

    /// Lets a survey see the values of a map, although that has no entries.
    pub(super) fn survey_values<V: Mergeable>(&self) -> Result<(), FieldError> {
        if self.survey.is_some() && Survey::enters_map(&self.path) {
            self.field::<V>(ANY_KEY)?;
        }
        Ok(())
    }

    pub(super) fn child(&self, segment: &[u8]) -> Self {
        Self { path: [&self.path, segment].concat(), ..*self }
    }

    pub(super) fn origin(&self) -> Origin {
        Origin::of(&self.path)
    }

    pub(super) fn items(&self) -> impl Iterator<Item = (Dot, &'a Item)> {
        self.record.at(&self.path)
    }

    /// Returns the segments that follow this path and have data under them.
    pub(super) fn segments(&self) -> Vec<&'a [u8]> {
        let live = self.record.under(&self.path).filter(|(.., item)| item.is_live());
        let rests = live.filter_map(|(path, ..)| path.get(self.path.len()..));
        let mut segments: Vec<_> = rests.filter_map(first_value).collect();
        segments.dedup();
        segments
    }
}

/// The changes of one command to a record.
#[derive(Debug)]
pub(super) struct Edit {
    pub(super) record: Record,
    /// The writer's last dot.
    pub(super) last: Dot,
    pub(super) time: HybridTime,
    /// A hash of the command's idempotency key, if it has one.
    pub(super) tag: Option<u128>,
    /// The command's additions, if it has an idempotency key and adds to runs nevertheless.
    pub(super) in_runs: Option<Vec<(Bytes, Repeat)>>,
}

/// Changes the part of a record under one path.
#[doc(hidden)]
#[derive(Debug)]
pub struct FieldWriter<'a> {
    pub(super) edit: &'a mut Edit,
    pub(super) path: Vec<u8>,
    /// Whether the command has created the value, as a new entry of a map.
    pub(super) is_new: bool,
}

impl FieldWriter<'_> {
    /// Writes the field of a struct.
    pub fn field<T: Mergeable>(&mut self, name: &'static str, value: &T) -> Result<(), FieldError> {
        value.store(&mut self.child(&to_compact(name))).map_err(|error| error.within(name))
    }

    pub(super) fn child(&mut self, segment: &[u8]) -> FieldWriter<'_> {
        FieldWriter { edit: self.edit, path: [&self.path, segment].concat(), is_new: self.is_new }
    }

    pub(super) fn reader(&self) -> FieldReader<'_> {
        FieldReader { record: &self.edit.record, path: self.path.clone(), survey: None }
    }

    /// Checks that a value is the one that was read from this path.
    pub(super) fn check(&self, origin: Origin, methods: &'static str) -> Result<(), FieldError> {
        let expected = if self.is_new { Origin(None) } else { Origin::of(&self.path) };
        if origin == expected { Ok(()) } else { Err(FieldError::new(Problem::Replaced(methods))) }
    }

    /// Removes all that the record has under this path.
    pub(super) fn remove(&mut self) {
        self.edit.record.remove_under(&self.path, &mut self.edit.last);
    }

    /// Removes the children whose segments are values for which `is_removed` returns true.
    pub(super) fn remove_children<K: DeserializeOwned>(
        &mut self,
        is_removed: impl Fn(&K) -> bool,
    ) -> Result<(), FieldError> {
        let segments: Vec<Vec<u8>> = self.reader().segments().into_iter().map(Vec::from).collect();
        for segment in segments {
            if is_removed(&decode(&segment)?) {
                self.child(&segment).remove();
            }
        }
        Ok(())
    }

    /// Replaces the items at this path. It keeps those of its children, and those of a counter.
    pub(super) fn replace(&mut self, item: Item) {
        let path = Bytes::from(self.path.clone());
        let Edit { record, last, .. } = &mut *self.edit;
        let is_alike =
            |other: &Item| std::mem::discriminant(other) == std::mem::discriminant(&item);
        let old = record.at(&path).filter(|(_, other)| is_alike(other)).map(|(dot, _)| dot);
        for dot in old.collect::<Vec<_>>() {
            record.items.remove(&(path.clone(), dot));
        }
        record.insert(path, last.advance(), item);
    }

    pub(super) fn add(&mut self, by: i64) {
        let path = Bytes::from(self.path.clone());
        let Edit { record, last, tag, in_runs, .. } = &mut *self.edit;
        match (*tag, in_runs) {
            (Some(tag), _) if counting::has_keyed(record, &path, tag) => {}
            (Some(tag), None) => counting::add_keyed(record, path, by, tag, last),
            (Some(_), Some(all)) => all.push((path.clone(), counting::add(record, path, by, last))),
            (None, _) => _ = counting::add(record, path, by, last),
        }
    }
}

pub(super) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, FieldError> {
    let mut bytes = Vec::new();
    write_command(&mut bytes, value)
        .map_err(|error| FieldError::invalid(format_args!("cannot be stored: {error}")))?;
    Ok(bytes.into())
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, FieldError> {
    let unreadable =
        |reason: &dyn Display| FieldError::new(Problem::Unreadable(reason.to_string()));
    if is_deeper(bytes, COMMAND_DEPTH_MAX) {
        return Err(unreadable(&"it is nested too deeply"));
    }
    read_value(bytes).map_err(|error| unreadable(&error))
}

/// Merges the concurrent values of a type with its own rule. Returns `None` if there are none.
fn merged<T: Merge + DeserializeOwned>(field: &FieldReader<'_>) -> Result<Option<T>, FieldError> {
    let mut all: Option<T> = None;
    for value in field.items().filter_map(|(_, item)| item.value()) {
        let value = decode(value)?;
        match &mut all {
            Some(all) => all.merge(&value),
            None => all = Some(value),
        }
    }
    Ok(all)
}

#[diagnostic::do_not_recommend]
impl<T: Merge + Clone + Default + Serialize + DeserializeOwned> Mergeable for T {
    const MERGE_KIND: &'static str = "impl Merge";

    fn load(field: &FieldReader<'_>) -> Result<Self, FieldError> {
        merged(field).map(Option::unwrap_or_default)
    }

    fn store(&self, field: &mut FieldWriter<'_>) -> Result<(), FieldError> {
        let new = encode(self)?;
        let old = merged::<T>(&field.reader())?;
        if new == old.as_ref().map_or_else(|| encode(&T::default()), encode)? {
            return Ok(());
        }
        if let Some(old) = old {
            let mut both = self.clone();
            both.merge(&old);
            if encode(&both)? != new {
                return Err(FieldError::new(Problem::Replaced("`merge(&new_value)`")));
            }
        }
        field.replace(Item::Value(new));
        Ok(())
    }

    fn check_laws(check: &mut impl LawCheck) {
        check.check::<T>();
    }
}
