use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(log = i64)]
struct Counter {
    value: i64,
}

#[replicated]
impl Counter {
    #[command]
    fn add(&mut self, by: i64) {
        self.value += by;
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Account {
    cents: i64,
}

#[replicated]
impl Account {
    #[command]
    fn deposit(&mut self, cents: i64) {
        self.cents += cents;
    }

    #[total]
    fn money(&self) -> (u8, u8, i64) {
        (0, 0, self.cents)
    }
}

fn main() {}
