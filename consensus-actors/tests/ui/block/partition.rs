use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Account {
    cents: u64,
}

#[replicated]
impl Account {
    #[procedure]
    fn clear(&mut self) {}
}

#[derive(Partition)]
#[replica(delete)]
struct Ledger {
    accounts: Table<Account>,
}

#[replicated]
impl Ledger {
    #[command]
    fn open(&mut self) {}

    #[procedure(tx)]
    fn close(&mut self) {}

    #[procedure]
    fn stamp(&mut self, _cx: &mut Cx) {}

    #[query]
    fn sum(&self, #[arg(replies)] _balances: Vec<u64>) {}
}

#[derive(Partition)]
struct Mixed {
    accounts: Table<Account>,
    total: u64,
}

fn main() {}
