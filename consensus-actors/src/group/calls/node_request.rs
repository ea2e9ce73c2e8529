//! Requests of a remote client that the connected node answers itself, and not the group's server.
//! They travel as queries, which nodes of earlier releases refuse.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{ReadLevel, client::Ask, index::TotalQuery, msgpack::read_value};
use serde::{Deserialize, Serialize};

use super::{call::Call, pending_call::CallSink};
use crate::{
    base::error::{Error, ErrorFields},
    group::streams::Topic,
};

/// The framework's mark, and a tag that the core does not use.
const PREFIX: [u8; 2] = [0xc1, 64];

/// How many keys a [`NodeRequest::RoutesNear`] may name.
pub(crate) const ROUTED_KEYS_MAX: usize = 1_024;

/// `api/http/rule_tests.rs` says what the program's rule sees of each.
#[derive(Serialize, Deserialize)]
pub(crate) enum NodeRequest {
    /// Waits for the next events or the next answer of a stream, or for a notice of progress.
    Next {
        topic: Topic,
        after: u64,
        last_answer: Option<u64>,
    },
    /// Runs a transaction.
    Transaction {
        calls: Vec<RemoteCall>,
        key: Option<Bytes>,
        timeout: Duration,
    },
    /// Returns the routes of a root, after asking the region that has answered `Moved`.
    Routes(Option<String>),
    /// Waits for events as `Next` does. If they are long, the answer says only that there are some.
    NextIfShort {
        topic: Topic,
        after: u64,
    },
    /// Returns the version of the framework that the group uses.
    FrameworkVersion,
    /// Runs a transaction whose idempotency key has a scope.
    ScopedTransaction {
        calls: Vec<RemoteCall>,
        key: Bytes,
        scope: Scope,
        timeout: Duration,
    },
    /// Does what `Routes` does, but only for the surroundings of some keys. It is for a caller that
    /// may not learn the boundaries of regions, which are keys of other callers.
    RoutesNear {
        region: Option<String>,
        keys: Vec<String>,
    },
    /// Opens a moment, and describes it.
    OpenMoment {
        families: Vec<String>,
        time_limit: Duration,
    },
    /// Answers a query from the pin of a group.
    ReadMoment {
        moment: String,
        group: String,
        query: Bytes,
    },
    CloseMoment(String),
    /// Adds up a total of the whole family, in a moment of its own.
    Total {
        query: Box<TotalQuery>,
        age_max: Duration,
    },
}

/// The state to which the idempotency key of a transaction belongs.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Scope {
    /// The position of a command that changes the state.
    pub(crate) call: usize,
    /// Whether the key also counts as one without a scope.
    pub(crate) is_transitional: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RemoteCall {
    pub(crate) group: String,
    pub(crate) is_command: bool,
    pub(crate) operation: Bytes,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum NodeAnswer {
    Reply(Bytes),
    Error(#[serde(with = "ErrorFields")] Error),
}

impl NodeRequest {
    pub(crate) fn is_in(query: &[u8]) -> bool {
        query.starts_with(&PREFIX)
    }

    pub(crate) fn read(query: &[u8]) -> Option<Self> {
        read_value(query.strip_prefix(&PREFIX)?).ok()
    }

    pub(crate) fn to_ask(&self) -> Ask {
        Ask::Query {
            query: [&PREFIX[..], &compact(self)].concat().into(),
            level: ReadLevel::Linearizable,
        }
    }

    pub(crate) fn call<R>(&self, sink: Arc<dyn CallSink>) -> Call<R> {
        Call::new(sink, Ok(self.to_ask()))
    }
}

pub(crate) fn compact(value: &impl Serialize) -> Bytes {
    rmp_serde::to_vec(value).expect("plain data can be encoded").into()
}
