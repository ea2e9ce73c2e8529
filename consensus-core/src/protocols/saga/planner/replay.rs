//! Rebuilds a saga from its log.

use std::sync::Arc;

use super::{Contradiction, Entry, Epoch, Graph, Saga, SagaId};
use crate::base::time::Time;

impl Saga {
    /// Reads a saga's log, and requests nothing before the first [order](Self::order) or event.
    ///
    /// # Errors
    /// [`Contradiction`] if the log does not fit the graph.
    pub fn load(
        of: (SagaId, Arc<Graph>),
        epoch: Epoch,
        log: &[Entry],
        now: Time,
    ) -> Result<Self, Contradiction> {
        let mut saga = Self::new(of.0, of.1, epoch, now);
        saga.replay(log).map(|()| saga)
    }

    pub(super) fn replay(&mut self, log: &[Entry]) -> Result<(), Contradiction> {
        for entry in log {
            if entry.seq != self.last.next() {
                return Err(Contradiction {
                    seq: entry.seq,
                    reason: "a record before it is missing",
                });
            }
            self.state.apply(&self.graph, entry)?;
            self.requested.extend(entry.record.attempts());
            self.last = entry.seq;
            self.spent_before = entry.spent;
        }
        self.durable = self.last;
        Ok(())
    }
}
