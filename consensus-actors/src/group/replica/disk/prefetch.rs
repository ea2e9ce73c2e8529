//! Announces the rows that calls and entries will read, while reads of the file are slow.
//!
//! The caller's node and the leader learn of a call before it is replicated. The other replicas
//! learn of it with a batch of committed entries, whose rows they then read in parallel.

use consensus_core::{
    client::{Ask, Request},
    internal::{rows_of_call, rows_of_entry},
    server::ProtocolOutput,
};
use tokio::time::Instant;

use super::OnDisk;
use crate::group::calls::encoding;

impl OnDisk {
    pub(in crate::group::replica) fn prefetch_for_call(&self, ask: &Ask) {
        self.prefetch(&|| rows_of_call(encoding::operation(ask)));
    }

    pub(in crate::group::replica) fn prefetch_for_request(&self, request: &Request) {
        self.prefetch(&|| match request {
            Request::Propose(entry) => rows_of_entry(entry),
            Request::Query { query, .. } => rows_of_call(query),
            Request::Admin(_) => Vec::new(),
        });
    }

    pub(in crate::group::replica) fn prefetch_for_entries(&self, outputs: &[ProtocolOutput]) {
        for output in outputs {
            let ProtocolOutput::Apply(entries) = output else { continue };
            self.prefetch(&|| {
                // An entry with a ticket was proposed here, and announced then.
                let of_peers = entries.as_slice().iter().filter(|entry| entry.ticket.is_none());
                let commands = of_peers.filter_map(|entry| entry.command.as_ref());
                commands.flat_map(rows_of_entry).collect()
            });
        }
    }

    fn prefetch(&self, predict_keys: &dyn Fn() -> Vec<Vec<u8>>) {
        let Some(rows) = &self.rows else { return };
        if self.prefetcher.is_needed(Instant::now()) {
            for key in predict_keys() {
                rows.prefetch(key);
            }
        }
    }
}
