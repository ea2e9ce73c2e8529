//! The benefit and the cost of a read replica. A learner answers reads from its own state instead
//! of asking the leader. In return, all committed entries are sent to it, too.

use consensus_actors::{Node, Result};
use serde_json::json;

use crate::{
    cluster::{Members, NODES, RunningNode, Setup, free_ports},
    durable,
    hosted_groups::HostedGroups,
    load,
    map::{self, Level, Map, MapClient},
    remote,
    report::Report,
};

/// Measures reads and puts, without and with the learner.
pub(crate) fn measure(setup: &Setup<'_>, report: &mut Report) -> Result {
    let members = Members::start(setup, NODES, HostedGroups::Map, 1..=NODES)?;
    let puts = |client: &MapClient| map::puts(client, &"v".repeat(load::VALUE_BYTES));
    let at_leader = |client: &MapClient| map::reads(client, Level::Lease);
    report.add(remote::calls(setup, "replica-none-puts", &members, 1, puts)?);
    report.add(remote::calls(setup, "replica-none-reads", &members, 1, at_leader)?);

    let replica = Replica::follow(setup, &members)?;
    report.add(remote::calls(setup, "replica-puts", &members, 1, puts)?);
    for (mode, level) in
        [("replica-reads-linearizable", Level::Linearizable), ("replica-reads-stale", Level::Stale)]
    {
        report.add(durable::reads_by(setup, mode, &replica.client, replica.node.arbiter(), level));
    }
    Ok(())
}

/// A learner in this process.
struct Replica {
    node: RunningNode,
    client: MapClient,
    _runtime: actix_rt::SystemRunner,
}

impl Replica {
    /// Starts the learner, adds it to the cluster, and waits until it has the leader's state.
    fn follow(setup: &Setup<'_>, members: &Members) -> Result<Self> {
        let id = NODES + 1;
        let address = format!("127.0.0.1:{}", free_ports(1)?);
        let data = members.data(id);
        let runtime = actix_rt::System::new();
        let (node, client) = runtime.block_on(async {
            let node =
                Node::builder().found_if_empty().id(id).data(data).cluster("bench").lease(true);
            let node = setup.replication.configure(node).join(members.addresses()).listen(&address);
            let node = RunningNode(node.start()?);
            let client = node.host::<Map>("map").await?;
            let added = actix_rt::task::spawn_blocking(add(members, id, address));
            added.await.expect("nothing here panics")?;
            client.length(load::key(0)).linearizable().deadline("20s").await?;
            Ok::<_, consensus_actors::Error>((node, client))
        })?;
        Ok(Self { node, client, _runtime: runtime })
    }
}

/// Returns a function that asks a member to add a learner.
fn add(members: &Members, id: u64, address: String) -> impl FnOnce() -> Result + use<> {
    let url = format!("http://{}/v1/members", members.options.http_address(1));
    move || {
        let asked = ureq::post(&url).header("Consensus-Deadline", "20s");
        let asked = asked.send_json(json!({ "id": id, "address": address, "as": "learner" }));
        asked.map(drop).map_err(|error| std::io::Error::other(error).into())
    }
}
