//! A program whose calls may end or block their nodes.

use std::time::Duration;

use consensus_actors::{
    Family, Result, Storage,
    effects::{Sink, Target},
    prelude::*,
};

use super::super::{plan::Plan, program::Release};
use crate::{
    config::{protocols::Protocol, sharding::Sharding},
    testing::virtual_time::bad_calls::{strike, strike_task},
};

/// The family that gets the bad calls.
pub(in super::super) const MINES: &str = "mines";

/// An innocent family of the same type.
const MEADOWS: &str = "meadows";

/// Takes the key of a mine and an id, and lets that mine note the id.
const DIGGER: Sink<(String, u64)> = Sink::named("digger");

/// Lists the ids of the commands that have changed it.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
pub(in super::super) struct Field {
    notes: Vec<u64>,
}

#[replicated(pub(in super::super))]
impl Field {
    #[command(tx)]
    fn note(&mut self, id: u64) {
        self.notes.push(id);
        strike(id);
    }

    #[command(tx)]
    fn note_safely(&mut self, id: u64) {
        self.notes.push(id);
    }

    #[command]
    fn note_later(&mut self, id: u64, cx: &mut Cx<Self>) {
        cx.schedule(id.to_string(), cx.time() + Duration::from_secs(1), field::Note { id });
    }

    #[query]
    fn has(&self, id: u64) -> bool {
        strike(id);
        self.notes.contains(&id)
    }

    #[query]
    fn notes(&self) -> Vec<u64> {
        self.notes.clone()
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(outbox)]
pub(super) struct Courier {
    sent: u64,
}

#[replicated(pub(super))]
impl Courier {
    #[command]
    fn send_note(&mut self, key: String, id: u64, cx: &mut Cx<Self>) {
        self.sent += 1;
        cx.send(Target::<Field>::named(MINES).at(key), field::Note { id });
    }

    #[command]
    fn hire_digger(&mut self, key: String, id: u64, cx: &mut Cx<Self>) {
        self.sent += 1;
        cx.send(DIGGER, (key, id));
    }
}

#[derive(Clone)]
pub(in super::super) struct Fields {
    pub(in super::super) mines: Family<Field>,
    pub(super) meadows: Family<Field>,
    pub(super) courier: Option<CourierClient>,
}

impl Fields {
    pub(in super::super) async fn host(node: &Node, plan: &Plan, release: Release) -> Result<Self> {
        let storage = if release.is_on_disk { Storage::Disk } else { Storage::Memory };
        let mines = node.family::<Field>(MINES).groups(1).sharding(plan.sharding);
        let mines = mines.each(move |group| group.storage(storage)).await?;
        let meadows = node.family::<Field>(MEADOWS).groups(1).sharding(Sharding::Fixed).await?;
        // Only scenarios send messages, and PBFT has none.
        let has_courier = plan.is_lean && release.protocol != Protocol::Pbft;
        let courier = if has_courier { Some(node.host::<Courier>("courier").await?) } else { None };
        if has_courier {
            let mines = mines.clone();
            node.sink(DIGGER, async move |message| {
                let (key, id) = message.value;
                strike_task(id).await;
                mines.at(key).note_safely(id).key(id.to_string()).await
            })?;
        }
        Ok(Self { mines, meadows, courier })
    }
}
