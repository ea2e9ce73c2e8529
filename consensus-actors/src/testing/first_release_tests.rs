//! Tests that this release opens data of the first release.

use std::{fs, path::Path, sync::Arc};

use consensus_core::WallTime;

use crate::{
    base::clock::TimeSource, config::protocols::Protocol, exports::prelude::*, node::Node,
    surroundings::Surroundings,
};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
pub(crate) struct Counter {
    value: i64,
}

#[replicated(pub(crate))]
impl Counter {
    #[command]
    fn add(&mut self, by: i64) -> i64 {
        self.value += by;
        self.value
    }

    #[query]
    fn get(&self) -> i64 {
        self.value
    }
}

/// A calendar that always shows the hour in which the data was written, so that no idempotency key
/// has expired.
struct HourOfWriting;

impl TimeSource for HourOfWriting {
    fn wall(&self) -> WallTime {
        WallTime(1_797_712_264_000)
    }
}

/// Unpacks a data directory. Each line has a path, a length, and the file's bytes without the zeros
/// at the end.
fn unpack(packed: &str, directory: &Path) {
    for line in packed.lines() {
        let mut parts = line.split(' ');
        let mut next = || parts.next().expect("three parts");
        let path = directory.join(next());
        let length = next();
        let hex = next();
        let digits = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("two digits");
        let mut bytes: Vec<u8> = (0..hex.len()).step_by(2).map(digits).collect();
        bytes.resize(length.parse().expect("a length"), 0);
        fs::create_dir_all(path.parent().expect("a directory")).expect("it is made");
        fs::write(path, bytes).expect("it is written");
    }
}

/// Opens a data directory, and checks its content.
async fn open(protocol: Protocol, packed: &str) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    unpack(packed, directory.path());
    let builder = Node::builder()
        .found_if_empty()
        .cluster("released")
        .protocol(protocol)
        .data(directory.path());
    let surroundings =
        Surroundings { clocks: Arc::new(HourOfWriting), ..Surroundings::of_this_machine() };
    let node = builder.within(surroundings).start().expect("the node starts");
    let hits = node.host::<Counter>("hits").await.expect("it is hosted");
    assert_eq!(hits.get().await, Ok(120));
    let repeated = hits.client().command_once("order-17", counter::Add { by: 100 }).await;
    assert_eq!(repeated, Ok(110), "it was applied under that key before");
    assert_eq!(hits.add(1).await, Ok(121));
    node.stop();
}

// Goal: this release reads a data directory of the first release completely: its snapshot, the log
// after the snapshot, and the idempotency keys of applied commands.
#[test]
fn data_of_the_first_release_opens() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        open(Protocol::Raft, include_str!("../../tests/released/counter-raft.txt")).await;
        let packed = include_str!("../../tests/released/counter-multi_paxos.txt");
        open(Protocol::MultiPaxos, packed).await;
    });
}
