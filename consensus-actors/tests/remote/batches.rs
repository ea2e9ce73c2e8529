//! Commands that are called at the same time share entries of the log. Callers see no difference.

use std::{collections::BTreeSet, future::IntoFuture};

use consensus_actors::{Protocol, prelude::*};
use futures_util::future::join_all;
use tempfile::TempDir;

use super::{free_address, leadership::transfer_with_retries, nodes};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Tickets {
    sold: u64,
}

#[replicated]
impl Tickets {
    #[command]
    fn sell(&mut self, panics: bool) -> u64 {
        assert!(!panics, "a command that panics");
        self.sold += 1;
        self.sold
    }

    #[command]
    fn print(&mut self, bytes: u32) -> String {
        self.sold += 1;
        "x".repeat(bytes as usize)
    }

    #[command]
    fn number(&mut self, cx: &mut Cx) -> u64 {
        cx.index()
    }

    #[query]
    fn sold(&self) -> u64 {
        self.sold
    }
}

/// Three nodes, of which the first leads.
struct Cluster {
    nodes: Vec<Node>,
    /// A client on each node, and then a remote one.
    clients: Vec<TicketsClient>,
    _data: TempDir,
}

impl Cluster {
    /// Returns a cluster in which all clients send batches.
    async fn start(protocol: Protocol) -> Self {
        Self::prepared_by(|_| {}, protocol).await
    }

    async fn prepared_by(prepare: fn(&Node), protocol: Protocol) -> Self {
        let data = TempDir::new().unwrap();
        let addresses = [(); 3].map(|()| free_address());
        let builders = nodes(&addresses, &data).into_iter();
        let nodes: Vec<Node> =
            builders.map(|builder| builder.protocol(protocol).start().unwrap()).collect();
        // After a panic, the nodes must stop before their directory is removed.
        let mut cluster = Self { nodes, clients: Vec::new(), _data: data };
        for node in &cluster.nodes {
            prepare(node);
            cluster.clients.push(node.host::<Tickets>("tickets").await.unwrap());
        }
        transfer_with_retries(|| cluster.clients[0].client().transfer(Some(1))).await;
        let connecting = TicketsClient::connect(addresses, "tickets").on_this_runtime();
        cluster.clients.push(connecting.await.unwrap());
        for client in &cluster.clients {
            // The group is raised once its members have reported their releases.
            let mut attempts = 0;
            while entries_for(client, 200).await > 100 {
                attempts += 1;
                assert!(attempts < 1_000, "commands never share an entry");
            }
        }
        cluster
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.iter().for_each(Node::stop);
    }
}

/// Sells tickets at the same time, and checks their numbers. Returns by how much the log has grown.
async fn entries_for(client: &TicketsClient, tickets: u64) -> u64 {
    let sold = client.sold().await.unwrap();
    let before = client.number().await.unwrap();
    let calls = (0..tickets).map(|_| client.sell(false).deadline("30s").into_future());
    let numbers: BTreeSet<u64> = join_all(calls).await.into_iter().map(Result::unwrap).collect();
    assert!(numbers.into_iter().eq(sold + 1..=sold + tickets));
    client.number().await.unwrap() - before
}

// Goal: on the leader, on followers and in another program, each caller gets its own result.
#[actix::test]
async fn callers_get_their_own_results() {
    for protocol in [Protocol::Raft, Protocol::MultiPaxos] {
        let cluster = Cluster::start(protocol).await;
        for client in &cluster.clients {
            let calls = (0..40).map(|call| client.sell(call == 7).into_future());
            let failed = (0..).zip(join_all(calls).await);
            let failed = failed.filter_map(|(call, result)| Some((call, result.err()?.code())));
            assert_eq!(failed.collect::<Vec<_>>(), [(7, Code::Panicked)]);

            let indexes = join_all((0..40).map(|_| client.number().into_future())).await;
            assert_eq!(indexes.into_iter().map(Result::unwrap).collect::<BTreeSet<_>>().len(), 40);
            let tokens = join_all((0..40).map(|_| client.sell(false).token().into_future())).await;
            let tokens = tokens.into_iter().map(|answer| answer.unwrap().1.index());
            assert_eq!(tokens.collect::<BTreeSet<_>>().len(), 40);
        }
    }
}

// Goal: replies that together exceed a frame all arrive, and their commands are applied once.
#[actix::test]
async fn long_replies_arrive() {
    let cluster = Cluster::start(Protocol::Raft).await;
    let lengths = [200_000, 2_000_000, 2_000_000, 2_000_000, 1];
    for client in &cluster.clients[2..] {
        let sold = client.sold().await.unwrap();
        let calls = lengths.map(|bytes| client.print(bytes).deadline("60s").into_future());
        let printed = join_all(calls).await.into_iter().map(|answer| answer.unwrap().len() as u32);
        assert_eq!(printed.collect::<Vec<_>>(), lengths);
        assert_eq!(client.sold().await.unwrap(), sold + lengths.len() as u64);
    }
}

// Goal: the application's rule refuses a command in a batch, and only that one.
#[actix::test]
async fn rule_sees_each_command() {
    let forbid_printing = |node: &Node| node.authorize(|call| call.operation != "print");
    let cluster = Cluster::prepared_by(forbid_printing, Protocol::Raft).await;
    let remote = &cluster.clients[3];
    let sold = remote.sold().await.unwrap();
    let (first, printed, second) = tokio::join!(
        remote.sell(false).into_future(),
        remote.print(1).into_future(),
        remote.sell(false).into_future()
    );
    assert_eq!(printed.unwrap_err().code(), Code::Forbidden);
    assert_eq!([first.unwrap(), second.unwrap()], [sold + 1, sold + 2]);
}
