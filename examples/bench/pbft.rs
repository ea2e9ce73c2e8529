//! PBFT with four and seven nodes, next to Raft with three and to the cost of a signature. All
//! nodes are processes with their disks.

use std::{
    hint::black_box,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use consensus_actors::{Error, Placement, Protocol, Result};
use ed25519_dalek::{Signer, SigningKey};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;

use crate::{
    cluster::{LeaderCluster, Members, Replication, Setup, group_status, run_clients},
    hosted_groups::HostedGroups,
    load::{Load, VALUE_BYTES},
    map::{self, Map},
    remote,
    report::{Report, Row, rounded},
};

/// The size of a vote, as it is signed.
const VOTE_BYTES: usize = 72;

pub(crate) fn measure(setup: &Setup<'_>, report: &mut Report) -> Result {
    for (protocol, nodes) in [(Protocol::Raft, 3), (Protocol::Pbft, 4), (Protocol::Pbft, 7)] {
        let replication = Replication { tls: None, protocol, placement: Placement::Together };
        puts(&Setup { replication, ..*setup }, nodes, report)?;
    }
    report.add(puts_signed_singly(setup)?);
    let key = SigningKey::from_bytes(&[7; 32]);
    let vote = [1; VOTE_BYTES];
    let public = key.verifying_key();
    let signature = key.sign(&vote);
    report.add_figures(json!({
        "mode": "floor-signatures",
        "signed_per_s": per_second(|| key.sign(black_box(&vote))),
        "verified_per_s": per_second(|| public.verify_strict(black_box(&vote), &signature)),
    }));
    Ok(())
}

/// Measures puts by clients in the first node's process. Under PBFT, also reports the work of all
/// nodes together for each put.
fn puts(setup: &Setup<'_>, nodes: u64, report: &mut Report) -> Result {
    let cluster = LeaderCluster::start(setup, nodes, HostedGroups::Map, async |node| {
        setup.replication.client_of_leader(&[node.host::<Map>("map").await?]).await
    })?;
    let load = Load::begin(setup.span.warm_up, setup.span.measured);
    let value = "v".repeat(VALUE_BYTES);
    let commands = Arc::new(AtomicU64::new(0));
    let tally = run_clients(setup.clients, |number| {
        let mut put = map::puts(&cluster.hosted, &value);
        let commands = Arc::clone(&commands);
        let counted = move |operation| {
            commands.fetch_add(1, Ordering::Relaxed);
            put(operation)
        };
        (cluster.arbiter(), Arc::clone(&load).client(number, counted))
    });
    let mode = format!("durable-n{nodes}");
    report.add(setup.row(&mode, &load, &tally));
    if !setup.replication.protocol.is_byzantine() {
        return Ok(());
    }
    let status = |id| group_status(&cluster.members.options.http_address(id), "map");
    let statuses = (1..=nodes).map(status).collect::<Result<Vec<_>>>()?;
    let per_command = |name: &str| -> Result<f64> {
        let sum: Option<f64> = statuses.iter().map(|status| status["pbft"][name].as_f64()).sum();
        let sum = sum.ok_or_else(|| Error::application(format!("a status lacks {name}")))?;
        Ok(rounded(sum / commands.load(Ordering::Relaxed) as f64))
    };
    report.add_figures(json!({
        "mode": mode,
        "clients": setup.clients,
        "signed_per_command": per_command("signed")?,
        "verified_per_command": per_command("verified")?,
        "messages_per_command": per_command("messages")?,
    }));
    Ok(())
}

/// Measures puts on four nodes by remote clients, each of which connects and signs for itself.
fn puts_signed_singly(setup: &Setup<'_>) -> Result<Row> {
    // Each client has a connection to each node.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })
        .map_err(Error::application)?;
    let replication =
        Replication { tls: None, protocol: Protocol::Pbft, placement: Placement::Together };
    let setup = Setup { replication, ..*setup };
    let members = Members::start(&setup, 4, HostedGroups::Map, 1..=4)?;
    let value = "v".repeat(VALUE_BYTES);
    remote::calls(&setup, "remote-n4", &members, setup.clients, |client| map::puts(client, &value))
}

/// Returns how often this thread can call `work` in a second.
fn per_second<T>(work: impl Fn() -> T) -> u64 {
    let begun = Instant::now();
    let mut count = 0;
    while begun.elapsed() < Duration::from_secs(1) {
        black_box(work());
        count += 1;
    }
    count
}
