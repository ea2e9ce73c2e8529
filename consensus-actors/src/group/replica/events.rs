//! Turns the events of a group's server into its status, metrics, logs and traces.

use std::collections::BTreeSet;

use consensus_core::{
    Decided, Time,
    client::Failure,
    divergence::Verdict,
    releases::Release,
    replica::{BatchReplies, Rejection, Reply},
    server::Event,
};

use super::{ReplicaContext, ReplicaHost, byzantine::report_evidence};
use crate::{group::status::ReleaseStatus, net::transport::Kind};

impl ReplicaHost {
    #[inline]
    pub(super) fn on_event(&mut self, now: Time, event: Event) {
        let ReplicaContext { node, name: group, group_status: status, metrics, .. } =
            &mut self.context;
        match event {
            Event::Started(_) => {}
            Event::Attempted(call, entry) => {
                if let Some(context) = self.spans.on_request(call, &entry) {
                    self.broadcast(Kind::Trace, &context);
                }
            }
            Event::Applied { entry, reply, batched, has_failure } => {
                self.applied += usize::from(batched.unwrap_or(1));
                self.snapshots.on_applied(&entry, reply.as_ref(), has_failure);
                if self.context.spool.is_on() && !self.server.config().is_leaderless {
                    self.context.spool.add(self.context.group, &entry);
                }
                reply.inspect(|reply| self.report_results(&entry, reply, batched.is_some()));
            }
            Event::Answered { ticket, is_query, failure } => {
                self.spans.on_answer(ticket);
                if let Some(metrics) = metrics {
                    metrics.on_answer(now, ticket, failure.is_none());
                    if is_query && failure.is_none() {
                        metrics.count_query();
                    }
                    if !is_query && let Some(failure) = failure {
                        metrics.count_failure(&failure);
                    }
                }
            }
            Event::Unreadable(reason) => tracing::warn!(
                %node, %group, %reason, "refused a command that replicas could not apply"
            ),
            Event::UnknownRecipient(to) => tracing::warn!(
                %group, ?to,
                "messages wait for a recipient that this node lacks; host it, check whether its \
                 `Target` needs a key, or use `outbox drop`"
            ),
            Event::Ignored(reason) => {
                tracing::warn!(%group, ?reason, "a client's request is ignored")
            }
            Event::Rerouted => {
                status.set_route(self.server.leader().is_some());
                if let Some(metrics) = metrics {
                    metrics.on_rerouted(self.server.leader() == Some(*node));
                }
            }
            Event::ReleasesChanged => self.on_releases_changed(),
            Event::Confirmed => self.is_newly_confirmed = true,
            Event::WriteRefused(field) => self.on_write_refused(field),
            Event::WriteDiscarded(field) => self.on_write_discarded(now, field),
            Event::Stopped(Some(reason)) => tracing::error!(
                %node, %group, %reason,
                "this node has stopped serving the group; other groups and nodes \
                 continue"
            ),
            Event::Stopped(None) => {
                tracing::info!(%node, %group, "this node applies the group's commands again")
            }
            Event::CaughtUp(is_so) => self.on_caught_up(is_so),
            Event::CallFails => self.on_call_fails(),
            Event::VoterTime(time) => status.set_voter_time(now, time),
            Event::TimeAdvanced => {
                tracing::info!(%group, "clocks were corrected: advancing the log time")
            }
            Event::Compared(index, verdict) => {
                if status.set_comparison(index, verdict.clone())
                    && let Verdict::Disputed(fields) = verdict
                {
                    tracing::warn!(%node, %group, %index, ?fields, "a peer has another state");
                }
            }
            Event::Transactions(transactions) => status.set_transactions(transactions),
            Event::Evidence(evidence) => report_evidence(&self.context, &evidence),
            Event::SnapshotDeclined => self.decline_snapshot(),
            Event::Resigned(is_done) => {
                for answer in self.resigning.drain(..) {
                    answer.send(is_done).ok();
                }
            }
        }
    }

    /// Logs the commands of an entry that panicked. Counts the results, if this node answers them.
    fn report_results(&self, entry: &Decided, reply: &Reply, is_batch: bool) {
        let ReplicaContext { node, name: group, metrics, .. } = &self.context;
        let metrics = if entry.ticket.is_some() { metrics.as_ref() } else { None };
        let on_rejected = |rejection| {
            if matches!(rejection, Rejection::Panicked | Rejection::Undone) {
                tracing::error!(
                    %node, %group, index = entry.index.0,
                    "a command panicked; it has the same outcome on every replica"
                );
            }
            // The failure of a whole entry is counted with its answer.
            if reply.is_ok()
                && let Some(metrics) = metrics
            {
                metrics.count_failure(&Failure::Rejected(rejection));
            }
        };
        let succeeded = match reply {
            Ok(replies) if is_batch => {
                let mut succeeded = 0;
                for reply in BatchReplies::new(replies) {
                    match reply {
                        Ok(_) => succeeded += 1,
                        Err(rejection) => on_rejected(rejection),
                    }
                }
                succeeded
            }
            Ok(_) => 1,
            Err(rejection) => return on_rejected(*rejection),
        };
        metrics.inspect(|metrics| metrics.count_commands(succeeded as u64));
    }

    fn on_releases_changed(&mut self) {
        let replica = self.replica();
        if replica.versions().vouches_for_time() {
            let slowdown = self.server.log_time_slowdown();
            self.context.protocol.set_pace(replica.now(), slowdown);
        }
        self.review_promise();
        self.publish_releases();
    }

    /// Publishes the releases of the members, for operators and for the sending of snapshots.
    fn publish_releases(&self) {
        let ReplicaContext { node, name: group, group_status, peer_table, .. } = &self.context;
        let versions = self.server.rules().versions();
        let releases = self.server.releases();
        let membership = group_status.membership();
        let version = versions.program;
        if group_status.versions().program != version
            && self.server.has_replica()
            && !self.server.is_forwarding()
        {
            tracing::info!(%node, %group, version, "the group uses this program version");
        }
        peer_table.require_framework(versions.framework);
        let release_of =
            |member| if member == *node { Some(releases.own()) } else { releases.of(member) };
        // The replica is not told when the members change. So it also publishes the peers that may
        // become members, and `GroupStatus::release` picks the present ones.
        let heard_peers =
            peer_table.peer_ids().into_iter().filter(|peer| releases.of(*peer).is_some());
        let nodes = BTreeSet::from_iter(membership.members().chain(heard_peers).chain([*node]));
        group_status.set_release(ReleaseStatus {
            versions,
            program: self.replica().program().version(),
            members: nodes
                .iter()
                .map(|member| (*member, release_of(*member).map(Release::versions)))
                .collect(),
            stopped: self.server.stop_reason(),
            holds: nodes
                .iter()
                .filter_map(|member| Some((*member, release_of(*member)?.hold()?)))
                .collect(),
            failable: self.server.failable_place(),
            stopped_on: nodes
                .into_iter()
                .filter(|member| releases.of(*member).is_some_and(Release::is_stopped))
                .collect(),
        });
    }
}
