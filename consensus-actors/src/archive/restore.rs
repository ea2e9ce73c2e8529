//! Reads a point of an archive: to check it, or to make a seed of it. Few objects are in memory at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Arguments,
    io,
};

use bytes::Bytes;
use consensus_core::{GroupId, msgpack::read_value};

use super::{
    objects::{Archive, data_path, is_loss},
    points::{Listed, PointName, Resolved},
};
use crate::{
    base::{known_bugs::ArchiveBug, timestamp::format_time},
    group::spool::Entries,
    node::{
        data_directory::seed::{
            Seed, WITH_REPLAY, check_parts,
            format::{Header, Part, Replay, Writer},
        },
        operations::backup::{
            copies::Mark,
            restore::{Contents, StateInfo},
        },
    },
    surroundings::{DiskPath, Surroundings, disk::Open},
};

/// Gets a line about each step of a long operation.
pub(crate) type Progress<'a> = &'a mut dyn FnMut(Arguments<'_>);

/// Gets the next parts for the file of a group.
type Sink<'a> = &'a mut dyn FnMut(GroupId, Vec<Part>) -> io::Result<()>;

/// What an operator can choose for a restore.
#[derive(Default)]
pub(crate) struct Choices {
    pub(crate) cluster: Option<String>,
    pub(crate) allows_any_build: bool,
    pub(crate) ignores_digests: bool,
}

/// What a restore has written.
pub(crate) struct Restored {
    pub(crate) contents: Contents,
    /// The programs that may start on it, unless each may.
    pub(crate) builds: Vec<String>,
    /// The number of groups with entries whose replay no digest confirms.
    pub(crate) unconfirmed: usize,
}

/// Reads the objects of one point.
pub(crate) struct PointReader<'a> {
    archive: &'a Archive,
    pub(crate) resolved: Resolved,
    progress: Progress<'a>,
}

/// The groups of a point, as far as they were read.
#[derive(Default)]
struct Assembly {
    groups: BTreeMap<GroupId, Assembled>,
    /// The group whose state is being read.
    current: Option<GroupId>,
    decisions: BTreeMap<String, Bytes>,
}

struct Assembled {
    /// Its index rises with each entry.
    info: StateInfo,
    state_bytes_read: u64,
    index_at_cut: u64,
}

impl<'a> PointReader<'a> {
    pub(crate) fn open(
        archive: &'a Archive,
        name: &PointName,
        progress: Progress<'a>,
    ) -> io::Result<Self> {
        let resolved = archive
            .resolve(name, &mut |left| progress(format_args!("{left} points are left to read")))?;
        Ok(Self { archive, resolved, progress })
    }

    /// Checks that each object matches its hash. That needs no key.
    pub(crate) fn check_hashes(&mut self) -> io::Result<()> {
        let paths = self.resolved.paths();
        let count = paths.len();
        for (done, answer) in self.archive.read_each(paths).enumerate() {
            (self.progress)(format_args!("{done} of {count} objects"));
            answer?;
        }
        Ok(())
    }

    /// Also checks that each group has a whole state, and all entries up to the point.
    pub(crate) fn check(&mut self) -> io::Result<Contents> {
        let (header, marks) = self.read_head()?;
        Ok(self.assemble(&header, &marks, &mut |_, _| Ok(()))?.into_contents(header))
    }

    /// Writes the point into `data` as the seed of a new cluster.
    pub(crate) fn restore(
        &mut self,
        choices: &Choices,
        surroundings: &Surroundings,
        data: &DiskPath,
    ) -> io::Result<Restored> {
        let (header, marks) = self.read_head()?;
        let tracks = &self.resolved.point.tracks;
        let has_entries = |mark: &&Mark| {
            tracks.get(&mark.name).is_some_and(|track| track.base_index < mark.index)
        };
        let replayed = Vec::from_iter(marks.iter().filter(has_entries));
        let is_confirmed =
            |mark: &Mark| mark.digest.as_ref().is_some_and(|digest| digest.index == mark.index);
        let unconfirmed = replayed.iter().filter(|mark| !is_confirmed(mark)).count();
        let is_any_build_safe = replayed.is_empty() || choices.allows_any_build;
        let builds = if is_any_build_safe { Vec::new() } else { self.suitable_builds()? };
        let mut new_header = header.clone();
        if let Some(name) = &choices.cluster {
            new_header.rename(name.clone());
        }
        let mut assembly = Assembly::default();
        Seed::create(surroundings, data, &new_header, |seed| {
            let mut files = SeedFiles { seed, writers: BTreeMap::new() };
            for mark in replayed {
                let digest = mark.digest.clone().filter(|_| !choices.ignores_digests);
                let replay = Part::Replay(Replay { builds: builds.clone(), digest });
                files.append(GroupId::named(&mark.name), vec![replay])?;
            }
            assembly =
                self.assemble(&header, &marks, &mut |group, parts| files.append(group, parts))?;
            for (done, group) in assembly.groups.keys().enumerate() {
                (self.progress)(format_args!("{done} of {} files are verified", header.groups));
                files.finish(*group)?;
            }
            seed.format = WITH_REPLAY;
            seed.builds.clone_from(&builds);
            seed.groups.extend(assembly.groups.keys());
            seed.decisions.clone_from(&assembly.decisions);
            Ok(())
        })?;
        Ok(Restored { contents: assembly.into_contents(header), builds, unconfirmed })
    }

    pub(crate) fn suitable_builds(&self) -> io::Result<Vec<String>> {
        let builds = &self.resolved.point.summary.builds;
        if !builds.is_empty() {
            return Ok(builds.iter().cloned().collect());
        }
        let before = self.resolved.last_with_build.as_ref();
        let before = before.map_or_else(
            || "an earlier point".to_owned(),
            |point| format!("--at {}", format_time(point.time)),
        );
        Err(io::Error::other(format!(
            "an update lies between this point and its full copy, so no single program has applied \
             its commands; choose {before} or a point of the next generation, or add --any-build if \
             the update has changed no command"
        )))
    }

    fn read_head(&self) -> io::Result<(Header, Vec<Mark>)> {
        let Resolved { name, point, .. } = &self.resolved;
        let first = point.cut.first().ok_or_else(|| incomplete("the header"))?;
        let stored = self.archive.read(&data_path(&name.generation, first))?;
        let parts = self.archive.parts_in(stored).map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => io::Error::other(format!(
                "the point is encrypted to {}; give --identity the file with that secret key",
                point.summary.recipients.join(" and ")
            )),
            _ => error,
        })?;
        let [Part::Header(header), Part::Preface(marks), ..] = &parts[..] else {
            return Err(incomplete("the header"));
        };
        Ok((header.clone(), read_value(marks).map_err(io::Error::other)?))
    }

    /// Passes the state of each group to `sink`, and then its entries up to the cut.
    fn assemble(
        &mut self,
        header: &Header,
        marks: &[Mark],
        sink: Sink<'_>,
    ) -> io::Result<Assembly> {
        let Resolved { name, point, .. } = &self.resolved;
        let hashes = Vec::from_iter(
            point.cut.iter().chain(point.bases.values().flatten()).chain(&point.logs),
        );
        let mut assembly = Assembly::default();
        let paths = hashes.iter().map(|hash| data_path(&name.generation, hash));
        for (done, answer) in self.archive.read_each(paths).enumerate() {
            (self.progress)(format_args!("{done} of {} objects", hashes.len()));
            let parts = answer.and_then(|stored| self.archive.parts_in(stored))?;
            for part in parts {
                assembly.add(part, marks, sink)?;
            }
        }
        assembly.check_complete(header)?;
        Ok(assembly)
    }
}

impl Assembly {
    fn add(&mut self, part: Part, marks: &[Mark], sink: Sink<'_>) -> io::Result<()> {
        match part {
            Part::Header(_) | Part::Preface(_) => {}
            Part::Group { name, index, bytes } => {
                let id = GroupId::named(&name);
                let mark = marks.iter().find(|mark| mark.name == name);
                let index_at_cut = mark.map_or(index, |mark| mark.index);
                let info = StateInfo { group: name, index, bytes };
                self.groups.insert(id, Assembled { info, state_bytes_read: 0, index_at_cut });
                self.current = Some(id);
            }
            Part::State(chunk) => {
                let id = self.current.ok_or_else(|| incomplete("a state"))?;
                self.groups
                    .entry(id)
                    .and_modify(|group| group.state_bytes_read += chunk.len() as u64);
                sink(id, vec![Part::State(chunk)])?;
            }
            Part::Entries(entries) => self.add_entries(&entries, sink)?,
            Part::Decision(name, value) => drop(self.decisions.insert(name, value)),
            Part::KeyState(..)
            | Part::Entry(_)
            | Part::Settle(_)
            | Part::NewCluster(_)
            | Part::Replay(_)
            | Part::Failed(_)
            | Part::End => return Err(incomplete("an object")),
        }
        Ok(())
    }

    /// The log also has entries of deleted groups, from before a later base, and after the cut.
    fn add_entries(&mut self, entries: &Entries, sink: Sink<'_>) -> io::Result<()> {
        let Some(group) = self.groups.get_mut(&entries.group) else { return Ok(()) };
        let Some(mut next) = entries.continuing(group.info.index) else { return Ok(()) };
        if !ArchiveBug::ReplayPassesPoint.is_back() {
            next.commands.truncate(group.index_at_cut.saturating_sub(next.after) as usize);
        }
        group.info.index = next.last();
        sink(next.group, next.commands.into_iter().map(Part::Entry).collect())
    }

    fn check_complete(&self, header: &Header) -> io::Result<()> {
        for Assembled { info, state_bytes_read, index_at_cut } in self.groups.values() {
            let is_beyond_cut =
                info.index > *index_at_cut && !ArchiveBug::ReplayPassesPoint.is_back();
            if info.bytes != *state_bytes_read || info.index < *index_at_cut || is_beyond_cut {
                return Err(incomplete(&format!("the group {:?}", info.group)));
            }
        }
        if self.groups.len() != header.groups {
            return Err(incomplete("the list of groups"));
        }
        Ok(())
    }

    fn into_contents(self, header: Header) -> Contents {
        let mut states = Vec::from_iter(self.groups.into_values().map(|group| group.info));
        states.sort_by(|left, right| left.group.cmp(&right.group));
        let bytes = states.iter().map(|state| state.bytes).sum();
        Contents { header, states, decisions: self.decisions.len(), bytes }
    }
}

fn incomplete(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what} is incomplete"))
}

/// Writes the files of all groups side by side. They may be too many to keep them open.
struct SeedFiles<'a> {
    seed: &'a Seed,
    writers: BTreeMap<GroupId, Writer<Vec<u8>>>,
}

impl SeedFiles<'_> {
    fn append(&mut self, group: GroupId, parts: Vec<Part>) -> io::Result<()> {
        let mode = if self.writers.contains_key(&group) { Open::Write } else { Open::Create };
        let writer = self.writers.entry(group).or_insert_with(|| Writer::new(Vec::new()));
        parts.iter().try_for_each(|part| writer.put(part))?;
        let path = self.seed.file_of(group);
        let written =
            path.open(mode).and_then(|file| file.write_at(file.length()?, &writer.take_written()));
        written.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
    }

    /// Ends a file, makes it durable, and reads it back.
    fn finish(&mut self, group: GroupId) -> io::Result<()> {
        self.append(group, self.seed.last_parts(group).chain([Part::End]).collect())?;
        let file = self.seed.file_of(group).open_cursor(Open::Write)?;
        file.sync()?;
        check_parts(file)
    }
}

/// Returns the latest point before a damaged one whose objects are all intact, or else the earliest
/// such point after it.
pub(crate) fn nearest_intact(
    archive: &Archive,
    listing: &[Listed],
    damaged: &PointName,
    progress: Progress<'_>,
) -> io::Result<Option<PointName>> {
    let mut candidates = Vec::from_iter(listing.iter().flat_map(|listed| &listed.points));
    candidates.retain(|point| *point != damaged);
    candidates.sort_by_key(|point| (point.time > damaged.time, point.time.abs_diff(damaged.time)));
    // Later points inherit a damaged object, so they need not be read.
    let mut lost_numbers = Vec::new();
    let mut intact = BTreeSet::new();
    for point in candidates {
        let is_lost = |(generation, first): &(&String, u64)| {
            **generation == point.generation && point.number >= *first
        };
        if lost_numbers.iter().any(is_lost) {
            continue;
        }
        let mut first_in_need = None;
        let resolved = archive.resolve(point, &mut |number| first_in_need = Some(number));
        let verified = resolved.and_then(|resolved| {
            let unread = &resolved.paths() - &intact;
            for (path, answer) in unread.iter().zip(archive.read_each(unread.iter().cloned())) {
                progress(format_args!(
                    "looking for an intact point: {} objects are read",
                    intact.len()
                ));
                first_in_need = resolved.inherited.get(path).copied();
                answer?;
                intact.insert(path.clone());
            }
            Ok(())
        });
        match verified {
            Err(error) if is_loss(&error) => {
                lost_numbers.extend(first_in_need.map(|first| (&point.generation, first)))
            }
            verified => return verified.map(|()| Some(point.clone())),
        }
    }
    Ok(None)
}
