//! Clusters of processes on loopback.

use std::{
    env, fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use serde_json::json;
use tempfile::TempDir;

use crate::{
    http::{self, Http},
    machine_lock::MachineLock,
    process::{
        Process, Signal, bank_command, copy, counter_command, eventually, free_address, signal,
        with_open_files,
    },
};

/// The maximum time for a cluster to do something that takes a second on an idle machine.
pub(crate) const TIME_LIMIT: Duration = Duration::from_secs(20);

/// The environment variable with the flags of a node, as JSON. If it is set, the test runs as a
/// node.
pub(crate) const NODE: &str = "TEST_NODE_FLAGS";

/// The environment variable with the protocol that all tests use.
const PROTOCOL: &str = "TEST_PROTOCOL";

/// The program of the nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Program {
    /// `counter serve`.
    Counter,
    /// `bank serve`. The nodes may move money by themselves.
    Bank { moves_money: bool },
    /// A test of this binary. It runs as a node if [`NODE`] is set.
    Test(&'static str),
}

/// The nodes of a cluster, running or not.
#[derive(Debug)]
pub(crate) struct Cluster {
    program: Program,
    /// The protocol of all groups.
    protocol: String,
    /// Whether the placement of a node's roles changes with each start.
    changes_placement: bool,
    /// The protocol for decisions.
    decisions: &'static str,
    nodes: Vec<Node>,
    dir: TempDir,
    _lock: MachineLock,
}

#[derive(Debug)]
struct Node {
    http: SocketAddr,
    peer: SocketAddr,
    /// Whether the node joins an existing cluster.
    joins: bool,
    /// How often the node was started.
    starts: u64,
    process: Option<Process>,
}

/// The status of the only group, as a node reports it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Status {
    pub(crate) role: String,
    pub(crate) leader: Option<u64>,
    pub(crate) term: u64,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    pub(crate) last: u64,
}

impl Node {
    fn new(joins: bool) -> Self {
        Self { http: free_address(), peer: free_address(), joins, starts: 0, process: None }
    }
}

impl Cluster {
    /// Starts nodes of the counter while other tests run, and waits until all are ready.
    pub(crate) fn start(nodes: u64) -> Self {
        let mut cluster = Self::prepare(nodes);
        cluster.start_all();
        cluster
    }

    /// Starts nodes of the counter when no other test runs, and waits until all are ready.
    pub(crate) fn start_alone(nodes: u64) -> Self {
        let mut cluster = Self::new(nodes, Program::Counter, MachineLock::exclusive());
        cluster.start_all();
        cluster
    }

    /// Starts nodes of the counter under a protocol when no other test runs, and waits until all
    /// are ready.
    pub(crate) fn start_alone_under(nodes: u64, protocol: &str) -> Self {
        let mut cluster = Self::new(nodes, Program::Counter, MachineLock::exclusive());
        cluster.protocol = protocol.to_owned();
        cluster.start_all();
        cluster
    }

    /// Starts nodes of the counter under Multi-Paxos when no other test runs, and waits until all
    /// are ready. The placement of the nodes' roles changes with each start.
    pub(crate) fn start_alone_changing_placement(nodes: u64) -> Self {
        let mut cluster = Self::new(nodes, Program::Counter, MachineLock::exclusive());
        cluster.protocol = "multi_paxos".to_owned();
        cluster.changes_placement = true;
        cluster.start_all();
        cluster
    }

    /// Starts nodes of the counter under a protocol, and waits until all are ready.
    pub(crate) fn start_under(nodes: u64, protocol: &str) -> Self {
        let mut cluster = Self::prepare(nodes);
        cluster.protocol = protocol.to_owned();
        cluster.start_all();
        cluster
    }

    /// Starts nodes of the counter with a protocol for decisions, and waits until all are ready.
    pub(crate) fn start_deciding_by(nodes: u64, decisions: &'static str) -> Self {
        let mut cluster = Self::prepare(nodes);
        cluster.decisions = decisions;
        cluster.start_all();
        cluster
    }

    /// Starts nodes of the bank, which move money, when no other test runs.
    pub(crate) fn start_bank(nodes: u64) -> Self {
        let program = Program::Bank { moves_money: true };
        let mut cluster = Self::new(nodes, program, MachineLock::exclusive());
        cluster.start_all();
        cluster
    }

    /// Starts all nodes of the bank again. They move no money.
    pub(crate) fn start_idle_bank(&mut self) {
        self.program = Program::Bank { moves_money: false };
        self.start_all();
    }

    /// Creates a cluster of the counter without starting its nodes.
    pub(crate) fn prepare(nodes: u64) -> Self {
        Self::prepare_program(nodes, Program::Counter)
    }

    /// Creates a cluster without starting its nodes.
    pub(crate) fn prepare_program(nodes: u64, program: Program) -> Self {
        Self::new(nodes, program, MachineLock::shared())
    }

    fn new(nodes: u64, program: Program, lock: MachineLock) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let nodes = (0..nodes).map(|_| Node::new(false)).collect();
        let protocol = env::var(PROTOCOL).unwrap_or_else(|_| "raft".to_owned());
        let changes_placement = false;
        let decisions = "paxos";
        Self { program, protocol, changes_placement, decisions, nodes, dir, _lock: lock }
    }

    /// Adds a node that will join the cluster, without starting it. Returns its id.
    pub(crate) fn spare(&mut self) -> u64 {
        self.nodes.push(Node::new(true));
        self.nodes.len() as u64
    }

    /// Sets the peer port that a node uses from its next start on.
    pub(crate) fn move_to(&mut self, id: u64, peer: SocketAddr) {
        self.node_mut(id).peer = peer;
    }

    /// Returns the ids of all nodes.
    pub(crate) fn ids(&self) -> std::ops::RangeInclusive<u64> {
        1..=self.nodes.len() as u64
    }

    fn node(&self, id: u64) -> &Node {
        &self.nodes[id as usize - 1]
    }

    fn node_mut(&mut self, id: u64) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    /// Returns the HTTP address of a node.
    pub(crate) fn http(&self, id: u64) -> SocketAddr {
        self.node(id).http
    }

    /// Returns the peer address of a node.
    pub(crate) fn peer(&self, id: u64) -> SocketAddr {
        self.node(id).peer
    }

    /// Returns the HTTP addresses of all nodes.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.http).collect()
    }

    /// Returns the value of `--peers`.
    pub(crate) fn peers(&self) -> String {
        let founders = self.ids().filter(|id| !self.node(*id).joins);
        let peer = |id| format!("{id}={}", self.peer(id));
        founders.map(peer).collect::<Vec<_>>().join(",")
    }

    /// Returns the founders' peer addresses, in the format of `--join`.
    pub(crate) fn join(&self) -> String {
        let founders = self.nodes.iter().filter(|node| !node.joins);
        founders.map(|node| node.peer.to_string()).collect::<Vec<_>>().join(",")
    }

    /// Returns the data directory of a node.
    pub(crate) fn data(&self, id: u64) -> PathBuf {
        self.dir.path().join(format!("node-{id}"))
    }

    /// Returns the directory with all data and logs of the cluster.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the flags for `serve` on a node, as pairs of name and value.
    pub(crate) fn flags(&self, id: u64) -> Vec<(&'static str, String)> {
        let mut flags = if self.node(id).joins {
            vec![("--join", self.join()), ("--listen", self.peer(id).to_string())]
        } else {
            vec![("--peers", self.peers())]
        };
        flags.extend(self.restart_flags(id));
        flags
    }

    /// Returns the flags for a node that reads its peers from its data directory.
    pub(crate) fn restart_flags(&self, id: u64) -> Vec<(&'static str, String)> {
        let mut flags = vec![
            ("--id", id.to_string()),
            ("--http", self.http(id).to_string()),
            ("--data", self.data(id).display().to_string()),
            ("--cluster", "test".to_owned()),
            ("--protocol", self.protocol.clone()),
            ("--decisions-protocol", self.decisions.to_owned()),
            ("--election-timeout", "300ms".to_owned()),
            ("--heartbeat", "60ms".to_owned()),
        ];
        if self.changes_placement {
            let places = ["apart", "acceptor", "together", "threads", "learner"];
            let place = places[(id + self.node(id).starts) as usize % places.len()];
            flags.push(("--placement", place.to_owned()));
        }
        flags
    }

    /// Returns the process of a running node.
    pub(crate) fn process(&mut self, id: u64) -> &mut Process {
        self.node_mut(id).process.as_mut().expect("the node is running")
    }

    /// Returns everything that a node has logged since its first start.
    pub(crate) fn log(&self, id: u64) -> String {
        let path = self.dir.path().join(format!("logs/node-{id}.log"));
        fs::read_to_string(path).unwrap_or_default()
    }

    /// Waits until a node has logged a line with all of these words.
    pub(crate) fn await_log(&self, id: u64, words: &[&str]) {
        eventually(&format!("node {id} logs {words:?}"), TIME_LIMIT, || {
            let log = self.log(id);
            let found = log.lines().any(|line| words.iter().all(|word| line.contains(word)));
            found.then_some(())
        });
    }

    /// Starts a node.
    pub(crate) fn start_node(&mut self, id: u64) {
        self.start_node_with(id, &[]);
    }

    /// Starts a node. `changed` replaces some of the cluster's flags.
    pub(crate) fn start_node_with(&mut self, id: u64, changed: &[(&'static str, &str)]) {
        let command = match self.program {
            Program::Counter => serve(self.flags(id), changed),
            Program::Bank { moves_money } => {
                let mut command = serve_by(bank_command(), self.flags(id), changed);
                // The nodes run their groups on one, two and three threads.
                command.args(["--threads", &id.to_string()]);
                command.env("TRANSFERS", if moves_money { "1" } else { "0" });
                command
            }
            Program::Test(name) => {
                let mut flags = self.flags(id);
                flags.extend(changed.iter().map(|(flag, value)| (*flag, (*value).to_owned())));
                let mut command = Command::new(env::current_exe().expect("this program"));
                command.args(["--exact", name, "--nocapture"]).env(NODE, json!(flags).to_string());
                command
            }
        };
        self.run(id, command);
    }

    /// Starts a node of the counter with a limit on its open files.
    pub(crate) fn start_node_with_files(&mut self, id: u64, files: u32) {
        let command = serve(self.flags(id), &[]);
        self.run(id, with_open_files(&command, files));
    }

    /// Starts a node of the counter again. It reads its peers and its own peer port from its data
    /// directory.
    pub(crate) fn start_node_again(&mut self, id: u64) {
        self.run(id, serve(self.restart_flags(id), &[]));
    }

    /// Starts a node of the counter with verbose logging and a closed standard error.
    pub(crate) fn start_node_with_closed_stderr(&mut self, id: u64) {
        let mut command = serve(self.flags(id), &[("--log", "debug")]);
        let logs = self.dir.path().join("logs");
        let process = Process::start_with_closed_stderr(&mut command, &logs, &format!("node-{id}"));
        self.set_process(id, process);
    }

    /// Starts a node with any command.
    pub(crate) fn run(&mut self, id: u64, mut command: Command) {
        let logs = self.dir.path().join("logs");
        let process = Process::start(&mut command, &logs, &format!("node-{id}"));
        self.set_process(id, process);
    }

    fn set_process(&mut self, id: u64, process: Process) {
        self.node_mut(id).starts += 1;
        let former = self.node_mut(id).process.replace(process);
        assert!(former.is_none_or(|mut former| former.ended().is_some()), "node {id} ran already");
    }

    /// Starts all nodes and waits until all are ready.
    pub(crate) fn start_all(&mut self) {
        for id in self.ids() {
            self.start_node(id);
        }
        self.await_ready();
    }

    /// Starts a second process of a node, on a copy of its data directory and on other ports.
    /// Returns the process and its HTTP address.
    pub(crate) fn start_copy(&self, id: u64) -> (Process, SocketAddr) {
        let data = self.dir.path().join("copy");
        let http = free_address();
        let peer = free_address();
        copy(&self.data(id), &data);
        let data = data.display().to_string();
        let http_text = http.to_string();
        let peer = peer.to_string();
        let elsewhere = [("--data", &*data), ("--http", &*http_text), ("--listen", &*peer)];
        let mut command = serve(self.restart_flags(id), &elsewhere);
        (Process::start(&mut command, &self.dir.path().join("logs"), "copy"), http)
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, id: u64) {
        self.process(id).kill();
    }

    /// Kills all nodes with SIGKILL, before any of them can react to the end of another.
    pub(crate) fn kill_all(&mut self) {
        for id in self.ids() {
            signal(self.process(id).pid(), Signal::Stop);
        }
        for id in self.ids() {
            self.kill(id);
        }
    }

    /// Waits until all running nodes report that they are ready.
    pub(crate) fn await_ready(&mut self) {
        for id in self.ids() {
            let running = self.node_mut(id).process.as_mut().is_some_and(|p| p.ended().is_none());
            if running {
                let address = self.http(id);
                eventually(&format!("node {id} is ready"), TIME_LIMIT, || {
                    Http::new()
                        .get(address, "/readyz", &[])
                        .ok()
                        .filter(|response| response.status == 200)
                });
            }
        }
    }

    /// Returns the status of the group on a node, if the node answers.
    pub(crate) fn status(&self, id: u64) -> Option<Status> {
        let http = Http::with_time_limit(Duration::from_secs(2));
        let answer = http.get(self.http(id), "/v1/status", &[]).ok()?;
        let group = answer.json()["groups"].get(0).cloned()?;
        let number = |name: &str| group[name].as_u64().expect("the status has this number");
        Some(Status {
            role: group["role"].as_str().expect("the status has a role").to_owned(),
            leader: group["leader"].as_u64(),
            term: number("term"),
            committed: number("committed"),
            applied: number("applied"),
            last: number("last"),
        })
    }

    /// Returns the statuses of the nodes in `ids` that answer.
    fn statuses(&self, ids: &[u64]) -> Vec<(u64, Status)> {
        ids.iter().filter_map(|id| Some((*id, self.status(*id)?))).collect()
    }

    /// Returns the leader that a majority of all nodes follows in the latest term.
    pub(crate) fn leader(&self) -> u64 {
        let ids: Vec<u64> = self.ids().collect();
        self.leader_of(&ids)
    }

    /// Returns the leader that a majority of all nodes follows, according to the nodes in `ids`.
    /// The other nodes may be down.
    pub(crate) fn leader_of(&self, ids: &[u64]) -> u64 {
        eventually("a majority follows a leader", TIME_LIMIT, || {
            let statuses = self.statuses(ids);
            let term = statuses.iter().map(|(_, status)| status.term).max()?;
            let in_term = || statuses.iter().filter(|(_, status)| status.term == term);
            let (leader, _) =
                in_term().find(|(_, status)| matches!(&*status.role, "leader" | "primary"))?;
            let following = in_term().filter(|(_, status)| status.leader == Some(*leader)).count();
            (following > self.nodes.len() / 2).then_some(*leader)
        })
    }

    /// Waits until all nodes have the state of the directory.
    pub(crate) fn await_directory(&self) {
        for node in self.addresses() {
            eventually("the directory is founded", TIME_LIMIT, || {
                http::get(node, "/v1/status").json()["directory"]["acceptors"][0].as_u64()
            });
        }
    }

    /// Waits until all nodes have the same log and have applied all of it, so that any of them can
    /// be elected.
    pub(crate) fn settle(&self) {
        let ids: Vec<u64> = self.ids().collect();
        eventually("all nodes have applied the same", TIME_LIMIT, || {
            let statuses = self.statuses(&ids);
            let (_, first) = statuses.first()?;
            let equal = statuses.iter().all(|(_, status)| {
                let Status { committed, applied, last, .. } = *status;
                (committed, applied, last) == (first.last, first.last, first.last)
            });
            (equal && statuses.len() == ids.len()).then_some(())
        });
    }

    /// Returns the counter's value in the state of each node. Queries are answered from the
    /// leader's state, so each node is made the leader in turn by restarts.
    pub(crate) fn values_one_by_one(&mut self) -> Vec<i64> {
        let mut values = Vec::new();
        for id in self.ids() {
            self.settle();
            self.kill_all();
            // If it started much later than the others, one of them would be elected after all.
            self.start_node(id);
            eventually(&format!("node {id} runs"), TIME_LIMIT, || self.status(id));
            for other in self.ids().filter(|other| *other != id) {
                self.start_node_with(other, &[("--priority", "0")]);
            }
            eventually(&format!("node {id} leads"), TIME_LIMIT, || {
                self.status(id).filter(|status| status.role == "leader")
            });
            values.push(http::value(self.http(id)));
        }
        values
    }
}

/// Returns the command for a node with these flags. `changed` replaces some of them. A new data
/// directory gets its `init` at once.
pub(crate) fn serve(flags: Vec<(&'static str, String)>, changed: &[(&str, &str)]) -> Command {
    serve_by(counter_command(), flags, changed)
}

pub(crate) fn serve_by(
    mut command: Command,
    flags: Vec<(&'static str, String)>,
    changed: &[(&str, &str)],
) -> Command {
    // The node ends when this pipe is closed, which happens however the test process ends.
    command.args(["serve", "--end-with-stdin"]).stdin(Stdio::piped());
    for (name, value) in &flags {
        let new = changed.iter().find(|(changed, _)| *changed == *name);
        command.arg(name).arg(new.map_or(value.as_str(), |(_, new)| new));
    }
    let known = |name: &str| flags.iter().any(|(flag, _)| *flag == name);
    for (name, value) in changed.iter().filter(|(name, _)| !known(name)) {
        command.args([name, value]);
    }
    let arguments = Vec::from_iter(command.get_args());
    if let Some([_, data]) = arguments.windows(2).find(|pair| pair[0] == "--data") {
        init(data.as_ref());
    }
    command
}

/// Lets a data directory found a cluster, unless it has data.
pub(crate) fn init(data: &Path) {
    if !data.join("identity.json").exists() {
        counter_command().args(["init", "--data"]).arg(data).output().expect("the program starts");
    }
}
