//! Reads the keyspace in moments, while its callers work and its regions split.
//!
//! The lengths of all tills count as one read in the history. So a moment must have a place in the
//! serial order within the call that has opened it, although its reads come later.

use std::{collections::BTreeMap, time::Duration};

use consensus_actors::{Code, Keyspace, Node, Result, Total, effects::HasLog as _};
use tokio::time::sleep;

use super::{PARTITIONS, mirror::Mirror, program::Shop, till, tills_of};
use crate::testing::virtual_time::{random::Random, search::service::Service};

/// Opens a moment on some node, lets the keyspace change, and then reads the moment in all ways.
/// Returns whether that has succeeded.
pub(super) async fn read_moment(
    service: &Service,
    mirror: &mut Mirror,
    random: &mut Random,
) -> bool {
    let Some(host) = service.any_host(random) else { return false };
    let id = service.tills.borrow_mut().begin(&[]);
    let shops = host.shops();
    let opening =
        host.try_ask(async move |shared| Node { shared: shared.into() }.moment(&shops).await);
    let Some(Ok(moment)) = opening.await else { return false };
    let last_begun = service.tills.borrow().last_id();

    sleep(Duration::from_millis(random.pick(&[1, 50, 1_500]))).await;
    let shops = host.shops();
    let mut reader = mirror.clone();
    let read = async move {
        let lengths = read_in_all_ways(&shops.as_of(&moment), &mut reader).await?;
        Result::<_>::Ok((lengths, reader))
    };
    match host.process.run(read).await {
        Some(Ok((lengths, reader))) => {
            *mirror = reader;
            let tills = Vec::from_iter(PARTITIONS.into_iter().flat_map(tills_of));
            service.tills.borrow_mut().read_before(id, last_begun, &tills, &lengths);
            service.machines.count("moment");
            true
        }
        Some(Err(error)) => {
            let is_expected = matches!(
                error.code(),
                Code::MomentEnded | Code::Deadline | Code::Stopping | Code::NotYet
            );
            assert!(is_expected, "the read of a moment fails: {error}");
            false
        }
        None => false,
    }
}

/// Returns the length of each till, on which queries, scans, lookups, logs, totals and the feed must
/// agree.
async fn read_in_all_ways(shops: &Keyspace<Shop>, mirror: &mut Mirror) -> Result<Vec<u64>> {
    let mut notes_by_key = BTreeMap::new();
    let mut lengths = Vec::new();
    let mut used_tills = Vec::new();
    for partition in PARTITIONS {
        let (notes, slips) = shops.at(partition as u8).contents().await?;
        for (key, notes) in tills_of(partition).iter().zip(notes) {
            let length = till(shops, key).length().await?;
            assert_eq!(length, notes.len() as u64, "two queries of a moment differ in {key:?}");
            lengths.push(length);
            used_tills.extend(
                notes.last().map(|last| (*last, format!("{partition}/{}", key.number), length)),
            );
            notes_by_key.insert(format!("{partition}/{}", key.number), notes);
        }
        let prefix = format!("{partition}/");
        let scanned = shops.slips.scan().prefix(&prefix).query(|slip| slip.positions()).await?;
        let listed = Vec::from_iter(slips.into_iter().map(|(key, at)| (prefix.clone() + &key, at)));
        assert_eq!(scanned.items, listed, "a scan of a moment differs from a query");
    }

    let descending = shops.tills.scan().descending().query(|till| till.length()).await?.items;
    let expected = used_tills.iter().rev().map(|(_, key, length)| (key.clone(), *length));
    assert_eq!(descending, Vec::from_iter(expected), "a scan of a moment differs from its queries");
    used_tills.sort();
    let by_last = Vec::from_iter(used_tills.into_iter().map(|(_, key, _)| key));
    let found = shops.tills.by_last().keys().await?.items;
    assert_eq!(found, by_last, "a lookup in a moment differs from its queries");
    assert_eq!(shops.tills.by_last().count().await?, by_last.len() as u64);
    check_logs_and_totals(shops, &notes_by_key).await?;
    mirror.check(shops, &notes_by_key).await?;
    Ok(lengths)
}

async fn check_logs_and_totals(
    shops: &Keyspace<Shop>,
    notes: &BTreeMap<String, Vec<u64>>,
) -> Result {
    let mut totals = BTreeMap::<bool, Total>::new();
    for (key, notes) in notes.iter().filter(|(_, notes)| !notes.is_empty()) {
        *totals.entry(notes.len() % 2 == 1).or_default() +=
            Total { count: 1, sum: notes.len() as i128 };
        let latest = shops.tills.at(key).log().descending().limit(40).await?.items;
        let latest = Vec::from_iter(latest.iter().map(|item| item.value));
        assert_eq!(
            latest,
            Vec::from_iter(notes.iter().rev().take(40).copied()),
            "the log of {key} differs"
        );
    }
    let by_value = shops.tills.total_lengths().by_value().await?.items;
    assert_eq!(by_value, Vec::from_iter(totals), "a total differs from the states of its moment");
    Ok(())
}

/// Reads a short page of the present feeds on some node, so that later pages go on from any place.
pub(super) async fn follow(service: &Service, mirror: &mut Mirror, random: &mut Random) {
    let Some(host) = service.any_host(random) else { return };
    let shops = host.shops();
    let mut reader = mirror.clone();
    let read = async move { reader.read_short_page(&shops).await.map(|_| reader) };
    if let Some(Ok(reader)) = host.process.run(read).await {
        *mirror = reader;
    }
}
