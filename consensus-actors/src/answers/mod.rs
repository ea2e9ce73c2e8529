//! The JSON answers of a node, which the HTTP interface writes and the command line reads.
//!
//! A field that an earlier release does not send has its default.

mod cluster;
mod diagnoses;
mod status;
mod transactions;

use consensus_core::{NodeId, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(crate) use self::{cluster::*, diagnoses::*, status::*, transactions::*};
use crate::base::error::{Code, Error};

/// Returns an answer as JSON, with the names of its fields in order.
pub(crate) fn to_json(answer: &impl Serialize) -> Value {
    serde_json::to_value(answer).expect("answers have no keys but names and numbers")
}

pub(crate) fn numbers(nodes: impl IntoIterator<Item = NodeId>) -> Vec<u64> {
    nodes.into_iter().map(NodeId::number).collect()
}

/// An error, as in RFC 9457.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Problem<R = Value> {
    pub(crate) r#type: String,
    pub(crate) title: String,
    pub(crate) status: u16,
    pub(crate) code: String,
    pub(crate) outcome: Option<Outcome>,
    pub(crate) detail: String,
    /// The call that has refused a transaction, from 1, and its reply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) call: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reply: Option<R>,
}

impl From<Problem> for Error {
    fn from(Problem { code, detail, outcome, .. }: Problem) -> Self {
        Self::new(Code::of_text(&code).unwrap_or(Code::Unreachable), detail)
            .having(outcome.unwrap_or(Outcome::Unknown))
    }
}

/// The reply to a command or a query.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Reply<R = Value> {
    pub(crate) reply: R,
}
