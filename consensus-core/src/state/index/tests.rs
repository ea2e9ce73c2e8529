use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    ops::{Bound, RangeBounds},
    time::Duration,
};

use bytes::Bytes;
use serde::Serialize;

use super::*;
use crate::sim::Random;

const WORDS: Definition =
    Definition { version: 2, is_multi_valued: true, ..Definition::plain("words") };

/// Returns a short text of the characters that the encoding treats in special ways.
fn random_text(random: &mut Random) -> String {
    let characters = ['\0', '\u{1}', '\u{2}', '\u{3}', '0', 'é', '\u{d7ff}', char::MAX];
    (0..random.below(4)).map(|_| *random.pick(&characters).unwrap()).collect()
}

fn assert_same_order<V: Serialize + PartialOrd + Debug>(values: &[V]) {
    let encoded = Vec::from_iter(values.iter().map(|value| (value, encode(value).unwrap())));
    for (first, first_text) in &encoded {
        assert!(!first_text.contains('\0'));
        for (second, second_text) in &encoded {
            let order = first_text.partial_cmp(second_text);
            assert_eq!(order, first.partial_cmp(second), "{first:?} and {second:?}");
            assert!(first == second || !first_text.starts_with(second_text));
        }
    }
}

// Goal: encoded values have the order of Rust's comparison, and none begins another one.
#[test]
fn encoding_keeps_the_order() {
    #[derive(Clone, Copy, Debug, PartialEq, PartialOrd, Serialize)]
    enum Stage {
        Open,
        Closed,
        Paid { cents: i8 },
    }
    let powers = (0..127).map(|exponent| 1_i128 << exponent);
    let integers = powers.flat_map(|power| [power, power - 1, -power, -power - 1]);
    assert_same_order(&Vec::from_iter(integers.chain([i128::MIN, i128::MAX])));
    assert_same_order(&[0, 1 << 127, u128::MAX]);
    assert_same_order(&[f64::NEG_INFINITY, -1.5, -1e-310, -0.0, 0.0, 1e-310, 2.0, f64::INFINITY]);
    assert_same_order(&[0, 999, 1_000, 16_001].map(Duration::from_millis));
    assert_eq!(encode(&f64::NAN), encode(&-f64::NAN));

    let random = &mut Random::new(1, 0);
    let stages = [Stage::Open, Stage::Closed, Stage::Paid { cents: -1 }, Stage::Paid { cents: 3 }];
    let tuples = (0..300).map(|_| {
        let stage = *random.pick(&stages).unwrap();
        let list = Vec::from_iter((0..random.below(3)).map(|_| random.below(2).checked_sub(1)));
        (stage, list, random_text(random), Bytes::from(random_text(random)))
    });
    assert_same_order(&Vec::from_iter(tuples));
    assert!(encode(&BTreeMap::from([(1, 2)])).is_err());
}

// Goal: the encoding stays the same, since nodes of different releases exchange it.
#[test]
fn encoding_is_fixed() {
    let value = (0_u8, 300_u64, -2_i32, "a\0", Some(true), [1.0_f32].as_slice());
    assert_eq!(encode(&value).unwrap(), "PS12<N>a\u{2}0\u{1}1Q11`3??00000000000000");
}

/// States that are lists of words, with an index of these. The word "panic" fails the index method.
struct Group {
    states: BTreeMap<String, Vec<String>>,
    indexes: Indexes,
}

fn add_words(words: Option<&Vec<String>>, values: &mut Values) {
    for word in words.into_iter().flatten() {
        assert_ne!(word, "panic");
        values.add(word);
    }
}

impl Group {
    fn new() -> Self {
        Self { states: BTreeMap::new(), indexes: Indexes::new(&[WORDS]) }
    }

    fn set(&mut self, key: &str, words: Vec<String>) {
        self.indexes.begin_change(key, &|_, values| add_words(self.states.get(key), values));
        self.states.insert(key.to_owned(), words);
        self.indexes.end_change(key, &|_, values| add_words(self.states.get(key), values));
    }

    fn answer(&self, lookup: &Lookup) -> LookupAnswer {
        let reader = Reader::<()> {
            is_budget_spent: &|| false,
            lookup,
            is_covered: &|key| key.starts_with(&lookup.key_prefix),
            add_values: &|key, _, values| add_words(self.states.get(key), values),
            answer: &|_, _| Err(()),
        };
        reader.read(&self.indexes).unwrap()
    }

    fn page(&self, lookup: &Lookup) -> EntryPage {
        match self.answer(lookup) {
            LookupAnswer::Page(page) => page,
            other => panic!("{other:?}"),
        }
    }
}

fn lookup_of_all() -> Lookup {
    Lookup { index: WORDS.name.to_owned(), version: WORDS.version, ..Lookup::default() }
}

fn read_all_pages(groups: &[Group], mut lookup: Lookup, random: &mut Random) -> Vec<String> {
    let mut keys = Vec::new();
    loop {
        lookup.limit = Some(1 + random.below(3) as usize);
        let pages = groups.iter().map(|group| group.page(&lookup)).collect();
        let mut page = EntryPage::merge(pages, lookup.order);
        page.truncate(1 + random.below(4) as usize, 20);
        keys.extend(page.entries.iter().map(|(entry, _)| key_of_entry(entry).to_owned()));
        let Some(resume_after) = page.resume_after else { return keys };
        lookup.unread.keep_after(&resume_after, lookup.order);
    }
}

fn random_bound(random: &mut Random) -> Bound<String> {
    match random.below(4) {
        0 => Bound::Included(random_text(random)),
        1 => Bound::Excluded(random_text(random)),
        _ => Bound::Unbounded,
    }
}

// Goal: after any changes, the pages of a lookup list the keys that a filter of all states finds,
// each once and in order.
#[test]
fn lookups_agree_with_scans() {
    let random = &mut Random::new(2, 0);
    let mut groups = [Group::new(), Group::new(), Group::new()];
    for _ in 0..1_000 {
        let key = random_text(random);
        let words = (0..random.below(4)).map(|_| random_text(random)).collect();
        groups[key.len() % 3].set(&key, words);

        let lower = random_bound(random);
        let upper = if random.below(4) == 0 { lower.clone() } else { random_bound(random) };
        let prefix = random_text(random);
        let order = *random.pick(&[Order::Ascending, Order::Descending]).unwrap();
        let mut lookup = Lookup { order, ..lookup_of_all() };
        let [from, to] =
            [&lower, &upper].map(|bound| bound.as_ref().map(|word| encode(word).unwrap()));
        lookup
            .wanted
            .keep_values(from.as_ref().map(String::as_str), to.as_ref().map(String::as_str));
        lookup.wanted.keep_prefix(without_text_end(&encode(&prefix).unwrap()));

        let range = (lower, upper);
        let mut expected = BTreeSet::new();
        for (key, words) in groups.iter().flat_map(|group| &group.states) {
            let wanted =
                words.iter().filter(|word| range.contains(*word) && word.starts_with(&prefix));
            let first = if order == Order::Ascending { wanted.min() } else { wanted.max() };
            expected.extend(first.map(|word| (word, key)));
        }
        let mut expected = Vec::from_iter(expected.into_iter().map(|(_, key)| key.clone()));
        if order == Order::Descending {
            expected.reverse();
        }
        let count: u64 = groups.iter().map(|group| group.page(&lookup).count).sum();
        assert_eq!(count, expected.len() as u64, "{lookup:?}");
        assert_eq!(read_all_pages(&groups, lookup, random), expected);
    }
}

// Goal: an index that may lack a key, or that is not the caller's, gives no answer.
#[test]
fn doubtful_indexes_refuse() {
    let mut group = Group::new();
    group.set("a", vec!["fine".into()]);
    group.set("b", vec!["fine".into(), "panic".into()]);
    let failed = Refusal::Failed { key: "b".into(), reason: "its method panics".into() };
    assert_eq!(group.answer(&lookup_of_all()), LookupAnswer::Refused(failed));
    assert_eq!(group.page(&Lookup { key_prefix: "a".into(), ..lookup_of_all() }).count, 1);
    group.set("b", vec!["fine".into()]);
    assert_eq!(group.page(&lookup_of_all()).count, 2);

    let outdated = Lookup { version: 1, ..lookup_of_all() };
    assert_eq!(group.answer(&outdated), LookupAnswer::Refused(Refusal::OtherRelease));

    // This is what a method that reads a clock looks like: its result changes without a command.
    group.states.insert("a".into(), vec!["other".into()]);
    group.set("a", Vec::new());
    assert_eq!(
        group.answer(&lookup_of_all()),
        LookupAnswer::Refused(Refusal::Unstable("a".into()))
    );
}

// Goal: a value of any length is found by its beginning, and its entry stays short.
#[test]
fn long_values_are_cut() {
    let mut group = Group::new();
    group.set("a", vec!["€".repeat(VALUE_BYTES_MAX), "€".repeat(VALUE_BYTES_MAX + 1)]);
    let mut lookup = Lookup { limit: Some(5), ..lookup_of_all() };
    lookup.wanted.keep_prefix("€€");
    let [(entry, _)] = &group.page(&lookup).entries[..] else { panic!("there is one key") };
    assert!(entry.len() <= VALUE_BYTES_MAX + 5);
    group.set("a", Vec::new());
    assert_eq!(group.page(&lookup_of_all()).count, 0);
}

// Goal: a long count comes in portions, and no answer shows an entry outside the caller's prefix.
#[test]
fn pages_end_within_the_key_prefix() {
    let mut group = Group::new();
    for number in 0..20_000 {
        group.set(&number.to_string(), vec!["first".into()]);
    }
    group.set("own", vec!["last".into()]);
    assert!(group.page(&lookup_of_all()).resume_after.is_some());
    let own = group.page(&Lookup { key_prefix: "own".into(), ..lookup_of_all() });
    assert_eq!((own.count, own.resume_after), (1, None));
}
