//! The accounts and the stock that the tests use.

use consensus_actors::{Family, MemoryCluster, Protocol, prelude::*};

/// An account for each key.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
pub(crate) struct Account {
    cents: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum BankError {
    Short { have: u64 },
}

#[replicated(pub(crate))]
impl Account {
    #[command(tx)]
    fn withdraw(&mut self, cents: u64) -> Result<u64, BankError> {
        let short = BankError::Short { have: self.cents };
        self.cents = self.cents.checked_sub(cents).ok_or(short)?;
        Ok(self.cents)
    }

    #[command(tx)]
    fn deposit(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }

    /// Changes the state, and then panics.
    #[command(tx)]
    fn break_down(&mut self) {
        self.cents = 0;
        panic!("it breaks down");
    }

    #[query]
    fn balance(&self) -> u64 {
        self.cents
    }
}

/// A state without keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = multi_paxos)]
pub(crate) struct Stock {
    left: u32,
}

#[replicated(pub(crate))]
impl Stock {
    #[command]
    fn fill(&mut self, count: u32) {
        self.left = count;
    }

    #[command(tx)]
    fn take(&mut self, count: u32) -> Result<u32, String> {
        self.left = self.left.checked_sub(count).ok_or("too few")?;
        Ok(self.left)
    }

    #[query]
    fn left(&self) -> u32 {
        self.left
    }
}

/// A cluster, with the clients of each node.
pub(crate) struct Bank {
    pub(crate) cluster: MemoryCluster,
    pub(crate) accounts: Vec<Family<Account>>,
    pub(crate) stock: Vec<StockClient>,
}

impl Bank {
    pub(crate) async fn open(groups: u64) -> Self {
        Self::open_under(Protocol::Raft, 3, groups).await
    }

    /// Opens a bank whose accounts use this protocol.
    pub(crate) async fn open_under(protocol: Protocol, nodes: u64, groups: u64) -> Self {
        let cluster = MemoryCluster::configured(nodes, |node| node.protocol(protocol)).unwrap();
        let mut accounts = Vec::new();
        let mut stock = Vec::new();
        for node in cluster.nodes() {
            accounts.push(node.family::<Account>("bank").groups(groups).await.unwrap());
            stock.push(node.host::<Stock>("stock").protocol(Protocol::MultiPaxos).await.unwrap());
        }
        Self { cluster, accounts, stock }
    }

    /// Returns the balance of an account.
    pub(crate) async fn balance(&self, name: &str) -> u64 {
        self.accounts[0].at(name).balance().await.unwrap()
    }
}
