//! Which requests the leader takes into the log.

use bytes::Bytes;

use super::{
    Effect, Effects, Event, Now, Refusal, Server,
    tenants::{Shares, Tenant},
};
use crate::{
    client::{Ask, Failure, Request},
    contract::error::SubmitError,
    state::{
        effects::{EffectCommand, sinks::INDIRECT_STARTS_FACTOR},
        releases::NotAdmitted,
        replica::{AnyReplica, Commands, EnvelopeRef, GroupCommand, Rejection, check_each},
        request::split_key,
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

/// Returns whether a request exceeds its limit. Transactions and effects have a higher one.
pub(super) fn is_too_large(request: &Request, command_bytes_max: usize) -> bool {
    let may_be_larger = || match request {
        Request::Propose(entry) => {
            GroupCommand::in_entry(entry).is_some_and(|command| command.is_transaction_or_effect())
        }
        Request::Query { query, .. } => GroupCommand::is_encoded_in(query),
        Request::Admin(_) => false,
    };
    let excess = request.size().saturating_sub(command_bytes_max + ENVELOPE_BYTES_MAX);
    excess > TRANSACTION_BYTES_MAX || (excess > 0 && !may_be_larger())
}

/// Returns whether a request is taken however many others wait.
pub(super) fn is_urgent(request: &Request) -> bool {
    match request {
        Request::Propose(entry) => GroupCommand::frees_something(entry),
        Request::Query { .. } => false,
        Request::Admin(_) => true,
    }
}

impl<C, R> Server<C, R> {
    /// Checks a call on the caller's node, before it is sent.
    #[inline]
    pub(super) fn check_call(&self, now: Now<'_>, ask: &Ask) -> Result<(), Refusal> {
        let check_keys =
            |operation| self.replica.check_state_keys(operation).map_err(Refusal::LongKey);
        let command = match ask {
            Ask::Command(command) | Ask::Keyed { command, .. } => command,
            Ask::Query { query, .. } => return check_keys(query),
            Ask::Admin(_) => return Ok(()),
        };
        check_keys(command)?;
        self.replica.check_not_internal(command).map_err(Refusal::Internal)?;
        if GroupCommand::is_encoded_in(command)
            && let Some(key) = EffectCommand::key_deleted_by(command)
            && !self.replica.state_type().of_key(&key).effects.is_deletable
        {
            return Err(Refusal::NotDeletable);
        }
        self.releases.check_call(now, self.rules(), command)?;
        if self.is_stopped()
            && !GroupCommand::is_encoded_in(command)
            && self.releases.are_all_stopped(now)
        {
            return Err(Refusal::AllStopped(self.stop_reason().unwrap_or_default()));
        }
        Ok(())
    }

    /// Checks that all replicas can apply an entry. Returns the user's commands in it.
    pub(super) fn check_entry(
        &self,
        now: Now<'_>,
        entry: &Bytes,
        is_from_sink: bool,
        out: &mut Effects<C, R>,
    ) -> Result<Option<Box<dyn Commands>>, Failure> {
        if self.is_too_early_for_region(now, entry) || self.awaits_number_jump(now, entry) {
            return Err(Failure::Refused(SubmitError::NotLeader { leader: None }));
        }
        let is_untrusted_repair = !self.trusts_peers() && GroupCommand::is_repair(entry);
        if self.is_ambiguous_pass_over(entry)
            || self.misjudges_hold(entry)
            || is_untrusted_repair
            || GroupCommand::is_claim(entry)
        {
            return Err(Failure::Refused(SubmitError::Unsupported));
        }
        self.check_group_is_ready(now, entry, is_from_sink).map_err(Failure::Refused)?;
        let membership = || now.node.possible_members();
        let admitted =
            self.releases().admit_commands(&self.replica, self.config.node, membership, entry);
        let commands = match admitted {
            Ok(commands) => commands,
            Err(NotAdmitted::Stopped) => {
                return Err(Failure::Refused(SubmitError::NotLeader { leader: None }));
            }
            Err(NotAdmitted::Unreadable(reason)) => {
                out.push(Effect::Note(Event::Unreadable(reason)));
                return Err(Failure::Rejected(Rejection::Malformed));
            }
        };
        // The time in the log may only advance to what the voters' clocks have reached.
        if commands.is_none()
            && let Some(GroupCommand::Advance { to }) = GroupCommand::rare_in_entry(entry)
            && !self.stamps.may_advance(now, to)
        {
            return Err(Failure::Rejected(Rejection::Malformed));
        }
        Ok(commands)
    }

    /// Checks that the group knows the kind of an entry, and has room for its effects and for its
    /// idempotency key.
    fn check_group_is_ready(
        &self,
        now: Now<'_>,
        entry: &Bytes,
        is_from_sink: bool,
    ) -> Result<(), SubmitError> {
        let replica = self.replica();
        let lacks_transactions = !replica.versions().has_transactions() && is_transaction(entry);
        let lacks_keyspaces = !replica.versions().has_keyspaces()
            && replica.state_type().keyspace.is_some()
            && GroupCommand::may_use_state(entry);
        if lacks_transactions || lacks_keyspaces {
            // The group is new, and is raised soon.
            return Err(SubmitError::NotLeader { leader: None });
        }
        if replica.lacks_effects() || replica.is_outbox_full() || replica.has_backlog_of_runs() {
            let request = EnvelopeRef::command(entry).unwrap_or_default();
            check_effects(replica, &self.outbox.shares, &request, is_from_sink)?;
        }
        if self.outbox.storms.has_excess() {
            let request = EnvelopeRef::command(entry).unwrap_or_default();
            if self.outbox.storms.holds(now.time, replica, &request) {
                return Err(SubmitError::Busy { limit: replica.effects().outbox().len() });
            }
        }
        if replica.lacks_room_for_key(entry, self.config.keys_max) {
            return Err(SubmitError::TooManyKeys { limit: self.config.keys_max });
        }
        Ok(())
    }
}

/// Refuses a request with effects while the group does not know them, or its outbox is full.
fn check_effects(
    replica: &AnyReplica,
    shares: &Shares,
    request: &[u8],
    is_from_sink: bool,
) -> Result<(), SubmitError> {
    if replica.awaits_effects(request) {
        return Err(SubmitError::NotLeader { leader: None });
    }
    // Steps have time limits, so the outbox of a workflow drains without any of the requests below.
    let waiting = replica.effects().outbox().len();
    if let Some(backlog) = replica.state_type().effects.workflow_backlog
        && replica.ticket_count() >= backlog.saturating_mul(INDIRECT_STARTS_FACTOR)
        && replica.has_effects(request)
        // After a restore, the runs that messages start are held, and add no work.
        && !replica.effects().is_suspended()
    {
        return Err(SubmitError::Busy { limit: waiting });
    }
    // Some outbox waits for each of these, perhaps this one. A refusal could make it wait for ever.
    let empties_an_outbox = match EffectCommand::in_request(request) {
        Some(
            EffectCommand::Deliver { .. }
            | EffectCommand::DeliverWithin { .. }
            | EffectCommand::Complete { .. },
        ) => true,
        Some(_) | None => is_from_sink,
    };
    let lacks_room = replica.is_outbox_full()
        || (replica.has_backlog_of_runs() && exceeds_share(replica, shares, request));
    if lacks_room && !empties_an_outbox && replica.has_effects(request) {
        return Err(SubmitError::Busy { limit: waiting });
    }
    Ok(())
}

/// Returns whether a request starts a run of a tenant that has used up its share of the backlog.
fn exceeds_share(replica: &AnyReplica, shares: &Shares, request: &[u8]) -> bool {
    let waiting = replica.ticket_count();
    let limit = replica.state_type().effects.workflow_backlog.unwrap_or(usize::MAX);
    // An error ends the search at the first such command.
    let fail_on_excess = |command: &[u8]| {
        let (key, _) = split_key(command).unwrap_or_default();
        let is_excess =
            replica.has_effects(command) && shares.is_used_up(Tenant::of_key(key), waiting, limit);
        if is_excess { Err(()) } else { Ok(()) }
    };
    check_each(request, fail_on_excess).is_err()
}

fn is_transaction(entry: &[u8]) -> bool {
    GroupCommand::in_entry(entry).is_some_and(|command| command.transaction().is_some())
}
