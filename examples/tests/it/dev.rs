//! Tests of `dev`, which runs a cluster of child processes, and of `counter` without arguments.

use std::{
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tempfile::TempDir;

use crate::{
    cluster::TIME_LIMIT,
    http::{self, Http},
    process::{
        self, Process, Signal, counter_command, eventually, free_base, is_free, loopback, run,
        signal, throughout,
    },
};

/// The lock for the default ports. Only one test at a time may use them.
static DEFAULT_PORTS: Mutex<()> = Mutex::new(());

/// A running `counter dev`.
struct Dev {
    process: Process,
    nodes: u16,
    base: u16,
    dir: TempDir,
}

impl Dev {
    /// Starts `counter dev` with flags and waits until each node is ready.
    fn start(nodes: u16, base: u16, flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        Self::start_with(command_in(dir.path()), dir, nodes, base, flags)
    }

    /// As [`Dev::start`], with a command and a directory that the test has prepared.
    fn start_with(
        mut command: Command,
        dir: TempDir,
        nodes: u16,
        base: u16,
        flags: &[&str],
    ) -> Self {
        let process = Process::start(command.arg("dev").args(flags), dir.path(), "dev");
        let dev = Self { process, nodes, base, dir };
        for id in 1..=nodes {
            dev.await_ready(id);
        }
        dev
    }

    /// Starts three nodes on free ports.
    fn start_three(flags: &[&str]) -> Self {
        let base = free_base();
        Self::start(3, base, &[&["--base-port", &base.to_string()], flags].concat())
    }

    fn http(&self, id: u16) -> SocketAddr {
        loopback(self.base + id)
    }

    fn await_ready(&self, id: u16) {
        eventually(&format!("node {id} is ready"), TIME_LIMIT, || {
            Http::new()
                .get(self.http(id), "/readyz", &[])
                .ok()
                .filter(|response| response.status == 200)
        });
    }

    /// Returns the latest process id that was printed for a node.
    fn pid(&self, id: u16) -> u32 {
        let out = self.process.out();
        let mut lines = out.lines().rev().filter(|line| line.starts_with(&format!("node {id} ")));
        let pid = lines.find_map(|line| line.split("pid ").nth(1)?.trim().parse().ok());
        pid.unwrap_or_else(|| panic!("no process of node {id} in:\n{out}"))
    }

    /// Waits until a line with these words has been printed.
    fn await_line(&self, words: &[&str]) {
        eventually(&format!("a line with {words:?}"), TIME_LIMIT, || {
            let out = self.process.out();
            let found = out.lines().any(|line| words.iter().all(|word| line.contains(word)));
            found.then_some(())
        });
    }

    /// Returns whether all nodes have stopped listening.
    fn has_ended(&self) -> bool {
        let free = |port| is_free(loopback(port));
        (1..=self.nodes).all(|id| free(self.base + id) && free(self.base + 100 + id))
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // The child processes end too. A later test may need their ports.
        self.process.kill();
        let deadline = Instant::now() + TIME_LIMIT;
        while !self.has_ended() && Instant::now() < deadline {
            std::thread::yield_now();
        }
    }
}

/// Returns a command that runs the counter in a directory, with all its data there.
fn command_in(dir: &Path) -> Command {
    let mut command = counter_command();
    command.current_dir(dir).env("TMPDIR", dir).stdin(Stdio::null());
    command
}

/// Locks the default ports.
fn default_ports() -> MutexGuard<'static, ()> {
    let guard = DEFAULT_PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    for port in [4701, 4702, 4703, 4801, 4802, 4803] {
        assert!(
            is_free(loopback(port)),
            "this test needs port {port}, which another process has: stop that, then run it again"
        );
    }
    guard
}

// Goal: each node has a public listener, also if another process has its usual port.
#[test]
fn dev_opens_public_listeners() {
    let base = free_base();
    let _taken = std::net::TcpListener::bind(loopback(base + 52)).expect("the port is free");
    let dev = Dev::start(2, base, &["--nodes", "2", "--base-port", &base.to_string()]);
    let out = dev.process.out();
    let line = out.lines().find(|line| line.starts_with("public ")).expect("they are printed");
    let urls = line.split(' ').filter_map(|word| word.strip_prefix("http://"));
    let addresses: Vec<SocketAddr> = urls.map(|url| url.parse().expect("an address")).collect();
    assert_eq!((addresses.len(), addresses[0]), (2, loopback(base + 51)));
    for address in addresses {
        assert_eq!(http::get(address, "/livez").status, 200);
        http::get(address, "/v1/status").refused(404, "CX154");
    }
}

// Goal: without flags, three nodes run on the documented ports, print their addresses within
// seconds, and answer.
// Method: run `counter dev`, read its output, and add on each node.
#[test]
fn dev_runs_three_nodes_and_prints_their_addresses() {
    let _ports = default_ports();
    let begun = Instant::now();
    let dev = Dev::start(3, 4700, &[]);
    assert!(begun.elapsed() < Duration::from_secs(10), "ready after {:?}", begun.elapsed());
    let out = dev.process.out();
    for id in 1..=3 {
        let address = format!("http://127.0.0.1:{}", 4700 + id);
        let line =
            |line: &&str| line.starts_with(&format!("node {id} ")) && line.contains(&address);
        assert_eq!(out.lines().filter(line).count(), 1, "one line for node {id} in:\n{out}");
        assert_eq!(http::add(loopback(4700 + id), 1), i64::from(id));
    }
    assert!(out.contains("counter status") && out.contains("Ctrl-C"), "what to try next:\n{out}");
    let status = run(command_in(dev.dir.path()).arg("status"));
    assert_eq!(status.code, Some(0), "{status:?}");
}

// Goal: the number of nodes, their ports and the data directory can be set.
// Method: start five nodes with another base port and a data directory.
#[test]
fn dev_runs_the_given_number_of_nodes() {
    let base = free_base();
    let port = base.to_string();
    let flags = ["--nodes", "5", "--base-port", &port, "--data", "kept"];
    let dev = Dev::start(5, base, &flags);
    let status = http::get(dev.http(5), "/v1/status").json();
    assert_eq!(status["node"], 5);
    assert_eq!(status["groups"][0]["members"].as_array().map(Vec::len), Some(5));
    assert_eq!(http::add(dev.http(4), 1), 1);
    for id in 1..=5 {
        let card = dev.dir.path().join(format!("kept/node-{id}/identity.json"));
        assert!(card.exists(), "{} is there", card.display());
    }
    assert!(!is_free(loopback(base + 105)), "the fifth node's peer port");
}

// Goal: `--data` keeps the data between runs.
// Method: add, interrupt, start again on the same directory, read.
#[test]
fn dev_keeps_its_data_in_the_given_directory() {
    let base = free_base();
    let data = tempfile::tempdir().expect("a temporary directory");
    let port = base.to_string();
    let data = data.path().display().to_string();
    let flags = ["--base-port", &*port, "--data", &*data];
    let mut dev = Dev::start(3, base, &flags);
    assert_eq!(http::add(dev.http(1), 5), 5);
    signal(dev.process.pid(), Signal::Interrupt);
    assert_eq!(dev.process.wait(TIME_LIMIT).code(), Some(0));
    drop(dev);
    let dev = Dev::start(3, base, &flags);
    assert_eq!(http::value(dev.http(2)), 5);
}

// Goal: Ctrl-C and SIGTERM end all nodes and leave nothing behind.
// Method: send the signal only to the parent process.
#[test]
fn a_signal_ends_dev_and_all_its_nodes() {
    for ending in [Signal::Interrupt, Signal::Terminate] {
        let mut dev = Dev::start_three(&[]);
        signal(dev.process.pid(), ending);
        assert_eq!(dev.process.wait(TIME_LIMIT).code(), Some(0), "{ending:?}");
        assert!(dev.has_ended(), "{ending:?}: the nodes ended before their parent");
        let left = std::fs::read_dir(dev.dir.path()).expect("a directory can be read");
        let left: Vec<_> = left.map(|entry| entry.expect("an entry").file_name()).collect();
        assert!(left.iter().all(|name| name == "dev.out" || name == "dev.log"), "{left:?}");
        let out = dev.process.out();
        assert!(!out.contains("died"), "an end that was asked for is no death:\n{out}");
    }
}

// Goal: the nodes end with their parent process, even if it is killed.
// Method: kill the parent with SIGKILL.
#[test]
fn the_death_of_dev_ends_all_its_nodes() {
    let mut dev = Dev::start_three(&[]);
    dev.process.kill();
    eventually("all nodes have ended", TIME_LIMIT, || dev.has_ended().then_some(()));
}

// Goal: if a node is killed, this is reported, the other nodes continue, and the node is restarted
// after two seconds.
// Method: kill each node in turn.
#[test]
fn a_node_that_dies_is_reported_and_comes_back() {
    let dev = Dev::start_three(&[]);
    for id in 1..=3 {
        let pid = dev.pid(id);
        process::kill(pid);
        let killed = Instant::now();
        dev.await_line(&[&format!("node {id} died"), "SIGKILL", "in two seconds"]);
        let other = dev.http(id % 3 + 1);
        assert_eq!(http::add(other, 1), i64::from(id), "the others go on");
        let served = killed.elapsed();
        dev.await_line(&[&format!("node {id} is back, pid")]);
        let back = killed.elapsed();
        assert!(back >= Duration::from_millis(1_900), "node {id} was back after {back:?}");
        assert!(back < Duration::from_secs(10), "node {id} was back after {back:?}");
        eprintln!("node {id} killed: served after {served:?}, back after {back:?}");
        assert_ne!(dev.pid(id), pid);
        dev.await_ready(id);
        assert_eq!(http::value(dev.http(id)), i64::from(id));
    }
}

// Goal: with `--no-restart`, a killed node stays down, and the other nodes continue.
// Method: kill a node and watch for longer than a restart takes.
#[test]
fn a_node_stays_down_without_restart() {
    let dev = Dev::start_three(&["--no-restart"]);
    process::kill(dev.pid(2));
    dev.await_line(&["node 2 died", "stays down"]);
    throughout("node 2 is down", Duration::from_secs(3), || is_free(dev.http(2)));
    assert_eq!(http::add(dev.http(3), 1), 1);
    assert!(!dev.process.out().contains("is back"));
}

// Goal: a second cluster on the same ports is refused with advice, and does not disturb the first.
// Method: start one while another runs, and one when only the last port is in use.
#[test]
fn a_second_dev_on_the_same_ports_is_refused() {
    let dev = Dev::start_three(&[]);
    for (base, taken) in [(dev.base, dev.base + 1), (dev.base - 2, dev.base + 1)] {
        let mut command = command_in(dev.dir.path());
        let second = run(command.args(["dev", "--base-port", &base.to_string()]));
        assert_eq!(second.code, Some(1), "{second:?}");
        let error = second.err.lines().find(|line| line.starts_with("error: "));
        let error = error.unwrap_or_else(|| panic!("{second:?}"));
        for word in ["CX404", &format!("127.0.0.1:{taken}"), "--base-port"] {
            assert!(error.contains(word), "{word:?} is missing in: {error}");
        }
        assert_eq!(second.out, "", "nothing was started");
    }
    assert_eq!(http::add(dev.http(1), 1), 1);
}

// Goal: impossible numbers of nodes and ports are refused.
// Method: no nodes, too many nodes, and a base port that is too high.
#[test]
fn dev_refuses_impossible_numbers() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    for flags in [["--nodes", "0"], ["--nodes", "10"], ["--base-port", "65500"], ["--nodes", "x"]] {
        let done = run(command_in(dir.path()).arg("dev").args(flags));
        assert_eq!(done.code, Some(2), "{done:?}");
        assert!(done.err.starts_with("error: ") && done.err.contains(flags[0]), "{done:?}");
    }
}

// Goal: settings from flags, variables and the file reach the first nodes, a restarted node, and a
// node that is added with the printed command. The addresses in the file are overridden.
// Method: ask each node for its settings. One value needs quotes in a shell.
#[test]
fn dev_passes_its_settings_on() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = "deadline = \"7s\"\nlisten = \"127.0.0.1:1\"\nadvertise = \"127.0.0.1:1\"\n";
    std::fs::write(dir.path().join("my file.toml"), file).expect("a file can be written");
    let mut command = command_in(dir.path());
    command.env("CONSENSUS_CLOCK_DRIFT", "17");
    let base = free_base();
    let port = format!("--base-port={base}");
    let flags =
        [&*port, "--config=my file.toml", "--zone=-Ada's rack", "--set=group.hits.priority=42"];
    let dev = Dev::start_with(command, dir, 3, base, &flags);

    // A node that has started is restarted even if it exits with 0.
    signal(dev.pid(2), Signal::Interrupt);
    dev.await_line(&["node 2 is back"]);

    let out = dev.process.out();
    let add = out.lines().find_map(|line| line.strip_prefix("add:")).expect("it is printed");
    let mut shell = process::command_of(Path::new("/bin/sh"));
    shell.env("PATH", process::counter().parent().expect("a directory"));
    shell.current_dir(dev.dir.path()).args(["-c", &format!("exec /usr/bin/env {add}")]);
    let _added = Process::start(&mut shell, dev.dir.path(), "added");

    for id in 1..=4 {
        let address = dev.http(id).to_string();
        let shown = eventually(&format!("node {id} shows its settings"), TIME_LIMIT, || {
            let done = run(command_in(dev.dir.path()).args(["config", "show", "--addr", &address]));
            (done.code == Some(0)).then_some(done.out)
        });
        for setting in ["deadline = \"7s\"", "clock_drift = 17", "-Ada's rack", "priority = 42"] {
            assert!(shown.contains(setting), "node {id} lacks {setting}:\n{shown}");
        }
    }
}

// Goal: a bad value, or a setting that `dev` chooses itself, is refused with one error, before any
// node starts or any file is created.
#[test]
fn dev_refuses_bad_settings_once() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let port = format!("--base-port={}", free_base());
    let cases = [
        ("--id 1", "--nodes"),
        ("--set peers.4=127.0.0.1:1", "--nodes"),
        ("--http 127.0.0.1:1", "--base-port"),
        ("--set node.2.listen=127.0.0.1:1", "--base-port"),
        ("--set data=other", "--data"),
        ("--cluster shop", "`serve`"),
        ("--join 127.0.0.1:1", "`serve`"),
        ("--keys keys", "--protocol pbft"),
        ("--storage tape", "\"tape\" is invalid"),
        ("--storage disk --protocol pbft", "cannot be used with pbft"),
        ("--set node.3.heartbeat=200ms", "too slow"),
        ("--protocol multi_paxos --phase1 1 --phase2 1", "need not intersect"),
        ("--tls-dir missing", "missing"),
    ];
    for (flags, advice) in cases {
        let mut command = command_in(dir.path());
        let done = run(command.args(["dev", &port, "--data=kept"]).args(flags.split(' ')));
        assert_eq!(done.code, Some(2), "{flags}: {done:?}");
        assert!(done.err.lines().count() == 1 && done.err.contains(advice), "{flags}: {done:?}");
        assert!(done.out.is_empty() && !dir.path().join("kept").exists(), "{flags}: {done:?}");
    }
}

// Goal: `counter` without arguments needs no configuration. It serves, and keeps its data.
// Method: run it after `init`, call it from the command line without an address, kill it, and run
// it again.
#[test]
fn counter_without_arguments_runs_a_node() {
    let _ports = default_ports();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let node = loopback(4701);
    let call = |arguments: &[&str]| {
        let done = run(command_in(dir.path()).args(arguments));
        assert_eq!(done.code, Some(0), "{arguments:?}: {done:?}");
        done.out
    };
    call(&["init", "--data", "data/counter"]);
    for total in 1..=3 {
        let mut process = Process::start(&mut command_in(dir.path()), dir.path(), "alone");
        eventually("the node is ready", TIME_LIMIT, || {
            Http::new().get(node, "/readyz", &[]).ok().filter(|answer| answer.status == 200)
        });
        assert_eq!(call(&["call", "hits", "add", "by=1"]), format!("{total}\n"));
        assert_eq!(http::value(node), total);
        assert!(call(&["status"]).contains("leader"));
        assert!(dir.path().join("data/counter/identity.json").exists());
        let out = process.out();
        assert!(out.contains("http://127.0.0.1:4701") && out.contains("data/counter"), "{out}");
        process.kill();
    }
}
