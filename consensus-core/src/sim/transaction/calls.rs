//! What callers ask for: transactions, single commands and queries, drawn from the seed.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use serde::Serialize;

use super::accounts::{Command, Query};
use crate::{
    base::sorted,
    protocols::sim_hooks::random::Random,
    state::{
        keyed::ForKey,
        transaction::{Call, Role},
    },
};

/// The number of replicated groups. A service with an interface of its own comes after them.
pub(super) const GROUPS: usize = 4;
/// The position of the service among the groups.
pub(super) const SERVICE: usize = GROUPS;
/// The number of accounts in each group, and at the service.
pub(super) const ACCOUNTS: usize = 3;

/// What is done with an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Act {
    Change(Command),
    Read,
}

/// An operation on one account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) account: usize,
    pub(super) act: Act,
}

/// The steps of a transaction at one group or at the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Part {
    /// The position of the group.
    pub(super) group: usize,
    pub(super) role: Role,
    pub(super) steps: Vec<Step>,
}

/// A transaction that a caller asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Transaction {
    /// The parts, in the order in which they are locked.
    pub(super) parts: Vec<Part>,
    /// The group that stores the decision. It has no part if only the service changes.
    pub(super) home: usize,
    pub(super) key: Option<u64>,
}

/// What a caller asks for.
#[derive(Clone, Debug)]
pub(super) enum Ask {
    Transaction(Arc<Transaction>),
    /// One operation without a transaction. A command may have an idempotency key.
    Single {
        group: usize,
        step: Step,
        is_keyed: bool,
    },
}

/// Returns the name of an account.
pub(super) fn name(account: usize) -> String {
    format!("a{account}")
}

fn encode(operation: &impl Serialize) -> Bytes {
    rmp_serde::to_vec_named(operation).expect("operations can be encoded").into()
}

impl Step {
    /// Returns the operation as it is sent.
    pub(super) fn encoded(self) -> Bytes {
        match self.act {
            Act::Change(command) => encode(&ForKey(name(self.account), command)),
            Act::Read => encode(&ForKey(name(self.account), Query::Read)),
        }
    }

    /// Returns the operation as a call of a transaction.
    pub(super) fn call(self) -> Call {
        match self.act {
            Act::Change(_) => Call::Command(self.encoded()),
            Act::Read => Call::Query(self.encoded()),
        }
    }
}

impl Part {
    pub(super) fn calls(&self) -> Vec<Call> {
        self.steps.iter().map(|step| step.call()).collect()
    }

    pub(super) fn queries(&self) -> Vec<Bytes> {
        self.steps.iter().map(|step| step.encoded()).collect()
    }
}

impl Transaction {
    /// Returns the group and the account to which the idempotency key belongs, if it has a scope.
    pub(super) fn scope(&self) -> Option<(usize, usize)> {
        let key = self.key.filter(|key| key % 3 > 0)?;
        let part = self.changed().take(1 + key as usize % 2).last()?;
        Some((part.group, part.steps.first()?.account))
    }

    pub(super) fn roles(&self) -> Vec<Role> {
        self.parts.iter().map(|part| part.role).collect()
    }

    /// Returns the parts that change something.
    pub(super) fn changed(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|part| part.role != Role::Reader)
    }
}

/// Draws what the caller with this `number` asks for. Without faults nothing is refused.
#[cfg_attr(not(feature = "mutants"), inline)]
pub(super) fn draw(random: &mut Random, number: u64, has_faults: bool) -> Ask {
    let most = if has_faults { 40 } else { 10 };
    let amount = 1 + random.below(most);
    if random.happens(250_000) {
        let act = match random.below(4) {
            0 => Act::Change(Command::Credit { amount }),
            1 => Act::Change(Command::Withdraw { amount }),
            _ => Act::Read,
        };
        let group = random.place(GROUPS + 1);
        let account = draw_account(random);
        let is_keyed = act != Act::Read && random.happens(500_000);
        return Ask::Single { group, step: Step { account, act }, is_keyed };
    }
    let key = random.happens(300_000).then_some(number);
    Ask::Transaction(Arc::new(draw_transaction(random, amount, key)))
}

/// Draws an account. The first one is used most, so that transactions meet.
fn draw_account(random: &mut Random) -> usize {
    if random.happens(500_000) { 0 } else { random.place(ACCOUNTS) }
}

#[cfg_attr(not(feature = "mutants"), inline)]
fn draw_transaction(random: &mut Random, amount: u64, key: Option<u64>) -> Transaction {
    let only_reads = random.happens(150_000);
    let mut groups: Vec<usize> = (0..if only_reads { GROUPS } else { GROUPS + 1 }).collect();
    random.shuffle(&mut groups);
    groups.truncate(1 + random.place(4));
    sorted::sort(&mut groups);
    let mut parts: Vec<Part> = Vec::new();
    for group in groups {
        let is_read = only_reads || group != SERVICE && random.happens(250_000);
        let role = match group {
            SERVICE => Role::Service,
            _ if is_read => Role::Reader,
            _ => Role::Group,
        };
        let first = draw_account(random);
        let reads =
            (0..ACCOUNTS).filter(|account| is_read && *account == first || random.happens(150_000));
        let steps = reads.map(|account| Step { account, act: Act::Read }).collect();
        parts.push(Part { group, role, steps });
        if !is_read && let Some(part) = parts.last_mut() {
            // The amounts are set below.
            let act = Act::Change(Command::Deposit { amount });
            part.steps.push(Step { account: first, act });
        }
    }
    balance(&mut parts, amount);
    // A busy key can make any group the home, unless the transaction has readers.
    let has_readers = parts.iter().any(|part| part.role == Role::Reader);
    let has_early_home = !has_readers && amount.is_multiple_of(3);
    let mut groups = parts.iter_mut().filter(|part| part.role == Role::Group);
    let chosen = if has_early_home { groups.next() } else { groups.next_back() };
    let home = chosen.map(|home| {
        home.role = Role::Home;
        home.group
    });
    let home = home.unwrap_or_else(|| random.place(GROUPS));
    sorted::sort_by_key(&mut parts, |part| (part.role != Role::Service, part.group));
    Transaction { parts, home, key }
}

/// Makes the first changed account pay what the others get, so that the total stays the same.
fn balance(parts: &mut [Part], amount: u64) {
    let mut changed: Vec<&mut Vec<Step>> = parts
        .iter_mut()
        .filter(|part| part.role != Role::Reader)
        .map(|part| &mut part.steps)
        .collect();
    let others = changed.len().saturating_sub(1) as u64;
    let Some(steps) = changed.first_mut() else { return };
    let Some(last) = steps.last_mut() else { return };
    if others > 0 {
        last.act = Act::Change(Command::Withdraw { amount: amount * others });
    } else {
        // The only account pays itself.
        let paid = Step { act: Act::Change(Command::Withdraw { amount }), ..*last };
        steps.push(paid);
    }
}

/// Draws how long a caller waits.
pub(super) fn draw_time_limit(random: &mut Random, has_faults: bool) -> Duration {
    if has_faults {
        random.between(Duration::from_millis(200), Duration::from_secs(4))
    } else {
        Duration::from_secs(20)
    }
}
