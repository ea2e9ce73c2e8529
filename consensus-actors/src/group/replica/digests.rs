//! Compares the replica's state with those of its peers.
//!
//! Replicas need the same index for that. A busy group uses the first entry of each interval, by
//! the time in the log. An idle group uses its last entry.

use std::{
    fs,
    panic::{AssertUnwindSafe, catch_unwind},
};

use actix::{AsyncContext, Context, Handler, Message};
use consensus_core::{
    Index, NodeId, StateMachine, WallTime,
    divergence::{Report, Reports, StateDigest, Verdict},
};

use super::{Replica, ReplicaContext};
use crate::{
    abort::AbortOnPanic,
    durable_file::{PUBLIC, write_file},
    group::files::divergence_marker,
    transport::{Feature, Kind},
};

/// Returns the schema of a state, and its digest.
pub(crate) type DigestFn<S> = fn(&S) -> Option<(u64, StateDigest)>;

pub(super) struct Digests<S> {
    /// `None` if the state takes no part.
    compute: Option<DigestFn<S>>,
    reports: Reports,
    is_computing: bool,
    /// The applied index at the last [`CheckIdle`].
    seen: Index,
    /// Why the replica has stopped serving.
    pub(super) divergence: Option<String>,
}

impl<S> Digests<S> {
    pub(super) fn new(context: &ReplicaContext, compute: Option<DigestFn<S>>) -> Self {
        let marker = context.data.as_ref().map(|data| divergence_marker(data, context.group));
        let divergence = marker.and_then(|path| fs::read_to_string(path).ok());
        if divergence.is_some() {
            context.group_status.set_comparison(Index::ZERO, Verdict::Diverged(Vec::new()));
        }
        let compute = compute.filter(|_| !context.digest_every.is_zero());
        Self {
            compute,
            reports: Reports::default(),
            is_computing: false,
            seen: Index::ZERO,
            divergence,
        }
    }
}

pub(crate) struct PeerDigest(pub(crate) NodeId, pub(crate) Report);
struct Computed(Option<Report>);
struct CheckIdle;

super::messages::messages!(PeerDigest, Computed, CheckIdle);

impl<S: StateMachine> Replica<S> {
    pub(super) fn start_digest_timer(&self, ctx: &mut Context<Self>) {
        if self.digests.compute.is_none() || !crate::runtime::is_running() {
            return;
        }
        let (replica, interval) = (ctx.address().downgrade(), self.context.digest_every);
        crate::runtime::spawn(async move {
            loop {
                tokio::time::sleep(interval).await;
                let Some(replica) = replica.upgrade() else { return };
                replica.do_send(CheckIdle);
            }
        });
    }

    /// Returns whether the last entry has moved the log's time into another interval.
    pub(super) fn is_digest_due(&self, before: WallTime) -> bool {
        let interval =
            |time: WallTime| time.0.checked_div(self.context.digest_every.as_millis() as u64);
        let now = self.replica.now();
        now != before && before != WallTime::default() && interval(now) != interval(before)
    }

    pub(super) fn compute_digest(&mut self, ctx: &mut Context<Self>) {
        let (Some(compute), membership) =
            (self.digests.compute, self.context.group_status.membership())
        else {
            return;
        };
        if self.digests.is_computing
            || self.is_restoring
            || self.is_lent()
            || self.is_stopped()
            || membership.members().count() < 2
            || membership.is_witness(self.context.node)
        {
            return;
        }
        self.digests.is_computing = true;
        let (Index(index), replica) = (self.replica.applied(), ctx.address());
        let report = move |state: &S| {
            let computed = catch_unwind(AssertUnwindSafe(|| compute(state))).ok().flatten();
            replica.do_send(Computed(computed.map(|(schema, digest)| Report {
                index,
                schema,
                digest,
            })));
        };
        if let Some(standby) = &mut self.standby {
            return standby.with_copy(move |copy| report(copy.machine()));
        }
        if !self.has_room_for_copy() {
            // A leader keeps its role, because all replicas compute their digests at this entry.
            let view = self.lend(ctx);
            let job = Box::new(move || report(view.replica().machine()));
            return (self.context.snapshot_services.workers)(job);
        }
        let state = self.replica.machine().clone();
        (self.context.snapshot_services.workers)(Box::new(move || report(&state)));
    }

    fn send_digest(&self) {
        if let Some(report) = self.digests.reports.latest(self.context.node) {
            let bytes = rmp_serde::to_vec_named(report).expect("it has plain values");
            self.broadcast(Feature::Digests, Kind::Digest, bytes.into());
        }
    }

    fn compare(&mut self, from: NodeId, report: Report) {
        let ReplicaContext { node, name, group_status, .. } = &self.context;
        let index = Index(report.index);
        self.digests.reports.record(from, report);
        let verdict = self.digests.reports.verdict(*node, index, &group_status.membership());
        let Some(verdict) = verdict.filter(|_| self.digests.divergence.is_none()) else { return };
        if !group_status.set_comparison(index, verdict.clone()) {
            return;
        }
        match verdict {
            Verdict::Agrees => {}
            Verdict::Disputed(fields) => {
                tracing::warn!(%node, group = %name, %index, ?fields, "a peer has another state");
            }
            Verdict::Diverged(fields) => self.stop_diverged(index, &fields),
        }
    }

    fn stop_diverged(&mut self, index: Index, fields: &[String]) {
        let place = if fields.is_empty() {
            String::new()
        } else {
            format!(" in `{}`", fields.join("`, `"))
        };
        let reason = format!(
            "at index {index} its state differs from that of a majority{place}; make the commands \
             deterministic, and replace this node"
        );
        if let Some(data) = &self.context.data
            && let Err(error) =
                write_file(&divergence_marker(data, self.context.group), &reason, PUBLIC)
        {
            tracing::error!(%error, "after a restart, the diverged replica would serve again");
        }
        self.digests.divergence = Some(reason);
        self.report_stopped();
        self.refuse_pending_reads();
        self.flush();
    }
}

impl<S: StateMachine> Handler<PeerDigest> for Replica<S> {
    type Result = ();

    fn handle(&mut self, PeerDigest(peer, report): PeerDigest, _: &mut Context<Self>) {
        let _guard = AbortOnPanic("replica");
        self.compare(peer, report);
    }
}

impl<S: StateMachine> Handler<Computed> for Replica<S> {
    type Result = ();

    fn handle(&mut self, Computed(report): Computed, _: &mut Context<Self>) {
        let _guard = AbortOnPanic("replica");
        self.digests.is_computing = false;
        if let Some(report) = report {
            self.compare(self.context.node, report);
            self.send_digest();
        }
    }
}

impl<S: StateMachine> Handler<CheckIdle> for Replica<S> {
    type Result = ();

    fn handle(&mut self, _: CheckIdle, ctx: &mut Context<Self>) {
        let _guard = AbortOnPanic("replica");
        let applied = self.replica.applied();
        if std::mem::replace(&mut self.digests.seen, applied) != applied {
            return;
        }
        match self.digests.reports.latest(self.context.node) {
            // A peer may have restarted since.
            Some(report) if report.index == applied.0 => self.send_digest(),
            Some(_) | None => self.compute_digest(ctx),
        }
    }
}
