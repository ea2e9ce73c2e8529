//! Which requests and batches a replica accepts. The primary and the backups use the same checks,
//! so a client cannot make a correct primary propose what backups refuse (PBFT-P14).

use std::{collections::BTreeSet, time::Duration};

use super::{
    request::{Batch, REQUEST_BYTES_MAX, Request},
    state::State,
};
use crate::state::{
    effects::EffectCommand,
    replica,
    replica::{BodyRef, EnvelopeRef, GroupCommand, KEY_BYTES_MAX},
};

/// The highest number of a request in a session. It leaves room to count on.
const REQUEST_ID_MAX: u64 = u64::MAX / 2;

impl State {
    /// Keeps a client's request until it is executed. A repeated one starts no timer (PBFT-P17).
    pub(super) fn on_request(&mut self, request: Request) {
        if self.clients.is_fresh(&request.body)
            && self.pool.has_room_for(&request)
            && self.is_valid_request(&request)
        {
            self.pool.add(request, self.now);
        }
    }

    fn is_valid_request(&self, request: &Request) -> bool {
        let config = &self.config;
        let body = &request.body;
        let is_replica = config.keyring().is_replica(body.client.key);
        let has_valid_commands = || {
            body.commands.iter().all(|entry| self.is_allowed(entry, is_replica))
                && (body.commands.is_empty() || (config.byzantine.can_read)(&body.commands))
        };
        body.size() <= REQUEST_BYTES_MAX
            && (is_replica || !body.wants_checkpoint)
            && config.verifier().is_signed_request(request)
            && has_valid_commands()
    }

    /// Returns whether a correct primary may propose this batch now.
    pub(super) fn is_valid_batch(&mut self, batch: &Batch) -> bool {
        let Batch { time, requests } = batch;
        let Some(own) = self.wall_time() else { return false };
        let error = Duration::from_millis(own.0.abs_diff(time.0));
        if error > self.config.byzantine.clock_error_max {
            tracing::warn!(
                ?error,
                "a proposal is late, or the primary's clock or this one is wrong"
            );
            self.on_wrong_time();
            return false;
        }
        let ids: BTreeSet<_> =
            requests.iter().map(|request| (request.body.client, request.body.number)).collect();
        let fits = (1..=REQUEST_BYTES_MAX).contains(&batch.size());
        let are_distinct = ids.len() == requests.len();
        // The requests in the pool are verified already.
        let is_valid = |request| self.pool.contains(request) || self.is_valid_request(request);
        fits && are_distinct && requests.iter().all(is_valid)
    }

    /// Returns whether a client may put this entry into the log. No single replica may move the
    /// group's time or make it skip an entry.
    pub(super) fn is_allowed(&self, entry: &[u8], is_replica: bool) -> bool {
        let Ok(EnvelopeRef { body, .. }) = EnvelopeRef::read(entry) else { return false };
        let has_valid_number = body
            .numbered()
            .is_none_or(|numbered| numbered.request.max(numbered.low).0 <= REQUEST_ID_MAX);
        // A key in quotes may have each byte escaped.
        let has_long_key =
            matches!(body, BodyRef::Keyed { key, .. } if key.len() > 2 * KEY_BYTES_MAX + 2);
        // Backups of release 0.1.4 would refuse the whole batch. A replica waits until none is left.
        let may_be_unreadable = !is_replica && replica::Envelope::is_ordered(entry);
        // Only a leader's check keeps commands that read their index out of batches.
        has_valid_number
            && !has_long_key
            && !may_be_unreadable
            && !replica::is_marked(entry)
            && replica::Batch::in_entry(entry).is_none()
            && match GroupCommand::in_entry(entry) {
                None => true,
                Some(command)
                    if command.transaction().is_some_and(|entry| entry.concerns_time()) =>
                {
                    false
                }
                Some(GroupCommand::Raise { .. } | GroupCommand::Transaction(_)) => is_replica,
                Some(GroupCommand::Effect(command)) => match command {
                    EffectCommand::Delete(_) | EffectCommand::Fenced { .. } => true,
                    EffectCommand::Fire { .. }
                    | EffectCommand::Claim(_)
                    | EffectCommand::Resume => is_replica,
                    EffectCommand::Tidy { .. }
                    | EffectCommand::EraseLogs { history_age: None, .. } => {
                        is_replica && self.pace.is_some()
                    }
                    // One faulty replica could forge a message, or suppress a timer.
                    EffectCommand::Deliver { .. }
                    | EffectCommand::Acknowledge(_)
                    | EffectCommand::DeliverWithin { .. }
                    | EffectCommand::AcknowledgeIn(..)
                    | EffectCommand::Complete { .. }
                    | EffectCommand::Brake { .. }
                    | EffectCommand::DropOutbox
                    | EffectCommand::EraseLogs { history_age: Some(_), .. }
                    | EffectCommand::CancelTimer { .. }
                    | EffectCommand::RetryLetter(_)
                    | EffectCommand::DropLetter(_) => false,
                },
                // The backups of an earlier release would refuse the whole batch.
                Some(
                    GroupCommand::DemandDecision { .. }
                    | GroupCommand::JumpNumbers
                    | GroupCommand::ClearQuarantine
                    | GroupCommand::Claim(_)
                    | GroupCommand::DropExpired { history_age: None }
                    | GroupCommand::ScopedTransaction(..),
                ) => is_replica && self.pace.is_some(),
                Some(GroupCommand::KeyLifetime(lifetime)) => {
                    is_replica && lifetime == self.config.byzantine.key_lifetime
                }
                Some(
                    GroupCommand::Advance { .. }
                    | GroupCommand::PassOver { .. }
                    | GroupCommand::Fail(_)
                    | GroupCommand::Repair(_)
                    | GroupCommand::DropExpired { history_age: Some(_) }
                    | GroupCommand::DropRenewedKeys { .. }
                    | GroupCommand::HandOver(_),
                ) => false,
            }
    }
}
