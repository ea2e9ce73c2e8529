//! What all replicas remember about clients. It depends only on the executed batches, and is part
//! of each checkpoint.
//!
//! A faulty replica has seen the signed requests of others, and is a client itself. This table
//! keeps it from repeating those requests, and from using the sessions of others.

use std::{collections::BTreeMap, time::Duration};

use super::{
    keyring::Keyring,
    keys::{Digest, KeyId},
    request::{ClientId, RequestBody},
};
use crate::{
    base::{codec::Encode, time::WallTime},
    state::replica::SESSION_LIFETIME,
};

/// The age after which a request is not executed any more. It is far below the lifetime of an
/// idempotency key, so a withheld request cannot outlive its key.
pub const REQUEST_LIFETIME: Duration = Duration::from_secs(6 * 60 * 60);

/// The maximum number of remembered instances of a key. A node has no more client connections.
pub const INSTANCES_MAX: usize = 256;

/// The maximum number of sessions of an instance. It uses one, but may have asked repeatedly.
const SESSIONS_MAX: usize = 8;

/// The shortest time between two checkpoints. It limits the snapshots that a faulty replica causes.
const CHECKPOINT_PAUSE: Duration = Duration::from_secs(1);

/// The last request of each client, and the group's time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientTable {
    /// The latest time of an executed batch.
    pub(super) time: WallTime,
    /// The time of the batch with the last checkpoint.
    pub(super) checkpoint_time: WallTime,
    pub(super) keys: BTreeMap<KeyId, KeyEntry>,
    /// The last command to raise the group's versions that each replica has sent.
    pub(super) raises: BTreeMap<KeyId, Digest>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyEntry {
    /// The latest time of a request whose instance was removed to make room.
    pub(super) evicted: WallTime,
    pub(super) instances: BTreeMap<u64, Instance>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Instance {
    pub(super) number: u64,
    pub(super) time: WallTime,
    pub(super) sessions: Vec<u64>,
}

impl ClientTable {
    /// Returns the digest.
    pub fn digest(&self) -> Digest {
        Digest::of("clients", &[&self.encoded()])
    }

    /// Returns whether a request was certainly not executed yet, and is not too old.
    pub(super) fn is_fresh(&self, request: &RequestBody) -> bool {
        let is_new = |entry: &KeyEntry| match entry.instances.get(&request.client.instance) {
            Some(instance) => request.number > instance.number,
            None => request.time > entry.evicted,
        };
        self.time.since(request.time) <= REQUEST_LIFETIME
            && self.keys.get(&request.client.key).is_none_or(is_new)
    }

    /// Records that a request is executed.
    pub(super) fn record(&mut self, request: &RequestBody) {
        let KeyEntry { evicted, instances } = self.keys.entry(request.client.key).or_default();
        if instances.len() >= INSTANCES_MAX
            && !instances.contains_key(&request.client.instance)
            && let Some((time, oldest)) =
                instances.iter().map(|(id, instance)| (instance.time, *id)).min()
        {
            instances.remove(&oldest);
            *evicted = time.max(*evicted);
        }
        let instance = instances.entry(request.client.instance).or_default();
        instance.number = request.number;
        instance.time = request.time.max(instance.time);
    }

    pub(super) fn add_session(&mut self, client: ClientId, session: u64) {
        let entry = self.keys.get_mut(&client.key);
        if let Some(instance) = entry.and_then(|entry| entry.instances.get_mut(&client.instance)) {
            instance.sessions.insert(0, session);
            instance.sessions.truncate(SESSIONS_MAX);
        }
    }

    pub(super) fn has_session(&self, client: ClientId, session: u64) -> bool {
        let Some(entry) = self.keys.get(&client.key) else { return false };
        let instance = entry.instances.get(&client.instance);
        instance.is_some_and(|instance| instance.sessions.contains(&session))
    }

    /// Records a replica's command to raise the versions. Returns how many have sent the same one.
    pub(super) fn vote_for_raise(&mut self, replica: KeyId, command: &[u8]) -> usize {
        let digest = Digest::of("raise", &[command]);
        self.raises.insert(replica, digest);
        self.raises.values().filter(|vote| **vote == digest).count()
    }

    /// Prepares the table for the next epoch. A replica whose key is rotated keeps its sessions, so
    /// that its callers' commands are still applied once.
    pub(super) fn change_keys(&mut self, previous: &Keyring, next: &Keyring) {
        // A replica that leaves must not count any more.
        self.raises.clear();
        for replica in previous.replicas() {
            let keys = previous.replica(replica).zip(next.replica(replica));
            let Some((old, new)) = keys.filter(|(old, new)| old != new) else { continue };
            let Some(mut entry) = self.keys.remove(&old.id()) else { continue };
            // A thief of the old key could have claimed times that would lock the new key out.
            entry.evicted = entry.evicted.min(self.time);
            for instance in entry.instances.values_mut() {
                instance.time = instance.time.min(self.time);
            }
            self.keys.insert(new.id(), entry);
        }
    }

    /// Returns whether a batch of this time may have a checkpoint.
    pub(super) fn allows_checkpoint(&self, time: WallTime) -> bool {
        Duration::from_millis(time.0.abs_diff(self.checkpoint_time.0)) >= CHECKPOINT_PAUSE
    }

    /// Records a checkpoint, and removes the clients whose requests and sessions have expired.
    pub(super) fn record_checkpoint(&mut self, time: WallTime) {
        self.checkpoint_time = time;
        let oldest = self.time - SESSION_LIFETIME;
        self.keys.retain(|_, entry| {
            entry.instances.retain(|_, instance| instance.time >= oldest);
            !entry.instances.is_empty() || entry.evicted >= oldest
        });
    }
}
