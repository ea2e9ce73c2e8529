//! The connections between a group's actors and the node: the destinations of the roles' effects,
//! and the way in which messages, ticks, the disk and the replica reach the slot.

use std::{
    any::Any,
    sync::{Arc, Mutex},
    time::Duration,
    vec::Drain,
};

use actix::Addr;
use consensus_core::{
    Address, GroupId, Index, Input, LogProtocol, Membership, NodeId, Process, Status, Time, Token,
    WallTime,
    client::{Attempted, Response},
    codec::{Decode, DecodeError, Encode, take_u64},
    internal::Tail,
    msgpack::read_value,
    pbft::KeyHistory,
    releases::Release,
    server::{self, ProtocolInput, ProtocolOutput},
    snapshot::{Order, Report},
    sorted::SortedMap,
};
use tokio::sync::oneshot;

use super::region::{RegionReplica, name_nodes};
use crate::{
    base::{
        clock::{NodeClock, TickReceiver},
        sync::lock,
    },
    group::{
        containment::Notice,
        replica::{Mail, Origin, ProtocolHandle, ReplicaHandle},
        role::{EffectSink, Hosted, HostedLog},
        role_slot::{InputSink, RoleSlot},
        status::{EpochKeys, GroupStatus},
    },
    net::transport::{Arena, GroupReceiver, Item, Kind, Links, PeerAuth, PeerTable, send_all},
    storage::{
        journal::{Durability, Records},
        snapshots::{Archive, Reports, SnapshotJob},
    },
};

impl<C: InputSink<Process: HostedLog>> ProtocolHandle for C {
    fn pass(&self, input: ProtocolInput) {
        self.send([input.into_input(C::Process::signed_request)]);
    }

    fn has_inputs(&self) -> bool {
        InputSink::has_inputs(self)
    }

    fn request_follower_progress(&self, answer: oneshot::Sender<Vec<(NodeId, Index)>>) {
        InputSink::request_follower_progress(self, answer);
    }

    fn set_presence(&self, peer: NodeId, present: bool) {
        self.send([C::Process::presence(peer, present)]);
    }

    fn take_snapshot(&self) {
        self.send([C::Process::take_snapshot()]);
    }

    fn announces_commits(&self) -> bool {
        C::Process::ANNOUNCES_COMMITS
    }

    fn tick_early(&self) {
        self.send([Input::Tick]);
    }

    fn set_tail(&self, tail: Tail) {
        self.visit_all(move |state| {
            if let Some(log) = C::Process::tail(state) {
                log.set_tail(tail);
            }
        });
    }

    fn drop_tail(&self, last: Index) {
        self.visit_all(move |state| {
            if let Some(log) = C::Process::tail(state) {
                log.drop_tail(last);
            }
        });
    }

    fn set_pace(&self, reached: WallTime, slowdown_percent: u8) {
        if let Some(input) = C::Process::pace(reached, slowdown_percent) {
            self.send([input]);
        }
    }

    fn set_keys(&self, history: KeyHistory) {
        self.send([C::Process::keys(history)]);
    }
}

impl<C: InputSink<Process: HostedLog>> Reports for C {
    fn report(&self, report: Report) {
        self.send([Input::Snapshot(report)]);
    }
}

impl<P: HostedLog> Durability for RoleSlot<P> {
    fn persisted(&self, upto: Token) {
        self.send([Input::Persisted { upto }]);
    }

    fn storage_full(&self, full: bool) {
        self.send([P::storage_full(full)]);
    }

    fn make_room(&self) {
        self.send([P::make_room()]);
    }
}

/// The destinations of the effects of a group's roles, except for records.
#[derive(Clone)]
pub(crate) struct Channels {
    pub(crate) group: GroupId,
    /// The id of the records and snapshots.
    pub(crate) storage: GroupId,
    pub(crate) region: Option<Arc<RegionReplica>>,
    pub(crate) archive: Addr<Archive>,
    pub(crate) links: Links,
    pub(crate) replica: ReplicaHandle,
    /// Whether the replica applies entries on another thread than that of the roles.
    pub(crate) has_runner: bool,
}

impl Channels {
    pub(crate) fn send(
        &self,
        arena: &mut Arena,
        messages: impl IntoIterator<Item = (Address, impl Encode + 'static)>,
    ) {
        match &self.region {
            Some(region) => region.send(&self.links, self.group, messages),
            None => send_all(&self.links, arena, self.group, messages),
        }
    }

    pub(crate) fn deliver(&self, mut outputs: Vec<ProtocolOutput>) {
        if self.region.is_some() {
            outputs.iter_mut().for_each(name_nodes);
        }
        self.replica.post(Mail::Outputs(outputs));
    }

    pub(crate) fn order(&self, order: Order) {
        self.archive.do_send(SnapshotJob(self.storage, order));
    }
}

/// Publishes the status of a group.
pub(crate) struct StatusPublisher {
    pub(crate) group: GroupId,
    pub(crate) group_status: Arc<GroupStatus>,
    pub(crate) peer_table: PeerTable,
    pub(crate) auth: Option<Arc<PeerAuth>>,
    /// The membership that the peer table knows.
    pub(crate) membership: Option<Membership>,
    pub(crate) region: Option<Arc<RegionReplica>>,
}

impl StatusPublisher {
    pub(crate) fn publish(&mut self, status: Status) {
        if self.membership.as_ref() != Some(&status.membership) {
            self.peer_table.update_membership(self.group, &status.membership);
            self.membership = Some(status.membership.clone());
        }
        match &self.region {
            Some(region) => {
                region.while_running(|| {
                    if let Some(status) = region.on_status(status) {
                        self.group_status.set_status(status);
                    }
                });
            }
            None => self.group_status.set_status(status),
        }
    }
}

/// Carries out all effects of a group's role.
pub(crate) struct GroupEffectSink {
    pub(crate) channels: Channels,
    pub(crate) records: Records,
    pub(crate) publisher: StatusPublisher,
    pub(crate) arena: Arena,
}

impl<P: Hosted> EffectSink<P> for GroupEffectSink {
    fn persist(&mut self, records: &[(Token, P::Record)]) -> Option<Token> {
        self.records.append(self.channels.storage, records)
    }

    fn send(&mut self, messages: Drain<'_, (Address, P::Message)>) {
        self.channels.send(&mut self.arena, messages);
    }

    fn is_replica_lazy(&self) -> bool {
        self.channels.has_runner && !self.publisher.group_status.feed.has_followers()
    }

    fn deliver(&mut self, outputs: Vec<ProtocolOutput>) {
        self.channels.deliver(outputs);
    }

    fn order(&mut self, order: Order) {
        self.channels.order(order);
    }

    fn compact(&mut self, before: Token) {
        self.records.compact(self.channels.storage, before);
    }

    fn publish(&mut self, status: Status) {
        self.publisher.publish(status);
    }

    fn publish_keys(&mut self, keys: EpochKeys) {
        if let Some(auth) = &self.publisher.auth {
            auth.record_keyring(self.channels.group, keys.keyring());
        }
        self.publisher.group_status.set_epoch_keys(keys);
        self.channels.replica.run(|host| host.on_new_keys());
    }

    fn group_status(&self) -> Option<&GroupStatus> {
        Some(&self.publisher.group_status)
    }
}

/// How often a group repeats the report of its release.
const RELEASE_INTERVAL: Duration = Duration::from_secs(60);

/// Delivers messages from peers and ticks to a group.
pub(crate) struct GroupInput<C> {
    pub(crate) slot: Arc<C>,
    pub(crate) region: Option<Arc<RegionReplica>>,
    pub(crate) clock: NodeClock,
    pub(crate) replica: ReplicaHandle,
    pub(crate) group_status: Arc<GroupStatus>,
    /// How many messages each peer has sent that this group's protocol cannot read.
    pub(crate) unreadable_peers: Mutex<SortedMap<NodeId, u32>>,
    /// When the group began, or last repeated the report of its release.
    pub(crate) release_sent_at: Mutex<Time>,
}

impl<C> GroupInput<C> {
    /// Closes the connection at a peer's first few unreadable messages, and drops later ones. A peer
    /// with another protocol sends them all the time, and other groups need the connection.
    #[cold]
    fn on_unreadable(&self, peer: NodeId) -> Result<(), DecodeError> {
        const CLOSED_MAX: u32 = 4;
        let mut counts = lock(&self.unreadable_peers);
        let count = counts.entry(peer).or_default();
        *count = count.saturating_add(1);
        if *count <= CLOSED_MAX {
            let what = "message of a group; do all nodes use the same `protocol`?";
            return Err(DecodeError::Invalid(what));
        }
        if count.is_power_of_two() {
            tracing::warn!(%peer, count, "unreadable messages of a group are dropped; run `doctor`");
        }
        Ok(())
    }

    /// Reports the release again if that is due. A link with a full queue drops a report although
    /// its connection stays, and a leader that lacks one never switches the group to a new version.
    fn repeat_release(&self) {
        // A node repeats the release of a sharded family in its report on all regions.
        if self.group_status.is_region {
            return;
        }
        let now = self.clock.now();
        let mut sent_at = lock(&self.release_sent_at);
        if now.since(*sent_at) >= RELEASE_INTERVAL {
            *sent_at = now;
            self.replica.run(|host| host.send_release(None));
        }
    }
}

impl<C: InputSink<Process: HostedLog>> GroupReceiver for GroupInput<C> {
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        let mut inputs = Vec::new();
        let mut requests = Vec::new();
        let mut responses = Vec::new();
        for mut item in items {
            match item.kind {
                Kind::Message | Kind::ReplicaMessage => {
                    let sender = match &self.region {
                        Some(region) => region.sender(from, item.kind, &mut item.bytes)?,
                        None => (item.kind == Kind::Message && !self.group_status.is_region)
                            .then_some(from),
                    };
                    let Some(from) = sender else { continue };
                    match <C::Process as Process>::Message::decode_all(item.bytes) {
                        Ok(message) => inputs.push(Input::Receive { from, message }),
                        Err(_) => self.on_unreadable(from)?,
                    }
                }
                // This node would sign the request as its own, or believe the response.
                Kind::Request | Kind::Response if C::Process::BYZANTINE => {}
                Kind::Request => requests.push(Attempted::decode_all(item.bytes)?),
                Kind::Response => responses.push(Response::decode_all(item.bytes)?),
                Kind::Release => {
                    let mut bytes = item.bytes;
                    self.replica.input(server::Input::PeerRelease(
                        from,
                        Release::decode(&mut bytes)?.into(),
                    ));
                }
                Kind::Digest => {
                    let report =
                        read_value(&item.bytes).map_err(|_| DecodeError::Invalid("digest"))?;
                    self.replica.input(server::Input::PeerDigest(from, report));
                }
                Kind::Notice => {
                    let notice: Notice =
                        read_value(&item.bytes).map_err(|_| DecodeError::Invalid("notice"))?;
                    let notice = if C::Process::BYZANTINE { notice.untrusted() } else { notice };
                    self.group_status.notices.hear(from, notice);
                }
                Kind::Trace => self.replica.run(move |host| host.on_trace_context(&item.bytes)),
                Kind::Watch | Kind::Applied => {
                    let index = Index(take_u64(&mut item.bytes)?);
                    self.replica.run(move |host| host.on_change_notice(from, item.kind, index));
                }
                Kind::ClusterInfo | Kind::Report | Kind::Fragment => {
                    return Err(DecodeError::Invalid("item of a peer"));
                }
            }
        }
        if !inputs.is_empty() {
            self.slot.send(inputs);
        }
        if !requests.is_empty() {
            self.replica.post(Mail::Requests(Origin::Peer(from), requests));
        }
        if !responses.is_empty() {
            self.replica.post(Mail::Responses(responses));
        }
        Ok(())
    }

    fn take_decoded(&self, from: NodeId, message: &mut dyn Any) {
        // The decoder checks limits that a lying peer may exceed.
        if !C::Process::BYZANTINE
            && let Some(message) = message.downcast_mut().and_then(Option::take)
        {
            self.slot.send([Input::Receive { from, message }]);
        }
    }

    fn set_presence(&self, peer: NodeId, present: bool) {
        match &self.region {
            Some(region) => region.set_presence(peer, present),
            None => self.slot.set_presence(peer, present),
        }
        if present {
            self.replica.input(server::Input::PeerReachable(peer));
        }
    }
}

impl<C: InputSink<Process: HostedLog>> TickReceiver for GroupInput<C> {
    fn is_idle(&self) -> bool {
        self.group_status.is_region && self.slot.is_at_rest() && self.group_status.is_idle()
    }

    fn tick(&self) {
        if !self.slot.is_at_rest() {
            self.slot.send([C::Process::tick(|| self.clock.wall())]);
        }
        self.group_status.feed.tick(&self.clock);
        self.repeat_release();
        if self.group_status.needs_tick() {
            self.replica.post(Mail::Tick);
        }
    }
}
