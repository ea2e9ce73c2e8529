//! Makes the peer table durable.
//!
//! The table changes on the threads of groups and connections, which must not wait for a disk that
//! stalls. So one task writes it, and only the first connection with a peer waits for that.

use std::{
    io,
    sync::{
        Mutex, PoisonError, RwLock, RwLockReadGuard,
        atomic::{AtomicBool, Ordering},
    },
};

use consensus_core::{NodeId, sorted::SortedMap};
use tokio::sync::Notify;

use super::{Peer, PeerTable};
use crate::{
    base::sync::lock,
    net::transport::peer_rejection::{Cause, PeerRejection},
};

/// Stores the peer table, so that it survives restarts.
pub(crate) trait Store: Send + Sync {
    /// Makes the table of all peers durable.
    fn store(&self, peers: &SortedMap<NodeId, Peer>) -> io::Result<()>;

    /// Makes durable that this node must never take part again with this data directory, and why.
    fn retire(&self, reason: &str) -> io::Result<()>;

    /// Makes durable that only releases with this version of the framework may use the data directory.
    fn require_framework(&self, _version: u32) -> io::Result<()> {
        Ok(())
    }

    /// Returns whether files of rows may have format 2. First makes durable that
    /// releases without that format must not use this data directory any more.
    fn try_allow_chained_rows(&self) -> bool {
        false
    }
}

/// The store of a node that has ended.
struct Closed;

impl Store for Closed {
    fn store(&self, _: &SortedMap<NodeId, Peer>) -> io::Result<()> {
        Err(io::Error::other("the node has ended"))
    }

    fn retire(&self, _: &str) -> io::Result<()> {
        Err(io::Error::other("the node has ended"))
    }
}

pub(super) struct Storing {
    /// Only [`PeerTable::close`] takes this lock alone, and thereby waits for a write in progress.
    store: RwLock<Box<dyn Store>>,
    write_requested: Notify,
    write_ended: Notify,
    stored: Mutex<Stored>,
    /// Whether the node has ended without waiting for its disk.
    is_disk_abandoned: AtomicBool,
}

struct Stored {
    peers: SortedMap<NodeId, Peer>,
    /// Why the last write has failed.
    error: Option<String>,
}

impl Storing {
    /// `peers` is the table that the store has already.
    pub(super) fn new(store: Box<dyn Store>, peers: SortedMap<NodeId, Peer>) -> Self {
        let stored = Mutex::new(Stored { peers, error: None });
        Self {
            store: RwLock::new(store),
            write_requested: Notify::new(),
            write_ended: Notify::new(),
            stored,
            is_disk_abandoned: AtomicBool::new(false),
        }
    }

    pub(super) fn store(&self) -> RwLockReadGuard<'_, Box<dyn Store>> {
        self.store.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has the table written soon. A change that a crash loses before then is learnt again.
    pub(super) fn request_write(&self) {
        self.write_requested.notify_one();
    }
}

impl PeerTable {
    /// Writes the table after each change. This blocks the thread on which it runs.
    pub(crate) async fn store_changes(self) {
        loop {
            self.0.storing.write_requested.notified().await;
            self.write_to(self.0.storing.store().as_ref());
            self.0.storing.write_ended.notify_waiters();
        }
    }

    /// Waits for a turn of [`Self::store_changes`], and so for any write that holds up its thread.
    pub(crate) async fn flush(&self) {
        let write_ended = self.0.storing.write_ended.notified();
        self.0.storing.request_write();
        write_ended.await;
    }

    /// Tells [`Self::close`] that the disk may have stalled, so that it neither writes nor waits.
    pub(crate) fn abandon_disk(&self) {
        self.0.storing.is_disk_abandoned.store(true, Ordering::Release);
    }

    /// Releases the store. The node has ended, and another one may use its data directory.
    pub(crate) fn close(&self) {
        let storing = &self.0.storing;
        if storing.is_disk_abandoned.load(Ordering::Acquire) {
            // If a write is still in progress, the data directory must stay locked.
            if let Ok(mut store) = storing.store.try_write() {
                *store = Box::new(Closed);
            }
            return;
        }
        let mut store = storing.store.write().unwrap_or_else(PoisonError::into_inner);
        self.write_to(store.as_ref());
        *store = Box::new(Closed);
    }

    fn write_to(&self, store: &dyn Store) {
        let stored = &self.0.storing.stored;
        let peers = self.peers();
        if peers == lock(stored).peers {
            return;
        }
        match store.store(&peers) {
            Ok(()) => *lock(stored) = Stored { peers, error: None },
            Err(error) => {
                tracing::warn!(node = %self.0.node, %error, "cannot store the peer table");
                lock(stored).error = Some(error.to_string());
            }
        }
    }

    /// Waits until the incarnation of a peer is durable. No vote of that peer may count earlier,
    /// since this node could restart, and then not notice that the peer has lost its disk.
    pub(in crate::net::transport) async fn await_stored_incarnation(
        &self,
        peer: NodeId,
    ) -> Result<(), PeerRejection> {
        let incarnation_in = |peers: &SortedMap<NodeId, Peer>| peers.get(&peer)?.incarnation;
        let incarnation = incarnation_in(&lock(&self.0.inner).peers);
        let storing = &self.0.storing;
        loop {
            if incarnation_in(&lock(&storing.stored).peers) == incarnation {
                return Ok(());
            }
            self.flush().await;
            if let Some(error) = &lock(&storing.stored).error {
                let reason = format!("cannot store the incarnation of {peer}: {error}");
                return Err(PeerRejection::new(Cause::Mistaken, reason));
            }
        }
    }
}
