//! Reads the data directories that are left, and makes a seed from the newest copy of each group.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use bytes::Bytes;
use consensus_core::{
    Decided, GroupId, Index, LogConfig, LogProtocol, NodeId, RecoverError, StoredLog, Token,
    WallTime,
    codec::{Decode, Encode},
    colocated_roles::Entry,
    decisions::Named,
    directory::{DecisionVote, Directory, pick_values, without_witnesses},
    eventual::JournalRecord,
    fast_paxos,
    journal::{self, Journal, JournalId, Recovered},
    paxos,
    pbft::{self, ByzantineConfig},
    regions::{RegionMap, ReplicaId},
    replica::{AnyReplica, Body, Envelope, Replica, StateType},
    snapshot::{self, Manifest, Store},
    sorted::SortedMap,
    spans::Ownership,
};

#[cfg(test)]
use super::wrong;
use crate::{
    base::{
        error::Result,
        known_bugs::{KnownBug, mutant},
    },
    config::{
        constants::directory_id,
        protocols::{Protocol, with_protocol},
        sharding::first_groups,
    },
    group::{
        eventual::{data_id, seed_commands},
        replica::disk::file::ReplicaFile,
    },
    net::keys::Keys,
    node::{
        data_directory::{
            family_file::read_families,
            identity_file::IdentityFile,
            peer_disk_file::read_journal_lengths,
            read_only_disk::ReadOnlyDisk,
            region_file::{RegionFile, Splits},
            seed::{
                FileWriter, Seed,
                format::{Header, Part, Writer},
                read_parts, restore_of,
                spans::{Claim, Spans},
            },
        },
        decisions::{acceptor_sets::id_in_set, roles::DecisionRole},
        directory::members::first_membership,
    },
    storage::{group_files, journal::Parking},
    surroundings::{
        DiskPath, Limits, Surroundings,
        disk::{File, Lock, Open},
    },
};

/// The data directory of a node that is stopped.
pub(crate) struct Survivor {
    pub(crate) path: DiskPath,
    pub(crate) identity: IdentityFile,
    pub(crate) groups: SortedMap<GroupId, io::Result<GroupCopy>>,
    names: BTreeMap<GroupId, String>,
    /// The log of each group under Multi-Paxos or EPaxos, whether or not it makes a usable copy. A
    /// log that begins with a gap, or after a damaged snapshot, may have the only vote for a command.
    votes: SortedMap<GroupId, StoredLog>,
    journal: Recovered,
    /// The number of batches in this node's journal, and in those of its peers as far as it knew.
    journal_lengths: SortedMap<NodeId, u64>,
    /// Whether this is an older copy of its node's directory, such as a disk image.
    pub(crate) is_outdated: bool,
    regions: RegionFile,
    region_names: Vec<String>,
    seed: Option<Seed>,
    keys: Option<Keys>,
    /// Keeps the node from starting.
    _lock: Option<Box<dyn File>>,
}

/// What a disk has of a group.
pub(crate) struct GroupCopy {
    pub(crate) log: StoredLog,
    pub(crate) has_diverged: bool,
    base: Base,
    /// The last index before gaps were filled from other copies.
    own_last: Index,
}

/// The state before a log's first entry.
enum Base {
    Empty,
    Snapshot(DiskPath, Manifest),
    Seed(DiskPath, Option<Box<Ownership>>),
    /// The checkpoint of a replica on disk.
    Rows(Box<AnyReplica>),
}

/// Why this program cannot read a copy that may well be intact. Such a copy never counts as lost.
#[derive(Debug, thiserror::Error)]
enum Unreadable {
    #[error("it has a group under pbft; add --keys DIR with the cluster's public.json")]
    WithoutKeys,
    #[error(
        "its node has run with other keys; give --keys a directory with the public.json of that \
         node, of which `keys renew` keeps a copy"
    )]
    OtherKeys,
    #[error(
        "it has a group whose protocol this program lacks; use the program that has written it"
    )]
    UnknownProtocol,
}

impl Unreadable {
    fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<Self>())
    }
}

impl Survivor {
    /// Reads a stopped node's copy of each group from its data directory, without changing it. A
    /// group that cannot be read is kept with its error, since another disk may have a usable copy.
    /// `read_keys` returns the node's keys for PBFT, if there are any.
    pub(crate) fn open(
        path: &DiskPath,
        read_keys: impl FnOnce(NodeId) -> Result<Option<Keys>>,
    ) -> io::Result<Self> {
        let identity = IdentityFile::read(path).map_err(io::Error::other)?;
        let identity = identity
            .ok_or_else(|| io::Error::other("it has no identity.json; name a data directory"))?;
        let lock = path.join("lock").open(Open::Read).ok();
        if let Some(Ok(false)) = lock.as_ref().map(|file| file.try_lock(Lock::Shared)) {
            return Err(io::Error::other("its node is running; stop it first"));
        }
        let opened = Journal::open(
            ReadOnlyDisk(path.join("journal")),
            JournalId(identity.incarnation),
            journal::Config::default(),
        );
        let (writer, mut journal) = opened.map_err(io::Error::other)?;
        let mut journal_lengths = read_journal_lengths(path);
        journal_lengths.insert(identity.node, writer.durable_batches());
        Parking::restore(path, &mut journal)?;
        let keys = read_keys(identity.node).map_err(io::Error::other)?;
        let seed = Seed::open(path).map_err(io::Error::other)?;
        if journal.records.is_empty() {
            return Err(io::Error::other("its journal is empty; leave this directory out"));
        }

        // Find the groups in the seed, the list of names, the snapshots and the list of regions.
        let mut groups: BTreeSet<GroupId> =
            seed.iter().flat_map(|seed| seed.groups.clone()).collect();
        let families = read_families(path)?;
        let names = group_names(path, &families);
        groups.extend(names.keys());
        let regions = RegionFile::read(path, seed.as_ref()).map_err(io::Error::other)?;
        for storage in group_files::with_snapshots(path)? {
            // The replica of a region keeps its files under an id of its own.
            let group = regions.replicas.owner(storage).map_or(storage, |(region, _)| region);
            groups.insert(group);
        }
        let region_names = region_names(&families, &regions);
        let sharded: BTreeSet<GroupId> =
            region_names.iter().map(|name| GroupId::named(name)).collect();
        groups.extend(&sharded);
        groups.retain(|group| !regions.splits.deleted.contains(group));
        // The new cluster founds a directory of its own.
        groups.remove(&directory_id());
        let mut survivor = Self {
            path: path.clone(),
            identity,
            groups: SortedMap::new(),
            names,
            votes: SortedMap::new(),
            journal,
            journal_lengths,
            is_outdated: false,
            regions,
            region_names,
            seed,
            keys,
            _lock: lock,
        };
        for group in groups {
            let copy = if sharded.contains(&group) {
                survivor.read_region(group)
            } else {
                survivor.read_group(group)
            };
            match copy {
                Err(error) if Unreadable::is_cause_of(&error) => return Err(error),
                copy => survivor.groups.insert(group, copy),
            };
        }
        if survivor.groups.values().all(is_absent)
            && is_absent(&survivor.read_group(directory_id()))
        {
            let reason = "it is empty, since its node had not joined yet; leave this directory out";
            return Err(io::Error::other(reason));
        }
        Ok(survivor)
    }

    fn records(&self, group: GroupId) -> &[(Token, Bytes)] {
        self.journal.records.get(&group).map_or(&[], Vec::as_slice)
    }

    /// Reads the node's replica of a region. The error is `NotFound` if it has none with data.
    fn read_region(&mut self, group: GroupId) -> io::Result<GroupCopy> {
        let missing = || io::Error::from(io::ErrorKind::NotFound);
        let has_unsharded_replica = !self.records(group).is_empty();
        let stored =
            self.regions.replicas.running(group, has_unsharded_replica).ok_or_else(missing)?;
        // Generation 0 is a replica from before its family was sharded. It has the ids and first
        // members of an ordinary group.
        let copy = match stored.generation {
            0 => self.read_group(group)?,
            generation => self.read_replica(group, generation, stored.first_members())?,
        };
        if copy.log.last() == Index::ZERO { Err(missing()) } else { Ok(copy) }
    }

    /// Reads a group that is not sharded, or the replica from before its family was sharded. The
    /// protocol must replay the log with the members that the node started it with: those stored in
    /// the identity file, or else the cluster's founders.
    fn read_group(&mut self, group: GroupId) -> io::Result<GroupCopy> {
        let IdentityFile { node, founders, first_members, .. } = &self.identity;
        let stored =
            first_members.iter().find(|(id, first)| *id == group && first.is_member(*node));
        let first = match stored {
            // In the directory, the cluster's witnesses store the state like all other members.
            Some((_, first)) if group == directory_id() => without_witnesses(first),
            Some((_, first)) => first.clone(),
            None => first_membership(founders),
        };
        let has_joined_later = !first.is_member(*node);
        let copy = self.read_replica(group, 0, first)?;
        // The empty log of a new member does not show that its group is empty.
        if has_joined_later
            && copy.log.last() == Index::ZERO
            && !KnownBug::EmptyLogRecovered.is_back()
        {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(copy)
    }

    /// Reads a replica's log, and finds the state that precedes it: that of an earlier seed, an
    /// empty one, or a snapshot. Fails for a witness, which stores no state.
    ///
    /// `members` are the replica's first members. `generation` tells apart the replicas of one
    /// region that a node has had over time, and is 0 for any other group.
    fn read_replica(
        &mut self,
        group: GroupId,
        generation: u32,
        members: consensus_core::Membership,
    ) -> io::Result<GroupCopy> {
        let id = ReplicaId { node: self.identity.node, generation };
        let storage = id.storage(group);
        let config = LogConfig::new(id.member(), group, members);
        // The first record shows which protocol has written the log.
        let first_record = self.records(storage).first();
        let protocol = Protocol::SUPPORTED.iter().find(|protocol| {
            first_record
                .is_none_or(|(_, record)| with_protocol!(protocol, P => P::has_written(record)))
        });
        let protocol = protocol.ok_or_else(|| io::Error::other(Unreadable::UnknownProtocol))?;
        // Only a replica that has founded its group begins with the seed.
        let seed =
            self.seed.as_ref().filter(|seed| seed.groups.contains(&group) && generation <= 1);
        let mut log = with_protocol!(protocol, P => self.read_log::<P>(config, storage, seed))?;
        if first_record.is_none() {
            // The log was read as one of Raft. Its term must not beat a log of another protocol.
            log.term = 0;
        }
        if log.is_witness {
            return Err(io::Error::other("the node is a witness"));
        }
        let has_votes = *protocol == Protocol::MultiPaxos || protocol.is_leaderless();
        if has_votes {
            self.votes.insert(group, log.clone());
        }
        let base = match seed {
            // A replica on disk removes its file of the seed once it has imported that.
            Some(seed) if log.after.0 == seed.first_index && seed.file_of(group).exists() => {
                Base::Seed(
                    seed.file_of(group),
                    seed.settlement(group).map(|settlement| Box::new(settlement.ownership())),
                )
            }
            _ if log.after == Index::ZERO => Base::Empty,
            _ => match self.find_snapshot(group, storage, &log) {
                Ok(snapshot) => snapshot,
                Err(missing) => self.find_checkpoint(group, storage, &mut log)?.ok_or(missing)?,
            },
        };
        // A replica whose state was found to differ from the others is chosen only as a last
        // resort.
        let has_diverged = group_files::divergence_marker(&self.path, storage).exists();
        Ok(GroupCopy { own_last: log.last(), log, has_diverged, base })
    }

    /// Has protocol `P` rebuild its log from the journal's records under the id `storage`. `seed`
    /// is given if the replica began from an earlier restore or recovery. The journal then lacks
    /// the first records, which the seed supplies.
    fn read_log<P: LogProtocol>(
        &self,
        mut config: LogConfig,
        storage: GroupId,
        seed: Option<&Seed>,
    ) -> io::Result<StoredLog> {
        let mut records = self.records(storage).to_vec();
        if let Some(seed) = seed {
            seed.prepend_records::<P>(config.membership.clone(), &mut records);
            config.restored_index = Index(seed.first_index);
        }
        // PBFT cannot be configured without keys, although it only reads here and casts no vote.
        if P::BYZANTINE {
            let keys =
                self.keys.as_ref().ok_or_else(|| io::Error::other(Unreadable::WithoutKeys))?;
            let signer = keys.signer(&self.identity.cluster, config.group);
            let mut byzantine = ByzantineConfig::accepting_all(signer);
            byzantine.history = keys.history.clone();
            config.byzantine = Some(byzantine);
        }
        let protocol_config =
            P::configure(&config).map_err(|error| match error.downcast_ref() {
                Some(pbft::ConfigError::OtherMembers) => io::Error::other(Unreadable::OtherKeys),
                _ => io::Error::other(error),
            })?;
        P::stored_log(protocol_config, decode(&records)?).map_err(|error| {
            if error == RecoverError::OtherKeys {
                return io::Error::other(Unreadable::OtherKeys);
            }
            io::Error::other(error)
        })
    }

    /// Returns the log of a group, even if it makes no usable copy by itself.
    fn log_mut(&mut self, group: GroupId) -> Option<&mut StoredLog> {
        match self.groups.get_mut(&group)? {
            Ok(copy) => Some(&mut copy.log),
            Err(_) => self.votes.get_mut(&group),
        }
    }

    /// Returns the checkpoint of a replica on disk, if it has a file. If that is newer than `log`,
    /// the entries that it has are removed from the log.
    fn find_checkpoint(
        &self,
        group: GroupId,
        storage: GroupId,
        log: &mut StoredLog,
    ) -> io::Result<Option<Base>> {
        let file = ReplicaFile::new(
            StateType::of::<Directory>(),
            group,
            &self.path,
            self.identity.owner_of(storage),
            &Limits::REAL,
        );
        if !file.path().exists() {
            let damaged = file.path_of_damaged();
            if damaged.exists() {
                let reason = format!("its node has set {} aside as damaged", damaged.display());
                return Err(io::Error::other(reason));
            }
            return Ok(None);
        }
        let checkpoint = file.inspect()?.filter(|(cut, _)| cut.index >= log.after);
        let Some((cut, replica)) = checkpoint else {
            return Err(io::Error::other(format!(
                "{} is older than the log",
                file.path().display()
            )));
        };
        // Reading all rows verifies them, while another disk can still be chosen.
        write_rows(&replica, &mut Writer::new(io::sink()))?;
        log.begin_after(&cut);
        Ok(Some(Base::Rows(replica)))
    }

    /// Returns the intact snapshot after which `log` begins.
    fn find_snapshot(&self, group: GroupId, storage: GroupId, log: &StoredLog) -> io::Result<Base> {
        let directory = group_files::snapshot_directory(&self.path, storage);
        let (store, _) =
            Store::open(ReadOnlyDisk(directory.clone()), group).map_err(io::Error::other)?;
        let intact = store.manifests().find(|manifest| {
            let precedes_log =
                manifest.cut.index == log.after && manifest.cut.term == log.snapshot_term;
            let mut body = snapshot_body(&directory, manifest);
            // Reading the body verifies it.
            precedes_log && manifest.has_body() && io::copy(&mut body, &mut io::sink()).is_ok()
        });
        let intact =
            intact.ok_or_else(|| io::Error::other("its snapshot is damaged or missing"))?;
        Ok(Base::Snapshot(directory, intact.clone()))
    }
}

/// Returns whether a node has no replica of a group, as opposed to a usable or a damaged one.
pub(crate) fn is_absent(copy: &io::Result<GroupCopy>) -> bool {
    copy.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// The copies from which a new cluster would be founded.
pub(crate) struct Recovery {
    pub(crate) survivors: Vec<Survivor>,
    pub(crate) spans: Spans,
    /// The newest state of the directory that the disks have.
    directory: Directory,
}

impl Recovery {
    /// Prepares a recovery without writing anything, so that the operator can see its losses first.
    /// It fills gaps in the logs from the other disks, and decides which region owns which keys.
    /// There must be at least one survivor.
    pub(crate) fn plan(mut survivors: Vec<Survivor>) -> io::Result<Self> {
        check_one_cluster(&survivors)?;
        mark_outdated(&mut survivors);
        fill_gaps(&mut survivors);
        // The old directory has the decisions of earlier acceptors, and a map that shows moves of
        // keys which the surviving copies may have missed.
        let directory = newest_directory(&mut survivors)?;
        let regions = directory.regions();
        let spans = settle_spans(&survivors, regions)?;
        Ok(Self { survivors, spans, directory })
    }

    /// Returns the names of all groups that any disk knows of.
    pub(crate) fn names(&self) -> SortedMap<GroupId, String> {
        self.survivors.iter().flat_map(|survivor| survivor.names.clone()).collect()
    }

    /// Names the groups and spans of keys that have no usable copy, and would begin empty. If there
    /// are any, `recover` writes a seed only with `--drop-unusable`.
    pub(crate) fn losses(&self) -> Vec<String> {
        let names = self.names();
        let mut losses = Vec::from_iter(self.spans.gaps.iter().map(ToString::to_string));
        for (group, copy) in choose(&self.survivors) {
            if copy.is_none() && !self.spans.splits.deleted.contains(&group) {
                losses.push(names.get(&group).cloned().unwrap_or_else(|| format!("{group:?}")));
            }
        }
        losses
    }

    /// Returns the latest epoch of the nodes' keys, if they have any.
    pub(crate) fn key_epoch(&self) -> Option<u64> {
        let keys = self.survivors.iter().filter_map(|survivor| survivor.keys.as_ref());
        keys.map(|keys| keys.keyring.epoch()).max()
    }

    /// Writes the first state of the new cluster into `data`: the best copy of each group that was
    /// not deleted, the data of eventual groups from all disks, and the decisions.
    pub(crate) fn write_seed(self, surroundings: &Surroundings, data: &DiskPath) -> io::Result<()> {
        let key_epoch = self.key_epoch();
        let Self { survivors, spans: Spans { sharded, splits, .. }, directory } = self;
        let mut chosen = choose(&survivors);
        chosen.retain(|group, _| !splits.deleted.contains(group));
        let mut additions = BTreeMap::new();
        // The new logs begin above this index.
        let mut index_max = 0;
        for (group, copy) in &chosen {
            let commands = eventual_data(&survivors, *group)?;
            if let Some(copy) = copy {
                index_max = index_max.max(copy.log.last().0 + commands.len() as u64);
            }
            additions.insert(*group, commands);
        }
        let last_command = chosen.values().flatten().filter_map(|copy| copy.time()).max();
        let time = last_command.unwrap_or_default().0;
        let mut header =
            Header { time, index_max, sharded, splits, key_epoch, ..Header::default() };
        for survivor in &survivors {
            header.cluster.clone_from(&survivor.identity.cluster);
            header.families.extend(read_families(&survivor.path)?);
            if let Some(restore) = restore_of(survivor.seed.as_ref(), &survivor.identity) {
                header.former_names = restore.former_names;
            }
        }
        Seed::create(surroundings, data, &header, |seed| {
            seed.decisions = decisions(&survivors, &directory)?;
            let seed_id = seed.id;
            for (group, copy) in &chosen {
                mutant! { if copy.is_none() && wrong::skips_lost_group(seed, *group) { continue } }
                match copy {
                    Some(copy) => {
                        seed.add_group(*group, |out| copy.write(seed_id, &additions[group], out))?
                    }
                    // A lost group begins empty, but from the seed like all others. Otherwise its
                    // numbers would fall, and receivers would take its new messages for repeats. A
                    // lost root would also take the keys of its regions.
                    None => seed.add_group(*group, |_| Ok(()))?,
                }
            }
            Ok(())
        })
    }
}

/// Checks each directory against each other one, in both directions. A node that has started on
/// an empty disk knows nothing against the others, but they remember its earlier directory.
fn check_one_cluster(survivors: &[Survivor]) -> io::Result<()> {
    for checked in survivors {
        let objects = |other: &&Survivor| !other.identity.is_of_cluster_of(&checked.identity);
        if let Some(other) = survivors.iter().find(objects) {
            return Err(io::Error::other(format!(
                "{} and {} belong to different clusters; leave out each directory that is from \
                 another restore, or that a node has created after losing its disk",
                other.path.display(),
                checked.path.display()
            )));
        }
    }
    Ok(())
}

/// Returns the names of the groups that a node has hosted.
///
/// A loss of power may shorten the list of names. The list of families is durable, and may be the
/// only trace of a sharded family on a node that has just joined.
fn group_names(path: &DiskPath, families: &BTreeMap<String, u64>) -> BTreeMap<GroupId, String> {
    let mut names = group_files::read_names(path);
    for (family, count) in families {
        let groups = first_groups(family, *count as usize);
        names.extend(groups.map(|name| (GroupId::named(&name), name)));
    }
    names
}

/// Returns the regions that a data directory knows of.
fn region_names(families: &BTreeMap<String, u64>, regions: &RegionFile) -> Vec<String> {
    let sharded = families.iter().filter(|(name, _)| regions.families.contains_key(*name));
    let roots = sharded.flat_map(|(name, count)| first_groups(name, *count as usize));
    roots.chain(regions.splits.regions.keys().cloned()).collect()
}

/// Gives each key of a sharded family to the copy that has owned it last. The copies may be from
/// before and after a split or merge, so their claims can overlap or leave gaps. `map` is the old
/// directory's map of regions.
fn settle_spans(survivors: &[Survivor], map: &RegionMap) -> io::Result<Spans> {
    let chosen = choose(survivors);
    let mut known = RegionFile::default();
    let mut claims = SortedMap::new();
    for survivor in survivors {
        known.families.extend(survivor.regions.families.clone());
        known.splits.add(&survivor.regions.splits);
        for name in survivor.region_names.iter().cloned() {
            // A region counts as lost unless a copy of it is found below.
            claims.insert(name, Claim::Lost);
        }
    }
    for (name, claim) in &mut claims {
        if let Some(Some(copy)) = chosen.get(&GroupId::named(name)) {
            *claim = copy.ownership(GroupId::named(name))?.into();
        }
    }
    // The new cluster must not reuse the id of a hand-over that only the map knows.
    known.splits.add(&Splits { last_id: map.last_id, ..Splits::default() });
    Ok(Spans::new(&known.families, &known.splits, claims, map))
}

/// Returns the state of the newest copy of the directory, or an empty one.
fn newest_directory(survivors: &mut [Survivor]) -> io::Result<Directory> {
    let copies =
        survivors.iter_mut().filter_map(|survivor| survivor.read_group(directory_id()).ok());
    let newest = copies.max_by_key(|copy| (copy.log.term, copy.log.last()));
    match newest {
        Some(copy) => copy.directory(),
        None => Ok(Directory::default()),
    }
}

/// Writes the checkpoint of a replica on disk into a file of the seed.
fn write_rows(replica: &AnyReplica, out: &mut Writer<impl io::Write>) -> io::Result<()> {
    let mut buffered = io::BufWriter::new(&mut *out);
    replica.save_without_states(&mut buffered)?;
    buffered.into_inner()?;
    for (form, family) in replica.encoded_states() {
        out.put(&Part::KeyState(form, family.into()))?;
    }
    replica.read_failure().map_or(Ok(()), |failure| Err(io::Error::other(failure)))
}

fn snapshot_body(directory: &DiskPath, manifest: &Manifest) -> snapshot::Reader<ReadOnlyDisk> {
    snapshot::Reader::new(ReadOnlyDisk(directory.clone()), manifest.clone())
}

fn decode<R: Decode>(records: &[(Token, Bytes)]) -> io::Result<Vec<(Token, R)>> {
    records
        .iter()
        .map(|(token, bytes)| Ok((*token, R::decode_all(bytes.clone()).map_err(io::Error::other)?)))
        .collect()
}

impl GroupCopy {
    /// Returns the time of the last command, or else that of the snapshot, if there is one. It
    /// shows the operator how old the copy is, and dates the commands that the recovery adds.
    pub(crate) fn time(&self) -> Option<WallTime> {
        for command in self.log.entries.iter().rev().flatten() {
            if let Ok(envelope) = Envelope::of_entry(command.clone()) {
                return Some(envelope.at);
            }
        }
        match &self.base {
            Base::Snapshot(_, manifest) => Some(manifest.at),
            Base::Rows(replica) => Some(replica.now()),
            Base::Empty | Base::Seed(..) => None,
        }
    }

    /// Returns the keys that a region's copy owns after its last entry, which `settle_spans`
    /// compares with the claims of other regions. Returns `None` if it has never taken part in a
    /// hand-over, the transfer of keys in a split or merge.
    fn ownership(&self, group: GroupId) -> io::Result<Option<Ownership>> {
        let first = match &self.base {
            Base::Empty => None,
            Base::Rows(replica) => replica.ownership().cloned(),
            Base::Seed(_, ownership) => ownership.as_deref().cloned(),
            Base::Snapshot(path, manifest) => {
                let body = snapshot_body(path, manifest);
                // The program's state is not decoded, so `Directory` can stand in for its unknown
                // type.
                Replica::<Directory>::new(group)
                    .read_ownership(&mut io::BufReader::new(body))
                    .map_err(io::Error::other)?
            }
        };
        Ok(self.log.entries.iter().flatten().fold(first, Ownership::after_entry))
    }

    /// Rebuilds the old cluster's directory from this copy of it, for its map of regions and its
    /// decisions. All entries are applied, whether or not they were committed.
    fn directory(&self) -> io::Result<Directory> {
        let mut replica: Replica<Directory> = match &self.base {
            Base::Snapshot(path, manifest) => {
                let body = snapshot_body(path, manifest);
                Replica::restore(directory_id(), &mut io::BufReader::new(body))
                    .map_err(io::Error::other)?
            }
            Base::Empty | Base::Seed(..) | Base::Rows(_) => Replica::new(directory_id()),
        };
        for command in self.log.entries.iter().cloned() {
            replica.apply(&Decided { index: replica.applied().next(), command, ticket: None });
        }
        Ok(replica.machine().clone())
    }

    /// Writes the copy's base state and log entries into its file in the seed with the id `seed`.
    /// The new nodes apply the entries, since the type of the state is unknown here. The
    /// `additions` are commands that carry the data of an eventual group, and become further
    /// entries.
    fn write(&self, seed: u64, additions: &[Bytes], out: &mut FileWriter<'_>) -> io::Result<()> {
        match &self.base {
            Base::Empty => {}
            Base::Rows(replica) => write_rows(replica, out)?,
            Base::Snapshot(directory, manifest) => {
                out.put_state(snapshot_body(directory, manifest))?;
            }
            Base::Seed(file, _) => {
                let mut parts = read_parts(file)?;
                while let Some(part) = parts.next_part()? {
                    out.put(&part)?;
                }
            }
        }
        for entry in &self.log.entries {
            out.put(&Part::Entry(entry.clone()))?;
        }
        let at = self.time().unwrap_or_default();
        for command in additions {
            let digest = twox_hash::XxHash3_128::oneshot(command);
            // The idempotency key includes the seed's id. The copy may still have the keys of an
            // earlier recovery, and would otherwise skip the command as a repeat.
            let key = format!("recovered {digest:x} into {seed:x}").into();
            let body = Body::Keyed { key, digest, command: command.clone() };
            out.put(&Part::Entry(Some(Envelope { at, body }.encoded().into())))?;
        }
        Ok(())
    }
}

/// Fills the gaps in the copies of each group from each other.
fn fill_gaps(survivors: &mut [Survivor]) {
    for group in Vec::from_iter(choose(survivors).into_keys()) {
        #[cfg(feature = "epaxos")]
        recover_open_instances(survivors, group);
        let logs = survivors.iter_mut().filter_map(|survivor| survivor.log_mut(group));
        StoredLog::combine(&mut Vec::from_iter(logs));
    }
}

/// Lets the disks commit the open instances of a group under EPaxos. Outdated ones have no vote.
#[cfg(feature = "epaxos")]
fn recover_open_instances(survivors: &mut [Survivor], group: GroupId) {
    let mut logs = Vec::new();
    let mut blank_nodes = Vec::new();
    for survivor in survivors.iter_mut().filter(|survivor| !survivor.is_outdated) {
        if survivor.records(group).is_empty() {
            blank_nodes.push(survivor.identity.node);
        }
        logs.extend(survivor.log_mut(group));
    }
    consensus_core::internal::recover_open_instances(&mut logs, &blank_nodes);
}

/// Marks each directory of whose node another directory knows a longer journal.
fn mark_outdated(survivors: &mut [Survivor]) {
    let mut longest = SortedMap::<NodeId, u64>::new();
    for (node, length) in survivors.iter().flat_map(|survivor| survivor.journal_lengths.iter()) {
        let known = longest.entry(*node).or_default();
        *known = (*length).max(*known);
    }
    for survivor in survivors {
        let node = survivor.identity.node;
        survivor.is_outdated = survivor.journal_lengths.get(&node) < longest.get(&node);
    }
}

/// Returns the copy from which each group is recovered, or `None` if no disk has a usable one. A
/// copy whose state has not diverged from the other replicas is preferred, then the newest log.
pub(crate) fn choose(survivors: &[Survivor]) -> SortedMap<GroupId, Option<&GroupCopy>> {
    let best = |group| {
        let copies =
            survivors.iter().filter_map(|survivor| survivor.groups.get(group)?.as_ref().ok());
        // The later snapshot wins a tie. The votes that it has replaced are gone, so `fill_gaps`
        // could not use them to correct outdated entries in the other copies.
        copies.max_by_key(|copy| {
            (!copy.has_diverged, copy.log.term, copy.log.last(), copy.log.after, copy.own_last)
        })
    };
    survivors
        .iter()
        .flat_map(|survivor| survivor.groups.keys())
        .map(|group| (*group, best(group)))
        .collect()
}

/// Returns the commands that carry the data of an eventual group from all disks into the new
/// cluster, which merges them. Returns none for another group.
fn eventual_data(survivors: &[Survivor], group: GroupId) -> io::Result<Vec<Bytes>> {
    let mut records = BTreeSet::new();
    for survivor in survivors {
        let journal = decode::<JournalRecord>(survivor.records(data_id(group)))?;
        records.extend(JournalRecord::latest(journal.into_iter().map(|(_, record)| record)));
    }
    Ok(seed_commands(&Vec::from_iter(records)))
}

/// Returns each value that may be decided, as far as the disks show it. The new cluster takes them
/// all as decided, so that it does not contradict an answer of the old one.
fn decisions(survivors: &[Survivor], directory: &Directory) -> io::Result<BTreeMap<String, Bytes>> {
    let acceptors = directory.acceptors();
    let mut values = BTreeMap::new();
    let last_set =
        survivors.iter().map(|survivor| survivor.identity.first_open_set).max().unwrap_or_default();
    // The directory has the results of earlier sets of acceptors. For the rest, the votes of both
    // protocols are read, since the nodes may have used either.
    for set in acceptors.number()..=last_set {
        values.extend(pick_values(votes::<paxos::Role>(survivors, set)?));
        values.extend(pick_values(votes::<fast_paxos::Role>(survivors, set)?));
    }
    // The values of the directory and of earlier seeds take precedence over those from votes.
    values.extend(acceptors.values().clone());
    for seed in survivors.iter().flat_map(|survivor| &survivor.seed) {
        values.extend(seed.decisions.clone());
    }
    Ok(values)
}

/// Returns the votes for decisions that the survivors have cast with protocol `R` in one set of
/// acceptors. `pick_values` finds among them the values that may have been chosen.
fn votes<R: DecisionRole>(survivors: &[Survivor], set: u64) -> io::Result<Vec<DecisionVote>> {
    let mut all = Vec::new();
    for survivor in survivors {
        let records = survivor.records(id_in_set(R::PROTOCOL.group(), set));
        let records = decode::<Named<Entry<R::Record>>>(records)?.into_iter();
        let mut votes = Vec::from_iter(records.filter_map(|(_, Named { name, what })| {
            let (rank, value) = R::vote_in(&what.record)?;
            Some(DecisionVote { name: name.to_string(), rank, value })
        }));
        // A journal may have a record twice. Equal votes are counted, so a node's must appear once.
        consensus_core::sorted::sort(&mut votes);
        votes.dedup();
        all.extend(votes);
    }
    Ok(all)
}
