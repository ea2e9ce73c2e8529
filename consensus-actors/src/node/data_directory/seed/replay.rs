//! Builds the first state of a group from its file in the seed.
//!
//! The entries in that file run the user's commands. Those from an archive must do what they did in
//! the old cluster, so they come with [conditions](Replay).

use std::{
    io::{self, BufReader, Read},
    sync::Arc,
};

use consensus_core::{
    Decided, GroupId, Index, Membership,
    divergence::Report,
    replica::{AnyReplica, AnyState},
    snapshot::{self, Cut, Draft},
};

use super::{
    Seed,
    format::{Part, Reader, Replay, damaged},
    read_parts, write_parts,
};
use crate::{
    group::{
        hosted::HostedType,
        replica::{
            disk::file::{Budget, DirectoryId, LoadError, Owner, ReplicaFile, SeedPart},
            spare::SpareCopies,
        },
    },
    storage::journal::FileDisk,
    surroundings::{DiskPath, Platform, Surroundings},
};

/// A replica on disk writes its decoded states to their rows when they take so much memory.
const DECODED_BYTES_MAX: usize = 2 << 20;

/// A replay logs its progress once in so many entries.
const PROGRESS_EVERY: u64 = 50_000;

/// A tool builds a family in memory if its file is no longer than so many chunks.
const IN_MEMORY_CHUNKS_MAX: usize = 128;

/// Refuses a program that is not one of `builds`. Without any, each program is allowed.
pub(crate) fn check_build(builds: &[String], platform: &dyn Platform) -> io::Result<()> {
    if builds.is_empty() {
        return Ok(());
    }
    let own = platform.program_hash()?;
    if builds.contains(&own) {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "its commands were applied by the program with the SHA-256 {}, and this program has {own}; \
         use that program, or restore with --any-build if the commands of this one do the same",
        builds.join(" or ")
    )))
}

impl Seed {
    /// Fills an empty replica from the file of its group: loads the saved state, applies the log
    /// entries, and moves on to the new cluster's first index. A region keeps only the keys that
    /// were settled on it. All founders get the same state.
    pub(crate) fn build(
        &self,
        replica: &mut AnyReplica,
        group: GroupId,
        kind: &HostedType,
        platform: &Arc<dyn Platform>,
    ) -> io::Result<()> {
        let mut parts = read_parts(&self.file_of(group))?;
        let mut ahead = Lookahead {
            parts: read_parts(&self.file_of(group))?,
            clusters_read: 0,
            last_index: Index::ZERO,
        };
        let mut expected = None;
        if let Part::Replay(Replay { builds, digest }) = parts.peek()? {
            check_build(builds, &**platform)?;
            expected = digest.take();
            parts.next_part()?;
        } else {
            replica.set_builds(self.replayed_by.clone());
        }
        if let Part::State(_) = parts.peek()? {
            replica.load(&mut BufReader::new(&mut parts)).map_err(io::Error::other)?;
        }
        replica.set_spare(SpareCopies::boxed(
            kind.name.into(),
            Arc::clone(platform),
            platform.new_pool(),
            None,
        ));
        let mut cluster = 0;
        while let Some(part) = parts.next_part()? {
            if let Some(report) = expected.take_if(|report| report.index == replica.applied().0) {
                check_digest(replica, kind, &report)?;
            }
            match part {
                Part::Entry(command) => {
                    let index = replica.applied().next();
                    ahead.show_entries(cluster, replica)?;
                    let left = ahead.last_index.0.saturating_sub(index.0) + 1;
                    if left.is_multiple_of(PROGRESS_EVERY) {
                        tracing::info!(state = kind.name, left, "replaying the entries of a group");
                    }
                    apply(replica, &Decided { index, command, ticket: None })?;
                }
                Part::KeyState(form, family) => {
                    replica.add_encoded_state(form, &family).map_err(io::Error::other)?;
                }
                Part::Settle(settlement) => replica.settle(&settlement),
                // The file has several of these if it was recovered from an earlier seed.
                Part::NewCluster(index) => {
                    replica.begin_new_cluster(Index(index));
                    cluster += 1;
                }
                Part::Header(_)
                | Part::Group { .. }
                | Part::State(_)
                | Part::Decision(..)
                | Part::Preface(_)
                | Part::Entries(_)
                | Part::Replay(_)
                | Part::Failed(_)
                | Part::End => return Err(damaged("a part is out of place")),
            }
        }
        if replica.applied().0 != self.first_index {
            return Err(damaged("it belongs to another restore"));
        }
        Ok(())
    }

    /// Returns what a replica on disk imports.
    pub(in crate::node) fn part_for_disk(
        self: &Arc<Self>,
        group: GroupId,
        kind: &'static HostedType,
        cut: Cut,
        surroundings: &Surroundings,
    ) -> SeedPart {
        let seed = Arc::clone(self);
        let platform = Arc::clone(&surroundings.platform);
        let file = self.file_of(group);
        let failure = format!("it cannot be restored from {}", file.display());
        let fill = move |replica: &mut AnyReplica| {
            let built = seed.build(replica, group, kind, &platform);
            built.map_err(|error| LoadError::OtherProgram(format!("{failure}: {error}")))
        };
        SeedPart { cut, file, fill: Box::new(fill) }
    }

    /// Returns whether the file of a group has one saved state, and no entries.
    pub(in crate::node) fn has_only_state(&self, group: GroupId) -> io::Result<bool> {
        let mut parts = read_parts(&self.file_of(group))?;
        let has_state = io::copy(&mut parts, &mut io::sink())? > 0;
        for expected in self.last_parts(group) {
            if parts.next_part()? != Some(expected) {
                return Ok(false);
            }
        }
        Ok(has_state)
    }

    /// Builds a group without a node, and calls `read`. A large one is built in a file in `scratch`.
    pub(in crate::node) fn with_replica(
        self: &Arc<Self>,
        group: GroupId,
        kind: &'static HostedType,
        scratch: &DiskPath,
        surroundings: &Surroundings,
        read: &mut dyn FnMut(&AnyReplica) -> io::Result<()>,
    ) -> io::Result<()> {
        let bytes_max = IN_MEMORY_CHUNKS_MAX * surroundings.limits.chunk_bytes;
        let is_large = self.file_of(group).used_bytes() > bytes_max as u64;
        if !(cfg!(feature = "disk") && kind.has_keys && is_large) {
            let mut replica = kind.state.replica(group);
            self.build(&mut replica, group, kind, &surroundings.platform)?;
            return read(&replica);
        }
        let owner =
            Owner { directory: DirectoryId::new(&self.cluster, self.id.into()), storage: group };
        let file =
            Arc::new(ReplicaFile::new(kind.state, group, scratch, owner, &surroundings.limits));
        file.seed
            .set(self.part_for_disk(group, kind, self.cut(Membership::default()), surroundings))
            .ok();
        let loaded = file.load(Index(self.first_index), None, &Budget::new(bytes_max));
        // The open file stays readable, and no copy of the data remains if the process is killed.
        scratch.remove_if_present()?;
        read(&loaded.map_err(io::Error::other)?.replica)
    }

    /// Replaces the file of a group that has entries by the state that it leads to. The file may be
    /// needed again after the program was updated, and that could not replay it.
    pub(super) fn replace_by_result(
        &self,
        group: GroupId,
        kind: &HostedType,
        surroundings: &Surroundings,
    ) -> io::Result<()> {
        let file = self.file_of(group);
        if !has_entries(&file)? {
            return Ok(());
        }
        let mut replica = kind.state.replica(group);
        self.build(&mut replica, group, kind, &surroundings.platform)?;

        // Only a snapshot checks that its state can be read again.
        let directory = file.parent();
        let scratch = directory.join("replay.tmp");
        scratch.remove_if_present()?;
        scratch.create_directory()?;
        let disk = || FileDisk::new(scratch.clone());
        let cut = self.cut(Membership::default());
        let draft = Draft::begin(disk(), group, cut, surroundings.limits.chunk_bytes);
        let saved =
            draft.map_err(io::Error::other)?.save_within::<dyn AnyState>(replica, || u64::MAX);
        let state = snapshot::Reader::new(disk(), saved.map_err(io::Error::other)?);
        let result = directory.join("replay.new");
        write_parts(&result, |out| out.put_state(state).map(drop))?;
        scratch.remove()?;
        result.rename_to(&file)?;
        directory.sync_directory()
    }
}

/// A second reader of a group's file. It stays idle if the file has no entries.
struct Lookahead<R> {
    parts: Reader<R>,
    clusters_read: usize,
    /// The index of the last entry that was shown.
    last_index: Index,
}

impl<R: Read> Lookahead<R> {
    /// Shows a replica all entries of a cluster before it applies the first, since one may tell it
    /// to skip an earlier one. Further calls for the same cluster do nothing.
    fn show_entries(&mut self, cluster: usize, replica: &mut AnyReplica) -> io::Result<()> {
        let mut index = replica.applied();
        while self.clusters_read <= cluster {
            match self.parts.next_part()? {
                Some(Part::NewCluster(_)) | None => self.clusters_read += 1,
                Some(Part::Entry(command)) if self.clusters_read == cluster => {
                    index = index.next();
                    replica.look_ahead(&Decided { index, command, ticket: None });
                    self.last_index = index;
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}

fn has_entries(file: &DiskPath) -> io::Result<bool> {
    let mut parts = read_parts(file)?;
    while let Some(part) = parts.next_part()? {
        if matches!(part, Part::Replay(_) | Part::Entry(_)) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn apply(replica: &mut AnyReplica, entry: &Decided) -> io::Result<()> {
    replica.apply(entry);
    if replica.decoded_bytes() > DECODED_BYTES_MAX {
        replica.encode_states();
    }
    replica.stopped().map_or(Ok(()), |stopped| Err(io::Error::other(stopped.clone())))
}

fn check_digest(replica: &AnyReplica, kind: &HostedType, expected: &Report) -> io::Result<()> {
    let found = kind.report_of(replica.machine(), expected.index, replica.digest_of_effects());
    // Digests of other types say nothing.
    let differs = found.is_some_and(|found| found.schema == expected.schema && found != *expected);
    if differs {
        return Err(io::Error::other(format!(
            "at index {} this program has another state than the old cluster had; use the program \
             that `backup list` names or an earlier point, or accept that with `backup restore \
             --ignore-digests`",
            expected.index
        )));
    }
    Ok(())
}
