//! Roles of a group that run in several actors on this node: the messages between them, their
//! common sequence of records, and their common status.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Mutex},
    vec::Drain,
};

use consensus_core::{
    Address, Index, Input, NodeId, Process, RecoverError, Status, Token,
    colocated_roles::{ColocatedRoles, Entry, Roles},
    record_mux::{FIRST, RecordMux},
    server::ProtocolOutput,
    snapshot::Order,
};
use tokio::sync::oneshot;

use super::wiring::{Channels, StatusPublisher};
use crate::{
    base::{clock::NodeClock, sync::lock},
    config::placement::Part,
    group::{
        role::{EffectSink, HostedLog, Labels, RoleContext},
        role_slot::{InputSink, RoleSlot},
        threads::{GroupThreads, start_on},
    },
    net::transport::Arena,
    storage::journal::{Durability, Records},
    surroundings::Thread,
};

/// The slots of the parts. A part is a set of roles that share an actor.
pub(crate) struct SplitRoles<R: Roles> {
    node: NodeId,
    parts: &'static [Part],
    slots: Vec<Arc<RoleSlot<ColocatedRoles<R>>>>,
    /// The thread of each part that has one of its own.
    threads: Vec<Option<Thread>>,
}

/// A record of a role, as it is in the journal.
type JournalRecord<R> = (Token, Entry<<R as Process>::Record>);

/// The data from which a part is started.
struct RecoveredPart<R: Roles> {
    process: ColocatedRoles<R>,
    durable: Token,
}

/// Parts that are recovered but not started.
pub(crate) struct RecoveredParts<R: Roles> {
    parts: &'static [Part],
    data: Vec<RecoveredPart<R>>,
    numbering: RecordMux<usize>,
}

impl<R: Roles> RecoveredParts<R> {
    /// Recovers each part from the group's records in the journal.
    ///
    /// # Errors
    /// As [`ColocatedRoles::recover_some`].
    pub(crate) fn recover(
        common: &R::Common,
        parts: &'static [Part],
        clock: &NodeClock,
        records: Vec<JournalRecord<R>>,
    ) -> Result<Self, RecoverError> {
        let oldest = records.first().map(|(number, _)| *number);
        let last = records.last().map(|(number, _)| *number).unwrap_or_default();
        let mut own: Vec<Vec<JournalRecord<R>>> = parts.iter().map(|_| Vec::new()).collect();
        let mut numbers: Vec<_> = parts.iter().map(|_| VecDeque::new()).collect();
        for (number, entry) in records {
            // A record of an unknown role is given to the first part, which refuses it.
            let part = parts.iter().position(|part| part.roles.contains(&entry.seat)).unwrap_or(0);
            // Each part numbers its own records, starting at `FIRST`.
            let token = own[part].last().map_or(FIRST, |(token, _)| token.next());
            own[part].push((token, entry));
            numbers[part].push_back(number);
        }
        let sequence = |(part, numbers)| (part, FIRST, numbers);
        let sequences = numbers.into_iter().enumerate().map(sequence);
        let numbering = RecordMux::recover(sequences, (oldest, last));
        let mut data = Vec::new();
        for (part, own) in parts.iter().zip(own) {
            let durable = own.last().map(|(token, _)| *token).unwrap_or_default();
            let process = ColocatedRoles::recover_some(common, part.roles, clock.now(), own)?;
            data.push(RecoveredPart { process, durable });
        }
        Ok(Self { parts, data, numbering })
    }

    /// Returns the processes.
    pub(crate) fn processes(&self) -> impl Iterator<Item = &ColocatedRoles<R>> {
        self.data.iter().map(|part| &part.process)
    }
}

impl<R: Roles> SplitRoles<R>
where
    ColocatedRoles<R>: HostedLog,
{
    /// Creates the slots for parts that are not started yet.
    pub(crate) fn new(
        node: NodeId,
        parts: &'static [Part],
        threads: &GroupThreads,
    ) -> io::Result<Self> {
        let slots = parts.iter().map(|_| Arc::new(RoleSlot::empty())).collect();
        let threads = parts.iter().map(|part| threads.own_thread_if(part.own_thread));
        Ok(Self { node, parts, slots, threads: threads.collect::<io::Result<_>>()? })
    }

    /// Returns the slot of the first part, which has the proposer.
    pub(crate) fn proposer(&self) -> Arc<RoleSlot<ColocatedRoles<R>>> {
        Arc::clone(&self.slots[0])
    }

    /// Starts the actor of each part, on its own thread if the placement says so.
    pub(crate) fn start(
        self: &Arc<Self>,
        recovered: RecoveredParts<R>,
        channels: Channels,
        records: Records,
        publisher: StatusPublisher,
        clock: &NodeClock,
        labels: &Labels,
    ) {
        let part_records = Arc::new(PartRecords {
            records: records.clone(),
            slots: self.slots.clone(),
            numbering: Mutex::new(recovered.numbering),
        });
        records.register(channels.storage, Arc::clone(&part_records) as _);
        // A part writes to the others at its first tick, and their threads may start later.
        for slot in &self.slots {
            slot.open();
        }
        let statuses = vec![Status::default(); recovered.parts.len()];
        let publisher = Arc::new(Mutex::new((statuses, publisher)));
        for (part, RecoveredPart { process, durable }) in recovered.data.into_iter().enumerate() {
            let sink = PartEffectSink {
                part,
                parts: Arc::clone(self),
                channels: channels.clone(),
                part_records: Arc::clone(&part_records),
                publisher: Arc::clone(&publisher),
                arena: Arena::default(),
            };
            let clock = clock.clone();
            let labels = labels.clone();
            let slot = Arc::clone(&self.slots[part]);
            let start =
                move || RoleContext::start(process, slot, clock, durable, Box::new(sink), labels);
            start_on(self.threads[part].clone(), start);
        }
    }
}

impl<R: Roles> InputSink for SplitRoles<R> {
    type Process = ColocatedRoles<R>;

    /// Delivers each input before the next one, also to different parts. Otherwise a part on
    /// another thread could pass on news of a later input before an earlier one has arrived.
    fn send(&self, inputs: impl IntoIterator<Item = Input<ColocatedRoles<R>>>) {
        for input in inputs {
            let roles = match &input {
                Input::Receive { message, .. } => std::slice::from_ref(&message.seat),
                other => R::concerned(other),
            };
            let is_concerned = |part: &Part| roles.iter().any(|role| part.roles.contains(role));
            let slots = self.parts.iter().zip(&self.slots);
            let mut slots = slots.filter(|(part, _)| is_concerned(part)).map(|(_, slot)| slot);
            let Some(last) = slots.next_back() else { continue };
            for slot in slots {
                slot.send([input.clone()]);
            }
            last.send([input]);
        }
    }

    fn has_inputs(&self) -> bool {
        // The first part has the proposer.
        self.slots.first().is_some_and(|slot| slot.has_inputs())
    }

    fn is_at_rest(&self) -> bool {
        false
    }

    fn request_follower_progress(&self, answer: oneshot::Sender<Vec<(NodeId, Index)>>) {
        // The first part has the proposer, which knows the answer.
        if let Some(slot) = self.slots.first() {
            slot.request_follower_progress(answer);
        }
    }

    fn visit_all(&self, visit: impl Fn(&mut ColocatedRoles<R>) + Copy + Send + 'static) {
        for slot in &self.slots {
            slot.visit(visit);
        }
    }

    fn end_actors(&self) {
        for slot in &self.slots {
            slot.end_actors();
        }
    }
}

/// The records of all parts in one sequence, because the journal has one sequence for each group.
struct PartRecords<R: Roles> {
    records: Records,
    slots: Vec<Arc<RoleSlot<ColocatedRoles<R>>>>,
    /// Locked from when records get their numbers until they are sent, so that they are sent in the
    /// order of their numbers.
    numbering: Mutex<RecordMux<usize>>,
}

impl<R: Roles> Durability for PartRecords<R>
where
    ColocatedRoles<R>: HostedLog,
{
    fn persisted(&self, upto: Token) {
        let mut durable = Vec::new();
        lock(&self.numbering).on_durable(upto, &mut durable);
        for (part, upto) in durable {
            self.slots[part].send([Input::Persisted { upto }]);
        }
    }

    fn storage_full(&self, full: bool) {
        for slot in &self.slots {
            slot.storage_full(full);
        }
    }

    fn make_room(&self) {
        for slot in &self.slots {
            slot.make_room();
        }
    }
}

/// Carries out the effects of a part.
struct PartEffectSink<R: Roles> {
    part: usize,
    parts: Arc<SplitRoles<R>>,
    channels: Channels,
    part_records: Arc<PartRecords<R>>,
    /// The last status of each part, and the publisher of the combined status.
    publisher: Arc<Mutex<(Vec<Status>, StatusPublisher)>>,
    arena: Arena,
}

impl<R: Roles> EffectSink<ColocatedRoles<R>> for PartEffectSink<R>
where
    ColocatedRoles<R>: HostedLog,
{
    fn persist(
        &mut self,
        records: &[(Token, <ColocatedRoles<R> as Process>::Record)],
    ) -> Option<Token> {
        let count = records.len();
        let last = records.last().map(|(token, _)| *token);
        let mut numbering = lock(&self.part_records.numbering);
        let part = self.part;
        let numbered = records.iter();
        let numbered =
            numbered.map(|(token, record)| (numbering.assign(part, *token), record.clone()));
        let numbered: Vec<_> = numbered.collect();
        self.part_records.records.append(self.channels.storage, &numbered)?;
        numbering.settle_last(count);
        last
    }

    fn send(&mut self, messages: Drain<'_, (Address, <ColocatedRoles<R> as Process>::Message)>) {
        let from = self.parts.node;
        let (own, others): (Vec<_>, Vec<_>) = messages.partition(|(to, _)| to.node == from);
        if !own.is_empty() {
            let received = own.into_iter().map(|(_, message)| Input::Receive { from, message });
            self.parts.send(received);
        }
        self.channels.send(&mut self.arena, others);
    }

    fn deliver(&mut self, outputs: Vec<ProtocolOutput>) {
        self.channels.deliver(outputs);
    }

    fn order(&mut self, order: Order) {
        self.channels.order(order);
    }

    fn compact(&mut self, before: Token) {
        let mut numbering = lock(&self.part_records.numbering);
        if let Some(before) = numbering.give_up(self.part, before) {
            self.part_records.records.compact(self.channels.storage, before);
        }
    }

    fn publish(&mut self, status: Status) {
        let mut publisher = lock(&self.publisher);
        let (statuses, publisher) = &mut *publisher;
        if statuses[self.part] == status {
            return;
        }
        statuses[self.part] = status;
        let all = statuses.iter().skip(1).fold(statuses[0].clone(), Status::and);
        publisher.publish(all);
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Wake, Waker};

    use consensus_core::{
        RoleId,
        colocated_roles::Addressed,
        multi_paxos::{ACCEPTOR, LEARNER, Message, PROPOSER, Role},
    };

    use super::*;
    use crate::config::placement::Placement;

    /// Adds a part's role to a list when the part is woken.
    struct RecordingWaker(RoleId, Arc<Mutex<Vec<RoleId>>>);

    impl Wake for RecordingWaker {
        fn wake(self: Arc<Self>) {
            lock(&self.1).push(self.0);
        }
    }

    // Goal: parts get their inputs in the order of sending. The learner needs a command's ticket
    // before the acceptor tells it that the command is chosen, or the caller gets no answer.
    #[test]
    fn inputs_arrive_in_order_across_parts() {
        let from = NodeId::new(1).unwrap();
        let split = SplitRoles::<Role>::new(
            from,
            Placement::Threads.parts(),
            &GroupThreads::new(Arc::new(crate::surroundings::SystemPlatform)),
        )
        .unwrap();
        let woken = Arc::default();
        for (part, slot) in split.parts.iter().zip(&split.slots) {
            slot.open();
            let waker = Waker::from(Arc::new(RecordingWaker(part.roles[0], Arc::clone(&woken))));
            slot.take(&mut Vec::new(), &waker);
        }
        let order = [LEARNER, PROPOSER, ACCEPTOR];
        split.send(order.map(|seat| {
            let message = Addressed { seat, message: Message::Recall { first: Index(1) } };
            Input::Receive { from, message }
        }));
        assert_eq!(*lock(&woken), order);
    }
}
