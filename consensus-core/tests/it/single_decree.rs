//! Checks that the tests of Basic Paxos and Fast Paxos have in common.

use std::{fmt::Debug, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Effect, Effects, Index, Input, NodeId, Process, RoleId, Submission, SubmitError, Ticket, Time,
    Token,
    codec::{Decode, Encode},
    paxos::{Ballot, CHOSEN, Control, PROPOSER, Round},
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use crate::{
    hostile::{boundary_value, check_any_bytes, check_damaged_encodings},
    runner::id,
};

/// How many runs of random inputs each role gets, and how many inputs a run has.
pub(crate) const ROUNDS: u64 = 400;
const STEPS: u64 = 150;

/// Draws a random value.
type Draw<T> = fn(&mut ChaCha8Rng) -> T;

pub(crate) fn number(rng: &mut ChaCha8Rng) -> u64 {
    boundary_value(rng, 6)
}

pub(crate) fn ballot(rng: &mut ChaCha8Rng) -> Ballot {
    let node = id(1 + rng.next_u64() % 5);
    Ballot { round: Round(number(rng)), node }
}

pub(crate) fn step<P: Process>(role: &mut P, input: Input<P>) -> Vec<Effect<P>> {
    let mut out = Effects::default();
    role.step(Time::ZERO, input, &mut out);
    out.drain().collect()
}

pub(crate) fn receive<P: Process>(
    role: &mut P,
    from: NodeId,
    message: P::Message,
) -> Vec<Effect<P>> {
    step(role, Input::Receive { from, message })
}

/// Checks the encodings of random messages and records, and decodes random bytes as both.
pub(crate) fn check_encodings<M, R>(draw_message: Draw<M>, draw_record: Draw<R>)
where
    M: Encode + Decode + PartialEq + Debug,
    R: Encode + Decode + PartialEq + Debug,
{
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..2_000 {
        let message = draw_message(&mut rng);
        let record = draw_record(&mut rng);
        check_damaged_encodings(&message, &mut rng);
        check_damaged_encodings(&record, &mut rng);
        let length = rng.next_u64() % 60;
        let any: Vec<u8> = (0..length).map(|_| (rng.next_u64() % 9) as u8).collect();
        check_any_bytes::<M>(&any);
        check_any_bytes::<R>(&any);
    }
}

/// Checks that no role reacts to a message of node 5, which is no member.
pub(crate) fn check_strangers_are_ignored<P: Process>(
    roles: [P; 3],
    draw_message: Draw<P::Message>,
) {
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    for mut role in roles {
        for _ in 0..500 {
            assert!(receive(&mut role, id(5), draw_message(&mut rng)).is_empty());
        }
    }
}

/// Draws any input that a host may hand to a role.
fn input<P: Process<Control = Control>>(
    rng: &mut ChaCha8Rng,
    seat: RoleId,
    written: Token,
    draw_message: Draw<P::Message>,
) -> Input<P> {
    let ticket = Ticket(rng.next_u64());
    match rng.next_u64() % 12 {
        0 => Input::Tick,
        1 => Input::Persisted { upto: Token(rng.next_u64() % (written.0 + 1)) },
        2 if seat == PROPOSER => {
            let command = Bytes::from_static(b"own");
            Input::Submit(vec![Submission { ticket, command }])
        }
        3 if seat == PROPOSER => Input::Control(Control::Read(vec![ticket])),
        _ => {
            let from = id(1 + rng.next_u64() % 6);
            Input::Receive { from, message: draw_message(rng) }
        }
    }
}

/// Gives a role random inputs, and calls `check` after each. Returns the time at the end, and the
/// records that the role has written.
pub(crate) fn run_random_inputs<P: Process<Control = Control>>(
    role: &mut P,
    seat: RoleId,
    round: u64,
    draw_message: Draw<P::Message>,
    mut check: impl FnMut(&P),
) -> (Time, Vec<(Token, P::Record)>) {
    let mut rng = ChaCha8Rng::seed_from_u64(round << 2 | u64::from(seat.0));
    let mut now = Time::ZERO;
    let mut records = Vec::new();
    let mut written = Token::default();
    for _ in 0..STEPS {
        now = now + Duration::from_millis(rng.next_u64() % 300);
        let mut out = Effects::default();
        role.step(now, input(&mut rng, seat, written, draw_message), &mut out);
        assert!(out.as_slice().len() < 40, "one input asks for little");
        for effect in out.drain() {
            if let Effect::Persist { token, record } = effect {
                assert_eq!(token, written.next(), "records are numbered without gaps");
                written = token;
                records.push((token, record));
            }
        }
        check(role);
    }
    (now, records)
}

/// Checks a proposer of node 1 at which two callers may wait. `chosen` reports a chosen value.
pub(crate) fn check_two_callers_may_wait<P: Process<Control = Control>>(
    mut role: P,
    chosen: P::Message,
) {
    let submission = |ticket| Submission { ticket, command: Bytes::from_static(b"x") };
    let submit = |ticket| Input::Submit(vec![submission(Ticket(ticket))]);
    let answered = |effects: Vec<Effect<P>>| {
        effects.into_iter().find_map(|effect| match effect {
            Effect::Answer { ticket, error } => Some((ticket, error)),
            _ => None,
        })
    };
    assert_eq!(answered(step(&mut role, submit(1))), None);
    let read = |ticket| Input::Control(Control::Read(vec![Ticket(ticket)]));
    assert_eq!(answered(step(&mut role, read(2))), None);
    let busy = |ticket| Some((Ticket(ticket), SubmitError::Busy { limit: 2 }));
    assert_eq!(answered(step(&mut role, submit(3))), busy(3));
    assert_eq!(answered(step(&mut role, read(4))), busy(4));

    // When a value is chosen, all waiting callers are answered. Later callers are answered at once.
    let effects = step(&mut role, Input::Receive { from: id(1), message: chosen });
    let ready = |effects: &[Effect<P>]| -> Vec<(Ticket, Index)> {
        let ready = effects.iter().filter_map(|effect| match effect {
            Effect::ReadReady { ticket, at } => Some((*ticket, *at)),
            _ => None,
        });
        ready.collect()
    };
    assert_eq!(ready(&effects), [(Ticket(1), CHOSEN), (Ticket(2), CHOSEN)]);
    assert_eq!(ready(&step(&mut role, submit(5))), [(Ticket(5), CHOSEN)]);
}
