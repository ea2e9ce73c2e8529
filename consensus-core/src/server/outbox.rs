//! How the leader sends the messages of the outbox.
//!
//! It sorts them into queues: one for each receiving group, and for a sink one for each sending
//! key. A queue has one delivery in flight, so it keeps its order and delays no other queue. A new
//! leader begins again with all messages that are not acknowledged in the log.
//!
//! A delivery to a sink that replies is in flight until the log has the reply. That entry also
//! removes the message, so no acknowledgement follows.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use super::{
    Delivery, Effect, Effects, Event, Now, Receiver,
    storms::Storms,
    tenants::{Shares, Tenant, Turns},
};
use crate::{
    base::{backoff::Backoff, sorted::SortedMap, time::Time},
    client::CallId,
    contract::process::GroupId,
    state::{
        effects::{ENTRY_LIMIT, EffectCommand, Item, Kind, Spans},
        keyspace::stored_key,
        replica::AnyReplica,
        request::split_key,
        spans::{Routes, Span},
    },
};

/// The pauses before a delivery is repeated.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

/// Those for a group, which fails mostly while it has no leader.
const GROUP_RETRIES: Backoff = Backoff { longest: Duration::from_secs(2), ..RETRIES };

/// The time before and between reports of an unknown recipient.
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// How often the queues that pause are searched for messages that an operator has dropped.
const REVIEW_EVERY: Duration = Duration::from_secs(2);

/// The maximum number of deliveries in flight to the groups of one family.
const IN_FLIGHT_MAX: usize = 64;

/// The maximum number of revisions in an acknowledgement.
const ACKNOWLEDGED_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct Outbox {
    /// The last revision that was taken from the table.
    seen: u64,
    /// The epoch of the group at that time.
    epoch: u64,
    recipients: SortedMap<(Kind, String), Recipient>,
    /// The id of the last delivery. It outlasts a term, since an answer may do so.
    last_id: u64,
    /// The messages that have arrived, and that the table may still have.
    arrived: Vec<u64>,
    acknowledging: Option<CallId>,
    acknowledge_at: Time,
    /// In a workflow: the tickets that have not arrived.
    pub(super) shares: Shares,
    pub(super) storms: Storms,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum QueueId {
    /// A group, and the keys that it is taken to own.
    Group(GroupId, Span),
    /// The key that sends to a sink.
    Key(Vec<u8>),
    /// A single message, by revision and key. The concurrent steps of a workflow's run must not
    /// wait for each other.
    Unordered(u64, Vec<u8>),
}

impl QueueId {
    /// Returns the tenant of a workflow's ticket. All other queues are served in their order.
    fn tenant(&self) -> Option<Tenant> {
        let Self::Unordered(_, key) = self else { return None };
        Some(Tenant::of_key(key))
    }
}

#[derive(Default)]
struct Recipient {
    /// The messages that are in no queue yet. They wait while the first one's group is unknown.
    unsorted: VecDeque<Item>,
    /// When to report that they wait.
    report_at: Option<Time>,
    /// The routes by which the messages were sorted.
    routes: SortedMap<GroupId, Option<Arc<Routes>>>,
    /// Whether a delivery has failed since the last sorting, so that the routes may be outdated.
    has_failed: bool,
    queues: BTreeMap<QueueId, Queue>,
    /// The queues without a delivery in flight, each with the time for the next one.
    waiting: BTreeSet<(Time, QueueId)>,
    review_at: Time,
    /// The queues of tickets whose time has come.
    turns: Turns<QueueId>,
    in_flight: Vec<InFlight>,
    /// Whether the node has the sink, so that `turns` has its limits.
    has_sink: bool,
    /// The table that the name means, if the recipient is in a keyspace.
    table: Option<&'static str>,
}

/// A delivery that has no answer yet.
struct InFlight {
    id: u64,
    queue_id: QueueId,
    last_revision: u64,
}

#[derive(Default)]
struct Queue {
    messages: VecDeque<Item>,
    /// The last pause; zero unless the last delivery has failed.
    pause: Duration,
}

impl Outbox {
    pub(super) fn step_down(&mut self) {
        *self = Self { last_id: self.last_id, ..Self::default() };
    }

    /// Starts the deliveries that are due. Returns when to look again.
    pub(super) fn deliver<C, R>(
        &mut self,
        now: Now<'_>,
        from: GroupId,
        replica: &AnyReplica,
        out: &mut Effects<C, R>,
    ) -> Option<Time> {
        if !replica.is_unconfirmed() {
            self.take_new_messages(replica);
        }
        let mut wake_at = None;
        for ((kind, name), recipient) in &mut self.recipients {
            if *kind == Kind::SinkMessage && replica.effects().is_suspended() {
                continue;
            }
            recipient.sort(now, name, replica);
            if recipient.unsorted.is_empty() {
                recipient.report_at = None;
            } else {
                if recipient.report_at.take_if(|at| *at <= now.time).is_some() {
                    out.push(Effect::Note(Event::UnknownRecipient(name.clone())));
                }
                recipient.report_at.get_or_insert(now.time + REPORT_EVERY);
                wake_at = Some(earliest(wake_at, now.time + RETRIES.first));
            }
            if now.time >= recipient.review_at {
                recipient.end_pauses_of_dropped(now.time, replica);
                recipient.review_at = now.time + REVIEW_EVERY;
            }
            let in_flight_max = recipient.in_flight_max(now, *kind, name);
            while recipient.in_flight.len() < in_flight_max {
                let free_places = in_flight_max - recipient.in_flight.len();
                let Some(queue_id) = recipient.next_due(now.time, free_places) else {
                    if let Some((at, _)) = recipient.waiting.first() {
                        wake_at = Some(earliest(wake_at, recipient.review_at.min(*at)));
                    }
                    if let Some(at) = recipient.turns.next_room_at() {
                        wake_at = Some(earliest(wake_at, at));
                    }
                    break;
                };
                self.last_id += 1;
                match recipient.start(self.last_id, &queue_id, from, replica) {
                    Some(delivery) => out.push(Effect::Deliver(Box::new(delivery))),
                    None => recipient.close(&queue_id, &mut self.shares),
                }
            }
        }
        wake_at
    }

    /// Passes the messages that are new in the replica's table to their recipients.
    fn take_new_messages(&mut self, replica: &AnyReplica) {
        // After a hand-over, the same revisions may be those of other messages.
        if self.epoch != replica.epoch() {
            *self = Self { last_id: self.last_id, epoch: replica.epoch(), ..Self::default() };
        }
        for message in replica.effects().outbox().after(self.seen) {
            let name = message.name_text().into_owned();
            let recipient = self.recipients.entry((message.kind(), name)).or_default();
            recipient.unsorted.push_back(message.clone());
            self.seen = message.revision();
            if is_ticket(replica, message) {
                self.shares.add(Tenant::of_key(message.key()));
            }
        }
    }

    /// Notes that the receiver of a delivery has all its messages up to a revision.
    pub(super) fn on_delivered(&mut self, now: Time, id: u64, upto: u64) {
        for recipient in self.recipients.values_mut() {
            let Some(place) = recipient.in_flight.iter().position(|delivery| delivery.id == id)
            else {
                continue;
            };
            let InFlight { queue_id, last_revision, .. } = recipient.in_flight.swap_remove(place);
            let Some(queue) = recipient.queues.get_mut(&queue_id) else { return };
            let upto = upto.min(last_revision);
            // The pause doubles, unless at least one message has arrived.
            let retries =
                if matches!(queue_id, QueueId::Group(..)) { GROUP_RETRIES } else { RETRIES };
            queue.pause = retries.after(queue.pause);
            while let Some(message) =
                queue.messages.pop_front_if(|message| message.revision() <= upto)
            {
                self.arrived.push(message.revision());
                queue.pause = Duration::ZERO;
            }
            recipient.has_failed |= !queue.pause.is_zero();
            match queue_id.tenant() {
                Some(_) if queue.messages.is_empty() => {
                    return recipient.close(&queue_id, &mut self.shares);
                }
                Some(tenant) => recipient.turns.finish(tenant),
                None => {}
            }
            recipient.waiting.insert((now + queue.pause, queue_id));
        }
    }

    /// Proposes to remove the messages that have arrived. Returns when to look again.
    pub(super) fn acknowledge(
        &mut self,
        Now { time: now, node }: Now<'_>,
        replica: &AnyReplica,
        propose: &mut dyn FnMut(EffectCommand) -> Option<CallId>,
    ) -> Option<Time> {
        if self.acknowledging.is_some() || self.arrived.is_empty() {
            return None;
        }
        if now >= self.acknowledge_at {
            self.arrived.retain(|revision| is_in_outbox(replica, *revision));
            let revisions = self.arrived.chunks(ACKNOWLEDGED_MAX).next()?.to_vec();
            let command = if node.is_region() {
                EffectCommand::AcknowledgeIn(self.epoch, revisions)
            } else {
                EffectCommand::Acknowledge(revisions)
            };
            self.acknowledging = propose(command);
            self.acknowledge_at = now + RETRIES.first;
        }
        Some(self.acknowledge_at)
    }

    /// Notes the end of a call of the server, with its reply.
    pub(super) fn on_finished(&mut self, now: Time, call: CallId, reply: Option<u64>) {
        if self.acknowledging != Some(call) {
            return;
        }
        self.acknowledging = None;
        if reply.is_some() {
            self.acknowledge_at = now;
        }
    }
}

impl Recipient {
    fn in_flight_max(&mut self, now: Now<'_>, kind: Kind, name: &str) -> usize {
        if kind != Kind::SinkMessage {
            return IN_FLIGHT_MAX;
        }
        // The program may add the sink at any moment, and with any limit. Until then, it is 1.
        if !self.has_sink
            && let Some(limits) = now.node.sink_limits(name)
        {
            self.turns.limits = limits;
            self.has_sink = true;
        }
        self.turns.limits.at_once
    }

    /// Moves the unsorted messages into their queues, up to one whose group is unknown.
    fn sort(&mut self, now: Now<'_>, name: &str, replica: &AnyReplica) {
        // A queue must have all messages for its span, so new routes apply to all messages at once.
        let has_failed = std::mem::take(&mut self.has_failed);
        if has_failed && self.routes.iter().any(|(root, routes)| *routes != now.node.routes(*root))
        {
            self.dissolve_queues();
        }
        while let Some(message) = self.unsorted.pop_front() {
            let id = if is_ticket(replica, &message) {
                Some(QueueId::Unordered(message.revision(), message.key().to_vec()))
            } else {
                self.queue_for(now, name, &message)
            };
            let Some(id) = id else {
                if is_in_outbox(replica, message.revision()) {
                    return self.unsorted.push_front(message);
                }
                continue;
            };
            let queue = self.queues.entry(id);
            if let Entry::Vacant(new) = &queue {
                self.waiting.insert((now.time, new.key().clone()));
            }
            queue.or_default().messages.push_back(message);
        }
    }

    /// Lets a queue go on at once if the message for which it pauses has left the outbox.
    fn end_pauses_of_dropped(&mut self, now: Time, replica: &AnyReplica) {
        let is_dropped = |message: &Item| !is_in_outbox(replica, message.revision());
        let queues = &mut self.queues;
        let pauses_in_vain = |(at, queue_id): &(Time, QueueId)| {
            let first = queues.get(queue_id).and_then(|queue| queue.messages.front());
            *at > now && first.is_some_and(is_dropped)
        };
        for (_, queue_id) in Vec::from_iter(self.waiting.extract_if(.., pauses_in_vain)) {
            if let Some(queue) = queues.get_mut(&queue_id) {
                while queue.messages.pop_front_if(|message| is_dropped(message)).is_some() {}
                queue.pause = Duration::ZERO;
            }
            self.waiting.insert((now, queue_id));
        }
    }

    /// Makes all messages unsorted again, and forgets the routes and the deliveries in flight.
    fn dissolve_queues(&mut self) {
        let old = std::mem::take(self);
        let queued = old.queues.into_values().flat_map(|queue| queue.messages);
        self.unsorted = queued.chain(old.unsorted).collect();
        self.unsorted.make_contiguous().sort_unstable_by_key(Item::revision);
    }

    /// Returns the queue of a message, or `None` if the node does not know the receiving group.
    fn queue_for(&mut self, now: Now<'_>, name: &str, message: &Item) -> Option<QueueId> {
        if message.kind() == Kind::SinkMessage {
            return Some(QueueId::Key(message.key().to_vec()));
        }
        let key = split_key(message.value()).map(|(key, _)| String::from_utf8_lossy(key));
        let group = now.node.find_group(name, key.as_deref())?;
        self.table = now.node.table_named(name);
        let key = match self.table {
            Some(table) => key.map(|key| stored_key(table, &key).into()),
            None => key,
        };
        let routes = self.routes.entry(group).or_insert_with(|| now.node.routes(group));
        if let Some(Routes { layout, owners }) = routes.as_deref()
            && let Some(key) = key.as_deref().map(str::as_bytes)
        {
            let region = owners.of_key(*layout, key).group();
            return Some(QueueId::Group(region, owners.span_of(*layout, key)));
        }
        Some(QueueId::Group(group, Span::default()))
    }

    /// Takes the queue whose delivery is next, if any is due.
    fn next_due(&mut self, now: Time, free_places: usize) -> Option<QueueId> {
        while self.waiting.first().is_some_and(|(at, _)| *at <= now) {
            let (_, queue_id) = self.waiting.pop_first()?;
            let Some(tenant) = queue_id.tenant() else { return Some(queue_id) };
            self.turns.push(tenant, queue_id);
        }
        self.turns.start(now, free_places)
    }

    /// Removes a queue that has had its turn, and has nothing left to deliver.
    fn close(&mut self, queue_id: &QueueId, shares: &mut Shares) {
        self.queues.remove(queue_id);
        if let Some(tenant) = queue_id.tenant() {
            self.turns.finish(tenant);
            shares.remove(tenant);
        }
    }

    /// Returns the next delivery of a queue, unless that is empty.
    fn start(
        &mut self,
        id: u64,
        queue_id: &QueueId,
        from: GroupId,
        replica: &AnyReplica,
    ) -> Option<Delivery> {
        let queue = self.queues.get(queue_id)?;
        // After a failure, a message that cannot be read must not hold back those before it.
        let count = if matches!(queue_id, QueueId::Group(..)) && queue.pause.is_zero() {
            usize::MAX
        } else {
            1
        };
        // An operator may have dropped a message.
        let kept =
            queue.messages.iter().filter(|message| is_in_outbox(replica, message.revision()));
        let mut messages = ENTRY_LIMIT.take(&mut kept.take(count));
        let last = messages.last()?.clone();
        if let Some(table) = self.table.filter(|_| last.kind() == Kind::Message) {
            for message in &mut messages {
                let key = stored_key(table, &String::from_utf8_lossy(message.receiver()));
                *message = message.with_receiver(&key);
            }
        }
        let receiver = match queue_id {
            QueueId::Group(group, receivers) => {
                let senders = replica.ownership().and_then(|ownership| ownership.span.clone());
                let spans = Spans {
                    layout: replica.layout(),
                    senders: senders.unwrap_or_default(),
                    receivers: receivers.clone(),
                };
                let command = if spans.is_all() {
                    EffectCommand::Deliver { from, messages }
                } else {
                    EffectCommand::DeliverWithin { from, spans, messages }
                };
                Receiver::Group(*group, command.to_request())
            }
            QueueId::Key(_) | QueueId::Unordered(..) => Receiver::Sink,
        };
        self.in_flight.push(InFlight {
            id,
            queue_id: queue_id.clone(),
            last_revision: last.revision(),
        });
        Some(Delivery { id, last, receiver })
    }
}

fn earliest(known: Option<Time>, time: Time) -> Time {
    known.map_or(time, |known| known.min(time))
}

fn is_ticket(replica: &AnyReplica, message: &Item) -> bool {
    replica.state_type().effects.is_workflow() && message.kind() == Kind::SinkMessage
}

fn is_in_outbox(replica: &AnyReplica, revision: u64) -> bool {
    replica.effects().outbox().find(revision).is_some()
}
