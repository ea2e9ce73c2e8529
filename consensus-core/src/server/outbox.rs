//! How the leader sends the messages of the outbox.
//!
//! It sorts them into queues: one for each receiving group, and for a sink one for each sending key.
//! A queue has one delivery in flight, so it keeps its order and delays no other queue. A new leader
//! begins again with all messages that are not acknowledged in the log.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use super::{Delivery, Effect, Effects, Event, Now, Receiver};
use crate::{
    base::{sorted::SortedMap, time::Time},
    client::CallId,
    contract::process::GroupId,
    state::{
        effects::{ENTRY_LIMIT, EffectCommand, Item, Kind, Spans},
        keyed::split_key,
        ranges::{Routes, Span},
        replica::{AnyReplica, Mutant},
    },
};

/// The first and the longest pause before a delivery is repeated. It doubles in between.
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(30));

/// The longest pause for a group, which fails mostly while it has no leader.
const GROUP_RETRY_MAX: Duration = Duration::from_secs(2);

/// The time before and between reports of an unknown recipient.
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// The maximum number of deliveries in flight to one recipient.
const IN_FLIGHT_MAX: usize = 64;

/// The maximum number of revisions in an acknowledgement.
const ACKNOWLEDGED_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct Outbox {
    /// The last revision that was taken from the table.
    seen: u64,
    /// The epoch of the group at that time.
    epoch: u64,
    recipients: BTreeMap<(Kind, String), Recipient>,
    /// The id of the last delivery. It outlasts a term, since an answer may do so.
    last_id: u64,
    /// The messages that have arrived, and that the table may still have.
    arrived: Vec<u64>,
    acknowledging: Option<CallId>,
    acknowledge_at: Time,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum QueueId {
    /// A group, and the keys that it is taken to own.
    Group(GroupId, Span),
    Key(Vec<u8>),
}

#[derive(Default)]
struct Recipient {
    /// The messages from the first one on whose group the node does not know.
    unsorted: VecDeque<Item>,
    /// When to report that they wait.
    report_at: Option<Time>,
    /// The routes by which the messages were sorted, and whether they may be outdated.
    routes: SortedMap<GroupId, Option<Arc<Routes>>>,
    has_failed: bool,
    queues: BTreeMap<QueueId, Queue>,
    /// The queues without a delivery in flight, each with the time for the next one.
    waiting: BTreeSet<(Time, QueueId)>,
    /// The id, the queue and the last revision of each delivery.
    in_flight: Vec<(u64, QueueId, u64)>,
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
        if self.epoch != replica.epoch() {
            *self = Self { last_id: self.last_id, epoch: replica.epoch(), ..Self::default() };
        }
        let (table, mut wake_at) = (replica.effects().outbox(), Time::MAX);
        for message in table.after(self.seen) {
            let recipient = self
                .recipients
                .entry((message.kind(), message.name_text().into_owned()))
                .or_default();
            recipient.unsorted.push_back(message.clone());
            self.seen = message.revision();
        }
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
                wake_at = wake_at.min(now.time + RETRY.0);
            }
            while recipient.in_flight.len() < IN_FLIGHT_MAX
                && let Some((at, _)) = recipient.waiting.first()
            {
                if *at > now.time {
                    wake_at = wake_at.min(*at);
                    break;
                }
                self.last_id += 1;
                if let Some(delivery) = recipient.start(self.last_id, from, replica) {
                    out.push(Effect::Deliver(Box::new(delivery)));
                }
            }
        }
        Some(wake_at).filter(|at| *at < Time::MAX)
    }

    /// Notes that the receiver of a delivery has all its messages up to a revision.
    pub(super) fn on_delivered(&mut self, now: Time, id: u64, mut upto: u64, replica: &AnyReplica) {
        for recipient in self.recipients.values_mut() {
            let Some(place) = recipient.in_flight.iter().position(|it| it.0 == id) else {
                continue;
            };
            let (_, queue_id, last) = recipient.in_flight.swap_remove(place);
            let Some(queue) = recipient.queues.get_mut(&queue_id) else { return };
            if upto > last || replica.bugs().has(Mutant::FailedDeliveryAcknowledged) {
                upto = last;
            }
            let longest =
                if matches!(queue_id, QueueId::Group(..)) { GROUP_RETRY_MAX } else { RETRY.1 };
            queue.pause = (queue.pause * 2).clamp(RETRY.0, longest);
            while let Some(message) = queue.messages.pop_front_if(|it| it.revision() <= upto) {
                self.arrived.push(message.revision());
                queue.pause = Duration::ZERO;
            }
            recipient.has_failed |= !queue.pause.is_zero();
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
            self.arrived.retain(|revision| replica.effects().outbox().find(*revision).is_some());
            let first = self.arrived.chunks(ACKNOWLEDGED_MAX).next()?;
            self.acknowledging = propose(match node.is_region() {
                true => EffectCommand::AcknowledgeIn(self.epoch, first.to_vec()),
                false => EffectCommand::Acknowledge(first.to_vec()),
            });
            self.acknowledge_at = now + RETRY.0;
        }
        Some(self.acknowledge_at)
    }

    /// Notes the end of a call of the server, with its reply.
    pub(super) fn on_finished(&mut self, now: Time, call: CallId, reply: Option<u64>) {
        if self.acknowledging.take_if(|it| *it == call).is_some() && reply.is_some() {
            self.acknowledge_at = now;
        }
    }
}

impl Recipient {
    fn sort(&mut self, now: Now<'_>, name: &str, replica: &AnyReplica) {
        // A queue must have all messages for its span, so new routes apply to all messages at once.
        if std::mem::take(&mut self.has_failed)
            && self.routes.iter().any(|(root, it)| *it != now.node.routes(*root))
        {
            let old = std::mem::take(self);
            self.unsorted =
                old.queues.into_values().flat_map(|it| it.messages).chain(old.unsorted).collect();
            self.unsorted.make_contiguous().sort_unstable_by_key(Item::revision);
        }
        while let Some(message) = self.unsorted.pop_front() {
            let key = || split_key(message.value()).map(|(key, _)| String::from_utf8_lossy(key));
            let id = if message.kind() == Kind::SinkMessage {
                QueueId::Key(message.key().to_vec())
            } else if let Some(group) = now.node.find_group(name, key().as_deref()) {
                match self
                    .routes
                    .entry(group)
                    .or_insert_with(|| now.node.routes(group))
                    .as_deref()
                    .zip(split_key(message.value()))
                {
                    Some((Routes { layout, owners }, (key, _))) => QueueId::Group(
                        owners.of_key(*layout, key).group(),
                        owners.span_of(*layout, key),
                    ),
                    None => QueueId::Group(group, Span::default()),
                }
            } else if replica.effects().outbox().find(message.revision()).is_some() {
                return self.unsorted.push_front(message);
            } else {
                continue;
            };
            let queue = self.queues.entry(id).or_insert_with_key(|id| {
                self.waiting.insert((now.time, id.clone()));
                Queue::default()
            });
            queue.messages.push_back(message);
        }
    }

    /// Returns the delivery of the first waiting queue, or removes that queue if it is empty.
    fn start(&mut self, id: u64, from: GroupId, replica: &AnyReplica) -> Option<Delivery> {
        let (_, queue_id) = self.waiting.pop_first()?;
        let queue = self.queues.get(&queue_id)?;
        // After a failure, a message that cannot be read must not hold back those before it.
        let count = if matches!(queue_id, QueueId::Group(..)) && queue.pause.is_zero() {
            usize::MAX
        } else {
            1
        };
        // An operator may have dropped a message.
        let kept = queue
            .messages
            .iter()
            .filter(|it| replica.effects().outbox().find(it.revision()).is_some());
        let messages = ENTRY_LIMIT.take(&mut kept.take(count));
        let Some(last) = messages.last().cloned() else {
            self.queues.remove(&queue_id);
            return None;
        };
        let receiver = match &queue_id {
            QueueId::Group(group, receivers) => {
                let senders =
                    replica.ownership().and_then(|it| it.span.clone()).unwrap_or_default();
                let command = match (Spans {
                    layout: replica.layout(),
                    senders,
                    receivers: receivers.clone(),
                }) {
                    spans if spans.is_all() => EffectCommand::Deliver { from, messages },
                    spans => EffectCommand::DeliverWithin { from, spans, messages },
                };
                Receiver::Group(*group, command.to_request())
            }
            QueueId::Key(_) => Receiver::Sink,
        };
        self.in_flight.push((id, queue_id, last.revision()));
        Some(Delivery { id, last, receiver })
    }
}
