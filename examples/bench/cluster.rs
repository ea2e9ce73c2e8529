//! Clusters of processes, of which this process can be a member, and the clients that call them.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{BufRead, BufReader},
    net::TcpListener,
    ops::Deref,
    path::{Path, PathBuf},
    process::{Child, ChildStdout, Command, Stdio},
    sync::mpsc,
    time::Duration,
};

use actix_rt::{ArbiterHandle, SystemRunner};
use clap::Args;
use consensus_actors::{
    Capability, Error, Node, NodeBuilder, Placement, Protocol, Result, generate_keys,
};
use serde_json::Value;

use crate::{
    hosted_groups::HostedGroups,
    load::{Load, Tally},
    map::{Map, MapClient},
    report::{Row, Span},
};

/// The parameters of a measurement.
#[derive(Debug)]
pub(crate) struct Setup<'a> {
    pub(crate) data: &'a Path,
    pub(crate) clients: usize,
    pub(crate) span: Span,
    pub(crate) replication: Replication,
}

/// The protocol and the placement of its roles.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Replication {
    pub(crate) protocol: Protocol,
    pub(crate) placement: Placement,
    /// The directory of `tls init`, if the nodes use TLS.
    pub(crate) tls: Option<&'static Path>,
}

impl Replication {
    /// Returns the name in tables.
    pub(crate) fn name(self) -> String {
        match self.placement {
            _ if self.tls.is_some() => Self { tls: None, ..self }.name() + "+tls",
            Placement::Together => self.protocol.name().to_owned(),
            placement => format!("{}/{}", self.protocol.name(), placement.name()),
        }
    }

    /// Returns the number of nodes that tolerate the failure of one.
    pub(crate) fn nodes(self) -> u64 {
        NODES + u64::from(self.protocol.is_byzantine())
    }

    /// Returns whether the first node must be made the leader. Under PBFT it is the primary from
    /// the start, and EPaxos has no leader.
    pub(crate) fn needs_transfer(self) -> bool {
        !self.protocol.is_byzantine() && self.protocol.has(Capability::Leader)
    }

    /// Makes the first node the leader, and returns its client.
    pub(crate) async fn client_of_leader(self, clients: &[MapClient]) -> Result<MapClient> {
        let first = &clients[0];
        if !self.needs_transfer() {
            first.put(String::new(), String::new()).deadline("20s").await?;
        } else {
            first.client().transfer(Some(1)).deadline("20s").await?;
        }
        Ok(first.clone())
    }

    /// Sets the protocol and the placement of a node.
    pub(crate) fn configure(self, node: NodeBuilder) -> NodeBuilder {
        node.protocol(self.protocol).placement(self.placement)
    }
}

impl Setup<'_> {
    /// Returns the results as a row.
    pub(crate) fn row(&self, mode: &str, load: &Load, tally: &Tally) -> Row {
        let (ops_per_s, p50_us, p99_us) = tally.figures(load);
        let mode = mode.to_owned();
        let clients = self.clients;
        Row { protocol: self.replication.name(), mode, clients, ops_per_s, p50_us, p99_us }
    }
}

/// The number of groups that each member hosts in addition to `map`.
pub(crate) const GROUPS: u64 = 100;

/// The default number of nodes.
pub(crate) const NODES: u64 = 3;

/// The options of a member process. The benchmark starts these processes itself.
#[derive(Args, Clone, Debug)]
pub(crate) struct Member {
    /// Runs a member of a cluster
    #[arg(long = "member", hide = true, value_name = "ID")]
    pub(crate) id: Option<u64>,

    /// The port of the first member; those of the others follow, and then the HTTP ports
    #[arg(long, hide = true, default_value_t = 0)]
    port: u16,

    /// The number of members
    #[arg(long, hide = true, default_value_t = NODES)]
    nodes: u64,

    /// The groups that the members host
    #[arg(long = "cast", hide = true, value_enum, default_value_t = HostedGroups::Maps)]
    groups: HostedGroups,
}

impl Member {
    /// Runs a member until it is killed.
    pub(crate) fn run(&self, id: u64, replication: Replication, data: &Path) -> Result {
        actix_rt::System::new().block_on(async {
            let node = self.node(id, replication, data).start()?;
            self.groups.host(&node).await?;
            node.run().await
        })
    }

    fn node(&self, id: u64, replication: Replication, data: &Path) -> NodeBuilder {
        // Links can be cut only in a cluster named "dev".
        let cluster = if self.groups == HostedGroups::Eventual { "dev" } else { "bench" };
        let node = Node::builder()
            .found_if_empty()
            .id(id)
            .data(data.join(id.to_string()))
            .cluster(cluster);
        let mut node = replication.configure(node);
        if replication.protocol.is_byzantine() {
            node = node.keys(data.join("keys"));
        }
        if let Some(directory) = replication.tls {
            node = node.tls(directory.join(format!("node-{id}")));
        }
        if self.groups.has_http() {
            node = node.http(self.http_address(id));
        }
        node = node.lease(replication.protocol.has(Capability::Leases));
        if self.nodes > 1 {
            for peer in 1..=self.nodes {
                node = node.peer(peer, self.address(peer));
            }
        }
        node
    }

    fn address(&self, id: u64) -> String {
        format!("127.0.0.1:{}", u64::from(self.port) + id - 1)
    }

    /// Returns the HTTP address of a node. Not all nodes have one.
    pub(crate) fn http_address(&self, id: u64) -> String {
        format!("127.0.0.1:{}", u64::from(self.port) + self.nodes + id - 1)
    }
}

/// Hosts `map` and the other measured groups. Returns a client for each.
pub(crate) async fn host_maps(node: &Node) -> Result<Vec<MapClient>> {
    let mut clients = vec![node.host::<Map>("map").await?];
    for group in 0..GROUPS {
        clients.push(node.host::<Map>(format!("map{group}")).await?);
    }
    Ok(clients)
}

/// Members of a cluster in processes of their own. Dropping this kills them and deletes their data.
pub(crate) struct Members {
    children: BTreeMap<u64, Child>,
    data: PathBuf,
    replication: Replication,
    pub(crate) options: Member,
}

impl Members {
    /// Starts the members `ids` of a cluster with `nodes` nodes.
    pub(crate) fn start(
        setup: &Setup<'_>,
        nodes: u64,
        groups: HostedGroups,
        ids: impl IntoIterator<Item = u64>,
    ) -> Result<Self> {
        let port = free_ports(2 * nodes)?;
        let data = setup.data.join(port.to_string());
        fs::create_dir_all(&data)?;
        if setup.replication.protocol.is_byzantine() {
            generate_keys(data.join("keys"), 1..=nodes, &["bench"])?;
        }
        let options = Member { id: None, port, nodes, groups };
        let children = BTreeMap::new();
        let replication = setup.replication;
        let mut members = Self { children, data, replication, options };
        for id in ids {
            members.spawn(id)?;
        }
        Ok(members)
    }

    /// Starts a member, on its existing data if it ran before.
    pub(crate) fn spawn(&mut self, id: u64) -> Result {
        let Member { port, nodes, groups, .. } = &self.options;
        let mut command = Command::new(env::current_exe()?);
        command.args(["--member", &id.to_string(), "--port", &port.to_string()]);
        command.args(["--nodes", &nodes.to_string(), "--cast", groups.name()]);
        command.args(["--protocol", self.replication.protocol.name()]);
        command.args(["--placement", self.replication.placement.name()]);
        if let Some(directory) = self.replication.tls {
            command.arg("--tls").arg(directory);
        }
        command.arg("--data").arg(&self.data).stdin(Stdio::null()).stdout(Stdio::piped());
        self.children.insert(id, command.spawn()?);
        Ok(())
    }

    /// Kills a member.
    pub(crate) fn kill(&mut self, id: u64) {
        if let Some(mut child) = self.children.remove(&id) {
            child.kill().ok();
            child.wait().ok();
        }
    }

    /// Returns the members' ids and process ids.
    pub(crate) fn processes(&self) -> impl Iterator<Item = (u64, u32)> {
        self.children.iter().map(|(id, child)| (*id, child.id()))
    }

    /// Returns the output of a member. This works only once for each process.
    pub(crate) fn output(&mut self, id: u64) -> MemberOutput {
        let out = self.children.get_mut(&id).and_then(|child| child.stdout.take());
        MemberOutput(out.map(BufReader::new))
    }

    /// Returns the data directory of a node.
    pub(crate) fn data(&self, id: u64) -> PathBuf {
        self.data.join(id.to_string())
    }

    /// Returns the file with the key of a client, if the protocol needs one.
    pub(crate) fn client_key(&self) -> Option<PathBuf> {
        self.replication.protocol.is_byzantine().then(|| self.data.join("keys/client-bench.key"))
    }

    /// Returns the addresses of all members.
    pub(crate) fn addresses(&self) -> Vec<String> {
        (1..=self.options.nodes).map(|id| self.options.address(id)).collect()
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        for id in self.children.keys().copied().collect::<Vec<_>>() {
            self.kill(id);
        }
        fs::remove_dir_all(&self.data).ok();
    }
}

/// The output of a member, line by line.
pub(crate) struct MemberOutput(Option<BufReader<ChildStdout>>);

impl MemberOutput {
    /// Waits until the member has printed the line `expected`.
    ///
    /// # Panics
    /// If the member ends before that.
    pub(crate) fn await_line(&mut self, expected: &str) {
        let out = self.0.as_mut().expect("a member's output is taken only once");
        let mut line = String::new();
        while out.read_line(&mut line).is_ok_and(|length| length > 0) {
            if line.trim_end() == expected {
                return;
            }
            line.clear();
        }
        panic!("a member ended before it printed {expected:?}");
    }
}

/// A node in this process. It is stopped when this is dropped.
pub(crate) struct RunningNode(pub(crate) Node);

impl Deref for RunningNode {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.0
    }
}

impl Drop for RunningNode {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// A cluster whose first member is in this process and leads the groups.
pub(crate) struct LeaderCluster<C> {
    // This field is dropped first. If the other members ended before it, the node would start
    // elections.
    own: RunningNode,
    pub(crate) hosted: C,
    pub(crate) runtime: SystemRunner,
    pub(crate) members: Members,
}

impl<C> LeaderCluster<C> {
    /// Starts the other members, and then this one. `host` hosts the groups on this member.
    pub(crate) fn start<F: Future<Output = Result<C>>>(
        setup: &Setup<'_>,
        nodes: u64,
        groups: HostedGroups,
        host: impl FnOnce(Node) -> F,
    ) -> Result<Self> {
        let members = Members::start(setup, nodes, groups, 2..=nodes)?;
        let runtime = actix_rt::System::new();
        let (node, hosted) = runtime.block_on(async {
            let node = members.options.node(1, setup.replication, &members.data).start()?;
            let hosted = host(node.clone()).await?;
            Ok::<_, Error>((node, hosted))
        })?;
        Ok(Self { own: RunningNode(node), hosted, runtime, members })
    }

    /// Returns the arbiter of the leader's actors. Clients can run there, too.
    pub(crate) fn arbiter(&self) -> ArbiterHandle {
        self.own.arbiter()
    }

    /// Ends the member in this process. The other members and all data remain.
    pub(crate) fn into_members(self) -> Members {
        self.members
    }
}

impl LeaderCluster<Vec<MapClient>> {
    /// Starts the cluster that most modes use.
    pub(crate) fn map(setup: &Setup<'_>) -> Result<Self> {
        Self::start(setup, setup.replication.nodes(), HostedGroups::MapWithoutHttp, async |node| {
            let clients = [node.host::<Map>("map").await?];
            Ok(vec![setup.replication.client_of_leader(&clients).await?])
        })
    }

    /// Starts a cluster with many groups.
    pub(crate) fn maps(setup: &Setup<'_>) -> Result<Self> {
        Self::start(setup, setup.replication.nodes(), HostedGroups::Maps, async |node| {
            let clients = host_maps(&node).await?;
            setup.replication.client_of_leader(&clients).await?;
            Ok(clients)
        })
    }
}

/// Returns the first of `count` consecutive free ports.
pub(crate) fn free_ports(count: u64) -> Result<u16> {
    loop {
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
        if (port..port.saturating_add(count as u16)).all(free) {
            return Ok(port);
        }
    }
}

/// Returns the status of a group on the node with this HTTP address.
pub(crate) fn group_status(address: &str, name: &str) -> Result<Value> {
    let response = ureq::get(format!("http://{address}/v1/status")).call();
    let mut response = response.map_err(Error::application)?;
    let status: Value = response.body_mut().read_json().map_err(Error::application)?;
    let group =
        status["groups"].as_array().into_iter().flatten().find(|group| group["name"] == name);
    group.cloned().ok_or_else(|| Error::application(format!("{address} does not host {name}")))
}

/// The maximum time to wait for the next client to end.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// Runs clients on the arbiters that `make` returns, and adds up their results.
pub(crate) fn run_clients<F>(clients: usize, make: impl FnMut(u64) -> (ArbiterHandle, F)) -> Tally
where
    F: Future<Output = Tally> + Send + 'static,
{
    let mut all = Tally::default();
    for tally in gather(clients, make) {
        all.add(&tally);
    }
    all
}

/// Runs clients on the arbiters that `make` returns, and returns their results.
///
/// # Panics
/// If a client does not end.
pub(crate) fn gather<T, F>(
    clients: usize,
    mut make: impl FnMut(u64) -> (ArbiterHandle, F),
) -> Vec<T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let (done, results) = mpsc::channel();
    for number in 0..clients as u64 {
        let (arbiter, client) = make(number);
        let done = done.clone();
        arbiter.spawn(async move {
            done.send(client.await).ok();
        });
    }
    drop(done);
    let mut all = Vec::with_capacity(clients);
    while let Ok(result) = results.recv_timeout(TIME_LIMIT) {
        all.push(result);
    }
    assert!(all.len() == clients, "every client ends its work");
    all
}
