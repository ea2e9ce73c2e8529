//! An eventual group on three processes with their disks: its levels beside Raft, its sessions,
//! and the time until its replicas agree after a cut.

use std::{
    collections::BTreeSet,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use consensus_actors::{Family, Result, eventual::*, prelude::*};
use serde_json::json;

use crate::{
    cluster::{LeaderCluster, NODES, Setup, group_status, run_clients},
    durable,
    hosted_groups::HostedGroups,
    load::{self, Load},
    map,
    report::{Report, rounded},
};

const NAME: &str = "entries";

/// How long the cut lasts.
const CUT: Duration = Duration::from_secs(60);

/// How often calls with and without sessions take turns.
const TURNS: usize = 5;

/// One entry of the map that the other modes measure.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
pub(crate) struct Entry {
    value: LastWrite<String>,
}

#[replicated]
impl Entry {
    /// Sets the value.
    #[command]
    fn put(&mut self, value: String, cx: &mut Cx) {
        self.value.set(cx, value);
    }

    /// Returns the length of the value.
    #[query]
    fn length(&self) -> Option<u64> {
        self.value.get().map(|value| value.len() as u64)
    }
}

/// Hosts the entries.
pub(crate) async fn host(node: &Node) -> Result<Family<Entry>> {
    node.family::<Entry>(NAME)
        .each(|group| group.protocol(consensus_actors::Protocol::Eventual))
        .await
}

fn start(setup: &Setup<'_>) -> Result<LeaderCluster<Family<Entry>>> {
    LeaderCluster::start(setup, NODES, HostedGroups::Eventual, async |node| {
        let entries = host(&node).await?;
        entries.at("").put("").write(Level::All).deadline("20s").await?;
        Ok(entries)
    })
}

/// Measures puts and reads under `--protocol`, and at each level.
pub(crate) fn levels(setup: &Setup<'_>, report: &mut Report) -> Result {
    report.add(durable::puts(setup, "durable", load::VALUE_BYTES)?);
    report.add(durable::reads(setup, "read-linearizable", map::Level::Linearizable)?);
    let cluster = start(setup)?;
    for is_put in [true, false] {
        for level in [Level::One, Level::Quorum, Level::All] {
            let load = Load::begin(setup.span.warm_up, setup.span.measured);
            let tally = run_clients(setup.clients, |number| {
                let entries = cluster.hosted.clone();
                let value = "v".repeat(load::VALUE_BYTES);
                let call = move |operation| {
                    let entry = entries.at(load::key(operation));
                    let value = value.clone();
                    async move {
                        if is_put {
                            entry.put(value).write(level).await
                        } else {
                            entry.length().read(level).await.map(drop)
                        }
                    }
                };
                (cluster.arbiter(), Arc::clone(&load).client(number, call))
            });
            let mut row = setup.row(
                &format!("{}-{level}", if is_put { "put" } else { "read" }),
                &load,
                &tally,
            );
            row.protocol = "eventual".to_owned();
            report.add(row);
        }
    }
    Ok(())
}

/// What the clients do in a comparison of calls with and without sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Calls {
    Puts,
    Reads,
    /// Puts and reads in turn, each at another node than the call before.
    Moving,
}

/// Measures calls at the level `one` with and without sessions. Each client has its own session.
pub(crate) fn sessions(setup: &Setup<'_>, report: &mut Report) -> Result {
    let cluster = start(setup)?;
    let mut nodes = vec![cluster.hosted.clone()];
    for address in cluster.members.addresses().into_iter().skip(1) {
        nodes.push(cluster.runtime.block_on(EntryClient::connect([address], NAME).family())?);
    }
    // After these puts, a token names all three nodes, as it does in a cluster that is in use.
    let mut token = SessionToken::default();
    for entries in &nodes {
        let session = entries.session_after(token);
        cluster.runtime.block_on(session.at("").put("").into_future())?;
        token = session.token();
    }
    for calls in [Calls::Puts, Calls::Reads, Calls::Moving] {
        let [mut without, mut within] = [0.0; 2];
        for _ in 0..TURNS {
            without += rate(setup, &cluster, &nodes, calls, None);
            within += rate(setup, &cluster, &nodes, calls, Some(&token));
        }
        report.add_figures(json!({
            "mode": format!("sessions-{calls:?}").to_lowercase(),
            "clients": setup.clients,
            "without_per_s": (without / TURNS as f64).round(),
            "in_sessions_per_s": (within / TURNS as f64).round(),
            "ratio": rounded(within / without),
        }));
    }
    Ok(())
}

/// Returns the calls per second. With a token, each client continues that session.
fn rate(
    setup: &Setup<'_>,
    cluster: &LeaderCluster<Family<Entry>>,
    nodes: &[Family<Entry>],
    calls: Calls,
    token: Option<&SessionToken>,
) -> f64 {
    let load = Load::begin(setup.span.warm_up, setup.span.measured);
    let tally = run_clients(setup.clients, |number| {
        let nodes = nodes.to_vec();
        let mut session = token.map(|token| nodes[0].session_after(token.clone()));
        let value = "v".repeat(load::VALUE_BYTES);
        let call = move |operation: u64| {
            let mut entries = &nodes[0];
            if calls == Calls::Moving {
                entries = &nodes[operation as usize % nodes.len()];
                session = session.as_ref().map(|session| entries.session_after(session.token()));
            }
            let entry = session.as_deref().unwrap_or(entries).at(load::key(operation));
            let is_put = calls == Calls::Puts || (calls == Calls::Moving && operation % 2 == 1);
            let value = is_put.then(|| value.clone());
            async move {
                match value {
                    Some(value) => entry.put(value).await,
                    None => entry.length().await.map(drop),
                }
            }
        };
        (cluster.arbiter(), Arc::clone(&load).client(number, call))
    });
    tally.figures(&load).0
}

/// Cuts node 1 off for a minute, with puts on both sides. Measures the time from the end of the cut
/// until all three have the same digest.
pub(crate) fn cut(setup: &Setup<'_>, report: &mut Report) -> Result {
    let cluster = start(setup)?;
    let connecting = EntryClient::connect(cluster.members.addresses().into_iter().skip(1), NAME);
    let sides = [cluster.hosted.clone(), cluster.runtime.block_on(connecting.family())?];
    let address = |id| cluster.members.options.http_address(id);
    let set_cut = |peers: &str| {
        let url = format!("http://{}/v1/dev/cut?peers={peers}", address(1));
        ureq::post(url).send_empty().map_err(Error::application)
    };
    set_cut("2,3")?;
    let load = Load::begin(Duration::ZERO, CUT);
    let tally = run_clients(setup.clients, |number| {
        let entries = sides[number as usize % 2].clone();
        let value = "v".repeat(load::VALUE_BYTES);
        let put =
            move |operation| entries.at(load::key(operation)).put(value.clone()).into_future();
        (cluster.arbiter(), Arc::clone(&load).client(number, put))
    });
    let healed = Instant::now();
    set_cut("")?;
    let digest = |id| Ok(group_status(&address(id), NAME)?["eventual"]["digest"].to_string());
    while (1..=NODES).map(digest).collect::<Result<BTreeSet<_>>>()?.len() > 1 {
        assert!(healed.elapsed() < CUT, "the replicas agree after a cut");
        thread::sleep(Duration::from_millis(10));
    }
    report.add_figures(json!({
        "mode": "eventual-cut",
        "clients": setup.clients,
        "puts_per_s": tally.figures(&load).0.round(),
        "agree_s": rounded(healed.elapsed().as_secs_f64()),
    }));
    Ok(())
}
