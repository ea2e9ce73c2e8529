//! Reads the states of one group or family from a backup, one at a time.
//!
//! A backup has no transaction in doubt, so the saved states are those of one moment as they are.

use std::io::{self, BufReader, Read};

use consensus_core::{
    GroupId,
    eventual::Metadata,
    internal::{SavedHead, read_map_length},
    read_state,
    replica::StateType,
    scan::KeyRange,
    spans::Settlement,
};

use super::restore::Contents;
use crate::{
    base::known_bugs::KnownBug,
    config::sharding::family_of,
    group::hosted::HostedType,
    node::seed::format::{Part, Reader},
};

/// How the log of an eventual group begins its state: a map of three fields, and the first name.
const START_OF_METADATA: &[u8] = b"\x83\xa4view";

/// An export from a backup.
pub(crate) struct BackupExport<'a> {
    /// The group or family.
    pub(crate) name: &'a str,
    pub(crate) kind: &'static HostedType,
    pub(crate) keys: &'a KeyRange,
    pub(crate) write_line: &'a mut dyn FnMut(&str) -> io::Result<()>,
}

/// What an export says about its backup.
pub(crate) struct Moment {
    /// In milliseconds since 1970.
    pub(crate) time: u64,
    /// The messages of all groups that were sent and not yet acknowledged.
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
            // No state is decoded here, so any type will do.
            let mut replica = StateType::of::<Metadata>().replica(GroupId::named(&name));
            let head = replica.read_saved_head(&mut input).map_err(io::Error::other)?;
            messages += head.messages;
            if name == self.name || family_of(&name) == Some(self.name) {
                is_found = true;
                let regions = contents.header.sharded.get(self.name);
                self.read_group(head, regions.and_then(|all| all.get(&name)), &mut input)?;
            }
            io::copy(&mut input, &mut io::sink())?;
            contents.bytes += bytes - input.get_ref().limit();
        }
        contents.check_complete()?;
        if !is_found {
            let reason = format!("it has no group {:?}; see `backup check`", self.name);
            return Err(io::Error::other(reason));
        }
        Ok(Moment { time: contents.header.time, messages })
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
            if self.is_wanted(&key) && (is_owned || KnownBug::ExportIgnoresSpans.is_back()) {
                (self.write_line)(&line)?;
            }
        }
        Ok(())
    }

    fn is_wanted(&self, key: &str) -> bool {
        key >= self.keys.first() && self.keys.reaches(key)
    }
}
