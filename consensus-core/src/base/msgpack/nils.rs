//! `Some` around a value that is written as nil. Such an encoding looks like `None`.

use super::error::{EncodeError, Reason};

/// How to handle a `Some` around a value that is written as nil.
#[derive(Debug, Default)]
pub enum Nils {
    /// It is refused.
    #[default]
    Refused,
    /// It is written.
    Ignored,
    /// It is written, and its place is recorded.
    Noted(Places),
    /// It must be at a place that was recorded. There must be no other, and none may be missing.
    Expected {
        /// The recorded places.
        of: Places,
        /// The number of nils so far.
        seen: u64,
        /// The number of places so far.
        next: usize,
    },
}

/// The places of the nils that stand for a `Some`.
#[derive(Clone, Debug, Default)]
pub struct Places {
    /// How many nils there are.
    nils: u64,
    /// The numbers of the nils that stand for a `Some`, each with the reason why it is a problem.
    some: Vec<(u64, fn() -> Reason)>,
}

impl Nils {
    /// Returns the value that makes `encode` record the places.
    pub(crate) fn noted() -> Self {
        Self::Noted(Places::default())
    }

    /// Returns the recorded places.
    pub(super) fn places(&self) -> Places {
        match self {
            Self::Noted(places) => places.clone(),
            Self::Refused | Self::Ignored | Self::Expected { .. } => Places::default(),
        }
    }

    /// Returns the error for the first recorded place, if there is one.
    pub(crate) fn first_error(&self) -> Option<EncodeError> {
        self.places().some.first().map(|(_, reason)| EncodeError::new(reason()))
    }

    /// Handles a nil. If it `is_some`, it stands for a `Some`, and `reason` returns why that is a
    /// problem.
    #[inline]
    pub(super) fn on_nil(
        &mut self,
        is_some: bool,
        reason: fn() -> Reason,
    ) -> Result<(), EncodeError> {
        match self {
            Self::Refused if is_some => Err(EncodeError::new(reason())),
            Self::Refused | Self::Ignored => Ok(()),
            Self::Noted(places) => {
                if is_some {
                    places.some.push((places.nils, reason));
                }
                places.nils += 1;
                Ok(())
            }
            Self::Expected { of, seen, next } => {
                let former = of.some.get(*next).filter(|(nil, _)| *nil == *seen);
                *next += usize::from(former.is_some());
                *seen += 1;
                match (former, is_some) {
                    (Some((_, reason)), false) => Err(EncodeError::new(reason())),
                    (None, true) => Err(EncodeError::new(Reason::None)),
                    (Some(_), true) | (None, false) => Ok(()),
                }
            }
        }
    }
}

impl Places {
    /// Returns how many nils stand for a `Some`.
    pub(super) fn count(&self) -> usize {
        self.some.len()
    }
}
