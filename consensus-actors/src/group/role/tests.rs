use std::sync::mpsc;

use bytes::Bytes;
use consensus_core::{
    GroupId, Index, NodeId, Process, RecoverError, Time,
    codec::{DecodeError, put_u64, take_u64},
    role::{Next, Step},
};

use super::*;
use crate::{base::clock::MachineTimeSource, group::role_slot::InputSink};

/// A protocol with two roles that pass the slot to each other and check the order of their inputs.
#[derive(Clone, Debug)]
struct Relay;

/// The message of a sender. Its messages count up from 1.
#[derive(Clone, Debug)]
struct Count(u64);

impl Encode for Count {
    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.0);
    }
}

impl Decode for Count {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        take_u64(input).map(Self)
    }
}

#[derive(Debug, Default)]
struct RelayState {
    last: [u64; 2],
    hand_overs: u64,
}

#[derive(Debug)]
struct Ping;

#[derive(Debug)]
struct Pong;

#[derive(Debug)]
enum RelayRole {
    Ping(Ping),
    Pong(Pong),
}

impl Process for Relay {
    type Config = ();
    type Message = Count;
    type Record = Count;
    type Control = ();

    fn recover(
        (): (),
        _: Time,
        _: impl IntoIterator<Item = (Token, Count)>,
    ) -> Result<Self, RecoverError> {
        Ok(Self)
    }

    fn step(&mut self, _: Time, _: Input<Self>, _: &mut Effects<Self>) {}
}

impl Seated for Relay {
    type State = RelayState;
    type Role = RelayRole;

    fn into_parts(self) -> (RelayState, RelayRole) {
        (RelayState::default(), RelayRole::Ping(Ping))
    }

    fn preempt(
        _: &mut RelayState,
        _: Time,
        _: &Input<Self>,
        _: &mut Effects<Self>,
    ) -> Option<RelayRole> {
        None
    }

    fn status(state: &RelayState, role: &'static str) -> Status {
        let committed = Index(state.last.iter().sum());
        let term = state.hand_overs;
        Status { role, term, committed, last: committed, ..Status::default() }
    }
}

/// Handles a count and checks the order. Sometimes the role ends, either after it has handled the
/// count or before.
fn on_count(state: &mut RelayState, input: Input<Relay>, other: RelayRole) -> Next<Relay> {
    let Input::Receive { from, message: Count(count) } = input else { return Next::Stay };
    let last = &mut state.last[usize::try_from(from.number()).expect("small") - 1];
    // The count is passed on once without being handled. The other role must receive it next.
    if count.is_multiple_of(7_919) && state.hand_overs.is_multiple_of(2) {
        state.hand_overs += 1;
        return Next::Redeliver(other, Input::Receive { from, message: Count(count) });
    }
    assert_eq!(count, *last + 1, "an input was lost, doubled or reordered");
    *last = count;
    if count.is_multiple_of(997) {
        state.hand_overs += 1;
        return Next::Become(other);
    }
    Next::Stay
}

macro_rules! relay_role {
    ($role:ident, $name:literal, $other:expr) => {
        impl Step<Relay> for $role {
            fn name(&self) -> &'static str {
                $name
            }

            fn step(
                &mut self,
                state: &mut RelayState,
                _: Time,
                input: Input<Relay>,
                _: &mut Effects<Relay>,
            ) -> Next<Relay> {
                on_count(state, input, $other)
            }

            fn retire(&mut self, _: &mut RelayState, _: &mut Effects<Relay>) {}
        }

        impl From<$role> for RelayRole {
            fn from(role: $role) -> Self {
                Self::$role(role)
            }
        }

        impl TryFrom<RelayRole> for $role {
            type Error = RelayRole;

            fn try_from(relay_role: RelayRole) -> Result<Self, RelayRole> {
                match relay_role {
                    RelayRole::$role(role) => Ok(role),
                    other => Err(other),
                }
            }
        }

        impl Role<Relay> for $role {}
    };
}

relay_role!(Ping, "ping", RelayRole::Pong(Pong));
relay_role!(Pong, "pong", RelayRole::Ping(Ping));

impl Step<Relay> for RelayRole {
    fn name(&self) -> &'static str {
        "runner"
    }

    fn step(
        &mut self,
        state: &mut RelayState,
        now: Time,
        input: Input<Relay>,
        out: &mut Effects<Relay>,
    ) -> Next<Relay> {
        match self {
            Self::Ping(role) => role.step(state, now, input, out),
            Self::Pong(role) => role.step(state, now, input, out),
        }
    }

    fn retire(&mut self, _: &mut RelayState, _: &mut Effects<Relay>) {}
}

impl Hosted for Relay {
    fn start(role: RelayRole, context: Box<RoleContext<Self>>, first: bool) {
        match role {
            RelayRole::Ping(role) => RoleActor::launch(role, context, first),
            RelayRole::Pong(role) => RoleActor::launch(role, context, first),
        }
    }
}

/// Reports the status after each batch.
struct StatusReport(mpsc::Sender<Status>);

impl EffectSink<Relay> for StatusReport {
    fn persist(&mut self, _: &[(Token, Count)]) -> Option<Token> {
        None
    }
    fn send(&mut self, _: Drain<'_, (Address, Count)>) {}
    fn deliver(&mut self, _: Vec<ProtocolOutput>) {}
    fn compact(&mut self, _: Token) {}
    fn order(&mut self, _: Order) {}

    fn publish(&mut self, status: Status) {
        self.0.send(status).ok();
    }
}

// Goal: when a role ends in the middle of a batch, no input is lost, duplicated or reordered.
// Method: two threads send 200,000 inputs each, in batches of changing length, while the role
// changes hundreds of times. The roles check the order of each sender's inputs, and all must
// arrive.
#[test]
fn ended_role_loses_and_reorders_nothing() {
    const EACH: u64 = 200_000;
    let (report, reports) = mpsc::channel();
    let slot = Arc::new(RoleSlot::<Relay>::empty());
    let (started, ready) = mpsc::channel();
    let arbiter = actix::System::new();
    let actors = arbiter.block_on(async { actix_rt::Arbiter::new() });
    let of_actor = Arc::clone(&slot);
    actors.spawn_fn(move || {
        let labels = Labels { node: NodeId::new(1).expect("positive"), group: "relay".into() };
        let clock = NodeClock::start(Arc::new(MachineTimeSource));
        let sink = Box::new(StatusReport(report));
        RoleContext::start(Relay, of_actor, clock, Token(0), sink, labels);
        started.send(GroupId::named("relay")).expect("the test waits");
    });
    ready.recv().expect("the actor has started");

    let senders = [1_u64, 2].map(|sender| {
        let slot = Arc::clone(&slot);
        let from = NodeId::new(sender).expect("positive");
        std::thread::spawn(move || {
            let mut next = 1;
            let mut length = sender;
            while next <= EACH {
                length = length % 37 + 1;
                let batch = next..=EACH.min(next + length);
                next = batch.end() + 1;
                let receive = |count| Input::Receive { from, message: Count(count) };
                slot.send(batch.map(receive));
            }
        })
    });
    for sender in senders {
        sender.join().expect("a sender sends");
    }
    let done = reports.iter().find(|status| status.committed == Index(2 * EACH));
    let hand_overs = done.expect("everything arrives").term;
    assert!(hand_overs > 400, "the role changed only {hand_overs} times");
    slot.end_actors();
    actors.stop();
}
