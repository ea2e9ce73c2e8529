//! The invariants of the layers in memory, and of the pages that are merged from all layers.

use std::ops::Range;

use consensus_core::{
    internal::{Checked, require},
    rows::{Order, Row},
};

use super::{budget::row_bytes, layers::Layers};

impl Layers {
    /// Checks the layers before the new changes are frozen. So each change is checked once.
    pub(super) fn check_invariants(&self) -> Checked {
        let changes = self.new.changes.iter();
        let new_bytes: usize = changes.map(|(key, value)| row_bytes(key, value.as_ref())).sum();
        require(new_bytes == self.new.bytes, "the memory of changes is counted", &new_bytes)?;

        let Some(cache) = &self.cache else { return Ok(()) };
        let mut cache_bytes = 0;
        for (key, cached) in cache.iter() {
            if let Some(newest) = self.in_memory().find_map(|changes| changes.get(key)) {
                require(cached == newest, "the cache has the newest value of a row", &key)?;
            }
            cache_bytes += row_bytes(key, cached.as_ref());
        }
        require(cache_bytes == cache.bytes(), "the memory of the cache is counted", &cache_bytes)
    }

    /// Checks the layers before they take the view of a commit that has ended.
    pub(super) fn check_commit_has_begun(&self) -> Checked {
        let frozen_count = self.frozen.len();
        require(frozen_count > 0, "a commit replaces changes that were frozen", &frozen_count)
    }
}

/// Checks a page against its request. A reader goes on after the page's last key, so it would skip
/// or repeat rows if they were out of order.
pub(super) fn check_page(page: &[Row], keys: Range<&[u8]>, order: Order, count: usize) -> Checked {
    let is_in_order = page.is_sorted_by(|(earlier, _), (later, _)| match order {
        Order::Ascending => earlier < later,
        Order::Descending => earlier > later,
    });
    require(is_in_order, "a page has each key once, in order", &keys)?;

    let is_in_range = page.iter().all(|(key, _)| keys.contains(&key.as_ref()));
    require(is_in_range && page.len() <= count, "a page has only requested rows", &keys)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::group::replica::disk::file::{Budget, Share, engine::Cache};

    fn assert_breaks(checked: Checked, rule: &str) {
        let violation = checked.expect_err(rule);
        assert!(violation.rule.contains(rule), "{violation}");
    }

    // Goal: each rule fails for layers that break it. Method: a row is deleted step by step.
    #[test]
    fn broken_layers_are_found() {
        let mut cache = Cache::new(Share::of(&Budget::new(1 << 20).cache));
        cache.insert(b"a", Some("old".into()));
        let mut layers = Layers::default();
        layers.cache = Some(cache);

        Arc::make_mut(&mut layers.new.changes).insert("a".into(), None);
        assert_breaks(layers.check_invariants(), "memory of changes");
        layers.new.bytes = row_bytes(b"a", None);
        assert_breaks(layers.check_invariants(), "newest value");
        layers.cache.as_mut().unwrap().update(b"a", None);
        assert_eq!(layers.check_invariants(), Ok(()));

        layers.cache.as_mut().unwrap().insert(b"a", None);
        assert_breaks(layers.check_invariants(), "memory of the cache");
        assert_breaks(layers.check_commit_has_begun(), "were frozen");
    }

    // Goal: each rule fails for a page that breaks it.
    #[test]
    fn broken_page_is_found() {
        let check = |keys: [&'static str; 2], order, count| {
            let page = keys.map(|key| (Bytes::from(key), Bytes::new()));
            check_page(&page, b"a".as_slice()..b"c".as_slice(), order, count)
        };
        assert_eq!(check(["a", "b"], Order::Ascending, 2), Ok(()));
        assert_breaks(check(["a", "a"], Order::Ascending, 2), "in order");
        assert_breaks(check(["a", "b"], Order::Descending, 2), "in order");
        assert_breaks(check(["a", "c"], Order::Ascending, 2), "only requested");
        assert_breaks(check(["a", "b"], Order::Ascending, 1), "only requested");
    }
}
