//! The fixture's workflow `shipments`, in several releases. Its steps write to PostgreSQL.

use consensus_actors::{
    Result,
    prelude::*,
    transaction::postgres::tokio_postgres::{self, NoTls},
    workflow::{Flow, Limits, Run, Signal, SignalType, Stop, Workflow},
};

const COLLECTED: Signal<String> = Signal::named("collected");

#[derive(Serialize, Deserialize, Deterministic)]
struct Shipment<const VERSION: u32> {
    parcels: u32,
}

struct Depot {
    database: Option<String>,
    /// Whether this release has added its step without a new version.
    is_careless: bool,
}

impl Depot {
    async fn record(&self, key: &str, run: &str, step: &str) -> Result<(), tokio_postgres::Error> {
        let Some(database) = &self.database else { return Ok(()) };
        let (client, connection) = tokio_postgres::connect(database, NoTls).await?;
        tokio::spawn(connection);
        let insert = "INSERT INTO steps VALUES ($1, $2, $3) ON CONFLICT (key) DO NOTHING";
        client.execute(insert, &[&key, &run, &step]).await.map(drop)
    }
}

impl<const VERSION: u32> Workflow for Shipment<VERSION> {
    type Output = String;
    type Services = Depot;
    const SIGNALS: &'static [SignalType] = &[COLLECTED.declared()];
    const VERSION: u32 = VERSION;

    fn limits(_: &str) -> Limits {
        Limits::at_once(4)
    }

    async fn run(&self, flow: &mut Flow, depot: &Depot) -> Result<String, Stop> {
        assert!(self.parcels > 0, "a shipment needs a parcel");
        let run = flow.key().to_owned();
        if flow.version() >= 2 || depot.is_careless {
            flow.step("weigh", async |step| depot.record(step.key(), &run, "weigh").await).await?;
        }
        if run == "blocks" {
            block_for_ever();
        }
        if run == "blocks-in-step" {
            let pack = async |_| -> Result { block_for_ever() };
            flow.step("pack", pack).time_limit("1s").await?;
        }
        for _ in 0..self.parcels {
            flow.step("pack", async |step| depot.record(step.key(), &run, "pack").await).await?;
            flow.sleep("100ms").await?;
        }
        flow.receive(COLLECTED).await
    }
}

fn block_for_ever() -> ! {
    loop {
        std::thread::park();
    }
}

/// Hosts the release that `SHIPMENTS` names, if any: `first`, `careless`, `forgetful` or `second`.
pub(crate) async fn host(node: &Node) -> Result {
    let Ok(release) = std::env::var("SHIPMENTS") else { return Ok(()) };
    let depot = Depot { database: std::env::var("DEPOT").ok(), is_careless: release == "careless" };
    if release == "forgetful" {
        node.family::<Run<Shipment<1>>>("shipments").groups(2).await.map(drop)
    } else if release == "second" {
        node.workflow(&node.family::<Run<Shipment<2>>>("shipments").groups(2).await?, depot)
    } else {
        node.workflow(&node.family::<Run<Shipment<1>>>("shipments").groups(2).await?, depot)
    }
}
