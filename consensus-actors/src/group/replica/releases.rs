//! The releases that the members run. This replica reports its own release to its peers. As the
//! leader, it raises the group's versions, and transfers leadership if it has stopped applying
//! entries.

use std::{io, sync::Arc, time::Duration};

use actix::{AsyncContext, Context, Handler, Message, WrapFuture};
use bytes::Bytes;
use consensus_core::{
    Membership, NodeId, StateMachine, SubmitError,
    client::{Admin, Ask, Failure, Request},
    codec::{Decode, Encode},
    releases::{Duty, NotAdmitted, Release},
    replica::{Decoded, GroupCommand, Rejection, StopReason, TRANSACTIONS_FROM, Versions},
};
use tokio::sync::oneshot;

use super::{Replica, ReplicaContext, Requester};
use crate::{
    abort::AbortOnPanic,
    archive::Discard,
    error::{Code, Error, Result},
    group::status::ReleaseStatus,
    transport::{Feature, Kind, known_commands},
};

/// The pause before the leader repeats a request that had no effect.
const AGAIN: Duration = Duration::from_secs(1);

/// A peer's report of what its program knows of the group.
pub(crate) struct PeerRelease(pub(crate) NodeId, pub(crate) Release);

/// A peer can be reached again.
pub(crate) struct PeerReachable(pub(crate) NodeId);

impl Message for PeerRelease {
    type Result = ();
}

impl Message for PeerReachable {
    type Result = ();
}

impl<S: StateMachine> Replica<S> {
    fn membership(&self) -> Membership {
        self.context.group_status.membership()
    }

    /// Reports to all peers what this node's program knows of the group, except to peers that do
    /// not know this message.
    pub(crate) fn report_release(&mut self) {
        let here = self.context.node;
        for peer in self.context.features.peers().filter(|peer| *peer != here) {
            self.report_release_to(peer);
        }
        self.publish_release();
    }

    fn report_release_to(&mut self, peer: NodeId) {
        if self.context.features.has(peer, Feature::Releases) == Some(true) {
            let own = self.releases.own().clone();
            self.post(peer, Kind::Release, &own);
        }
    }

    /// Publishes the releases of the members, for operators and for the archive that sends
    /// snapshots.
    fn publish_release(&self) {
        let versions = self.replica.versions();
        let members = self.membership().members();
        let of = |node: NodeId| {
            let release = if node == self.context.node {
                Some(self.releases.own())
            } else {
                self.releases.of(node)
            };
            (node, release.map(Release::versions))
        };
        self.context.group_status.set_release(ReleaseStatus {
            versions,
            program: S::VERSION,
            members: members.map(of).collect(),
            stopped: self.stop_reason(),
            stopped_on: self
                .membership()
                .members()
                .filter(|it| self.releases.of(*it).is_some_and(Release::is_stopped))
                .collect(),
        });
    }

    /// Logs and publishes the group's versions if they have changed.
    pub(crate) fn publish_versions(&mut self) {
        let versions = self.replica.versions();
        if self.shown == versions {
            return;
        }
        let (node, group, version) = (self.context.node, &self.context.name, versions.program);
        if self.shown.program != version {
            tracing::info!(%node, %group, version, "the group uses this program version");
        }
        self.shown = versions;
        if versions.framework > Versions::FIRST.framework {
            self.context.peer_table.require_newer_release();
        }
        self.publish_release();
    }

    /// Returns why this replica has stopped applying entries, if it has.
    pub(crate) fn stop_reason(&self) -> Option<String> {
        let stopped = self.replica.stopped().map(ToString::to_string);
        self.digests.divergence.clone().or(stopped).or_else(|| self.restore_error.clone())
    }

    /// Returns whether this replica has stopped applying entries.
    pub(crate) fn is_stopped(&self) -> bool {
        self.replica.stopped().is_some()
            || self.restore_error.is_some()
            || self.digests.divergence.is_some()
    }

    /// Logs and reports that this replica has stopped applying entries, or continues, if that has
    /// changed.
    pub(crate) fn report_stopped(&mut self) {
        let stopped = self.stop_reason();
        if !self.releases.set_stopped(stopped.is_some()) {
            return;
        }
        let (node, group) = (self.context.node, &self.context.name);
        match stopped {
            Some(reason) => tracing::error!(
                %node, %group, %reason,
                "this node has stopped applying commands to the group; other groups and nodes \
                 continue"
            ),
            None => tracing::info!(%node, %group, "this node applies the group's commands again"),
        }
        self.review_at = Some(self.context.clock.now());
        self.report_release();
    }

    /// Refuses a call with a command that the group cannot apply, before it is sent.
    ///
    /// The check is made here because a leader of the first release does not check commands.
    pub(crate) fn check_call(&self, ask: &Ask) -> Result {
        let keys = self.replica.check_state_keys(crate::client::encoding::operation(ask));
        keys.map_err(|reason| Error::new(Code::TooLarge, reason))?;
        let (Ask::Command(command) | Ask::Keyed { command, .. }) = ask else {
            return Ok(());
        };
        let name = &self.context.name;
        if GroupCommand::is_encoded_in(command) {
            let is_early = !self.replica.knows_transactions()
                && matches!(
                    GroupCommand::decode_all(command.clone()),
                    Ok(GroupCommand::Transaction(_))
                );
            let older = || self.releases.find_older(TRANSACTIONS_FROM, self.membership().members());
            let Some(node) = is_early.then(older).flatten() else { return Ok(()) };
            let message = format!(
                "{name:?} takes part in transactions once all its members run a release that knows \
                 them; {node} does not"
            );
            return Err(Error::new(Code::NotYet, message));
        }
        let too_early = |reason: String| Error::new(Code::NotYet, format!("{name:?}: {reason}"));
        let accepted = self.releases.accept(&self.replica, || self.membership(), command);
        accepted.map_err(too_early)?;
        if self.is_stopped() {
            let voters = self.membership();
            let voters = voters.voters().voters();
            if self.releases.are_all_stopped(self.context.node, voters)
                && let Some(reason) = self.stop_reason()
            {
                let message = format!("no node can apply commands to {name:?} any more: {reason}");
                return Err(Error::new(Code::GroupStopped, message));
            }
        }
        Ok(())
    }

    /// Checks whether an entry can be added to the log. All replicas must be able to read it, and
    /// there must be room for its idempotency key. Returns the user's commands.
    pub(crate) fn check_entry(&self, entry: &Bytes) -> Result<Decoded<S::Command>, Failure> {
        if !self.replica.knows_transactions() && is_transaction(entry) {
            // The group is raised soon, unless some member runs an earlier release.
            return Err(Failure::Refused(SubmitError::NotLeader { leader: None }));
        }
        let limit = self.context.keys_max;
        if self.replica.lacks_room_for_key(entry, limit) {
            return Err(Failure::Refused(SubmitError::TooManyKeys { limit }));
        }
        let here = self.context.node;
        let admitted =
            self.releases.admit_decoded(&self.replica, (here, || self.membership()), entry);
        let read = admitted.map_err(|refused| match refused {
            NotAdmitted::Stopped => Failure::Refused(SubmitError::NotLeader { leader: None }),
            NotAdmitted::Unreadable(reason) => {
                let group = &self.context.name;
                tracing::warn!(
                    node = %here, %group, %reason,
                    "refused a command that replicas could not apply"
                );
                Failure::Rejected(Rejection::Malformed)
            }
        })?;
        if matches!(read, Decoded::Nothing)
            && let Some(GroupCommand::Advance { to }) = GroupCommand::in_entry(entry)
            && !self.may_advance(to)
        {
            return Err(Failure::Rejected(Rejection::Malformed));
        }
        Ok(read)
    }

    /// Does what releases require of the leader, if something has changed or an earlier action had
    /// no effect.
    pub(crate) fn review_releases(&mut self) {
        let Some(due) = self.review_at else { return };
        let now = self.context.clock.now();
        if now < due {
            return;
        }
        self.review_at = None;
        let here = self.context.node;
        if self.client.leader() != Some(here) {
            let reason = self.replica.stopped().map(|stopped| &stopped.reason);
            if matches!(reason, Some(StopReason::PassedOver { .. })) {
                self.context.snapshot_services.archive.do_send(Discard(self.context.group));
            }
            return;
        }
        let (membership, failure_detector) = (self.membership(), &self.context.failure_detector);
        let is_reached = |peer| failure_detector.is_present(peer);
        let duty = self.releases.duty(&self.replica, (here, &membership), is_reached);
        let Some(duty) = duty else { return };
        self.review_at = Some(now + AGAIN);
        match duty {
            Duty::HandOver(to) => {
                let request = Request::Admin(Admin::Transfer { to: Some(to) });
                self.forward_request(Requester::Node(oneshot::channel().0), request);
            }
            Duty::Raise(raise) => {
                let (ask, wall) = (Ask::Command(raise.encoded().into()), self.stamps.latest);
                let (answer, _) = oneshot::channel();
                self.client.call(ask, answer, wall, now + self.context.deadline).ok();
            }
        }
    }

    /// Returns whether a request may be sent to the leader.
    pub(super) fn may_send(&self, leader: NodeId, request: &Request) -> bool {
        match request {
            Request::Propose(entry) => self.releases.may_send(leader, entry),
            Request::Query { .. } | Request::Admin(_) => true,
        }
    }
}

impl<S: StateMachine> Handler<PeerRelease> for Replica<S> {
    type Result = ();

    fn handle(&mut self, PeerRelease(peer, release): PeerRelease, _: &mut Context<Self>) {
        let _guard = AbortOnPanic("replica");
        if self.releases.of(peer) == Some(&release) {
            return;
        }
        self.releases.hear(peer, release);
        // The peer may have started after this node sent its report to all peers.
        self.report_release_to(peer);
        self.publish_release();
        self.review_at = Some(self.context.clock.now());
        self.review_releases();
        self.flush();
    }
}

impl<S: StateMachine> Replica<S> {
    /// Finds out which commands a peer knows if it does not report its release.
    fn probe(&self, peer: NodeId, ctx: &mut Context<Self>) {
        let ReplicaContext { network, peer_table, name, machine, .. } = &self.context;
        let (network, peer_table, machine) = (Arc::clone(network), peer_table.clone(), *machine);
        let (name, replica) = (Arc::clone(name), ctx.address());
        ctx.spawn(
            async move {
                while let Some(address) = peer_table.address(peer) {
                    let names = (&*name, machine);
                    let commands = S::INTERFACE.command_forms(S::optional_arguments).collect();
                    match known_commands(&network, &address, names, commands).await {
                        Ok(known) => {
                            let release = Release::unsaid::<S>(|name| known.contains_key(name));
                            let release = known.iter().fold(release, |release, (name, lacks)| {
                                release.without_arguments(name, lacks)
                            });
                            return replica.do_send(PeerRelease(peer, release));
                        }
                        // The peer will host the group soon.
                        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                            tokio::time::sleep(AGAIN).await;
                        }
                        // The peer is asked again when it can be reached again.
                        Err(_) => return,
                    }
                }
            }
            .into_actor(self),
        );
    }
}

impl<S: StateMachine> Handler<PeerReachable> for Replica<S> {
    type Result = ();

    fn handle(&mut self, PeerReachable(peer): PeerReachable, ctx: &mut Context<Self>) {
        let _guard = AbortOnPanic("replica");
        if self.context.features.has(peer, Feature::Releases) == Some(false) {
            self.probe(peer, ctx);
        }
        self.report_release_to(peer);
        self.review_at = Some(self.context.clock.now());
        self.review_releases();
        self.flush();
    }
}

fn is_transaction(entry: &[u8]) -> bool {
    matches!(GroupCommand::in_entry(entry), Some(GroupCommand::Transaction(_)))
}
