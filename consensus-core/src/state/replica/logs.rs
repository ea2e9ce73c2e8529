//! Connects the logs and the feed with the states, the locks and the span of a replica.

use std::{borrow::Cow, time::Duration};

use bytes::Bytes;

use super::{AnyState, Mutant, Rejection, Replica, Reply, StateType};
use crate::{
    base::{
        codec::to_compact,
        msgpack::{COMMAND_DEPTH_MAX, is_deeper},
        time::WallTime,
    },
    state::{
        effects::EffectCommand,
        keyspace::stored_key,
        logs::{FeedQuery, FeedSource, LogPage, LogPlace, LogQuery},
        request::Call,
        spans::{Phase, Span},
        transaction::Parts,
    },
};

/// Changes.
impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns the hash by which replicas compare their effects and logs.
    pub fn digest_of_effects(&self) -> Option<u64> {
        Some(self.tables.effects.digest()? ^ self.tables.logs.digest().unwrap_or(0))
    }

    /// Records in the feed that a command has succeeded.
    #[inline(never)]
    pub(super) fn record_command(&mut self, command: &[u8]) {
        if let Some(key) = self.key_of_command(command) {
            self.tables.logs.note_change(key);
        } else if let Some(key) =
            self.state_type.key_if_readable(&Call::Command(command.to_vec().into()))
        {
            // The decoder also accepts encodings that our clients do not write.
            self.tables.logs.note_change(key.as_str());
        }
        self.record_changes();
    }

    /// Gives each noted state its own revision in the feed. Its effects must be stored by now.
    pub(super) fn record_changes(&mut self) {
        while let Some(key) = self.tables.logs.next_unrecorded() {
            let is_skipped =
                self.bugs.has(Mutant::ChangeUnrecorded) && self.tables.logs.lists(key.as_bytes());
            if self.machine.contains(&key) && !is_skipped {
                let revision = self.tables.effects.next_revision();
                self.tables.logs.record_state(key.as_bytes(), Some(revision));
            }
        }
    }

    /// Records that a repair has replaced a state. If it has removed the state, its log goes too.
    pub(super) fn record_repair(&mut self, key: &str) {
        if self.machine.contains(key) {
            self.tables.logs.note_change(key);
        } else if self.has_logs() {
            let place = LogPlace { time: self.now, revision: self.tables.effects.next_revision() };
            self.tables.logs.delete_at(key.as_bytes(), place);
        }
    }

    /// Returns the tables with a declared feed that the group may begin now, and has not begun. A
    /// family outside a keyspace has the empty name.
    fn tables_with_new_feed(&self) -> impl Iterator<Item = &'static str> {
        let StateType { keyspace, effects, .. } = self.state_type;
        let tables = keyspace.iter().flat_map(|keyspace| &keyspace.tables);
        let declared =
            tables.filter(|table| table.state.effects.has_changes).map(|table| table.name);
        let declared = declared.chain((keyspace.is_none() && effects.has_changes).then_some(""));
        let is_version_in_use = self.versions.program >= self.program.version();
        declared.filter(move |table| is_version_in_use && !self.tables.logs.records(table))
    }

    fn may_tidy(&self) -> bool {
        let is_idle = self.ownership().is_none_or(|ownership| ownership.phase == Phase::Idle);
        self.versions.has_logs() && is_idle && !self.owns_nothing()
    }

    /// Returns from when on the leader should propose [`Self::tidy_command`].
    #[inline]
    pub(crate) fn untidy_from(&self) -> Option<WallTime> {
        let effects = &self.state_type.effects;
        let may_have_work = effects.has_log || effects.has_changes || self.tables.logs.has_feed();
        if !may_have_work || !self.may_tidy() {
            return None;
        }
        if self.tables_with_new_feed().next().is_some() {
            return Some(WallTime::default());
        }
        self.tables.logs.untidy_from()
    }

    pub(crate) fn tidy_command(&self) -> EffectCommand {
        let prefix_of =
            |table: &str| if table.is_empty() { String::new() } else { stored_key(table, "") };
        EffectCommand::Tidy { feeds: self.tables_with_new_feed().map(prefix_of).collect() }
    }

    /// Returns whether these prefixes each stand for the family, or for one of its tables.
    pub(super) fn can_have_feeds(&self, feeds: &[String]) -> bool {
        let is_known = |prefix: &String| match (self.state_type.keyspace, prefix.strip_suffix('/'))
        {
            (Some(keyspace), Some(table)) => keyspace.number_of(table).is_some(),
            (Some(_), None) => false,
            (None, _) => prefix.is_empty() && self.state_type.is_family,
        };
        feeds.iter().all(is_known)
    }

    /// Returns false if the group is not ready for it.
    pub(super) fn tidy(&mut self, feeds: Vec<String>) -> bool {
        if !self.may_tidy() {
            return false;
        }
        let mut logs = std::mem::take(&mut self.tables.logs);
        for prefix in feeds {
            logs.begin_feed(prefix, self.tables.effects.counter());
        }
        let keys_from =
            |first: &str, count| self.state_keys(first).take(count).map(Cow::into_owned).collect();
        logs.tidy(self.now, self.layout(), &keys_from);
        self.tables.logs = logs;
        self.record_changes();
        true
    }

    /// Returns whether an erasure has anything to look at.
    pub fn has_logs(&self) -> bool {
        !self.tables.logs.is_unused()
    }

    pub(super) fn erase_logs(&mut self, history_age: Option<Duration>, from: Bytes) -> Reply {
        if !self.has_logs() || self.owns_nothing() {
            return Ok(to_compact(&None::<Bytes>));
        }
        if !self.may_tidy() {
            return Err(Rejection::Locked);
        }
        let oldest_kept = history_age.map(|age| self.now - age);
        let layout = self.layout();
        Ok(to_compact(&self.tables.logs.erase(from, oldest_kept, layout)))
    }
}

/// Reading.
impl<S: AnyState + ?Sized> Replica<S> {
    pub(super) fn read_log(&self, query: &LogQuery) -> Reply {
        self.check_key(query.key.as_bytes(), false)?;
        // A committed transaction may be about to append.
        if self.is_locked(&Parts::of_state(&query.key)) {
            return Err(Rejection::Locked);
        }
        let origin = self.tables.effects.numbers.origin;
        Ok(to_compact(&LogPage { origin, ..self.tables.logs.read_log(query) }))
    }

    /// Answers with a page of the feed. It waits for no lock, since a transaction takes its revisions
    /// when it is carried out. `answer` runs the query on the state of a key.
    pub(super) fn read_feed(
        &self,
        query: &FeedQuery,
        span: &Span,
        answer: &dyn Fn(&str) -> Reply,
    ) -> Reply {
        self.check_span(span, false)?;
        if is_deeper(&query.query, COMMAND_DEPTH_MAX) {
            return Err(Rejection::Malformed);
        }
        let source = FeedSource {
            layout: self.layout(),
            span,
            origin: self.tables.effects.numbers.origin,
            counter: self.tables.effects.counter(),
            answer,
            is_budget_spent: &self.read_budget(),
        };
        Ok(to_compact(&self.tables.logs.read_feed(query, &source)))
    }
}
