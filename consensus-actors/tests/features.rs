//! The table in `docs/choosing.md`, compared with what running nodes accept and refuse.

use std::{collections::BTreeMap, io, path::Path, thread, time::Duration};

use consensus_actors::{
    Connecting, Family, HostingFamily, KeyedState, NodeBuilder, Protocol, Sharding, Storage,
    disk::{Disk, File, Kind, Lock, Open, SystemDisk},
    effects::{Sink, Target},
    eventual::Counter,
    generate_keys,
    prelude::*,
    saga::{Saga, StepOutcome},
};
use futures_util::future::try_join_all;
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::{OnceCell, mpsc},
};

use crate::{manual::partitions::book::Ledger, ports::free_address};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/choosing.md");

/// Only a probe that hangs takes this long.
const PATIENCE: Duration = Duration::from_secs(60);

/// The errors that mean "no". Any other error, such as a timeout, fails the test.
const REFUSALS: [Code; 5] =
    [Code::Config, Code::WrongProtocol, Code::BadChange, Code::OrderRefused, Code::InvalidArgument];

/// The error of a call or of an HTTP request.
struct Failure {
    code: Code,
    message: String,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { code: error.code(), message: error.to_string() }
    }
}

type Result<T = ()> = std::result::Result<T, Failure>;

/// A state that every protocol can replicate.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(merge, keyed = String)]
pub(crate) struct Tally {
    count: Counter,
}

#[replicated(pub(crate))]
impl Tally {
    #[command]
    fn add(&mut self, cx: &mut Cx) -> i64 {
        self.count.add(cx, 1)
    }

    #[index]
    #[query]
    fn count(&self) -> i64 {
        self.count.value()
    }
}

/// A state whose commands would not compile if it were mergeable. So `eventual` refuses to host it.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(events = u64)]
struct Bell {
    rings: u64,
}

#[replicated]
impl Bell {
    #[command(tx)]
    fn ring(&mut self, cx: &mut Cx<Self>) -> u64 {
        self.rings += 1;
        cx.emit(self.rings);
        self.rings
    }

    #[command]
    fn ring_after(&mut self, delay: Duration, cx: &mut Cx<Self>) {
        cx.schedule("ring", cx.time() + delay, bell::Ring {});
    }
}

const DESKS: Target<Desk> = Target::named("desks");
const ARCHIVE: Sink<String> = Sink::named("archive");

/// Like `Bell`, it is not mergeable.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, outbox)]
struct Desk {
    letters: i64,
}

#[replicated]
impl Desk {
    #[command]
    fn receive(&mut self) {
        self.letters += 1;
    }

    #[command]
    fn write_to(&mut self, key: String, cx: &mut Cx<Self>) {
        cx.send(DESKS.at(key), desk::Receive {});
    }

    #[command]
    fn archive(&mut self, text: String, cx: &mut Cx<Self>) {
        cx.send(ARCHIVE, text);
    }

    #[query]
    fn letters(&self) -> i64 {
        self.letters
    }
}

/// Has a total, a log and a feed. It has no outbox, which PBFT would refuse.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, log = String, changes)]
struct Tray {
    letters: i64,
}

#[replicated]
impl Tray {
    #[command]
    fn receive(&mut self, cx: &mut Cx<Self>) {
        self.letters += 1;
        cx.append("letter");
    }

    #[total]
    fn letters(&self) -> i64 {
        self.letters
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Echo(u8);

#[saga(version = 1)]
impl Echo {
    #[step(pivot)]
    async fn answer(&self) -> StepOutcome<u8> {
        StepOutcome::Done(self.0)
    }
}

// Goal: each cell of the table is true. Method: a probe uses the row's feature on a cluster with
// the column's protocol. It must see the feature's result for "yes", and be refused for "no".
#[test]
fn soak_table_says_what_each_protocol_refuses() {
    // If a probe fails, the nodes' warnings show why.
    tracing_subscriber::fmt().with_test_writer().with_max_level(tracing::Level::WARN).init();
    let page = std::fs::read_to_string(PAGE).unwrap();
    // The probes' threads borrow the cells.
    let (_, section) = page.leak().split_once("\n## Features by protocol\n").unwrap();
    let is_row = |line: &&str| line.starts_with('|');
    let lines = section.lines().skip_while(|line| !is_row(line)).take_while(is_row);
    let table: Vec<Vec<&str>> =
        lines.map(|line| line.trim_matches('|').split('|').map(str::trim).collect()).collect();
    let protocols: Vec<Protocol> =
        table[0][1..].iter().map(|name| name.trim_matches('`').parse().unwrap()).collect();
    assert!(Protocol::SUPPORTED.iter().all(|protocol| protocols.contains(protocol)));
    let rows = &table[2..];
    assert!(!rows.is_empty());

    let mut batches = BTreeMap::<_, Vec<_>>::new();
    for row in rows {
        let feature = row[0].trim_start_matches('[').split(']').next().unwrap();
        assert_eq!(row.len(), table[0].len(), "{feature} needs a cell for each protocol");
        for (column, text) in row[1..].iter().enumerate() {
            batches.entry((Setup::of(feature), column)).or_default().push(Cell { feature, text });
        }
    }
    // Starting a node blocks, so each cluster gets a thread.
    let checks = batches.into_iter().map(|((setup, column), cells)| {
        let protocol = protocols[column];
        thread::spawn(move || find_mistakes(protocol, setup, &cells))
    });
    let checks: Vec<_> = checks.collect();
    let mistakes: Vec<_> = checks.into_iter().flat_map(|check| check.join().unwrap()).collect();
    assert!(mistakes.is_empty(), "docs/choosing.md is wrong:\n{}", mistakes.join("\n"));
}

struct Cell {
    feature: &'static str,
    text: &'static str,
}

/// The kind of cluster that a probe needs. Probes of one kind share a cluster, to save time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Setup {
    /// A cluster for one probe. On new nodes, a change of members first waits five seconds for the
    /// directory group, so these probes run in parallel.
    Members { feature: &'static str, size: u64 },
    /// The fewest nodes that the protocol allows. Each probe hosts its own groups.
    Plain,
    /// As `Plain`, with the setting `lease`.
    Leases,
}

impl Setup {
    fn of(feature: &'static str) -> Self {
        match feature {
            "Lease reads" => Self::Leases,
            "Adding voters" | "Adding learners" => Self::Members { feature, size: 1 },
            "Adding witnesses" | "Removing nodes" | "Leadership transfer" => {
                Self::Members { feature, size: 2 }
            }
            _ => Self::Plain,
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn find_mistakes(protocol: Protocol, setup: Setup, cells: &[Cell]) -> Vec<String> {
    let mut cluster = Cluster::new(protocol, setup);
    let mut mistakes = Vec::new();
    for Cell { feature, text } in cells {
        cluster.probe_number += 1;
        let result = tokio::time::timeout(PATIENCE, Box::pin(probe(feature, &mut cluster))).await;
        let is_true = match &result {
            Ok(Ok(())) => *text == "yes" || text.starts_with("yes, "),
            Ok(Err(error)) => *text == "no" && REFUSALS.contains(&error.code),
            Err(_) => false,
        };
        if !is_true {
            let result = result.map(|probed| probed.map_err(|error| error.message));
            mistakes.push(format!("{feature} under {protocol:?}: {text:?}, but got {result:?}"));
        }
    }
    mistakes
}

async fn probe(feature: &str, cluster: &mut Cluster) -> Result {
    // Some refusals come when a node starts.
    if cluster.nodes.is_empty() {
        cluster.start()?;
    }
    match feature {
        "Linearizable reads" => {
            assert_eq!(cluster.tallies().await?.at("a").count().linearizable().await?, 1);
        }
        "Lease reads" => assert_eq!(cluster.tallies().await?.at("a").count().lease().await?, 1),
        "Stale reads with a maximum lag" => {
            assert!(cluster.tallies().await?.at("a").count().stale("1s").await? <= 1);
        }
        "Idempotency keys" => {
            let tally = cluster.tallies().await?.at("a");
            assert_eq!([tally.add().key("once").await?, tally.add().key("once").await?], [2, 2]);
        }
        "Families" => assert_eq!(cluster.tallies().await?.at("b").add().await?, 1),
        "Scans" => assert_eq!(cluster.tallies().await?.scan().keys().await?.items, ["a"]),
        "Indexes" => assert_eq!(cluster.tallies().await?.by_count().range(1..).count().await?, 1),
        "Moments" => read_moment(cluster).await?,
        "Totals" => {
            let (trays, key) = cluster.trays().await?;
            assert_eq!(trays.total_letters().key_prefix(&key).get().await?.sum, 1);
        }
        "Logs" => {
            let (trays, key) = cluster.trays().await?;
            assert_eq!(trays.at(key).log().await?.items[0].value, "letter");
        }
        "The feed of changes" => {
            let (trays, _) = cluster.trays().await?;
            assert!(!trays.changes().wait("30s").states().await?.items.is_empty());
        }
        "Sessions" => {
            let session = cluster.tallies().await?.session();
            session.at("b").add().await?;
            assert_eq!([session.at("b").count().await?, session.at("a").count().await?], [1, 1]);
        }
        "Sharding" => shard(cluster).await?,
        "Families on disk" => keep_on_disk(cluster).await?,
        "Partitions" => call_procedure(cluster).await?,
        "Transactions" => transact(cluster.bell("a").await?, cluster.bell("b").await?).await?,
        "Sagas" => run_saga(cluster).await?,
        "Timers" => fire_timer(cluster.bell("a").await?).await?,
        "Cancelling a timer as an operator" => {
            cluster.bell("a").await?;
            let group = cluster.name("a");
            cluster.request(&format!("DELETE /v1/groups/{group}/timers?name=ring")).await?;
        }
        "Events" => subscribe(cluster.bell("a").await?).await?,
        "Watches" => watch(cluster.tallies().await?).await?,
        "Messages between states" => send_message(cluster).await?,
        "Sinks" => send_to_sink(cluster).await?,
        "Singletons" => run_singleton(cluster).await?,
        "Remote calls" => assert_eq!(cluster.remote_tallies().await?.at("b").add().await?, 1),
        "Remote transactions" => {
            transact(cluster.remote_bell("a").await?, cluster.remote_bell("b").await?).await?;
        }
        "Remote events" => subscribe(cluster.remote_bell("a").await?).await?,
        "Remote watches" => watch(cluster.remote_tallies().await?).await?,
        "Adding voters" => add_node(cluster, "voter").await?,
        "Adding learners" => add_node(cluster, "learner").await?,
        "Adding witnesses" => add_node(cluster, "witness").await?,
        "Removing nodes" => {
            cluster.tallies().await?;
            cluster.approve(["--remove", "2"]).await?;
            cluster.change_members("DELETE /v1/members/2").await?;
        }
        "Leadership transfer" => transfer_leadership(cluster).await?,
        _ => panic!("the row {feature:?} of docs/choosing.md has no probe"),
    }
    Ok(())
}

async fn shard(cluster: &Cluster) -> Result {
    let host = |node: &Node| node.family::<Tally>("sharded").sharding(Sharding::Range);
    assert_eq!(cluster.on_each_node(host).await?[0].at("a").add().await?, 1);
    Ok(())
}

async fn call_procedure(cluster: &Cluster) -> Result {
    let ledgers = cluster.on_each_node(|node| node.keyspace::<Ledger>("partitioned")).await?;
    ledgers[0].at("a").open("ada".into(), 0).await?;
    assert_eq!(ledgers[0].accounts.scan().keys().await?.items, ["a/ada"]);
    Ok(())
}

async fn keep_on_disk(cluster: &Cluster) -> Result {
    let host = |node: &Node| node.family::<Tally>("stored").storage(Storage::Disk);
    assert_eq!(cluster.on_each_node(host).await?[0].at("a").add().await?, 1);
    Ok(())
}

async fn transact(first: BellClient, second: BellClient) -> Result {
    let both = first.client().transaction().call(first.ring()).call(second.ring());
    assert_eq!(both.timeout("30s").commit().await?, (1, 1));
    Ok(())
}

async fn run_saga(cluster: &Cluster) -> Result {
    let host = |node: &Node| node.sagas("echoes").protocol(cluster.protocol).register::<Echo>();
    let sagas = cluster.on_each_node(host).await?;
    assert!(matches!(sagas[0].start(Echo(7)).await?.wait().await?, Saga::Completed(7)));
    Ok(())
}

async fn fire_timer(bell: BellClient) -> Result {
    let mut events = bell.events().await?;
    bell.ring_after(Duration::from_millis(1)).await?;
    assert_eq!(events.try_next().await?.unwrap().value, Some(1));
    Ok(())
}

async fn subscribe(bell: BellClient) -> Result {
    let mut events = bell.events().await?;
    bell.ring().await?;
    assert_eq!(events.try_next().await?.unwrap().value, Some(1));
    Ok(())
}

async fn watch(tallies: Family<Tally>) -> Result {
    let mut counts = tallies.at("a").count().watch().await?;
    tallies.at("a").add().await?;
    while counts.try_next().await?.unwrap() < 2 {}
    Ok(())
}

async fn read_moment(cluster: &Cluster) -> Result {
    let tallies = cluster.tallies().await?;
    let moment = cluster.nodes[0].moment(&tallies).await?;
    tallies.at("a").add().await?;
    assert_eq!(tallies.as_of(&moment).at("a").count().await?, 1);
    Ok(())
}

async fn send_message(cluster: &Cluster) -> Result {
    let (desks, key) = cluster.desks().await?;
    let mut counts = desks.at(&key).letters().watch().await?;
    desks.at("sender").write_to(key).await?;
    while counts.try_next().await?.unwrap() < 2 {}
    Ok(())
}

async fn send_to_sink(cluster: &Cluster) -> Result {
    let (sender, mut archived) = mpsc::unbounded_channel();
    for node in &cluster.nodes {
        let sender = sender.clone();
        node.sink(ARCHIVE, async move |message| {
            sender.send(message.value).ok();
            Ok(())
        })?;
    }
    let (desks, key) = cluster.desks().await?;
    desks.at(key).archive("old".into()).await?;
    assert_eq!(archived.recv().await.unwrap(), "old");
    Ok(())
}

async fn run_singleton(cluster: &Cluster) -> Result {
    let (sender, mut counts) = mpsc::unbounded_channel();
    let bells = cluster.on_each_node(|node| node.host::<Bell>("a")).await?;
    for (node, bell) in cluster.nodes.iter().zip(&bells) {
        let sender = sender.clone();
        node.singleton(bell, "ringer", async move |bell: BellClient, token| {
            sender.send(bell.ring().fenced(&token).await?).ok();
            std::future::pending().await
        })?;
    }
    assert!(counts.recv().await.unwrap() >= 1);
    Ok(())
}

async fn add_node(cluster: &mut Cluster, role: &str) -> Result {
    cluster.tallies().await?;
    let id = cluster.nodes.len() as u64 + 1;
    cluster.approve(["--add", &id.to_string()]).await?;
    let address = free_address();
    let node =
        cluster.start_node(id, cluster.builder.clone().join(&cluster.peers).listen(&address))?;
    let hosting = async { Ok(node.family::<Tally>(cluster.name("tallies")).groups(1).await?) };
    let request = format!("POST /v1/members?id={id}&address={address}&as={role}");
    tokio::try_join!(hosting, cluster.change_members(&request))?;
    Ok(())
}

async fn transfer_leadership(cluster: &Cluster) -> Result {
    let tallies = cluster.tallies().await?;
    // At least one of the two nodes is not the leader yet.
    for id in [2, 1] {
        let leader = loop {
            match tallies.groups()[0].transfer(Some(id)).await {
                // On a busy machine, a transfer can take longer than an election timeout.
                Err(error) if error.code() == Code::TransferAborted => {}
                result => break result?,
            }
        };
        assert_eq!(leader, Some(id));
    }
    Ok(())
}

/// Nodes on loopback, all of whose groups use one protocol.
struct Cluster {
    protocol: Protocol,
    size: u64,
    builder: NodeBuilder,
    peers: Vec<String>,
    nodes: Vec<Node>,
    data: TempDir,
    probe_number: usize,
    desks: OnceCell<Family<Desk>>,
}

impl Cluster {
    fn new(protocol: Protocol, setup: Setup) -> Self {
        let data = tempfile::tempdir().unwrap();
        let size = match setup {
            Setup::Members { feature: "Removing nodes", .. } if protocol.is_byzantine() => 5,
            _ if protocol.is_byzantine() => 4,
            Setup::Members { size, .. } => size,
            Setup::Plain | Setup::Leases => 1,
        };
        let mut builder = Node::builder()
            .found_if_empty()
            .protocol(protocol)
            .deadline(PATIENCE)
            .threads(1)
            .lease(setup == Setup::Leases);
        if protocol.is_byzantine() {
            let keys = data.path().join("keys");
            generate_keys(&keys, 1..=size, &["probe"]).unwrap();
            builder = builder.keys(keys);
        }
        Self {
            protocol,
            size,
            builder,
            peers: Vec::new(),
            nodes: Vec::new(),
            data,
            probe_number: 0,
            desks: OnceCell::new(),
        }
    }

    fn start(&mut self) -> Result {
        self.peers = (0..self.size).map(|_| free_address()).collect();
        let mut builder = self.builder.clone();
        for (id, address) in (1..).zip(&self.peers) {
            builder = builder.peer(id, address);
        }
        for id in 1..=self.size {
            self.start_node(id, builder.clone().http("127.0.0.1:0"))?;
        }
        Ok(())
    }

    fn start_node(&mut self, id: u64, builder: NodeBuilder) -> Result<Node> {
        let node = builder
            .id(id)
            .disk(Unsynced(SystemDisk))
            .data(self.data.path().join(id.to_string()))
            .start()?;
        self.nodes.push(node.clone());
        Ok(node)
    }

    async fn on_each_node<T, F>(&self, host: impl Fn(&Node) -> F) -> Result<Vec<T>>
    where
        F: IntoFuture<Output = consensus_actors::Result<T>>,
    {
        Ok(try_join_all(self.nodes.iter().map(|node| host(node).into_future())).await?)
    }

    async fn family<S: KeyedState>(&self, name: &str) -> Result<Family<S>>
    where
        HostingFamily<S>: IntoFuture<Output = consensus_actors::Result<Family<S>>>,
    {
        Ok(self.on_each_node(|node| node.family::<S>(name).groups(1)).await?.remove(0))
    }

    /// Returns a name that no other probe uses.
    fn name(&self, stem: &str) -> String {
        format!("{stem}{}", self.probe_number)
    }

    /// Hosts a family in which the key "a" has the count 1.
    async fn tallies(&self) -> Result<Family<Tally>> {
        let tallies = self.family::<Tally>(&self.name("tallies")).await?;
        tallies.at("a").add().await?;
        Ok(tallies)
    }

    /// Returns the family that all probes share, and a new key that has received one letter.
    async fn desks(&self) -> Result<(&Family<Desk>, String)> {
        let desks = self.desks.get_or_try_init(|| self.family("desks")).await?;
        let key = format!("{}/", self.name("desk"));
        desks.at(&key).receive().await?;
        Ok((desks, key))
    }

    /// Returns a new family, and a key of it that has received one letter.
    async fn trays(&self) -> Result<(Family<Tray>, String)> {
        let trays = self.family::<Tray>(&self.name("trays")).await?;
        let key = "inbox/".to_owned();
        trays.at(&key).receive().await?;
        Ok((trays, key))
    }

    async fn remote_tallies(&self) -> Result<Family<Tally>> {
        self.tallies().await?;
        Ok(self
            .with_client_options(TallyClient::connect(&self.peers, self.name("tallies")))
            .family()
            .await?)
    }

    /// Hosts a bell whose timer is set, but is not due during the test.
    async fn bell(&self, name: &str) -> Result<BellClient> {
        let bell = self.on_each_node(|node| node.host::<Bell>(self.name(name))).await?.remove(0);
        bell.ring_after(Duration::from_secs(3_600)).await?;
        Ok(bell)
    }

    async fn remote_bell(&self, name: &str) -> Result<BellClient> {
        self.bell(name).await?;
        Ok(self.with_client_options(BellClient::connect(&self.peers, self.name(name))).await?)
    }

    fn with_client_options<S: Replicated>(&self, connecting: Connecting<S>) -> Connecting<S> {
        let connecting = connecting.deadline(PATIENCE);
        if self.protocol.is_byzantine() {
            return connecting.key_file(self.data.path().join("keys/client-probe.key"));
        }
        connecting
    }

    /// Under PBFT, runs `keys change` with these options, and approves that on each node.
    async fn approve(&self, options: [&str; 2]) -> Result {
        if !self.protocol.is_byzantine() {
            return Ok(());
        }
        let mut keys_change = std::process::Command::new(env!("CARGO_BIN_EXE_consensus"));
        keys_change.args(["keys", "change"]).arg(self.data.path().join("keys")).args(options);
        assert!(keys_change.output().unwrap().status.success());
        for node in &self.nodes {
            self.request_at(node, "POST /v1/keys/approve").await?;
        }
        Ok(())
    }

    /// Asks for a change until it is done. The node waits for the change before each answer.
    async fn change_members(&self, request: &str) -> Result {
        while self.request(request).await?["done"] != true {}
        Ok(())
    }

    /// Sends an operator's request to the first node. A refusal becomes an error with its code.
    async fn request(&self, request: &str) -> Result<Value> {
        self.request_at(&self.nodes[0], request).await
    }

    async fn request_at(&self, node: &Node, request: &str) -> Result<Value> {
        let mut socket = TcpStream::connect(node.http().unwrap()).await.unwrap();
        let headers = "Host: localhost\r\nConnection: close\r\nContent-Length: 0";
        socket
            .write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())
            .await
            .unwrap();
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.unwrap();
        let (head, text) = answer.split_once("\r\n\r\n").unwrap();
        let body: Value = serde_json::from_str(text).unwrap();
        if head.starts_with("HTTP/1.1 2") {
            return Ok(body);
        }
        let code = REFUSALS.into_iter().find(|code| body["code"] == code.as_str());
        let code = code.unwrap_or_else(|| panic!("{request} under {:?}: {text}", self.protocol));
        Err(Failure { code, message: text.to_owned() })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.iter().for_each(Node::stop);
    }
}

/// A disk or a file that skips its syncs. Those of so many nodes would slow down all tests.
struct Unsynced<T>(T);

impl Disk for Unsynced<SystemDisk> {
    fn kind(&self, path: &Path) -> io::Result<Option<Kind>> {
        self.0.kind(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.0.list(path)
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.0.create_directory(path)
    }

    fn sync_directory(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn open(&self, path: &Path, mode: Open) -> io::Result<Box<dyn File>> {
        Ok(Box::new(Unsynced(self.0.open(path, mode)?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }
}

impl File for Unsynced<Box<dyn File>> {
    fn length(&self) -> io::Result<u64> {
        self.0.length()
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.0.set_length(length)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, bytes)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn try_lock(&self, lock: Lock) -> io::Result<bool> {
        self.0.try_lock(lock)
    }
}
