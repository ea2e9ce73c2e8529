//! The rows that one replica has used most recently, within its share of the node's memory.

use std::hash::RandomState;

use bytes::Bytes;
use lru::LruCache;

use crate::group::replica::disk::file::{Share, budget::row_bytes};

pub(crate) struct Cache {
    /// `None` says that there is no such row. Callers choose the keys, so the hash is a keyed one.
    rows: LruCache<Box<[u8]>, Option<Bytes>, RandomState>,
    share: Share,
}

impl Cache {
    pub(crate) fn new(share: Share) -> Self {
        Self { rows: LruCache::unbounded_with_hasher(RandomState::new()), share }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.share.bytes()
    }

    pub(crate) fn get(&mut self, key: &[u8]) -> Option<&Option<Bytes>> {
        self.rows.get(key)
    }

    /// Returns all rows, without counting them as used.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &Option<Bytes>)> {
        self.rows.iter().map(|(key, value)| (&**key, value))
    }

    /// Adds a row that [`Self::get`] has not found.
    pub(crate) fn insert(&mut self, key: &[u8], value: Option<Bytes>) {
        self.share.set(self.bytes() + row_bytes(key, value.as_ref()));
        self.rows.put(key.into(), value);
        self.shrink();
    }

    /// Replaces the value of a row, if it is in the cache.
    pub(crate) fn update(&mut self, key: &[u8], value: Option<&Bytes>) {
        let Some(cached) = self.rows.peek_mut(key) else { return };
        let former = std::mem::replace(cached, value.cloned());
        self.share.set(self.bytes() + row_bytes(key, value) - row_bytes(key, former.as_ref()));
        self.shrink();
    }

    /// Drops the least recently used rows until the cache is within its share.
    pub(crate) fn shrink(&mut self) {
        while self.share.is_exceeded()
            && let Some((key, value)) = self.rows.pop_lru()
        {
            self.share.set(self.bytes() - row_bytes(&key, value.as_ref()));
        }
    }
}
