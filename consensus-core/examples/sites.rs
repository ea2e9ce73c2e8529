//! Simulates five distant sites, and prints how long puts take under EPaxos and under Raft.
//!
//! `cargo run --release -p consensus-core --example sites`
#![expect(clippy::print_stdout, reason = "it prints a table")]

use std::time::Duration;

use consensus_core::{LogProtocol, Rng, epaxos::EPaxos, raft::Raft, sim::Sites};
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};

/// The round trips between the sites, in ms. They are made up.
const TRIPS: [[u64; 5]; 5] = [
    [0, 20, 70, 140, 100],
    [20, 0, 60, 130, 110],
    [70, 60, 0, 80, 160],
    [140, 130, 80, 0, 200],
    [100, 110, 160, 200, 0],
];

/// Each site makes 50 puts a second, at random times.
const PUTS: usize = 10_000;
const RUN: Duration = Duration::from_secs(40);

/// Returns the round trip from a site to its nearest quorum, which is also its nearest fast quorum.
fn to_quorum(site: usize) -> u64 {
    let mut trips = TRIPS[site];
    trips.sort_unstable();
    trips[2]
}

/// Returns a run in which `percent` of the puts use one key, with the leader that is best for Raft.
fn sites(percent: u32) -> Sites {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let put = |number: usize| {
        let at = Duration::from_micros(random.next_u64() % RUN.as_micros() as u64);
        (
            at,
            number % 5,
            if random.next_u32() % 100 < percent { "hot".to_owned() } else { number.to_string() },
        )
    };
    Sites {
        delays: TRIPS
            .map(|row| row.map(|round_trip| Duration::from_millis(round_trip) / 2).to_vec())
            .to_vec(),
        leader: (0..5)
            .min_by_key(|site| TRIPS[*site].iter().sum::<u64>() + 5 * to_quorum(*site))
            .unwrap_or(0),
        puts: (0..PUTS).map(put).collect(),
        ..Sites::default()
    }
}

/// Returns the times of each site's puts in ms, in ascending order.
fn measure<P: LogProtocol>(sites: &Sites) -> Result<[Vec<u128>; 5], String> {
    let mut all = [const { Vec::new() }; 5];
    for ((_, site, _), time) in sites.puts.iter().zip(sites.run::<P>()?) {
        all[*site].push(time.unwrap_or(Duration::MAX).as_millis());
    }
    for latencies in &mut all {
        latencies.sort_unstable();
    }
    Ok(all)
}

/// Prints the median and the 99th percentile of each site.
fn print<P: LogProtocol>(name: &str, sites: &Sites) -> Result<(), String> {
    let cells = measure::<P>(sites)?.map(|latencies| {
        format!("{} ({})", latencies[latencies.len() / 2], latencies[latencies.len() * 99 / 100])
    });
    println!("| {name} | {} |", cells.join(" | "));
    Ok(())
}

/// Prints the slowest put of the other sites in ten runs. In each, the site of Raft's leader
/// crashes at another time within a second from `first` on.
fn print_crash<P: LogProtocol>(name: &str, sites: &Sites, first: Duration) -> Result<(), String> {
    let mut slowest = 0;
    for at in (0..10).map(|trial| first + Duration::from_millis(107) * trial) {
        let mut run = Sites { crash: Some((at, sites.leader)), ..sites.clone() };
        let end = |site| at + Duration::from_secs(if site == sites.leader { 0 } else { 3 });
        run.puts.retain(|(time, site, _)| *time < end(*site));
        let mut times = measure::<P>(&run)?;
        times[sites.leader].clear();
        slowest = times.into_iter().flatten().fold(slowest, u128::max);
    }
    println!("| after a crash: {name} | {slowest} |");
    Ok(())
}

fn main() -> Result<(), String> {
    println!("round trips to the nearest quorum: {:?}", [0, 1, 2, 3, 4].map(to_quorum));
    for percent in [0, 2, 10, 100] {
        if percent == 0 || percent == 100 {
            print::<Raft>(&format!("raft, {percent} % conflicts"), &sites(percent))?;
        }
        print::<EPaxos>(&format!("epaxos, {percent} % conflicts"), &sites(percent))?;
    }
    print::<EPaxos>("epaxos, all commands interfere", &Sites { all_interfere: true, ..sites(0) })?;
    // The first barrier is proposed within a second after 4,096 puts were called.
    let early = Duration::from_secs(1);
    let barrier = RUN * 4_096 / PUTS as u32;
    print_crash::<Raft>("raft", &sites(0), early)?;
    print_crash::<EPaxos>("epaxos, other keys", &sites(0), early)?;
    print_crash::<EPaxos>("epaxos, other keys behind a barrier", &sites(0), barrier)?;
    print_crash::<EPaxos>("epaxos, the same key", &sites(100), early)
}
