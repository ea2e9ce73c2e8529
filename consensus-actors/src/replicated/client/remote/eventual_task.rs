//! The task of a remote client of an eventual group. It calls one node until that is lost, or cannot
//! serve.
//!
//! After a lost connection, queries are sent to the next node. A command with an idempotency key is
//! repeated only at the node that took its first attempt. Any other command in progress ends with
//! an unknown outcome.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    NodeId, Outcome,
    client::{self, Attempt, Attempted, ClusterInfo, Response},
    codec::{Decode, DecodeError, Encode},
    eventual::{Action, Failure, RemoteAnswer, Request},
    sorted::SortedMap,
};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::{
    config::{ClientConfig, DEFAULT_DEADLINE, TIME_LIMIT, limit_to_key_lifetime},
    connection::{self, ConnectError, Connection, Event, PROBE_AFTER},
};
use crate::{
    base::error::{Code, Error, Result},
    group::{
        calls::pending_call::{CallReceiver, PendingCall, Responder, WAITING_MAX},
        eventual::request::Addressee,
    },
    net::transport::{
        Item, Kind,
        client_handshake::Host,
        external_client::{BATCH_BYTES, REQUESTS_MAX},
        framed_connection::FramedConnection,
        put_item,
    },
};

/// How long after a deadline the node's own answer is awaited. It says more than a timeout does.
const GRACE: Duration = Duration::from_millis(200);

/// The interval between ticks.
const TICK: Duration = Duration::from_millis(50);

struct OpenCall {
    request: Request,
    caller: Responder,
    deadline: Instant,
    /// The node that may have run the command.
    taken_by: Option<NodeId>,
    /// Whether the command was sent more than once.
    is_repeated: bool,
    /// How many nodes have sent the call on to another one.
    refusals: usize,
}

pub(super) struct EventualTask {
    config: ClientConfig,
    group: Addressee,
    connection: Connection,
    /// The known addresses. The first one is in use.
    addresses: VecDeque<String>,
    calls: BTreeMap<u64, OpenCall>,
    /// The calls that are not yet written to the present connection.
    unsent: VecDeque<u64>,
    last_call: u64,
    /// Whether the connected node cannot serve. It gets no further calls.
    is_leaving: bool,
}

/// Connects to the first address whose node accepts the client, and puts that address first.
pub(super) async fn find_node(
    config: &mut ClientConfig,
    deadline: Duration,
) -> Result<(FramedConnection, Host)> {
    let mut errors = SortedMap::<String, ConnectError>::new();
    let search = async {
        loop {
            for (place, address) in config.seeds.iter().enumerate() {
                match connection::connect(config, address.clone()).await {
                    Ok(found) => return Some((place, found)),
                    Err(error) => errors.insert(address.clone(), error),
                };
            }
            if errors.values().all(|error| error.is_permanent) {
                return None;
            }
            sleep(TIME_LIMIT.pause).await;
        }
    };
    let found = timeout(deadline, search).await.ok().flatten();
    let (place, found) = found.ok_or_else(|| config.not_found(&errors))?;
    config.seeds.rotate_left(place);
    Ok(found)
}

/// Returns the error of a command whose repeat has failed with `error`.
fn of_repeat(error: Error) -> Error {
    if error.outcome() != Outcome::NotApplied {
        return error;
    }
    let prefix = "the command may have run before the connection was lost, and its repeat failed: ";
    error.with_prefix(prefix).having(Outcome::Unknown)
}

impl EventualTask {
    pub(super) fn new(
        mut config: ClientConfig,
        has_keys: bool,
        (framed, host): (FramedConnection, Host),
    ) -> Self {
        config.greeting = config.greeting.for_cluster(Some(host.cluster.clone()));
        let id = config.group;
        let name = config.name.clone();
        Self {
            group: Addressee { id, name, has_keys, deadline: DEFAULT_DEADLINE },
            connection: Connection::established(framed, host),
            addresses: config.seeds.iter().cloned().collect(),
            config,
            calls: BTreeMap::new(),
            unsent: VecDeque::new(),
            last_call: 0,
            is_leaving: false,
        }
    }

    /// Handles calls until all clones of the client are dropped and all calls are answered.
    pub(super) async fn run(mut self, mut calls: CallReceiver) {
        let mut ticks = interval(TICK);
        let mut open = true;
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while open || !self.calls.is_empty() {
            tokio::select! {
                biased;
                event = self.connection.next() => self.on_event(event),
                _ = ticks.tick() => self.tick(),
                call = calls.recv(), if open => {
                    open = call.is_some();
                    let waiting = std::iter::from_fn(|| calls.try_recv().ok());
                    for (call, _permit) in call.into_iter().chain(waiting) {
                        self.start(call);
                    }
                }
            }
            self.connection.write_due_probe();
            self.write();
        }
    }

    fn start(&mut self, call: PendingCall) {
        if self.calls.len() >= WAITING_MAX {
            return call.refuse(Error::too_many_waiting(WAITING_MAX));
        }
        let call = limit_to_key_lifetime(call, self.config.key_lifetime);
        let request = match self.group.request(&call) {
            Ok(request) => request,
            Err(error) => return call.refuse(error),
        };
        let deadline = Instant::now() + crate::base::duration::bounded(request.timeout);
        self.last_call += 1;
        let call = OpenCall {
            request,
            caller: call.answer,
            deadline,
            taken_by: None,
            is_repeated: false,
            refusals: 0,
        };
        self.calls.insert(self.last_call, call);
        self.unsent.push_back(self.last_call);
    }

    fn tick(&mut self) {
        let now = Instant::now();
        self.fail(|call| call.deadline + GRACE <= now, "no node has answered before the deadline");
        // The outcome of a command would be lost with the connection.
        if self.is_leaving && self.calls.values().all(|call| call.taken_by.is_none()) {
            self.leave_node();
        }
        if self.connection.is_closed() {
            let address = self.addresses.front().cloned().expect("a client has an address");
            self.is_leaving = false;
            self.connection.open(&self.config, address);
        } else if let Err(error) = self.connection.check_silence(PROBE_AFTER) {
            self.on_lost(&error);
        }
    }

    /// Ends the calls for which `is_over` returns true.
    fn fail(&mut self, is_over: impl Fn(&OpenCall) -> bool, reason: &str) {
        for (_, call) in self.calls.extract_if(.., |_, call| is_over(call)) {
            let (outcome, advice) = match call.taken_by {
                Some(_) => (Outcome::Unknown, "the command may have run: read the state first"),
                None => (Outcome::NotApplied, "check that the nodes run, and call again"),
            };
            let message = format!("{:?}: {reason}; {advice}", self.group.name);
            call.caller.send(Err(Error::new(Code::Deadline, message).having(outcome)));
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Connected(host) if host.is_eventual => {
                let is_elsewhere =
                    |call: &OpenCall| call.taken_by.is_some_and(|node| node != host.node);
                self.fail(is_elsewhere, "the node that took the command is lost");
                self.unsent = self.calls.keys().copied().collect();
                self.config.key_lifetime = host.key_lifetime;
            }
            Event::Connected(_) | Event::ConnectFailed(_) => self.leave_node(),
            Event::Received(frame) => {
                if let Err(error) = self.on_frame(frame) {
                    self.on_lost(&error.into());
                }
            }
            Event::Written => {}
            Event::Lost(error) => self.on_lost(&error),
        }
    }

    fn leave_node(&mut self) {
        self.addresses.rotate_left(1);
        self.connection.close();
    }

    /// Prepares to send a call to the next node, after this one has not run it. Returns false if the
    /// caller gets the refusal, because all nodes were tried or an earlier attempt may have run.
    fn try_next_node(&mut self, number: u64) -> bool {
        self.is_leaving = self.addresses.len() > 1;
        let Some(call) = self.calls.get_mut(&number) else { return false };
        call.refusals += 1;
        if call.is_repeated || call.refusals >= self.addresses.len() {
            return false;
        }
        call.taken_by = None;
        true
    }

    fn on_lost(&mut self, error: &ConnectError) {
        tracing::debug!(group = %self.group.name, error = %error.reason, "the connection is lost");
        let has_no_key =
            |call: &OpenCall| call.taken_by.is_some() && call.request.idempotency_key.is_none();
        self.fail(has_no_key, "the connection to the node that took the command is lost");
        self.connection.close();
    }

    fn on_frame(&mut self, mut frame: Bytes) -> Result<(), DecodeError> {
        while !frame.is_empty() {
            let item = Item::decode(&mut frame)?;
            if item.kind == Kind::ClusterInfo {
                for address in ClusterInfo::decode_all(item.bytes)?.members.into_values() {
                    if !self.addresses.contains(&address) {
                        self.addresses.push_back(address);
                    }
                }
                continue;
            }
            let Response { attempt, result } = Response::decode_all(item.bytes)?;
            let answered = result.map_err(|_| DecodeError::Invalid("answer"))?;
            let RemoteAnswer(result) = RemoteAnswer::decode_all(answered.reply)?;
            let is_wrong_node = matches!(result, Err(Failure::NoReplica | Failure::StorageFull));
            if is_wrong_node && self.try_next_node(attempt.0) {
                continue;
            }
            if let Some(call) = self.calls.remove(&attempt.0) {
                let answer = self.group.answer(&call.request.key, result);
                let answer = if call.is_repeated { answer.map_err(of_repeat) } else { answer };
                call.caller.send(answer);
            }
        }
        Ok(())
    }

    /// Writes as many unsent calls as fit into one frame.
    fn write(&mut self) {
        let Self { connection, calls, unsent, group, .. } = self;
        let Some(node) = connection.host().map(|host| host.node) else { return };
        let Some(framed) = connection.writable() else { return };
        if unsent.is_empty() || self.is_leaving {
            return;
        }
        let now = Instant::now();
        framed.write_frame(|body| {
            // One more request of the largest size still fits into a frame.
            for _ in 0..REQUESTS_MAX {
                let Some(number) = unsent.pop_front_if(|_| body.len() < BATCH_BYTES / 2) else {
                    break;
                };
                let Some(call) = calls.get_mut(&number) else { continue };
                call.request.timeout = call.deadline.saturating_duration_since(now);
                if !matches!(call.request.action, Action::Query(_)) {
                    call.is_repeated = call.taken_by.replace(node).is_some();
                }
                let request = client::Request::Propose(call.request.encoded().into());
                put_item(
                    body,
                    group.id,
                    Kind::Request,
                    &Attempted { attempt: Attempt(number), request },
                );
            }
        });
    }
}
