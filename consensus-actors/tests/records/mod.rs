//! Totals, logs and the feed of changes. The search over whole nodes checks them under faults.

mod feed;
mod logs;
mod outside;
mod totals;

use consensus_actors::{Code, Family, Result, Sharding, Storage, Total, prelude::*};

use crate::{
    effects::splits::operate,
    partitions::{Server, code_of},
};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, log = String, changes, delete)]
struct Till {
    cents: i64,
    tags: Vec<String>,
}

#[replicated]
impl Till {
    /// Appends the amount. A negative balance is refused afterwards.
    #[command(tx)]
    fn book(&mut self, cents: i64, cx: &mut Cx<Self>) -> Result<WallTime, ()> {
        self.cents += cents;
        cx.append(cents.to_string());
        if self.cents < 0 { Err(()) } else { Ok(cx.time()) }
    }

    /// Appends numbered items, and leaves the state as it is.
    #[command]
    fn note(&mut self, text: String, count: u32, cx: &mut Cx<Self>) {
        (0..count).for_each(|number| cx.append(format!("{text}{number}")));
    }

    #[command]
    fn trim(&mut self, before: WallTime, cx: &mut Cx<Self>) {
        cx.trim_log(before);
    }

    #[command]
    fn tag(&mut self, tags: Vec<String>) {
        self.tags = tags;
    }

    #[query]
    fn balance(&self) -> i64 {
        assert_ne!(self.cents, 13, "it is unlucky");
        self.cents
    }

    #[total]
    fn money(&self) -> i64 {
        self.cents
    }

    #[total]
    fn tagged(&self) -> Vec<(String, i64)> {
        assert!(self.tags.iter().all(|tag| tag != "bad"));
        self.tags.iter().map(|tag| (tag.clone(), self.cents)).collect()
    }
}

/// Runs a test with a family of one region, in memory and on disk.
async fn in_both_storages(test: impl AsyncFn(&Server, Family<Till>) -> Result) -> Result {
    for storage in [Storage::Memory, Storage::Disk] {
        let server = Server::start();
        let hosting = server.node.family::<Till>("tills").groups(1).sharding(Sharding::Range);
        test(&server, hosting.storage(storage).await?).await?;
    }
    Ok(())
}

/// Moves the keys from "m" on to a new region.
fn split(server: &Server) {
    operate(&server.node, "tills/split?at=m", "\"done\":true");
}

fn merge(server: &Server) {
    operate(&server.node, "tills.1-of-1.r1/merge", "merged");
}

async fn book(tills: &Family<Till>, key: &str, cents: i64) -> Result<WallTime> {
    Ok(tills.at(key).book(cents).await?.unwrap())
}

/// Reads a whole log.
async fn items_of(till: &TillClient) -> Result<Vec<String>> {
    let mut items = Vec::new();
    let mut cursor = None;
    loop {
        let page = till.log().resume(cursor).await?;
        items.extend(page.items.into_iter().map(|item| item.value));
        let Some(next) = page.next else { return Ok(items) };
        cursor = Some(next);
    }
}

const FAR_FUTURE: WallTime = WallTime(u64::MAX);
