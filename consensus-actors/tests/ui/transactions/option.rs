use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Account {
    cents: u64,
}

#[replicated]
impl Account {
    #[command(tx = true)]
    fn deposit(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }

    #[query(tx)]
    fn balance(&self) -> u64 {
        self.cents
    }
}

fn main() {}
