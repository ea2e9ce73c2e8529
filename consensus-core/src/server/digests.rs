//! Compares the replica's state with those of its peers.
//!
//! Replicas need the same index for that. A busy group uses the first entry of each interval, by
//! the time in the log. An idle group uses its last entry.
//! They also compare at the entry that ends an update of the program. Each has begun at another
//! point of the log to use the new release, with its `upcast` and its nested fields.
//! While results await the leader's receipt, the comparison moves to the entry with that receipt.
//!
//! A replica stops serving if a majority has another state. Without a majority the leader's state
//! counts, because callers have its replies.

use super::{Config, Effect, Effects, Event, Now, Server};
use crate::state::replica::Mutant;
use crate::{
    base::time::WallTime,
    contract::{
        log::Index,
        membership::{Membership, voters::NodeId},
    },
    state::{
        divergence::{Report, Reports, Verdict},
        replica::Versions,
    },
};

pub(super) struct Digests {
    node: NodeId,
    /// In milliseconds; zero if the state takes no part.
    interval: u64,
    reports: Reports,
    /// The number of digests that are being computed.
    computing_count: usize,
    /// The index of the entry that has ended an update of the program.
    update_index: Option<Index>,
    /// The index at which a digest became due that still waits for a receipt.
    postponed_at: Option<Index>,
    /// The applied index when the timer last fired.
    seen: Index,
    /// The last index at which replicas have differed.
    differed_at: Index,
    /// The last index at which an operator has found all replicas equal.
    equal_at: Index,
    /// Why the replica has stopped serving.
    divergence: Option<String>,
    /// Whether it differs only from the leader, and a missing report may still prove it right.
    is_provisional: bool,
}

impl Digests {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            node: config.node,
            interval: config.digest_every.as_millis() as u64,
            reports: Reports::default(),
            computing_count: 0,
            update_index: None,
            postponed_at: None,
            seen: Index::ZERO,
            differed_at: Index::ZERO,
            equal_at: Index::ZERO,
            divergence: config.divergence.clone(),
            is_provisional: false,
        }
    }

    #[inline]
    pub(super) fn divergence(&self) -> Option<&String> {
        self.divergence.as_ref()
    }

    /// Returns whether an entry has moved the log's time into another interval.
    #[inline]
    pub(super) fn is_due(&self, before: WallTime, after: WallTime) -> bool {
        let interval = |time: WallTime| time.0.checked_div(self.interval);
        after != before && before != WallTime::default() && interval(after) != interval(before)
    }

    /// Returns whether nothing was applied since the last call.
    pub(super) fn is_idle(&mut self, applied: Index) -> bool {
        std::mem::replace(&mut self.seen, applied) == applied
    }

    /// Notes that a digest is being computed. Returns false if none is needed, or one is under way.
    pub(super) fn begin(&mut self, index: Index, membership: &Membership) -> bool {
        let has_peers = membership.members().count() > 1 && !membership.is_witness(self.node);
        let is_busy = self.computing_count > 0 && self.update_index != Some(index);
        if self.interval == 0 || !has_peers || is_busy {
            return false;
        }
        self.computing_count += 1;
        true
    }

    pub(super) fn end(&mut self) {
        self.computing_count = self.computing_count.saturating_sub(1);
    }

    pub(super) fn latest(&self) -> Option<&Report> {
        self.reports.latest(self.node)
    }

    /// Forgets all differences before `index`. Returns false if there is a later one.
    pub(super) fn on_found_equal(&mut self, index: Index) -> bool {
        if self.differed_at > index {
            return false;
        }
        self.equal_at = self.equal_at.max(index);
        self.divergence = None;
        self.is_provisional = false;
        self.update_index = None;
        true
    }

    /// Compares this replica with the members that have reported at `index`. Returns the verdict, if
    /// there are enough. `leader` is another node that leads and serves.
    fn compare(
        &mut self,
        index: Index,
        membership: &Membership,
        leader: Option<NodeId>,
    ) -> Option<Verdict> {
        let verdict = self.reports.verdict(self.node, index, membership)?;
        let is_final = self.divergence.is_some() && !self.is_provisional;
        // A digest from before a repair may arrive after it.
        if is_final || index < self.equal_at {
            return None;
        }
        if verdict != Verdict::Agrees {
            self.differed_at = self.differed_at.max(index);
        }
        let differs_from_leader =
            leader.is_some_and(|to| self.reports.differ(self.node, to, index));
        match &verdict {
            Verdict::Agrees if index >= self.differed_at => self.divergence = None,
            Verdict::Diverged(fields) => {
                self.divergence = Some(describe_difference(index, "a majority", fields));
                self.is_provisional = false;
            }
            Verdict::Disputed(fields) if differs_from_leader => {
                self.divergence = Some(describe_difference(index, "the leader", fields));
                self.is_provisional = !self.reports.are_complete(index, membership);
            }
            Verdict::Agrees | Verdict::Disputed(_) => {}
        }
        Some(verdict)
    }
}

fn describe_difference(index: Index, others: &str, fields: &[String]) -> String {
    let place =
        if fields.is_empty() { String::new() } else { format!(" in `{}`", fields.join("`, `")) };
    format!(
        "at index {index} its state differs from that of {others}{place}; `doctor` says how to \
         repair it"
    )
}

impl<C, R> Server<C, R> {
    /// Sends or computes the digest of a group that has been idle since the timer last fired.
    pub(super) fn on_digest_timer(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        // Without a leader, the states of replicas agree only at barriers.
        if !self.replica.is_settled() {
            if self.is_on_duty(now) {
                self.request_barrier();
            }
            return;
        }
        let applied = self.replica.applied();
        if !self.digests.is_idle(applied) {
            return;
        }
        match self.digests.latest() {
            // A peer may have restarted since.
            Some(report) if report.index == applied.0 => {
                out.push(Effect::SendDigest(Box::new(report.clone())))
            }
            Some(_) | None if self.digests.computing_count > 0 => {}
            Some(_) | None => self.compute_digest(now, out),
        }
    }

    /// Notes that the last entry has raised the program's version. Returns whether a digest is due.
    #[cold]
    pub(super) fn on_version_raised(&mut self, before: Versions) -> bool {
        let was_converting = before.program < self.replica.program().form();
        // A new group is raised too, although it has had only one release.
        let is_new_group = before == Versions::FIRST;
        if !was_converting && is_new_group {
            return false;
        }
        self.digests.update_index = Some(self.replica.applied());
        !self.has_bug(Mutant::UpdateNotCompared)
    }

    /// Sends the digest from the end of an update again, unless there is a later one. Nodes restart
    /// at that time and may miss it, and on disk the next one is a day away.
    pub(super) fn repeat_digest_of_update(&self, out: &mut Effects<C, R>) {
        if let Some(report) = self.digests.latest()
            && self.digests.update_index == Some(Index(report.index))
        {
            out.push(Effect::SendDigest(Box::new(report.clone())));
        }
    }

    pub(super) fn on_peer_digest(
        &mut self,
        now: Now<'_>,
        peer: NodeId,
        report: Report,
        out: &mut Effects<C, R>,
    ) {
        // Only a new report is answered, so two replicas never answer each other for ever.
        let known = self.digests.reports.latest(peer);
        if known.is_none_or(|known| known.index < report.index) {
            self.repeat_digest_of_update(out);
        }
        self.compare_digest(now, peer, report, out);
    }

    pub(super) fn compute_digest(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        let applied = self.replica.applied();
        // The receipt will stop the replicas of a build with other results. Before that, they
        // could be a majority against the leader, whose results count.
        if self.replica.is_unconfirmed() {
            self.digests.postponed_at.get_or_insert(applied);
            return;
        }
        if self.has_state()
            && (!self.is_stopped() || (self.digests.is_provisional && self.follows_log()))
            && self.digests.begin(applied, &now.node.membership())
        {
            out.push(Effect::ComputeDigest);
        }
    }

    /// Forgets a digest that was due in the state that a snapshot replaces. No peer computes it later.
    pub(super) fn forget_postponed_digest(&mut self) {
        self.digests.postponed_at = None;
    }

    /// Computes the digest that has waited for the receipt in the last entry, if there is one.
    pub(super) fn compute_postponed_digest(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        let Some(postponed_at) = self.digests.postponed_at.take() else { return };
        let has_update_ended = self.digests.update_index.is_some_and(|end| end >= postponed_at);
        if has_update_ended {
            self.digests.update_index = Some(self.replica.applied());
        }
        self.compute_digest(now, out);
    }

    pub(super) fn on_digest_computed(
        &mut self,
        now: Now<'_>,
        report: Option<Box<Report>>,
        out: &mut Effects<C, R>,
    ) {
        self.digests.end();
        if let Some(report) = report {
            self.compare_digest(now, self.config.node, Report::clone(&report), out);
            out.push(Effect::SendDigest(report));
        }
    }

    /// Takes a member's report, and stops or resumes serving.
    fn compare_digest(
        &mut self,
        now: Now<'_>,
        from: NodeId,
        report: Report,
        out: &mut Effects<C, R>,
    ) {
        let index = Index(report.index);
        self.digests.reports.record(from, report);
        let leader =
            if self.config.is_leaderless { now.node.named_leader() } else { self.leader() };
        let is_serving =
            |peer: &NodeId| self.releases().of(*peer).is_some_and(|peer| !peer.is_stopped());
        // Under PBFT, one replica's word stops nobody.
        let leader = leader.filter(is_serving).filter(|_| self.trusts_peers());
        let Some(verdict) = self.digests.compare(index, &now.node.membership(), leader) else {
            return;
        };
        out.push(Effect::Note(Event::Compared(index, verdict)));
        if let Some(reason) = self.digests.divergence().filter(|_| !self.digests.is_provisional) {
            out.push(Effect::MarkDiverged(reason.clone()));
        }
        self.report_stopped(out);
        self.serve_reads(now, out);
    }
}
