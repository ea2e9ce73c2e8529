//! How long the placement driver plans for 10,000 regions on 50 nodes, of which one is dead.
//!
//! ```console
//! $ cargo run --release -p consensus-core --example placement
//! ```
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::print_stdout,
    reason = "it measures, and says what"
)]

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use consensus_core::{
    Members, Membership, NodeId, Time,
    regions::{
        Command, Driver, HostedFamily, Led, Limits, NodeRecord, RegionKeys, RegionMap, Report,
        Reports,
    },
    replica::Versions,
};

fn main() {
    let members = Membership::from((1..=50).filter_map(NodeId::new).collect::<Members>());
    let mut map = RegionMap::default();
    let mut reports = Reports::new();
    let versions = Versions::known(1);
    let family =
        HostedFamily { layout: String::new(), replicas: 3, versions, release: Default::default() };
    let report = Arc::new(Report {
        capacity: u64::MAX,
        families: [("f".into(), family)].into(),
        ..Report::default()
    });
    for node in members.members() {
        let record = NodeRecord {
            zone: (node.number() % 3).to_string(),
            families: [("f".into(), false)].into(),
        };
        let regions =
            (0..10_000).map(|number| (format!("f.{number}"), RegionKeys::all())).collect();
        map.execute(Command::Register(node, record), &members, &|_| false);
        map.execute(
            Command::AddFamily { by: node, family: "f".into(), regions, replicas: 3 },
            &members,
            &|_| false,
        );
        reports.insert(node, Arc::clone(&report));
    }
    reports.pop_first();
    for (group, region) in &map.regions {
        let leader = region.wanted().find(|member| reports.contains_key(&member.node));
        let led = Led::new(1, Vec::new(), versions);
        if let Some(report) = leader.and_then(|member| reports.get_mut(&member.node)) {
            Arc::make_mut(report).led.insert(*group, led);
        }
    }
    let mut driver = Driver::new(Limits { dead_after: Duration::from_secs(5), ..Limits::USUAL });
    let rounds = (0..20).map(|second| {
        let began = Instant::now();
        let actions =
            driver.plan(Time::ZERO + Duration::from_secs(second), &map, &members, &reports);
        (began.elapsed(), actions.len())
    });
    let (took, actions) = rounds.max().unwrap_or_default();
    println!("the slowest of 20 rounds takes {took:.1?}, and plans {actions} actions");
}
