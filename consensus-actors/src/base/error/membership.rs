//! The messages for refused membership changes and refused transfers of leadership.

use consensus_core::{ChangeError, TransferError};

use super::Code;

/// Returns the code and message for a refused transfer of the leadership of `group`.
pub(super) fn describe_transfer_error(error: &TransferError, group: &str) -> (Code, String) {
    match error {
        TransferError::NotAVoter { to } => (
            Code::NotAVoter,
            format!(
                "{to} is not a voter of {group:?} and cannot lead it; choose one of the members \
                 that `status` lists, or `regions show`"
            ),
        ),
        TransferError::NoFollower => (
            Code::NoSuccessor,
            format!(
                "the leader of {group:?} has received nothing from other nodes for an election \
                 timeout, so no node can take over; start the missing nodes, then try again"
            ),
        ),
        TransferError::UnderWay { to } => (
            Code::TransferUnderWay,
            format!(
                "leadership of {group:?} is being transferred to {to}; try again when the transfer \
                 is over"
            ),
        ),
        TransferError::Aborted { to } => (
            Code::TransferAborted,
            format!(
                "{to} did not become leader of {group:?} within an election timeout, so the \
                 previous leader continues; check that {to} runs, has caught up and can write to \
                 its disk, then try again"
            ),
        ),
        other => (Code::TransferAborted, other.to_string()),
    }
}

/// Returns the code and message for a refused membership change of `group`.
pub(super) fn describe_change_error(error: &ChangeError, group: &str) -> (Code, String) {
    match error {
        ChangeError::Underway | ChangeError::NotReady => (
            Code::ChangeUnderWay,
            format!("another change of {group:?} is in progress; call again when it is over"),
        ),
        ChangeError::CatchingUp { node, matched, last } => (
            Code::CatchingUp,
            format!(
                "{node} has {matched} of the {last} log entries of {group:?} and cannot vote yet; \
                 check that it runs, and call again when it has caught up"
            ),
        ),
        ChangeError::NoMajority { voters, heard } => (
            Code::NoMajority,
            format!(
                "of the {voters} voters that {group:?} would have after the change, {heard} are \
                 up: no command could be committed; start the others first, or replace lost nodes"
            ),
        ),
        ChangeError::Retired { node } => (
            Code::IdUsed,
            format!(
                "{node} was removed from {group:?}, and an id is never used again; choose a new one"
            ),
        ),
        ChangeError::NotAMember { node } => (
            Code::NotAMember,
            format!("{node} is not a member of {group:?}; `members` lists the members"),
        ),
        other => (Code::BadChange, format!("the members of {group:?} cannot change: {other}")),
    }
}
