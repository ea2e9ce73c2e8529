//! Exports and scans among splits and transactions.

use std::{ops::Range, time::Duration};

use tokio::time::sleep;

use super::{play, run};
use crate::{
    config::sharding::Sharding,
    node::data_directory::seed::{
        format::{Part, Reader},
        write_all_parts,
    },
    testing::virtual_time::search::{
        callers::{Work, grow},
        exports::{check_backup, check_cluster},
        operator::{Operator, split_at},
        plan::Plan,
        rest::{await_service, eventually},
    },
};

// Goal: among transactions and splits, an export from the cluster or from a backup has each key once,
// with all acknowledged changes. Method: each backup that the operator saves is exported.
#[test]
fn exports_have_each_key_once() {
    let plan = Plan { sharding: Sharding::Range, work: vec![Work::Transfer], ..Plan::calm(3) };
    play(plan, async |service, operator, _| {
        let host = service.await_host(1).await;
        let keys = Vec::from_iter(service.keys().into_iter().filter(|key| key.family == 0));
        for key in &keys {
            grow(service, &host, *key, 1).await;
        }
        for key in keys.into_iter().skip(1).take(3) {
            let export = async {
                for _ in 0..3 {
                    operator.save_backup().await.expect("the cluster serves");
                    check_cluster(service, 0).await;
                    sleep(Duration::from_millis(20)).await;
                }
            };
            tokio::join!(split_at(service, &host, key), export);
        }
    });
}

/// Returns the parts of a backup, and the place of the parts of one group.
fn parts_around(backup: &[u8], group: &str) -> (Vec<Part>, Range<usize>) {
    let mut reader = Reader::new(backup).unwrap();
    let parts = Vec::from_iter(std::iter::from_fn(|| reader.next_part().unwrap()));
    let is_first = |part: &Part| matches!(part, Part::Group { name, .. } if name == group);
    let first = parts.iter().position(is_first).expect("the backup has the group");
    let pieces =
        parts[first + 1..].iter().take_while(|part| matches!(part, Part::State(_))).count();
    (parts, first..first + 1 + pieces)
}

// Goal: the keys that a region has handed over, and not yet removed, are exported once. Method: a
// backup after a split gets the source's states from before it.
#[test]
fn handed_over_keys_are_exported_once() {
    run(Plan { sharding: Sharding::Range, ..Plan::calm(1) }, async |service, random| {
        let mut operator = Operator::new(&service, random);
        let host = service.await_host(1).await;
        let key = service.keys()[1];
        grow(&service, &host, key, 1).await;
        let before = operator.last_backup().await;
        split_at(&service, &host, key).await;
        let after = eventually("a backup with the new region", async || {
            let backup = operator.last_backup().await;
            let Ok(Some(Part::Header(header))) = Reader::new(&*backup.bytes).unwrap().next_part()
            else {
                panic!("a backup begins with its header");
            };
            let owners = header
                .sharded
                .get("left")
                .into_iter()
                .flatten()
                .filter(|(_, keys)| keys.kept.is_some());
            if owners.count() > 1 { Ok(backup) } else { Err("the split goes on".to_owned()) }
        })
        .await;

        let (old_parts, old_source) = parts_around(&before.bytes, "left.1-of-1");
        let (mut parts, source) = parts_around(&after.bytes, "left.1-of-1");
        parts.splice(source, old_parts[old_source].to_vec());
        let mut backup = Vec::new();
        write_all_parts(&mut backup, |out| parts.iter().try_for_each(|part| out.put(part)))
            .unwrap();
        check_backup(&backup, &before.lengths);
    });
}

// Goal: a scan in either order lists the keys that an acknowledged transaction has created. Method:
// the coordinator loses its power before the second group has learned the decision.
#[test]
fn scan_waits_for_locked_keys() {
    run(Plan { groups: 2, ..Plan::calm(3) }, async |service, _| {
        await_service(&service).await;
        let mut keys = Vec::from_iter((0..6).map(|number| format!("k0{number}")));
        let family = service.running(1).handles.families[0].clone();
        let calls = keys.iter().map(|key| family.at(key).grant(7));
        family.transaction().calls(calls).commit().await.unwrap();
        service.machines.crash(1, true);

        let family = service.running(2).handles.families[0].clone();
        let list = async |is_descending| {
            let attempt = async || {
                let scan = if is_descending { family.scan().descending() } else { family.scan() };
                let page = scan.keys().await.map_err(|error| error.to_string())?;
                page.next.is_none().then_some(page.items).ok_or_else(|| "it ends early".to_owned())
            };
            eventually("a whole scan", attempt).await
        };
        let (upwards, downwards) = tokio::join!(list(false), list(true));
        assert_eq!(upwards, keys, "a scan misses keys");
        keys.reverse();
        assert_eq!(downwards, keys, "a scan misses keys");
    });
}
