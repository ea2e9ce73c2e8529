//! Lookups in the indexes of the accounts, and the checks of their results.

use std::collections::BTreeSet;

use consensus_actors::{Family, Result};

use super::{
    model::Key,
    program::{Account, INDEXED_NOTES},
    service::Service,
};
use crate::testing::virtual_time::random::Random;

/// Looks up the accounts of one family in one of several ways.
pub(super) async fn look_up(
    service: &Service,
    accounts: &Family<Account>,
    family: usize,
    random: &mut Random,
) -> Result {
    let lookups = Lookups { service, accounts, family };
    match random.between(0, 2) {
        0 => lookups.list_at_once().await,
        1 => lookups.list_in_pages(random).await,
        _ => lookups.count().await,
    }
}

/// Looks for the id of a transaction that was just committed. It is at `position` in the list of
/// the account, which must be found unless later operations have pushed the id out of the index.
pub(super) async fn find_transaction(
    service: &Service,
    accounts: &Family<Account>,
    key: Key,
    id: u64,
    position: u64,
) -> Result {
    let text = service.text_of(key);
    let found = accounts.by_last_notes().equal(id).key_prefix(&text).keys().await?;
    if found.items != [text.as_str()] {
        let (length, _) = accounts.at(text).end().await?;
        let is_pushed_out = length >= position + INDEXED_NOTES as u64;
        assert!(is_pushed_out, "a lookup misses the committed transaction {id} on {key:?}");
    }
    service.machines.count("lookup after a transaction");
    Ok(())
}

struct Lookups<'a> {
    service: &'a Service,
    accounts: &'a Family<Account>,
    family: usize,
}

impl Lookups<'_> {
    /// Returns the keys that are known to have a state.
    fn known_keys(&self) -> BTreeSet<Key> {
        let lengths = self.service.model.borrow().lengths().into_iter();
        let used = lengths.filter(|(key, length)| key.family == self.family && *length > 0);
        used.map(|(key, _)| key).collect()
    }

    /// One page must list each key once, in order and with a current answer, although values change.
    async fn list_at_once(&self) -> Result {
        let lengths_before = self.service.model.borrow().lengths();
        let known = self.known_keys();
        let page = self.accounts.by_length().descending().query(|account| account.end()).await?;
        let is_ordered =
            page.items.iter().rev().is_sorted_by_key(|(text, (length, _))| (length, text));
        assert!(is_ordered, "a lookup lists {:?}", page.items);
        let mut listed = BTreeSet::new();
        for (text, end) in page.items {
            let key = Service::key_of(self.family, &text);
            assert!(listed.insert(key), "a lookup lists {key:?} twice");
            let length_before = lengths_before.get(&key).copied().unwrap_or_default();
            self.service.model.borrow_mut().on_read(key, length_before, end);
        }
        assert!(listed.is_superset(&known), "a lookup finds {listed:?} of {known:?}");
        Ok(())
    }

    /// Lengths only grow, so a key may be on several pages, but cannot be missed.
    async fn list_in_pages(&self, random: &mut Random) -> Result {
        let mut missing = self.known_keys();
        let mut lookup = self.accounts.by_length();
        while !missing.is_empty() {
            let page = lookup.limit(random.between(2, 6) as usize).keys().await?;
            for text in page.items {
                missing.remove(&Service::key_of(self.family, &text));
            }
            let Some(next) = page.next else { break };
            lookup = self.accounts.by_length().after(next);
        }
        assert!(missing.is_empty(), "the pages of a lookup miss {missing:?}");
        Ok(())
    }

    /// No account is deleted, so a later scan finds at least as many as were counted.
    async fn count(&self) -> Result {
        let known = self.known_keys().len();
        let counted = self.accounts.by_last_notes().count().await? as usize;
        let scanned = self.accounts.scan().keys().await?.items.len();
        let is_possible = (known..=scanned).contains(&counted);
        assert!(is_possible, "a lookup counts {counted} keys, not {known} to {scanned}");
        Ok(())
    }
}
