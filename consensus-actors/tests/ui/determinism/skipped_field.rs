use std::marker::PhantomData;

use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Till {
    #[serde(skip)]
    last_payment: u64,
    #[serde(default, skip_serializing)]
    fees: u64,
    drawer: Drawer,
    // These two are accepted.
    #[serde(skip)]
    #[replica(trust = "no reply depends on it")]
    cache: u64,
    #[serde(skip)]
    marker: PhantomData<u64>,
}

#[derive(Clone, Default, Serialize, Deserialize, Deterministic)]
struct Drawer {
    #[serde(skip_deserializing)]
    coins: u64,
}

#[replicated]
impl Till {
    #[query]
    fn fees(&self) -> u64 {
        self.fees
    }
}

fn main() {}
