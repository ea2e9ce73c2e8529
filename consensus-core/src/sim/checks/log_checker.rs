//! The check at the end of a run. The order of the log shows whether the history is linearizable.
//!
//! The commands are replayed on the state machine alone, in the order of the log, each at its first
//! execution. The replies must match those that callers received. No acknowledged command may be
//! missing, and none may have been executed twice. An operation that ended before another began
//! must not come after it. Then the history is linearizable (Herlihy and Wing 1990), which is shown
//! in time linear in its length. Searching for an order is only needed for histories without a log
//! ([`linearizability`](crate::sim::histories::linearizability)).

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    effect_model::EffectModel,
    order::{check_real_time, check_tokens},
};
use crate::{
    base::{codec::Decode, time::WallTime},
    contract::{log::Index, process::GroupId},
    sim::{
        Flaw,
        common::operations::{Asked, Ended, Identity, Operations},
        log::world::Entry,
        workloads::{
            transactional,
            workload::{AnyWorkload, Body},
        },
    },
    state::{
        effects::EffectCommand,
        items::Collected,
        replica::{
            AnyState, Batch, BatchReplies, Body as Stamped, Envelope, EnvelopeRef, GroupCommand,
            Numbered, Program, Rejection, Reply, RequestId, SESSION_LIFETIME, SessionId, Versions,
            commuting_key,
        },
        reply::encode_reply,
        request::with_key,
        state_machine::{Cx, operation_name},
        transaction::{Position, Site},
    },
};

/// A check that failed: the kind of failure, a sentence, and the operations that contradict each
/// other.
#[derive(Clone, Debug)]
pub(crate) struct Contradiction {
    pub(crate) flaw: Flaw,
    pub(crate) what: String,
    pub(crate) operations: Vec<usize>,
}

impl Contradiction {
    pub(crate) fn new(flaw: Flaw, what: String, operations: &[usize]) -> Self {
        Self { flaw, what, operations: operations.to_vec() }
    }
}

pub(crate) type CheckResult<T> = Result<T, Contradiction>;

/// How many timers are fired after the end of the log.
const LATER_TIMERS: u64 = 200;

/// How often a log is replayed again if its answers differ from those of the replicas.
const FURTHER_REPLAYS: usize = 16;

/// Replays the log on the state alone, and checks the answers to callers. Returns the state and the
/// effects at the end.
#[inline]
pub(crate) fn check_log(
    group: GroupId,
    program: Program,
    versions: Versions,
    log: &[Entry],
    operations: &Operations,
    workload: &dyn AnyWorkload,
) -> CheckResult<(Bytes, EffectModel)> {
    let replay = || replay_log(Replay::new(group, program, versions, operations, workload), log);
    replay().map_err(|first| {
        if !matches!(first.flaw, Flaw::ExactlyOnce | Flaw::Linearizability) {
            return first;
        }
        // The copies of a state that is not deterministic may have agreed by chance. The protocol
        // must not be blamed for that.
        let mut further = (0..FURTHER_REPLAYS).filter_map(|_| replay().err());
        further.find(|contradiction| contradiction.flaw == Flaw::Divergence).unwrap_or(first)
    })
}

#[inline]
fn replay_log(mut replay: Replay<'_>, log: &[Entry]) -> CheckResult<(Bytes, EffectModel)> {
    let Replay { operations, workload, .. } = replay;
    replay.check_queries(Index::ZERO)?;
    for (place, entry) in log.iter().enumerate() {
        // The second half of the log runs on a state that went through a snapshot.
        if place == log.len() / 2 {
            replay.snapshot()?;
        }
        let index = Index(place as u64 + 1);
        replay.apply_entry(index, entry)?;
        replay.check_queries(index)?;
    }
    let state = (replay.end()?, replay.effects.clone());
    replay.settle();
    replay.fire_later_timers(Index(log.len() as u64 + 1))?;
    let executed = replay.executed;
    check_outcomes(operations, &executed, workload)?;
    check_real_time(operations, &executed)?;
    check_tokens(operations, &executed)?;
    Ok(state)
}

const COPY: &str = "another copy of the state";
const RESTORED: &str = "a copy that was restored from a snapshot";

/// Describes a reply, for people.
#[inline]
pub(crate) fn describe_reply(workload: &dyn AnyWorkload, body: &Body, reply: &Reply) -> String {
    match reply {
        Ok(reply) => transactional::describe_reply(workload, body, reply),
        Err(rejection) => format!("an error ({rejection})"),
    }
}

/// A command that was executed, with its index and its reply.
pub(crate) struct Executed {
    pub(crate) index: Index,
    command: Bytes,
    reply: Reply,
}

struct Replay<'a> {
    group: GroupId,
    /// The release that nodes run at the end, and the versions of the group at this point of the
    /// log.
    program: Program,
    versions: Versions,
    /// The fields that the state has in the group's version, and the ones that it keeps; `None` if
    /// it keeps all.
    fields: Vec<String>,
    kept: Option<Vec<String>>,
    operations: &'a Operations,
    workload: &'a dyn AnyWorkload,
    now: WallTime,
    state: Box<dyn AnyState>,
    /// Two more copies of the state, which must not differ. One of them goes through a snapshot.
    twin: Box<dyn AnyState>,
    restored: Box<dyn AnyState>,
    effects: EffectModel,
    executed: BTreeMap<Identity, Executed>,
    /// When each session was last used, by the time in the log, and the oldest request whose answer
    /// its client may still need.
    sessions: BTreeMap<SessionId, (WallTime, RequestId)>,
    queries: BTreeMap<Index, Vec<usize>>,
    /// The entries since the last barrier.
    unsettled: Vec<(WallTime, Option<Numbered>)>,
}

// With `inline`, a function is compiled only for a program that simulates.
impl<'a> Replay<'a> {
    #[inline]
    fn new(
        group: GroupId,
        program: Program,
        versions: Versions,
        operations: &'a Operations,
        workload: &'a dyn AnyWorkload,
    ) -> Self {
        let mut queries: BTreeMap<Index, Vec<usize>> = BTreeMap::new();
        for (place, asked) in operations.all().iter().enumerate() {
            if let (Body::Query(_), Some(seen)) = (&asked.body, asked.seen) {
                queries.entry(seen).or_default().push(place);
            }
        }
        Self {
            group,
            program,
            versions,
            fields: Vec::new(),
            kept: program.kept_fields(workload.state_type(), versions.program, &[]),
            operations,
            workload,
            now: WallTime::default(),
            state: (workload.state_type().default)(),
            twin: (workload.state_type().default)(),
            restored: (workload.state_type().default)(),
            executed: BTreeMap::new(),
            effects: EffectModel::default(),
            sessions: BTreeMap::new(),
            queries,
            unsettled: Vec::new(),
        }
    }

    #[inline]
    fn apply_entry(&mut self, index: Index, entry: &Entry) -> CheckResult<()> {
        let commutes = entry.command.as_deref().and_then(commuting_key).is_some();
        if !commutes {
            self.settle();
        }
        let Some(command) = &entry.command else { return Ok(()) };
        let Ok(envelope) = Envelope::of_entry(command.clone()) else { return Ok(()) };
        let numbered = EnvelopeRef::read(command).ok().and_then(|read| read.body.numbered());
        if commutes {
            self.unsettled.push((envelope.at, numbered));
        } else {
            self.now = self.now.max(envelope.at);
        }
        let identity = Identity::of(&envelope.body);
        if envelope.body == Stamped::Open {
            self.sessions.insert(SessionId::from(index), (self.now, RequestId(1)));
        }
        let is_alive = numbered.is_none_or(|numbered| self.is_alive(numbered, commutes));
        let (Stamped::InSession { command, .. } | Stamped::Keyed { command, .. }, Some(identity)) =
            (envelope.body, identity)
        else {
            return Ok(());
        };
        let Some(reply) = &entry.reply else { return Ok(()) };
        let operation = self.operations.identified(&identity);
        let involved = operation.as_slice();
        if let Err(rejection) = reply
            && is_refusal(*rejection)
        {
            return if self.may_refuse(*rejection, is_alive, numbered, &identity, &command) {
                Ok(())
            } else {
                let what = format!(
                    "the command at {index} was refused without a valid reason: {rejection}"
                );
                Err(Contradiction::new(Flaw::ExactlyOnce, what, involved))
            };
        }
        if !is_alive {
            let what =
                format!("the command at {index} was executed, although its session had expired");
            return Err(Contradiction::new(Flaw::ExactlyOnce, what, involved));
        }
        let (Some(batch), Ok(replies)) = (Batch::in_command(&command), reply) else {
            return self.check_execution(index, identity, command, reply);
        };
        // The client sends the commands without a reply again, as new requests.
        for (place, ((key, single), reply)) in
            batch.with_keys().zip(BatchReplies::new(replies)).enumerate()
        {
            let own =
                key.map_or_else(|| identity.at(place), |key| Identity::Key(command.slice_ref(key)));
            let single = command.slice_ref(single);
            let reply = reply.map(Bytes::copy_from_slice);
            if reply != Err(Rejection::KeyReused)
                || !self.may_refuse(Rejection::KeyReused, true, None, &own, &single)
            {
                self.check_execution(index, own, single, &reply)?;
            }
        }
        Ok(())
    }

    /// Checks the reply to a command: that of its first execution, or else that of the state.
    #[inline]
    fn check_execution(
        &mut self,
        index: Index,
        identity: Identity,
        command: Bytes,
        reply: &Reply,
    ) -> CheckResult<()> {
        let operation = self.operations.identified(&identity);
        let involved = operation.as_slice();
        if let Some(first) = self.executed.get(&identity) {
            if first.reply == *reply {
                return Ok(());
            }
            let what = format!(
                "the command at {index} was already executed at {}, and its two replies differ",
                first.index
            );
            return Err(Contradiction::new(Flaw::ExactlyOnce, what, involved));
        }

        let mine = self.apply(index, &command, involved)?;
        if mine != *reply {
            let body = Body::Command(command);
            let what = format!(
                "the replicas answer the command at {index} with {}, but if each command is \
                 executed once, the answer is {}",
                describe_reply(self.workload, &body, reply),
                describe_reply(self.workload, &body, &mine)
            );
            return Err(Contradiction::new(Flaw::ExactlyOnce, what, involved));
        }
        self.executed.insert(identity, Executed { index, command, reply: mine });
        Ok(())
    }

    /// Takes the times and the acknowledgements of the entries before a barrier.
    #[inline]
    fn settle(&mut self) {
        self.now = self.unsettled.iter().map(|(at, _)| *at).fold(self.now, WallTime::max);
        for (_, numbered) in self.unsettled.drain(..) {
            if let Some(Numbered { session, low, .. }) = numbered {
                self.sessions.entry(session).and_modify(|(heard, known_low)| {
                    *heard = self.now;
                    *known_low = (*known_low).max(low);
                });
            }
        }
    }

    /// Records the use of a session. Returns false if the session is unknown or has expired.
    #[inline]
    fn is_alive(&mut self, Numbered { session, low, .. }: Numbered, commutes: bool) -> bool {
        match self.sessions.get_mut(&session) {
            Some((heard, lowest)) if self.now.since(*heard) <= SESSION_LIFETIME => {
                *heard = self.now;
                *lowest = if commutes { *lowest } else { (*lowest).max(low) };
                true
            }
            Some(_) | None => {
                self.sessions.remove(&session);
                false
            }
        }
    }

    /// Tells whether a command may be refused for this reason.
    #[inline]
    fn may_refuse(
        &self,
        rejection: Rejection,
        is_alive: bool,
        numbered: Option<Numbered>,
        identity: &Identity,
        command: &Bytes,
    ) -> bool {
        let other = self.executed.get(identity).is_some_and(|first| first.command != *command);
        let acknowledged = numbered.is_some_and(|Numbered { session, request, .. }| {
            self.sessions.get(&session).is_some_and(|(_, lowest)| request < *lowest)
        });
        match rejection {
            Rejection::UnknownSession => !is_alive,
            Rejection::AlreadyAnswered => is_alive && acknowledged,
            Rejection::KeyReused => other,
            // How far a client may run ahead is not checked here.
            Rejection::SessionWindow => true,
            // The command is sent again.
            Rejection::Locked | Rejection::OutOfTurn => true,
            // Simulated clients never use a request number twice, and send only valid commands.
            Rejection::RequestReused
            | Rejection::Malformed
            | Rejection::Panicked
            | Rejection::Undone
            | Rejection::NotYet
            | Rejection::Busy
            | Rejection::ReplyTooLarge
            | Rejection::Fenced
            | Rejection::Moved
            | Rejection::Quarantined
            | Rejection::Deferred
            | Rejection::TooManyKeys
            | Rejection::NothingChanged
            | Rejection::ReplyDropped => false,
        }
    }

    /// Applies a command to all three copies of the state. Their replies must be equal.
    #[inline]
    fn apply(&mut self, index: Index, command: &[u8], involved: &[usize]) -> CheckResult<Reply> {
        let calls = transactional::calls_in(command);
        let deleted = match GroupCommand::decode_all(Bytes::copy_from_slice(command)) {
            Ok(GroupCommand::Effect(EffectCommand::Delete(key))) => Some(key),
            Ok(GroupCommand::Effect(command)) => return self.apply_effect_command(index, command),
            Ok(command) if calls.is_none() => return Ok(self.apply_to_group(index, command)),
            Ok(_) | Err(_) => None,
        };
        let now = self.unsettled.last().map_or(self.now, |(at, _)| self.now.max(*at));
        let group = self.group;
        let Versions { framework, program } = self.versions;
        let counter =
            Versions::of_framework(framework).has_effects().then_some(self.effects.counter);
        let position = Position { group, index, now, version: program, counter };
        let kept_fields = self.kept.as_deref();
        let undoes_failures = self.versions.undoes_failures();
        let run = |state: &mut Box<dyn AnyState>| {
            let mut cx = Cx::new(group, index, now).with_version(program).with_counter(counter);
            let reply = match (&calls, &deleted) {
                (Some(calls), _) => {
                    return transactional::execute(
                        state,
                        Site {
                            position,
                            kept_fields,
                            observer: None,
                            refuses_new_fields: false,
                            has_former_run_rules: false,
                            secret: None,
                            guard: None,
                        },
                        calls,
                    );
                }
                (None, Some(key)) => {
                    cx.collected.key = key.clone();
                    cx.collected.deletes = true;
                    encode_reply(&mut Vec::new(), &(), true)
                }
                (None, None) => {
                    let before = undoes_failures.then(|| state.copy(None));
                    let applied = state.apply_encoded(
                        command,
                        &mut cx,
                        Versions::of_framework(framework).checks_replies(),
                    );
                    let has_failed = applied
                        .as_ref()
                        .map_or(true, |(reply, refuses)| *refuses || is_error(reply));
                    match before.filter(|_| has_failed) {
                        Some(before) => {
                            *state = before;
                            let counter = cx.collected.counter;
                            let reply = applied.map(|(reply, _)| reply).or(Err(Rejection::Undone));
                            return (reply, Collected { counter, ..Collected::default() });
                        }
                        None => applied.map(|(reply, _)| reply),
                    }
                }
            };
            kept_fields.inspect(|kept| state.keep_fields(kept));
            state.end_command(&mut cx);
            (reply, cx.collected)
        };
        let [(reply, effects), (twin, of_twin), (restored, of_restored)] =
            [&mut self.state, &mut self.twin, &mut self.restored].map(run);
        if effects != of_twin || effects != of_restored {
            let what = format!(
                "the state machine is not deterministic: the command at {index} has other timers, \
                 events or messages on {COPY}"
            );
            return Err(Contradiction::new(Flaw::Divergence, what, involved));
        }
        self.effects.add(effects);
        for (copy, other) in [(COPY, twin), (RESTORED, restored)] {
            if other != reply {
                let body = Body::Command(Bytes::copy_from_slice(command));
                let what = format!(
                    "the state machine is not deterministic: it answers the command at {index} \
                     with {}, and {copy} answers {}",
                    describe_reply(self.workload, &body, &reply),
                    describe_reply(self.workload, &body, &other)
                );
                return Err(Contradiction::new(Flaw::Divergence, what, involved));
            }
        }
        if let Err(what) = self.workload.check(&*self.state) {
            let what = format!("after the command at {index}, {what}");
            return Err(Contradiction::new(Flaw::Invariant, what, involved));
        }
        Ok(reply)
    }

    #[inline]
    fn apply_effect_command(&mut self, index: Index, command: EffectCommand) -> CheckResult<Reply> {
        let number = match command {
            EffectCommand::Fire { .. } => self.fire(index)?,
            EffectCommand::Acknowledge(all) => all
                .into_iter()
                .filter(|acknowledged| self.effects.acknowledge(*acknowledged))
                .count() as u64,
            EffectCommand::Deliver { messages, .. } => {
                for message in messages {
                    if !self.effects.applied.contains(&message) {
                        self.effects.cause_hops =
                            self.versions.counts_hops().then(|| message.hops());
                        let reply = self.apply(index, message.value(), &[])?;
                        self.effects.cause_hops = None;
                        if !reply.is_ok_and(|encoded| !is_error(&encoded)) {
                            self.effects.counter += 1;
                            self.effects.dead_letters += 1;
                        }
                        self.effects.applied.push(message);
                    }
                }
                self.effects.applied.last().map_or(0, |message| message.revision())
            }
            _ => return Ok(Err(Rejection::Malformed)),
        };
        Ok(encode_reply(&mut Vec::new(), &number, true))
    }

    /// Fires the timers that are due, and returns their number.
    #[inline]
    fn fire(&mut self, index: Index) -> CheckResult<u64> {
        let mut fired = 0;
        for timer in self.effects.due(self.now) {
            if self.effects.fire(&timer, self.now) {
                let keyed = self
                    .workload
                    .state_type()
                    .is_family
                    .then(|| with_key(&timer.key_text(), timer.value()));
                let reply =
                    self.apply(index, keyed.as_deref().unwrap_or_else(|| timer.value()), &[])?;
                if self.versions.undoes_failures() && !reply.is_ok_and(|reply| !is_error(&reply)) {
                    self.effects.add_failed_timer(&timer);
                }
                fired += 1;
            }
        }
        Ok(fired)
    }

    /// Jumps to the timers that are left, so that their commands are checked, too.
    #[inline]
    fn fire_later_timers(&mut self, index: Index) -> CheckResult<()> {
        let mut fired = 0;
        while fired < LATER_TIMERS
            && let Some(time) = self.effects.next_time()
        {
            self.now = self.now.max(time);
            fired += self.fire(index).map_err(|contradiction| Contradiction {
                what: format!("when timers fire after the end of the run: {}", contradiction.what),
                ..contradiction
            })?;
        }
        self.end().map(drop)
    }

    /// Applies a command of the framework itself, and returns its reply.
    #[inline]
    fn apply_to_group(&mut self, index: Index, command: GroupCommand) -> Reply {
        let (to, fields) = match command {
            GroupCommand::Raise { to, fields } => (to, fields),
            GroupCommand::PassOver { index } => {
                return encode_reply(&mut Vec::new(), &index.0, true);
            }
            GroupCommand::Advance { to } => {
                let by = to.0.saturating_sub(self.now.0);
                for (heard, _) in self.sessions.values_mut() {
                    heard.0 += by;
                }
                self.now = WallTime(self.now.0 + by);
                return encode_reply(&mut Vec::new(), &self.now.0, true);
            }
            // No key expires within a run.
            GroupCommand::KeyLifetime(_) => return encode_reply(&mut Vec::new(), &(), true),
            GroupCommand::DemandDecision { .. }
            | GroupCommand::JumpNumbers
            | GroupCommand::Fail(_)
            | GroupCommand::ClearQuarantine
            | GroupCommand::Claim(_)
            | GroupCommand::DropExpired { .. }
            | GroupCommand::DropRenewedKeys { .. }
            | GroupCommand::Repair(_)
            | GroupCommand::HandOver(_)
            | GroupCommand::Effect(_)
            | GroupCommand::Transaction(_)
            | GroupCommand::ScopedTransaction(..) => {
                return Err(Rejection::Malformed);
            }
        };
        if !self.versions.has_effects() && to.has_effects() {
            self.effects.counter = index.0;
        }
        if to.program > self.versions.program || self.fields.is_empty() {
            self.fields = fields;
        }
        self.versions.framework = self.versions.framework.max(to.framework);
        self.versions.program = self.versions.program.max(to.program);
        self.kept = self.program.kept_fields(
            self.workload.state_type(),
            self.versions.program,
            &self.fields,
        );
        self.withhold();
        encode_reply(&mut Vec::new(), &self.versions.program, true)
    }

    /// Resets the fields that the state does not keep to their defaults.
    #[inline]
    fn withhold(&mut self) {
        if let Some(kept) = &self.kept {
            for state in [&mut self.state, &mut self.twin, &mut self.restored] {
                state.keep_fields(kept);
            }
        }
    }

    /// Checks the answers of the queries that saw the state after `index`.
    #[inline]
    fn check_queries(&mut self, index: Index) -> CheckResult<()> {
        for operation in self.queries.remove(&index).unwrap_or_default() {
            let asked = self.operations.get(operation);
            let Body::Query(query) = &asked.body else { continue };
            let answer = match asked.ended() {
                Some(Ended::Ok(answer)) => Ok(answer.clone()),
                Some(Ended::Unanswered(rejection)) => Err(*rejection),
                Some(
                    Ended::Applied(_) | Ended::Undone | Ended::NotApplied(_) | Ended::Unknown(_),
                )
                | None => {
                    continue;
                }
            };
            let mine = self.state.answer_encoded(query, None);
            if mine != answer {
                let what = format!(
                    "a query that saw the log up to {index} answered {}, but the state there \
                     gives {}",
                    describe_reply(self.workload, &asked.body, &answer),
                    describe_reply(self.workload, &asked.body, &mine)
                );
                return Err(Contradiction::new(Flaw::Linearizability, what, &[operation]));
            }
            // Copies may differ in data that the encoding leaves out. Only their answers show that.
            for (who, state) in [(COPY, &self.twin), (RESTORED, &self.restored)] {
                let other = state.answer_encoded(query, None);
                if other == mine {
                    continue;
                }
                let what = format!(
                    "the state machine is not deterministic: after the command at {index} it \
                     answers a query with {}, and {who} answers {}",
                    describe_reply(self.workload, &asked.body, &mine),
                    describe_reply(self.workload, &asked.body, &other)
                );
                return Err(Contradiction::new(Flaw::Divergence, what, &[operation]));
            }
        }
        Ok(())
    }

    /// Encodes the third copy of the state and reads it back, as a snapshot does.
    #[inline]
    fn snapshot(&mut self) -> CheckResult<()> {
        let restored = self.workload.read_back(&*self.restored);
        self.restored = restored.map_err(|error| {
            let what = format!("the state cannot be read back from a snapshot: {error}");
            Contradiction::new(Flaw::Divergence, what, &[])
        })?;
        Ok(())
    }

    /// Returns the state at the end. All copies must be equal.
    #[inline]
    fn end(&self) -> CheckResult<Bytes> {
        let state = self.workload.encode(&*self.state);
        let who = if self.workload.encode(&*self.twin) != state {
            COPY
        } else if self.workload.encode(&*self.restored) != state {
            RESTORED
        } else {
            return Ok(state);
        };
        let what = format!(
            "the state machine is not deterministic: after the same commands {who} differs"
        );
        Err(Contradiction::new(Flaw::Divergence, what, &[]))
    }
}

/// Returns the execution of a command, if it was executed. Fails if it was executed twice.
#[inline]
pub(crate) fn find_execution<'a>(
    operation: usize,
    asked: &Asked,
    executed: &'a BTreeMap<Identity, Executed>,
) -> CheckResult<Option<&'a Executed>> {
    let mine = |executed: &&Executed| executed.command == *asked.body.bytes();
    let places = asked.identities.iter().filter_map(|identity| executed.get(identity));
    let mut places = places.filter(mine);
    let first = places.next();
    let second = places.next();
    if let (Some(first), Some(second)) = (first, second) {
        let what =
            format!("a command was executed twice, at {} and at {}", first.index, second.index);
        return Err(Contradiction::new(Flaw::ExactlyOnce, what, &[operation]));
    }
    Ok(first)
}

/// Checks the answers that callers received to their commands.
#[inline]
fn check_outcomes(
    operations: &Operations,
    executed: &BTreeMap<Identity, Executed>,
    workload: &dyn AnyWorkload,
) -> CheckResult<()> {
    for (operation, asked) in operations.all().iter().enumerate() {
        if matches!(asked.body, Body::Query(_)) {
            continue;
        }
        let place = find_execution(operation, asked, executed)?;
        let fail = |flaw, what: String| Err(Contradiction::new(flaw, what, &[operation]));
        let told = match asked.ended() {
            Some(Ended::Ok(reply)) => Some(Ok(reply.clone())),
            Some(Ended::Applied(rejection)) => Some(Err(*rejection)),
            Some(Ended::Undone) => Some(Err(Rejection::Undone)),
            Some(Ended::Unanswered(_) | Ended::NotApplied(_) | Ended::Unknown(_)) | None => None,
        };
        match (asked.ended(), place) {
            (_, Some(executed)) if told.as_ref().is_some_and(|told| *told != executed.reply) => {
                let told = told.unwrap_or(Err(Rejection::Malformed));
                let what = format!(
                    "a caller received {}, but the command at {} returned {}",
                    describe_reply(workload, &asked.body, &told),
                    executed.index,
                    describe_reply(workload, &asked.body, &executed.reply)
                );
                return fail(Flaw::Outcome, what);
            }
            (_, None) if told.is_some() => {
                let what = "an acknowledged command is lost";
                return fail(Flaw::Durability, what.to_owned());
            }
            (Some(Ended::NotApplied(why)), Some(executed)) => {
                let what = format!(
                    "a caller was told that its command was not applied ({why}), but it was \
                     applied at {}",
                    executed.index
                );
                return fail(Flaw::Outcome, what);
            }
            (
                Some(
                    Ended::Ok(_)
                    | Ended::Applied(_)
                    | Ended::Undone
                    | Ended::Unanswered(_)
                    | Ended::NotApplied(_)
                    | Ended::Unknown(_),
                )
                | None,
                _,
            ) => {}
        }
    }
    Ok(())
}

/// Tells whether a rejection means that the command was not executed.
#[inline]
fn is_refusal(rejection: Rejection) -> bool {
    match rejection {
        // These were executed, and their sessions remember that.
        Rejection::Panicked
        | Rejection::Undone
        | Rejection::NotYet
        | Rejection::Busy
        | Rejection::ReplyTooLarge
        | Rejection::Quarantined
        | Rejection::Deferred
        | Rejection::TooManyKeys
        | Rejection::NothingChanged
        | Rejection::ReplyDropped => false,
        Rejection::Malformed
        | Rejection::OutOfTurn
        | Rejection::UnknownSession
        | Rejection::AlreadyAnswered
        | Rejection::SessionWindow
        | Rejection::RequestReused
        | Rejection::KeyReused
        | Rejection::Fenced
        | Rejection::Moved
        | Rejection::Locked => true,
    }
}

fn is_error(reply: &[u8]) -> bool {
    operation_name(reply) == Some("Err")
}
