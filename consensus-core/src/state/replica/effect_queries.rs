//! Answers the framework's queries about keys and effects.

use bytes::Bytes;

use super::{AnyState, GroupCommand, Rejection, Replica, Reply};
use crate::{
    base::codec::to_compact,
    contract::log::Index,
    state::{
        effects::{EffectQuery, KeyPage, KeyRange, PAGE_LIMIT, Table},
        keyed::with_key,
        ranges::{Layout, Span},
    },
};

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns whether the state that a query reads has certainly not changed after `since`.
    pub fn is_unchanged(&self, query: &[u8], since: Index) -> bool {
        self.transactions.is_unchanged(&self.parts_of_operation(query), since)
    }

    /// Makes [`is_unchanged`](Self::is_unchanged) tell the keys of a family apart from now on.
    pub(crate) fn note_changed_keys(&mut self) {
        self.notes_parts = true;
    }

    /// Frees the table of changes. Earlier reads then count as outdated.
    pub(crate) fn forget_changes(&mut self) {
        self.transactions.forget_changes();
    }

    pub(super) fn answer_effect_query(&self, query: EffectQuery, span: &Span) -> Reply {
        let tables = &self.effects;
        Ok(match query {
            EffectQuery::Scan(range) => to_compact(&self.scan(&range, span)?),
            EffectQuery::Events { key, start } => {
                key.as_ref().map_or_else(
                    || self.check_span(span, false),
                    |it| self.check_key(it.as_bytes(), false),
                )?;
                to_compact(&tables.read_events_within(self.layout(), span, key.as_deref(), start))
            }
            EffectQuery::Within(span, query) => {
                let query = EffectQuery::in_request(&query).filter(|it| {
                    matches!(
                        it,
                        EffectQuery::Scan(_)
                            | EffectQuery::Events { key: None, .. }
                            | EffectQuery::FormerBounds
                    )
                });
                return self.answer_effect_query(query.ok_or(Rejection::Malformed)?, &span);
            }
            EffectQuery::FormerBounds => {
                self.check_span(span, false)?;
                to_compact(&tables.bounds_within(span))
            }
            EffectQuery::Ownership => to_compact(&self.ownership()),
            EffectQuery::WithCursor(query) if GroupCommand::is_encoded_in(&query) => {
                return Err(Rejection::Malformed);
            }
            EffectQuery::WithCursor(query) => {
                to_compact(&(tables.numbers.origin, tables.counter(), self.query(&query)?))
            }
            EffectQuery::Token(name) => {
                let token = tables.numbers.tokens.get(&name).copied().unwrap_or(0);
                to_compact(&(!tables.is_suspended()).then_some(token))
            }
            EffectQuery::List { table, key, after } => to_compact(&match (table, key) {
                (Table::Timers, Some(key)) if self.check_key(key.as_bytes(), false).is_err() => {
                    (0, Vec::new())
                }
                (Table::Timers, Some(key)) => (
                    tables.timers_of(key.as_bytes()).count(),
                    PAGE_LIMIT.take(&mut tables.timers_of(key.as_bytes())),
                ),
                (Table::Timers, None) => (
                    tables.timers().len(),
                    PAGE_LIMIT.take(
                        &mut tables
                            .timers()
                            .iter()
                            .filter(|it| self.check_key(it.key(), false).is_ok()),
                    ),
                ),
                (Table::Outbox, _) => {
                    (tables.outbox.len(), PAGE_LIMIT.take(&mut tables.outbox.after(after)))
                }
                (Table::DeadLetters, _) => (
                    tables.dead_letters.len(),
                    PAGE_LIMIT.take(&mut tables.dead_letters.after(after)),
                ),
            }),
        })
    }

    /// A page ends before a locked key, which a committed transaction may have created or deleted.
    /// The next page waits for that lock alone, so a scan goes on among many transactions.
    fn scan(&self, range: &KeyRange, span: &Span) -> Result<KeyPage, Rejection> {
        self.check_span(span, false)?;
        let mut range = range.clone();
        if self.layout() == Layout::Range {
            (range.start, range.end) = (
                range.start.max(span.start.clone()),
                range.end.into_iter().chain(span.end.clone()).min(),
            );
        }
        let locked = self.transactions.first_locked(range.first()).filter(|key| range.reaches(key));
        if locked == Some(range.first()) {
            return Err(Rejection::Locked);
        }
        let mut keys = self
            .machine
            .keys_from(range.first())
            .take_while(|key| locked.is_none_or(|it| *key < it));
        let answer = |key: &str| {
            (span.is_all() || self.layout().is_in(key.as_bytes(), span)).then(|| {
                match &range.query {
                    Some(query) => self.query(&with_key(key, query)),
                    None => Ok(Bytes::new()),
                }
            })
        };
        let page = range.page(&mut keys, &answer)?;
        Ok(KeyPage { next: page.next.or_else(|| locked.map(str::to_owned)), ..page })
    }
}
