//! Keyspaces and their procedures. The search over whole nodes checks them under faults.

mod migration;
mod moments;
pub(crate) mod outside;
mod procedures;
mod releases;
mod tables;
mod transactions;

use std::{collections::BTreeMap, time::Duration};

use consensus_actors::{
    Code, Keyspace, Result, Sharding, Storage,
    effects::{Sink, Target},
    prelude::*,
};

use crate::ports::free_address;

const ACCOUNTS: Target<Account> = Target::named("bank.accounts");
const BANK: Target<Bank> = Target::named("bank");
const AUDIT: Sink<u64> = Sink::named("audit");

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Deterministic)]
struct Short;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, events = u64, outbox, delete)]
struct Account {
    cents: u64,
}

#[replicated]
impl Account {
    #[command(tx)]
    fn deposit(&mut self, cents: u64, cx: &mut Cx<Self>) -> u64 {
        self.cents += cents;
        cx.emit(self.cents);
        self.cents
    }

    #[command(tx)]
    fn withdraw(&mut self, cents: u64) -> Result<u64, Short> {
        self.cents = self.cents.checked_sub(cents).ok_or(Short)?;
        Ok(self.cents)
    }

    #[command]
    fn own_key(&mut self, cx: &mut Cx<Self>) -> String {
        cx.send(AUDIT, self.cents);
        cx.key().to_owned()
    }

    #[query]
    #[index]
    fn balance(&self) -> u64 {
        self.cents
    }
}

/// Its command has the name of one of [`Account`], and other arguments.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, events = String)]
struct Note {
    text: String,
}

#[replicated]
impl Note {
    #[command]
    fn deposit(&mut self, text: String, cx: &mut Cx<Self>) {
        cx.emit(text.clone());
        self.text = text;
    }

    #[query(program_only)]
    fn text(&self) -> String {
        self.text.clone()
    }
}

#[derive(Partition)]
#[replica(events = String, outbox, lock = "tests/partitions/state.lock")]
struct Bank {
    notes: Table<Note>,
    accounts: Table<Account>,
}

#[replicated]
impl Bank {
    /// The deposit comes first, so that a refusal has something to undo.
    #[procedure]
    fn transfer(
        &mut self,
        from: String,
        to: String,
        cents: u64,
        cx: &mut Cx<Self>,
    ) -> Result<u64, Short> {
        self.accounts.with(&to, cx, |account, cx| account.deposit(cents, cx));
        self.notes.get_mut("").text = format!("{from} pays {to} in {}", cx.key());
        cx.emit(from.clone());
        self.accounts.get_mut(from).withdraw(cents)
    }

    #[procedure]
    fn collect(
        &mut self,
        #[arg(replies)] balances: Vec<Result<u64, Short>>,
        cents: u64,
    ) -> Result<Vec<u64>, Short> {
        let own = self.accounts.get_mut("own");
        own.cents += cents;
        if own.cents > 1_000 { Err(Short) } else { balances.into_iter().collect() }
    }

    #[procedure]
    fn fill(&mut self, count: u32, panics: bool) {
        (0..count).for_each(|number| self.accounts.get_mut(number).cents += 1);
        assert!(!panics, "on purpose");
    }

    /// Deletes the accounts with a prefix, and returns the two highest of the other keys.
    #[procedure]
    fn close(&mut self, prefix: String) -> Vec<String> {
        for key in self.accounts.scan().prefix(prefix).keys() {
            self.accounts.delete(key);
        }
        self.accounts.scan().descending().limit(2).keys()
    }

    /// Lets a timer of `name` and messages to `partition` each add a cent.
    #[procedure]
    fn promise(&mut self, name: String, partition: String, delay_ms: u64, cx: &mut Cx<Self>) {
        let due = cx.time() + Duration::from_millis(delay_ms);
        self.accounts
            .with(&name, cx, |_, cx| cx.schedule("gift", due, account::Deposit { cents: 1 }));
        cx.schedule("fill", due, bank::Fill { count: 1, panics: false });
        cx.send(ACCOUNTS.at(format!("{partition}/{name}")), account::Deposit { cents: 1 });
        cx.send(BANK.at(partition), bank::Fill { count: 1, panics: false });
    }

    /// Its reply can be encoded like an `Err`.
    #[procedure]
    fn credit(&mut self, name: String) -> BTreeMap<String, u64> {
        self.accounts.get_mut(&name).cents += 1;
        BTreeMap::from([(name, 1)])
    }

    #[query]
    fn total(&self) -> u64 {
        self.accounts.scan().keys().iter().map(|key| self.accounts.get(key).cents).sum()
    }
}

/// A node with its data directory.
pub(crate) struct Server {
    pub(crate) node: Node,
    pub(crate) peer_address: String,
    pub(crate) data: tempfile::TempDir,
}

impl Server {
    pub(crate) fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let peer_address = free_address();
        let builder = Node::builder().found_if_empty().peer(1, &peer_address).http("127.0.0.1:0");
        Self { node: builder.data(data.path()).start().unwrap(), peer_address, data }
    }

    pub(crate) fn erase(&self) {
        let mut path = "/v1/erase".to_owned();
        loop {
            let (status, answer) = outside::post(self, &path, serde_json::Value::Null);
            assert!(status < 300, "{answer}");
            let Some(cursor) = answer["next"].as_str() else { return };
            path = format!("/v1/erase?cursor={cursor}");
        }
    }

    /// Hosts the bank in one region.
    async fn bank(&self, storage: Storage) -> Keyspace<Bank> {
        let hosting = self.node.keyspace::<Bank>("bank").groups(1).sharding(Sharding::Hash);
        hosting.storage(storage).await.unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.node.stop();
    }
}

/// Runs a test with the bank in memory, and again on disk.
async fn in_both_storages(test: impl AsyncFn(&Server, Keyspace<Bank>) -> Result) -> Result {
    for storage in [Storage::Memory, Storage::Disk] {
        let server = Server::start();
        test(&server, server.bank(storage).await).await?;
    }
    Ok(())
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(30), future).await.expect("it ends in time")
}

pub(crate) fn code_of<T>(result: Result<T>) -> Option<Code> {
    result.err().map(|error| error.code())
}
