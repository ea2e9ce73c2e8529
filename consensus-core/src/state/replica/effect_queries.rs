//! Answers the framework's queries about keys and effects.

use bytes::Bytes;

use super::{AnyState, GroupCommand, Rejection, Replica, Reply};
use crate::{
    base::codec::to_compact,
    contract::log::Index,
    state::{
        effects::{EffectQuery, Item, PAGE_LIMIT, Table},
        parts::Parts,
        request::with_key,
        rows::Order,
        scan::{KeyPage, KeyRange, next_at},
        spans::{Layout, Span},
    },
};

/// So many calls fit into a reply, even with the longest keys.
const QUARANTINED_LISTED_MAX: usize = 100;

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns whether the state that a query reads has certainly not changed after `since`.
    pub fn is_unchanged(&self, query: &[u8], since: Index) -> bool {
        let parts =
            if self.is_for_partition(query) { Parts::All } else { self.parts_of_operation(query) };
        self.tables.transactions.changes.is_unchanged(&parts, since)
    }

    /// Makes [`is_unchanged`](Self::is_unchanged) tell the keys of a family apart from now on.
    pub(crate) fn note_changed_keys(&mut self) {
        self.notes_parts = true;
    }

    /// Frees the table of changes. Earlier reads then count as outdated.
    pub(crate) fn forget_changes(&mut self) {
        self.tables.transactions.forget_changes();
    }

    /// Answers a query that the framework defines, with the encoded result. Scans, lookups, events
    /// and former bounds are limited to `span`, and are refused unless the group serves the keys
    /// asked for.
    pub(super) fn answer_effect_query(&self, query: EffectQuery, span: &Span) -> Reply {
        let tables = &self.tables.effects;
        Ok(match query {
            EffectQuery::Scan(range) => to_compact(&self.scan(range, Order::Ascending, span)?),
            EffectQuery::ScanDown(range) => {
                to_compact(&self.scan(range, Order::Descending, span)?)
            }
            EffectQuery::Export if self.state_type.is_family => return Err(Rejection::Malformed),
            EffectQuery::Export if self.has_locks() => return Err(Rejection::Locked),
            EffectQuery::Export => self.export_state(None),
            EffectQuery::Lookup(lookup) => to_compact(&self.look_up(&lookup, span)?),
            EffectQuery::Events { key, start } => {
                match &key {
                    Some(key) => self.check_key(key.as_bytes(), false)?,
                    None => self.check_span(span, false)?,
                }
                to_compact(&tables.read_events_within(self.layout(), span, key.as_deref(), start))
            }
            // The caller of a split family asks each region for its own part of the keys.
            EffectQuery::Within(span, query) => {
                let query = EffectQuery::in_request(&query).ok_or(Rejection::Malformed)?;
                let takes_span = query.reads_span()
                    || matches!(
                        query,
                        EffectQuery::Events { key: None, .. } | EffectQuery::FormerBounds
                    );
                if !takes_span {
                    return Err(Rejection::Malformed);
                }
                return self.answer_effect_query(query, &span);
            }
            EffectQuery::FormerBounds => {
                self.check_span(span, false)?;
                to_compact(&tables.bounds_within(span))
            }
            EffectQuery::Ownership => to_compact(&self.ownership()),
            // Only a query of the user may be wrapped, so wrappers cannot nest.
            EffectQuery::WithCursor(query) if GroupCommand::is_encoded_in(&query) => {
                return Err(Rejection::Malformed);
            }
            // With the origin and the counter, the caller can subscribe to exactly those events
            // that follow the answer.
            EffectQuery::WithCursor(query) => {
                to_compact(&(tables.numbers.origin, tables.counter(), self.query(&query)?))
            }
            // The answer is the singleton's latest fencing token, or `None` while it must not run.
            EffectQuery::Token(name) => {
                let token = tables.numbers.tokens.get(&name).copied().unwrap_or(0);
                to_compact(&(!tables.is_suspended()).then_some(token))
            }
            EffectQuery::List { table, key, after } => {
                to_compact(&self.list_table(table, key.as_deref(), after))
            }
            EffectQuery::Quarantined => to_compact(&self.list_quarantined()),
            EffectQuery::Total(_) => return Err(Rejection::Malformed),
            EffectQuery::Log(query) => self.read_log(&query)?,
            EffectQuery::Changes(feed) => {
                self.read_feed(&feed, span, &|key| self.answer_unlocked(key, &feed.query))?
            }
        })
    }

    /// Answers a user's query or an export for one key, whatever is locked.
    pub(super) fn answer_unlocked(&self, key: &str, query: &[u8]) -> Reply {
        if EffectQuery::is_export(query) {
            return Ok(self.export_state(Some(key)));
        }
        let query = with_key(key, query);
        if self.tables.quarantine.rejects(&query) {
            return Err(Rejection::Quarantined);
        }
        self.machine.answer_encoded(&query, None)
    }

    /// Returns the number of quarantined calls, and the key and the name of the first ones.
    fn list_quarantined(&self) -> (usize, Vec<(&str, &str)>) {
        // During a hand-over, the table also has keys that another region serves.
        let served =
            || self.quarantined().filter(|(key, _)| self.check_key(key.as_bytes(), false).is_ok());
        (served().count(), served().take(QUARANTINED_LISTED_MAX).collect())
    }

    /// Returns the number of items in a table, and a page of them. `key` selects timers, and the
    /// revision `after` selects messages and dead letters.
    fn list_table(&self, table: Table, key: Option<&str>, after: u64) -> (usize, Vec<Item>) {
        let list = match table {
            Table::Timers => return self.list_timers(key),
            Table::Outbox => self.tables.effects.outbox(),
            Table::DeadLetters => self.tables.effects.dead_letters(),
        };
        (list.len(), PAGE_LIMIT.take(&mut list.after(after)))
    }

    /// Returns the number of timers and one page of them, for an operator's listing. With a key,
    /// these are its timers by name. Without one, the page has the timers that are due next, and
    /// the number is that of the whole table.
    fn list_timers(&self, key: Option<&str>) -> (usize, Vec<Item>) {
        // During a hand-over, the table also has timers of keys that another region serves.
        let is_served = |key: &[u8]| self.check_key(key, false).is_ok();
        match key.map(str::as_bytes) {
            Some(key) if !is_served(key) => (0, Vec::new()),
            Some(key) => {
                let count = self.tables.effects.timers.of_key(key).count();
                (count, PAGE_LIMIT.take(&mut self.tables.effects.timers.of_key(key)))
            }
            None => {
                let mut served =
                    self.tables.effects.timers.by_time().filter(|timer| is_served(timer.key()));
                (self.tables.effects.timer_count(), PAGE_LIMIT.take(&mut served))
            }
        }
    }

    /// Returns a page of the keys that are in both `range` and `span`.
    ///
    /// A page ends before a locked key, which a committed transaction may have created or deleted.
    /// The next page waits for that lock alone, so a scan goes on among many transactions.
    pub(super) fn scan(
        &self,
        mut range: KeyRange,
        order: Order,
        span: &Span,
    ) -> Result<KeyPage, Rejection> {
        self.check_span(span, false)?;
        if self.layout() == Layout::Range {
            // Positions are keys here, so the span narrows the range. An end of `None` is open.
            range.start = range.start.max(span.start.clone());
            range.end = range.end.into_iter().chain(span.end.clone()).min();
        }
        let stop = self.stop_at_lock(&range, order)?;
        if let Some(stop) = &stop {
            range.keep_until(stop.clone(), order);
        }
        let is_budget_spent = self.read_budget();
        let mut keys = match order {
            Order::Ascending => self.state_keys(range.first()),
            Order::Descending => self.state_keys_below(range.upper_end().as_deref()),
        };
        let is_export = range.query.as_deref().is_some_and(EffectQuery::is_export);
        let answer = |key: &str| {
            // With the hash layout, keys outside the span lie among the others, and are skipped.
            let is_in_span = span.is_all() || self.layout().is_in(key.as_bytes(), span);
            if !is_in_span || self.local.pins.hides(key) {
                return None;
            }
            Some(match &range.query {
                Some(_) if is_export => Ok(self.export_state(Some(key))),
                Some(query) => self.query(&with_key(key, query)),
                None => Ok(Bytes::new()),
            })
        };
        let page = range.page(order, &mut keys, &answer, &is_budget_spent)?;
        Ok(KeyPage { next: page.next.or(stop), ..page })
    }

    /// Returns the `next` of a page that reaches the first locked key of a scan, if there is one.
    /// Refuses a scan that begins at that key.
    fn stop_at_lock(&self, range: &KeyRange, order: Order) -> Result<Option<String>, Rejection> {
        let locks = self.lock_table();
        let (beginning, locked) = match order {
            Order::Ascending => (Some(range.first().to_owned()), locks.first_from(range.first())),
            Order::Descending if locks.is_wholly_locked() => return Err(Rejection::Locked),
            Order::Descending => {
                let end = range.upper_end();
                let locked = locks.last_below(end.as_deref());
                (end, locked)
            }
        };
        let locked = locked.filter(|key| *key >= range.first() && range.reaches(key));
        let stop = locked.map(|key| next_at(key, order));
        if stop.is_some() && stop == beginning {
            return Err(Rejection::Locked);
        }
        Ok(stop)
    }
}
