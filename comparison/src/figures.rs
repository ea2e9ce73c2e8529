//! The results of a run.

use serde::{Deserialize, Serialize};

use crate::cell::{Mode, Peer};

/// The results of one run of one cell. They are printed as a line of JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Figures {
    /// The measured peer.
    pub peer: Peer,
    /// The protocol that the peer uses.
    pub protocol: String,
    /// The mode in which the replicas ran.
    pub mode: Mode,
    /// The number of clients. Each waits for the answer to its put before the next one.
    pub clients: usize,
    /// The number of answered puts per second.
    pub ops_per_s: f64,
    /// The median of the time from a put to its answer, in microseconds.
    pub p50_us: f64,
    /// The 99th percentile of that time, in microseconds.
    pub p99_us: f64,
}
