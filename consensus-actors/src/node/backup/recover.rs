//! Reads the data directories that are left, and makes a seed from the newest copy of each group.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use bytes::Bytes;
use consensus_core::{
    Decided, GroupId, Index, LogConfig, LogProtocol, NodeId, StoredLog, Token, WallTime,
    codec::{Decode, Encode},
    colocated_roles::Entry,
    decisions::Named,
    directory::{DecisionVote, Directory, pick_values, without_witnesses},
    eventual::JournalRecord,
    fast_paxos,
    journal::{self, Journal, JournalId, Recovered},
    paxos,
    pbft::ByzantineConfig,
    ranges::Ownership,
    regions::{RegionMap, ReplicaId},
    replica::{Body, Envelope, Replica},
    snapshot::{self, Manifest, Store},
    sorted::SortedMap,
};

use super::{
    format::{Header, Part},
    read_only_disk::ReadOnlyDisk,
    seed::{FileWriter, Seed, read_parts},
    spans::{Claim, Spans},
};
use crate::{
    base::{error::Result, known_bugs::KnownBug},
    config::{
        constants::directory_id,
        protocols::{Protocol, with_protocol},
        sharding::group_name,
    },
    group::eventual::{data_id, seed_commands},
    net::keys::Keys,
    node::{
        IdentityFile,
        decisions::DecisionRole,
        first_membership, id_in_set, read_families,
        regions::{RegionFile, Splits},
    },
    storage::group_files,
    surroundings::{
        DiskPath, Surroundings,
        disk::{File, Lock, Open},
    },
};

/// The data directory of a node that is stopped.
pub(crate) struct Survivor {
    pub(crate) path: DiskPath,
    pub(crate) identity: IdentityFile,
    pub(crate) groups: SortedMap<GroupId, io::Result<GroupCopy>>,
    journal: Recovered,
    regions: RegionFile,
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
}

impl Survivor {
    /// Reads a data directory. `read_keys` returns the keys for PBFT of its node, if there are any.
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
        let (_, journal) = opened.map_err(io::Error::other)?;
        let keys = read_keys(identity.node).map_err(io::Error::other)?;
        let seed = Seed::open(path).map_err(io::Error::other)?;
        if journal.records.is_empty() {
            return Err(io::Error::other("its journal is empty; leave this directory out"));
        }

        let mut groups: BTreeSet<GroupId> = seed.iter().flat_map(|it| it.groups.clone()).collect();
        groups.extend(group_files::read_names(path).into_keys());
        let regions = RegionFile::read(path, seed.as_ref()).map_err(io::Error::other)?;
        groups.extend(
            group_files::with_snapshots(path)?
                .into_iter()
                .map(|it| regions.replicas.owner(it).map_or(it, |(group, _)| group)),
        );
        let sharded = region_names(path, &regions)?
            .into_iter()
            .map(|it| GroupId::named(&it))
            .collect::<BTreeSet<_>>();
        groups.extend(&sharded);
        groups.retain(|it| !regions.splits.deleted.contains(it));
        // The new cluster founds a directory of its own.
        groups.remove(&directory_id());
        let mut survivor = Self {
            path: path.clone(),
            identity,
            groups: SortedMap::new(),
            journal,
            regions,
            seed,
            keys,
            _lock: lock,
        };
        survivor.groups = groups
            .into_iter()
            .map(|id| {
                (
                    id,
                    if sharded.contains(&id) {
                        survivor.read_region(id)
                    } else {
                        survivor.read_group(id)
                    },
                )
            })
            .collect();
        Ok(survivor)
    }

    fn records(&self, group: GroupId) -> &[(Token, Bytes)] {
        self.journal.records.get(&group).map_or(&[], Vec::as_slice)
    }

    /// The error is `NotFound` if the node has no replica with data.
    fn read_region(&self, group: GroupId) -> io::Result<GroupCopy> {
        let missing = || io::Error::from(io::ErrorKind::NotFound);
        let stored = self
            .regions
            .replicas
            .running(group, !self.records(group).is_empty())
            .ok_or_else(missing)?;
        let copy = match stored.generation {
            0 => self.read_group(group)?,
            generation => self.read_replica(group, generation, stored.first_members())?,
        };
        if copy.log.last() == Index::ZERO { Err(missing()) } else { Ok(copy) }
    }

    fn read_group(&self, group: GroupId) -> io::Result<GroupCopy> {
        let IdentityFile { node, founders, first_members, .. } = &self.identity;
        let first = match first_members.iter().find(|(id, it)| *id == group && it.is_member(*node))
        {
            Some((_, first)) if group == directory_id() => without_witnesses(first),
            Some((_, first)) => first.clone(),
            None => first_membership(founders),
        };
        self.read_replica(group, 0, first)
    }

    fn read_replica(
        &self,
        group: GroupId,
        generation: u32,
        members: consensus_core::Membership,
    ) -> io::Result<GroupCopy> {
        let id = ReplicaId { node: self.identity.node, generation };
        let (storage, config) = (id.storage(group), LogConfig::new(id.member(), group, members));
        let first = self.records(storage).first();
        let protocol = Protocol::SUPPORTED.iter().find(|protocol| {
            first.is_none_or(|(_, record)| with_protocol!(protocol, P => P::has_written(record)))
        });
        let protocol = protocol.ok_or_else(|| io::Error::other("its protocol is unknown"))?;
        let seed =
            self.seed.as_ref().filter(|seed| seed.groups.contains(&group) && generation <= 1);
        let log = with_protocol!(protocol, P => self.read_log::<P>(config, storage, seed))?;
        if log.is_witness {
            return Err(io::Error::other("the node is a witness"));
        }
        let base = match seed {
            Some(seed) if log.after.0 == seed.first_index => Base::Seed(
                seed.file_of(group),
                seed.settlement(group).map(|it| Box::new(it.ownership())),
            ),
            _ if log.after == Index::ZERO => Base::Empty,
            _ => self.find_snapshot(group, storage, &log)?,
        };
        let has_diverged = group_files::divergence_marker(&self.path, storage).exists();
        Ok(GroupCopy { own_last: log.last(), log, has_diverged, base })
    }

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
        if P::BYZANTINE {
            let keys = self
                .keys
                .as_ref()
                .ok_or_else(|| io::Error::other("it uses pbft; add --keys DIR"))?;
            config.byzantine = Some(ByzantineConfig::accepting_all(
                keys.signer(&self.identity.cluster, config.group),
            ));
        }
        P::stored_log(P::configure(&config).map_err(io::Error::other)?, decode(&records)?)
            .map_err(io::Error::other)
    }

    fn find_snapshot(&self, group: GroupId, storage: GroupId, log: &StoredLog) -> io::Result<Base> {
        let directory = group_files::snapshot_directory(&self.path, storage);
        let (store, _) =
            Store::open(ReadOnlyDisk(directory.clone()), group).map_err(io::Error::other)?;
        let intact = store.manifests().find(|it| {
            let mut body = snapshot::Reader::new(ReadOnlyDisk(directory.clone()), (*it).clone());
            (it.cut.index, it.cut.term) == (log.after, log.snapshot_term)
                && it.has_body()
                && io::copy(&mut body, &mut io::sink()).is_ok()
        });
        let intact =
            intact.ok_or_else(|| io::Error::other("its snapshot is damaged or missing"))?;
        Ok(Base::Snapshot(directory, intact.clone()))
    }
}

/// The copies from which a new cluster would be founded.
pub(crate) struct Recovery {
    pub(crate) survivors: Vec<Survivor>,
    pub(crate) spans: Spans,
    /// The newest state of the directory that the disks have.
    directory: Directory,
}

impl Recovery {
    /// Chooses the copies. There must be at least one survivor.
    pub(crate) fn plan(mut survivors: Vec<Survivor>) -> io::Result<Self> {
        let first = &survivors[0].identity;
        if survivors.iter().any(|survivor| !survivor.identity.is_of_cluster_of(first)) {
            return Err(io::Error::other("these directories belong to different clusters"));
        }
        fill_gaps(&mut survivors);
        let directory = newest_directory(&survivors)?;
        let spans = match KnownBug::RecoverIgnoresDirectory.is_back() {
            true => spans(&survivors, &RegionMap::default())?,
            false => spans(&survivors, directory.regions())?,
        };
        Ok(Self { survivors, spans, directory })
    }

    /// Returns the names of all groups that any disk knows of.
    pub(crate) fn names(&self) -> SortedMap<GroupId, String> {
        self.survivors.iter().flat_map(|survivor| group_files::read_names(&survivor.path)).collect()
    }

    /// Returns the groups and ranges that would begin empty, in words.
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

    /// Writes the seed of the new cluster into `data`.
    pub(crate) fn write_seed(self, surroundings: &Surroundings, data: &DiskPath) -> io::Result<()> {
        write_seed(&self.survivors, self.spans, &self.directory, surroundings, data)
    }
}

/// Returns the regions that a data directory knows of.
fn region_names(path: &DiskPath, regions: &RegionFile) -> io::Result<Vec<String>> {
    let sharded =
        read_families(path)?.into_iter().filter(|(name, _)| regions.families.contains_key(name));
    let roots = sharded.flat_map(|(name, count)| {
        (0..count as usize).map(move |it| group_name(&name, it, count as usize))
    });
    Ok(roots.chain(regions.splits.regions.keys().cloned()).collect())
}

/// Gives each key of a sharded family to the copy that has owned it last.
fn spans(survivors: &[Survivor], map: &RegionMap) -> io::Result<Spans> {
    let (chosen, mut known, mut claims) =
        (choose(survivors), RegionFile::default(), BTreeMap::new());
    for survivor in survivors {
        known.families.extend(survivor.regions.families.clone());
        known.splits.add(&survivor.regions.splits);
        claims.extend(
            region_names(&survivor.path, &survivor.regions)?
                .into_iter()
                .map(|it| (it, Claim::Lost)),
        );
    }
    for (name, claim) in &mut claims {
        if let Some(Some(copy)) = chosen.get(&GroupId::named(name)) {
            *claim = copy.ownership(GroupId::named(name))?.into();
        }
    }
    known.splits.add(&Splits { last_id: map.last_id, ..Splits::default() });
    Ok(Spans::new(&known.families, &known.splits, claims, map))
}

/// Returns the state of the newest copy of the directory, or an empty one.
fn newest_directory(survivors: &[Survivor]) -> io::Result<Directory> {
    let copies = survivors.iter().filter_map(|survivor| survivor.read_group(directory_id()).ok());
    let newest = copies.max_by_key(|copy| (copy.log.term, copy.log.last()));
    Ok(newest.map(|copy| copy.directory()).transpose()?.unwrap_or_default())
}

fn decode<R: Decode>(records: &[(Token, Bytes)]) -> io::Result<Vec<(Token, R)>> {
    records
        .iter()
        .map(|(token, bytes)| Ok((*token, R::decode_all(bytes.clone()).map_err(io::Error::other)?)))
        .collect()
}

impl GroupCopy {
    /// Returns the time of the last command.
    pub(crate) fn time(&self) -> Option<WallTime> {
        let mut commands = self.log.entries.iter().rev().flatten();
        commands.find_map(|it| Some(Envelope::of_entry(it.clone()).ok()?.at)).or(match &self.base {
            Base::Snapshot(_, manifest) => Some(manifest.at),
            Base::Empty | Base::Seed(..) => None,
        })
    }

    fn ownership(&self, group: GroupId) -> io::Result<Option<Ownership>> {
        let first = match &self.base {
            Base::Empty => None,
            Base::Seed(_, own) => own.as_deref().cloned(),
            Base::Snapshot(path, manifest) => {
                let body = snapshot::Reader::new(ReadOnlyDisk(path.clone()), manifest.clone());
                Replica::<Directory>::new(group)
                    .read_ownership(&mut io::BufReader::new(body))
                    .map_err(io::Error::other)?
            }
        };
        Ok(self.log.entries.iter().flatten().fold(first, Ownership::after_entry))
    }

    /// Builds the state of a copy of the directory.
    fn directory(&self) -> io::Result<Directory> {
        let mut replica: Replica<Directory> = match &self.base {
            Base::Snapshot(path, manifest) => {
                let body = snapshot::Reader::new(ReadOnlyDisk(path.clone()), manifest.clone());
                Replica::restore(directory_id(), &mut io::BufReader::new(body))
                    .map_err(io::Error::other)?
            }
            Base::Empty | Base::Seed(..) => Replica::new(directory_id()),
        };
        for command in self.log.entries.iter().cloned() {
            replica.apply(&Decided { index: replica.applied().next(), command, ticket: None });
        }
        Ok(replica.machine().clone())
    }

    /// Writes the copy into the seed with the id `seed`.
    fn write(&self, seed: u64, additions: &[Bytes], out: &mut FileWriter<'_>) -> io::Result<()> {
        match &self.base {
            Base::Empty => {}
            Base::Snapshot(directory, manifest) => {
                out.put_state(snapshot::Reader::new(
                    ReadOnlyDisk(directory.clone()),
                    manifest.clone(),
                ))?;
            }
            Base::Seed(file, _) => {
                let mut parts = read_parts(file)?;
                while let Some(part) = parts.next_part()? {
                    out.put(&part)?;
                }
            }
        }
        self.log.entries.iter().try_for_each(|entry| out.put(&Part::Entry(entry.clone())))?;
        let at = self.time().unwrap_or_default();
        additions.iter().try_for_each(|command| {
            let digest = twox_hash::XxHash3_128::oneshot(command);
            // The copy may still have the keys of an earlier recovery.
            let key = format!("recovered {digest:x} into {seed:x}").into();
            let body = Body::Keyed { key, digest, command: command.clone() };
            out.put(&Part::Entry(Some(Envelope { at, body }.encoded().into())))
        })
    }
}

/// Fills the gaps in the copies of each group from each other.
fn fill_gaps(survivors: &mut [Survivor]) {
    for group in Vec::from_iter(choose(survivors).into_keys()) {
        let logs = survivors
            .iter_mut()
            .filter_map(|it| Some(&mut it.groups.get_mut(&group)?.as_mut().ok()?.log));
        StoredLog::combine(&mut Vec::from_iter(logs));
    }
}

/// Returns the best copy of each group, or `None` for a group without a usable one.
pub(crate) fn choose(survivors: &[Survivor]) -> SortedMap<GroupId, Option<&GroupCopy>> {
    let best = |group| {
        let copies = survivors.iter().filter_map(|it| it.groups.get(group)?.as_ref().ok());
        // The later snapshot wins a tie: the votes that it has replaced correct no other copy.
        copies.max_by_key(|copy| {
            (!copy.has_diverged, copy.log.term, copy.log.last(), copy.log.after, copy.own_last)
        })
    };
    survivors.iter().flat_map(|it| it.groups.keys()).map(|group| (*group, best(group))).collect()
}

fn write_seed(
    survivors: &[Survivor],
    Spans { sharded, splits, .. }: Spans,
    directory: &Directory,
    surroundings: &Surroundings,
    data: &DiskPath,
) -> io::Result<()> {
    let mut chosen = choose(survivors);
    chosen.retain(|group, _| !splits.deleted.contains(group));
    let additions = chosen.keys().map(|group| Ok((*group, eventual_data(survivors, *group)?)));
    let additions = additions.collect::<io::Result<BTreeMap<_, _>>>()?;
    let last = |(group, copy): (&GroupId, &Option<&GroupCopy>)| {
        Some((*copy)?.log.last().0 + additions[group].len() as u64)
    };
    let index_max = chosen.iter().filter_map(last).max().unwrap_or_default();
    let mut header = Header { index_max, sharded, splits, ..Header::default() };
    for survivor in survivors {
        header.cluster.clone_from(&survivor.identity.cluster);
        header.families.extend(read_families(&survivor.path)?);

        header.key_epoch = survivor.keys.as_ref().map(|keys| keys.keyring.epoch());
    }
    Seed::create(surroundings, data, &header, |seed| {
        seed.decisions = decisions(survivors, directory)?;
        let id = seed.id;
        chosen.iter().try_for_each(|(group, copy)| match copy {
            Some(copy) => seed.add_group(*group, |out| copy.write(id, &additions[group], out)),
            None if KnownBug::LostGroupBeginsAtZero.is_back()
                && seed.settlement(*group).is_none_or(|settled| settled.epoch == 0) =>
            {
                Ok(())
            }
            // A lost group begins empty, but from the seed like all others. Otherwise its numbers
            // would fall, and receivers would take its new messages for repeats. A lost root would
            // also take the keys of its regions.
            None => seed.add_group(*group, |_| Ok(())),
        })
    })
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

/// Returns each value that may be decided, as far as the disks show it.
fn decisions(survivors: &[Survivor], directory: &Directory) -> io::Result<BTreeMap<String, Bytes>> {
    let (acceptors, mut values) = (directory.acceptors(), BTreeMap::new());
    let last_set = survivors.iter().map(|it| it.identity.first_open_set).max().unwrap_or_default();
    for set in acceptors.number()..=last_set {
        values.extend(pick_values(votes::<paxos::Role>(survivors, set)?));
        values.extend(pick_values(votes::<fast_paxos::Role>(survivors, set)?));
    }
    values.extend(acceptors.values().clone());
    values.extend(survivors.iter().flat_map(|it| &it.seed).flat_map(|old| old.decisions.clone()));
    Ok(values)
}

fn votes<R: DecisionRole>(survivors: &[Survivor], set: u64) -> io::Result<Vec<DecisionVote>> {
    let mut all = Vec::new();
    for survivor in survivors {
        let records = survivor.records(id_in_set(R::PROTOCOL.group(), set));
        let records = decode::<Named<Entry<R::Record>>>(records)?.into_iter();
        let mut votes = Vec::from_iter(records.filter_map(|(_, Named { name, what })| {
            let (rank, value) = R::vote_in(&what.record)?;
            Some(DecisionVote { name: name.to_string(), rank, value })
        }));
        // A journal may have a record twice.
        votes.sort_unstable();
        votes.dedup();
        all.extend(votes);
    }
    Ok(all)
}
