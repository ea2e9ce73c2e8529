use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed)]
struct Account {
    cents: u64,
}

#[replicated]
impl Account {
    #[query]
    fn balance(&self) -> u64 {
        self.cents
    }
}

fn main() {}
