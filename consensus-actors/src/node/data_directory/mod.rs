//! The data directory: which node it belongs to, and the lock that keeps other processes out.
//!
//! `identity.json` names the cluster, the node, its incarnation, the founders of the cluster, and
//! the peers. The founders are named once, by `--peers`. With other founders the node does not
//! start, since two sets of founders may have majorities that do not overlap. A node that joined
//! has no founders, and never founds a cluster. The file also says whether there is a journal. It
//! says so before the first record is written. So a node whose journal is gone does not start.

pub(crate) mod family_file;
pub(crate) mod founding;
pub(crate) mod identity_file;
pub(crate) mod missing_journal;
pub(crate) mod open_journal;
pub(crate) mod peer_disk_file;
pub(crate) mod read_only_disk;
pub(crate) mod region_file;
pub(crate) mod running_mark;
pub(crate) mod seed;

use std::{
    io,
    sync::{Arc, Mutex},
};

use consensus_core::{NodeId, sorted::SortedMap};

use crate::{
    base::{
        error::{Code, Error, Result},
        sync::lock,
    },
    config::Settings,
    net::transport::{Peer, Restore, SeedStore, Store},
    storage::durable_file::{keep_reserve_for, replace_vital_json},
    surroundings::{
        DiskPath, Surroundings,
        disk::{File, Lock},
        system_disk::make_private,
    },
};
use identity_file::{IdentityFile, JournalState, SavedPeer, StoredSettings};
use seed::Seed;

const IDENTITY: &str = "identity.json";

/// A data directory that this process holds.
pub(super) struct DataDirectory {
    shared: IdentityStore,
    /// Where peers reached the node in its former life, if that was elsewhere.
    previous_address: Option<String>,
    /// Locked as long as the process lives.
    _lock: Box<dyn File>,
}

/// Writes `identity.json`. Clones share one copy of its content.
#[derive(Clone, Debug)]
pub(crate) struct IdentityStore {
    path: DiskPath,
    /// What is durable. This is never locked during a write, so readers do not wait for the disk.
    identity_file: Arc<Mutex<IdentityFile>>,
    turn_to_write: Arc<Mutex<()>>,
}

impl DataDirectory {
    /// Opens the directory that the settings name, or makes it.
    ///
    /// # Errors
    /// [`Code::DirectoryInUse`], [`Code::OtherCluster`], [`Code::OtherNode`], [`Code::Disk`], and
    /// [`Code::Config`] for other founders than it was made for, or an empty one without a mark.
    pub(super) fn open(
        settings: &Settings,
        surroundings: &Surroundings,
        seed: Option<&Seed>,
    ) -> Result<Self> {
        let path = &surroundings.path(&settings.data);
        let failed = |error: io::Error| {
            let message = format!("cannot use the data directory {}: {error}", path.display());
            Error::new(Code::Disk, message)
        };
        founding::check(settings, path, "start once with `NodeBuilder::found_if_empty`")?;
        path.create_directory().map_err(failed)?;
        let lock = path.join("lock").open_or_create().map_err(failed)?;
        if !lock.try_lock(Lock::Exclusive).map_err(failed)? {
            let message = format!(
                "the data directory {} is in use by another process; stop it, or give this \
                     node a directory of its own with --data",
                path.display()
            );
            return Err(Error::new(Code::DirectoryInUse, message));
        }

        let found = IdentityFile::read(path)?;
        check_seed(seed, found.as_ref(), settings)?;
        if let Some(identity_file) = &found {
            check_settings(path, identity_file, settings)?;
            // The journal directory is made before the file.
            if !path.join("journal").is_directory() {
                return Err(missing_journal::create_error(
                    identity_file,
                    settings,
                    "there is no such directory",
                ));
            }
        }
        path.join("journal").create_directory().map_err(failed)?;
        path.join("snapshots").create_directory().map_err(failed)?;
        let mut identity_file = match &found {
            Some(identity_file) => identity_file.clone(),
            None => {
                let incarnation = surroundings.platform.random_id().map_err(failed)?;
                refuse_orphaned_journal(path)?;
                let mut identity_file =
                    IdentityFile::new(&settings.cluster, settings.id, incarnation);
                if let Some(seed) = seed {
                    identity_file.set_seed(seed.id);
                }
                if settings.join.is_empty() {
                    identity_file.founders = settings.founders();
                }
                identity_file
            }
        };
        let previous_address = identity_file.address.clone();
        identity_file.configure(settings);
        let previous_address =
            previous_address.filter(|address| identity_file.address.as_ref() != Some(address));
        if identity_file.journal.is_none() {
            let has_begun = missing_journal::has_written_journal(path, &identity_file)?;
            identity_file.journal = Some(match has_begun {
                true => JournalState::Begun,
                false => JournalState::NotYet,
            });
        }
        if found.as_ref() != Some(&identity_file) {
            replace_vital_json(path, IDENTITY, &identity_file).map_err(failed)?;
        }
        founding::unmark(path).map_err(failed)?;
        make_content_private(path);
        keep_reserve_for(path, IDENTITY);
        let shared = IdentityStore {
            path: path.clone(),
            identity_file: Arc::new(Mutex::new(identity_file)),
            turn_to_write: Arc::default(),
        };
        Ok(Self { shared, previous_address, _lock: lock })
    }

    /// Returns the content of `identity.json`.
    pub(super) fn identity_file(&self) -> IdentityFile {
        self.shared.read()
    }

    /// Returns where peers reached the node in its former life, if that was elsewhere.
    pub(super) fn previous_address(&self) -> Option<String> {
        self.previous_address.clone()
    }

    /// Returns what writes `identity.json`.
    pub(super) fn identity_store(&self) -> IdentityStore {
        self.shared.clone()
    }

    /// Returns where the journal lies.
    pub(super) fn journal(&self) -> DiskPath {
        self.shared.path.join("journal")
    }

    /// Returns the path of the file with what is remembered of the peers' disks.
    pub(super) fn peer_disk_file(&self) -> DiskPath {
        self.shared.path.join(peer_disk_file::PEERS_FILE)
    }
}

impl IdentityStore {
    /// Makes durable that there is a journal from now on.
    pub(super) fn begin_journal(&self) -> io::Result<()> {
        self.change(|identity_file| identity_file.journal = Some(JournalState::Begun))
    }

    pub(super) fn read(&self) -> IdentityFile {
        lock(&self.identity_file).clone()
    }

    pub(super) fn settings_of(&self, group: &str) -> StoredSettings {
        lock(&self.identity_file).groups.get(group).cloned().unwrap_or_default()
    }

    /// Makes a change durable. One that is already stored does not wait for another thread's write.
    pub(super) fn change(&self, change: impl Fn(&mut IdentityFile)) -> io::Result<()> {
        let changed_file = || {
            let stored = lock(&self.identity_file);
            let mut changed = stored.clone();
            change(&mut changed);
            (*stored != changed).then_some(changed)
        };
        if changed_file().is_none() {
            return Ok(());
        }
        let _turn = lock(&self.turn_to_write);
        if let Some(changed) = changed_file() {
            replace_vital_json(&self.path, IDENTITY, &changed)?;
            *lock(&self.identity_file) = changed;
        }
        Ok(())
    }
}

impl SeedStore for IdentityStore {
    fn adopt_seed(&self, id: u64) -> bool {
        let stored = self.change(|file| {
            let has_met = file.peers.values().any(SavedPeer::has_been_met);
            // The journal tells nothing: an eventual group writes to it when it starts.
            if file.founders.is_empty() && !has_met {
                file.set_seed(id);
            }
        });
        stored.is_ok() && lock(&self.identity_file).seed == Some(id)
    }

    fn store_restore(&self, restore: &Restore) {
        self.change(|file| file.restore = Some(restore.clone())).ok();
    }
}

impl Store for DataDirectory {
    fn store(&self, peers: &SortedMap<NodeId, Peer>) -> io::Result<()> {
        self.shared.change(|file| {
            file.peers = peers.iter().map(|(node, peer)| (*node, peer.clone().into())).collect();
        })
    }

    fn retire(&self, reason: &str) -> io::Result<()> {
        self.shared.change(|identity_file| identity_file.retire(reason))
    }

    fn require_framework(&self, version: u32) -> io::Result<()> {
        self.shared.change(|identity_file| identity_file.require_framework(version))
    }

    fn try_allow_chained_rows(&self) -> bool {
        let is_recorded = lock(&self.shared.identity_file).has_chained_rows();
        is_recorded || self.shared.change(IdentityFile::set_has_chained_rows).is_ok()
    }
}

/// Closes a directory of 0.1.4 or earlier to the other users of the machine. The directory itself
/// stays as it is, since it may be a volume's root that belongs to another user.
fn make_content_private(directory: &DiskPath) {
    if !directory.is_local() {
        return;
    }
    for name in directory.list().unwrap_or_default() {
        let path = directory.join(name);
        if let Err(error) = make_private(path.path()) {
            tracing::warn!(%error, "other users can read {}; give it to this user", path.display());
        }
    }
}

/// Checks that a founder has the seed with which it first started, and no other node has one.
fn check_seed(seed: Option<&Seed>, found: Option<&IdentityFile>, settings: &Settings) -> Result {
    let expected = found.map(|file| if file.founders.is_empty() { None } else { file.seed });
    let reason = match seed {
        None if expected.flatten().is_some() => {
            "its directory `seed` is missing; copy the restored data again".to_owned()
        }
        Some(seed) if expected.is_some_and(|id| id != Some(seed.id)) => {
            "restored data was copied into it after the node's first start; use a new directory"
                .to_owned()
        }
        Some(_) if !settings.join.is_empty() => {
            "it holds restored data for an initial node; a node that joins needs an empty one"
                .to_owned()
        }
        Some(Seed { cluster, .. }) if *cluster != settings.cluster => {
            format!("it was restored for cluster {cluster:?}; set --cluster to that")
        }
        Some(_) | None => return Ok(()),
    };
    Err(Error::of_file(&settings.data, reason))
}

/// Checks that a directory is that of the node that is to use it.
pub(super) fn check_settings(
    path: &DiskPath,
    identity_file: &IdentityFile,
    settings: &Settings,
) -> Result {
    let cluster = &settings.cluster;
    let node = settings.id;
    let path = path.display();
    if identity_file.cluster != *cluster {
        let message = format!(
            "the data directory {path} belongs to cluster {:?}, but this node is configured for \
             {cluster:?}; set --cluster {} or give it another --data",
            identity_file.cluster, identity_file.cluster
        );
        return Err(Error::new(Code::OtherCluster, message));
    }
    if identity_file.node != node {
        let message = format!(
            "the data directory {path} belongs to node {}, but this is node {}; set --id {} or \
             give it another --data",
            identity_file.node.number(),
            node.number(),
            identity_file.node.number()
        );
        return Err(Error::new(Code::OtherNode, message));
    }
    let list = |members: &mut dyn Iterator<Item = &NodeId>| {
        members.map(|member| member.number().to_string()).collect::<Vec<_>>().join(", ")
    };
    let founders = list(&mut identity_file.founders.keys());
    if !settings.join.is_empty() && !identity_file.founders.is_empty() {
        let message = format!(
            "the data directory {path} belongs to a node that created a cluster (of the nodes \
             {founders}), and --join is for a node that joins one; leave --join out, or give the \
             node another --data"
        );
        return Err(Error::new(Code::Config, message));
    }
    let is_outsider = identity_file.founders.is_empty() && !settings.peers.contains_key(&node);
    let is_same = settings.peers.keys().eq(identity_file.founders.keys());
    if settings.peers.is_empty() || is_outsider || is_same {
        return Ok(());
    }
    let configured = list(&mut settings.peers.keys());
    let message = if identity_file.founders.is_empty() {
        format!(
            "the data directory {path} belongs to a node that joined its cluster, and --peers is \
             for a node that creates one (of the nodes {configured}); leave --peers out, or give \
             the node another --data"
        )
    } else {
        // Two sets of founders have majorities that do not meet: one would lose what the other has
        // acknowledged.
        format!(
            "the data directory {path} belongs to a cluster of the nodes {founders}, but this node \
             is configured for {configured}: --peers lists the initial nodes of the cluster, and \
             `add`, `remove` and `replace` change its members; leave --peers out, or give the node \
             another --data"
        )
    };
    Err(Error::new(Code::Config, message))
}

/// A journal without `identity.json` must not get a new identity: it holds the votes of another
/// node.
fn refuse_orphaned_journal(path: &DiskPath) -> Result {
    if !missing_journal::is_empty_directory(&path.join("journal"))? {
        let message = format!(
            "{} has a journal but no identity.json; restore that file, or give the node an empty \
             --data",
            path.display()
        );
        return Err(Error::new(Code::Disk, message));
    }
    Ok(())
}
