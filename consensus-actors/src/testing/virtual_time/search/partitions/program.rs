//! A keyspace, written as a user would write it. Each till lists the operations that have changed it.

use consensus_actors::{Keyspace, Result, Sharding, Storage, prelude::*};

use crate::{config::table::SHARDING, testing::virtual_time::search::program::Release};

pub(super) const SHOPS: &str = "shops";

/// The number of tills in a partition.
pub(super) const TILLS: usize = 2;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, log = u64, changes)]
pub(in super::super) struct Till {
    notes: Vec<u64>,
}

#[replicated(pub(super))]
impl Till {
    /// Returns the position of the note, from 1.
    #[command(tx)]
    fn note(&mut self, id: u64, cx: &mut Cx<Self>) -> u64 {
        cx.append(id);
        self.notes.push(id);
        self.notes.len() as u64
    }

    #[query]
    fn length(&self) -> u64 {
        self.notes.len() as u64
    }

    /// The replica's invariants check that procedures update this index.
    #[index]
    fn last(&self) -> Option<u64> {
        self.notes.last().copied()
    }

    /// The lengths, by whether they are odd. So each note moves an amount to another value.
    #[total]
    fn lengths(&self) -> (bool, u64) {
        (self.notes.len() % 2 == 1, self.length())
    }
}

/// What the last sale of a partition has left. Its key is the id of that sale.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, changes)]
pub(in super::super) struct Slip {
    positions: [u64; TILLS],
}

#[replicated(pub(super))]
impl Slip {
    #[query]
    fn positions(&self) -> [u64; TILLS] {
        self.positions
    }
}

/// The notes of each till, and the keys and positions of the slips.
type Contents = ([Vec<u64>; TILLS], Vec<(String, [u64; TILLS])>);

#[derive(Partition)]
#[replica(keyed = u8)]
pub(in super::super) struct Shop {
    pub(super) slips: Table<Slip>,
    pub(super) tills: Table<Till>,
}

#[replicated(pub(super))]
impl Shop {
    /// Adds a note to all tills. Returns the replies of the earlier calls, and then its own positions.
    #[procedure]
    fn sell(
        &mut self,
        id: u64,
        is_refused: bool,
        #[arg(replies)] earlier: Vec<u64>,
        cx: &mut Cx<Self>,
    ) -> Result<Vec<u64>, ()> {
        let positions =
            std::array::from_fn(|till| self.tills.with(till, cx, |till, cx| till.note(id, cx)));
        for former in self.slips.scan().keys() {
            self.slips.delete(former);
        }
        self.slips.insert(id, Slip { positions });
        if is_refused { Err(()) } else { Ok([&earlier[..], &positions].concat()) }
    }

    #[query]
    fn lengths(&self) -> [u64; TILLS] {
        std::array::from_fn(|till| self.tills.get(till).length())
    }

    #[query]
    fn contents(&self) -> Contents {
        let with_positions = |key: String| (key.clone(), self.slips.get(key).positions);
        let slips = self.slips.scan().keys().into_iter().map(with_positions);
        (std::array::from_fn(|till| self.tills.get(till).notes.clone()), slips.collect())
    }
}

pub(in super::super) async fn host(node: &Node, release: Release) -> Result<Keyspace<Shop>> {
    let storage = if release.is_on_disk { Storage::Disk } else { Storage::Memory };
    let hosting = node.keyspace(SHOPS).storage(storage);
    let sharding = node.shared.settings.current().group(SHOPS).get(&SHARDING);
    if sharding == Sharding::Range { hosting.sharding(Sharding::Hash).await } else { hosting.await }
}
