//! The actor that runs a role until the role ends.
//!
//! When a role ends with `Become`, its actor releases the role's effects and starts the successor.
//! It moves the state and the messages that wait for the disk to the successor, and forwards the
//! rest of its batch. Then it puts the successor's address into the
//! [slot](crate::group::role_slot). From then on, it forwards all inputs that still reach it.
//!
//! To keep the order of inputs, the actor also sends a fence to itself at that moment. The
//! successor handles forwarded inputs at once. It holds back inputs from the slot until its
//! predecessor has received the fence, because no forwarded input can follow.
//!
//! The actors decide nothing. The core's [`advance`] does, for the actors as for the simulator.

use std::{collections::VecDeque, sync::Arc};

use actix::{Actor, AsyncContext, Context, Handler, Recipient};
use consensus_core::{
    Address, Effect, Effects, Input, LogProtocol, Status, Time, Token,
    codec::{Decode, Encode},
    pbft::{Request, Signer},
    role::{Role, Seated, advance},
    snapshot::Order,
};
use tracing::Span;

pub(crate) use super::decision_queue::Decision;
use super::decision_queue::DecisionQueue;
use crate::{
    abort::AbortOnPanic,
    clock::NodeClock,
    group::role_slot::{Delivery, RoleSlot},
};

/// A process whose roles run as actors.
pub(crate) trait Hosted: Seated<Message: Encode + Decode, Record: Encode + Decode> {
    /// Whether entries without a ticket may wait in the [`DecisionQueue`].
    const COLLECTS_ENTRIES: bool = false;

    /// Starts the actor of `role`, which takes over `context`.
    fn start(
        role: Self::Role,
        context: Box<RoleContext<Self>>,
        first: bool,
    ) -> Recipient<Delivery<Self>>;

    /// Removes the outputs for the replica that only this protocol has.
    fn take_notices(_: &mut Self::State) -> Vec<Decision> {
        Vec::new()
    }
}

/// A protocol that replicates groups, with roles that run as actors.
pub(crate) trait HostedLog: LogProtocol<Config: Clone + Send> + Hosted {
    /// Returns the replica's key, if replicas do not trust each other.
    fn signer(_: &Self::Config) -> Option<Signer> {
        None
    }

    /// Creates the input for the signed request of a remote client.
    fn signed_request(_: Request) -> Input<Self> {
        Input::Tick
    }
}

/// Carries out the effects of a role.
pub(crate) trait EffectSink<P: Seated>: 'static {
    /// Makes records durable, in order. `awaited` says whether messages to peers wait for them.
    /// Returns the last token if the records are already durable. Otherwise the slot is notified
    /// later.
    fn persist(&mut self, records: Vec<(Token, P::Record)>, awaited: bool) -> Option<Token>;
    /// Sends messages to peers, in order.
    fn send(&mut self, messages: Vec<(Address, P::Message)>);
    /// Hands decisions to the replica, in order.
    fn decide(&mut self, decisions: Vec<Decision>);
    /// Sends an order to read, store or remove snapshots.
    fn order(&mut self, order: Order);
    /// Releases records that are no longer needed.
    fn compact(&mut self, before: Token);
    /// Publishes the status for operators.
    fn publish(&mut self, status: Status);
}

/// The context of a role. Each role actor passes it on to the next.
pub(crate) struct RoleContext<P: Hosted> {
    state: P::State,
    slot: Arc<RoleSlot<P>>,
    clock: NodeClock,
    sink: Box<dyn EffectSink<P>>,
    effects: Effects<P>,
    decisions: DecisionQueue,
    durable: Token,
    /// Messages that wait until their record is durable, in ascending order of tokens.
    deferred: VecDeque<(Token, Address, P::Message)>,
    labels: Labels,
}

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
        let (effects, deferred) = (Effects::default(), VecDeque::new());
        let context = Box::new(Self {
            state,
            slot: Arc::clone(&slot),
            clock,
            sink,
            effects,
            decisions: DecisionQueue::default(),
            durable,
            deferred,
            labels,
        });
        slot.replace_actor(|| P::start(role, context, true));
    }

    /// Creates the log span for the time in which a replica has one role in one term.
    fn span(&self, status: &Status) -> Span {
        let Labels { node, group } = &self.labels;
        let (role, term) = (status.role, status.term);
        tracing::info_span!(parent: None, "replica", %node, %group, role, term)
    }

    /// Publishes the status, and whether ticks are needed.
    fn publish(&mut self, status: Status) {
        self.sink.publish(status);
        self.slot.set_at_rest(P::is_idle(&self.state) && self.decisions.is_empty());
    }

    /// Carries out the effects of a batch, with one message to the journal, one to each peer and
    /// one to the replica. Returns the last token if all records are already durable.
    fn release(&mut self, now: Time) -> Option<Token> {
        let (mut records, mut messages, mut orders) = (Vec::new(), Vec::new(), Vec::new());
        let decisions = &mut self.decisions;
        P::take_notices(&mut self.state).into_iter().for_each(|notice| decisions.push(notice));
        let mut compact = None;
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
                Effect::Apply(decided) => decisions.push_entries(now, decided),
                Effect::ReadReady { ticket, at } => {
                    decisions.push(Decision::ReadReady { ticket, at });
                }
                Effect::Answer { ticket, error } => {
                    decisions.push(Decision::Answer { ticket, error });
                }
                Effect::Done { ticket } => decisions.push(Decision::Done { ticket }),
                Effect::Route { leader } => decisions.push(Decision::Route { leader }),
                Effect::Compact { before } => compact = Some(before),
                Effect::Snapshot(Order::Take(cut)) => decisions.push(Decision::TakeSnapshot(cut)),
                Effect::Snapshot(Order::Decline) => decisions.push(Decision::DeclineSnapshot),
                Effect::Snapshot(Order::Restore(snapshot)) => {
                    decisions.push(Decision::RestoreSnapshot(snapshot));
                }
                Effect::Snapshot(order) => orders.push(order),
            }
        }
        if !messages.is_empty() {
            self.sink.send(messages);
        }
        let durable = match records.is_empty() {
            true => None,
            false => self.sink.persist(records, !self.deferred.is_empty()),
        };
        if let Some(before) = compact {
            self.sink.compact(before);
        }
        // If the records are durable, another step follows at once. It sends the answers that wait
        // for them, so that a follower answers before it applies.
        let waits = durable.is_some() || decisions.can_wait(now);
        if !(decisions.is_empty() || P::COLLECTS_ENTRIES && waits) {
            self.sink.decide(decisions.take());
        }
        orders.into_iter().for_each(|order| self.sink.order(order));
        durable
    }
}

/// The actor of a role.
pub(crate) struct RoleActor<P: Hosted, R: Role<P>> {
    state: RoleState<P, R>,
    /// Whether the predecessor may still forward inputs.
    awaits_predecessor: bool,
    /// Inputs from the slot that wait for the predecessor's last forwarded input.
    queued: VecDeque<Vec<Input<P>>>,
}

enum RoleState<P: Hosted, R> {
    /// The actor has the role. `active` is `None` only during a hand-over.
    Active { active: Option<ActiveRole<P, R>>, span: Span, role_and_term: (&'static str, u64) },
    /// The role was handed over. `fenced` is true once no input that was sent to the slot before
    /// can follow.
    HandedOver { successor: Recipient<Delivery<P>>, fenced: bool },
}

/// A role and its context.
type ActiveRole<P, R> = (Box<R>, Box<RoleContext<P>>);

/// Logs which role begins. The `first` role of a process is logged at the debug level only.
fn log_role(status: &Status, first: bool) {
    match (first, status.role) {
        (false, "leader") => tracing::info!(index = status.last.0, "became the leader"),
        _ => tracing::debug!(index = status.last.0, "role started"),
    }
}

impl<P: Hosted, R: Role<P>> RoleActor<P, R>
where
    Self: Unpin,
{
    /// Starts the actor. All but the `first` actor of a slot wait until their predecessor has
    /// forwarded its last input.
    pub(crate) fn launch(
        role: R,
        mut context: Box<RoleContext<P>>,
        first: bool,
    ) -> Recipient<Delivery<P>> {
        let status = P::status(&context.state, role.name());
        let (span, role_and_term) = (context.span(&status), (status.role, status.term));
        span.in_scope(|| log_role(&status, first));
        context.publish(status);
        let state =
            RoleState::Active { active: Some((Box::new(role), context)), span, role_and_term };
        Self { state, awaits_predecessor: !first, queued: VecDeque::new() }.start().recipient()
    }

    /// Handles inputs in order. They are stepped if the actor has the role, and forwarded
    /// otherwise.
    fn handle_inputs(&mut self, inputs: Vec<Input<P>>, ctx: &mut Context<Self>) {
        match &mut self.state {
            RoleState::Active { active, span, role_and_term } => {
                let (role, context) = active.take().expect("a hand-over ends within its handler");
                let _entered = span.clone().entered();
                match Self::step_all(role, context, inputs, ctx) {
                    Ok((role, mut context)) => {
                        // The role may continue in a later term, and an actor with several roles
                        // may report another one.
                        let status = P::status(&context.state, role.name());
                        let now = (status.role, status.term);
                        if now != *role_and_term {
                            *span = context.span(&status);
                            if now.0 != role_and_term.0 {
                                span.in_scope(|| log_role(&status, false));
                            }
                            *role_and_term = now;
                        }
                        context.publish(status);
                        *active = Some((role, context));
                    }
                    Err(successor) => {
                        self.state = RoleState::HandedOver { successor, fenced: false };
                    }
                }
            }
            RoleState::HandedOver { successor, .. } => {
                successor.do_send(Delivery::Forwarded(inputs));
            }
        }
    }

    /// Steps each input and then releases the effects of the batch. Returns the successor if the
    /// role ended.
    fn step_all(
        mut role: Box<R>,
        mut context: Box<RoleContext<P>>,
        inputs: Vec<Input<P>>,
        ctx: &mut Context<Self>,
    ) -> Result<ActiveRole<P, R>, Recipient<Delivery<P>>> {
        let now = context.clock.now();
        let (mut inputs, mut persisted) = (inputs.into_iter(), None);
        loop {
            while let Some(input) = inputs.next().or_else(|| persisted.take()) {
                if let Input::Persisted { upto } = &input {
                    context.durable = context.durable.max(*upto);
                }
                let RoleContext { state, effects, .. } = &mut *context;
                let Some(next) = advance(&mut *role, state, now, input, effects) else { continue };
                match R::try_from(next) {
                    Ok(same) => *role = same,
                    Err(next) => {
                        let durable = context.release(now).map(|upto| Input::Persisted { upto });
                        let rest = durable.into_iter().chain(inputs).collect();
                        return Err(Self::hand_over(next.into(), context, rest, ctx));
                    }
                }
            }
            match context.release(now) {
                Some(upto) => persisted = Some(Input::Persisted { upto }),
                None => return Ok((role, context)),
            }
        }
    }

    /// Hands the slot over to `next`. The successor receives the rest of the batch first.
    fn hand_over(
        next: P::Role,
        context: Box<RoleContext<P>>,
        rest: Vec<Input<P>>,
        ctx: &mut Context<Self>,
    ) -> Recipient<Delivery<P>> {
        let slot = Arc::clone(&context.slot);
        let start = || {
            let successor = P::start(next, context, false);
            successor.do_send(Delivery::Forwarded(rest));
            ctx.address().do_send(Delivery::Fence);
            successor
        };
        slot.replace_actor(start)
    }

    /// Notifies the successor once this actor can forward nothing more.
    fn notify_successor_if_done(&self) {
        if let RoleState::HandedOver { successor, fenced: true } = &self.state
            && !self.awaits_predecessor
        {
            successor.do_send(Delivery::PredecessorDone);
        }
    }
}

impl<P: Hosted, R: Role<P>> Actor for RoleActor<P, R>
where
    Self: Unpin,
{
    type Context = Context<Self>;
}

impl<P: Hosted, R: Role<P>> Handler<Delivery<P>> for RoleActor<P, R>
where
    Self: Unpin,
{
    type Result = ();

    fn handle(&mut self, delivery: Delivery<P>, ctx: &mut Context<Self>) {
        let _guard = AbortOnPanic(std::any::type_name::<R>());
        match delivery {
            Delivery::Inputs(inputs) if self.awaits_predecessor => self.queued.push_back(inputs),
            Delivery::Inputs(inputs) | Delivery::Forwarded(inputs) => {
                self.handle_inputs(inputs, ctx);
            }
            Delivery::FollowerProgress(answer) => match &self.state {
                RoleState::Active { active, .. } => {
                    let known =
                        active.as_ref().map(|(role, context)| role.followers(&context.state));
                    answer.send(known.unwrap_or_default()).ok();
                }
                RoleState::HandedOver { successor, .. } => {
                    successor.do_send(Delivery::FollowerProgress(answer));
                }
            },
            Delivery::PredecessorDone => {
                self.awaits_predecessor = false;
                for inputs in std::mem::take(&mut self.queued) {
                    self.handle_inputs(inputs, ctx);
                }
                self.notify_successor_if_done();
            }
            Delivery::Fence => {
                if let RoleState::HandedOver { fenced, .. } = &mut self.state {
                    *fenced = true;
                }
                self.notify_successor_if_done();
            }
        }
    }
}

#[cfg(test)]
mod tests;
