//! Locks with leases and fencing tokens, and a singleton.
//!
//! Each node takes the lock `report` again and again, and writes to a store that refuses old
//! tokens. Pause the holder with `kill -STOP`: its lease expires, and the next node goes on.
//!
//! ```console
//! $ cargo run -p examples --example locks -- dev
//! $ locks watch store entries
//! $ locks call locks acquire lease=30s --key mine      # prints the token, or null
//! $ locks call locks release token=7 --key mine
//! ```

use std::{collections::BTreeMap, time::Duration};

use consensus_actors::{Result, prelude::*};
use tokio::time::{Instant, sleep, timeout_at};

const LEASE: Duration = Duration::from_secs(3);

#[consensus_actors::main]
async fn main(node: Node) -> Result {
    let lock = node.family::<Lock>("locks").await?.at("report");
    let store = node.host::<Store>("store").await?;
    let id = node.id();

    // A job that runs all the time, on one node, needs no lock.
    node.singleton(&store, "leader", async move |store, token| {
        loop {
            store.write("leader".into(), id, token.number()).fenced(&token).await?;
            sleep(Duration::from_secs(1)).await;
        }
    })?;

    node.arbiter().spawn(async move {
        loop {
            if let Err(error) = report(&lock, &store, id).await {
                eprintln!("no report: {error}");
            }
            sleep(Duration::from_millis(500)).await;
        }
    });
    node.run().await
}

/// Writes a report while holding the lock. Stops the work if the lease is lost.
async fn report(lock: &LockClient, store: &StoreClient, id: u64) -> Result {
    let (token, expires) = acquire(lock).await?;
    let work = async {
        store.write("report".into(), id, token).await?;
        sleep(LEASE / 2).await;
        Ok(())
    };
    tokio::select! {
        result = work => {
            lock.release(token).await?;
            result
        }
        lost = keep_alive(lock, token, expires) => lost,
    }
}

/// Waits for the lock. Returns its token, and a time until which the lease lasts.
async fn acquire(lock: &LockClient) -> Result<(u64, Instant)> {
    // It subscribes first, so that it cannot miss the release.
    let mut events = lock.events().await?;
    loop {
        let expires = lease_end();
        if let Some(token) = lock.acquire(LEASE).await? {
            return Ok((token, expires));
        }
        // A release deletes the lock's state, which gives an event without a value.
        while let Some(event) = events.try_next().await? {
            if event.value.is_none() {
                break;
            }
        }
    }
}

/// Renews the lease. It returns only when the lease may have expired.
async fn keep_alive(lock: &LockClient, token: u64, mut expires: Instant) -> Result {
    loop {
        let renewal = async {
            sleep(LEASE / 3).await;
            let new_end = lease_end();
            let renewed = lock.renew(token, LEASE).await;
            (new_end, renewed)
        };
        match timeout_at(expires, renewal).await {
            Ok((new_end, Ok(true))) => expires = new_end,
            Ok(_) | Err(_) => return Err(Error::application("the lease is lost")),
        }
    }
}

/// Returns until when the holder can rely on a lease that it asks for now. The lock counts from
/// the command's time, which may be a second behind the clocks.
fn lease_end() -> Instant {
    Instant::now() + LEASE - Duration::from_secs(1)
}

/// A free lock has no state. The events are the tokens of new holders.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, events = u64)]
struct Lock {
    token: Option<u64>,
}

#[replicated]
impl Lock {
    /// Takes the lock if it is free. Returns a token that is higher than all earlier ones.
    #[command]
    fn acquire(&mut self, lease: Duration, cx: &mut Cx<Self>) -> Option<u64> {
        if self.token.is_some() {
            return None;
        }
        let token = cx.number();
        self.token = Some(token);
        self.renew(token, lease, cx);
        cx.emit(token);
        self.token
    }

    /// Lets the lease end after this time. Returns false if it has expired.
    #[command]
    fn renew(&mut self, token: u64, lease: Duration, cx: &mut Cx<Self>) -> bool {
        if self.token != Some(token) {
            return false;
        }
        // This replaces the earlier timer of the same name.
        cx.schedule("expiry", cx.time() + lease, lock::Release { token });
        true
    }

    /// Frees the lock, unless it has another holder.
    #[command]
    fn release(&mut self, token: u64, cx: &mut Cx<Self>) {
        if self.token == Some(token) {
            cx.delete();
        }
    }

    /// Returns the token of the holder.
    #[query]
    fn holder(&self) -> Option<u64> {
        self.token
    }
}

/// Stands for any storage. It checks tokens, because a paused holder may write after its lease has
/// expired.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Store {
    /// Each value, with the token that has written it.
    entries: BTreeMap<String, (u64, u64)>,
}

#[replicated]
impl Store {
    /// Writes a value, unless a higher token has written this entry.
    #[command]
    fn write(&mut self, name: String, value: u64, token: u64) -> bool {
        let (stored_value, highest_token) = self.entries.entry(name).or_default();
        if token < *highest_token {
            return false;
        }
        *stored_value = value;
        *highest_token = token;
        true
    }

    /// Returns each value with its token.
    #[query]
    fn entries(&self) -> BTreeMap<String, (u64, u64)> {
        self.entries.clone()
    }
}
