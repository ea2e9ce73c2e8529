//! Runs a group's server: it passes mail to the server, and carries out the effects.

use std::{
    mem,
    sync::{Arc, atomic::AtomicBool},
};

use bytes::Bytes;
use consensus_core::{
    Index, NodeId, Outcome, SubmitError, Ticket, Time,
    client::{Answered, Attempted, CallError, CallId},
    codec::Encode,
    divergence::Verdict,
    internal::Ending,
    releases::Release,
    replica::AnyReplica,
    server::{self, Effect, Input, Now, ProtocolInput, ProtocolOutput, Refusal},
    snapshot::Report,
    sorted::SortedMap,
};
use tokio::{sync::oneshot, time::sleep};

use super::{
    Mail, Origin, ReplicaContext, ReplicaHandle,
    byzantine::SignedReplies,
    change_notices::ChangeNotices,
    deliveries::{Failures, describe_full_outbox},
    disk::OnDisk,
    slice::{LEADER_COMMANDS_MIN, Slice},
    snapshots::Snapshots,
};
use crate::{
    answers::{EffectReport, KeyReport},
    base::{
        abort::AbortOnPanic,
        error::{Code, Error, Result},
        simulation,
    },
    group::{
        calls::{
            call::{Answer, lacks_leader},
            call_gate::{CallGate, ending_of},
            open_calls::OpenCalls,
            pending_call::PendingCall,
        },
        containment::CallTracker,
        region::RegionReplica,
        streams::watches::Watches,
    },
    net::transport::{Item, Kind},
    storage::group_files::{self, divergence_marker},
    telemetry::trace::Spans,
};

/// The channel for the answer to a call.
type Caller = crate::group::calls::pending_call::Responder;

pub(crate) type Server = server::Server<Caller, Origin>;
pub(super) type ServerInput = Input<Caller, Origin>;

/// The clock is read once for this number of applied commands.
const COMMANDS_AT_ONCE: usize = 64;

/// The server of a group, and its connections to the node.
pub(crate) struct ReplicaHost {
    pub(crate) context: ReplicaContext,
    pub(crate) server: Server,
    /// The epoch of the span in the status.
    epoch: u64,
    /// The id of the hand-over in the status.
    giving: Option<u64>,
    pub(super) snapshots: Snapshots,
    pub(super) on_disk: Option<Box<OnDisk>>,
    /// The actor's own address, once it has started. It does not keep the actor alive.
    me: Option<ReplicaHandle>,
    /// The buffer for the server's effects.
    pub(super) effects: server::Effects<Caller, Origin>,
    /// Calls that have arrived and are not started yet.
    pub(super) new_calls: Vec<PendingCall>,
    pub(super) gate: CallGate,
    /// The items for each peer. They are sent together, at the end of a handler.
    items: SortedMap<NodeId, Vec<Item>>,
    /// Whether the actor goes on with the server's work by itself.
    is_working: bool,
    /// Whether the tick that announces a commit is still to come.
    pub(super) is_announcement_planned: Arc<AtomicBool>,
    /// The number of commands that the last step has applied.
    pub(super) applied: usize,
    /// Whether a claim has just confirmed the state, so that streams and recipients may see it.
    pub(super) is_newly_confirmed: bool,
    pub(super) spans: Spans,
    watches: Watches,
    pub(super) notices: ChangeNotices,
    /// The time that the status has for the next timer or message.
    wake_at: Option<Time>,
    pub(super) failures: Failures,
    /// The revision of the newest message that existed when this process began to deliver.
    pub(super) inherited_up_to: Option<u64>,
    signed_replies: SignedReplies,
    /// Channels to notify when no caller on this node waits for an answer.
    idle: Vec<oneshot::Sender<()>>,
    pub(super) resigning: Vec<oneshot::Sender<bool>>,
    /// On the shared threads: the callers, who must get an answer even if this host hangs.
    pub(super) open_calls: Option<Arc<OpenCalls>>,
    pub(super) tracker: Arc<CallTracker>,
    /// What the server has last told the protocol about its backlog.
    pub(super) is_behind: bool,
}

/// Turns.
impl ReplicaHost {
    pub(super) fn on_started(&mut self, me: ReplicaHandle) {
        if self.context.family.is_some() {
            self.delete_replica();
        } else {
            self.begin(me);
        }
        self.flush(self.context.clock.now(), false);
    }

    /// Handles mail. Returns the mail with which the host must go on, if work is left. A light
    /// turn leaves all commands and queries to that.
    pub(super) fn handle(&mut self, mail: Mail, is_light: bool) -> Option<Mail> {
        let _guard = AbortOnPanic("replica");
        let mut now = self.context.clock.now();
        if let Some(simulation) = simulation::hooks() {
            self.server.set_outbox_shrunk(simulation.are_outboxes_shrunk());
        }
        let has_role_run = matches!(mail, Mail::Work { has_role_run: true });
        match mail {
            Mail::Wake(wake) => {
                wake.take_calls(&mut self.new_calls);
                self.start_calls(now);
            }
            Mail::Outputs(outputs) => {
                if let Some(disk) = &self.on_disk {
                    disk.prefetch_for_entries(&outputs);
                }
                if outputs.iter().any(|output| matches!(output, ProtocolOutput::Apply(_))) {
                    self.plan_announcement();
                }
                self.step(now, Input::Protocol(outputs));
            }
            Mail::Requests(from, requests) => self.on_requests(now, &from, requests),
            Mail::Responses(all) => {
                for response in all {
                    self.step(now, Input::Response(response));
                }
            }
            Mail::Tick => self.step(now, Input::Tick),
            Mail::Work { .. } => self.is_working = false,
            Mail::Run(job) => {
                job(self);
                now = self.context.clock.now();
            }
            Mail::Stop => return None,
        }
        let mut next = None;
        if !self.is_working && self.server.has_work() {
            // A leader with many commands first lets its role send the newest ones, so that the
            // followers write them meanwhile.
            let waits = !has_role_run
                && self.server.proposed() > LEADER_COMMANDS_MIN
                && self.context.protocol.has_inputs();
            if !waits && !is_light {
                now = self.work(now);
            }
            self.is_working = self.server.has_work();
            next = self.is_working.then_some(Mail::Work { has_role_run: waits });
        }
        self.flush(now, is_light);
        next
    }

    pub(super) fn on_stopped(&mut self) {
        self.on_disk = None;
        self.context.group_status.feed.close();
        // At the end of time, no waiting call can start.
        let released = self.gate.release(Time::MAX);
        for call in released.refused.into_iter().chain(released.expired) {
            call.refuse(Error::stopping(Outcome::NotApplied));
        }
        for caller in self.server.drain_callers() {
            caller.send(Err(Error::stopping(Outcome::Unknown)));
        }
    }
}

/// Inputs.
impl ReplicaHost {
    pub(crate) fn boxed(
        mut context: ReplicaContext,
        mut config: server::Config,
        replica: Box<AnyReplica>,
    ) -> Box<Self> {
        config.divergence = read_divergence(&context);
        context.group_status.set_applied(replica.applied());
        let tracker = Arc::new(CallTracker::new(Arc::clone(&context.group_status)));
        if context.watchdog.is_some() && context.kind.state.runs_user_code() {
            config.tracker = Some(Arc::clone(&tracker) as _);
        }
        let mut effects = Vec::new();
        let gate_metrics = context.metrics.as_mut().map(|metrics| mem::take(&mut metrics.gate));
        Box::new(Self {
            server: Server::new(config, replica, &mut effects),
            spans: Spans::new(context.node, &context.name),
            context,
            effects,
            snapshots: Snapshots::default(),
            on_disk: None,
            me: None,
            epoch: 0,
            giving: None,
            new_calls: Vec::new(),
            gate: CallGate::new(gate_metrics.unwrap_or_default()),
            items: SortedMap::new(),
            is_working: false,
            is_announcement_planned: Arc::default(),
            applied: 0,
            is_newly_confirmed: false,
            watches: Watches::default(),
            notices: ChangeNotices::default(),
            wake_at: None,
            failures: Failures::default(),
            inherited_up_to: None,
            signed_replies: SignedReplies::default(),
            idle: Vec::new(),
            resigning: Vec::new(),
            open_calls: None,
            tracker,
            is_behind: false,
        })
    }

    /// Gives a region a replica on this node. `me` is the handle of its parts.
    pub(crate) fn start_replica(
        &mut self,
        replica: Arc<RegionReplica>,
        me: ReplicaHandle,
        state: Box<AnyReplica>,
        is_restoring: bool,
    ) {
        self.context.storage = replica.id.storage(self.context.group);
        self.context.protocol = replica;
        self.context.group_status.set_applied(state.applied());
        let divergence = read_divergence(&self.context);
        self.input(Input::Replace(Some(Box::new(server::NewReplica {
            state,
            is_restoring,
            divergence,
        }))));
        self.begin(me);
    }

    /// Frees what a region needs only while it is busy.
    pub(crate) fn on_idle(&mut self) {
        self.input(Input::Idle);
        self.effects.shrink_to_fit();
        self.new_calls.shrink_to_fit();
        self.shorten_idle_log();
    }

    /// Drops the state of a region.
    pub(crate) fn delete_replica(&mut self) {
        self.input(Input::Replace(None));
        self.tracker.free_slot();
        self.renew_standby();
        (self.snapshots, self.watches) = Default::default();
        self.on_disk = None;
        self.is_behind = false;
        self.resigning.clear();
        self.context.group_status.clear_replica();
        self.context.group_status.set_applied(Index::ZERO);
    }

    /// Takes the releases with which the peers host the region's family.
    pub(crate) fn on_family_releases(&mut self, releases: Vec<(NodeId, Release)>) {
        for (peer, release) in releases {
            if self.server.releases().of(peer).is_none_or(|known| !known.is_same_program(&release))
            {
                self.input(Input::PeerRelease(peer, Box::new(release)));
            }
        }
        // The leader reviews the versions, since a node with an earlier release may be gone.
        self.input(Input::PeerReachable(self.context.node));
    }

    /// Returns the replica, if it has its state.
    pub(crate) fn present_replica(&self) -> Option<&AnyReplica> {
        (self.server.has_replica() && !self.server.is_lent() && !self.server.is_restoring())
            .then(|| self.replica())
    }

    fn begin(&mut self, me: ReplicaHandle) {
        self.me = Some(me.clone());
        self.begin_on_disk();
        let interval = self.server.config().digest_every;
        if !interval.is_zero() {
            self.context.spawn(move || async move {
                sleep(interval).await;
                while me.input(Input::DigestTimer) {
                    sleep(interval).await;
                }
            });
        }
        self.renew_standby();
        self.renew_spare();
    }

    pub(super) fn me(&self) -> ReplicaHandle {
        self.me.clone().expect("an actor starts before it handles mail")
    }

    pub(crate) fn replica(&self) -> &AnyReplica {
        self.server.replica()
    }

    /// Returns how full the table of idempotency keys is, unless the state is away.
    pub(crate) fn key_report(&self) -> Option<KeyReport> {
        let usage = self.replica().key_usage(self.context.group_status.voter_time());
        let config = self.server.config();
        self.present_replica().map(|_| KeyReport {
            kept: usage.kept,
            forecast: usage.forecast,
            max: config.keys_max,
            lifetime_ms: usage.lifetime.as_millis() as u64,
            setting_ms: config.key_lifetime.as_millis() as u64,
        })
    }

    /// Passes an input to the server. Its effects wait for [`Self::carry_out`].
    #[inline(always)]
    pub(super) fn step(&mut self, time: Time, input: ServerInput) {
        self.server.step(Now { time, node: &self.context }, input, &mut self.effects);
    }

    pub(super) fn input(&mut self, input: ServerInput) {
        let now = self.context.clock.now();
        self.step(now, input);
        self.carry_out(now);
    }

    /// Follows a change of the keys under PBFT.
    pub(crate) fn on_new_keys(&mut self) {
        let Some(keys) = self.context.group_status.epoch_keys() else { return };
        self.server.on_new_keys(keys.keyring().faulty_max());
        self.signed_replies.on_new_keys(&keys);
    }

    fn on_requests(&mut self, now: Time, from: &Origin, requests: Vec<Attempted>) {
        for request in requests {
            if let Some(disk) = &self.on_disk {
                disk.prefetch_for_request(&request.request);
            }
            let input = match (from, &self.context.byzantine) {
                (Origin::ExternalClient(client), Some(_)) => self
                    .signed_replies
                    .on_request(&self.context, &self.server, client, request)
                    .map(Input::SignedRequest),
                _ => Some(Input::Request(from.clone(), request)),
            };
            if let Some(input) = input {
                self.step(now, input);
            }
        }
    }

    /// Lets the server work for one [`Slice`]. Returns the time after that.
    fn work(&mut self, now: Time) -> Time {
        let mut slice = Slice::begin(now, self.server.proposed());
        let before = self.replica().applied();
        self.is_newly_confirmed = false;
        while self.server.has_work() && !slice.is_over() && !self.is_newly_confirmed {
            let began = slice.now;
            // A traced entry is applied alone, within its span.
            let next =
                self.spans.has_contexts().then(|| self.server.next_entry().cloned()).flatten();
            let commands = if next.is_some() { 1 } else { COMMANDS_AT_ONCE };
            let Self { server, context: node, effects, spans, tracker, .. } = self;
            let last = Index(server.replica().applied().0 + commands as u64);
            tracker.record(last, || {
                spans.in_apply(next.as_ref(), || {
                    server.step(Now { time: began, node }, Input::Work { commands }, effects)
                });
                server.replica().applied()
            });
            slice.now = self.context.clock.now();
            self.carry_out(slice.now);
            if self.on_disk.is_some() {
                self.keep_within_budget(slice.now);
            }
            if self.applied > 0 {
                slice.on_applied(mem::take(&mut self.applied));
                let took = slice.now.since(began);
                if let Some(metrics) = &self.context.metrics {
                    metrics.apply.record(took);
                }
                self.limit_replay(took);
            }
        }
        if self.replica().applied() != before {
            self.context.group_status.set_applied(self.replica().applied());
        }
        slice.now
    }

    /// Sends what a handler has produced, each kind as one batch.
    fn flush(&mut self, now: Time, is_light: bool) {
        self.step(now, Input::Flush);
        if !self.effects.is_empty() {
            self.carry_out(now);
        }
        if self.gate.holds_calls() {
            self.release_calls(now);
        }
        if self.context.family.is_some() {
            self.publish_region();
        }
        // A stream that has begun during a light turn gets its news at the next tick.
        let are_watches_due =
            self.context.group_status.feed.has_followers() && (is_light || self.publish(now));
        self.context.group_status.set_calls(self.server.needs_ticks() || are_watches_due);
        // A shorter setting may come into force at any moment, also for the keys that are stored.
        let key_lifetime =
            self.server.rules().key_lifetime().min(self.server.config().key_lifetime);
        self.context.group_status.set_key_lifetime(key_lifetime);
        if mem::replace(&mut self.wake_at, self.server.wake_at()) != self.wake_at {
            self.context.group_status.set_wake_at(self.wake_at);
        }
        if !self.notices.waiting.is_empty() {
            self.send_notices();
        }
        while let Some((to, items)) = self.items.pop_first() {
            self.context.links.send(to, items);
        }
        if !self.idle.is_empty() && self.new_calls.is_empty() && self.server.is_quiet() {
            for idle in self.idle.drain(..) {
                idle.send(()).ok();
            }
        }
    }

    fn publish_region(&mut self) {
        let status = &self.context.group_status;
        status.was_called.store(self.server.was_called(), std::sync::atomic::Ordering::Relaxed);
        let ownership = self.server.replica().ownership();
        if let Some(ownership) = ownership
            && ownership.epoch > self.epoch
        {
            self.epoch = ownership.epoch;
            let owned = ownership.span.clone().map(|span| (span, ownership.epoch));
            *crate::base::sync::lock(&status.owned) = owned;
        }
        let giving = ownership.and_then(|ownership| Some((ownership.last, ownership.giving()?)));
        let id = giving.map(|(id, _)| id);
        // A lent state says nothing of its hand-over.
        if id != self.giving && !self.server.is_lent() {
            self.giving = id;
            *crate::base::sync::lock(&status.giving) =
                giving.map(|(id, given)| (id, given.clone()));
        }
    }

    pub(crate) fn now(&self) -> Time {
        self.context.clock.now()
    }

    /// Passes new events and answers to the streams. Returns whether watched queries are left to run.
    fn publish(&mut self, now: Time) -> bool {
        let ReplicaContext { node, group_status: status, clock, .. } = &self.context;
        if self.server.is_forwarding() || !self.server.has_replica() {
            status.feed.set_without_state(false);
            self.ask_for_notice(now);
            return true;
        }
        if self.server.is_lent() || self.server.is_restoring() {
            return false;
        }
        if self.replica().effects().counter() == 0 && status.membership().is_witness(*node)
            || self.server.is_stopped()
        {
            status.feed.set_without_state(true);
            return false;
        }
        if self.replica().is_unconfirmed() || !status.feed.publish(self.server.replica()) {
            return false;
        }
        let is_due = self.watches.run(
            &status.feed,
            self.server.replica(),
            clock,
            self.context.kind.is_workflow(),
        );
        self.step(now, Input::Watched);
        is_due
    }

    /// Returns the sizes and ages of the tables of effects.
    pub(crate) fn effect_report(&self) -> EffectReport {
        let tables = self.replica().effects();
        let status = &self.context.group_status;
        let [timer_overdue_ms, message_age_ms] = [tables.next_timer(), tables.outbox().first()]
            .map(|first| {
                first.map_or(0, |first| status.voter_time().since(first.time()).as_millis() as u64)
            });
        EffectReport {
            timers: tables.timer_count(),
            timer_overdue_ms,
            log_time_ahead_ms: self.server.log_time_lead(self.now()).as_millis() as u64,
            slowdown_percent: self.server.log_time_slowdown(),
            events: tables.events().len(),
            streams: status.feed.followers(),
            messages: tables.outbox().len(),
            message_age_ms,
            is_outbox_full: self.replica().is_outbox_full(),
            failing_sinks: self.failing_sinks(),
            dead_letters: tables.dead_letters().len(),
            storm: self.storm_report(),
            is_suspended: tables.is_suspended()
                && (status.has_singletons()
                    || !self.context.kind.state.effects.commands.is_empty()),
        }
    }

    pub(crate) fn notify_when_idle(&mut self, idle: oneshot::Sender<()>) {
        self.idle.push(idle);
    }

    /// Transfers the leadership. The answer says whether nothing is left to do.
    pub(crate) fn resign(&mut self, answer: oneshot::Sender<bool>) {
        self.resigning.push(answer);
        self.input(Input::Resign);
    }

    pub(crate) fn on_trace_context(&mut self, message: &[u8]) {
        self.spans.on_context(message);
    }
}

/// Effects.
impl ReplicaHost {
    pub(super) fn carry_out(&mut self, now: Time) {
        let mut effects = mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            match effect {
                Effect::Finish { call, caller, result } => self.finish(now, call, caller, result),
                Effect::Refuse(mut caller, refusal) => {
                    self.gate.finish(now, &mut caller, Ending::Failed);
                    caller.send(Err(refusal_error(&self.context.name, refusal)))
                }
                Effect::Protocol(input) => self.send_to_protocol(now, input),
                Effect::Request(to, request) => self.post(to, Kind::Request, request.encoded()),
                Effect::Respond(Origin::Peer(to), response) => {
                    self.post(to, Kind::Response, response.encoded())
                }
                Effect::Respond(Origin::ExternalClient(client), response) => {
                    client.answer(response)
                }
                Effect::SignReply(reply) => self.signed_replies.on_reply(&self.context, &reply),
                Effect::SendRelease(to) => self.send_release(to),
                Effect::SendDigest(report) => {
                    let bytes = rmp_serde::to_vec_named(&report).expect("it has plain values");
                    self.broadcast(Kind::Digest, &bytes.into());
                    self.snapshots.last_digest = Some(report);
                }
                Effect::ComputeDigest => self.compute_digest(),
                Effect::SkipSnapshot if self.on_disk.is_some() => self.answer_without_checkpoint(),
                Effect::RestoreSnapshot(id) if self.on_disk.is_some() => self.load_rows(id.index),
                Effect::DiscardState if self.on_disk.is_some() => self.discard_rows(),
                Effect::ReadFailed(failure) => self.on_read_failed(&failure),
                Effect::TakeSnapshot(cut) => self.on_snapshot_ordered(*cut),
                Effect::SkipSnapshot => self.skip_snapshot(),
                Effect::RestoreSnapshot(snapshot) => self.restore_snapshot(snapshot),
                Effect::DiscardState | Effect::FetchState => self.report_to_protocol(Report::Lost),
                Effect::Free(replica) => (self.context.workers)(Box::new(move || drop(replica))),
                Effect::MarkDiverged(reason) => self.mark_diverged(&reason),
                Effect::Deliver(delivery) => self.deliver(*delivery),
                Effect::Recover(action) => (self.context.recover)(*action),
                Effect::Note(event) => self.on_event(now, event),
            }
        }
        self.effects = effects;
    }

    #[inline]
    fn finish(
        &mut self,
        now: Time,
        call: CallId,
        mut caller: Caller,
        result: Result<Answered, CallError>,
    ) {
        self.gate.finish(now, &mut caller, ending_of(&result));
        self.spans.on_finish(call, result.as_ref().err());
        let answer = match result {
            Ok(_) => Answer::from_result(result, self.context.group, &self.context.name),
            Err(_) => self.explain_failure(result),
        };
        caller.send(answer);
    }

    /// Adds what this node knows about the cause.
    #[cold]
    pub(super) fn explain_failure(
        &self,
        result: Result<Answered, CallError>,
    ) -> Result<Answer, Error> {
        let ReplicaContext { group, name, peer_table, .. } = &self.context;
        // This node may know no leader although there is one.
        let cause = || {
            peer_table
                .standing()
                .refusal()
                .map(str::to_owned)
                .or_else(|| self.server.stop_reason())
                .or_else(|| {
                    let is_new =
                        self.context.family.as_ref().is_some_and(|family| !family.is_placed())
                            && !self.server.has_replica();
                    is_new.then(|| {
                        "a sharded family begins when all nodes host it; see `doctor`".to_owned()
                    })
                })
        };
        match lacks_leader(&result).then(cause).flatten() {
            Some(cause) => Err(Error::without_leader(name, &cause)),
            None if matches!(result, Err(CallError::Busy { .. }))
                && self.replica().has_backlog_of_runs() =>
            {
                let message = format!(
                    "so many steps wait in {name:?} that it takes no new runs; call again after a \
                     pause, and find the slow step with `outbox list` if it lasts"
                );
                Err(Error::new(Code::Busy, message))
            }
            None if matches!(result, Err(CallError::Busy { .. }))
                && self.replica().is_outbox_full() =>
            {
                let refusal = describe_full_outbox(name);
                let message = format!("{refusal}; see `outbox list`, and fix the recipients");
                Err(Error::new(Code::Busy, message))
            }
            None => Answer::from_result(result, *group, name),
        }
    }

    /// Refuses reads that no role can confirm yet, so that their callers send them again. A caller on
    /// this node never repeats a read that has got no answer.
    fn refuse_reads(&self, tickets: impl Iterator<Item = Ticket>) {
        let error = SubmitError::NotLeader { leader: None };
        let refusals =
            tickets.map(|ticket| ProtocolOutput::Answer { ticket, error: error.clone() }).collect();
        self.me().run(|host| host.input(Input::Protocol(refusals)));
    }

    fn send_to_protocol(&mut self, now: Time, input: ProtocolInput) {
        if self.context.group_status.awaits_roles() {
            if let ProtocolInput::Read(reads) = &input {
                return self.refuse_reads(reads.iter().map(|read| read.ticket));
            }
            if let ProtocolInput::ReadKeys(reads) = &input {
                return self.refuse_reads(reads.iter().map(|(read, _)| read.ticket));
            }
        }
        let ReplicaContext { node, name: group, metrics, protocol, .. } = &mut self.context;
        if let ProtocolInput::Submit(entries) = &input {
            if let Some((metrics, first)) = metrics.as_mut().zip(entries.first()) {
                metrics.timed.get_or_insert((first.ticket, now));
            }
            for entry in entries {
                self.spans.on_propose(entry.ticket, &entry.command);
            }
        } else if let ProtocolInput::Behind(is_behind) = input {
            self.is_behind = is_behind;
            let change = if is_behind { "too many" } else { "few enough" };
            tracing::warn!(%node, %group, "{change} committed entries wait to be applied");
        }
        protocol.pass(input);
    }

    pub(super) fn post(&mut self, to: NodeId, kind: Kind, bytes: Vec<u8>) {
        let item = Item { group: self.context.group, kind, bytes: bytes.into() };
        self.items.entry(to).or_default().push(item);
    }

    /// Sends an item to the other members, ahead of what is collected.
    pub(super) fn broadcast(&self, kind: Kind, bytes: &Bytes) {
        let ReplicaContext { node, group, group_status, links, .. } = &self.context;
        for peer in group_status.membership().members() {
            if peer != *node {
                links.send(peer, vec![Item { group: *group, kind, bytes: bytes.clone() }]);
            }
        }
    }

    /// Reports this replica's release to one peer, or to all.
    pub(crate) fn send_release(&mut self, to: Option<NodeId>) {
        // Reports carry the release of a sharded family. Only members must learn that a replica stops.
        let is_placed = self.context.family.as_ref().is_some_and(|family| family.is_placed());
        if is_placed && !self.server.has_replica() {
            return;
        }
        let members = self.context.group_status.membership();
        for peer in self.context.greeted.peers().filter(|peer| to.is_none_or(|to| to == *peer)) {
            if peer != self.context.node && (!is_placed || members.is_member(peer)) {
                let mut report = self.server.releases().own().encoded();
                report.push(u8::from(self.context.peer_table.is_eventual(self.context.group)));
                self.post(peer, Kind::Release, report);
            }
        }
    }

    /// Holds back new entries for a repair, or admits them again.
    pub(crate) fn hold_for_repair(&mut self, is_held: bool) {
        let from = is_held.then(|| self.now());
        self.server.hold_for_repair(from);
        self.input(Input::Tick);
    }

    /// Lets the replica serve again, because all replicas were found equal at `index`.
    pub(crate) fn end_divergence(&mut self, index: Index) -> Result<(), String> {
        if !self.server.end_divergence(index, &mut self.effects) {
            return Err("it differs again; correct the commands first".to_owned());
        }
        self.carry_out(self.now());
        let Some(data) = &self.context.data else { return Ok(()) };
        group_files::unmark_diverged(data, self.context.storage).map_err(|error| error.to_string())
    }

    fn mark_diverged(&self, reason: &str) {
        if let Some(data) = &self.context.data
            && let Err(error) = group_files::mark_diverged(data, self.context.storage, reason)
        {
            tracing::error!(%error, "after a restart, the diverged replica would serve again");
        }
    }
}

/// Returns the reason, if an earlier process has found that the state has diverged.
fn read_divergence(context: &ReplicaContext) -> Option<String> {
    let reason = divergence_marker(context.data.as_ref()?, context.storage).read_text().ok()?;
    context.group_status.set_comparison(Index::ZERO, Verdict::Diverged(Vec::new()));
    Some(reason)
}

fn refusal_error(name: &str, refusal: Refusal) -> Error {
    match refusal {
        Refusal::Busy(error) => Error::of_call(&error, name),
        Refusal::Internal(reason) => Error::new(Code::Forbidden, reason),
        Refusal::NotDeletable => {
            let message = format!(
                "callers cannot delete a state of {name:?}; mark its type `#[replica(delete)]`"
            );
            Error::new(Code::WrongProtocol, message)
        }
        Refusal::LongKey(reason) => Error::new(Code::TooLarge, reason),
        Refusal::UnknownCommand(reason) => Error::new(Code::NotYet, format!("{name:?}: {reason}")),
        Refusal::AllStopped(reason) => {
            let message = format!("no node can apply commands to {name:?} any more: {reason}");
            Error::new(Code::GroupStopped, message)
        }
    }
}
