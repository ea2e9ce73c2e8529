//! A program whose replicas diverge: two releases of a meter with an `upcast` that breaks the rule
//! for conversions, and a state whose commands depend on the node.
//!
//! Callers send encoded operations, so that they work with either release.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use consensus_actors::{Result, Storage, effects::Sink, prelude::*};

use super::{plan::Plan, program::Release};
use crate::{
    config::{protocols::Protocol, sharding::Sharding},
    testing::virtual_time::platform::current_node,
};

/// The family of meters.
pub(super) const METERS: &str = "meters";

/// The group of the [`Drifter`].
pub(super) const DRIFTER: &str = "drifter";

/// The node on which the [`Drifter`] behaves differently.
pub(super) const ODD_NODE: u64 = 3;

/// No node has this sink, so its messages stay in the outbox.
const NOWHERE: Sink<bool> = Sink::named("nowhere");

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "Meter", keyed = String)]
pub(super) struct OldMeter {
    unbilled: u64,
    visits: u64,
    padding: String,
}

#[replicated(pub(super))]
impl OldMeter {
    #[command]
    fn open(&mut self, padding_bytes: u32) {
        self.unbilled = 1;
        self.padding = "-".repeat(padding_bytes as usize);
    }

    #[command]
    fn bill(&mut self) {
        self.unbilled = 0;
    }

    #[command]
    fn visit(&mut self) {
        self.visits += 1;
    }
}

impl OldMeter {
    /// Makes an entry for 0, although the new release bills by removing all entries.
    fn into_v2(self) -> Meter {
        let Self { unbilled, visits, padding } = self;
        Meter { unbilled: [("calls".to_owned(), unbilled)].into(), visits, padding }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Replicated)]
#[replica(name = "Meter", keyed = String, version = 2, upcast = OldMeter::into_v2)]
pub(super) struct Meter {
    pub(super) unbilled: BTreeMap<String, u64>,
    pub(super) visits: u64,
    padding: String,
}

#[replicated(pub(super))]
impl Meter {
    #[command]
    fn open(&mut self, padding_bytes: u32) {
        self.unbilled = [("calls".to_owned(), 1)].into();
        self.padding = "-".repeat(padding_bytes as usize);
    }

    #[command]
    fn bill(&mut self) {
        self.unbilled.clear();
    }

    #[command]
    fn visit(&mut self) {
        self.visits += 1;
    }

    #[query]
    fn whole(&self) -> Self {
        self.clone()
    }

    /// The replica's invariants check that a repair updates this index.
    #[index]
    fn items(&self) -> u64 {
        self.unbilled.len() as u64
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(outbox)]
pub(super) struct Drifter {
    is_odd: bool,
}

fn runs_on_odd_node() -> bool {
    current_node() == Some(ODD_NODE)
}

#[replicated(pub(super))]
impl Drifter {
    /// Makes the replicas differ. Each other command spreads that difference to a table.
    #[command]
    fn drift(&mut self) {
        self.is_odd = runs_on_odd_node();
    }

    #[command]
    fn mail(&mut self, cx: &mut Cx<Self>) {
        cx.send(NOWHERE, self.is_odd);
    }

    #[command]
    fn remind(&mut self, cx: &mut Cx<Self>) {
        let due = cx.time() + Duration::from_secs(86_400);
        cx.schedule(self.is_odd.to_string(), due, drifter::Drift {});
    }

    #[command]
    fn draw(&mut self, cx: &mut Cx<Self>) -> Option<u64> {
        self.is_odd.then(|| cx.number())
    }

    #[command(tx)]
    fn vote(&mut self) -> Result<(), ()> {
        if self.is_odd { Err(()) } else { Ok(()) }
    }

    #[query]
    fn is_odd(&self) -> bool {
        self.is_odd
    }
}

/// The search repairs all states from one node, so each node needs a replica of each region.
pub(super) fn sharding(plan: &Plan) -> Sharding {
    if plan.is_lean || plan.nodes == 3 { plan.sharding } else { Sharding::Fixed }
}

pub(super) async fn host(node: &Node, plan: &Plan, release: Release) -> Result {
    let storage = if release.is_on_disk { Storage::Disk } else { Storage::Memory };
    if release.converts_meters {
        let meters = node.family::<Meter>(METERS).groups(1).sharding(sharding(plan));
        meters.each(move |group| group.storage(storage)).await?;
    } else {
        let meters = node.family::<OldMeter>(METERS).groups(1).sharding(sharding(plan));
        meters.each(move |group| group.storage(storage)).await?;
    }
    // PBFT has no messages.
    if release.protocol != Protocol::Pbft {
        node.host::<Drifter>(DRIFTER).await?;
    }
    Ok(())
}

/// Encodes a command or a query.
pub(super) fn operation(key: Option<&str>, name: &str, arguments: &[(&str, u32)]) -> Bytes {
    let operation = BTreeMap::from([(name, BTreeMap::from_iter(arguments.iter().copied()))]);
    let encoded = match key {
        Some(key) => rmp_serde::to_vec(&(key, operation)),
        None => rmp_serde::to_vec(&operation),
    };
    encoded.expect("it has plain values").into()
}
