//! The values of consecutive slots.

use std::{fmt, ops::Deref, sync::Arc};

use super::message::Value;

/// The values of consecutive slots. Clones share memory.
///
/// A single value is stored inline, without an allocation: its command is shared anyway. Batches
/// have a single value when a client sends one command at a time.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Values(Storage);

#[derive(Clone, PartialEq, Eq, Hash)]
enum Storage {
    One(Value),
    /// Never exactly one, so that equal values are stored alike.
    Many(Arc<[Value]>),
}

impl Deref for Values {
    type Target = [Value];

    fn deref(&self) -> &[Value] {
        match &self.0 {
            Storage::One(value) => std::slice::from_ref(value),
            Storage::Many(values) => values,
        }
    }
}

impl From<Value> for Values {
    fn from(value: Value) -> Self {
        Self(Storage::One(value))
    }
}

impl From<Vec<Value>> for Values {
    fn from(mut values: Vec<Value>) -> Self {
        match values.pop() {
            Some(value) if values.is_empty() => value.into(),
            last => {
                values.extend(last);
                Self(Storage::Many(values.into()))
            }
        }
    }
}

impl From<&[Value]> for Values {
    fn from(values: &[Value]) -> Self {
        match values {
            [value] => value.clone().into(),
            _ => Self(Storage::Many(values.into())),
        }
    }
}

impl FromIterator<Value> for Values {
    fn from_iter<I: IntoIterator<Item = Value>>(values: I) -> Self {
        values.into_iter().collect::<Vec<_>>().into()
    }
}

impl fmt::Debug for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: values equal the list that they were made from, whether it has one value or several,
    // and whichever constructor was used.
    #[test]
    fn values_equal_their_source() {
        let command = |text: &'static str| Value::Command(text.into());
        for made_of in [vec![], vec![command("a")], vec![command("a"), Value::NoOp, command("b")]] {
            let values = Values::from(made_of.clone());
            assert_eq!(*values, *made_of);
            assert_eq!(values, Values::from(made_of.as_slice()));
            assert_eq!(values, made_of.iter().cloned().collect());
            assert_eq!(values.clone(), values);
        }
        assert_eq!(Values::from(Value::NoOp), vec![Value::NoOp].into());
        assert_ne!(Values::from(Value::NoOp), vec![Value::NoOp; 2].into());
    }
}
