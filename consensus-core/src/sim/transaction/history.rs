//! Checks that operations have taken effect one at a time, in an order that agrees with true time
//! (strict serializability).
//!
//! Each account counts its changes. So the results tell which operation has made the state that
//! another one has read or changed. Such an operation comes first. So does one that ended before
//! another began. The operations have an order if these rules form no cycle.

use std::collections::{BTreeMap, BTreeSet};

use crate::{base::time::Time, state::transaction::TransactionId};

/// An operation that may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    Transaction(TransactionId),
    /// A command or query without a transaction, by its number.
    Single(u64),
}

/// When operations began and ended, and which versions of accounts they have read and made.
#[derive(Debug, Default)]
pub(super) struct History {
    singles: u64,
    begun: BTreeMap<Operation, Time>,
    ended: BTreeMap<Operation, Time>,
    /// The operations that have taken effect.
    effective: BTreeSet<Operation>,
    writers: BTreeMap<(usize, u64), Operation>,
    readers: BTreeSet<(usize, u64, Operation)>,
}

/// A step of time, or an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Node {
    Operation(Operation),
    /// The end of some operation. All that begins later comes after it.
    End(usize),
}

impl History {
    pub(super) fn begin(&mut self, operation: Operation, now: Time) {
        self.begun.insert(operation, now);
    }

    pub(super) fn end(&mut self, operation: Operation, now: Time) {
        self.ended.insert(operation, now);
    }

    /// Adds an operation that takes effect at this moment.
    pub(super) fn add(&mut self, now: Time) -> Operation {
        self.singles += 1;
        let operation = Operation::Single(self.singles);
        self.begin(operation, now);
        self.end(operation, now);
        operation
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn read(&mut self, operation: Operation, account: usize, version: u64) {
        self.effective.insert(operation);
        self.readers.insert((account, version, operation));
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn write(&mut self, operation: Operation, account: usize, version: u64) {
        self.effective.insert(operation);
        self.writers.insert((account, version), operation);
    }

    /// Checks that there is an order.
    ///
    /// # Errors
    /// The operations that must come before each other.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn check(&self) -> Result<(), Vec<String>> {
        let edges = self.edges();
        let mut before: BTreeMap<Node, usize> = BTreeMap::new();
        for (from, to) in &edges {
            before.entry(*from).or_default();
            *before.entry(*to).or_default() += 1;
        }
        let mut free: Vec<Node> =
            before.iter().filter(|(_, count)| **count == 0).map(|(node, _)| *node).collect();
        while let Some(node) = free.pop() {
            before.remove(&node);
            let first = (node, Node::Operation(Operation::Transaction(TransactionId(0))));
            for (_, to) in edges.range(first..).take_while(|(from, _)| *from == node) {
                if let Some(count) = before.get_mut(to) {
                    *count -= 1;
                    if *count == 0 {
                        free.push(*to);
                    }
                }
            }
        }
        if before.is_empty() {
            return Ok(());
        }
        let in_cycle =
            |(from, to): &&(Node, Node)| before.contains_key(from) && before.contains_key(to);
        Err(edges.iter().filter(in_cycle).map(|edge| format!("{edge:?}")).collect())
    }

    /// Returns which operation comes before which.
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn edges(&self) -> BTreeSet<(Node, Node)> {
        let mut edges = BTreeSet::new();
        let mut add = |from: Operation, to: Operation| {
            if from != to {
                edges.insert((Node::Operation(from), Node::Operation(to)));
            }
        };
        for ((account, version), writer) in &self.writers {
            if let Some(next) = self.writers.get(&(*account, version + 1)) {
                add(*writer, *next);
            }
        }
        for (account, version, reader) in &self.readers {
            if let Some(writer) = self.writers.get(&(*account, *version)) {
                add(*writer, *reader);
            }
            if let Some(next) = self.writers.get(&(*account, version + 1)) {
                add(*reader, *next);
            }
        }
        // Operations that begin and end at the same time may have any order.
        let mut times: Vec<(Time, bool, Operation)> = Vec::new();
        for operation in &self.effective {
            times.extend(self.begun.get(operation).map(|at| (*at, false, *operation)));
            times.extend(self.ended.get(operation).map(|at| (*at, true, *operation)));
        }
        times.sort_unstable();
        let mut last = None;
        for (at, (_, is_end, operation)) in times.into_iter().enumerate() {
            let operation = Node::Operation(operation);
            if is_end {
                let end = Node::End(at);
                edges.insert((operation, end));
                edges.extend(last.replace(end).map(|last| (last, end)));
            } else {
                edges.extend(last.map(|last| (last, operation)));
            }
        }
        edges
    }
}
