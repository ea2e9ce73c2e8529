//! Procedures among commands, transactions and queries, in a keyspace whose regions are split. All
//! must be atomic and strictly serializable (`history.rs`), and so must the reads of moments.

pub(super) mod history;
mod mirror;
mod moments;
pub(super) mod program;
mod scenarios;

use std::{cell::Cell, collections::BTreeMap, rc::Rc, time::Duration};

use consensus_actors::{Code, Keyspace, Outcome, Result};
use tokio::{task::JoinHandle, time::sleep};

use self::{
    mirror::Mirror,
    program::{SHOPS, Shop, TILLS, TillClient},
};
use super::{
    model::Key,
    rest::served,
    service::{Host, Service},
};
use crate::{
    node::regions::splitting::split_region,
    testing::virtual_time::{platform::spawn, random::Random},
};

/// A till is a [`Key`] whose `family` is its partition. Lower numbers have other meanings there.
const PARTITIONS: [usize; 4] = [3, 4, 5, 6];
const CALLERS: usize = 4;

/// An operation with an idempotency key is sent at most so many times.
const ATTEMPTS_MAX: usize = 4;

#[derive(Clone, Debug)]
enum Operation {
    /// A procedure, after a call to each of the `remote` tills.
    Sale {
        partition: usize,
        remote: Vec<Key>,
        is_refused: bool,
    },
    /// A transaction of commands.
    Notes(Vec<Key>),
    Command(Key),
    /// A query of a partition.
    Count(usize),
    /// A transaction of queries.
    Audit(Vec<Key>),
}

fn tills_of(partition: usize) -> Vec<Key> {
    (0..TILLS).map(|number| Key { family: partition, number }).collect()
}

fn till(shops: &Keyspace<Shop>, key: &Key) -> TillClient {
    shops.tills.at(format!("{}/{}", key.family, key.number))
}

impl Operation {
    fn draw(random: &mut Random) -> Self {
        let mut tills = Vec::from_iter(PARTITIONS.into_iter().flat_map(tills_of));
        random.shuffle(&mut tills);
        let partition = tills[0].family;
        match random.between(0, 9) {
            0..=4 => {
                tills.retain(|till| till.family != partition);
                tills.truncate(random.pick(&[0, 0, 1, 2]));
                Self::Sale { partition, remote: tills, is_refused: random.chance(100) }
            }
            5 | 6 => Self::Notes(tills[..2].to_vec()),
            7 => Self::Command(tills[0]),
            8 => Self::Count(partition),
            _ => Self::Audit(tills[..4].to_vec()),
        }
    }

    fn is_read(&self) -> bool {
        matches!(self, Self::Count(_) | Self::Audit(_))
    }

    /// Returns the tills in the order of the replies.
    fn tills(&self) -> Vec<Key> {
        match self {
            Self::Sale { partition, remote, .. } => [remote.clone(), tills_of(*partition)].concat(),
            Self::Notes(tills) | Self::Audit(tills) => tills.clone(),
            Self::Command(till) => vec![*till],
            Self::Count(partition) => tills_of(*partition),
        }
    }

    /// Returns a position or a length for each till.
    async fn run(self, shops: Keyspace<Shop>, id: u64, has_key: bool) -> Result<Vec<u64>> {
        let notes = |tills: &[Key]| {
            let transaction =
                shops.transaction().calls(tills.iter().map(|key| till(&shops, key).note(id)));
            if has_key { transaction.key(id.to_string()) } else { transaction }
        };
        match self {
            Self::Sale { partition, remote, is_refused } => {
                let sale = shops.at(partition as u8).sell(id, is_refused);
                let (earlier, all) = notes(&remote).then(sale).commit().await?;
                assert!(
                    all.starts_with(&earlier),
                    "the procedure has got other replies than {earlier:?}"
                );
                Ok(all)
            }
            Self::Notes(tills) => Ok(notes(&tills).commit().await?.0),
            Self::Command(key) if has_key => {
                Ok(vec![till(&shops, &key).note(id).key(id.to_string()).await?])
            }
            Self::Command(key) => Ok(vec![till(&shops, &key).note(id).await?]),
            Self::Count(partition) => Ok(shops.at(partition as u8).lengths().await?.to_vec()),
            Self::Audit(tills) => {
                let lengths = tills.iter().map(|key| till(&shops, key).length());
                Ok(shops.transaction().calls(lengths).commit().await?.0)
            }
        }
    }
}

impl Host {
    fn shops(&self) -> Keyspace<Shop> {
        self.handles.shops.clone().expect("the plan has the keyspace")
    }
}

/// Makes one operation. With an idempotency key, it is sent to several nodes in turn.
async fn operate(service: &Service, operation: Operation, random: &mut Random) {
    let tills = operation.tills();
    let is_read = operation.is_read();
    let has_key = !is_read && service.plan.idempotency_keys_max > 1_000 && random.chance(400);
    let id = service.tills.borrow_mut().begin(if is_read { &[] } else { &tills });
    for _ in 0..if has_key { random.between(1, ATTEMPTS_MAX as u64) } else { 1 } {
        let Some(host) = service.any_host(random) else { continue };
        let result = host.process.run(operation.clone().run(host.shops(), id, has_key)).await;
        let mut history = service.tills.borrow_mut();
        match result {
            Some(Ok(lengths)) if is_read => history.read(id, &tills, &lengths),
            Some(Ok(positions)) => {
                history.wrote(id, &positions);
                if let Operation::Sale { remote, .. } = &operation {
                    service.machines.count(if remote.is_empty() {
                        "procedure"
                    } else {
                        "procedure after other calls"
                    });
                }
            }
            Some(Err(error)) => {
                let is_wrong = matches!(
                    error.code(),
                    Code::InvalidArgument | Code::KeyReused | Code::Panicked
                );
                assert!(!is_wrong, "operation {id}, {operation:?}, fails: {error}");
                let is_final = !has_key || error.code() == Code::Refused;
                if is_final && error.outcome() == Outcome::NotApplied {
                    history.failed(id);
                }
            }
            None => {}
        }
    }
}

/// Starts callers that work until `must_stop` is set, an operator who splits regions, and a reader of
/// moments and feeds.
pub(super) fn start_callers(
    service: &Rc<Service>,
    must_stop: &Rc<Cell<bool>>,
    random: &mut Random,
) -> Vec<JoinHandle<()>> {
    let start = |number: usize| {
        let service = Rc::clone(service);
        let must_stop = Rc::clone(must_stop);
        let mut random = random.fork();
        spawn(async move {
            let mut mirror = Mirror::new(!service.plan.work.is_empty());
            while !must_stop.get() {
                if number == 0 && random.chance(30) {
                    split(&service, &mut random);
                }
                if number == 1 && random.chance(200) {
                    moments::read_moment(&service, &mut mirror, &mut random).await;
                } else if number == 1 && random.chance(300) {
                    moments::follow(&service, &mut mirror, &mut random).await;
                }
                operate(&service, Operation::draw(&mut random), &mut random).await;
                sleep(Duration::from_millis(random.pick(&[1, 1, 20, 400]))).await;
            }
        })
    };
    (0..CALLERS).map(start).collect()
}

/// Asks for a split before a random partition, and does not wait for it. It may be refused.
fn split(service: &Service, random: &mut Random) {
    let Some(host) = service.any_host(random) else { return };
    let partition = random.pick(&PARTITIONS).to_string();
    spawn(async move {
        host.try_ask(async move |node| split_region(&node, SHOPS, Some(&partition)).await).await
    });
}

/// Checks the contents of the keyspace, in a cluster without faults and callers.
pub(super) async fn check(service: &Service) {
    let host = service.hosts().swap_remove(0);
    let mut notes = BTreeMap::new();
    for partition in PARTITIONS {
        let read = async || {
            let contents = host.shops().at(partition as u8).contents();
            host.ask(async move |_| contents.await).await
        };
        let (lists, slips) = served("the contents of a partition", read).await;
        assert!(slips.len() <= 1, "a sale has not deleted an earlier slip: {slips:?}");
        for (id, positions) in slips {
            for (list, position) in lists.iter().zip(positions) {
                let note = list.get(position as usize - 1).map(u64::to_string);
                assert_eq!(note.as_ref(), Some(&id), "a slip does not match its tills");
            }
        }
        notes.extend(tills_of(partition).into_iter().zip(lists));
    }
    service.tills.borrow_mut().check(&notes);

    let by_key =
        notes.into_iter().map(|(till, notes)| (format!("{}/{}", till.family, till.number), notes));
    let by_key = BTreeMap::from_iter(by_key);
    let copy_all = async || {
        let shops = host.shops();
        let by_key = by_key.clone();
        host.ask(async move |_| Mirror::new(true).check(&shops, &by_key).await).await
    };
    served("the feeds of the keyspace", copy_all).await;
}
