//! The operations that callers send.

use std::{fmt, marker::PhantomData};

use bytes::Bytes;
use serde::Serialize;

use crate::{
    base::msgpack::{EncodeError, STATE_DEPTH_MAX, read_back, read_value},
    contract::read::ReadLevel,
    protocols::sim_hooks::random::Random,
    state::{
        divergence::StateDigest,
        replica::{AnyState, Program, StateType},
        state_machine::{StateMachine, operation_name},
    },
};

/// An operation, encoded as a client sends it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// A command in named MessagePack.
    Command(Bytes),
    /// A query in named MessagePack.
    Query(Bytes),
}

impl Body {
    /// Returns the encoding.
    pub fn bytes(&self) -> &Bytes {
        match self {
            Self::Command(bytes) | Self::Query(bytes) => bytes,
        }
    }
}

/// An operation on `S`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation<C, Q> {
    /// A command.
    Command(C),
    /// A query.
    Query(Q),
}

/// The operations that callers send to a state machine.
pub trait Workload<S: StateMachine> {
    /// Draws a random operation.
    ///
    /// # Errors
    /// A text for people, if no operation can be made.
    fn ask(&self, random: &mut Random) -> Result<Operation<S::Command, S::Query>, String>;

    /// Returns the earlier release of the program, with which nodes begin in some runs; none by
    /// default.
    fn former(&self) -> Option<Program> {
        None
    }

    /// Checks what must always be true of a state. Called after each command.
    ///
    /// # Errors
    /// A description of what is not true.
    fn check(&self, state: &S) -> Result<(), String> {
        let _ = state;
        Ok(())
    }

    /// Returns the digest by which replicas compare their states; `None` if they do not.
    fn digest(&self, state: &S) -> Option<StateDigest> {
        StateDigest::of(state)
    }

    /// Describes an operation, for people.
    fn describe(&self, body: &Body) -> String {
        format!("{} bytes", body.bytes().len())
    }

    /// Describes a reply, for people.
    fn describe_reply(&self, body: &Body, reply: &Bytes) -> String {
        let _ = body;
        format!("{} bytes", reply.len())
    }
}

/// A [`Workload`] of any state machine. With it, the simulator is compiled once for each protocol.
pub(crate) trait AnyWorkload {
    fn state_type(&self) -> &'static StateType;
    fn ask(&self, random: &mut Random) -> Result<Body, String>;
    fn may_batch(&self, command: &[u8]) -> bool;
    fn former(&self) -> Option<Program>;
    fn check(&self, state: &dyn AnyState) -> Result<(), String>;
    fn digest(&self, state: &dyn AnyState) -> Option<StateDigest>;
    fn describe(&self, body: &Body) -> String;
    fn describe_reply(&self, body: &Body, reply: &Bytes) -> String;
    /// Encodes a state, for comparison.
    fn encode(&self, state: &dyn AnyState) -> Bytes;
    /// Encodes a state and reads it back, as a snapshot does.
    fn read_back(&self, state: &dyn AnyState) -> Result<Box<dyn AnyState>, EncodeError>;
}

impl<S: StateMachine> AnyWorkload for &dyn Workload<S> {
    fn state_type(&self) -> &'static StateType {
        StateType::of::<S>()
    }

    fn ask(&self, random: &mut Random) -> Result<Body, String> {
        let body = match Workload::ask(*self, random)? {
            Operation::Command(command) => encoded(&command).map(Body::Command),
            Operation::Query(query) => encoded(&query).map(Body::Query),
        };
        body.map_err(|error| format!("an operation cannot be encoded: {error}"))
    }

    fn may_batch(&self, command: &[u8]) -> bool {
        std::panic::catch_unwind(|| read_value(command).is_ok_and(|decoded| S::may_batch(&decoded)))
            .unwrap_or(false)
    }

    fn former(&self) -> Option<Program> {
        Workload::former(*self)
    }

    fn check(&self, state: &dyn AnyState) -> Result<(), String> {
        Workload::check(*self, state.typed())
    }

    fn digest(&self, state: &dyn AnyState) -> Option<StateDigest> {
        Workload::digest(*self, state.typed())
    }

    fn describe(&self, body: &Body) -> String {
        Workload::describe(*self, body)
    }

    fn describe_reply(&self, body: &Body, reply: &Bytes) -> String {
        Workload::describe_reply(*self, body, reply)
    }

    fn encode(&self, state: &dyn AnyState) -> Bytes {
        encoded(state.typed::<S>()).unwrap_or_default()
    }

    fn read_back(&self, state: &dyn AnyState) -> Result<Box<dyn AnyState>, EncodeError> {
        Ok(Box::new(read_back(&mut Vec::new(), state.typed::<S>(), STATE_DEPTH_MAX)?))
    }
}

/// Draws and encodes `count` operations. Each query comes with the read level that is declared for
/// it.
pub(crate) fn bodies(
    workload: &dyn AnyWorkload,
    random: &mut Random,
    count: usize,
) -> Result<Vec<(Body, ReadLevel)>, String> {
    let draw = |_| {
        let body = ask_as_caller(workload, random)?;
        let level = match &body {
            Body::Command(_) => ReadLevel::Linearizable,
            Body::Query(query) => {
                (workload.state_type().read_level)(operation_name(query).unwrap_or_default())
            }
        };
        Ok((body, level))
    };
    (0..count).map(draw).collect()
}

/// Draws an operation that is not an internal command.
fn ask_as_caller(workload: &dyn AnyWorkload, random: &mut Random) -> Result<Body, String> {
    for _ in 0..1_000 {
        let body = workload.ask(random)?;
        if operation_name(body.bytes())
            .is_none_or(|name| !workload.state_type().effects.internal.contains(&name))
        {
            return Ok(body);
        }
    }
    Err("all generated operations are internal commands, which callers cannot send".to_owned())
}

/// Draws a command whose name is `wanted`, and a query, if the workload has any.
pub(crate) fn probes(
    workload: &dyn AnyWorkload,
    seed: u64,
    wanted: impl Fn(&str) -> bool,
) -> Result<Vec<Body>, String> {
    // A kind of operation that is not among a hundred draws counts as absent.
    const TRIES: usize = 100;
    let bodies = bodies(workload, &mut Random::new(seed, PROBES), TRIES)?;
    let bodies = bodies.into_iter().map(|(body, _)| body);
    let (commands, queries): (Vec<_>, Vec<_>) =
        bodies.partition(|body| matches!(body, Body::Command(_)));
    let is_wanted = |body: &Body| operation_name(body.bytes()).is_none_or(&wanted);
    Ok(commands.into_iter().filter(is_wanted).take(1).chain(queries.into_iter().take(1)).collect())
}

const PROBES: u64 = 5;

fn encoded(value: &impl Serialize) -> Result<Bytes, rmp_serde::encode::Error> {
    rmp_serde::to_vec_named(value).map(Bytes::from)
}

/// A workload made of two functions, one for commands and one for queries. Of a hundred operations,
/// `queries` are queries.
pub struct Made<S, C, Q> {
    command: C,
    query: Q,
    queries: u64,
    state: PhantomData<fn() -> S>,
}

impl<S, C, Q> Made<S, C, Q> {
    /// Makes the workload.
    pub fn new(command: C, query: Q, queries: u64) -> Self {
        Self { command, query, queries, state: PhantomData }
    }
}

impl<S, C, Q> fmt::Debug for Made<S, C, Q> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Made").field("queries", &self.queries).finish_non_exhaustive()
    }
}

impl<S, C, Q> Workload<S> for Made<S, C, Q>
where
    S: StateMachine,
    C: Fn(&mut Random) -> Result<S::Command, String>,
    Q: Fn(&mut Random) -> Result<S::Query, String>,
{
    fn ask(&self, random: &mut Random) -> Result<Operation<S::Command, S::Query>, String> {
        if random.below(100) < self.queries {
            (self.query)(random).map(Operation::Query)
        } else {
            (self.command)(random).map(Operation::Command)
        }
    }
}
