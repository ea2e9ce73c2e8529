//! States whose commands and fields are compared with a lock file.

use std::{env, fs, panic::catch_unwind};

use consensus_actors::{Commands as _, prelude::*};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(version = 2, lock = "tests/macros/state.lock")]
struct Shelf {
    goods: Vec<Good>,
    #[serde(default)]
    limit: Option<u32>,
}

#[derive(Clone, Serialize, Deserialize, Deterministic)]
struct Good {
    name: String,
    count: u32,
}

#[replicated]
impl Shelf {
    #[command]
    fn put(&mut self, good: Good, #[arg(default)] note: String) -> u64 {
        let _ = note;
        self.goods.push(good);
        self.goods.len() as u64
    }

    #[command(since = 2)]
    fn limit(&mut self, limit: u32) {
        self.limit = Some(limit);
    }
}

/// A later release of `Shelf` with unsafe changes.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "shelf", version = 2)]
struct Careless {
    goods: Vec<Good>,
}

#[replicated]
impl Careless {
    #[command]
    fn put(&mut self, good: Good) -> u64 {
        self.goods.push(good);
        self.goods.len() as u64
    }
}

// Goal: the test that the attribute generates fails if the source does not match the file.
// Method: another state with the same name is compared with a copy of the file of the first one.
#[test]
fn unsafe_changes_are_reported() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let file = &folder.path().join("state.lock");
    let kept = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/macros/state.lock");
    let before = fs::read_to_string(kept).expect("it is kept with the source");
    fs::write(file, &before).expect("it is copied");
    let told = catch_unwind(|| Careless::check_lock(file));
    if env::var_os("UPDATE_STATE_LOCK").is_some_and(|value| value == "force") {
        // This variable updates all lock files, so the copy is written too.
        return told.expect("it is written");
    }
    let told = told.expect_err("it has changed");
    let told = told.downcast::<String>().expect("it says what");
    for line in [
        "NOT SAFE  command `limit` is gone",
        "NOT SAFE  argument `note` of `put` is gone",
        "NOT SAFE  field `limit` of `Shelf` is gone",
        "safe if   body of `put` is changed",
    ] {
        assert!(told.contains(line), "{line} is not in {told}");
    }
    assert_eq!(fs::read_to_string(file).expect("it is there"), before);
}
