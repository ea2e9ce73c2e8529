//! The settings of a remote client, and what its two kinds of task have in common.

use std::{iter, sync::Arc, time::Duration};

use consensus_core::{
    GroupId, Outcome, Time, WallTime,
    client::{Ask, CallError, Client, RetryTimes, Terms},
    internal::Ending,
    sorted::SortedMap,
};

use super::connection::ConnectError;
use crate::{
    base::{
        clock::NodeClock,
        error::{Code, Error},
        runtime,
    },
    group::calls::{
        call_gate::{CallGate, Released},
        pending_call::{CallReceiver, CallSender, PendingCall, RemoteGroup},
        task_gate::TaskGate,
    },
    net::transport::{Dialer, client_handshake::Greeting},
};

/// The channel for the answer to a call.
pub(super) type Caller = crate::group::calls::pending_call::Responder;

/// When requests are sent again. The times are those of a node with an election timeout of 1 s.
pub(super) const TIME_LIMIT: RetryTimes =
    RetryTimes { retry_after: Duration::from_secs(1), pause: Duration::from_millis(100) };

/// The deadline of calls for which none is set.
pub(crate) const DEFAULT_DEADLINE: Duration = Duration::from_secs(5);

/// The parts that the task is created from.
#[derive(Clone)]
pub(crate) struct ClientConfig {
    pub(crate) name: Arc<str>,
    pub(crate) group: GroupId,
    /// The addresses that the program gave to the client.
    pub(crate) seeds: Vec<String>,
    /// The seed for the random pauses between attempts to connect.
    pub(crate) seed: u64,
    pub(crate) greeting: Greeting,
    pub(crate) network: Arc<Dialer>,
    pub(crate) clock: NodeClock,
    /// The interval between ticks while there are calls.
    pub(crate) tick: Duration,
    /// The lifetime of idempotency keys, as a node has last reported it.
    pub(crate) key_lifetime: Option<Duration>,
}

/// Shortens the deadline of a command to the lifetime of its idempotency key. A later attempt would
/// not find the key of the first one.
pub(super) fn limit_to_key_lifetime(
    mut call: PendingCall,
    key_lifetime: Option<Duration>,
) -> PendingCall {
    if let Some(lifetime) = key_lifetime
        && matches!(call.ask, Ask::Keyed { .. })
    {
        call.deadline = Some(call.deadline.unwrap_or(DEFAULT_DEADLINE).min(lifetime));
    }
    call
}

impl ClientConfig {
    pub(super) fn for_group(&self, name: &str) -> Self {
        let mut config = Self { group: GroupId::named(name), name: name.into(), ..self.clone() };
        name.clone_into(&mut config.greeting.group);
        config
    }

    pub(super) fn channel(&self, has_key: bool) -> (Arc<CallSender>, CallReceiver) {
        // The clients of regions may be created outside of a runtime. They need no gate for scans.
        let scan_gate =
            runtime::is_running().then(|| TaskGate::on_this_runtime(Default::default(), None));
        CallSender::new(RemoteGroup { has_key, scan_gate, ..self.remote_group() })
    }

    pub(super) fn eventual_channel(&self) -> (Arc<CallSender>, CallReceiver) {
        CallSender::new(RemoteGroup { is_eventual: true, ..self.remote_group() })
    }

    fn remote_group(&self) -> RemoteGroup {
        RemoteGroup {
            name: self.name.to_string(),
            addresses: self.seeds.clone(),
            ..RemoteGroup::default()
        }
    }

    /// Starts the call `first`, and those that wait in `others`, as far as `pass` returns them.
    pub(super) fn start_calls(
        &self,
        client: &mut Client<Caller>,
        gate: &mut CallGate,
        first: PendingCall,
        others: &mut CallReceiver,
        sends_batches: bool,
        pass: &mut dyn FnMut(PendingCall) -> Option<PendingCall>,
    ) {
        // Calls that come meanwhile get a later reading of the clocks.
        let waiting = others.len();
        let others = iter::from_fn(|| others.try_recv().ok()).take(waiting);
        let now = self.clock.now();
        let wall = self.clock.wall();
        for mut call in iter::once(first).chain(others.map(|(call, _permit)| call)).filter_map(pass)
        {
            if let Err(error) =
                call.eventual.apply_to_log(&mut call.ask, call.after, self.group, &self.name)
            {
                call.refuse(error);
                continue;
            }
            call.may_batch &= sends_batches;
            let timeout = call.deadline.unwrap_or(DEFAULT_DEADLINE);
            match gate.try_admit(now, &mut call, timeout, false) {
                Ok(()) => self.start_call(client, gate, call, now, wall),
                Err(demand) => gate.hold(now, call, demand),
            }
        }
    }

    /// Starts and refuses the calls whose wait at the gate is over. Returns whether any has
    /// started.
    pub(super) fn release_calls(&self, client: &mut Client<Caller>, gate: &mut CallGate) -> bool {
        if !gate.holds_calls() {
            return false;
        }
        let now = self.clock.now();
        let wall = self.clock.wall();
        let Released { admitted, refused, expired } = gate.release(now);
        let no_leader = CallError::Deadline { leader: None, outcome: Outcome::NotApplied };
        let overloaded = || Error::overloaded(format_args!("calls to {:?}", self.name));
        for call in refused {
            call.refuse(overloaded());
        }
        for call in expired {
            call.refuse(match client.leader() {
                Some(_) => overloaded(),
                None => Error::of_call(&no_leader, &self.name),
            });
        }
        let has_started = !admitted.is_empty();
        for call in admitted {
            self.start_call(client, gate, call, now, wall);
        }
        has_started
    }

    fn start_call(
        &self,
        client: &mut Client<Caller>,
        gate: &mut CallGate,
        PendingCall { ask, may_batch, deadline, answer, .. }: PendingCall,
        now: Time,
        wall: WallTime,
    ) {
        let terms = Terms::new(wall, now + deadline.unwrap_or(DEFAULT_DEADLINE));
        let started = match ask {
            Ask::Command(command) if may_batch => client.call_in_batch(command, answer, terms),
            ask => client.call(ask, answer, terms).map(drop),
        };
        if let Err((error, mut answer)) = started {
            gate.finish(now, &mut answer, Ending::Failed);
            answer.send(Err(Error::of_call(&error, &self.name)));
        }
    }

    /// Returns the error for a group that was not found, with the reason for each address.
    pub(super) fn not_found(&self, failed: &SortedMap<String, ConnectError>) -> Error {
        let name = &self.name;
        let errors = || self.seeds.iter().filter_map(|seed| failed.get(seed));
        let worst =
            errors().max_by_key(|error| (error.is_permanent, error.code != Code::Unreachable));
        let code = worst.map_or(Code::Unreachable, |error| error.code);
        let reasons = self.seeds.iter().map(|seed| {
            let reason = failed.get(seed).map_or("no answer yet", |error| &error.reason);
            format!("{seed}: {reason}")
        });
        let reasons = reasons.collect::<Vec<_>>().join("; ");
        let help = match code {
            Code::Unreachable => "; start the nodes, or check that these are their peer ports",
            _ => "",
        };
        Error::new(code, format!("cannot connect to group {name:?}: {reasons}{help}"))
    }
}
