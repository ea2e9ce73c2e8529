//! Tests of colocated roles: the roles of one node, hosted together. The roles here execute the
//! orders of a test.

use consensus_core::{
    Address, Effect, Effects, Index, Input, NodeId, Process, RecoverError, RoleId, Status, Time,
    Token,
    codec::{Decode, Encode},
    colocated_roles::{ColocatedRoles, Entry, Roles},
};

use crate::runner::id;

const LEFT: RoleId = RoleId(0);
const RIGHT: RoleId = RoleId(1);

/// An order for a role.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Order {
    /// Write a record.
    Write,
    /// Send these orders to a role of the same node, once this record of the sender is durable.
    Tell(RoleId, Option<u64>, Vec<Self>),
    /// Send these orders to another node, once this record of the sender is durable.
    Send(Option<u64>, Vec<Self>),
    /// Allow the host to delete the records before this one.
    GiveUp(u64),
    /// Remember this text.
    Note(&'static str),
}

use Order::{GiveUp, Note, Send, Tell, Write};

/// A role that executes orders, and remembers the inputs that it received.
#[derive(Clone, Debug)]
struct ScriptedRole {
    written: u64,
    heard: Vec<String>,
}

impl Process for ScriptedRole {
    type Config = RoleId;
    type Message = Vec<Order>;
    type Record = Vec<u8>;
    type Control = ();

    fn recover(
        _: RoleId,
        _: Time,
        records: impl IntoIterator<Item = (Token, Vec<u8>)>,
    ) -> Result<Self, RecoverError> {
        let tokens: Vec<_> = records.into_iter().map(|(token, _)| token.0).collect();
        let written = tokens.last().copied().unwrap_or_default();
        let heard = tokens.iter().map(|token| format!("finds {token}")).collect();
        Ok(Self { written, heard })
    }

    fn step(&mut self, _: Time, input: Input<Self>, out: &mut Effects<Self>) {
        let orders = match input {
            Input::Receive { message, .. } => message,
            Input::Persisted { upto } => return self.heard.push(format!("durable {}", upto.0)),
            other => return self.heard.push(format!("{other:?}")),
        };
        let at = |node, seat| Address { node, seat };
        for order in orders {
            match order {
                Write => {
                    self.written += 1;
                    out.push(Effect::Persist { token: Token(self.written), record: vec![] });
                }
                Tell(seat, after, message) => {
                    let after = after.map(Token);
                    out.push(Effect::Send { to: at(id(1), seat), message, after });
                }
                Send(after, message) => {
                    let after = after.map(Token);
                    out.push(Effect::Send { to: at(id(2), RIGHT), message, after });
                }
                GiveUp(before) => out.push(Effect::Compact { before: Token(before) }),
                Note(what) => self.heard.push(what.into()),
            }
        }
    }
}

impl Roles for ScriptedRole {
    type Common = ();

    const SEATS: &'static [RoleId] = &[LEFT, RIGHT];

    fn configured((): &(), seat: RoleId) -> RoleId {
        seat
    }

    fn node((): &()) -> NodeId {
        id(1)
    }

    fn concerned<P: Process<Control = Self::Control>>(input: &Input<P>) -> &'static [RoleId] {
        if matches!(input, Input::Tick) { Self::SEATS } else { &[RIGHT] }
    }

    fn tell(&self, status: &mut Status) {
        status.last = status.last.max(Index(self.written));
    }
}

/// Two roles, and the effects that their host was asked for.
struct Harness {
    roles: ColocatedRoles<ScriptedRole>,
    effects: Vec<String>,
}

impl Harness {
    fn new(records: Vec<(Token, Entry<Vec<u8>>)>) -> Result<Self, RecoverError> {
        let roles = ColocatedRoles::recover((), Time::ZERO, records)?;
        Ok(Self { roles, effects: Vec::new() })
    }

    fn step(&mut self, input: Input<ColocatedRoles<ScriptedRole>>) {
        let mut out = Effects::default();
        self.roles.step(Time::ZERO, input, &mut out);
        for effect in out.drain() {
            self.effects.push(match effect {
                Effect::Persist { token, record: Entry { seat, token: own, .. } } => {
                    format!("#{} is {own:?} of {seat:?}", token.0)
                }
                Effect::Send { to, message, after } => {
                    assert_eq!(to.seat, message.seat);
                    format!("to {} after {:?}", to.node, after.map(|token| token.0))
                }
                Effect::Compact { before } => format!("compact before #{}", before.0),
                other => format!("{other:?}"),
            });
        }
    }

    fn order(&mut self, seat: RoleId, orders: &[Order]) {
        let message = consensus_core::colocated_roles::Addressed { seat, message: orders.to_vec() };
        self.step(Input::Receive { from: id(2), message });
    }

    fn persisted(&mut self, upto: u64) {
        self.step(Input::Persisted { upto: Token(upto) });
    }

    /// Returns and removes the effects since the last call.
    fn effects(&mut self) -> Vec<String> {
        std::mem::take(&mut self.effects)
    }

    fn heard(&self, seat: RoleId) -> &[String] {
        &self.roles.role(seat).expect("it is there").heard
    }
}

fn harness() -> Harness {
    Harness::new(Vec::new()).expect("nothing is wrong with nothing")
}

fn entry(number: u64, seat: RoleId, token: u64) -> (Token, Entry<Vec<u8>>) {
    (Token(number), Entry { seat, token: Token(token), record: vec![] })
}

// Goal: each role numbers its own records. The node numbers the records of all roles in one
// sequence. A message to another node waits for the record that it depends on, by the node's
// number.
#[test]
fn records_of_all_roles_have_one_order() {
    let mut harness = harness();
    harness.order(LEFT, &[Write]);
    harness.order(RIGHT, &[Write, Write, Send(Some(2), vec![])]);
    harness.order(LEFT, &[Write, Send(Some(2), vec![]), Send(None, vec![])]);
    let left = ["#1 is Token(1) of RoleId(0)", "#4 is Token(2) of RoleId(0)"];
    let right = ["#2 is Token(1) of RoleId(1)", "#3 is Token(2) of RoleId(1)"];
    let sent = ["to n2 after Some(3)", "to n2 after Some(4)", "to n2 after None"];
    assert_eq!(
        harness.effects(),
        [left[0], right[0], right[1], sent[0], left[1], sent[1], sent[2]]
    );
    assert_eq!(harness.roles.last(), Token(4));
    assert_eq!(harness.roles.status().last, Index(2));

    // Each role receives its own number.
    harness.persisted(3);
    assert_eq!(harness.heard(LEFT), ["durable 1"]);
    assert_eq!(harness.heard(RIGHT), ["durable 2"]);
    harness.persisted(3);
    harness.persisted(4);
    assert_eq!(harness.heard(LEFT), ["durable 1", "durable 2"]);
    assert_eq!(harness.heard(RIGHT), ["durable 2"]);

    // A message that depends on a durable record is sent at once.
    harness.order(LEFT, &[Send(Some(2), vec![])]);
    assert_eq!(harness.effects(), ["to n2 after None"]);
}

// Goal: messages between roles of one node are delivered within the step, in the order in which
// they were sent, and never reach the host. Messages that wait for records are delivered once those
// are durable, in the order of the records.
#[test]
fn messages_between_roles_are_delivered_in_the_step() {
    let mut harness = harness();
    let answer = Tell(LEFT, None, vec![Note("answered")]);
    harness.order(LEFT, &[Tell(RIGHT, None, vec![Note("asked"), answer]), Note("first")]);
    assert_eq!(harness.heard(RIGHT), ["asked"]);
    assert_eq!(harness.heard(LEFT), ["first", "answered"]);
    assert_eq!(harness.effects(), [""; 0]);

    let later = |what| Tell(RIGHT, Some(1), vec![Note(what)]);
    let latest = Tell(RIGHT, Some(2), vec![Note("latest")]);
    harness.order(LEFT, &[Write, later("one"), Write, latest, later("two")]);
    harness.order(LEFT, &[Tell(RIGHT, None, vec![Note("at once")])]);
    assert_eq!(harness.heard(RIGHT), ["asked", "at once"]);
    harness.effects();
    harness.persisted(2);
    assert_eq!(harness.heard(RIGHT), ["asked", "at once", "one", "two", "latest"]);
    assert_eq!(harness.heard(LEFT), ["first", "answered", "durable 2"]);
    assert_eq!(harness.effects(), [""; 0]);
}

// Goal: a message is delivered as soon as its record is durable, although an earlier message still
// waits for a later record.
#[test]
fn messages_wait_for_their_own_records_only() {
    let mut harness = harness();
    let told = |after, what| Tell(RIGHT, Some(after), vec![Note(what)]);
    harness.order(LEFT, &[Write, Write, told(2, "late"), told(1, "early")]);
    harness.persisted(1);
    assert_eq!(harness.heard(RIGHT), ["early"]);
    harness.persisted(2);
    assert_eq!(harness.heard(RIGHT), ["early", "late"]);
}

// Goal: the host is asked to delete records as soon as no role needs them, and only once.
#[test]
fn records_are_released_when_no_role_needs_them() {
    let mut harness = harness();
    harness.order(LEFT, &[Write, Write]);
    harness.order(RIGHT, &[Write]);
    harness.order(LEFT, &[Write]);
    harness.persisted(4);
    harness.effects();
    harness.order(RIGHT, &[GiveUp(1)]);
    assert_eq!(harness.effects(), [""; 0]);
    harness.order(LEFT, &[GiveUp(3)]);
    assert_eq!(harness.effects(), ["compact before #3"], "the other's is #3");
    harness.order(LEFT, &[GiveUp(3)]);
    assert_eq!(harness.effects(), [""; 0]);
    harness.order(RIGHT, &[Write, GiveUp(2)]);
    assert_eq!(harness.effects(), ["#5 is Token(2) of RoleId(1)", "compact before #4"]);

    // Deleted records count as durable, so messages that depend on them are sent at once.
    harness.order(LEFT, &[Write, Send(Some(2), vec![]), Send(Some(4), vec![])]);
    let written = "#6 is Token(4) of RoleId(0)";
    assert_eq!(harness.effects(), [written, "to n2 after None", "to n2 after Some(6)"]);
}

// Goal: after a restart, each role receives its own records under its own numbers. The role and the
// node continue their numbering.
#[test]
fn restart_gives_each_role_its_records() {
    let records = vec![entry(7, RIGHT, 4), entry(8, LEFT, 2), entry(9, RIGHT, 5)];
    let mut harness = Harness::new(records).expect("they fit");
    assert_eq!(harness.heard(LEFT), ["finds 2"]);
    assert_eq!(harness.heard(RIGHT), ["finds 4", "finds 5"]);
    harness.order(RIGHT, &[Send(Some(5), vec![]), Write, Send(Some(6), vec![]), GiveUp(5)]);
    let written = "#10 is Token(6) of RoleId(1)";
    assert_eq!(
        harness.effects(),
        ["to n2 after None", written, "to n2 after Some(10)", "compact before #8"]
    );
}

// Goal: invalid records are refused: a record of an unknown role, or one that leaves a gap.
#[test]
fn records_that_do_not_fit_are_refused() {
    let contradiction = |records| Harness::new(records).err();
    let unknown = "the record belongs to an unknown role";
    assert_eq!(
        contradiction(vec![entry(1, RoleId(9), 1)]),
        Some(RecoverError::Contradiction { token: 1, reason: unknown })
    );
    let gap = "the record does not follow the previous one of its role";
    for token in [2, 4, 1] {
        let records = vec![entry(1, LEFT, 1), entry(2, LEFT, 2), entry(3, LEFT, token)];
        assert_eq!(
            contradiction(records),
            Some(RecoverError::Contradiction { token: 3, reason: gap })
        );
    }
}

// Goal: inputs reach the roles that they are for.
#[test]
fn inputs_reach_the_concerned_roles() {
    let mut harness = harness();
    harness.step(Input::Tick);
    harness.step(Input::Control(()));
    assert_eq!(harness.heard(LEFT), ["Tick"]);
    assert_eq!(harness.heard(RIGHT), ["Tick", "Control(())"]);
    // A message for an unknown role is ignored.
    harness.order(RoleId(9), &[Write]);
    assert_eq!(harness.effects(), [""; 0]);
}

// Goal: the encoded records of colocated roles differ from those of a protocol with one role.
#[test]
fn records_of_colocated_roles_are_recognized() {
    use consensus_core::{
        multi_paxos, paxos,
        raft::{self, Term},
    };
    let record = multi_paxos::Record::Round(paxos::Round(3));
    let entry = Entry { seat: RIGHT, token: Token(5), record };
    let bytes = entry.encoded();
    assert!(Entry::<multi_paxos::Record>::is_encoded_in(&bytes));
    assert_eq!(Entry::decode_all(bytes.into()), Ok(entry));
    let other = raft::Record::Vote { term: Term(1), voted_for: None }.encoded();
    assert!(!Entry::<multi_paxos::Record>::is_encoded_in(&other));
    let decoded = Entry::<multi_paxos::Record>::decode_all(other.into());
    assert!(decoded.is_err());
}
