use consensus_actors::prelude::*;

type Paid = Result<u64, String>;
type Moved<T> = Result<T, String>;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Account {
    cents: u64,
}

#[replicated]
impl Account {
    #[command(tx)]
    fn pay(&mut self, cents: u64) -> Paid {
        self.cents = self.cents.checked_sub(cents).ok_or("too little")?;
        Ok(self.cents)
    }

    #[command]
    fn repay(&mut self, cents: u64) -> Paid {
        self.pay(cents)
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Cell<T: Deterministic> {
    item: T,
}

#[replicated]
impl<T> Cell<T>
where
    T: Deterministic + Serialize + serde::de::DeserializeOwned + Clone + Default + Send + 'static,
{
    #[command(tx)]
    fn set(&mut self, item: T) -> Moved<T> {
        Ok(std::mem::replace(&mut self.item, item))
    }
}

fn main() {}
