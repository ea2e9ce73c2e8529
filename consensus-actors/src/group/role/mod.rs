//! The actor that runs a role until the role ends.
//!
//! The actor takes all inputs that wait in the [slot](crate::group::role_slot), steps them, and
//! then carries out their effects together. When a role ends with `Become`, its actor releases the
//! effects so far, and puts the rest of its batch back into the slot. It starts the successor with
//! the state and the messages that wait for the disk, and ends.
//!
//! The actors decide nothing. The core's [`advance`] does, for the actors as for the simulator.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{self, Poll},
    vec::Drain,
};

use actix::{Actor, ActorFuture, AsyncContext, Context};
use consensus_core::{
    Address, Effect, Effects, Input, LogProtocol, Status, Time, Token, WallTime,
    codec::{Decode, Encode},
    internal::HasTail,
    pbft::Request,
    role::{Role, Seated, advance},
    server::ProtocolOutput,
    snapshot::Order,
};
use tracing::Span;

use super::output_queue::OutputQueue;
use crate::{
    base::{abort::AbortOnPanic, clock::NodeClock, runtime},
    group::{
        role_slot::{InputSink, RoleSlot, SlotRequest},
        status::{EpochKeys, GroupStatus},
    },
};

/// A process whose roles run as actors.
pub(crate) trait Hosted: Seated<Message: Encode + Decode, Record: Encode + Decode> {
    /// Whether entries without a ticket may wait in the [`OutputQueue`].
    const COLLECTS_ENTRIES: bool = false;

    /// Whether the roles get a tick as soon as they start, before any message of a peer.
    const TICKS_AT_START: bool = false;

    /// Starts the actor of `role`, which takes over `context`.
    fn start(role: Self::Role, context: Box<RoleContext<Self>>, first: bool);

    /// Publishes the parts of the group's status that only this protocol has.
    fn publish_details(_: &Self::State, _: &GroupStatus) {}

    /// Removes the outputs for the replica that only this protocol has.
    fn take_notices(_: &mut Self::State) -> Vec<ProtocolOutput> {
        Vec::new()
    }

    /// Returns the replica's keys, if it has any, and they have changed since the last call.
    fn take_new_keys(_: &mut Self::State) -> Option<EpochKeys> {
        None
    }
}

/// A protocol that replicates groups, with roles that run as actors.
pub(crate) trait HostedLog: LogProtocol<Config: Clone + Send> + Hosted {
    /// Whether its followers learn of the last commit only if the leader announces that.
    const ANNOUNCES_COMMITS: bool = false;

    /// Creates the input for the signed request of a remote client.
    fn signed_request(_: Request) -> Input<Self> {
        Input::Tick
    }

    /// Returns what keeps entries in memory for peers that lag, if the host can change that.
    fn tail(_: &mut Self::State) -> Option<&mut dyn HasTail> {
        None
    }

    /// Creates the input that lets the time in the log pass, if the protocol itself sets that time.
    fn pace(_reached: WallTime, _slowdown_percent: u8) -> Option<Input<Self>> {
        None
    }
}

/// Carries out the effects of a role.
pub(crate) trait EffectSink<P: Seated>: 'static {
    /// Makes records durable, in order. Returns the last token if the node stores no records.
    /// Otherwise the slot is notified later.
    fn persist(&mut self, records: &[(Token, P::Record)]) -> Option<Token>;
    /// Sends messages to peers, in order.
    fn send(&mut self, messages: Drain<'_, (Address, P::Message)>);
    /// Hands outputs to the replica, in order.
    fn deliver(&mut self, outputs: Vec<ProtocolOutput>);
    /// Sends an order to read, store or remove snapshots.
    fn order(&mut self, order: Order);
    /// Releases records that are no longer needed.
    fn compact(&mut self, before: Token);
    /// Publishes the status for operators.
    fn publish(&mut self, status: Status);
    /// Returns the status for [`Hosted::publish_details`].
    fn group_status(&self) -> Option<&GroupStatus> {
        None
    }
    /// Publishes [`Hosted::take_new_keys`].
    fn publish_keys(&mut self, _: EpochKeys) {}
    /// Returns whether the replica is costly to wake, and no stream waits for its entries.
    fn is_replica_lazy(&self) -> bool {
        false
    }
}

/// The context of a role. Each role actor passes it on to the next.
pub(crate) struct RoleContext<P: Hosted> {
    state: P::State,
    slot: Arc<RoleSlot<P>>,
    clock: NodeClock,
    sink: Box<dyn EffectSink<P>>,
    effects: Effects<P>,
    outputs: OutputQueue,
    durable: Token,
    /// Messages that wait until their record is durable, in ascending order of tokens.
    deferred: VecDeque<(Token, Address, P::Message)>,
    labels: Labels,
    /// The buffers in which the effects of a batch are collected.
    records: Vec<(Token, P::Record)>,
    messages: Vec<(Address, P::Message)>,
}

/// The capacity that a buffer of inputs or messages keeps for the next batch.
const BUFFERED_MAX: usize = 16;

/// The maximum number of messages that wait for the disk.
const DEFERRED_MAX: usize = 1 << 16;

/// The fields of a slot's log spans and events.
#[derive(Clone)]
pub(crate) struct Labels {
    pub(crate) node: consensus_core::NodeId,
    pub(crate) group: Arc<str>,
}

impl<P: Hosted> RoleContext<P> {
    /// Starts the actor for the role of a recovered process.
    pub(crate) fn start(
        process: P,
        slot: Arc<RoleSlot<P>>,
        clock: NodeClock,
        durable: Token,
        sink: Box<dyn EffectSink<P>>,
        labels: Labels,
    ) {
        let (state, role) = process.into_parts();
        let effects = Effects::default();
        let deferred = VecDeque::new();
        let context = Box::new(Self {
            state,
            slot,
            clock,
            outputs: OutputQueue::default(),
            sink,
            effects,
            durable,
            deferred,
            labels,
            records: Vec::new(),
            messages: Vec::new(),
        });
        context.slot.open();
        if P::TICKS_AT_START {
            context.slot.send([Input::Tick]);
        }
        P::start(role, context, true);
    }

    /// Creates the log span for the time in which a replica has one role in one term.
    fn span(&self, status: &Status) -> Span {
        let Labels { node, group } = &self.labels;
        let role = status.role;
        let term = status.term;
        tracing::info_span!(parent: None, "replica", %node, %group, role, term)
    }

    /// Publishes the status, and whether ticks are needed.
    fn publish(&mut self, status: Status) {
        if let Some(keys) = P::take_new_keys(&mut self.state) {
            self.sink.publish_keys(keys);
        }
        self.sink.publish(status);
        if let Some(group_status) = self.sink.group_status() {
            P::publish_details(&self.state, group_status);
        }
        self.slot.set_at_rest(P::is_idle(&self.state) && self.outputs.is_empty());
    }

    /// Carries out the effects of a batch, with one message to the journal, one to each peer and
    /// one to the replica. Returns the last token if the node stores no records.
    fn release(&mut self, now: Time) -> Option<Token> {
        let Self { records, messages, outputs, .. } = self;
        let mut orders = Vec::new();
        for notice in P::take_notices(&mut self.state) {
            outputs.push(notice);
        }
        let mut compact = None;
        let mut has_commit = false;
        let is_lazy = self.sink.is_replica_lazy();
        while let Some((token, ..)) = self.deferred.front()
            && *token <= self.durable
        {
            let (_, to, message) = self.deferred.pop_front().expect("the front was just seen");
            messages.push((to, message));
        }
        for effect in self.effects.drain() {
            match effect {
                Effect::Persist { token, record } => records.push((token, record)),
                Effect::Send { to, message, after } => match after {
                    Some(token) if token > self.durable => {
                        // The disk may be full for hours. Peers request dropped messages again.
                        if self.deferred.len() < DEFERRED_MAX {
                            self.deferred.push_back((token, to, message));
                        }
                    }
                    Some(_) | None => messages.push((to, message)),
                },
                Effect::Apply(decided) => {
                    has_commit = true;
                    outputs.push_entries(now, decided, is_lazy);
                }
                Effect::ReadReady { ticket, at } => {
                    outputs.push(ProtocolOutput::ReadReady { ticket, at });
                }
                Effect::Answer { ticket, error } => {
                    outputs.push(ProtocolOutput::Answer { ticket, error });
                }
                Effect::Done { ticket } => outputs.push(ProtocolOutput::Done { ticket }),
                Effect::Route { leader } => outputs.push(ProtocolOutput::Route { leader }),
                Effect::Compact { before } => compact = Some(before),
                Effect::Snapshot(Order::Take(cut)) => {
                    outputs.push(ProtocolOutput::TakeSnapshot(cut))
                }
                Effect::Snapshot(Order::Decline) => outputs.push(ProtocolOutput::DeclineSnapshot),
                Effect::Snapshot(Order::Restore(snapshot)) => {
                    outputs.push(ProtocolOutput::RestoreSnapshot(snapshot));
                }
                Effect::Snapshot(order) => orders.push(order),
            }
        }
        if !messages.is_empty() {
            self.sink.send(messages.drain(..));
            messages.shrink_to(BUFFERED_MAX);
        }
        // A commit that comes without new entries may be the last one, for which a watch waits.
        let may_collect = is_lazy || !(has_commit && records.is_empty());
        let durable = if records.is_empty() { None } else { self.sink.persist(records) };
        records.clear();
        records.shrink_to(BUFFERED_MAX);
        if let Some(before) = compact {
            self.sink.compact(before);
        }
        // On a node without a journal, another step follows at once. It sends the answers that wait
        // for the records, so that a follower answers before it applies.
        let waits = durable.is_some() || may_collect && outputs.can_wait(now);
        if !(outputs.is_empty() || P::COLLECTS_ENTRIES && waits) {
            self.sink.deliver(outputs.take());
        }
        for order in orders {
            self.sink.order(order);
        }
        durable
    }
}

impl<P: Hosted> Drop for RoleContext<P> {
    fn drop(&mut self) {
        self.slot.abandon();
    }
}

/// The actor of a role.
pub(crate) struct RoleActor<P: Hosted, R: Role<P>> {
    role: R,
    /// `None` once the successor has it.
    context: Option<Box<RoleContext<P>>>,
    span: Span,
    role_and_term: (&'static str, u64),
    /// The buffer for a batch of inputs.
    inputs: Vec<Input<P>>,
}

/// Logs which role begins. The `first` role of a process is logged at the debug level only.
fn log_role(status: &Status, first: bool) {
    match (first, status.role) {
        (false, "leader") => tracing::info!(index = status.last.0, "became the leader"),
        _ => tracing::debug!(index = status.last.0, "role started"),
    }
}

impl<P: Hosted, R: Role<P>> RoleActor<P, R> {
    /// Starts the actor. `first` says whether it is the first actor of its slot.
    pub(crate) fn launch(role: R, mut context: Box<RoleContext<P>>, first: bool) {
        let status = P::status(&context.state, role.name());
        let span = context.span(&status);
        let role_and_term = (status.role, status.term);
        span.in_scope(|| log_role(&status, first));
        context.publish(status);
        let context = Some(context);
        let mut actor = Self { role, context, span, role_and_term, inputs: Vec::new() };
        let handle_inputs = Box::new(move |waker: &task::Waker| actor.handle_inputs(waker));
        runtime::start_actor(AnyRoleActor { handle_inputs });
    }

    /// Handles all that waits in the slot. Returns `Ready` if this actor must end.
    fn handle_inputs(&mut self, waker: &task::Waker) -> Poll<()> {
        let _guard = AbortOnPanic(std::any::type_name::<R>());
        let Some(mut context) = self.context.take() else { return Poll::Ready(()) };
        let taken = context.slot.take(&mut self.inputs, waker);
        for request in taken.requests {
            match request {
                SlotRequest::Progress(answer) => {
                    drop(answer.send(self.role.followers(&context.state)))
                }
                SlotRequest::Visit(visit) => visit(&mut context.state),
            }
        }
        if !self.inputs.is_empty() {
            let entered = self.span.enter();
            if let Some(next) = Self::step_all(&mut self.role, &mut context, &mut self.inputs) {
                P::start(next, context, false);
                return Poll::Ready(());
            }
            drop(entered);
            self.inputs.shrink_to(BUFFERED_MAX);
            self.publish(&mut context);
        }
        self.context = Some(context);
        if taken.is_open { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Steps each input and then releases the effects of the batch. Returns the next role if this
    /// one has ended.
    fn step_all(
        role: &mut R,
        context: &mut RoleContext<P>,
        inputs: &mut Vec<Input<P>>,
    ) -> Option<P::Role> {
        let now = context.clock.now();
        loop {
            let mut rest = inputs.drain(..);
            while let Some(input) = rest.next() {
                if let Input::Persisted { upto } = &input {
                    context.durable = context.durable.max(*upto);
                }
                let RoleContext { state, effects, .. } = context;
                let Some(next) = advance(role, state, now, input, effects) else { continue };
                match R::try_from(next) {
                    Ok(same) => *role = same,
                    Err(next) => {
                        let durable = context.release(now).map(|upto| Input::Persisted { upto });
                        context.slot.put_back(durable.into_iter().chain(rest));
                        return Some(next.into());
                    }
                }
            }
            drop(rest);
            inputs.push(Input::Persisted { upto: context.release(now)? });
        }
    }

    /// Publishes the status. The role may continue in a later term, and an actor with several roles
    /// may report another one.
    fn publish(&mut self, context: &mut RoleContext<P>) {
        let status = P::status(&context.state, self.role.name());
        if (status.role, status.term) != self.role_and_term {
            self.span = context.span(&status);
            if status.role != self.role_and_term.0 {
                self.span.in_scope(|| log_role(&status, false));
            }
            self.role_and_term = (status.role, status.term);
        }
        context.publish(status);
    }
}

/// A [`RoleActor`] as actix runs it. It hides the role's type, so that the code of actix is compiled
/// once for all roles.
struct AnyRoleActor {
    handle_inputs: Box<HandleInputs>,
}

type HandleInputs = dyn FnMut(&task::Waker) -> Poll<()>;

impl Actor for AnyRoleActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.spawn(SlotReader);
    }
}

/// Passes the inputs of the slot to the actor. The actor ends with this future.
struct SlotReader;

impl ActorFuture<AnyRoleActor> for SlotReader {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        actor: &mut AnyRoleActor,
        _: &mut Context<AnyRoleActor>,
        task: &mut task::Context<'_>,
    ) -> Poll<()> {
        (actor.handle_inputs)(task.waker())
    }
}

#[cfg(test)]
mod tests;
