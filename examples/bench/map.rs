//! The measured state machine: a map.

use std::{collections::BTreeMap, future::IntoFuture};

use consensus_actors::{Calling, Reads, prelude::*};

use crate::load;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = raft)]
pub(crate) struct Map {
    map: BTreeMap<String, String>,
}

#[replicated]
impl Map {
    /// Sets `key`.
    #[command]
    fn put(&mut self, key: String, value: String) {
        self.map.insert(key, value);
    }

    /// Returns the length of the value of `key`.
    #[query]
    fn length(&self, key: String) -> Option<u64> {
        self.map.get(&key).map(|value| value.len() as u64)
    }
}

/// Returns the function with which a client puts `value` under one key after the other.
pub(crate) fn puts(client: &MapClient, value: &str) -> impl FnMut(u64) -> Calling<()> + use<> {
    let client = client.clone();
    let value = value.to_owned();
    move |operation| client.put(load::key(operation), value.clone()).into_future()
}

/// The read level of queries.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Level {
    /// Up to date; the leader confirms with its followers that it still leads
    Linearizable,
    /// Up to date; the leader relies on its lease
    Lease,
    /// Possibly outdated by up to a second
    Stale,
}

/// Returns the function with which a client reads one key after the other.
pub(crate) fn reads(
    client: &MapClient,
    level: Level,
) -> impl FnMut(u64) -> Calling<Option<u64>, Reads> + use<> {
    let client = client.clone();
    move |operation| {
        let call = client.length(load::key(operation));
        match level {
            Level::Linearizable => call.linearizable().into_future(),
            Level::Lease => call.lease().into_future(),
            Level::Stale => call.stale("1s").into_future(),
        }
    }
}
