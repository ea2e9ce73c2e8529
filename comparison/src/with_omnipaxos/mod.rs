//! OmniPaxos: a library that replicates a log. Its replicas do no I/O. The store, the links and the
//! loop that drives the three replicas are in this module.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use crate::{
    Result,
    cell::Cell,
    durable::{Cluster, ReplicaSetup},
    figures::Figures,
    put::Put,
};

mod links;
mod log;
mod replica;
mod syncs;

use links::Links;
use replica::{Event, Replica};
use syncs::Syncs;

/// The number of replicas. Their ids are 1 to 3.
const REPLICAS: u64 = 3;

/// The intended leader. The clients run in its process.
const LEADER: u64 = 1;

/// The interval of the replicas' clock ticks.
const TICK: Duration = Duration::from_millis(10);

/// The number of ticks per heartbeat. This makes half a second, so that a busy machine causes no
/// election.
const TICKS_PER_HEARTBEAT: u64 = 50;

/// Measures three replicas in this process, each as a task. They share one thread, because waking
/// another thread costs more than a replica's work for a batch.
pub fn mem(cell: &Cell) -> Result<Figures> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    runtime.block_on(async {
        let (senders, receivers): (Vec<_>, Vec<_>) =
            (0..REPLICAS).map(|_| mpsc::unbounded_channel()).unzip();
        for (id, inbox) in (1..=REPLICAS).zip(receivers) {
            let replica = Replica::new(id, inbox, Links::in_process(&senders), None)?;
            tokio::spawn(replica.run());
        }
        for sender in &senders {
            tokio::spawn(clock(sender.clone()));
        }
        Ok(measure(cell, senders[LEADER as usize - 1].clone()).await)
    })
}

/// Measures one replica in this process and two in processes of their own. Each process has one
/// thread, and one for its log file.
pub fn durable(cell: &Cell) -> Result<Figures> {
    let (_cluster, setup) = Cluster::start(cell)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let leader = start_replica(setup).await?;
        Ok(measure(cell, leader).await)
    })
}

/// Runs a follower until this process ends.
pub fn member(setup: ReplicaSetup) -> Result {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        start_replica(setup).await?;
        std::future::pending().await
    })
}

/// Starts the replica with this id and returns its inbox.
async fn start_replica(setup: ReplicaSetup) -> Result<mpsc::UnboundedSender<Event>> {
    let (sender, inbox) = mpsc::unbounded_channel();
    let links = Links::tcp(&setup, &sender).await?;
    let syncs = Syncs::new(setup.log, sender.clone());
    tokio::spawn(Replica::new(setup.id, inbox, links, Some(syncs))?.run());
    tokio::spawn(clock(sender.clone()));
    Ok(sender)
}

/// Runs the clients, which send their puts to the leader's inbox.
async fn measure(cell: &Cell, leader: mpsc::UnboundedSender<Event>) -> Figures {
    cell.measure(move |put: Put| {
        let (answer, answered) = oneshot::channel();
        let sent = leader.send(Event::Put(put, answer));
        async move {
            sent.map_err(|_| "the leader has ended")?;
            answered.await.map_err(|_| "the leader gave no answer")
        }
    })
    .await
}

/// Sends ticks to a replica until it ends.
async fn clock(replica: mpsc::UnboundedSender<Event>) {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while replica.send(Event::Tick).is_ok() {
        ticks.tick().await;
    }
}
