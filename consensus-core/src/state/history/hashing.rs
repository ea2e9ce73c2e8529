//! Hashes encoded values so that two releases get the same hash for the same meaning. The order of
//! fields does not count, and neither do the fields that only the later release has.

use twox_hash::XxHash3_64;

use super::AddedField;
use crate::base::msgpack::{REPLY_DEPTH_MAX, first_value};

/// A map with more entries is no struct.
const FIELDS_MAX: u32 = 512;

/// Hashes values in MessagePack.
pub(crate) struct ValueHasher<'a> {
    added: &'a [AddedField],
    /// For each added field that was left out: how many bytes of the input follow its name.
    left_out: Vec<usize>,
}

/// An entry of a map.
pub(crate) struct HashedEntry<'a> {
    /// The key, if it is a text.
    pub(crate) name: Option<&'a str>,
    /// The hash of the key and the value.
    pub(crate) hash: u64,
    bytes_after_name: usize,
}

impl<'a> ValueHasher<'a> {
    pub(crate) fn new(added: &'a [AddedField]) -> Self {
        Self { added, left_out: Vec::new() }
    }

    /// Returns the hash of a value; `None` if it is invalid, or nested too deeply.
    pub(crate) fn hash(&mut self, mut encoded: &[u8]) -> Option<u64> {
        self.take_value(&mut encoded, 0)
    }

    /// Returns the fields of a struct; `None` if the value is no map that could be one.
    pub(crate) fn hash_fields<'e>(
        &mut self,
        mut encoded: &'e [u8],
    ) -> Option<Vec<HashedEntry<'e>>> {
        let count = rmp::decode::read_map_len(&mut encoded).ok()?;
        (count <= FIELDS_MAX).then(|| self.take_fields(&mut encoded, count, 0))?
    }

    /// Returns the last input with the names of the added fields spoiled, so that a decoder gives
    /// them their defaults. `None` if the input has no such field.
    pub(crate) fn without_added(&self, encoded: &[u8]) -> Option<Vec<u8>> {
        let mut spoiled = (!self.left_out.is_empty()).then(|| encoded.to_vec())?;
        for bytes_after_name in &self.left_out {
            *spoiled.get_mut(encoded.len() - bytes_after_name - 1)? = 0;
        }
        Some(spoiled)
    }

    fn take_value(&mut self, input: &mut &[u8], depth: u16) -> Option<u64> {
        if depth > REPLY_DEPTH_MAX {
            return None;
        }
        match input.first()? {
            0x80..=0x8f | 0xde | 0xdf => self.take_map(input, depth),
            0x90..=0x9f | 0xdc | 0xdd => {
                let count = rmp::decode::read_array_len(input).ok()?;
                (0..count)
                    .try_fold(1, |hash, _| Some(mix(hash, self.take_value(input, depth + 1)?)))
            }
            _ => {
                let (scalar, rest) = input.split_at_checked(first_value(input)?.len())?;
                *input = rest;
                Some(XxHash3_64::oneshot(scalar))
            }
        }
    }

    fn take_map(&mut self, input: &mut &[u8], depth: u16) -> Option<u64> {
        let count = rmp::decode::read_map_len(input).ok()?;
        let mut sum: u64 = 0;
        if self.added.is_empty() || count > FIELDS_MAX {
            for _ in 0..count {
                sum = sum.wrapping_add(self.take_entry(input, depth)?.hash);
            }
        } else {
            for field in self.take_fields(input, count, depth)? {
                sum = sum.wrapping_add(field.hash);
            }
        }
        Some(mix(2, sum))
    }

    /// Reads the entries of a map, and leaves out those that are added fields.
    fn take_fields<'e>(
        &mut self,
        input: &mut &'e [u8],
        count: u32,
        depth: u16,
    ) -> Option<Vec<HashedEntry<'e>>> {
        let mut fields: Vec<HashedEntry<'e>> =
            (0..count).map(|_| self.take_entry(input, depth)).collect::<Option<_>>()?;
        let is_struct_of = |added: &&AddedField| {
            let is_sibling = |name: &str| added.siblings.iter().any(|sibling| sibling == name);
            // A map of the user may have the field's name as its only key.
            let has_enough = fields.len() > 1 || added.siblings.len() == 1;
            has_enough && fields.iter().all(|field| field.name.is_some_and(is_sibling))
        };
        let added_names: Vec<&str> =
            self.added.iter().filter(is_struct_of).map(|added| &*added.name).collect();
        let is_added = |field: &mut HashedEntry<'_>| {
            field.name.is_some_and(|name| added_names.contains(&name))
        };
        self.left_out.extend(fields.extract_if(.., is_added).map(|field| field.bytes_after_name));
        Some(fields)
    }

    fn take_entry<'e>(&mut self, input: &mut &'e [u8], depth: u16) -> Option<HashedEntry<'e>> {
        let name = rmp::decode::read_str_from_slice(*input).ok().map(|(name, _)| name);
        let key = self.take_value(input, depth + 1)?;
        let bytes_after_name = input.len();
        let value = self.take_value(input, depth + 1)?;
        Some(HashedEntry { name, hash: mix(key, value), bytes_after_name })
    }
}

/// Combines two hashes. Their order counts.
pub(super) fn mix(first: u64, second: u64) -> u64 {
    XxHash3_64::oneshot_with_seed(first, &second.to_le_bytes())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize)]
    struct Before {
        id: u32,
        points: BTreeMap<&'static str, u8>,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct After {
        #[serde(default)]
        note: u8,
        points: BTreeMap<String, u8>,
        id: u64,
    }

    fn note() -> [AddedField; 1] {
        [AddedField {
            name: "note".into(),
            siblings: ["id", "note", "points"].map(From::from).into(),
        }]
    }

    fn hash(value: &impl Serialize, added: &[AddedField]) -> u64 {
        ValueHasher::new(added).hash(&rmp_serde::to_vec_named(value).unwrap()).unwrap()
    }

    // Goal: a new field, another order and a wider number keep the hash, and other data does not,
    // even under a key that has the new field's name.
    #[test]
    fn only_the_meaning_counts() {
        let before = hash(&[Before { id: 7, points: [("note", 1)].into() }], &[]);
        let after = |id, points| [After { note: 9, points: [("note".into(), points)].into(), id }];
        assert_eq!(hash(&after(7, 1), &note()), before);
        assert_ne!(hash(&after(8, 1), &note()), before);
        assert_ne!(hash(&after(7, 2), &note()), before);
        assert_ne!(hash(&after(7, 1), &[]), before);
        assert_ne!(hash(&[1, 2], &[]), hash(&[2, 1], &[]));
    }

    // Goal: the added fields can be reset, to see whether a command has written to one.
    #[test]
    fn added_fields_are_decoded_as_defaults() {
        let value = |note| vec![After { note, points: [("note".into(), 1)].into(), id: 7 }];
        let encoded = rmp_serde::to_vec_named(&value(9)).unwrap();
        let added = note();
        let mut hasher = ValueHasher::new(&added);
        hasher.hash(&encoded).unwrap();
        let spoiled = hasher.without_added(&encoded).unwrap();
        assert_eq!(rmp_serde::from_slice::<Vec<After>>(&spoiled).unwrap(), value(0));
    }

    // Goal: no input makes the hasher panic. Method: cut and damage an encoding everywhere.
    #[test]
    fn damaged_input_is_refused_or_hashed() {
        let value = vec![After { note: 9, points: [("a".into(), 1)].into(), id: 70_000 }];
        let encoded = rmp_serde::to_vec_named(&value).unwrap();
        let added = note();
        for place in 0..encoded.len() {
            assert_eq!(ValueHasher::new(&added).hash(&encoded[..place]), None);
            for byte in 0..=u8::MAX {
                let mut damaged = encoded.clone();
                damaged[place] = byte;
                let mut hasher = ValueHasher::new(&added);
                hasher.hash(&damaged);
                hasher.without_added(&damaged);
            }
        }
        assert_eq!(ValueHasher::new(&[]).hash(&[0x91; 100_000]), None);
    }
}
