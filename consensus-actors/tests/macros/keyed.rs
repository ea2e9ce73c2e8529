//! States of which a family has one for each key.

use consensus_actors::{KeyedState, Replicated as _, prelude::*};
use serde::de::DeserializeOwned;

#[derive(Serialize, Deserialize)]
struct AccountV1 {
    euros: u32,
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated, Deterministic)]
#[replica(
    protocol = raft,
    name = "konto",
    keyed = u64,
    version = 2,
    upcast = Account::of_v1,
    settings(deadline = "2s"),
    lock = "tests/macros/state.lock"
)]
struct Account {
    cents: u64,
}

impl Account {
    fn of_v1(former: AccountV1) -> Self {
        Self { cents: u64::from(former.euros) * 100 }
    }
}

#[replicated]
impl Account {
    #[command(tx, since = 2)]
    fn deposit(&mut self, cents: u64) -> Result<u64, u64> {
        self.cents = self.cents.checked_add(cents).ok_or(self.cents)?;
        Ok(self.cents)
    }

    #[query]
    fn balance(&self) -> u64 {
        self.cents
    }
}

trait Part: Serialize + DeserializeOwned + Deterministic + Clone + Default + Send + 'static {}
impl Part for u8 {}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[serde(bound = "")]
#[replica(keyed = String)]
struct Parts<T: Part, const SIZE: u32> {
    parts: Vec<T>,
}

#[replicated]
impl<T: Part + PartialEq, const SIZE: u32> Parts<T, SIZE> {
    #[query]
    fn contains(&self, part: T) -> bool {
        self.parts.contains(&part)
    }

    #[index]
    fn parts(&self) -> Vec<T> {
        self.parts.clone()
    }
}

// Goal: a state has the type of its keys from the option `keyed`, also with other options and with
// type parameters.
#[test]
fn keyed_states_have_keys() {
    fn key<S: KeyedState>(key: S::Key) -> String {
        assert!(S::IS_KEYED);
        key.to_string()
    }
    let _ = |family: consensus_actors::Family<Parts<u8, 3>>| family.by_parts().equal(1);
    assert_eq!(key::<Account>(7), "7");
    assert_eq!(key::<Parts<u8, 3>>("a".to_owned()), "a");
    assert_eq!((Account::NAME, Account::VERSION, Account::SETTINGS.len()), ("konto", 2, 1));
}
