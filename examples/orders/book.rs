//! The book of a service: a line for each order, which the service shows at `/books`.

use std::{collections::BTreeMap, ops::Bound};

use consensus_actors::Result;
use serde::{Deserialize, Serialize};

/// The maximum number of orders in a book. The book is in memory, and each snapshot copies it.
pub(crate) const ORDERS_MAX: usize = 100_000;

/// The number of lines that are read at once. They are far smaller than the maximum reply.
pub(crate) const PAGE: u32 = 1_000;

/// The record of a service's work for the steps of sagas.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Book<T> {
    /// The number of requests from steps and compensations. It includes repeated requests, which
    /// the guard did not carry out again.
    pub(crate) asked: u64,
    /// The work done for each order.
    pub(crate) lines: BTreeMap<String, T>,
}

impl<T> Default for Book<T> {
    fn default() -> Self {
        Self { asked: 0, lines: BTreeMap::new() }
    }
}

/// Returns the lines of a book after the order `after`.
pub(crate) fn page<T: Clone>(
    book: &BTreeMap<String, T>,
    after: &str,
    limit: u32,
) -> Vec<(String, T)> {
    let lines = book.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
    lines.take(limit as usize).map(|(id, line)| (id.clone(), line.clone())).collect()
}

/// Reads a whole book page by page, because it may not fit into one reply. `page` returns the lines
/// after an order's id, and `asked` is the service's count of requests. If orders arrive meanwhile,
/// the pages are from different moments.
pub(crate) async fn read<T>(
    asked: u64,
    page: impl AsyncFn(String) -> Result<Vec<(String, T)>>,
) -> Result<Book<T>> {
    let mut lines: BTreeMap<String, T> = BTreeMap::new();
    loop {
        let after = lines.last_key_value().map(|(id, _)| id.clone());
        let more = page(after.unwrap_or_default()).await?;
        if more.is_empty() {
            return Ok(Book { asked, lines });
        }
        lines.extend(more);
    }
}
