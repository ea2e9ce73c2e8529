//! The commands of one client to one key keep their order, and do not delay those to other keys.

use std::collections::VecDeque;

use bytes::Bytes;
use consensus_core::{
    SubmitError, Time,
    client::{
        Answered, Ask, Attempt, CallError, Client, ClientEffect, Failure, OrderedBy, Request,
        RetryTimes, Sender, Terms,
    },
    replica::{Envelope, SESSION_LIFETIME},
    transaction::Decision,
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use super::harness::{Command, Group, ID, deposit, encode};
use crate::{
    driver::{DEADLINE, PAUSE, RETRY_AFTER},
    kv,
    runner::id,
};

#[derive(Clone, Copy)]
enum Form {
    Single,
    InBatch,
    WithKey,
    From(Sender),
}

/// A client, the only replica of its group, and the link between them.
struct World {
    client: Client<usize>,
    group: Group,
    now: Time,
    link: VecDeque<(Attempt, Bytes)>,
    /// The account of each call, and the balance in its reply.
    calls: Vec<(&'static str, Option<Result<u64, CallError>>)>,
    sent_count: usize,
}

impl World {
    /// Creates a client whose session is open.
    fn new() -> Self {
        let mut client = Client::new(RetryTimes { retry_after: RETRY_AFTER, pause: PAUSE });
        client.route(Some(id(1)));
        let mut world = Self {
            client,
            group: Group::new(1),
            now: Time::ZERO,
            link: VecDeque::new(),
            calls: Vec::new(),
            sent_count: 0,
        };
        world.credit("first", Form::Single);
        world.deliver_all();
        world.calls.clear();
        world.sent_count = 0;
        world
    }

    /// Adds 1 to an account, so the reply is the position of the command among those of its key.
    fn credit(&mut self, account: &'static str, form: Form) {
        let command = encode(account, Command::Credit { amount: 1 });
        let caller = self.calls.len();
        self.calls.push((account, None));
        let terms = Terms::new(self.group.now, self.now + DEADLINE * 100);
        let started = match form {
            Form::InBatch => self.client.call_in_batch(command, caller, terms),
            Form::Single => self.client.call(Ask::Command(command), caller, terms).map(drop),
            Form::From(sender) => {
                self.client.call_in_batch(command, caller, Terms { sender, ..terms })
            }
            Form::WithKey => {
                let ask = Ask::Keyed { key: format!("call {caller}").into(), command };
                self.client.call(ask, caller, terms).map(drop)
            }
        };
        started.expect("there is room");
    }

    fn flush(&mut self) {
        let mut effects = Vec::new();
        self.client.tick(self.now, &mut effects);
        self.client.flush(self.now, self.group.now, &mut effects);
        self.carry_out(effects);
    }

    fn carry_out(&mut self, effects: Vec<ClientEffect<usize>>) {
        for effect in effects {
            match effect {
                ClientEffect::Request { attempt, request: Request::Propose(entry), .. } => {
                    self.sent_count += 1;
                    self.link.push_back((attempt, entry));
                }
                ClientEffect::Request { request, .. } => panic!("{request:?} was not called"),
                ClientEffect::Finish { caller, result, .. } => {
                    let balance = |answered: Answered| {
                        rmp_serde::from_slice::<Result<u64, u64>>(&answered.reply).unwrap().unwrap()
                    };
                    self.calls[caller].1 = Some(result.map(balance));
                }
            }
        }
    }

    fn apply(&mut self, entry: Bytes) -> Result<Answered, Failure> {
        let reply = kv::apply(&mut self.group.replica, entry).expect("a command has a reply");
        reply.map(Answered::from).map_err(Failure::Rejected)
    }

    fn answer(&mut self, attempt: Attempt, result: Result<Answered, Failure>) {
        let mut effects = Vec::new();
        self.client.answered(self.now, attempt, result, &mut effects);
        self.carry_out(effects);
    }

    /// Serves requests in order, until the client sends none without a pause.
    fn deliver_all(&mut self) {
        self.flush();
        while let Some((attempt, entry)) = self.link.pop_front() {
            let result = self.apply(entry);
            self.answer(attempt, result);
            self.flush();
        }
    }

    fn balances(&self, account: &str) -> Vec<Option<u64>> {
        let of_account = self.calls.iter().filter(|(called, _)| *called == account);
        of_account.map(|(_, result)| result.clone().map(Result::unwrap)).collect()
    }

    fn assert_in_order(&self, account: &str) {
        let balances = self.balances(account);
        let expected = Vec::from_iter((1..=balances.len() as u64).map(Some));
        assert_eq!(balances, expected, "the balances of {account}");
    }
}

// Goal: keeping the order costs no round trip: all commands are sent before the first answer.
#[test]
fn commands_to_one_key_do_not_wait_for_each_other() {
    let mut world = World::new();
    for form in [Form::Single, Form::WithKey, Form::InBatch, Form::InBatch, Form::WithKey] {
        world.credit("x", form);
    }
    world.flush();
    assert_eq!(world.link.len(), 4);
    world.deliver_all();
    world.assert_in_order("x");
    assert_eq!(world.sent_count, 4);
}

// Goal: the commands behind a lost one wait for its repeat, and are sent again only once.
#[test]
fn lost_command_is_not_overtaken() {
    for form in [Form::Single, Form::WithKey] {
        let mut world = World::new();
        (0..100).for_each(|_| world.credit("x", form));
        world.flush();
        world.link.pop_front();
        world.deliver_all();
        assert_eq!(world.balances("x"), [None; 100]);

        world.now = world.now + RETRY_AFTER;
        world.deliver_all();
        world.assert_in_order("x");
        assert_eq!(world.sent_count, 200);
    }
}

// Goal: a lock cuts a batch. Later batches do not pass its rest, and other keys do not wait.
#[test]
fn locked_key_holds_back_only_its_own_commands() {
    let mut world = World::new();
    world.group.prepare(ID, vec![deposit("x", 1)]);
    for _ in 0..3 {
        ["y", "x", "y", "z"].into_iter().for_each(|account| world.credit(account, Form::InBatch));
        world.flush();
    }
    world.deliver_all();
    world.assert_in_order("y");
    world.assert_in_order("z");
    assert_eq!(world.balances("x"), [None; 3]);

    world.group.finish(ID, Decision::Abort);
    world.credit("x", Form::InBatch);
    world.deliver_all();
    world.now = world.now + PAUSE;
    world.deliver_all();
    world.assert_in_order("x");
}

// Goal: the calls of sinks and of the framework pass a command that a full group refuses. That
// command may be in a log, so it is repeated until there is room, which needs their calls.
#[test]
fn sinks_and_the_framework_do_not_wait_behind_callers() {
    for sender in [Sender::Sink, Sender::Framework] {
        let mut world = World::new();
        world.credit("x", Form::InBatch);
        for error in [SubmitError::LeadershipLost, SubmitError::Busy { limit: 1 }] {
            world.now = world.now + PAUSE;
            world.flush();
            let (attempt, _) = world.link.pop_front().unwrap();
            world.answer(attempt, Err(Failure::Refused(error)));
        }
        world.credit("x", Form::From(sender));
        world.deliver_all();
        assert_eq!(world.balances("x"), [None, Some(1)], "{sender:?}");
    }
}

// Goal: a caller learns of the lock even if its command has only waited behind a locked one.
#[test]
fn command_behind_a_locked_one_reports_the_lock() {
    let mut world = World::new();
    world.group.prepare(ID, vec![deposit("x", 1)]);
    world.credit("x", Form::Single);
    world.deliver_all();
    world.credit("x", Form::Single);
    world.deliver_all();
    world.now = world.now + DEADLINE * 100;
    world.flush();
    assert_eq!(
        world.calls,
        [("x", Some(Err(CallError::Locked))), ("x", Some(Err(CallError::Locked)))]
    );
}

// Goal: commands with idempotency keys do not depend on the session that orders them, even if an
// attempt may be in a log.
#[test]
fn keyed_commands_outlast_their_session() {
    let mut world = World::new();
    world.group.now = world.group.now + SESSION_LIFETIME * 2;
    (0..3).for_each(|_| world.credit("x", Form::WithKey));
    world.flush();
    world.link.clear();
    world.now = world.now + RETRY_AFTER;
    world.deliver_all();
    world.assert_in_order("x");
}

// Goal: without predecessors, a keyed command does not pass one whose session has expired.
#[test]
fn expired_session_keeps_the_order_without_predecessors() {
    let mut world = World::new();
    world.client.set_ordered_by(OrderedBy::Host);
    world.group.now = world.group.now + SESSION_LIFETIME * 2;
    [Form::Single, Form::WithKey].into_iter().for_each(|form| world.credit("x", form));
    world.flush();
    assert!(world.link.iter().all(|(_, entry)| Envelope::unordered(entry.clone()) == entry));
    world.deliver_all();
    world.assert_in_order("x");
}

// Goal: the order holds whatever the link does. Method: it loses, delays and refuses requests and
// loses answers, while a transaction locks a key again and again. Without the predecessors in the
// entries, the same runs must break the order.
#[test]
fn order_survives_any_link() {
    const ACCOUNTS: [&str; 3] = ["x", "y", "z"];
    let run = |seed: u64, change: fn(Bytes) -> Bytes| {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut draw = |count: usize| random.next_u32() as usize % count;
        let mut world = World::new();
        let mut lock = None;
        for step in 0..400 {
            match draw(10) {
                0..3 => {
                    let form = [Form::Single, Form::WithKey, Form::InBatch, Form::InBatch][draw(4)];
                    (0..=draw(3)).for_each(|_| world.credit(ACCOUNTS[draw(3)], form));
                }
                3 => world.now = world.now + [PAUSE, RETRY_AFTER][draw(2)],
                4 => match lock.take() {
                    Some(id) => drop(world.group.finish(id, Decision::Abort)),
                    None => {
                        let id = consensus_core::transaction::TransactionId(step);
                        world.group.prepare(id, vec![deposit("x", 1)]);
                        lock = Some(id);
                    }
                },
                _ => {
                    let Some((attempt, entry)) = world.link.remove(draw(3)) else { continue };
                    let refused = |error| Err(Failure::Refused(error));
                    match draw(12) {
                        0 => {}
                        1 => drop(world.apply(change(entry))),
                        2 => {
                            world.answer(attempt, refused(SubmitError::NotLeader { leader: None }))
                        }
                        3 => {
                            world.answer(attempt, refused(SubmitError::LeadershipLost));
                            world.link.push_back((attempt, entry));
                        }
                        _ => {
                            let result = world.apply(change(entry));
                            world.answer(attempt, result);
                        }
                    }
                }
            }
            world.flush();
        }
        lock.inspect(|id| drop(world.group.finish(*id, Decision::Abort)));
        while !world.client.is_idle() {
            world.now = world.now + RETRY_AFTER;
            world.deliver_all();
        }
        world
    };
    for seed in 0..40 {
        let world = run(seed, |entry| entry);
        ACCOUNTS.into_iter().for_each(|account| world.assert_in_order(account));
    }
    assert!((0..40).any(|seed| !run(seed, Envelope::unordered).balances("y").is_sorted()));
}
