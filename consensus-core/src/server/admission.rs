//! Which requests the leader takes into the log, and which wait for the end of a pause.

use bytes::Bytes;

use crate::{
    client::Request,
    contract::{error::SubmitError, process::Submission},
    state::{
        effects::EffectCommand,
        replica::{AnyReplica, EnvelopeRef, GroupCommand, Mutant},
    },
};

/// The maximum size of an encoded command or query, with the key of its state.
pub const COMMAND_BYTES_MAX: usize = 1 << 20;

/// What a request may have beyond the largest command. A larger entry might not fit into a frame,
/// and would stop the group.
const ENVELOPE_BYTES_MAX: usize = 1_024;

/// What the request of a transaction may have beyond that: the lengths of its calls, and the names
/// of its participants. It also has room for the sender of a message, and the spans of a delivery.
const TRANSACTION_BYTES_MAX: usize = 128 << 10;

pub(super) struct Admission {
    keys_max: usize,
    /// The entries that wait until a backup's pause has ended, or the lent state is back.
    paused: Vec<Submission>,
}

impl Admission {
    pub(super) fn new(keys_max: usize) -> Self {
        Self { keys_max, paused: Vec::new() }
    }

    pub(super) fn is_too_large(request: &Request, command_bytes_max: usize) -> bool {
        let is_transaction = || match request {
            Request::Propose(entry) => matches!(
                GroupCommand::in_entry(entry),
                Some(GroupCommand::Transaction(_) | GroupCommand::Effect(_))
            ),
            Request::Query { query, .. } => GroupCommand::is_encoded_in(query),
            Request::Admin(_) => false,
        };
        let excess = request.size().saturating_sub(command_bytes_max + ENVELOPE_BYTES_MAX);
        excess > TRANSACTION_BYTES_MAX || excess > 0 && !is_transaction()
    }

    /// Checks that the group knows the kind of an entry, and has room for its idempotency key.
    pub(super) fn check(&self, replica: &AnyReplica, entry: &Bytes) -> Result<(), SubmitError> {
        if !replica.knows_transactions() && is_transaction(entry) {
            // The group is raised soon, unless some member runs an earlier release.
            return Err(SubmitError::NotLeader { leader: None });
        }
        if !replica.knows_effects() || replica.is_outbox_full() {
            check_effects(replica, &EnvelopeRef::command(entry).unwrap_or_default())?;
        }
        if replica.lacks_room_for_key(entry, self.keys_max)
            && !replica.bugs().has(Mutant::KeyLimitIgnored)
        {
            return Err(SubmitError::TooManyKeys { limit: self.keys_max });
        }
        Ok(())
    }

    /// Returns whether an entry must wait for a backup. Transactions that have begun continue, so
    /// that they end.
    pub(super) fn must_pause(&self, is_paused: bool, entry: &Bytes) -> bool {
        (is_paused || self.has_paused())
            && matches!(GroupCommand::in_entry(entry), None | Some(GroupCommand::Effect(_)))
            && EnvelopeRef::command(entry).is_some()
    }

    pub(super) fn pause(&mut self, entry: Submission) {
        self.paused.push(entry);
    }

    pub(super) fn has_paused(&self) -> bool {
        !self.paused.is_empty()
    }

    pub(super) fn take_paused(&mut self) -> Vec<Submission> {
        std::mem::take(&mut self.paused)
    }
}

fn check_effects(replica: &AnyReplica, request: &[u8]) -> Result<(), SubmitError> {
    if replica.awaits_effects(request) {
        return Err(SubmitError::NotLeader { leader: None });
    }
    // Two groups that refuse each other's messages would wait for ever.
    let is_delivery = matches!(
        EffectCommand::in_request(request),
        Some(EffectCommand::Deliver { .. } | EffectCommand::DeliverWithin { .. })
    );
    if replica.is_outbox_full() && !is_delivery && replica.has_effects(request) {
        return Err(SubmitError::Busy { limit: replica.effects().outbox().len() });
    }
    Ok(())
}

fn is_transaction(entry: &[u8]) -> bool {
    matches!(GroupCommand::in_entry(entry), Some(GroupCommand::Transaction(_)))
}
