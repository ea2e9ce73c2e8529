//! The connections between a group's actors and the node: the destinations of the roles' effects,
//! and the way in which messages, ticks, the disk and the replica reach the slot.

use std::{any::Any, sync::Arc, vec::Drain};

use actix::Addr;
use consensus_core::{
    GroupId, Index, Input, LogProtocol, Membership, NodeId, Process, Read, Status, Submission,
    Ticket, Token,
    client::{Admin, Attempted, Response},
    codec::{Decode, DecodeError},
    encoding::read_value,
    pbft,
    releases::Release,
    snapshot::{Order, Report},
};
use tokio::sync::oneshot;

use crate::{
    archive::{Archive, Reports, SnapshotJob},
    clock::{NodeClock, TickReceiver},
    group::{
        replica::{
            Decisions, Origin, PeerDigest, PeerReachable, PeerRelease, ProtocolHandle, Replica,
            Requests, Responses, Tick, TraceContext,
        },
        role::{Decision, EffectSink, Hosted, HostedLog},
        role_slot::{InputSink, RoleSlot},
        status::GroupStatus,
    },
    journal::{Durability, Records},
    replicated::Replicated,
    transport::{Arena, GroupReceiver, Item, Kind, Links, PeerTable, send_all},
};

impl<C: InputSink<Process: HostedLog>> ProtocolHandle for C {
    fn submit(&self, submissions: Vec<Submission>) {
        self.send([Input::Submit(submissions)]);
    }

    fn has_inputs(&self) -> bool {
        InputSink::has_inputs(self)
    }

    fn submit_signed(&self, request: pbft::Request) {
        self.send([C::Process::signed_request(request)]);
    }

    fn admin(&self, requests: Vec<(Ticket, Admin)>) {
        self.send(requests.into_iter().map(|(ticket, admin)| C::Process::admin(ticket, admin)));
    }

    fn resign(&self, ticket: Ticket) {
        self.send([C::Process::resign(ticket)]);
    }

    fn read(&self, reads: Vec<Read>) {
        self.send([C::Process::read(reads)]);
    }

    fn request_follower_progress(&self, answer: oneshot::Sender<Vec<(NodeId, Index)>>) {
        InputSink::request_follower_progress(self, answer);
    }

    fn behind(&self, behind: bool) {
        self.send([C::Process::behind(behind)]);
    }

    fn take_snapshot(&self) {
        self.send([C::Process::take_snapshot()]);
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
    pub(crate) archive: Addr<Archive>,
    pub(crate) links: Links,
    pub(crate) replica: actix::Recipient<Decisions>,
}

impl Channels {
    pub(crate) fn decide(&self, decisions: Vec<Decision>) {
        self.replica.do_send(Decisions(decisions));
    }

    pub(crate) fn order(&self, order: Order) {
        self.archive.do_send(SnapshotJob(self.group, order));
    }
}

/// Publishes the status of a group.
pub(crate) struct StatusPublisher {
    pub(crate) group: GroupId,
    pub(crate) group_status: Arc<GroupStatus>,
    pub(crate) peer_table: PeerTable,
    /// The membership that the peer table knows.
    pub(crate) membership: Option<Membership>,
}

impl StatusPublisher {
    pub(crate) fn publish(&mut self, status: Status) {
        if self.membership.as_ref() != Some(&status.membership) {
            self.peer_table.update_membership(self.group, &status.membership);
            self.membership = Some(status.membership.clone());
        }
        self.group_status.set_status(status);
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
    fn persist(&mut self, records: &[(Token, P::Record)], awaited: bool) -> Option<Token> {
        self.records.append(self.channels.group, records, awaited)
    }

    fn send(&mut self, messages: Drain<'_, (consensus_core::Address, P::Message)>) {
        send_all(&self.channels.links, &mut self.arena, self.channels.group, messages);
    }

    fn decide(&mut self, decisions: Vec<Decision>) {
        self.channels.decide(decisions);
    }

    fn order(&mut self, order: Order) {
        self.channels.order(order);
    }

    fn compact(&mut self, before: Token) {
        self.records.compact(self.channels.group, before);
    }

    fn publish(&mut self, status: Status) {
        self.publisher.publish(status);
    }
}

/// Delivers messages from peers and ticks to a group.
pub(crate) struct GroupInput<C, S: Replicated> {
    pub(crate) slot: Arc<C>,
    pub(crate) clock: NodeClock,
    pub(crate) replica: Addr<Replica<S>>,
    pub(crate) group_status: Arc<GroupStatus>,
}

impl<C: InputSink<Process: HostedLog>, S: Replicated> GroupReceiver for GroupInput<C, S> {
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        let (mut inputs, mut requests, mut responses) = (Vec::new(), Vec::new(), Vec::new());
        for item in items {
            match item.kind {
                Kind::Message => {
                    let message = <C::Process as Process>::Message::decode_all(item.bytes)?;
                    inputs.push(Input::Receive { from, message });
                }
                // This node would sign the request as its own, or believe the response.
                Kind::Request | Kind::Response if C::Process::BYZANTINE => {}
                Kind::Request => requests.push(Attempted::decode_all(item.bytes)?),
                Kind::Response => responses.push(Response::decode_all(item.bytes)?),
                Kind::Release => {
                    let mut bytes = item.bytes;
                    self.replica.do_send(PeerRelease(from, Release::decode(&mut bytes)?));
                }
                Kind::Digest => {
                    let report =
                        read_value(&item.bytes).map_err(|_| DecodeError::Invalid("digest"))?;
                    self.replica.do_send(PeerDigest(from, report));
                }
                Kind::Trace => self.replica.do_send(TraceContext(item.bytes)),
                Kind::ClusterInfo | Kind::Report | Kind::Fragment => {
                    return Err(DecodeError::Invalid("item of a peer"));
                }
            }
        }
        if !inputs.is_empty() {
            self.slot.send(inputs);
        }
        if !requests.is_empty() {
            self.replica.do_send(Requests(Origin::Peer(from), requests));
        }
        if !responses.is_empty() {
            self.replica.do_send(Responses(responses));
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
        self.slot.send([C::Process::presence(peer, present)]);
        if present {
            self.replica.do_send(PeerReachable(peer));
        }
    }
}

impl<C: InputSink<Process: HostedLog>, S: Replicated> TickReceiver for GroupInput<C, S> {
    fn tick(&self) {
        if !self.slot.is_at_rest() {
            self.slot.send([C::Process::tick(|| self.clock.wall())]);
        }
        if self.group_status.has_calls() {
            self.replica.do_send(Tick);
        }
    }
}
