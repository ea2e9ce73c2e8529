//! A counter that every replica can change.

use serde::{Deserialize, Serialize};

use super::{
    counting,
    field::{FieldError, FieldReader, FieldWriter, Mergeable, Origin},
};
use crate::state::state_machine::Cx;

/// A number to which all replicas can add. Concurrent additions all count.
///
/// It has no limits: a check such as "never below zero" only sees this replica's value. It wraps at
/// the limits of `i64`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Counter {
    value: i64,
    #[serde(skip)]
    changes: Changes,
}

#[derive(Clone, Debug, Default)]
struct Changes {
    origin: Origin,
    is_reset: bool,
    added: i64,
}

impl Counter {
    /// Returns the sum of all additions that this replica has.
    pub fn value(&self) -> i64 {
        self.value
    }

    /// Adds `by`, which may be negative. Returns the new value on this replica.
    pub fn add(&mut self, cx: &mut Cx, by: i64) -> i64 {
        let _ = cx;
        self.changes.added = self.changes.added.wrapping_add(by);
        self.value = self.value.wrapping_add(by);
        self.value
    }

    /// Removes the additions that this replica has. Concurrent ones still count.
    pub fn reset(&mut self, cx: &mut Cx) {
        cx.note_removal();
        self.value = 0;
        self.changes.added = 0;
        self.changes.is_reset = true;
    }
}

impl PartialEq for Counter {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl Eq for Counter {}

impl Mergeable for Counter {
    const MERGE_KIND: &'static str = "Counter";

    fn load(field: &FieldReader<'_>) -> Result<Self, FieldError> {
        let changes = Changes { origin: field.origin(), ..Changes::default() };
        Ok(Self { value: counting::value(field.record, &field.path), changes })
    }

    fn store(&self, field: &mut FieldWriter<'_>) -> Result<(), FieldError> {
        let Changes { origin, is_reset, added } = self.changes;
        field.check(origin, "`reset(cx)` and `add(cx, by)`")?;
        if is_reset {
            let edit = &mut *field.edit;
            counting::reset(&mut edit.record, &field.path.clone().into(), &mut edit.last);
        }
        if added != 0 {
            field.add(added);
        }
        Ok(())
    }
}
