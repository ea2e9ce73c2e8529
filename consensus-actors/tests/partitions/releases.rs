//! Updates of a keyspace, in the simulation of a service.

use std::pin::Pin;

use consensus_actors::{
    Keyspace, Result,
    prelude::*,
    support::{Procedure, Transacts},
};

use super::code_of;

/// Defines a release of a keyspace, with the options and further fields of its types.
macro_rules! release {
    ($module:ident: [$($of_shop:tt)*] { $($table:ident)? }, [$($of_item:tt)*] { $($field:ident)? }) => {
        mod $module {
            use super::*;

            #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
            #[replica(keyed = String, $($of_item)*)]
            pub(super) struct Item {
                pub(super) sold: u64,
                $(#[serde(default)] $field: u64,)?
            }

            #[replicated]
            impl Item {
                #[query]
                fn sold(&self) -> u64 {
                    self.sold
                }
            }

            #[derive(Partition)]
            #[replica($($of_shop)*)]
            pub(super) struct Shop {
                items: Table<Item>,
                $($table: Table<Item>,)?
            }

            #[replicated]
            impl Shop {
                #[procedure]
                fn sell(&mut self, cx: &mut Cx<Self>) -> u32 {
                    self.items.get_mut("a").sold += 1;
                    if cx.version() > 2 {
                        $(self.$table.get_mut("a").sold += 1;)?
                        $(self.items.get_mut("a").$field += 1;)?
                    }
                    cx.version()
                }
            }

            pub(super) async fn start(node: &Node) -> Result<Seller> {
                let shop: Keyspace<Shop> = node.keyspace("shop").groups(1).await?;
                Ok(Box::new(move || shop.at("p").sell()))
            }

            #[allow(dead_code, reason = "only two releases are started so")]
            pub(super) async fn start_auditor(node: &Node) -> Result<Auditor> {
                let shop: Keyspace<Shop> = node.keyspace("shop").groups(1).await?;
                Ok(Box::new(move || {
                    let reads = [shop.items.at("q/a").sold(), $(shop.$table.at("q/a").sold())?];
                    let transaction = shop.transaction().calls(reads).then(shop.at("p").sell());
                    Box::pin(async move { transaction.commit().await.map(drop) })
                }))
            }
        }
    };
}

type Seller = Box<dyn Fn() -> Call<u32, Procedure<Transacts>>>;

/// Sells in a transaction that first reads each table.
type Auditor = Box<dyn Fn() -> Pin<Box<dyn Future<Output = Result>>>>;

release!(first: [version = 2] {}, [] {});
release!(careful: [version = 3] { returns }, [version = 3] { damaged });
release!(table_without_version: [version = 2] { returns }, [] {});
release!(without_table: [version = 4] {}, [version = 3] { damaged });
release!(version_of_keyspace: [version = 2] {}, [version = 2] { damaged });

// Goal: a new table and a new field are used once all nodes have them.
#[simulate(service = first::start, update_to = careful::start, seeds = 2)]
async fn careful_update_passes(sim: ServiceSim<Seller>) -> Result {
    sim.settle().await;
    assert_eq!(sim.any()().await?, 2);
    sim.callers(2, 60, async |sell, _| sell().await.map(drop)).await;
    sim.settle().await;
    assert_eq!(sim.any()().await?, 3);
    Ok(())
}

// Goal: a transaction that reads a new table is refused until all nodes have that, and stops none.
#[simulate(service = first::start_auditor, update_to = careful::start_auditor, seeds = 2, faults(none))]
async fn query_of_a_new_table_waits_for_the_update(sim: ServiceSim<Auditor>) -> Result {
    sim.settle().await;
    sim.callers(2, 60, async |audit, _| {
        let result = audit().await;
        assert_ne!(code_of(result.clone()), Some(Code::InvalidArgument), "{result:?}");
        result
    })
    .await;
    sim.settle().await;
    sim.any()().await
}

#[simulate(service = first::start, update_to = table_without_version::start, nodes = 1, faults(none), no_shrink)]
#[should_panic = "new table `returns`"]
async fn new_table_needs_a_version(sim: ServiceSim<Seller>) {
    sim.run_for("1s").await;
    sim.settle().await;
}

// Goal: a changed table takes a version above that of the keyspace, not just above its own.
#[simulate(service = first::start, update_to = version_of_keyspace::start, nodes = 1, faults(none), no_shrink)]
#[should_panic = "the keyspace has version 2 already"]
async fn changed_table_needs_a_higher_version(sim: ServiceSim<Seller>) {
    sim.run_for("1s").await;
    sim.settle().await;
}

#[simulate(service = careful::start, update_to = without_table::start, nodes = 1, faults(none), no_shrink)]
#[should_panic = "table `returns` is gone"]
async fn table_cannot_be_removed(sim: ServiceSim<Seller>) {
    sim.run_for("1s").await;
    sim.settle().await;
}

// Goal: the invariants of a simulation see each state that a procedure changes.
#[simulate(service = first::start, nodes = 1, faults(none), no_shrink)]
#[should_panic = "violates the invariant"]
async fn invariant_sees_tables(sim: ServiceSim<Seller>) -> Result {
    sim.invariant(|item: &first::Item| item.sold < 2);
    sim.settle().await;
    sim.any()().await?;
    sim.any()().await.map(drop)
}
