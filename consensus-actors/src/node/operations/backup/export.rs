//! Reads the states of one group or family from a backup or a restored directory, one at a time.
//!
//! A backup has no transaction in doubt, so the saved states are those of one moment as they are.

use std::{
    collections::BTreeSet,
    io::{self, BufReader, Read},
    sync::Arc,
};

use consensus_core::{
    GroupId,
    eventual::Metadata,
    internal::{Inspection, SavedHead, read_map_length},
    read_state,
    replica::{AnyReplica, StateType},
    scan::KeyRange,
    spans::Settlement,
};

use super::restore::Contents;
use crate::{
    config::sharding::{first_groups, is_part_of},
    group::hosted::HostedType,
    node::data_directory::{
        family_file::read_families,
        identity_file::IdentityFile,
        seed::{
            Seed,
            format::{Part, Reader},
            read_parts,
        },
    },
    replicated::lookup::key_order::NumberRange,
    surroundings::{DiskPath, Surroundings},
};

/// How the log of an eventual group begins its state: a map of three fields, and the first name.
const START_OF_METADATA: &[u8] = b"\x83\xa4view";

/// An export from a backup.
pub(crate) struct BackupExport<'a> {
    /// The group, family or keyspace.
    pub(crate) name: &'a str,
    pub(crate) kind: &'static HostedType,
    /// The stored keys.
    pub(crate) keys: &'a KeyRange,
    /// Selects among those, if they are integers.
    pub(crate) numbers: &'a NumberRange,
    pub(crate) write_line: &'a mut dyn FnMut(&str) -> io::Result<()>,
}

/// What an export says about its backup.
pub(crate) struct Moment {
    /// In milliseconds since 1970. The seed of an earlier release has none.
    pub(crate) time: Option<u64>,
    /// The messages of all groups that were sent and not yet acknowledged. For a restored
    /// directory, only those of the exported groups.
    pub(crate) messages: u64,
}

impl BackupExport<'_> {
    /// Reads and verifies the whole backup.
    pub(crate) fn run(mut self, mut parts: Reader<impl Read>) -> io::Result<Moment> {
        let mut contents = Contents::begin(&mut parts)?;
        let mut messages = 0;
        let mut is_found = false;
        while let Some(part) = parts.next_part()? {
            contents.count(&part)?;
            let Part::Group { name, bytes, .. } = part else { continue };
            let mut input = BufReader::new(parts.by_ref().take(bytes));
            let head = read_head(GroupId::named(&name), &mut input)?;
            messages += head.messages;
            if is_part_of(&name, self.name) {
                is_found = true;
                let regions = contents.header.sharded.get(self.name);
                self.read_group(head, regions.and_then(|all| all.get(&name)), &mut input)?;
            }
            io::copy(&mut input, &mut io::sink())?;
            contents.bytes += bytes - input.get_ref().limit();
        }
        contents.check_complete()?;
        if !is_found {
            return Err(self.not_found());
        }
        Ok(Moment { time: Some(contents.header.time), messages })
    }

    /// Reads the seed that a restore has written. A large family on disk needs room in `scratch`.
    pub(crate) fn run_on_seed(
        mut self,
        data: &DiskPath,
        scratch: &DiskPath,
        surroundings: &Surroundings,
    ) -> io::Result<Moment> {
        let has_run = IdentityFile::read(data).map_err(io::Error::other)?.is_some();
        let seed = Seed::open(data).map_err(io::Error::other)?.filter(|_| !has_run);
        let reason =
            "name a directory that `backup restore` has written, and on which no node has run";
        let seed = Arc::new(seed.ok_or_else(|| io::Error::other(reason))?);
        let kind = self.kind;
        let mut messages = 0;
        for group in self.groups_in(&seed, data)? {
            if seed.has_only_state(group)? {
                let mut input = BufReader::new(read_parts(&seed.file_of(group))?);
                let head = read_head(group, &mut input)?;
                messages += head.messages;
                self.read_group(head, seed.settlement(group), &mut input)?;
            } else {
                let mut read = |replica: &AnyReplica| {
                    messages += replica.effects().outbox().len() as u64;
                    self.read_replica(replica)
                };
                seed.with_replica(group, kind, scratch, surroundings, &mut read)?;
            }
        }
        Ok(Moment { time: seed.time, messages })
    }

    fn groups_in(&self, seed: &Seed, data: &DiskPath) -> io::Result<Vec<GroupId>> {
        let size = read_families(data)
            .map_err(io::Error::other)?
            .get(self.name)
            .map_or(0, |size| *size as usize);
        let mut names = BTreeSet::from([self.name.to_owned()]);
        names.extend(first_groups(self.name, size));
        names.extend(
            seed.sharded.get(self.name).into_iter().flat_map(|regions| regions.keys().cloned()),
        );
        let groups = Vec::from_iter(
            names
                .iter()
                .map(|name| GroupId::named(name))
                .filter(|group| seed.groups.contains(group)),
        );
        if groups.is_empty() { Err(self.not_found()) } else { Ok(groups) }
    }

    fn not_found(&self) -> io::Error {
        io::Error::other(format!("it has no group {:?}; see `backup check`", self.name))
    }

    fn read_replica(&mut self, replica: &AnyReplica) -> io::Result<()> {
        let states = Inspection(replica);
        let keys = self.keys;
        for key in states.keys(keys.first()).take_while(|key| keys.reaches(key)) {
            let encoded = states.encode(&key, usize::MAX).map_err(io::Error::other)?;
            self.read_states(replica.program().form(), None, &mut encoded.as_slice())?;
        }
        replica.read_failure().map_or(Ok(()), |failure| Err(io::Error::other(failure)))
    }

    fn read_group(
        &mut self,
        head: SavedHead,
        settlement: Option<&Settlement>,
        input: &mut dyn Read,
    ) -> io::Result<()> {
        self.check_version(head.version.max(head.form))?;
        // The protocol is a setting, so only the data shows whether the group was eventual.
        let mut start = Vec::new();
        input.take(START_OF_METADATA.len() as u64).read_to_end(&mut start)?;
        if let Some(machine) = self.kind.merge.filter(|_| start == START_OF_METADATA) {
            input.read_to_end(&mut start)?;
            if let Ok(metadata) = read_state::<Metadata>(&mut &*start) {
                for (key, state) in metadata.export(machine).map_err(io::Error::other)? {
                    if self.is_wanted(&key) {
                        let line = self.kind.export_line(self.kind.has_keys.then_some(&key), state);
                        (self.write_line)(&line.map_err(io::Error::other)?)?;
                    }
                }
                return Ok(());
            }
        }
        self.read_states(head.form, settlement, &mut start.chain(input))
    }

    /// An earlier release would silently leave out the fields that it does not know.
    fn check_version(&self, saved: u32) -> io::Result<()> {
        let known = self.kind.state.program.version();
        if saved > known {
            return Err(io::Error::other(format!(
                "its states have version {saved}, and this program has {known}; use a later release"
            )));
        }
        Ok(())
    }

    fn read_states(
        &mut self,
        form: u32,
        settlement: Option<&Settlement>,
        mut input: &mut dyn Read,
    ) -> io::Result<()> {
        if !self.kind.has_keys {
            let line = self.kind.read_export_line(None, form, input).map_err(io::Error::other)?;
            return (self.write_line)(&line);
        }
        for _ in 0..read_map_length(&mut input).map_err(io::Error::other)? {
            let key: String = read_state(&mut input).map_err(io::Error::other)?;
            // Only decoding a state shows where it ends.
            let line = self.kind.read_export_line(Some(&key), form, input);
            let line = line.map_err(io::Error::other)?;
            // During a hand-over, two regions have copies of the same keys.
            let is_owned = settlement.is_none_or(|Settlement { layout, kept, .. }| {
                kept.as_ref().is_some_and(|span| layout.is_in(key.as_bytes(), span))
            });
            if self.is_wanted(&key) && is_owned {
                (self.write_line)(&line)?;
            }
        }
        Ok(())
    }

    fn is_wanted(&self, key: &str) -> bool {
        key >= self.keys.first() && self.keys.reaches(key) && self.numbers.contains(key)
    }
}

fn read_head(group: GroupId, input: &mut dyn Read) -> io::Result<SavedHead> {
    // No state is decoded here, so any type will do.
    StateType::of::<Metadata>().replica(group).read_saved_head(input).map_err(io::Error::other)
}
