//! A node whose own thread has a long queue, as when thousands of regions start.

use std::{thread, time::Duration};

use consensus_actors::prelude::*;

use crate::nodes::with_fast_elections;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Tally {
    count: u64,
}

#[replicated]
impl Tally {
    #[command]
    fn raise(&mut self) -> u64 {
        self.count += 1;
        self.count
    }
}

// Goal: a replica whose turn is queued does not count as hanging.
// Method: short jobs fill the queue for many election timeouts, after which a hang refuses callers.
#[tokio::test(flavor = "multi_thread")]
async fn replica_that_waits_for_its_turn_does_not_hang() {
    let data = tempfile::tempdir().unwrap();
    let builder =
        Node::builder().found_if_empty().data(data.path()).deadline(Duration::from_secs(1));
    let node = with_fast_elections(builder).start().unwrap();
    let tally = node.host::<Tally>("tally").await.unwrap();
    assert_eq!(tally.raise().deadline("60s").await, Ok(1));
    for _ in 0..20_000 {
        node.arbiter().spawn_fn(|| thread::sleep(Duration::from_micros(100)));
    }
    assert_eq!(tally.raise().deadline("60s").await, Ok(2));
}
