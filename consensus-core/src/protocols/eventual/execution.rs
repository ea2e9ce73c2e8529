//! Admits calls, and runs them on this replica's records.

use std::sync::Arc;

use bytes::Bytes;
use twox_hash::{XxHash3_64, XxHash3_128};

use super::{
    call::{Action, Answered, Failure, KEY_BYTES_MAX, Level, RECORD_BYTES_MAX, Request},
    counting::Repeat,
    field::Edit,
    host::Effect,
    listing::Basis,
    record::{Item, Record},
    repeats::{Attempt, attempts},
    replica::Replica,
    store::{ATTEMPT, STATE, key_of},
};
use crate::state::replica::Versions;
use crate::{
    base::{clocks::HybridTime, codec::to_compact, time::Time},
    contract::{log::Index, process::Ticket},
    state::{
        containment::{Danger, Tracker},
        dot::{Dot, Writer},
        effects::EffectQuery,
        replica::scoped_to_state,
        request::unquoted,
        rows::Order,
        state_machine::Cx,
    },
};

/// The maximum number of calls in progress.
const CALLS_MAX: usize = 16_384;

/// A longer reply is not kept for a repeat of its command.
const KEPT_REPLY_BYTES_MAX: usize = 16 << 10;

/// The maximum number of additions under idempotency keys that a record keeps as items of their own.
const KEYED_ADDITIONS_MAX: usize = 32;

/// The reply to a delete: `()` in MessagePack.
const NIL: Bytes = Bytes::from_static(&[0xc0]);

/// A call in progress.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) ticket: Ticket,
    pub(super) request: Request,
    /// The key in the store.
    pub(super) key: Bytes,
    pub(super) deadline: Time,
    /// When the peers are asked next for the changes of its session token.
    pub(super) ask_at: Time,
    /// When it stops waiting for them, so that its caller learns of that before the deadline.
    pub(super) give_up_at: Time,
    /// Whether it has merged as many replicas as its level says.
    pub(super) has_read: bool,
}

/// A command that has run.
struct Ran {
    answered: Answered,
    /// The last dot of its change.
    dot: Option<Dot>,
    in_runs: Vec<(Bytes, Repeat)>,
}

impl Replica {
    pub(super) fn on_calls(&mut self, calls: Vec<(Ticket, Request)>, out: &mut Vec<Effect>) {
        for (ticket, request) in calls {
            self.calls += 1;
            let key = key_of(STATE, request.key.as_bytes());
            let deadline = self.now + request.timeout;
            let has_read = request.level == Level::One;
            let margin = self.config.retry_after.min(request.timeout / 4);
            let give_up_at = self.now + (request.timeout - margin);
            let mut call =
                Call { ticket, request, key, deadline, ask_at: self.now, give_up_at, has_read };
            self.drop_lost_past(&mut call);
            match self.admit(&call.request) {
                Err(failure) => self.answer(ticket, Err(failure), out),
                Ok(()) if self.is_behind(&call) => self.wait_for_past(call, out),
                Ok(()) => self.start(call, out),
            }
        }
    }

    fn admit(&self, request: &Request) -> Result<(), Failure> {
        let longest =
            request.idempotency_key.iter().map(Bytes::len).fold(request.key.len(), usize::max);
        if longest > KEY_BYTES_MAX {
            return Err(Failure::TooLarge(format!(
                "a key has {longest} bytes, but the limit is {KEY_BYTES_MAX}; use a shorter one"
            )));
        }
        if !self.may_write() {
            return Err(Failure::NoReplica);
        }
        if self.calls > CALLS_MAX { Err(Failure::Busy(CALLS_MAX)) } else { Ok(()) }
    }

    pub(super) fn may_write(&self) -> bool {
        // A running writer is closed only if its node was out of the view. Its dots count as seen.
        let is_closed = self.progress.rounds.closed.contains_key(&self.last.writer);
        !is_closed && self.progress.view.has(self.config.node)
    }

    /// Lets a host know which call runs, and refuse one that has harmed a peer.
    #[doc(hidden)]
    pub fn set_tracker(&mut self, tracker: Arc<dyn Tracker>) {
        self.config.tracker = Some(tracker);
    }

    /// Runs a call, unless it must merge other replicas first.
    pub(super) fn start(&mut self, call: Call, out: &mut Vec<Effect>) {
        let Some(tracker) = self.config.tracker.clone() else { return self.run_call(call, out) };
        // The host has let a suspected call wait already, so it passes for an early one here.
        if tracker.enter_query(&call.request.identity(), Time::ZERO) == Err(Danger::Shown) {
            return self.answer(call.ticket, Err(Failure::Harmful), out);
        }
        self.run_call(call, out);
        tracker.leave();
    }

    fn run_call(&mut self, call: Call, out: &mut Vec<Effect>) {
        let result = match &call.request.action {
            Action::Query(_) if call.has_read => return self.run_query(call, out),
            Action::Query(_) => Ok(None),
            Action::Command(command) => self.run_once(&call, Some(command), out),
            Action::Delete => self.run_once(&call, None, out),
        };
        match result {
            Ok(Some(answered)) => self.add_write(call, answered, out),
            Ok(None) => self.add_read(call, out),
            Err(failure) => self.answer(call.ticket, Err(failure), out),
        }
    }

    /// Answers a query from this replica's records.
    fn run_query(&mut self, mut call: Call, out: &mut Vec<Effect>) {
        let Action::Query(query) = &call.request.action else { return };
        let (answer, basis) = match EffectQuery::in_request(query) {
            Some(EffectQuery::Scan(range)) => self.scan(&range, Order::Ascending),
            Some(EffectQuery::ScanDown(range)) => self.scan(&range, Order::Descending),
            Some(EffectQuery::Lookup(lookup)) => (self.look_up(&lookup), self.basis_of_lookup()),
            Some(_) | None => {
                let (record, durable_at) = self.store.record_with_token(&call.key);
                let answer = self.config.machine.answer(&record, query);
                (answer, Basis { context: record.context, durable_at })
            }
        };
        if self.may_lack_causes(&call, &basis.context) {
            call.request.after.get_or_insert_default().merge(&basis.context);
            return self.wait_for_past(call, out);
        }
        out.push(Effect::Ran(call.ticket, None));
        match answer {
            Ok(reply) if self.must_hold(&call, &reply) => self.hold(call, out),
            Ok(reply) => self.answer_when_durable(&call, reply, basis, out),
            Err(failure) => self.answer(call.ticket, Err(failure), out),
        }
    }

    /// Runs a command, or a delete, unless this replica has the change of an earlier attempt.
    /// Returns `None` if the call must merge other replicas first.
    fn run_once(
        &mut self,
        call: &Call,
        command: Option<&Bytes>,
        out: &mut Vec<Effect>,
    ) -> Result<Option<Answered>, Failure> {
        let Some(name) = call.request.idempotency_key.as_deref().map(unquoted) else {
            return Ok(self.run(call, command, None, out)?.map(|ran| ran.answered));
        };
        let tag = XxHash3_128::oneshot(&to_compact(&(key_of(ATTEMPT, &name), &call.key, command)));
        let key = self.attempt_key(&call.request.key, &name);
        let mut attempts = self.store.record(&key);
        if let Some(repeated) = self.find_attempt(call, &attempts, tag)? {
            self.share(&key);
            return Ok(Some(repeated));
        }
        if attempts.items.is_empty() && self.store.attempts >= self.config.keys_max {
            return Err(Failure::TooManyKeys(self.config.keys_max));
        }
        let Some(Ran { answered, dot, in_runs }) = self.run(call, command, Some(tag), out)? else {
            return Ok(None);
        };
        let keeps_reply = answered.reply.len() <= KEPT_REPLY_BYTES_MAX;
        let reply = keeps_reply.then(|| answered.reply.clone());
        let in_runs = (!in_runs.is_empty()).then(|| (call.key.clone(), in_runs));
        // A clock that is behind must not make the key expire early.
        let wall = self.agreed_time().map_or(self.wall, |agreed| agreed.max(self.wall));
        // A change stores what its reply is based on in the context of its record.
        let needs_basis = dot.is_none() && self.named_process().is_some();
        let basis = needs_basis.then(|| answered.context.clone());
        let attempt = Attempt { tag, dot, reply, in_runs, basis }.encode();
        let item = Item::Timed(HybridTime { wall, counter: 0 }, attempt);
        attempts.insert(Bytes::new(), self.last.advance(), item);
        self.write_own(&key, attempts, out);
        Ok(Some(answered))
    }

    /// Returns the key in the store for an idempotency key of a call to `state`.
    fn attempt_key(&self, state: &str, name: &[u8]) -> Bytes {
        let whole = key_of(ATTEMPT, name);
        let scoped = key_of(ATTEMPT, &scoped_to_state(state.as_bytes(), name));
        let has = |key| !self.store.record(key).items.is_empty();
        // A key that an earlier version has stored counts for the whole group until it expires.
        let is_raised = Versions::of_framework(self.progress.framework).scopes_keys();
        if has(&scoped) || is_raised && !has(&whole) { scoped } else { whole }
    }

    /// Returns the answer to an earlier attempt of a call, if its change has arrived, too.
    fn find_attempt(
        &self,
        call: &Call,
        record: &Record,
        tag: u128,
    ) -> Result<Option<Answered>, Failure> {
        let (same, others): (Vec<_>, Vec<_>) =
            attempts(record).partition(|attempt| attempt.tag == tag);
        if same.is_empty() {
            return if others.is_empty() { Ok(None) } else { Err(Failure::KeyReused) };
        }
        let record = self.store.record(&call.key);
        let has_arrived =
            |attempt: &Attempt| attempt.dot.is_none_or(|dot| self.has_seen(&record, dot));
        let Some(attempt) = same.into_iter().find(has_arrived) else { return Ok(None) };
        let mut context = record.context;
        if let Some(basis) = &attempt.basis {
            context.merge(basis);
        }
        Ok(Some(self.answered(call, attempt.reply.ok_or(Failure::ReplyDropped)?, context)))
    }

    /// Runs a command, or a delete. Returns `None`, and changes nothing, if the call must merge
    /// other replicas first.
    fn run(
        &mut self,
        call: &Call,
        command: Option<&Bytes>,
        tag: Option<u128>,
        out: &mut Vec<Effect>,
    ) -> Result<Option<Ran>, Failure> {
        if !self.journal.has_room() {
            let is_full = self.journal.is_full;
            return Err(if is_full { Failure::StorageFull } else { Failure::Busy(self.calls) });
        }
        if !self.may_write() {
            return Err(Failure::NoReplica);
        }
        let before = self.store.record(&call.key);
        let is_crowded = tag.is_some()
            && Versions::of_framework(self.progress.framework).scopes_keys()
            && before.keyed_additions() >= KEYED_ADDITIONS_MAX;
        let time = self.clock.tick(self.wall);
        let last = self.last.advance();
        let in_runs = is_crowded.then(Vec::new);
        let mut edit = Edit { record: before.clone(), last, time, tag, in_runs };
        let mut cx = self.cx();
        let reply = match command {
            Some(command) => self.config.machine.apply(&mut edit, &mut cx, command)?,
            None => {
                cx.note_removal();
                edit.record.remove_under(&[], &mut edit.last);
                NIL
            }
        };
        let Edit { mut record, last, in_runs, .. } = edit;
        self.last = last;
        let dot = (record.items != before.items).then_some(last);
        // A command that changes nothing may have looked for something to remove.
        let may_remove = cx.has_removed() || dot.is_none();
        if may_remove && !call.has_read {
            return Ok(None);
        }
        if dot.is_some() {
            record.context.add(last);
            if let Some(past) = &call.request.after {
                self.add_complete_part(&mut record.context, past);
            }
            check_size(&before, &record, last.writer)?;
            self.check_room_for_merges(&call.key, &before, &record)?;
        }
        let context = record.context.clone();
        if dot.is_some() {
            self.write_own(&call.key, record, out);
        }
        out.push(Effect::Ran(call.ticket, dot));
        let answered = self.answered(call, reply, context);
        Ok(Some(Ran { answered, dot, in_runs: in_runs.unwrap_or_default() }))
    }

    /// Refuses to add to a record that is longer than this replica's share of the longest record.
    ///
    /// All that a replica has added to a key, and that is not removed, was in its record after its
    /// last addition. So a merge of all replicas is no longer than the sum of their shares.
    fn check_room_for_merges(
        &self,
        key: &Bytes,
        before: &Record,
        after: &Record,
    ) -> Result<(), Failure> {
        let replica_count = self.progress.view.replicas().count().max(1);
        let share = RECORD_BYTES_MAX.max(self.merged_bytes_max() / replica_count);
        let stored_bytes = self.store.record_bytes(key);
        // A command adds no more than this, so most records need not be encoded here.
        if stored_bytes + RECORD_BYTES_MAX <= share {
            return Ok(());
        }
        let bytes = after.encode().len();
        if bytes <= share || !after.adds_to(before) {
            return Ok(());
        }
        Err(Failure::TooLarge(format!(
            "merges have made the state of this key {bytes} bytes long, and above {share} bytes \
             commands may only remove from it; remove something, or delete the key"
        )))
    }

    fn cx(&self) -> Cx {
        // Commands have no position, but their random numbers must differ.
        let index = Index(XxHash3_64::oneshot_with_seed(
            self.last.writer.0,
            &self.last.number.to_le_bytes(),
        ));
        let cx = Cx::new(self.config.group, index, self.wall);
        cx.with_version(self.progress.view.version).of_writer(self.last)
    }

    /// Stores a record that this replica has changed, and sends it to the others.
    pub(super) fn write_own(&mut self, key: &Bytes, record: Record, out: &mut Vec<Effect>) {
        self.seen.raise(self.last.writer, self.last.number);
        self.write(key, record, out);
        self.complete.dots.add(self.last);
        self.share(key);
    }
}

/// Refuses a change that makes a record too large. A record that merges have made too large can
/// still be made smaller, but no writer's part of it may grow beyond the limit.
fn check_size(before: &Record, after: &Record, writer: Writer) -> Result<(), Failure> {
    let fits = |of| after.live_bytes(of) <= RECORD_BYTES_MAX.max(before.live_bytes(of));
    let new = after.live_bytes(None);
    if new <= RECORD_BYTES_MAX || fits(None) && fits(Some(writer)) {
        return Ok(());
    }
    Err(Failure::TooLarge(format!(
        "the state of this key would take {new} bytes, but the limit is {RECORD_BYTES_MAX}; remove \
         something, or spread the data over more keys"
    )))
}
