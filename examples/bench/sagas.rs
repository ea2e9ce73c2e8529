//! Sagas of three steps, one after the other. The steps call no other process, so this measures the
//! cost of the sagas' log.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use consensus_actors::{
    Error, Node, Result,
    prelude::*,
    saga::{
        BoxFuture, Bytes, Class, Graph, Retry, Saga, SagaCx, SagaDefinition, Sagas, Step, StepId,
        StepOutcome, Undo,
    },
};
use serde_json::json;

use crate::{
    cluster::{LeaderCluster, Setup, group_status, run_clients},
    hosted_groups::HostedGroups,
    load::Load,
    report::{Report, rounded},
};

/// The name of the group that stores the sagas' logs.
const NAME: &str = "sagas";

/// A saga whose steps do nothing.
#[derive(Clone, Serialize, Deserialize)]
struct Trip {
    number: u64,
}

impl SagaDefinition for Trip {
    type Output = u64;

    fn graph() -> Graph {
        let step = |name: &str, class, after| Step {
            name: name.to_owned(),
            class,
            after,
            timeout: Duration::from_secs(30),
            retry: Retry::default(),
        };
        let steps = vec![
            step("flight", Class::Compensatable, Vec::new()),
            step("room", Class::Compensatable, vec![StepId(0)]),
            step("ticket", Class::Pivot, vec![StepId(1)]),
        ];
        Graph::new(("trip", 1), None, steps).expect("the steps make a saga")
    }

    fn act<'a>(&'a self, _: StepId, _: &'a SagaCx) -> BoxFuture<'a, StepOutcome<Bytes>> {
        Box::pin(std::future::ready(StepOutcome::<u64>::Done(self.number).encoded()))
    }

    fn undo<'a>(&'a self, _: StepId, _: &'a SagaCx, _: Option<Bytes>) -> BoxFuture<'a, Undo> {
        Box::pin(std::future::ready(Undo::Done))
    }
}

/// Hosts the sagas on a node.
pub(crate) async fn host(node: &Node) -> Result<Sagas> {
    node.sagas(NAME).register::<Trip>().await
}

/// Returns the number of commands in the log of the sagas' group, from the node's status.
fn committed(address: &str) -> Result<u64> {
    Ok(group_status(address, NAME)?["committed"].as_u64().expect("a status has this number"))
}

/// Measures sagas on a cluster of `nodes` nodes. The clients run in the process that runs the
/// sagas. Also reports the number of log commands per saga. One command can contain records of many
/// sagas.
pub(crate) fn trips(setup: &Setup<'_>, mode: &str, nodes: u64, report: &mut Report) -> Result {
    let cluster = LeaderCluster::start(setup, nodes, HostedGroups::Sagas, async |node| {
        let sagas = host(&node).await?;
        if setup.replication.needs_transfer() {
            sagas.transfer(Some(1)).deadline("20s").await?;
        }
        Ok(sagas)
    })?;
    let address = cluster.members.options.http_address(1);
    let before = committed(&address)?;
    let ended = Arc::new(AtomicU64::new(0));
    let load = Load::begin(setup.span.warm_up, setup.span.measured);
    let tally = run_clients(setup.clients, |number| {
        let sagas = cluster.hosted.clone();
        let count = Arc::clone(&ended);
        let trip = move |number| {
            let sagas = sagas.clone();
            let count = Arc::clone(&count);
            async move {
                let ended = sagas.start(Trip { number }).await?.wait().await?;
                assert!(matches!(ended, Saga::Completed(of) if of == number), "{ended:?}");
                count.fetch_add(1, Ordering::Relaxed);
                Ok::<_, Error>(())
            }
        };
        (cluster.arbiter(), Arc::clone(&load).client(number, trip))
    });
    let commands = committed(&address)?.saturating_sub(before) as f64;
    let each = commands / ended.load(Ordering::Relaxed).max(1) as f64;
    report.add(setup.row(mode, &load, &tally));
    report.add_figures(json!({
        "mode": mode, "clients": setup.clients, "log_commands_per_saga": rounded(each),
    }));
    Ok(())
}
