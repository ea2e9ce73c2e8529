//! A value of which the last write counts.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    field::{FieldError, FieldReader, FieldWriter, Mergeable, Origin, decode, encode},
    record::Item,
};
use crate::state::state_machine::Cx;

/// A value that all replicas can set. A write replaces the values that its replica has seen,
/// whatever the clocks say. Of concurrent writes, the one with the later hybrid time counts, and
/// the others are lost. Use [`Versions`](super::Versions) to keep them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LastWrite<T> {
    value: Option<T>,
    #[serde(skip)]
    origin: Origin,
    #[serde(skip)]
    is_written: bool,
}

impl<T> LastWrite<T> {
    /// Returns the value, unless it was never set, or was cleared.
    pub fn get(&self) -> Option<&T> {
        self.value.as_ref()
    }

    /// Sets the value.
    pub fn set(&mut self, cx: &mut Cx, value: T) {
        self.value = Some(value);
        self.is_written = cx.is_eventual();
    }

    /// Removes the values that this replica has seen. A concurrent write survives.
    pub fn clear(&mut self, cx: &mut Cx) {
        self.value = None;
        self.is_written = cx.is_eventual();
    }
}

impl<T> Default for LastWrite<T> {
    fn default() -> Self {
        Self { value: None, origin: Origin::default(), is_written: false }
    }
}

impl<T: PartialEq> PartialEq for LastWrite<T> {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl<T: Eq> Eq for LastWrite<T> {}

impl<T: Serialize + DeserializeOwned> Mergeable for LastWrite<T> {
    const MERGE_KIND: &'static str = "LastWrite";

    fn load(field: &FieldReader<'_>) -> Result<Self, FieldError> {
        // The dot decides between equal times, in the same way on every replica (EVC-P03).
        let values = field.items().filter_map(|(dot, item)| Some((dot, item.timed()?)));
        let last = values.max_by_key(|(dot, (time, _))| (*time, *dot));
        let value = last.map(|(_, (_, value))| decode(value)).transpose()?;
        Ok(Self { value, origin: field.origin(), is_written: false })
    }

    fn store(&self, field: &mut FieldWriter<'_>) -> Result<(), FieldError> {
        field.check(self.origin, "`set(cx, value)` and `clear(cx)`")?;
        match &self.value {
            Some(_) | None if !self.is_written => {}
            Some(value) => field.replace(Item::Timed(field.edit.time, encode(value)?)),
            None => field.remove(),
        }
        Ok(())
    }
}
