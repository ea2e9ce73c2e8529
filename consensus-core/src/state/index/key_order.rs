//! The index by which a family with integer keys is scanned. Keys are stored as texts, in whose
//! order 10 comes before 2.

use std::str::FromStr;

use super::{Definition, Values, encode};

/// The index of the keys themselves. No method can have its name.
pub const KEY_ORDER: Definition = Definition::plain("#key");

/// The place of a key. A text that is no number as `to_string` writes it comes after all numbers.
#[derive(serde::Serialize)]
enum Place<'a> {
    Negative(i128),
    Natural(u128),
    Text(&'a str),
}

impl<'a> Place<'a> {
    fn of(key: &'a str) -> Self {
        let number = exactly(key).map(Self::Natural).or_else(|| exactly(key).map(Self::Negative));
        number.unwrap_or(Self::Text(key))
    }
}

/// Parses a key, unless it would be written in another way.
pub fn exactly<K: FromStr + ToString>(text: &str) -> Option<K> {
    text.parse().ok().filter(|key: &K| key.to_string() == text)
}

/// Returns the value that a key has in [`KEY_ORDER`].
pub fn place_of_key(key: &str) -> String {
    encode(&Place::of(key)).expect("numbers and texts have an order")
}

impl Values {
    /// Adds the place of a key, if `index` is [`KEY_ORDER`].
    pub fn add_place(&mut self, key: &str, index: &str) {
        if index == KEY_ORDER.name {
            self.add(&Place::of(key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: numbers sort by value, and other texts after them.
    #[test]
    fn keys_sort_by_value() {
        let largest = u128::MAX.to_string();
        let keys = ["-10", "-2", "0", "2", "10", "100", &largest, "+7", "-0", "007", "seven"];
        assert!(keys.map(place_of_key).is_sorted_by(|first, second| first < second));
    }
}
