//! The result of a saga, and a saga in a list.

use bytes::Bytes;
use consensus_core::saga::SagaId;

/// The result of a saga.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Saga<T> {
    /// All steps are done. This is the output of the last one.
    Completed(T),
    /// All steps that were done are undone.
    Compensated {
        /// The step that was rejected, or whose outcome stayed unknown. `None` if the saga was
        /// cancelled or reached its deadline.
        failed: Option<String>,
        /// Why it was undone.
        cause: String,
    },
    /// The saga waits for an operator, who can retry, skip or abandon.
    Stuck {
        /// The step that can be neither done nor undone; `None` if the saga as a whole is stuck.
        step: Option<String>,
        /// Why it is stuck.
        cause: String,
        /// What the operator can do.
        hint: String,
    },
    /// An operator gave up the saga. Steps may be half done.
    Abandoned,
}

/// A saga in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The id of the saga.
    pub id: SagaId,
    /// The name and version of its definition.
    pub definition: String,
    /// The number of records in its log; zero if the saga has ended and its log is no longer kept.
    pub records: u64,
    /// The result; `None` while the saga is under way. The output is encoded.
    pub standing: Option<Saga<Bytes>>,
    /// A key that it waits for before it begins, and the saga that holds it.
    pub waits: Option<(String, SagaId)>,
}

/// Returns a cause as text.
pub(super) fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
