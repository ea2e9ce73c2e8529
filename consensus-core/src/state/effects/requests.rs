//! The framework's commands and queries about effects.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Item, KeyHash, Spans};
use crate::{
    base::codec::{from_compact, to_compact},
    contract::process::GroupId,
    state::{
        index::{Lookup, TotalQuery},
        logs::{FeedQuery, LogQuery},
        request::{MARK, split_key},
        scan::KeyRange,
        spans::Span,
    },
};

/// An entry about effects. Unless stated, its reply is the number of items that it has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum EffectCommand {
    /// Runs the first timers that are due by the time in the log. It names none, so it cannot fire
    /// a timer that was renewed meanwhile.
    Fire {
        /// The key for whose lock the entry waits at the leader.
        behind: Option<String>,
    },
    /// Applies the messages that the group has not had yet. The reply is the last revision that it
    /// has had.
    Deliver {
        /// The sending group.
        from: GroupId,
        /// Its oldest messages for this group, without gaps.
        messages: Vec<Item>,
    },
    /// Removes the messages with these revisions from the outbox.
    Acknowledge(Vec<u64>),
    /// Draws a new fencing token for the singleton of this name. That is the reply; 0 while the
    /// group is suspended.
    Claim(String),
    /// Applies a command or a deletion, unless the group knows a later token of the singleton. The
    /// reply is the command's.
    Fenced {
        /// The singleton's group.
        group: GroupId,
        /// The singleton.
        name: String,
        /// The token.
        token: u64,
        /// The command.
        command: Bytes,
    },
    /// Deletes a state. The reply is `()`.
    Delete(String),
    /// Lets timers, sinks and singletons run after a restore.
    Resume,
    /// Removes a timer.
    CancelTimer {
        /// The key of its state.
        key: String,
        /// Its name.
        name: String,
    },
    /// Applies the dead letter with this revision again, and removes it unless it is refused again.
    RetryLetter(u64),
    /// Removes the dead letter with this revision.
    DropLetter(u64),
    /// Does what [`Self::Deliver`] does, if the sender or the receiver was split.
    DeliverWithin {
        /// The sending group.
        from: GroupId,
        /// The keys between which these are all messages.
        spans: Spans,
        /// The messages, in order.
        messages: Vec<Item>,
    },
    /// Does what [`Self::Acknowledge`] does, if the group has this epoch. In another one, the
    /// revisions may be those of other messages.
    AcknowledgeIn(u64, Vec<u64>),
    /// Removes a message to a sink from the outbox, and applies the sink's reply to the sending
    /// state. It does nothing if the message is gone. The entry's own reply is 0 if the message has
    /// to stay because the dead letters are full, and otherwise 1.
    Complete {
        /// The revision of the message.
        revision: u64,
        /// The reply.
        command: Bytes,
    },
    /// For a while, turns the deep messages to some keys into dead letters without running them.
    Brake {
        /// The keys that take part in a storm of messages.
        keys: BTreeSet<KeyHash>,
        /// Whether all other keys are braked too.
        is_wide: bool,
    },
    /// Removes all messages from the outbox, and brakes all keys. That also catches the messages
    /// of a storm that are in flight.
    DropOutbox,
    /// Does a portion of the upkeep of logs and of the feed. The reply is 0 if it has to wait.
    Tidy {
        /// The prefixes of the keys whose changes the group records from now on.
        feeds: Vec<String>,
    },
    /// Erases a portion of the trimmed and deleted items. The reply is the next `from`, if any.
    EraseLogs {
        /// Deletions of this age are erased from the feed too.
        history_age: Option<Duration>,
        /// Empty at first.
        from: Bytes,
    },
}

impl EffectCommand {
    pub(crate) const TAG: u8 = 8;

    /// Returns the deletion of the state whose key `operation` begins with, or of the only state.
    /// It is fenced if `operation` is.
    pub fn deletion(operation: &[u8]) -> Self {
        if let Some(Self::Fenced { group, name, token, command }) = Self::in_request(operation) {
            let command = Self::deletion(&command).to_request();
            return Self::Fenced { group, name, token, command };
        }
        let (key, _) = split_key(operation).unwrap_or_default();
        Self::Delete(String::from_utf8_lossy(key).into_owned())
    }

    /// Returns the key of the state that this deletes, with or without a fence.
    pub fn deleted_key(&self) -> Option<String> {
        if let Self::Delete(key) = self {
            return Some(key.clone());
        }
        let Self::Fenced { command, .. } = self else { return None };
        let Some(Self::Delete(key)) = Self::in_request(command) else { return None };
        Some(key)
    }

    /// Returns the key of the state that an encoded command deletes.
    pub(crate) fn key_deleted_by(command: &[u8]) -> Option<String> {
        Self::in_request(command)?.deleted_key()
    }

    /// Returns the command as a client sends it.
    pub fn to_request(&self) -> Bytes {
        [&[MARK, Self::TAG][..], &to_compact(self)].concat().into()
    }

    /// Reads what [`to_request`](Self::to_request) returns; `None` for any other command.
    pub fn in_request(command: &[u8]) -> Option<Self> {
        from_compact(command.strip_prefix(&[MARK, Self::TAG])?, "command").ok()
    }

    /// Returns the user's commands that the entry itself has.
    pub(crate) fn commands(&self) -> Vec<&[u8]> {
        if let Self::Deliver { messages, .. } | Self::DeliverWithin { messages, .. } = self {
            return messages.iter().map(Item::value).collect();
        }
        if let Self::Fenced { command, .. } | Self::Complete { command, .. } = self
            && self.deleted_key().is_none()
        {
            vec![command]
        } else {
            Vec::new()
        }
    }
}

/// A query about keys or effects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum EffectQuery {
    /// Answers with a [`KeyPage`](crate::scan::KeyPage).
    Scan(KeyRange),
    /// Answers with an [`EventPage`].
    Events {
        /// The key whose events are wanted; `None` for all.
        key: Option<String>,
        /// Where the page begins.
        start: Start,
    },
    /// Answers with the group's origin and counter, and with the encoded answer to this query.
    WithCursor(Bytes),
    /// Answers with the latest token of a singleton, 0 before the first; `None` while the group is
    /// suspended.
    Token(String),
    /// Answers with the number of items in a table, and with the first of them.
    List {
        /// The table.
        table: Table,
        /// The key whose timers are wanted; `None` for those that are due next.
        key: Option<String>,
        /// The revision after which messages and dead letters are wanted.
        after: u64,
    },
    /// Answers a query for all keys with the keys of a span, if the group owns that.
    Within(Span, Bytes),
    /// Answers with the group's [`Ownership`](crate::spans::Ownership), if it has that record.
    Ownership,
    /// Answers with the positions at which regions have begun before they were merged into this one.
    FormerBounds,
    /// Answers with a [`LookupAnswer`](crate::index::LookupAnswer).
    Lookup(Box<Lookup>),
    /// Does what [`Self::Scan`] does, from the highest key down.
    ScanDown(KeyRange),
    /// Answers with the state itself, as an [`ExportedState`](crate::internal::ExportedState). A
    /// family takes it as the query of a scan.
    Export,
    /// Answers with the number of quarantined calls, and the keys and names of the first ones.
    Quarantined,
    /// Answers with a `Result` of a [`TotalPage`](crate::index::TotalPage). Only a pin does.
    Total(Box<TotalQuery>),
    /// Answers with a [`LogPage`](crate::logs::LogPage).
    Log(Box<LogQuery>),
    /// Answers with a [`FeedAnswer`](crate::logs::FeedAnswer).
    Changes(Box<FeedQuery>),
}

impl EffectQuery {
    const TAG: u8 = 32;

    /// Returns whether it is a scan or a lookup.
    pub fn lists_keys(&self) -> bool {
        matches!(self, Self::Scan(_) | Self::ScanDown(_) | Self::Lookup(_))
    }

    /// Returns whether it reads states or their logs, and can be limited to a span.
    pub fn reads_span(&self) -> bool {
        self.lists_keys() || matches!(self, Self::Total(_) | Self::Changes(_))
    }

    /// Returns whether an encoded query is [`Self::Export`].
    pub fn is_export(query: &[u8]) -> bool {
        Self::in_request(query) == Some(Self::Export)
    }

    /// Returns the query for the keys of a span.
    #[must_use]
    pub fn within(self, span: &Span) -> Self {
        if span.is_all() { self } else { Self::Within(span.clone(), self.to_request()) }
    }

    /// Returns the query as a client sends it.
    pub fn to_request(&self) -> Bytes {
        [&[MARK, Self::TAG][..], &to_compact(self)].concat().into()
    }

    /// Reads what [`to_request`](Self::to_request) returns; `None` for any other query.
    pub fn in_request(query: &[u8]) -> Option<Self> {
        from_compact(query.strip_prefix(&[MARK, Self::TAG])?, "query").ok()
    }
}

/// A table that operators can list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Table {
    /// The timers.
    Timers,
    /// The messages that are not acknowledged.
    Outbox,
    /// The messages that the group has refused.
    DeadLetters,
}

/// Where a subscriber begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    /// After all events so far.
    Now,
    /// At the oldest retained event.
    Oldest,
    /// After this revision.
    After(u64),
}

/// All wanted events between two revisions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventPage {
    /// Tells the revisions from those of another cluster. 0 before the group has effects.
    pub origin: u32,
    /// The revision before the page. If it is above the requested one, events were dropped. If it
    /// is below, the replica has not reached the requested one.
    pub after: u64,
    /// The events.
    pub items: Vec<Item>,
    /// The last revision that the page covers.
    pub upto: u64,
    /// Whether the replica has later revisions.
    pub has_more: bool,
    /// Set if the events below and above this position must be read apart from each other: their
    /// oldest ones begin at different revisions, or two of them share a revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub divide_at: Option<String>,
}
