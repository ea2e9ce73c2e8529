//! The transactions of a group, as the replica's actor handles them: requests that wait for locks,
//! and transactions whose coordinator has failed.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use actix::{AsyncContext, Context, Handler, Message, WrapFuture};
use consensus_core::{
    NodeId, StateMachine, Submission, SubmitError, Ticket, Time, WallTime,
    client::{Answered, Failure},
    codec::Encode,
    replica::{Decoded, Envelope, Rejection},
    transaction::{Admission, LockQueue, Recovery, Unfinished, WaitsFor},
};
use tokio::sync::oneshot;

use super::{Replica, ReplicaContext};
use crate::{group::status::TransactionStatus, runtime::guarded, transaction::carry_out};

/// What the actor keeps for the transactions of its group.
pub(super) struct Transactions {
    pub(super) queue: LockQueue,
    /// Queries that wait for locks, each with the time since which it does.
    reads: VecDeque<(Ticket, Time)>,
    recovery: Recovery,
    /// Whether the published status has transactions. It takes another tick to clear it.
    are_published: bool,
}

impl Transactions {
    pub(super) fn new(context: &ReplicaContext) -> Self {
        let recovery = match context.heuristic {
            Some(heuristic) => Recovery::default().with_heuristic(context.group, heuristic),
            None => Recovery::default(),
        };
        Self { queue: LockQueue::default(), reads: VecDeque::new(), recovery, are_published: false }
    }
}

/// The transactions of a group, as far as this node knows.
#[derive(Debug, Default)]
pub(crate) struct TransactionReport {
    /// The transactions that the group has not finished.
    pub(crate) unfinished: Vec<Unfinished>,
    /// The time in the group's log.
    pub(crate) now: WallTime,
}

/// Requests the transactions of the group.
pub(crate) struct ReportTransactions(pub(crate) oneshot::Sender<TransactionReport>);

impl Message for ReportTransactions {
    type Result = ();
}

impl<S: StateMachine> Handler<ReportTransactions> for Replica<S> {
    type Result = ();

    fn handle(&mut self, ReportTransactions(report): ReportTransactions, _: &mut Context<Self>) {
        let transactions = TransactionReport {
            unfinished: self.replica.unfinished().collect(),
            now: self.context.group_status.voter_time(),
        };
        report.send(transactions).ok();
    }
}

impl<S: StateMachine> Replica<S> {
    fn waiting_for_locks(&self) -> usize {
        self.transactions.queue.len() + self.transactions.reads.len()
    }

    /// Reports to operators what transactions do.
    fn publish_transactions(&mut self) {
        let in_doubt = self.replica.unfinished();
        let in_doubt = in_doubt.filter(|it| matches!(it.waits_for, WaitsFor::Decision { .. }));
        let since: Vec<WallTime> = in_doubt.map(|it| it.since).collect();
        self.transactions.are_published = since.len() + self.waiting_for_locks() > 0;
        self.context.group_status.set_transactions(TransactionStatus {
            in_doubt: since.len(),
            oldest: since.into_iter().min(),
            waiting: self.waiting_for_locks(),
        });
    }

    /// Returns whether transactions need ticks.
    pub(super) fn has_transactions(&self) -> bool {
        !self.transactions.queue.is_empty()
            || !self.transactions.reads.is_empty()
            || !self.replica.has_finished_all()
            || self.transactions.are_published
    }

    /// Passes an entry to the protocol. If a transaction has locked what the entry uses, it waits
    /// here, at the leader.
    pub(super) fn submit(&mut self, submission: Submission, read: Decoded<S::Command>) {
        let bytes = submission.command.len();
        let now = self.stamps.read_at;
        let leads = self.client.leader() == Some(self.context.node);
        let admission = match leads {
            true => self.transactions.queue.admit(&self.replica, read.command(), submission, now),
            false => Admission::Propose(submission),
        };
        match admission {
            Admission::Propose(submission) => {
                self.decoded_commands.keep(submission.ticket, read, bytes);
                self.propose(submission);
            }
            Admission::Waits => {}
            Admission::Answered(ticket, answer) => {
                let answered = Answered { reply: answer.encoded().into(), index: None };
                self.answer(now, ticket, Ok(answered));
            }
            Admission::Refused(ticket) => {
                self.answer(now, ticket, Err(Failure::Rejected(Rejection::Locked)));
            }
        }
    }

    fn propose(&mut self, Submission { ticket, command }: Submission) {
        if let Some(metrics) = &mut self.context.metrics {
            metrics.timed.get_or_insert((ticket, self.stamps.read_at));
        }
        self.spans.on_propose(ticket, &command);
        let command = Envelope::stamped(command, self.stamps.latest);
        self.outbox.submissions.push(Submission { ticket, command });
    }

    /// Lets a query wait until a transaction has ended.
    pub(super) fn wait_for_locks(&mut self, ticket: Ticket) {
        self.transactions.reads.push_back((ticket, self.context.clock.now()));
    }

    /// Continues with the requests whose locks are free now.
    pub(super) fn release_waiting(&mut self) {
        if !self.transactions.queue.is_empty() {
            let ready = self.transactions.queue.take_ready(&self.replica);
            ready.into_iter().for_each(|submission| self.propose(submission));
        }
        if !self.transactions.reads.is_empty() {
            let applied = self.replica.applied();
            let reads = std::mem::take(&mut self.transactions.reads);
            let tickets = reads.iter().map(|(ticket, _)| (applied, *ticket));
            let since: Vec<(Ticket, Time)> = reads.iter().copied().collect();
            self.pending_reads.extend(tickets);
            self.answer_ready_reads();
            // Those that still wait keep the time since which they do.
            for (ticket, began) in &mut self.transactions.reads {
                if let Some((_, earlier)) = since.iter().find(|(known, _)| known == ticket) {
                    *began = *earlier;
                }
            }
        }
    }

    /// Refuses the requests that wait for locks, because another node leads.
    pub(super) fn refuse_waiting(&mut self, leader: Option<NodeId>) {
        self.transactions.recovery.clear();
        let now = self.context.clock.now();
        for ticket in self.transactions.queue.clear() {
            let error = SubmitError::NotLeader { leader };
            self.answer(now, ticket, Err(Failure::Refused(error)));
        }
    }

    /// Returns how long a request waits here for a lock. Then its client sends it again, or gives
    /// up.
    fn lock_patience(&self) -> Duration {
        self.context.patience.retry_after / 2
    }

    /// Ends waits that took too long. As the leader, finishes transactions whose coordinator has
    /// failed.
    pub(super) fn tend_transactions(&mut self, ctx: &mut Context<Self>) {
        self.publish_transactions();
        if !self.has_transactions() {
            return;
        }
        let (now, limit) = (self.context.clock.now(), self.lock_patience());
        let mut expired = self.transactions.queue.take_expired(now, limit);
        while let Some((ticket, _)) =
            self.transactions.reads.pop_front_if(|(_, since)| now >= *since + limit)
        {
            expired.push(ticket);
        }
        for ticket in expired {
            self.answer(now, ticket, Err(Failure::Rejected(Rejection::Locked)));
        }
        if self.client.leader() != Some(self.context.node) {
            return;
        }
        for action in self.transactions.recovery.due_actions(now, self.replica.unfinished()) {
            let services = Arc::clone(&self.context.transactions);
            ctx.spawn(guarded(carry_out(services, self.context.group, action)).into_actor(self));
        }
    }
}
