//! The parts of a state, which commands use and transactions lock, and their keys.

use std::{collections::BTreeSet, fmt};

use smol_str::{SmolStr, ToSmolStr};

/// A part of a state machine's state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(SmolStr);

impl Key {
    /// Creates the key of a part. Parts with the same name count as one part, which is always safe.
    pub fn new(name: impl fmt::Display) -> Self {
        Self(name.to_smolstr())
    }

    /// Does what [`Self::new`] does, without the cost of formatting.
    pub(crate) fn of_text(name: &str) -> Self {
        Self(SmolStr::new(name))
    }

    pub(crate) fn into_text(self) -> String {
        self.0.into()
    }

    /// Returns the name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::borrow::Borrow<str> for Key {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The parts of a state that a command or a transaction uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parts {
    /// All of it.
    All,
    /// The parts with these keys.
    Keys(BTreeSet<Key>),
}

impl Parts {
    /// Returns the part with this key, or the whole state.
    pub fn of_key(key: Option<Key>) -> Self {
        let Some(key) = key else { return Self::All };
        let mut keys = BTreeSet::new();
        keys.insert(key);
        Self::Keys(keys)
    }

    /// Returns the part that is the state with this key in a family.
    pub(crate) fn of_state(key: &str) -> Self {
        Self::of_key(Some(Key::of_text(key)))
    }

    /// Returns whether several transactions can each lock some of these parts.
    pub(crate) fn are_several(&self) -> bool {
        match self {
            Self::All => true,
            Self::Keys(keys) => keys.len() > 1,
        }
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Keys(own), Self::Keys(others)) => !own.is_disjoint(others),
            (Self::All, _) | (_, Self::All) => true,
        }
    }
}
