//! The state machine of simulated transactions: bank accounts.

use serde::{Deserialize, Serialize};

use crate::{
    base::interface::{Argument, Interface, Operation},
    state::{
        keyed::Keyed,
        state_machine::{Cx, StateMachine},
    },
};

/// The accounts of a group.
pub(super) type Accounts = Keyed<Account>;

/// An account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Account {
    pub(super) balance: u64,
    /// How many commands were applied to the account. Refused ones count, so that a test can see
    /// whether they left a change.
    pub(super) version: u64,
    /// The position in the log that the last command was told.
    changed_at: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Command {
    /// Adds an amount.
    Deposit { amount: u64 },
    /// Removes an amount, or refuses if the balance is lower.
    Withdraw { amount: u64 },
    /// Adds an amount. It cannot be part of a transaction.
    Credit { amount: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Query {
    Read,
}

/// The account after a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    Done(Account),
    Refused(Account),
}

const AMOUNT: &[Argument] = &[Argument { name: "amount", kind: "u64" }];

impl StateMachine for Account {
    type Command = Command;
    type Reply = Reply;
    type Query = Query;
    type Answer = Self;

    const INTERFACE: Interface = Interface {
        commands: &[
            Operation { name: "Deposit", arguments: AMOUNT, doc: "Adds an amount." },
            Operation { name: "Withdraw", arguments: AMOUNT, doc: "Removes an amount." },
            Operation { name: "Credit", arguments: AMOUNT, doc: "Adds an amount." },
        ],
        queries: &[Operation { name: "Read", arguments: &[], doc: "Returns the account." }],
    };

    fn apply(&mut self, cx: &mut Cx, command: Command) -> Reply {
        self.version += 1;
        self.changed_at = cx.index();
        let balance = match command {
            Command::Deposit { amount } | Command::Credit { amount } => {
                self.balance.checked_add(amount)
            }
            Command::Withdraw { amount } => self.balance.checked_sub(amount),
        };
        let Some(balance) = balance else { return Reply::Refused(self.clone()) };
        self.balance = balance;
        Reply::Done(self.clone())
    }

    fn answer(&self, Query::Read: Query) -> Self {
        self.clone()
    }

    fn is_transactional(command: &str) -> bool {
        matches!(command, "Deposit" | "Withdraw")
    }

    fn refuses(reply: &Reply) -> bool {
        matches!(reply, Reply::Refused(_))
    }
}
