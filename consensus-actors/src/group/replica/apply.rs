//! How a replica carries out the protocol's decisions: in order, and for a limited time at once.

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use consensus_core::{
    Decided, NodeId, StateMachine,
    client::{Admin, Answered, Failure, Request},
    pbft::Replies,
    replica::{BatchReplies, Decoded, Rejection, Reply},
};

use super::{
    Replica, ReplicaContext,
    slice::{LEADER_COMMANDS_MIN, Slice},
};
use crate::{abort::AbortOnPanic, group::role::Decision};

impl<S: StateMachine> Replica<S> {
    /// Carries out decisions until none is left or the slice ends. Returns true if some are left.
    fn carry_out_decisions(&mut self, ctx: &mut Context<Self>) -> bool {
        let mut slice = Slice::begin(self.context.clock.now(), self.decoded_commands.count());
        while !self.is_restoring
            && let Some(decision) = self.backlog.pop()
        {
            match decision {
                decision @ (Decision::Apply(_) | Decision::TakeSnapshot(_))
                    if self.is_stopped() =>
                {
                    self.held_decisions.push_back(decision);
                }
                decision @ (Decision::Apply(_)
                | Decision::TakeSnapshot(_)
                | Decision::RestoreSnapshot(_)
                | Decision::Notice(_))
                    if self.is_lent() =>
                {
                    self.held_decisions.push_back(decision)
                }
                Decision::Apply(mut decided) => {
                    let finished = self.apply(&mut decided, &mut slice, ctx);
                    self.context.group_status.set_applied(self.replica.applied());
                    self.answer_ready_reads();
                    if self.replica.stopped().is_some() {
                        self.report_stopped();
                        self.refuse_pending_reads();
                        self.held_decisions.push_back(Decision::Apply(decided));
                        continue;
                    }
                    if !finished {
                        self.backlog.put_back(Decision::Apply(decided));
                        return true;
                    }
                }
                Decision::ReadReady { ticket, at } => {
                    self.pending_reads.insert((at, ticket));
                    self.answer_ready_reads();
                    if self.is_stopped() {
                        self.refuse_pending_reads();
                    }
                }
                Decision::Answer { ticket, error } => {
                    let now = self.context.clock.now();
                    self.answer(now, ticket, Err(Failure::Refused(error)));
                }
                Decision::Done { ticket } => {
                    let reply = Admin::reply(self.client.leader()).into();
                    let now = self.context.clock.now();
                    self.answer(now, ticket, Ok(reply));
                }
                Decision::Route { leader } => self.on_route(leader),
                Decision::TakeSnapshot(cut) => {
                    self.take_snapshot(cut, ctx);
                    slice.now = self.context.clock.now();
                }
                Decision::Notice(notice) => self.on_notice(*notice),
                Decision::DeclineSnapshot => self.decline_snapshot(),
                Decision::RestoreSnapshot(snapshot) => self.restore_snapshot(snapshot, ctx),
            }
        }
        false
    }

    fn on_route(&mut self, leader: Option<NodeId>) {
        self.stamps.expire();
        if let Some(metrics) = &mut self.context.metrics {
            metrics.timed = None;
        }
        self.client.route(leader);
        if leader != Some(self.context.node) {
            self.decoded_commands.clear();
            self.refuse_waiting(leader);
        }
        self.review_at = Some(self.context.clock.now());
        if self.is_lent() {
            self.refer_to_leader();
        }
    }

    /// Applies entries in order. Returns false if the slice ended first, or the replica stopped or
    /// lent its state.
    fn apply(
        &mut self,
        decided: &mut std::vec::IntoIter<Decided>,
        slice: &mut Slice,
        ctx: &mut Context<Self>,
    ) -> bool {
        // The clock is read once for this number of entries.
        const ENTRIES: usize = 64;
        while !decided.as_slice().is_empty() {
            if slice.is_over() || self.is_lent() {
                return false;
            }
            let (began, mut applied, mut succeeded) = (slice.now, 0, 0);
            let mut is_digest_due = false;
            while applied < ENTRIES && !is_digest_due {
                let Some(entry) = decided.as_slice().first() else { break };
                let read = entry.ticket.and_then(|ticket| self.decoded_commands.take(ticket));
                let (read, before) = (read.unwrap_or(Decoded::Nothing), self.replica.now());
                let reply = self.spans.in_apply(entry, || self.replica.apply_decoded(entry, read));
                if self.replica.stopped().is_some() {
                    return false;
                }
                let Some(entry) = decided.next() else { break };
                let batched = self.backlog.on_apply(&entry);
                applied += batched.unwrap_or(1);
                self.feed_standby(&entry, reply.as_ref());
                is_digest_due = self.is_digest_due(before);
                if entry.command.is_none() {
                    // The membership may have changed.
                    self.review_at = Some(began);
                }
                if let Some(reply) = &reply {
                    succeeded += self.report_results(&entry, reply, batched.is_some());
                }
                if let (Some(ticket), Some(Err(Rejection::Locked)), Some(command)) =
                    (entry.ticket, &reply, &entry.command)
                    && !Replies::is_remote(ticket)
                {
                    // It waits until the transaction has ended.
                    self.transactions.queue.on_finished(ticket);
                    self.send_to_protocol(ticket, Request::Propose(command.clone()));
                    continue;
                }
                if let (Some(ticket), Some(reply)) = (entry.ticket, reply) {
                    let index = Some(entry.index);
                    let answered = reply.map(|reply| Answered { reply, index });
                    self.answer(began, ticket, answered.map_err(Failure::Rejected));
                }
            }
            slice.now = self.context.clock.now();
            slice.on_applied(applied);
            if let Some(metrics) = &self.context.metrics {
                metrics.applied.increment(succeeded);
                metrics.apply.record(slice.now.since(began));
            }
            self.release_waiting();
            self.warn_if_slow("commands take", slice.now.since(began), "to be applied");
            if is_digest_due {
                self.compute_digest(ctx);
            }
        }
        true
    }

    /// Logs the commands of an entry that panicked. Returns how many have succeeded, if this node
    /// answers them.
    fn report_results(&self, entry: &Decided, reply: &Reply, is_batch: bool) -> u64 {
        let ReplicaContext { node, name, metrics, .. } = &self.context;
        let log_panic = |rejection| {
            if rejection == Rejection::Panicked {
                tracing::error!(
                    %node,
                    group = %name,
                    index = entry.index.0,
                    "a command panicked; it has the same outcome on every replica"
                );
            }
        };
        let succeeded = match (reply, is_batch) {
            (Ok(replies), true) => {
                // The batch itself has succeeded, so its answer counts no failure.
                let metrics = metrics.as_ref().filter(|_| entry.ticket.is_some());
                let on_rejected = |rejection| {
                    log_panic(rejection);
                    metrics.inspect(|it| it.count_failure(&Failure::Rejected(rejection)));
                };
                BatchReplies::new(replies).filter_map(|it| it.map_err(on_rejected).ok()).count()
            }
            (Ok(_), false) => 1,
            (Err(rejection), _) => {
                log_panic(*rejection);
                0
            }
        };
        if entry.ticket.is_some() { succeeded as u64 } else { 0 }
    }

    /// Shows committed entries to the replica before it applies them, because one of them may be a
    /// command to skip an entry. A replica that has stopped at the skipped entry continues.
    pub(super) fn look_ahead(&mut self, decisions: &[Decision]) {
        let mut has_resumed = false;
        for decision in decisions {
            if let Decision::Apply(decided) = decision {
                for entry in decided.as_slice() {
                    has_resumed |= self.replica.look_ahead(entry);
                }
            }
        }
        if has_resumed {
            self.release_held_decisions();
            self.report_stopped();
        }
    }

    /// Puts the held decisions back at the start of the backlog.
    pub(super) fn release_held_decisions(&mut self) {
        while let Some(decision) = self.held_decisions.pop_back() {
            self.backlog.put_back(decision);
        }
    }

    /// Processes the backlog. A leader with many commands first lets its role send the newest ones,
    /// so that the followers write them meanwhile.
    pub(super) fn process_backlog_after_role(&mut self, ctx: &mut Context<Self>) {
        if self.decoded_commands.count() > LEADER_COMMANDS_MIN && self.context.protocol.has_inputs()
        {
            self.after_yield(Self::process_backlog, ctx);
        } else {
            self.process_backlog(ctx);
        }
    }

    /// Calls `then` once other tasks on this thread have had a turn.
    fn after_yield(&self, then: fn(&mut Self, &mut Context<Self>), ctx: &mut Context<Self>) {
        ctx.spawn(tokio::task::yield_now().into_actor(self).map(move |(), replica, ctx| {
            let _guard = AbortOnPanic("replica");
            then(replica, ctx);
        }));
    }

    /// Carries out the decisions in the backlog, one [`Slice`] at a time.
    pub(super) fn process_backlog(&mut self, ctx: &mut Context<Self>) {
        let has_rest = self.carry_out_decisions(ctx);
        self.report_behind();
        self.publish_versions();
        self.review_releases();
        self.check_caught_up();
        if has_rest {
            self.after_yield(Self::process_backlog_after_role, ctx);
        }
        self.flush();
    }

    /// Reports to the protocol when too much waits to be applied, and when that is over.
    pub(super) fn report_behind(&mut self) {
        // A leader that has stopped needs another entry to continue. So the entries that it keeps
        // must not prevent it from accepting new ones.
        let leads =
            self.client.leader() == Some(self.context.node) && self.context.byzantine.is_none();
        if let Some(is_behind) = self.backlog.behind_change(self.is_stopped() && leads) {
            let (node, group) = (self.context.node, &self.context.name);
            let change = if is_behind { "too many" } else { "few enough" };
            tracing::warn!(%node, %group, "{change} committed entries wait to be applied");
            self.context.protocol.behind(is_behind);
        }
    }
}
