//! Moves the states of a family into a keyspace while the service runs. `docs/partitions.md` links to
//! this file.

use consensus_actors::{Family, Keyspace, MemoryCluster, Result, prelude::*};

#[derive(Debug, PartialEq, Serialize, Deserialize, Deterministic)]
struct Moved;

#[derive(Clone, Default, Serialize, Deserialize, Deterministic, Replicated)]
#[replica(keyed = String)]
struct Wallet {
    cents: u64,
    is_moved: bool,
}

#[replicated]
impl Wallet {
    #[command]
    fn deposit(&mut self, cents: u64) -> Result<u64, Moved> {
        if self.is_moved {
            return Err(Moved);
        }
        self.cents += cents;
        Ok(self.cents)
    }

    #[command(tx, program_only)]
    fn move_out(&mut self) -> Result<Self, Moved> {
        let former = std::mem::replace(self, Self { cents: 0, is_moved: true });
        if former.is_moved { Err(Moved) } else { Ok(former) }
    }
}

#[derive(Partition)]
struct Tenant {
    wallets: Table<Wallet>,
}

#[replicated]
impl Tenant {
    #[procedure(program_only)]
    fn move_in(&mut self, name: String, #[arg(replies)] former: Vec<Result<Wallet, Moved>>) {
        for wallet in former.into_iter().flatten() {
            // The keyspace may have received money for this wallet already.
            self.wallets.get_mut(&name).cents += wallet.cents;
        }
    }
}

async fn move_wallet(old: &Family<Wallet>, new: &Keyspace<Tenant>, name: &str) -> Result {
    let transaction = new.transaction().call(old.at(name).move_out());
    match transaction.then(new.at("acme").move_in(name.to_owned())).commit().await {
        Err(error) if error.refusal() == Some(Moved) => Ok(()),
        result => result.map(drop),
    }
}

// Goal: a state moves once, and its former place takes no more commands.
#[tokio::test]
async fn state_moves_once() -> Result {
    let cluster = MemoryCluster::start(1)?;
    let old = cluster.nodes()[0].family::<Wallet>("wallets").await?;
    let new = cluster.nodes()[0].keyspace::<Tenant>("tenants").await?;
    assert_eq!(old.at("ada").deposit(5).await?, Ok(5));
    for expected in [6, 7] {
        move_wallet(&old, &new, "ada").await?;
        assert_eq!(old.at("ada").deposit(1).await?, Err(Moved));
        assert_eq!(new.wallets.at("acme/ada").deposit(1).await?, Ok(expected));
    }
    Ok(())
}
