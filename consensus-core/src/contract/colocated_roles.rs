//! Concurrent roles that run together: a node's part of a group, as one process.
//!
//! Where roles are concurrent, as in Paxos, each is a process with a role id on its node
//! (`RoleId`). It numbers its own records, and communicates with the others by messages, also
//! within a node. So a message never arrives before the records on which it depends are durable.
//!
//! A [`ColocatedRoles`] runs all of a node's roles in one place. It delivers messages between them
//! within the step, or once the record is durable for which the message waits. It numbers the
//! records of all roles in one common order. A host that runs each role in a place of its own does
//! not need it.
//!
//! # Where the roles are
//!
//! With the setting `placement` a node has several `ColocatedRoles` with fewer roles each. Each is
//! an actor, and some run on threads of their own (`group/split_roles.rs`). They share the group's
//! stream in the journal, where a `RecordMux` numbers their records, and one `GroupStatus`, which
//! combines their statuses.

use std::{collections::VecDeque, fmt};

use bytes::Bytes;

use crate::{
    base::{
        codec::{Decode, DecodeError, Encode, put_u64, take_u8, take_u64},
        sorted::{self, SortedMap},
        time::Time,
    },
    contract::{
        error::RecoverError,
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects, Input, Process, RoleId, Status, Token},
        record_mux::{FIRST, RecordMux},
        role::{Next, Role, Seated, Step},
    },
};

/// A process that can be any of several roles, selected by the role id.
pub trait Roles: Process {
    /// The configuration that all roles of a node share.
    type Common: Clone + fmt::Debug + Send + 'static;

    /// The role ids of a node. An input for several roles is delivered in this order.
    const SEATS: &'static [RoleId];

    /// Returns the configuration of the role `seat`.
    fn configured(common: &Self::Common, seat: RoleId) -> Self::Config;

    /// Returns the node.
    fn node(common: &Self::Common) -> NodeId;

    /// Returns the roles that get an input of the host. It is not called for messages.
    fn concerned<P: Process<Control = Self::Control>>(input: &Input<P>) -> &'static [RoleId];

    /// Returns whether anything in this role waits until its records up to `upto` are durable. If
    /// not, it need not be notified.
    fn awaits(&self, upto: Token) -> bool {
        let _ = upto;
        true
    }

    /// Adds this role's part of the status for operators.
    fn tell(&self, status: &mut Status);

    /// Returns up to which index each other node is known to have the log, if this role knows.
    fn followers(&self) -> Vec<(NodeId, Index)> {
        Vec::new()
    }
}

/// A message, with the role that receives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addressed<M> {
    /// The receiving role.
    pub seat: RoleId,
    /// The message.
    pub message: M,
}

impl<M: Encode> Encode for Addressed<M> {
    fn size_hint(&self) -> usize {
        1 + self.message.size_hint()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.push(MARK + self.seat.0);
        self.message.encode(out);
    }
}

impl<M: Decode> Decode for Addressed<M> {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(Self { seat: take_seat(input)?, message: M::decode(input)? })
    }
}

/// A record of a role, as written to the node's journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry<R> {
    /// The role that wrote it.
    pub seat: RoleId,
    /// Its number among that role's records.
    pub token: Token,
    /// The record itself.
    pub record: R,
}

/// Added to the role id in the first byte of an encoding. Records and messages of protocols with a
/// single role never begin like this, so the two cannot be confused.
const MARK: u8 = 0x40;

fn take_seat(input: &mut Bytes) -> Result<RoleId, DecodeError> {
    let tag = take_u8(input)?;
    let unknown = DecodeError::UnknownTag { what: "role", tag };
    tag.checked_sub(MARK).map(RoleId).ok_or(unknown)
}

impl<R> Entry<R> {
    /// Returns whether an encoded record was written by concurrent roles.
    pub fn is_encoded_in(record: &[u8]) -> bool {
        record.first().is_some_and(|tag| *tag >= MARK)
    }
}

impl<R: Encode> Encode for Entry<R> {
    fn size_hint(&self) -> usize {
        9 + self.record.size_hint()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.push(MARK + self.seat.0);
        put_u64(out, self.token.0);
        self.record.encode(out);
    }
}

impl<R: Decode> Decode for Entry<R> {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(Self {
            seat: take_seat(input)?,
            token: Token(take_u64(input)?),
            record: R::decode(input)?,
        })
    }
}

/// The only exclusive role of a [`ColocatedRoles`]. It never changes.
#[derive(Clone, Copy, Debug)]
pub struct Colocated;

/// The roles of a node in a group that run together: all of them, or some.
#[derive(Clone, Debug)]
pub struct ColocatedRoles<R: Roles> {
    node: NodeId,
    /// By ascending role ids. There are only a few.
    members: Vec<(RoleId, R)>,
    record_mux: RecordMux<RoleId>,
    /// All records up to here are durable.
    durable: Token,
    /// Messages between these roles that can be delivered.
    deliverable: VecDeque<(RoleId, R::Message)>,
    /// Messages between these roles that wait for a record, with its number in the common order.
    waiting: Vec<(Token, RoleId, R::Message)>,
    /// Buffers for the effects of a step and for durable records. They are kept to reuse their
    /// memory.
    effects: Effects<R>,
    durable_by_role: Vec<(RoleId, Token)>,
}

impl<R: Roles> ColocatedRoles<R> {
    /// Returns the roles, by ascending role ids.
    pub fn roles(&self) -> impl Iterator<Item = &R> {
        self.members.iter().map(|(_, role)| role)
    }

    /// Returns the node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the latest record of all roles.
    pub fn last(&self) -> Token {
        self.record_mux.last()
    }

    /// Returns the combined status of all roles.
    pub fn status(&self) -> Status {
        let mut status = Status::default();
        for role in self.roles() {
            role.tell(&mut status);
        }
        status
    }

    /// Returns the role with the id `seat`.
    pub fn role(&self, seat: RoleId) -> Option<&R> {
        self.members.iter().find(|(at, _)| *at == seat).map(|(_, role)| role)
    }

    pub(crate) fn role_mut(&mut self, seat: RoleId) -> Option<&mut R> {
        self.members.iter_mut().find(|(at, _)| *at == seat).map(|(_, role)| role)
    }

    /// Passes `input` to the role `seat`, and handles its effects.
    fn step_role(&mut self, seat: RoleId, now: Time, input: Input<R>, out: &mut Effects<Self>) {
        let role = self.members.iter_mut().find(|(at, _)| *at == seat);
        let Some((_, role)) = role else { return };
        role.step(now, input, &mut self.effects);
        if self.effects.is_empty() {
            return;
        }
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain() {
            self.handle_effect(seat, effect, out);
        }
        self.effects = effects;
    }

    /// Passes an effect of a role to the host, or to another role of this process.
    fn handle_effect(&mut self, seat: RoleId, effect: Effect<R>, out: &mut Effects<Self>) {
        match effect {
            Effect::Persist { token, record } => {
                let number = self.record_mux.assign(seat, token);
                let record = Entry { seat, token, record };
                out.push(Effect::Persist { token: number, record });
            }
            Effect::Send { to, message, after } => {
                let after = after.and_then(|token| self.record_mux.number(seat, token));
                let after = after.filter(|token| *token > self.durable);
                if to.node != self.node || self.role(to.seat).is_none() {
                    let message = Addressed { seat: to.seat, message };
                    out.push(Effect::Send { to, message, after });
                } else if let Some(token) = after {
                    self.waiting.push((token, to.seat, message));
                } else {
                    self.deliverable.push_back((to.seat, message));
                }
            }
            Effect::Compact { before } => {
                if let Some(before) = self.record_mux.give_up(seat, before) {
                    out.push(Effect::Compact { before });
                }
            }
            Effect::Apply(decided) => out.push(Effect::Apply(decided)),
            Effect::ReadReady { ticket, at } => out.push(Effect::ReadReady { ticket, at }),
            Effect::Answer { ticket, error } => out.push(Effect::Answer { ticket, error }),
            Effect::Done { ticket } => out.push(Effect::Done { ticket }),
            Effect::Route { leader } => out.push(Effect::Route { leader }),
            Effect::Snapshot(order) => out.push(Effect::Snapshot(order)),
        }
    }

    /// Notifies each role up to which record its own ones are durable, and releases messages that
    /// waited for that.
    fn on_persisted(&mut self, upto: Token, now: Time, out: &mut Effects<Self>) {
        self.durable = self.durable.max(upto);
        let mut durable = std::mem::take(&mut self.durable_by_role);
        self.record_mux.on_durable(upto, &mut durable);
        // In the order of their records, as any host releases them. Messages of later steps follow
        // after them.
        self.waiting.sort_by_key(|(at, ..)| *at);
        let due = self.waiting.partition_point(|(at, ..)| *at <= upto);
        for (_, seat, message) in self.waiting.drain(..due) {
            self.deliverable.push_back((seat, message));
        }
        for (seat, upto) in durable.drain(..) {
            if self.role(seat).is_some_and(|role| !role.awaits(upto)) {
                continue;
            }
            self.step_role(seat, now, Input::Persisted { upto }, out);
        }
        self.durable_by_role = durable;
    }
}

impl<R: Roles> Process for ColocatedRoles<R> {
    type Config = R::Common;
    type Message = Addressed<R::Message>;
    type Record = Entry<R::Record>;
    type Control = R::Control;

    fn recover(
        common: R::Common,
        now: Time,
        records: impl IntoIterator<Item = (Token, Entry<R::Record>)>,
    ) -> Result<Self, RecoverError> {
        Self::recover_some(&common, R::SEATS, now, records)
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Effects<Self>) {
        let input: Input<R> = match input {
            Input::Persisted { upto } => {
                self.on_persisted(upto, now, out);
                return self.deliver_messages(now, out);
            }
            Input::Receive { from, message: Addressed { seat, message } } => {
                self.step_role(seat, now, Input::Receive { from, message }, out);
                return self.deliver_messages(now, out);
            }
            Input::Tick => Input::Tick,
            Input::Submit(submissions) => Input::Submit(submissions),
            Input::Snapshot(report) => Input::Snapshot(report),
            Input::Control(control) => Input::Control(control),
        };
        if let [seat] = R::concerned(&input) {
            self.step_role(*seat, now, input, out);
        } else {
            for seat in R::concerned(&input) {
                self.step_role(*seat, now, input.clone(), out);
            }
        }
        self.deliver_messages(now, out);
    }
}

impl<R: Roles> ColocatedRoles<R> {
    /// Rebuilds the roles in `seats` from their durable records. Their messages to the node's other
    /// roles go to the host, like those to other nodes.
    ///
    /// # Errors
    /// As [`Process::recover`]; also if there are records of another role.
    pub fn recover_some(
        common: &R::Common,
        seats: &[RoleId],
        now: Time,
        records: impl IntoIterator<Item = (Token, Entry<R::Record>)>,
    ) -> Result<Self, RecoverError> {
        let mut found: SortedMap<RoleId, Vec<(Token, R::Record)>> = SortedMap::new();
        let mut numbers: SortedMap<RoleId, VecDeque<Token>> = SortedMap::new();
        let mut oldest = None;
        let mut last = Token::default();
        for (number, Entry { seat, token, record }) in records {
            let unfit = |reason| RecoverError::Contradiction { token: number.0, reason };
            if !seats.contains(&seat) {
                return Err(unfit("the record belongs to an unknown role"));
            }
            let of_seat = found.entry(seat).or_default();
            if of_seat.last().is_some_and(|(before, _)| before.next() != token) {
                return Err(unfit("the record does not follow the previous one of its role"));
            }
            of_seat.push((token, record));
            numbers.entry(seat).or_default().push_back(number);
            oldest = oldest.or(Some(number));
            last = number;
        }
        let mut members = Vec::new();
        let mut sequences = Vec::new();
        for seat in seats {
            let records = found.remove(seat).unwrap_or_default();
            let first = records.first().map_or(FIRST, |(token, _)| *token);
            sequences.push((*seat, first, numbers.remove(seat).unwrap_or_default()));
            members.push((*seat, R::recover(R::configured(common, *seat), now, records)?));
        }
        sorted::sort_by_key(&mut members, |(seat, _)| *seat);
        Ok(Self {
            node: R::node(common),
            members,
            record_mux: RecordMux::recover(sequences, (oldest, last)),
            durable: last,
            deliverable: VecDeque::new(),
            waiting: Vec::new(),
            effects: Effects::default(),
            durable_by_role: Vec::new(),
        })
    }

    /// Delivers messages between the roles until there are none left.
    fn deliver_messages(&mut self, now: Time, out: &mut Effects<Self>) {
        while let Some((seat, message)) = self.deliverable.pop_front() {
            self.step_role(seat, now, Input::Receive { from: self.node, message }, out);
        }
    }
}

/// A process that runs all its roles at once. To a host, it has the one role [`Colocated`].
pub trait AllRoles: Process {
    /// The name of that role.
    const NAME: &'static str;

    /// Returns the status for operators. The default has no leader and no log.
    fn role_status(&self) -> Status {
        Status { role: Self::NAME, ..Status::default() }
    }

    /// Returns whether the process needs no ticks until it gets another input.
    fn needs_no_ticks(&self) -> bool {
        false
    }

    /// Returns up to which index each follower is known to have the log.
    fn known_followers(&self) -> Vec<(NodeId, Index)> {
        Vec::new()
    }
}

impl<R: Roles> AllRoles for ColocatedRoles<R> {
    const NAME: &'static str = "ensemble";

    fn role_status(&self) -> Status {
        self.status()
    }

    fn known_followers(&self) -> Vec<(NodeId, Index)> {
        self.roles().flat_map(Roles::followers).collect()
    }
}

impl<P: AllRoles> Seated for P {
    type State = Self;
    type Role = Colocated;

    fn into_parts(self) -> (Self, Colocated) {
        (self, Colocated)
    }

    /// There is no other role to change to.
    fn preempt(_: &mut Self, _: Time, _: &Input<Self>, _: &mut Effects<Self>) -> Option<Colocated> {
        None
    }

    fn status(process: &Self, _: &'static str) -> Status {
        process.role_status()
    }

    fn is_idle(process: &Self) -> bool {
        process.needs_no_ticks()
    }
}

impl<P: AllRoles> Step<P> for Colocated {
    fn name(&self) -> &'static str {
        P::NAME
    }

    fn step(
        &mut self,
        process: &mut P,
        now: Time,
        input: Input<P>,
        out: &mut Effects<P>,
    ) -> Next<P> {
        Process::step(process, now, input, out);
        Next::Stay
    }

    fn followers(&self, process: &P) -> Vec<(NodeId, Index)> {
        process.known_followers()
    }

    fn retire(&mut self, _: &mut P, _: &mut Effects<P>) {}
}

impl From<!> for Colocated {
    fn from(never: !) -> Self {
        match never {}
    }
}

impl<P: AllRoles> Role<P> for Colocated {}
