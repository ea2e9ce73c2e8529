//! Checks exports against what the callers know.

use consensus_core::{Keyed, scan::KeyRange};
use serde_json::Value;

use super::{
    model::Lengths,
    program::{Account, FAMILIES},
    service::Service,
};
use crate::{
    group::hosted::HostedType,
    node::{data_directory::seed::format::Reader, operations::backup::export::BackupExport},
    replicated::{export::read_states, lookup::key_order::NumberRange, scan::ScanPlan},
};

pub(super) const KIND: &HostedType = HostedType::of::<Keyed<Account>>();

/// Exports both families from a backup that was begun when the accounts had these lengths.
pub(super) fn check_backup(backup: &[u8], lengths: &Lengths) {
    for (family, name) in FAMILIES.into_iter().enumerate() {
        let mut lines = Vec::new();
        let write_line = &mut |line: &str| {
            lines.push(line.to_owned());
            Ok(())
        };
        let export = BackupExport {
            name,
            kind: KIND,
            keys: &KeyRange::default(),
            numbers: &NumberRange::ALL,
            write_line,
        };
        if let Err(error) = Reader::new(backup).and_then(|parts| export.run(parts)) {
            // The family may not have begun.
            assert!(error.to_string().contains("it has no group"), "an export fails: {error}");
        }
        check_lines(family, &lines, lengths);
    }
}

/// Exports a family from the cluster, which must be without faults.
pub(super) async fn check_cluster(service: &Service, family: usize) {
    let lengths = service.model.borrow().lengths();
    let plan = ScanPlan::new(service.hosts()[0].handles.families[family].sinks());
    let page = read_states(plan).await.expect("the cluster serves");
    let lines =
        page.items.into_iter().map(|(key, state)| KIND.export_line(Some(&key), state).unwrap());
    check_lines(family, &Vec::from_iter(lines), &lengths);
}

fn check_lines(family: usize, lines: &[String], lengths: &Lengths) {
    let mut exported = Lengths::new();
    for line in lines {
        let line: Value = serde_json::from_str(line).unwrap();
        let key = Service::key_of(family, line["key"].as_str().unwrap());
        let length = line["state"]["notes"].as_array().unwrap().len() as u64;
        assert!(exported.insert(key, length).is_none(), "an export has a key twice: {key:?}");
    }
    for (key, length) in lengths.iter().filter(|(key, _)| key.family == family) {
        assert!(exported.get(key).unwrap_or(&0) >= length, "an export lacks a change of {key:?}");
    }
}
