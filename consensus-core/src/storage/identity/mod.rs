//! Checks that a node that connects to another is still the same node, with the same disk.
//!
//! Votes and entries that a node has acknowledged are on its disk, and other nodes rely on them. A
//! node with an older copy of its disk has lost some of them, and two processes with copies of one
//! disk vote twice. So each node keeps a [`Record`] of every other node: which of its processes
//! connected last, and how long its journal was then. A node reports both when it connects, and the
//! length of its journal with each frame:
//!
//! ```
//! use consensus_core::identity::{Greeting, Impostor, Process, Record};
//!
//! let (first, second) = (Process(7), Process(8));
//! let mut record = Record::default();
//! record.greet(Greeting { process: first, began: 0 }, false)?;
//! record.hear(120);
//! // It was restarted, with its disk.
//! record.greet(Greeting { process: second, began: 121 }, false)?;
//! // Its disk was replaced by a copy that was made earlier.
//! let restored = Greeting { process: Process(9), began: 90 };
//! assert_eq!(record.greet(restored, false), Err(Impostor::OldDisk { had: 121, has: 90 }));
//! # Ok::<(), Impostor>(())
//! ```
//!
//! The promises of an earlier incarnation of a node are not checked here: the number of the
//! incarnation tells them apart. An old copy is not detected if no running peer knows of the newer
//! disk.

/// A process of a node, from its start to its end. The process draws the number when it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Process(pub u64);

/// What a node reports when it connects to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// The node's process.
    pub process: Process,
    /// How many batches of its journal were durable when that process began, as returned by
    /// [`Journal::durable_batches`](crate::journal::Journal::durable_batches).
    pub began: u64,
}

/// The reason why a node is not the one that it claims to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Impostor {
    /// Its disk is an older copy. What the node has acknowledged since the copy was made is lost.
    #[error(
        "its disk is an old copy: its journal had {had} batches before, and only {has} when it \
         started"
    )]
    OldDisk {
        /// How many batches of its journal were durable, by its own earlier report.
        had: u64,
        /// How many were durable when the present process began.
        has: u64,
    },
    /// Another process of the node is live, so one of the two runs on a copy of the disk.
    #[error("another process of this node is running")]
    Copy,
}

/// What a node remembers of another node.
///
/// Keep it across restarts if possible. An old disk or a copy is only detected by a node that has
/// this record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Record {
    process: Option<Process>,
    batches: u64,
}

impl Record {
    /// Makes the record that was kept across a restart, from the process that connected last and
    /// the number of durable batches in its journal.
    pub fn kept(process: Option<Process>, batches: u64) -> Self {
        Self { process, batches }
    }

    /// Returns the process that connected last.
    pub fn process(&self) -> Option<Process> {
        self.process
    }

    /// Returns how many batches of the node's journal are durable, by its latest report.
    pub fn batches(&self) -> u64 {
        self.batches
    }

    /// Checks a greeting, and records it unless it is refused.
    ///
    /// `is_live` tells whether the process that connected last is still live: it has an open
    /// connection, and was heard from within the time after which a silent peer counts as gone.
    ///
    /// # Errors
    /// [`Impostor`]. The node must not take part in the group then. A node with an old disk never
    /// may again.
    pub fn greet(&mut self, greeting: Greeting, is_live: bool) -> Result<(), Impostor> {
        let Greeting { process, began } = greeting;
        if self.process != Some(process) {
            if is_live && self.process.is_some() {
                return Err(Impostor::Copy);
            }
            // The count at the start of the process is compared. A process on an old disk may since
            // have written as many batches as the newer disk had, but different ones.
            if began < self.batches {
                return Err(Impostor::OldDisk { had: self.batches, has: began });
            }
        }
        self.process = Some(process);
        self.hear(began);
        Ok(())
    }

    /// Records how many batches of the node's journal are durable, as the node has reported.
    pub fn hear(&mut self, batches: u64) {
        self.batches = self.batches.max(batches);
    }
}
