use consensus_actors::{InTransaction, prelude::*};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Account {
    cents: u64,
    owner: String,
}

#[replicated]
impl Account {
    #[command(tx)]
    fn deposit(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }

    #[command]
    fn rename(&mut self, owner: String) {
        self.owner = owner;
    }

    #[query]
    fn balance(&self) -> u64 {
        self.cents
    }
}

fn add<R, K: InTransaction<R>>(_: Call<R, K>) {}

fn add_all(account: &AccountClient) {
    add(account.deposit(3));
    add(account.balance());
    add(account.rename("Ada".to_owned()));
}

fn main() {}
