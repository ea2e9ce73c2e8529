//! Follows the views and rounds of the group's log, reports this replica's progress in them, and
//! proposes the next ones.

use std::{collections::BTreeSet, time::Duration};

use super::{
    call::Level,
    host::Effect,
    journal::Progress,
    message::{Body, Report},
    metadata::{Metadata, MetadataCommand},
    replica::Replica,
    view::{Members, View},
};
use crate::{
    base::time::{Time, WallTime},
    contract::membership::voters::NodeId,
    state::dot::{Context, VersionVector, Writer},
};

/// Peers that are up have connected to a node this long after its start.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

/// What this replica knows of a peer.
#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    /// The last pull from it that has ended.
    pulled: Option<Pulled>,
    /// Its last report, the view and the round of it, and when it came.
    pub(super) report: Option<(Report, (u64, u64), Time)>,
}

/// A peer's state at the beginning of a pull.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pulled {
    pub(super) began: Time,
    pub(super) view: u64,
    pub(super) round: u64,
    pub(super) is_counted: bool,
}

/// This process's part in the present view.
#[derive(Clone, Debug, Default)]
pub(super) struct Round {
    /// The number of rounds that it has finished in this view, and the last of them.
    pub(super) finished: u64,
    last_finished: Option<u64>,
    /// The members of the group's log.
    target: Members,
    /// The number of the view that the log had with these members. Peers may have a later one.
    view_of_target: u64,
    has_seed: bool,
    report_at: Time,
    propose_at: Time,
}

/// How far this replica has come with its pulls from the other voters of the present view.
struct PulledVoters {
    /// The number of other voters.
    others: usize,
    /// How many of them this replica has pulled from.
    pulled: usize,
    /// How many of those counted when it pulled.
    counted: usize,
}

/// A report that a replica has made in the present view.
struct Reported<'a> {
    node: NodeId,
    /// The round in which the replica made the report.
    round: u64,
    report: &'a Report,
}

/// Returns when the last finished pull from each peer began. The replica has all that the peer had
/// at that time.
pub fn pull_times(replica: &Replica) -> Vec<(NodeId, Time)> {
    let peers = replica.peers.iter();
    peers.filter_map(|(node, peer)| Some((*node, peer.pulled?.began))).collect()
}

impl Replica {
    pub(super) fn on_metadata(
        &mut self,
        metadata: Metadata,
        target: Members,
        out: &mut Vec<Effect>,
    ) {
        let Metadata { view, rounds, seed } = metadata;
        self.round.target = target;
        self.round.view_of_target = view.as_ref().map_or(0, |view| view.number);
        if let Some(view) = view {
            // An earlier release may have stored the founders for a group that never began with
            // them.
            let stored = &mut self.progress.view;
            if stored.number == 0 && view != *stored && !view.voters.is_empty() {
                stored.voters.clear();
            }
            self.adopt_view(view, out);
        }
        if rounds.number <= self.progress.rounds.number {
            return;
        }
        self.progress.rounds = rounds;
        // The seed is in the journal before the round, so a crash between them repeats this.
        self.round.has_seed = !seed.is_empty();
        self.merge_seed(&seed, out);
        self.persist_progress(out);
        self.hasten_pulls();
    }

    pub(super) fn adopt_view(&mut self, view: View, out: &mut Vec<Effect>) {
        let current = &self.progress.view;
        if view.number <= current.number && !current.voters.is_empty() || view.voters.is_empty() {
            return;
        }
        self.hints.retain(|peer, _| view.has(*peer));
        self.peers.retain(|peer, _| view.has(*peer));
        self.progress.view = view;
        self.view_token = self.persist_progress(out);
        self.round.finished = 0;
        self.searches.clear();
        self.round.last_finished = None;
        self.hasten_pulls();
    }

    /// Returns the last pull from a peer, if it began in the present view.
    fn pulled_from(&self, peer: NodeId) -> Option<Pulled> {
        self.peers.get(&peer)?.pulled.filter(|pull| pull.view == self.progress.view.number)
    }

    fn pulled_voters(&self) -> PulledVoters {
        let voters = self.progress.view.voters.keys().filter(|node| **node != self.config.node);
        let pulls: Vec<Pulled> =
            voters.clone().filter_map(|node| self.pulled_from(*node)).collect();
        PulledVoters {
            others: voters.count(),
            pulled: pulls.len(),
            counted: pulls.iter().filter(|pull| pull.is_counted).count(),
        }
    }

    /// Returns a time since which this replica has pulled from enough peers to make a quorum.
    pub(super) fn complete_until(&self) -> Option<Time> {
        let began = |node: &NodeId| {
            if *node == self.config.node {
                return self.is_counted().then_some(self.now);
            }
            let pull = self.pulled_from(*node)?;
            pull.is_counted.then_some(pull.began)
        };
        let mut times: Vec<Time> = self.progress.view.voters.keys().filter_map(began).collect();
        times.sort_unstable();
        times.into_iter().nth_back(self.progress.view.needed(Level::Quorum) - 1)
    }

    /// Ends the catching up after a start. It does not wait for peers that cannot be reached, but
    /// leaves them time to connect.
    pub(super) fn review_catching_up(&mut self) {
        let Some(since) = self.catching_up_since else { return };
        let is_done = |peer: &NodeId| {
            let is_down = self.suspected.contains(peer) && self.now >= since + RECONNECT_TIME;
            is_down || self.pulled_from(*peer).is_some()
        };
        let view = &self.progress.view;
        let mut peers = view.voters.keys().filter(|node| **node != self.config.node);
        if view.has(self.config.node) && (self.complete_until().is_some() || peers.all(is_done)) {
            self.catching_up_since = None;
        }
    }

    pub(super) fn on_pulled(&mut self, peer: NodeId, source: Pulled, out: &mut Vec<Effect>) {
        self.peers.entry(peer).or_default().pulled = Some(source);
        self.review_pulls(out);
    }

    /// Lets this replica count, and finishes the round, if it has pulled from enough peers.
    fn review_pulls(&mut self, out: &mut Vec<Effect>) {
        self.start_counting_if_copied(out);
        self.finish_round_if_pulled(out);
    }

    /// Lets this voter count once it has pulled from all other voters, or from a majority of them
    /// that counted.
    fn start_counting_if_copied(&mut self, out: &mut Vec<Effect>) {
        let PulledVoters { others, pulled, counted } = self.pulled_voters();
        let is_voter = self.progress.view.voters.contains_key(&self.config.node);
        let has_copied = 2 * counted > others || pulled == others;
        if is_voter && !self.is_counted() && has_copied {
            self.progress.copied_in = self.progress.view.number;
            self.view_token = self.persist_progress(out);
        }
    }

    /// Finishes the round once this replica has pulled from every other replica in it.
    fn finish_round_if_pulled(&mut self, out: &mut Vec<Effect>) {
        let round = self.progress.rounds.number;
        let others = self.others();
        let is_done =
            |peer: &&NodeId| self.pulled_from(**peer).is_some_and(|pull| pull.round == round);
        let done_count = others.iter().filter(is_done).count() + 1;
        let are_all_done = done_count >= self.progress.view.replicas().count();
        if self.round.last_finished == Some(round) || !are_all_done {
            return;
        }
        self.round.finished += 1;
        self.round.last_finished = Some(round);
        let before = std::mem::replace(&mut self.progress.stable, self.progress.rounds.stable());
        let Progress { stable, rounds, .. } = &self.progress;
        self.seen.retain(|writer| {
            let closed_in = rounds.closed.get(writer);
            closed_in.is_none_or(|round| *round > stable.folded)
        });
        let is_new = |closed: &u64| (before.folded + 1..=stable.folded).contains(closed);
        self.sweep.begin(rounds.closed.values().any(is_new));
        self.add_complete(self.progress.stable.clone().into());
        self.persist_progress(out);
        self.round.report_at = self.now;
    }

    fn report(&self) -> Report {
        let PulledVoters { others, counted, .. } = self.pulled_voters();
        let stability = self.stability();
        let seen = Context { vector: self.seen.clone(), folded: 0 };
        Report {
            writer: self.last.writer,
            wall: self.wall,
            version: self.config.machine.version.min(self.config.version_max),
            pulled: self
                .others()
                .into_iter()
                .filter(|peer| self.pulled_from(*peer).is_some())
                .collect(),
            is_synced: self.is_counted() && 2 * (counted + 1) > others + 1,
            has_finished: self.round.last_finished == Some(self.progress.rounds.number),
            wants_round: self.round.has_seed
                || self.is_searching()
                || !self.store.pending.is_empty()
                || !seen.dots().all(|dot| stability.has(dot)),
            seen: seen.vector,
            key_lifetime: Some(self.config.key_lifetime),
        }
    }

    pub(super) fn on_report(&mut self, from: NodeId, sent_in: (u64, u64), report: Report) {
        self.peers.entry(from).or_default().report = Some((report, sent_in, self.now));
    }

    pub(super) fn tick_rounds(&mut self, out: &mut Vec<Effect>) {
        if !self.progress.view.has(self.config.node) {
            return;
        }
        if self.now >= self.round.report_at {
            self.review_pulls(out);
            self.round.report_at = self.now + self.config.sync_every;
            let report = self.report();
            let after = self.journal.latest();
            for peer in self.others() {
                self.send_after(after, peer, Body::Report(report.clone()), out);
            }
        }
        if self.now >= self.round.propose_at && self.is_first_trusted() {
            self.propose(out);
        }
    }

    /// Returns whether this replica has the lowest id among the voters that it trusts, and that are
    /// still members of the group's log.
    pub(super) fn is_first_trusted(&self) -> bool {
        let Members { voters, learners } = &self.round.target;
        let is_member = |node: &&NodeId| voters.contains(node) || learners.contains(node);
        let mut voters = self.progress.view.voters.keys().filter(is_member);
        voters.find(|node| !self.suspected.contains(node)) == Some(&self.config.node)
    }

    /// Proposes the next view or the end of the round, if the reports allow it.
    fn propose(&mut self, out: &mut Vec<Effect>) {
        let Progress { view, rounds, .. } = &self.progress;
        let own_report = self.report();
        let peers = self.peers.iter().filter_map(|(node, peer)| {
            let (report, (sent_in, round), _) = peer.report.as_ref()?;
            (*sent_in == view.number).then_some(Reported { node: *node, round: *round, report })
        });
        let local = Reported { node: self.config.node, round: rounds.number, report: &own_report };
        let reports: Vec<_> = peers.chain([local]).collect();
        let command = self.next_view(&reports).or_else(|| self.end_of_round(&reports));
        // This replica's own progress must be durable, as that in the reports of its peers is.
        if let Some(command) = command
            && self.progress_token <= self.journal.durable
        {
            self.round.propose_at = self.now + self.config.sync_every;
            out.push(Effect::Propose(command));
        }
    }

    /// Returns the next step toward the target members, once the present view has settled.
    fn next_view(&self, reports: &[Reported<'_>]) -> Option<MetadataCommand> {
        let view = &self.progress.view;
        let target = &self.round.target;
        // If the view has come from a peer, this node's log may still have the members before it.
        let is_target_outdated = self.round.view_of_target < view.number;
        if target.voters.is_empty() || is_target_outdated {
            return None;
        }
        let have_all_reported = reports.len() == view.replicas().count();
        let version = match reports.iter().map(|reported| reported.report.version).min() {
            Some(lowest) if have_all_reported => lowest.max(view.version),
            Some(_) | None => view.version,
        };
        let next = view.toward(target, version)?;
        let synced = reports.iter().filter(|reported| reported.report.is_synced).count();
        // If a majority is removed, the voters that stay can only get what they have themselves.
        let staying = || view.voters.keys().filter(|node| target.voters.contains(node));
        let has_pulled = |node: &NodeId| {
            let Some(reported) = reports.iter().find(|reported| reported.node == *node) else {
                return false;
            };
            staying().all(|peer| peer == node || reported.report.pulled.contains(peer))
        };
        let is_settled = 2 * synced > view.voters.len() || staying().all(has_pulled);
        is_settled.then_some(MetadataCommand::SetView(next))
    }

    /// Returns the command that ends the round, if all have finished it and another is wanted.
    fn end_of_round(&self, reports: &[Reported<'_>]) -> Option<MetadataCommand> {
        let view = self.progress.view.number;
        let round = self.progress.rounds.number;
        let finished = reports
            .iter()
            .filter(|reported| reported.report.has_finished && reported.round == round);
        let mut seen = VersionVector::default();
        let mut writers = BTreeSet::<Writer>::new();
        let mut count = 0;
        let mut is_wanted = false;
        for Reported { report, .. } in finished {
            seen.merge(&report.seen);
            writers.insert(report.writer);
            count += 1;
            is_wanted |= report.wants_round;
        }
        // A writer that has ended is still to be closed.
        let stable = self.progress.rounds.stable().vector;
        is_wanted |= stable.iter().any(|(writer, _)| !writers.contains(writer));
        let seen = Context { vector: seen, folded: 0 };
        if !is_wanted || count < self.progress.view.replicas().count() {
            return None;
        }
        Some(MetadataCommand::EndRound { view, round, seen, writers })
    }

    /// Returns the wall time of each replica, as far as this one knows it.
    fn clocks(&self) -> impl Iterator<Item = (NodeId, WallTime)> {
        let peers = self.peers.iter().filter_map(|(node, peer)| {
            let (report, _, received) = peer.report.as_ref()?;
            Some((*node, report.wall + self.now.since(*received)))
        });
        peers.chain([(self.config.node, self.wall)])
    }

    /// Returns the latest time that the clocks of a majority have reached, if so many are known.
    pub(super) fn agreed_time(&self) -> Option<WallTime> {
        let mut times: Vec<WallTime> = self.clocks().map(|(_, time)| time).collect();
        times.sort_unstable();
        times.into_iter().nth_back(self.progress.view.replicas().count() / 2)
    }

    pub(super) fn clocks_ahead(&self) -> Vec<NodeId> {
        let agreed = self.agreed_time().unwrap_or(self.wall);
        let ahead =
            self.clocks().filter(|(_, wall)| wall.since(agreed) > self.config.clock_error_max);
        ahead.map(|(node, _)| node).collect()
    }
}
