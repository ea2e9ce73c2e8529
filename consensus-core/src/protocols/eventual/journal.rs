//! The records that a replica writes to the node's journal, and which of them are durable.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    completeness::{Claim, DotRange},
    host::Effect,
    message::MESSAGE_BYTES,
    metadata::Rounds,
    view::View,
};
use crate::{
    base::codec::compact_codec,
    contract::{membership::voters::NodeId, process::Token},
    state::dot::Context,
};

/// While more bytes than this wait for the disk, the replica takes no changes.
const UNSYNCED_BYTES_MAX: usize = 64 << 20;

/// One durable fact of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalRecord(pub(super) Fact);

compact_codec!(JournalRecord, "record of an eventual group");

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Fact {
    /// Keys with their whole records. The last record of a key counts.
    Records(Vec<(Bytes, Bytes)>),
    Progress(Box<Progress>),
    /// A peer may lack the records of these keys.
    Hints(NodeId, Vec<Bytes>),
    Delivered(NodeId, Vec<Bytes>),
    /// The records before this one have all changes in the range.
    Range(DotRange),
}

/// What a replica knows about its group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) view: View,
    pub(super) rounds: Rounds,
    /// The dots that all records of this replica have seen.
    pub(super) stable: Context,
    /// The last view in which this replica copied the data from the others.
    pub(super) copied_in: u64,
    /// The version of the framework that the group uses, if it has rules for the data.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) framework: u32,
    /// How complete the records are that precede this one in the journal, if the group tracks that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) claim: Option<Claim>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl JournalRecord {
    /// Returns the keys and records that a journal leaves, for a cluster that is recovered from it.
    pub fn latest(journal: impl IntoIterator<Item = Self>) -> Vec<(Bytes, Bytes)> {
        let mut latest = BTreeMap::new();
        for Self(fact) in journal {
            if let Fact::Records(records) = fact {
                latest.extend(records);
            }
        }
        latest.into_iter().collect()
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Journal {
    /// The records of the next journal record, and their length.
    staged: BTreeMap<Bytes, Bytes>,
    staged_bytes: usize,
    last: Token,
    pub(super) durable: Token,
    unsynced: VecDeque<(Token, usize)>,
    unsynced_bytes: usize,
    /// The bytes that were written since the last checkpoint began.
    pub(super) new_bytes: usize,
    pub(super) is_full: bool,
}

impl Journal {
    pub(super) fn recovered(last: Token, bytes: usize) -> Self {
        Self { last, durable: last, new_bytes: bytes, ..Self::default() }
    }

    /// Returns the token at which all that was written or staged is durable.
    pub(super) fn latest(&self) -> Token {
        if self.staged.is_empty() { self.last } else { self.last.next() }
    }

    pub(super) fn has_room(&self) -> bool {
        !self.is_full && self.unsynced_bytes <= UNSYNCED_BYTES_MAX
    }

    /// Stages the record of a key. Returns the token at which it is durable.
    pub(super) fn stage(&mut self, key: &Bytes, record: Bytes, out: &mut Vec<Effect>) -> Token {
        self.staged_bytes += key.len() + record.len();
        let replaced = self.staged.insert(key.clone(), record);
        self.staged_bytes -= replaced.map_or(0, |record| key.len() + record.len());
        if self.staged_bytes >= MESSAGE_BYTES {
            self.flush(out);
        }
        self.latest()
    }

    pub(super) fn flush(&mut self, out: &mut Vec<Effect>) {
        if !self.staged.is_empty() {
            let records = std::mem::take(&mut self.staged).into_iter().collect();
            let bytes = std::mem::take(&mut self.staged_bytes);
            self.write(Fact::Records(records), bytes, out);
        }
    }

    /// Writes a fact after the staged records.
    pub(super) fn persist(&mut self, fact: Fact, out: &mut Vec<Effect>) -> Token {
        self.flush(out);
        let bytes = fact.size();
        self.write(fact, bytes, out);
        self.last
    }

    fn write(&mut self, fact: Fact, bytes: usize, out: &mut Vec<Effect>) {
        self.last = self.last.next();
        self.unsynced.push_back((self.last, bytes));
        self.unsynced_bytes += bytes;
        self.new_bytes += bytes;
        out.push(Effect::Persist { token: self.last, record: JournalRecord(fact) });
    }

    pub(super) fn on_persisted(&mut self, upto: Token) {
        self.durable = self.durable.max(upto);
        while let Some((_, bytes)) = self.unsynced.pop_front_if(|(token, _)| *token <= upto) {
            self.unsynced_bytes -= bytes;
        }
    }
}

impl Fact {
    /// Returns about how many bytes the fact takes in the journal.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Records(records) => {
                records.iter().map(|(key, record)| key.len() + record.len()).sum()
            }
            Self::Range(_) => 64,
            Self::Progress(progress) => 512 + 16 * progress.rounds.closed.len(),
            Self::Hints(_, keys) | Self::Delivered(_, keys) => {
                64 + keys.iter().map(Bytes::len).sum::<usize>()
            }
        }
    }
}
