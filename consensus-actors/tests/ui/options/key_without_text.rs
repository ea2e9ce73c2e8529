use consensus_actors::prelude::*;

struct Owner;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = Owner)]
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
