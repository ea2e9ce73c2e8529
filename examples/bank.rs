//! A bank: each account is a replicated actor, and money is moved by transactions.
//!
//! ```console
//! $ cargo run --release -p examples --example bank -- dev          # three nodes on this machine
//! $ cargo run --release -p examples --example bank -- call bank balance --key alice
//! 1000
//! $ cargo run --release -p examples --example bank -- tx run bank/alice withdraw cents=30 \
//!     + bank/bob deposit cents=30 --idempotency-key order-17 --scope bank/alice
//! {"Ok":970}
//! 1030
//! ```
//!
//! Each node also moves money between random accounts, and prints the total. Kill any node with
//! `kill -9`, even in the middle of a transfer: the total stays the same. With `TRANSFERS=0` in the
//! environment, nodes move no money by themselves.

use std::{io::Write, time::Duration};

use consensus_actors::{Family, prelude::*};
use twox_hash::XxHash3_64;

/// The accounts, and the cents that each has at the beginning.
const ACCOUNTS: [&str; 8] = ["alice", "bob", "carol", "dave", "erin", "frank", "grace", "heidi"];
const FIRST_CENTS: u64 = 1_000;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[consensus_actors::main]
async fn main(node: Node) -> consensus_actors::Result {
    let bank = node.family::<Account>("bank").await?;
    if std::env::var("TRANSFERS").as_deref() != Ok("0") {
        node.arbiter().spawn(move_money(bank, node.id()));
    }
    node.run().await
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = raft, keyed = String)]
struct Account {
    is_open: bool,
    cents: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum BankError {
    Short { have: u64 },
}

#[replicated]
impl Account {
    /// Opens the account and adds these cents to it, unless it is open.
    #[command]
    fn open(&mut self, cents: u64) -> bool {
        if self.is_open {
            return false;
        }
        self.is_open = true;
        self.cents += cents;
        true
    }

    /// Takes `cents` out of the account, and returns the balance.
    #[command(tx)]
    fn withdraw(&mut self, cents: u64) -> Result<u64, BankError> {
        let short = BankError::Short { have: self.cents };
        self.cents = self.cents.checked_sub(cents).ok_or(short)?;
        Ok(self.cents)
    }

    /// Puts `cents` into the account, and returns the balance.
    #[command(tx)]
    fn deposit(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }

    /// Returns the balance.
    #[query]
    fn balance(&self) -> u64 {
        self.cents
    }
}

/// Moves `cents` from one account to another: on both sides, or on neither.
async fn transfer(
    bank: &Family<Account>,
    from: &str,
    to: &str,
    cents: u64,
) -> consensus_actors::Result<(u64, u64)> {
    let withdraw = bank.at(from).withdraw(cents);
    let deposit = bank.at(to).deposit(cents);
    bank.transaction().call(withdraw).call(deposit).timeout("2s").commit().await
}

/// Does the same once for an order, however often it is called.
async fn pay(
    bank: &Family<Account>,
    order: &str,
    from: &str,
    to: &str,
    cents: u64,
) -> consensus_actors::Result<(u64, u64)> {
    let payer = bank.at(from);
    let payee = bank.at(to);
    let payment = bank.transaction().call(payer.withdraw(cents)).call(payee.deposit(cents));
    payment.key(order).scope(&payer).timeout("2s").commit().await
}

/// Returns the sum of all accounts, as it was at one moment.
async fn total(bank: &Family<Account>) -> consensus_actors::Result<u64> {
    let balances = ACCOUNTS.map(|name| bank.at(name).balance());
    let (balances,) = bank.transaction().calls(balances).commit().await?;
    Ok(balances.iter().sum())
}

/// Makes random transfers as long as the node runs. Now and then it prints the total of all
/// accounts, to show that no money is lost or created, even if nodes are killed.
async fn move_money(bank: Family<Account>, node: u64) {
    // Calls may fail while the cluster starts. Every node can repeat `open`, since only the first
    // one has an effect.
    for name in ACCOUNTS {
        while bank.at(name).open(FIRST_CENTS).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    let mut moved = 0;
    let mut refused = 0;
    let mut failed = 0;
    for number in 0..u64::MAX {
        let random = XxHash3_64::oneshot(format!("{node} {number}").as_bytes());
        // Different bits of `random` choose the two accounts and the amount.
        let account = |bits: u64| ACCOUNTS[bits as usize % ACCOUNTS.len()];
        let from = account(random);
        let to = account(random >> 16);
        let cents = (random >> 32) & 0xff;
        // Idempotency keys are kept for a day, so this endless loop uses only a few.
        let result = if number % 100 == 99 {
            pay(&bank, &format!("order-{node}-{number}"), from, to, cents).await
        } else {
            transfer(&bank, from, to, cents).await
        };
        match result {
            Ok(_) => moved += 1,
            // The account had too little money, so neither side has changed.
            Err(error) if error.refusal::<BankError>().is_some() => refused += 1,
            Err(_) => failed += 1,
        }
        if number % 1_000 == 0 {
            let total = match total(&bank).await {
                Ok(cents) => format!("{cents} cents"),
                Err(error) => error.to_string(),
            };
            let summary =
                format!("{moved} transfers, {refused} refused, {failed} failed; total: {total}");
            writeln!(std::io::stdout(), "node {node}: {summary}").ok();
        }
    }
}

// One account is linearizable, also where its commands are part of transactions.
#[simulate]
fn account_is_linearizable(sim: Sim<Account>) {}

#[test]
fn opening_keeps_an_earlier_deposit() {
    let mut account = Account::default();
    account.deposit(30);
    assert!(account.open(1_000));
    assert_eq!(account.balance(), 1_030);
}
