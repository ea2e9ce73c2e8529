//! Named decisions: any number of instances of a protocol that chooses one value, as one process.
//!
//! Each decision has its own roles on each node, in a [`ColocatedRoles`]. A node creates them when
//! a local caller asks for the decision, or when another node sends a message about it. Decisions
//! are never deleted, since their results must stay available. A decision without requests uses no
//! CPU time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;

use crate::{
    base::{
        codec::{Decode, DecodeError, Encode, put_bytes, take_bytes},
        time::Time,
    },
    contract::{
        colocated_roles::{Addressed, AllRoles, ColocatedRoles, Entry, Roles},
        error::{RecoverError, SubmitError},
        instances::Instances,
        log::{Decided, Index},
        process::{Effect, Effects, Input, Process, Submission, Ticket, Token},
    },
    protocols::{
        directory::{DecisionVote, Voting},
        single_decree::{paxos, paxos::CHOSEN},
    },
};

/// The maximum number of decisions. They are never deleted.
pub const DECISIONS_MAX: usize = 1 << 16;

/// The maximum length of a name in bytes.
pub const NAME_BYTES_MAX: usize = 255;

/// How long a decision still gets ticks after the last request, since other nodes may still work on
/// it.
const ACTIVE_TIME: Duration = Duration::from_secs(60);

/// The name of a decision.
pub type Name = Arc<str>;

/// A value that belongs to one decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named<T> {
    /// The name of the decision.
    pub name: Name,
    /// The value.
    pub what: T,
}

impl<T: Encode> Encode for Named<T> {
    fn size_hint(&self) -> usize {
        4 + self.name.len() + self.what.size_hint()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.name.as_bytes());
        self.what.encode(out);
    }
}

impl<T: Decode> Decode for Named<T> {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let name = take_bytes(input)?;
        let name = std::str::from_utf8(&name).ok().filter(|name| is_name(name));
        let name = name.ok_or(DecodeError::Invalid("name of a decision"))?.into();
        Ok(Self { name, what: T::decode(input)? })
    }
}

/// Returns whether `name` is a valid name for a decision.
pub fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.chars().any(char::is_control)
}

/// A request to a decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    /// Choose a value: this one, unless another was chosen already. Answered by `Apply` with the
    /// chosen value.
    Decide(Named<Submission>),
    /// Return the chosen value, if there is one, with a linearizable read. Answered by `Apply`,
    /// without a value if none had been chosen when the request arrived.
    Read(Named<Ticket>),
    /// The journal needs space: decisions must write new records for old ones that they still need.
    MakeRoom,
}

/// A protocol that chooses one value and can be used for decisions. It takes the same inputs as
/// Basic Paxos.
pub trait Decides: Roles<Record: Encode + Decode, Control = paxos::Control> {}

impl<R: Roles<Record: Encode + Decode, Control = paxos::Control>> Decides for R {}

/// The decisions of a node.
#[derive(Clone, Debug)]
pub struct Decisions<R: Decides> {
    instances: Instances<Name, R>,
    results: BTreeMap<Name, DecisionResult>,
    /// The decisions that get ticks, each with the time until which it gets them if no caller
    /// waits.
    active: BTreeMap<Name, Time>,
    is_sealed: bool,
}

/// The result of a decision, and the callers that wait for it.
#[derive(Clone, Debug, Default)]
struct DecisionResult {
    chosen: Option<Bytes>,
    /// Callers that wait for an answer, and those that only wait until the learner knows the chosen
    /// value.
    waiting: BTreeSet<Ticket>,
    ready: Vec<Ticket>,
}

impl DecisionResult {
    /// Creates the answer for a caller.
    fn answer(&self, ticket: Ticket, at: Index) -> Decided {
        let command = if at > Index::ZERO { self.chosen.clone() } else { None };
        Decided { index: at, command, ticket: Some(ticket) }
    }

    /// Returns whether a caller waits for the result.
    fn has_waiting_callers(&self) -> bool {
        !self.waiting.is_empty() || !self.ready.is_empty()
    }
}

impl<R: Voting> Decisions<R> {
    /// Stops all roles for good, because other acceptors take over. Returns the last votes. Callers
    /// get no more answers. The host must seal the process again after each restart.
    pub fn seal(&mut self) -> Vec<DecisionVote> {
        self.is_sealed = true;
        self.active.clear();
        let last_vote = |name: &Name| {
            let (rank, value) = self.instances.records(name).filter_map(R::vote_in).max()?;
            Some(DecisionVote { name: name.to_string(), rank, value })
        };
        self.instances.keys().filter_map(last_vote).collect()
    }
}

impl<R: Decides> Decisions<R> {
    /// Returns the chosen value, as far as this node knows.
    pub fn chosen(&self, name: &str) -> Option<&Bytes> {
        self.results.get(name)?.chosen.as_ref()
    }

    /// Returns the names of all known decisions, each with whether this node knows the chosen
    /// value.
    pub fn names(&self) -> impl Iterator<Item = (&Name, bool)> {
        self.instances.keys().map(|name| (name, self.chosen(name).is_some()))
    }

    /// Returns whether ticks have no effect until another input arrives.
    pub fn is_at_rest(&self) -> bool {
        self.active.is_empty()
    }

    fn on_control(&mut self, now: Time, control: Control, out: &mut Effects<Self>) {
        let (name, ticket, input) = match control {
            Control::Decide(Named { name, what }) => (name, what.ticket, Input::Submit(vec![what])),
            Control::Read(Named { name, what }) => {
                (name, what, Input::Control(paxos::Control::Read(vec![what])))
            }
            Control::MakeRoom => {
                for (token, name, what) in self.instances.rewrite() {
                    out.push(Effect::Persist { token, record: Named { name, what } });
                }
                return;
            }
        };
        if !is_name(&name) || !self.instances.create(&name, now, DECISIONS_MAX) {
            let error = SubmitError::Busy { limit: DECISIONS_MAX };
            return out.push(Effect::Answer { ticket, error });
        }
        self.results.entry(Arc::clone(&name)).or_default().waiting.insert(ticket);
        self.step_decision(&name, now, input, out);
    }

    /// Passes an input to a decision's roles, and handles their effects.
    fn step_decision(
        &mut self,
        name: &Name,
        now: Time,
        input: Input<ColocatedRoles<R>>,
        out: &mut Effects<Self>,
    ) {
        if self.is_sealed {
            return;
        }
        // Learners send requests to each other by themselves. Those alone must not keep a decision
        // active.
        let mut keeps_active = matches!(input, Input::Submit(_) | Input::Control(_));
        for effect in self.instances.step(name, now, input) {
            keeps_active |= matches!(effect, Effect::Persist { .. });
            self.handle_effect(name, effect, out);
        }
        if keeps_active {
            self.active.insert(Arc::clone(name), now + ACTIVE_TIME);
        }
    }

    /// Passes an effect of a decision's roles to the host.
    fn handle_effect(
        &mut self,
        name: &Name,
        effect: Effect<ColocatedRoles<R>>,
        out: &mut Effects<Self>,
    ) {
        let result = self.results.entry(Arc::clone(name)).or_default();
        let named = || Arc::clone(name);
        out.push(match effect {
            Effect::Persist { token, record } => {
                Effect::Persist { token, record: Named { name: named(), what: record } }
            }
            Effect::Send { to, message, after } => {
                Effect::Send { to, message: Named { name: named(), what: message }, after }
            }
            Effect::Compact { before } => Effect::Compact { before },
            Effect::Apply(decided) => {
                let value = decided.into_iter().find_map(|decided| decided.command);
                result.chosen = result.chosen.take().or(value);
                let ready = std::mem::take(&mut result.ready).into_iter();
                if ready.len() == 0 {
                    return;
                }
                Effect::Apply(ready.map(|ticket| result.answer(ticket, CHOSEN)).collect())
            }
            Effect::ReadReady { ticket, at } => {
                result.waiting.remove(&ticket);
                // The proposer may know that a value was chosen before the learner has the value.
                if at > Index::ZERO && result.chosen.is_none() {
                    result.ready.push(ticket);
                    return;
                }
                Effect::Apply(vec![result.answer(ticket, at)])
            }
            Effect::Answer { ticket, error } => {
                result.waiting.remove(&ticket);
                Effect::Answer { ticket, error }
            }
            // Decisions have no leader, no requests of operators and no snapshots.
            Effect::Done { .. } | Effect::Route { .. } | Effect::Snapshot(_) => return,
        });
    }

    fn on_persisted(&mut self, upto: Token, now: Time, out: &mut Effects<Self>) {
        for (name, upto) in self.instances.on_persisted(upto) {
            self.step_decision(&name, now, Input::Persisted { upto }, out);
        }
        if let Some(before) = self.instances.compact() {
            out.push(Effect::Compact { before });
        }
    }

    /// Passes a tick to all active decisions. A decision becomes inactive when its value is chosen,
    /// or after some time without requests.
    fn on_tick(&mut self, now: Time, out: &mut Effects<Self>) {
        for name in self.active.keys().cloned().collect::<Vec<_>>() {
            self.step_decision(&name, now, Input::Tick, out);
        }
        let results = &self.results;
        self.active.retain(|name, until| match results.get(name) {
            Some(result) => {
                let is_still_open = result.chosen.is_none() && now < *until;
                result.has_waiting_callers() || is_still_open
            }
            None => now < *until,
        });
    }
}

impl<R: Decides> Process for Decisions<R> {
    type Config = R::Common;
    type Message = Named<Addressed<R::Message>>;
    type Record = Named<Entry<R::Record>>;
    type Control = Control;

    fn recover(
        common: R::Common,
        now: Time,
        records: impl IntoIterator<Item = (Token, Self::Record)>,
    ) -> Result<Self, RecoverError> {
        let records = records.into_iter();
        let records = records.map(|(token, Named { name, what })| (token, name, Some(what)));
        let instances = Instances::recover(common, now, records)?;
        // A learner reports the chosen value on a tick.
        let active = instances.keys().map(|name| (Arc::clone(name), now + ACTIVE_TIME)).collect();
        Ok(Self { instances, results: BTreeMap::new(), active, is_sealed: false })
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Effects<Self>) {
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Receive { from, message: Named { name, what } } => {
                if is_name(&name) && self.instances.create(&name, now, DECISIONS_MAX) {
                    self.step_decision(&name, now, Input::Receive { from, message: what }, out);
                }
            }
            Input::Persisted { upto } => self.on_persisted(upto, now, out),
            Input::Control(control) => self.on_control(now, control, out),
            Input::Submit(_) | Input::Snapshot(_) => {
                unreachable!("decisions get requests by name, and have no snapshots")
            }
        }
    }
}

impl<R: Decides> AllRoles for Decisions<R> {
    const NAME: &'static str = "decisions";

    fn needs_no_ticks(&self) -> bool {
        self.is_at_rest()
    }
}
