use consensus_actors::{eventual::*, prelude::*};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual)]
struct Cart {
    total: i64,
}

#[replicated]
impl Cart {
    #[query]
    fn total(&self) -> i64 {
        self.total
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual)]
struct Stock {
    count: Counter,
}

#[replicated]
impl Stock {
    #[command(tx)]
    fn add(&mut self, by: i64, cx: &mut Cx) {
        self.count.add(cx, by);
    }

    #[query(read = lease)]
    fn count(&self) -> i64 {
        self.count.value()
    }
}

fn main() {}
