use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use super::*;

// Goal: the map behaves as a `BTreeMap`.
// Method: both get the same random operations, and must give the same results.
#[test]
fn a_map_behaves_as_a_tree() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut map = SortedMap::new();
    let mut tree = BTreeMap::new();
    for value in 0..20_000_u32 {
        let key = random.next_u32() % 40;
        match random.next_u32() % 16 {
            0 => assert_eq!(map.pop_first(), tree.pop_first()),
            1 => assert!(map.split_off(&key).into_iter().eq(tree.split_off(&key))),
            2 => {
                map.retain(|stored, _| stored % 7 != key % 7);
                tree.retain(|stored, _| stored % 7 != key % 7);
            }
            3 => {
                map = [(key, 0), (key, value)].into_iter().chain(map).collect();
                tree = [(key, 0), (key, value)].into_iter().chain(tree).collect();
            }
            4..6 => assert_eq!(map.remove(&key), tree.remove(&key)),
            6..9 => assert_eq!(map.entry(key).or_insert(value), tree.entry(key).or_insert(value)),
            _ => assert_eq!(map.insert(key, value), tree.insert(key, value)),
        }
        assert!(map.iter().eq(&tree) && map.iter().rev().eq(tree.iter().rev()));
        assert_eq!(map.get_key_value(&key), tree.get_key_value(&key));

        assert_eq!(map.last_key_value(), tree.last_key_value());
        let bounds = |key| [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded];
        for range in
            bounds(key).into_iter().flat_map(|start| bounds(key + 9).map(|end| (start, end)))
        {
            assert!(map.range(range).eq(tree.range(range)), "{range:?}");
        }
    }
    assert_eq!(format!("{map:?}"), format!("{tree:?}"));
    assert_eq!(rmp_serde::to_vec(&map).unwrap(), rmp_serde::to_vec(&tree).unwrap());
}

// Goal: the set behaves as a `BTreeSet`.
#[test]
fn a_set_behaves_as_a_tree() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut set = SortedSet::new();
    let mut tree = BTreeSet::new();
    for _ in 0..5_000 {
        let value = random.next_u32() % 40;
        assert_eq!(set.contains(&value), tree.contains(&value));
        match random.next_u32() % 2 {
            0 => assert_eq!(set.remove(&value), tree.remove(&value)),
            _ => assert_eq!(set.insert(value), tree.insert(value)),
        }
        assert!(set.iter().eq(&tree));
    }
}

#[test]
fn sorting_agrees_with_the_standard_library() {
    // Sorts every list of up to five keys below five. The positions show that ties keep their order.
    for length in 0..=5 {
        for digits in 0..5_u32.pow(length) {
            let entry = |position| (digits / 5_u32.pow(position) % 5, position);
            let mut values = Vec::from_iter((0..length).map(entry));
            let mut expected = values.clone();
            expected.sort_by_key(|(key, _)| *key);
            sort_by_key(&mut values, |(key, _)| *key);
            assert_eq!(values, expected);
        }
    }
}
