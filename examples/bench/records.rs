//! Measures, on one node, a log of ten million items on disk and what a total costs the writers.

#![expect(clippy::print_stdout, reason = "it is what the program is for")]

use std::time::{Duration, Instant};

use consensus_actors::{Result, Storage, prelude::*};
use futures_util::future::try_join_all;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const ITEMS_PER_COMMAND: u32 = 1_000;
const CALLERS: u64 = 64;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, log = (String, u32))]
struct History {}

#[replicated]
impl History {
    #[command]
    fn extend(&mut self, cx: &mut Cx<Self>) {
        (0..ITEMS_PER_COMMAND).for_each(|cents| cx.append((format!("transfer-{cents}"), cents)));
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Plain {
    cents: i64,
}

#[replicated]
impl Plain {
    #[command]
    fn deposit(&mut self) {
        self.cents += 1;
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Summed {
    cents: i64,
}

#[replicated]
impl Summed {
    #[command]
    fn deposit(&mut self) {
        self.cents += 1;
    }

    #[total]
    fn money(&self) -> i64 {
        self.cents
    }
}

async fn measure_log(history: HistoryClient, items: u32) -> Result {
    let began = Instant::now();
    for _ in 0..items / ITEMS_PER_COMMAND {
        history.extend().deadline("60s").await?;
    }
    let appending = began.elapsed();
    let mut times: Vec<Duration> = Vec::new();
    for _ in 0..101 {
        let began = Instant::now();
        history.log().descending().limit(50).await?;
        times.push(began.elapsed());
    }
    times.sort();
    println!("{items} items: appended in {appending:.1?}, the newest 50 read in {:.0?}", times[50]);
    Ok(())
}

/// Returns the deposits per second, to 10,000 keys.
async fn rate_of(deposit: impl AsyncFn(String) -> Result) -> Result<u64> {
    let began = Instant::now();
    let call_for_a_second = async |caller: u64| -> Result<u64> {
        let mut calls: u64 = 0;
        while began.elapsed() < Duration::from_secs(1) {
            deposit(((caller + calls * CALLERS) % 10_000).to_string()).await?;
            calls += 1;
        }
        Ok(calls)
    };
    Ok(try_join_all((0..CALLERS).map(call_for_a_second)).await?.into_iter().sum())
}

#[consensus_actors::main]
async fn main(node: Node) -> Result {
    let plain = node.family::<Plain>("plain").await?;
    let summed = node.family::<Summed>("summed").await?;
    let mut without: u64 = 0;
    let mut with: u64 = 0;
    for _ in 0..8 {
        without += rate_of(async |key| plain.at(key).deposit().await).await?;
        with += rate_of(async |key| summed.at(key).deposit().await).await?;
    }
    println!("deposits in 8 s: {with} with a total, {without} without");

    let histories = node.family::<History>("histories").storage(Storage::Disk).await?;
    measure_log(histories.at("short"), 1_000).await?;
    measure_log(histories.at("long"), 10_000_000).await
}
