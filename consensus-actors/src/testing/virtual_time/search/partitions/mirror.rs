//! A consumer of the keyspace's feeds. Whenever it has read a moment to its end, its copy must equal
//! that moment: with each note once and in order, and without the slips that were deleted.

use std::collections::BTreeMap;

use consensus_actors::{Code, Keyspace, Result, changes::Change};

use super::program::{Shop, TILLS};

/// Short pages end in many places.
const PAGE_CHANGES: usize = 7;

#[derive(Clone, Default)]
pub(super) struct Mirror {
    /// The length that each till has answered last, and its items.
    tills: BTreeMap<String, (u64, Vec<u64>)>,
    slips: BTreeMap<String, [u64; TILLS]>,
    till_cursor: Option<String>,
    slip_cursor: Option<String>,
    /// Whether an erasure or a restore may end a cursor.
    may_lose_place: bool,
}

impl Mirror {
    pub(super) fn new(may_lose_place: bool) -> Self {
        Self { may_lose_place, ..Self::default() }
    }

    /// Applies a page of each feed. Returns whether there are further changes.
    pub(super) async fn read_page(&mut self, shops: &Keyspace<Shop>, limit: usize) -> Result<bool> {
        match self.try_to_read_page(shops, limit).await {
            Err(error) if error.code() == Code::CursorTooOld => {
                assert!(self.may_lose_place, "a consumer has lost its place: {error}");
                *self = Self::new(true);
                Ok(true)
            }
            result => result,
        }
    }

    async fn try_to_read_page(&mut self, shops: &Keyspace<Shop>, limit: usize) -> Result<bool> {
        let feed = shops.tills.changes().resume(self.till_cursor.clone()).limit(limit);
        let tills = feed.query(|till| till.length()).await?;
        for change in tills.items {
            match change {
                Change::Item { key, value, .. } => self.tills.entry(key).or_default().1.push(value),
                Change::State { key, value, .. } => {
                    let (length, items) = self.tills.entry(key).or_default();
                    assert_eq!(items.len() as u64, value, "a state is not just after its items");
                    *length = value;
                }
                Change::Deleted { key, .. } => panic!("the feed invents the deletion of {key}"),
            }
        }
        self.till_cursor = Some(tills.next);

        let feed = shops.slips.changes().resume(self.slip_cursor.clone()).limit(limit);
        let slips = feed.query(|slip| slip.positions()).await?;
        for change in slips.items {
            match change {
                Change::State { key, value, .. } => self.slips.insert(key, value),
                Change::Deleted { key, .. } => self.slips.remove(&key),
            };
        }
        self.slip_cursor = Some(slips.next);
        Ok(tills.has_more || slips.has_more)
    }

    pub(super) async fn read_short_page(&mut self, shops: &Keyspace<Shop>) -> Result<bool> {
        self.read_page(shops, PAGE_CHANGES).await
    }

    /// Reads a keyspace that does not change to the end of its feeds, and compares.
    pub(super) async fn check(
        &mut self,
        shops: &Keyspace<Shop>,
        notes: &BTreeMap<String, Vec<u64>>,
    ) -> Result {
        while self.read_page(shops, 100).await? {}
        let used = notes.iter().filter(|(_, notes)| !notes.is_empty());
        let expected = used.map(|(key, notes)| (key.clone(), (notes.len() as u64, notes.clone())));
        assert_eq!(self.tills, BTreeMap::from_iter(expected), "the copy of the tills differs");
        let slips = shops.slips.scan().query(|slip| slip.positions()).await?.items;
        assert_eq!(self.slips, BTreeMap::from_iter(slips), "the copy of the slips differs");
        Ok(())
    }
}
