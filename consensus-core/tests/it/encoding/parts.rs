//! Large states are read back and hashed in parts, so that little memory is needed.

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus_core::{
    Cx, Interface, Members, StateMachine,
    codec::Encode,
    divergence::StateDigest,
    journal::{Disk, MemoryDisk},
    replica::{GroupCommand, Replica, Versions},
    snapshot::{CHUNK_BYTES_MAX, Cut, Draft, Reader},
};
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use serde::{Deserialize, Serialize};

use super::{
    GROUP, apply, encoded,
    shapes::{Adjacent, Draw, Numbers, Texts},
};
use crate::runner::id;

/// A state of several MiB.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Large {
    shapes: Vec<(Numbers, Texts, Adjacent)>,
    files: BTreeMap<String, (String, Bytes)>,
    shelves: BTreeMap<u8, Vec<Item>>,
    flags: Vec<bool>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Item {
    /// An empty one cannot be read back.
    #[serde(skip_serializing_if = "String::is_empty")]
    label: String,
    result: Option<Option<u8>>,
}

impl Draw for Large {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        let shape = |_| (Draw::draw(random), Draw::draw(random), Draw::draw(random));
        let file = ("€".repeat(30_000), Bytes::from(vec![7; 20_000]));
        let item = Item { label: "x".repeat(500), result: None };
        Self {
            shapes: (0..300).map(shape).collect(),
            files: (0..20).map(|name| (name.to_string(), file.clone())).collect(),
            shelves: (0..2).map(|shelf| (shelf, vec![item.clone(); 4_000])).collect(),
            flags: vec![true; 150_000],
        }
    }
}

/// What is wrong with the item at a position.
#[derive(Serialize, Deserialize)]
enum Flaw {
    None,
    NoLabel(usize),
    LongLabel(usize),
    SomeNone(usize),
}

impl StateMachine for Large {
    type Command = Flaw;
    type Reply = ();
    type Query = ();
    type Answer = ();

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, _: &mut Cx, flaw: Flaw) {
        *self = Self::draw(&mut ChaCha8Rng::seed_from_u64(1));
        let mut items: Vec<&mut Item> = self.shelves.values_mut().flatten().collect();
        match flaw {
            Flaw::None => {}
            Flaw::NoLabel(at) => items[at].label.clear(),
            Flaw::LongLabel(at) => items[at].label = "x".repeat(2 << 20),
            Flaw::SomeNone(at) => items[at].result = Some(None),
        }
    }

    fn answer(&self, (): ()) {}
}

/// Takes a snapshot with parts of up to 1.5 MiB.
fn save_in_parts(flaw: Flaw, to: Versions) -> Result<(), String> {
    let mut replica = Replica::<Large>::new(GROUP);
    if to != Versions::FIRST {
        let raise = GroupCommand::Raise { to, fields: Vec::new() };
        apply(&mut replica, raise.encoded()).expect("it knows these versions");
    }
    assert_eq!(replica.versions(), to);
    replica.apply_outside_log(&encoded(&flaw));
    let members: Members = (1..=3).map(id).collect();
    let cut = Cut { index: replica.applied(), term: 1, membership: members.into() };
    let mut disk = MemoryDisk::new();
    let draft = Draft::begin(&mut disk, GROUP, cut, CHUNK_BYTES_MAX).expect("the disk works");
    let saved = draft.save_within::<Large>(&replica, || 3 << 19);
    assert_eq!(saved.is_err(), disk.list().expect("the disk works").is_empty());
    let restored = Reader::new(disk, saved.map_err(|error| error.to_string())?).restore::<Large>();
    assert!(restored.expect("it was read back").machine() == replica.machine());
    Ok(())
}

// Goal: a state that is several times as large as a part gets its snapshot, with and without
// the tables of later versions before it.
#[test]
fn large_state_is_read_back_in_parts() {
    for versions in [Versions::FIRST, Versions::known(1)] {
        assert_eq!(save_in_parts(Flaw::None, versions), Ok(()));
    }
}

// Goal: a single value that cannot be read back is found, wherever it is. No part is too large.
#[test]
fn each_flaw_is_found_in_some_part() {
    let labels = [0, 1, 2_345, 3_999, 4_000, 7_999].map(|at| (Flaw::NoLabel(at), "label"));
    let others = [(Flaw::SomeNone(5_000), "Some(None)"), (Flaw::LongLabel(9), "too large")];
    for (flaw, expected) in labels.into_iter().chain(others) {
        let error = save_in_parts(flaw, Versions::known(1)).expect_err("it has a flaw");
        assert!(error.contains(expected) && error.contains("memory limit"), "{error}");
    }
}

// Goal: a large state has the digest that earlier releases compute from its whole encoding.
#[test]
fn digest_of_a_large_state_is_unchanged() {
    let large = Large::draw(&mut ChaCha8Rng::seed_from_u64(1));
    let digests = [
        StateDigest::without(&Large { shapes: Vec::new(), ..large.clone() }, &["shapes"]),
        StateDigest::of(&(&large.shelves, &large.files)),
    ];
    let shown = format!("{digests:?}");
    for (field, hash) in [
        ("files", 17842396015015089670_u64),
        ("flags", 7977825532035073599_u64),
        ("shelves", 4474194560647720612_u64),
        ("", 14876064944844662447_u64),
    ] {
        assert!(shown.contains(&format!("{field:?}: {hash}")), "{shown}");
    }
}
