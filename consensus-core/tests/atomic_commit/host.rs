//! A role with its disk. A test decides when the disk writes, and when the node crashes.

use std::{
    collections::{BTreeSet, VecDeque},
    hash::{DefaultHasher, Hasher},
    time::Duration,
};

use consensus_core::{
    Address, Decided, Effect, Effects, Input, NodeId, RoleId, Time, Token,
    codec::{Decode, Encode},
};

use crate::protocol::{Protocol, Setup, id};

/// Longer than every pause of a role.
const A_DAY: Duration = Duration::from_secs(24 * 3_600);

/// What a role has done that others can see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event<M> {
    Sent(Address, M),
    Applied(Decided),
}

impl<M> Event<M> {
    fn message(self) -> Option<M> {
        match self {
            Self::Sent(_, message) => Some(message),
            Self::Applied(_) => None,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Host<P: Protocol> {
    pub(crate) node: NodeId,
    pub(crate) seat: RoleId,
    pub(crate) role: P,
    common: P::Common,
    disk: Vec<(Token, Vec<u8>)>,
    unwritten: VecDeque<(Token, Vec<u8>)>,
    /// Messages that wait for a record to be durable.
    held: Vec<(Token, Address, P::Message)>,
    durable: Token,
    /// The records for which a message waited.
    pub(crate) forced: BTreeSet<Token>,
}

impl<P: Protocol> Host<P> {
    pub(crate) fn new(node: NodeId, seat: RoleId, setup: &Setup) -> Self {
        let common = P::common(node, setup);
        let role = P::recover(P::configured(&common, seat), Time::ZERO, []);
        Self {
            node,
            seat,
            role: role.expect("there are no records"),
            common,
            disk: Vec::new(),
            unwritten: VecDeque::new(),
            held: Vec::new(),
            durable: Token::default(),
            forced: BTreeSet::new(),
        }
    }

    /// Passes an input to the role, and carries out the first `limit` effects.
    pub(crate) fn step(
        &mut self,
        now: Time,
        input: Input<P>,
        limit: usize,
    ) -> Vec<Event<P::Message>> {
        let mut out = Effects::default();
        let mut events = Vec::new();
        self.role.step(now, input, &mut out);
        for effect in out.drain().take(limit) {
            match effect {
                Effect::Persist { token, record } => {
                    let encoded = record.encoded();
                    assert_eq!(P::Record::decode_all(encoded.clone().into()).as_ref(), Ok(&record));
                    self.unwritten.push_back((token, encoded));
                }
                Effect::Send { to, message, after } => {
                    let encoded = message.encoded();
                    assert_eq!(P::Message::decode_all(encoded.into()).as_ref(), Ok(&message));
                    match after.filter(|token| *token > self.durable) {
                        Some(token) => {
                            self.forced.insert(token);
                            self.held.push((token, to, message));
                        }
                        None => events.push(Event::Sent(to, message)),
                    }
                }
                Effect::Apply(entries) => events.extend(entries.into_iter().map(Event::Applied)),
                Effect::Compact { before } => self.disk.retain(|(token, _)| *token >= before),
                other => panic!("atomic commit has no {other:?}"),
            }
        }
        events
    }

    /// Returns the messages that the role sends after an input: those that leave before the disk
    /// has written, and those that leave then.
    pub(crate) fn sent(&mut self, now: Time, input: Input<P>) -> [Vec<P::Message>; 2] {
        let events = [self.step(now, input, usize::MAX), self.sync(now)];
        events.map(|events| events.into_iter().filter_map(Event::message).collect())
    }

    /// Returns the messages that the role sends after it has received one.
    pub(crate) fn receive(&mut self, from: u64, message: P::Message) -> Vec<P::Message> {
        self.sent(Time::ZERO, Input::Receive { from: id(from), message }).concat()
    }

    /// Returns the messages that the role sends when all its timers fire.
    pub(crate) fn time_out(&mut self) -> Vec<P::Message> {
        self.sent(Time::ZERO + A_DAY, Input::Tick).concat()
    }

    /// Returns whether there are records that are not durable.
    pub(crate) fn is_writing(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// Makes all records durable. Sends the messages that waited for them.
    pub(crate) fn sync(&mut self, now: Time) -> Vec<Event<P::Message>> {
        let mut events = Vec::new();
        while let Some((last, _)) = self.unwritten.back() {
            let upto = *last;
            self.disk.extend(self.unwritten.drain(..));
            self.durable = upto;
            let held = std::mem::take(&mut self.held);
            events.extend(held.into_iter().map(|(_, to, message)| Event::Sent(to, message)));
            events.extend(self.step(now, Input::Persisted { upto }, usize::MAX));
        }
        events
    }

    /// Restarts the role. Of the records that were not durable, the first `written` are.
    pub(crate) fn restart(&mut self, now: Time, written: usize) {
        let written = written.min(self.unwritten.len());
        self.disk.extend(self.unwritten.drain(..written));
        self.unwritten.clear();
        self.held.clear();
        self.durable = self.disk.last().map_or_else(Token::default, |(token, _)| *token);
        self.role = self.recovered(now);
    }

    fn recovered(&self, now: Time) -> P {
        let records = self.disk.iter().map(|(token, record)| {
            let record = P::Record::decode_all(record.clone().into());
            (*token, record.expect("the record was encoded"))
        });
        let role = P::recover(P::configured(&self.common, self.seat), now, records);
        role.expect("the records do not contradict each other")
    }

    /// Hashes everything that determines what the role will do, also after a restart.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.role.fingerprint(&mut hasher);
        self.recovered(Time::ZERO).fingerprint(&mut hasher);
        hasher.finish()
    }
}
