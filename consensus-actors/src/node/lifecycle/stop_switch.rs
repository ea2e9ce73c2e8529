//! Lets any handle of a node ask the node's thread to end it.

use std::{sync::Mutex, time::Duration};

use tokio::sync::oneshot;

use crate::{base::sync::lock, config::table::SHUTDOWN_GRACE, node::settings::NodeSettings};

/// The channels to the task that ends the node. Only the first request to stop has an effect.
#[derive(Default)]
pub(in crate::node) struct StopSwitch {
    /// Ends the node, within the given time.
    stop: Mutex<Option<oneshot::Sender<Duration>>>,
    ended: Mutex<Option<oneshot::Receiver<()>>>,
}

impl StopSwitch {
    pub(super) fn connect(&self, stop: oneshot::Sender<Duration>, ended: oneshot::Receiver<()>) {
        *lock(&self.stop) = Some(stop);
        *lock(&self.ended) = Some(ended);
    }

    /// Asks the node to end within `shutdown_grace`. The first caller waits until it has ended.
    pub(in crate::node) async fn stop_gracefully(&self, settings: &NodeSettings) {
        let ended = lock(&self.ended).take();
        if let Some(stop) = lock(&self.stop).take() {
            let grace = settings.lock().get(&SHUTDOWN_GRACE);
            stop.send(grace).ok();
        }
        if let Some(ended) = ended {
            ended.await.ok();
        }
    }

    /// Returns whether the node has not been asked to end.
    pub(in crate::node) fn is_unused(&self) -> bool {
        lock(&self.stop).is_some()
    }

    /// Asks the node to end without a graceful shutdown, and does not wait.
    pub(in crate::node) fn stop_at_once(&self) {
        let stop = lock(&self.stop).take();
        if let Some(stop) = stop {
            stop.send(Duration::ZERO).ok();
        }
    }
}
