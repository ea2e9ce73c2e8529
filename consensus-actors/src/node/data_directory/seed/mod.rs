//! `seed/` in a data directory: the first state of a cluster that was restored or recovered.
//!
//! It has `seed.json`, `decisions`, and a file for each group. A group's file has a state, then log
//! entries, then the index after which the new cluster continues.

pub(crate) mod first_state;
pub(crate) mod format;
mod replay;
pub(crate) mod spans;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, BufReader, BufWriter, Read, Write},
};

use bytes::Bytes;
use consensus_core::{
    GroupId, Index, LogProtocol, Membership, Token, codec::Encode, internal::Builds,
    regions::RegionKeys, snapshot::Cut, sorted::SortedMap, spans::Settlement,
};
use serde::{Deserialize, Serialize};

use crate::{
    base::error::{Code, Error, Result},
    net::{keys::renewal::Renewal, transport::Restore},
    node::data_directory::{
        family_file::FAMILIES_FILE, identity_file::IdentityFile,
        missing_journal::is_empty_directory, region_file::Splits,
    },
    storage::durable_file::replace_json,
    surroundings::{DiskPath, FileCursor, Platform, Surroundings, disk::Open},
};
use format::{Header, Part, Reader, Writer};
use spans::Sharded;

pub(in crate::node) const DIRECTORY: &str = "seed";
pub(in crate::node) const MANIFEST: &str = "seed.json";
const DECISIONS: &str = "decisions";
const FORMAT: u32 = 1;

/// The format with a sharded family.
const WITH_REGIONS: u32 = 2;
/// The format with entries from an archive.
pub(crate) const WITH_REPLAY: u32 = 3;

pub(crate) type FileWriter<'a> = Writer<BufWriter<&'a mut dyn Write>>;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Seed {
    pub(crate) format: u32,
    pub(crate) cluster: String,
    /// See [`Header::former_names`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former_names: Vec<String>,
    /// Nodes with another id, or without one, are refused.
    pub(crate) id: u64,
    /// All logs begin after this index, and so do the epochs and places of sagas.
    pub(crate) first_index: u64,
    pub(crate) key_epoch: Option<u64>,
    /// See [`Header::time`]. Earlier releases have not stored it.
    pub(crate) time: Option<u64>,
    /// See [`format::Replay::builds`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) builds: Vec<String>,
    pub(crate) groups: BTreeSet<GroupId>,
    /// See [`Header::sharded`].
    #[serde(default, skip_serializing_if = "SortedMap::is_empty")]
    pub(crate) sharded: Sharded,
    #[serde(default, skip_serializing_if = "Splits::is_empty")]
    pub(crate) splits: Splits,
    #[serde(skip)]
    pub(crate) decisions: BTreeMap<String, Bytes>,
    #[serde(skip)]
    directory: Option<DiskPath>,
    /// The build of the node that runs the entries, and the others whose commands it may run.
    #[serde(skip)]
    replayed_by: Option<Builds>,
}

/// Returns what a node knows about the restore with which its cluster began. A founder has the
/// seed, and a node that has joined has stored what its peers told it.
pub(in crate::node) fn restore_of(seed: Option<&Seed>, identity: &IdentityFile) -> Option<Restore> {
    match seed {
        Some(seed) => {
            Some(Restore { at: seed.first_index, former_names: seed.former_names.clone() })
        }
        None => identity.restore.clone(),
    }
}

impl Seed {
    pub(in crate::node) fn replayed_by(self, builds: Builds) -> Self {
        Self { replayed_by: Some(builds), ..self }
    }

    /// Returns how the keys must be renewed for the new cluster, if the old one had keys.
    pub(crate) fn key_renewal(&self) -> Option<Renewal> {
        // The first index is the time of the restore in microseconds.
        Some(Renewal { old_epoch: self.key_epoch?, restored_at_ms: self.first_index / 1_000 })
    }

    /// Writes a seed into an empty data directory, of which each founder of the new cluster then
    /// gets a copy. `fill` adds the groups and decisions. After an error the directory is as it
    /// was.
    pub(crate) fn create(
        surroundings: &Surroundings,
        data: &DiskPath,
        header: &Header,
        fill: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        check_empty(data)?;
        let first_index = first_index(header, surroundings.clocks.wall().0)?;
        let is_new = !data.exists();
        let directory = data.join(DIRECTORY);
        let mut seed = Self {
            format: if header.sharded.is_empty() { FORMAT } else { WITH_REGIONS },
            sharded: header.sharded.clone(),
            splits: header.splits.clone(),
            cluster: header.cluster.clone(),
            former_names: header.former_names.clone(),
            id: surroundings.platform.random()?,
            first_index,
            key_epoch: header.key_epoch,
            time: Some(header.time),
            builds: Vec::new(),
            groups: BTreeSet::new(),
            decisions: BTreeMap::new(),
            directory: Some(directory.clone()),
            replayed_by: None,
        };
        directory.create_directory()?;
        let written = fill(&mut seed).and_then(|()| seed.finish(data, header));
        if written.is_err() {
            directory.remove().ok();
            data.join(FAMILIES_FILE).remove().ok();
            if is_new && data.list().is_ok_and(|names| names.is_empty()) {
                data.remove().ok();
            }
        }
        written
    }

    /// Completes a seed whose groups are written: adds the decisions, the sizes of the families and
    /// the manifest. It then opens the seed, so that a fault shows now and not at a node's start.
    fn finish(&self, data: &DiskPath, header: &Header) -> io::Result<()> {
        let directory = data.join(DIRECTORY);
        write_parts(&directory.join(DECISIONS), |out| {
            for (name, value) in &self.decisions {
                out.put(&Part::Decision(name.clone(), value.clone()))?;
            }
            Ok(())
        })?;
        replace_json(data, FAMILIES_FILE, &header.families)?;
        // The manifest comes last, so that a seed that has one is whole, also after a crash.
        directory.sync_directory()?;
        replace_json(&directory, MANIFEST, self)?;
        Self::open(data).map_err(io::Error::other)?;
        Ok(())
    }

    /// Writes the file of a group. `write` puts its state and its log entries.
    pub(crate) fn add_group(
        &mut self,
        group: GroupId,
        write: impl FnOnce(&mut FileWriter<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        self.groups.insert(group);
        write_parts(&self.file_of(group), |out| {
            write(out)?;
            self.last_parts(group).try_for_each(|part| out.put(&part))
        })
    }

    /// Returns the parts that follow the entries of a group. They say which keys it owns if it is a
    /// region, and after which index its log continues in the new cluster.
    pub(crate) fn last_parts(&self, group: GroupId) -> impl Iterator<Item = Part> + use<> {
        let settlement = self.settlement(group).cloned().map(Part::Settle);
        settlement.into_iter().chain([Part::NewCluster(self.first_index)])
    }

    /// Returns the keys of a region in the new cluster, or `None` for any other group.
    pub(crate) fn settlement(&self, group: GroupId) -> Option<&Settlement> {
        self.sharded
            .values()
            .flatten()
            .find(|(name, _)| GroupId::named(name) == group)
            .map(|(_, settlement)| settlement)
    }

    /// Returns the keys with which a region begins.
    pub(crate) fn keys_of(&self, region: &str) -> Option<RegionKeys> {
        let Settlement { span, epoch, .. } =
            self.sharded.values().find_map(|regions| regions.get(region))?.clone();
        Some(RegionKeys { span, epoch, is_pinned: self.splits.regions.get(region) == Some(&true) })
    }

    /// Reads the seed of a data directory, if it has one.
    pub(crate) fn open(data: &DiskPath) -> Result<Option<Self>> {
        let directory = data.join(DIRECTORY);
        if !directory.exists() {
            return Ok(None);
        }
        let seed = Self::read(&directory).map_err(|error| {
            let message = format!(
                "{} cannot be read: {error}; copy it again, or, if the program has its own `Disk`, \
                 write it with `disk::run_subcommand`",
                directory.display()
            );
            Error::new(Code::Disk, message)
        })?;
        Ok(Some(seed))
    }

    /// Reads the manifest and the decisions. The files of the groups are read only when they are
    /// needed, so the seed remembers its `directory`.
    fn read(directory: &DiskPath) -> io::Result<Self> {
        let mut seed: Self = serde_json::from_slice(&directory.join(MANIFEST).read()?)?;
        if !(FORMAT..=WITH_REPLAY).contains(&seed.format) {
            return Err(io::Error::other("a later release has written it"));
        }
        let mut decisions = read_parts(&directory.join(DECISIONS))?;
        while let Some(Part::Decision(name, value)) = decisions.next_part()? {
            seed.decisions.insert(name, value);
        }
        Ok(Self { directory: Some(directory.clone()), ..seed })
    }

    /// Returns the groups that begin on all founders.
    pub(crate) fn unsharded_groups(&self) -> BTreeSet<GroupId> {
        let regions =
            self.sharded.values().flatten().map(|(name, _)| GroupId::named(name)).collect();
        self.groups.difference(&regions).copied().collect()
    }

    pub(crate) fn file_of(&self, group: GroupId) -> DiskPath {
        let directory = self.directory.as_ref().expect("`create` and `open` set it");
        directory.join(format!("{:016x}", group.0))
    }

    pub(crate) fn cut(&self, membership: Membership) -> Cut {
        Cut { index: Index(self.first_index), term: 1, membership }
    }

    /// Puts before a group's `records` from the journal those that tell protocol `P` that its log
    /// begins at the seed's state. The journal never stores them, so they are made anew at each
    /// start. Does nothing once the journal has dropped the records that follow them.
    pub(crate) fn prepend_records<P: LogProtocol>(
        &self,
        founders: Membership,
        records: &mut Vec<(Token, Bytes)>,
    ) {
        let first = P::first_records(&self.cut(founders));
        // Tokens number a group's records from 1, so this checks that there would be no gap.
        let journal_follows = records.first().is_none_or(|(token, record)| {
            token.0 == first.len() as u64 + 1 && P::has_written(record)
        });
        if journal_follows {
            let tokens = (1..).map(Token);
            let encoded = first.iter().map(|record| record.encoded().into());
            records.splice(..0, tokens.zip(encoded));
        }
    }

    /// Refuses the first start of a program that may not replay the entries, before it has changed
    /// the data directory.
    pub(in crate::node) fn check_first_start(
        &self,
        data: &DiskPath,
        platform: &dyn Platform,
    ) -> Result {
        if self.builds.is_empty() || IdentityFile::read(data)?.is_some() {
            return Ok(());
        }
        replay::check_build(&self.builds, platform).map_err(|error| {
            Error::new(Code::Backup, format!("{} cannot be restored: {error}", data.display()))
        })
    }
}

pub(crate) fn check_empty(data: &DiskPath) -> io::Result<()> {
    if data.exists() && !is_empty_directory(data)? {
        return Err(io::Error::other(format!(
            "{} is not empty; name a new directory",
            data.display()
        )));
    }
    Ok(())
}

pub(in crate::node) fn read_parts(path: &DiskPath) -> io::Result<Reader<BufReader<FileCursor>>> {
    Reader::new(BufReader::new(path.open_cursor(Open::Read)?))
}

/// Creates a file of parts, makes its content durable, and reads it back.
fn write_parts(
    path: &DiskPath,
    write: impl FnOnce(&mut FileWriter<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut file = path.open_cursor(Open::Create)?;
    write_all_parts(&mut file, write)?;
    file.sync()?;
    check_parts(path.open_cursor(Open::Read)?)
}

/// Writes the parts that `write` puts, and then the end.
pub(crate) fn write_all_parts<T>(
    file: &mut dyn Write,
    write: impl FnOnce(&mut FileWriter<'_>) -> io::Result<T>,
) -> io::Result<T> {
    let mut out = Writer::new(BufWriter::new(file));
    let output = write(&mut out)?;
    out.finish()?;
    Ok(output)
}

/// Reads all parts of a file, and so verifies their checksums.
pub(crate) fn check_parts(file: impl Read) -> io::Result<()> {
    let mut parts = Reader::new(BufReader::new(file))?;
    while parts.next_part()?.is_some() {}
    Ok(())
}

/// Returns the index after which the logs of a new cluster begin.
///
/// It is the present time in microseconds, so that indexes and fencing tokens never go back. No group
/// averages an entry each microsecond, so this is above the indexes of the old cluster, and of
/// clusters restored from the same backup before.
fn first_index(header: &Header, now_ms: u64) -> io::Result<u64> {
    if now_ms * 1_000 > header.index_max {
        return Ok(now_ms * 1_000);
    }
    if now_ms <= header.time {
        return Err(io::Error::other(format!(
            "this machine's clock is behind the data by {} s; correct it",
            (header.time - now_ms).div_ceil(1_000)
        )));
    }
    // The old cluster was itself restored by a clock that was ahead, so its lead is kept.
    Ok(header.index_max + (now_ms - header.time) * 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a restore by a clock that was ahead prevents no later one, and indexes still rise. A
    // clock that is behind the backup is refused.
    #[test]
    fn indexes_from_the_future_keep_rising() {
        let header = |index_max| Header { time: 1_000, index_max, ..Header::default() };
        assert_eq!(first_index(&header(7), 1_500).unwrap(), 1_500_000);
        assert_eq!(first_index(&header(9_000_000), 1_500).unwrap(), 9_500_000);
        assert_eq!(first_index(&header(9_000_000), 1_600).unwrap(), 9_600_000);
        assert!(first_index(&header(950_000), 900).is_err());
    }
}
