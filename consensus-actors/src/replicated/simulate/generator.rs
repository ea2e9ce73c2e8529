//! The source of values for closures that generate operations.

use std::ops::{Range, RangeInclusive};

use consensus_core::sim::Random;
use serde::de::DeserializeOwned;

use super::arbitrary;

/// Generates values. The same seed gives the same values.
#[derive(Debug)]
pub struct Generator<'a> {
    random: &'a mut Random,
}

/// A whole number, of any width.
pub trait Whole: Copy + TryInto<i128> + TryFrom<i128> {}

impl<T: Copy + TryInto<i128> + TryFrom<i128>> Whole for T {}

impl<'a> Generator<'a> {
    pub(crate) fn new(random: &'a mut Random) -> Self {
        Self { random }
    }

    /// Generates a whole number of a range, both ends included: `g.in_range(-9..=9)`.
    ///
    /// # Panics
    /// If the range is empty, or has an end that does not fit into an `i128`.
    pub fn in_range<T: Whole>(&mut self, range: RangeInclusive<T>) -> T {
        let wide = |end: T| end.try_into().ok().expect("the range fits into an i128");
        let (low, high): (i128, i128) = (wide(*range.start()), wide(*range.end()));
        assert!(low <= high, "an empty range has no number to draw");
        let width = high.wrapping_sub(low) as u128;
        let drawn = u128::from(self.random.any()) << 64 | u128::from(self.random.any());
        let offset = width.checked_add(1).map_or(drawn, |width| drawn % width);
        let number = low.wrapping_add(offset as i128);
        T::try_from(number).ok().expect("a number between two others of its type fits")
    }

    /// Generates a whole number of a range without its end: `g.range(1..50)`.
    ///
    /// # Panics
    /// As [`in_range`](Self::in_range).
    pub fn range<T: Whole>(&mut self, range: Range<T>) -> T {
        let end: i128 = range.end.try_into().ok().expect("the range fits into an i128");
        let last = end.checked_sub(1).and_then(|last| T::try_from(last).ok());
        self.in_range(range.start..=last.expect("an empty range has no number to draw"))
    }

    /// Returns one of the choices: `g.pick(&["red", "green"])`.
    ///
    /// # Panics
    /// If there are no choices.
    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        assert!(!choices.is_empty(), "an empty list has nothing to pick");
        self.random.pick(choices).expect("it is not empty").clone()
    }

    /// Generates a boolean.
    pub fn bool(&mut self) -> bool {
        self.random.below(2) == 0
    }

    /// Returns true in `percent` of a hundred cases.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.random.below(100) < percent
    }

    /// Generates a text. Most texts are one of a few short ones, so that operations use the same
    /// keys. Now and then a text is an unusual one.
    pub fn string(&mut self) -> String {
        arbitrary::string(self.random)
    }

    /// Generates a value of any type that owns its data, by answering what its `Deserialize` asks
    /// for.
    ///
    /// # Panics
    /// If the type does not say which format it expects, as untagged enums do not.
    pub fn any<T: DeserializeOwned>(&mut self) -> T {
        arbitrary::value(self.random).unwrap_or_else(|refused| panic!("{refused}"))
    }
}
