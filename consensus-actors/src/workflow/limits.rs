//! The limits of a run. Together they keep what a replay reads within the limit of a reply.

use std::time::Duration;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    base::error::{Code, Error, Result},
    group::calls::encoding::encode,
};

/// The maximum size of an encoded input, result, signal or output.
pub(super) const VALUE_BYTES_MAX: usize = 256 << 10;

/// A run begins no operation beyond this number, or once its results take this many bytes. Each
/// step reads the whole history.
pub(super) const OPERATIONS_MAX: usize = 1_000;
pub(super) const HISTORY_BYTES_MAX: usize = 1 << 20;

/// The results of a history at most: an operation that begins below the limit has room for its own.
pub(super) const RESULT_BYTES_MAX: usize = HISTORY_BYTES_MAX + VALUE_BYTES_MAX;

/// The children of one operation. Their keys and inputs travel in one report.
pub(super) const CHILDREN_MAX: usize = 10_000;
pub(super) const LAUNCH_BYTES_MAX: usize = 850 << 10;

/// What the ending of a child takes in a history, besides its key and its output or reason.
pub(super) const CHILD_OVERHEAD_BYTES: usize = 20;

/// What a parent keeps of the reasons for which the children of one operation have failed.
pub(super) const CHILD_REASON_BYTES_MAX: usize = 64 << 10;

/// Each message between a parent and a child has the parent's key.
pub(super) const PARENT_KEY_BYTES_MAX: usize = 1 << 10;

/// The ancestors of a run. This ends a recursion that has no end of its own.
pub(super) const DEPTH_MAX: u32 = 100;

/// The signals of one `select`.
pub(super) const SELECTED_SIGNALS_MAX: usize = 64;

/// The progress and the answers between two operations. They share a report with the next operation.
pub(super) const SAID_BYTES_MAX: usize = 128 << 10;

/// A run keeps its latest answers up to this number and this size.
pub(super) const ANSWERS_MAX: usize = 1_000;
pub(super) const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Beyond this number, a run forgets its oldest question without an answer.
pub(super) const OPEN_QUESTIONS_MAX: usize = 2 * SIGNALS_MAX;

/// Callers must wait while a run has so many signals that it has not received yet.
pub(super) const SIGNALS_MAX: usize = 1_000;
pub(super) const SIGNAL_BYTES_MAX: usize = 1 << 20;

/// A message has no caller who could wait, so its signal is refused only beyond this size. Each unread
/// signal counts with its value and the overhead.
pub(super) const SENT_SIGNAL_BYTES_MAX: usize = 16 << 20;
pub(super) const SIGNAL_OVERHEAD_BYTES: usize = 128;

/// For how long signals wait for the start of their run. An old approval must not reach a much later
/// run with the same key.
pub(super) const UNSTARTED_KEPT_FOR: Duration = Duration::from_secs(86_400);

/// The maximum length of the name of an operation or a signal.
pub(super) const NAME_BYTES_MAX: usize = 64;

/// The maximum length of the JSON that an operator gives as a result.
pub(super) const SUPPLIED_BYTES_MAX: usize = 64 << 10;

/// One run has at most so many steps in the outbox, so that a few wide runs cannot fill it.
pub(super) const CONCURRENT_STEPS_MAX: usize = 32;

/// A restored run repeats older work only by force. Groups keep idempotency keys for a day by
/// default, and so do many payment providers.
pub(super) const REPEATED_WORK_AGE_MAX: Duration = Duration::from_secs(18 * 3_600);

/// For how long a run from a backup of release 0.1.4 may still repeat the old cluster's rounds.
pub(super) const CATCHING_UP_MAX: Duration = Duration::from_secs(86_400);

/// A step may end this far ahead of the log's time, because its node can only estimate that time.
pub(super) const TIME_LEAD_MAX: Duration = Duration::from_secs(1);

/// A run counts as stuck once so many crashes in a row have interrupted one operation.
pub(super) const INTERRUPTIONS_MAX: u32 = 5;

/// Longer errors are cut off.
const ERROR_BYTES_MAX: usize = 512;

/// Encodes a value that a run is to store.
pub(super) fn encode_value<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes> {
    encode(value).and_then(check_size)
}

pub(super) fn check_size(value: Bytes) -> Result<Bytes> {
    if value.len() <= VALUE_BYTES_MAX {
        return Ok(value);
    }
    let message = format!(
        "the value takes {} bytes, but a run stores at most {VALUE_BYTES_MAX}; store the data \
         elsewhere, and pass a reference to it",
        value.len()
    );
    Err(Error::new(Code::TooLarge, message))
}

/// Returns an error as a run stores it: on one line, and cut to the limit.
pub(super) fn shortened(error: &str) -> String {
    error[..error.floor_char_boundary(ERROR_BYTES_MAX)].replace(char::is_control, " ")
}
