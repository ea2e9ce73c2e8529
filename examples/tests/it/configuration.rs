//! `consensus.toml`, `CONSENSUS_*` and flags: their precedence, how they are shown, and which
//! values are refused.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
};

use serde_json::Value;
use tempfile::TempDir;

use crate::{
    cluster::TIME_LIMIT,
    http::{self, Http},
    process::{CommandOutput, Process, counter_command, eventually, free_address, run},
};

/// A directory with a configuration file, in which the counter runs.
struct ConfigDir {
    dir: TempDir,
}

impl ConfigDir {
    fn new(file: &str) -> Self {
        let dir = Self { dir: tempfile::tempdir().expect("a temporary directory") };
        dir.write(file);
        dir
    }

    fn write(&self, file: &str) {
        fs::write(self.path().join("consensus.toml"), file).expect("a file can be written");
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = counter_command();
        command.current_dir(self.path()).args(arguments);
        command
    }

    fn run(&self, arguments: &[&str]) -> CommandOutput {
        run(&mut self.command(arguments))
    }

    /// Runs a command that must succeed without other output, and returns its output.
    #[track_caller]
    fn prints(&self, arguments: &[&str]) -> String {
        let done = self.run(arguments);
        assert_eq!((done.code, &*done.err), (Some(0), ""), "{arguments:?}: {done:?}");
        done.out
    }

    /// Runs a command that must be refused because of the configuration. Returns its error, which
    /// has one line.
    #[track_caller]
    fn refuses(&self, command: &mut Command) -> String {
        let done = run(command);
        assert_eq!((done.code, &*done.out), (Some(2), ""), "{command:?}: {done:?}");
        assert_eq!(done.err.lines().count(), 1, "{done:?}");
        let left = fs::read_dir(self.path()).expect("a directory can be read");
        assert!(left.count() <= 1, "nothing but the file is there");
        let line = done.err.trim_end().strip_prefix("error: CX405 ");
        line.unwrap_or_else(|| panic!("{done:?}")).to_owned()
    }

    /// Starts a node in the background and waits until it is ready.
    fn start(&self, arguments: &[&str], http: SocketAddr, name: &str) -> Process {
        let mut command = self.command(arguments);
        let process = Process::start(command.stdin(Stdio::piped()), self.path(), name);
        await_ready(http);
        process
    }
}

fn await_ready(http: SocketAddr) {
    eventually("the node is ready", TIME_LIMIT, || {
        Http::new().get(http, "/readyz", &[]).ok().filter(|answer| answer.status == 200)
    });
}

// Goal: one file is enough for a cluster. Each node only needs its id, and the command line finds
// the nodes in the file.
// Method: start three nodes from one file, add on one, read on all, and use the command line with
// the file.
#[test]
fn one_file_starts_three_nodes() {
    let nodes: Vec<(SocketAddr, SocketAddr)> =
        (0..3).map(|_| (free_address(), free_address())).collect();
    let mut file =
        "cluster = \"shop\"\nelection_timeout = \"300ms\"\nheartbeat = \"60ms\"\n".to_owned();
    file.push_str("[peers]\n");
    for (id, (peer, _)) in (1..).zip(&nodes) {
        file.push_str(&format!("{id} = \"{peer}\"\n"));
    }
    for (id, (_, http)) in (1..).zip(&nodes) {
        file.push_str(&format!("[node.{id}]\nhttp = \"{http}\"\ndata = \"data/{id}\"\n"));
    }
    file.push_str("[group.hits]\ndeadline = \"3s\"\n[group.hist]\ndeadline = \"4s\"\n");
    let dir = ConfigDir::new(&file);
    assert_eq!(dir.prints(&["config", "check"]), "consensus.toml is valid for nodes 1, 2 and 3\n");
    let serve = |id: &str| {
        dir.prints(&["init", "--data", &format!("data/{id}")]);
        let mut command = dir.command(&["serve", "--end-with-stdin", "--id", id]);
        Process::start(command.stdin(Stdio::piped()), dir.path(), &format!("node-{id}"))
    };
    let processes = ["1", "2", "3"].map(serve);
    nodes.iter().for_each(|(_, http)| await_ready(*http));
    assert_eq!(http::add(nodes[1].1, 4), 4);
    for (_, http) in &nodes {
        assert_eq!(http::value(*http), 4);
    }
    assert!(dir.prints(&["status"]).starts_with("node 1 of cluster shop\n"));
    assert_eq!(dir.prints(&["call", "hits", "get"]), "4\n");
    let (second, third) = (nodes[1].1.to_string(), nodes[2].1.to_string());
    let shown = dir.prints(&["config", "show", "--origin", "--addr", &second]);
    let data = shown.lines().find(|line| line.starts_with("data = \"data/2\" "));
    assert!(data.is_some_and(|line| line.ends_with("# consensus.toml:13")), "{shown}");
    assert!(shown.contains("\n[group.hits]\ndeadline = \"3s\""), "{shown}");
    let json = dir.prints(&["config", "show", "--output", "json", "--addr", &third]);
    let json: Value = serde_json::from_str(&json).expect("the output is JSON");
    assert_eq!(json, http::get(nodes[2].1, "/v1/config").json());
    let both = dir.run(&["config", "show", "--addr", &third, "--heartbeat", "1s"]);
    assert_eq!((both.code, both.err.contains("give no other settings with it")), (Some(2), true));
    let warned = "this node hosts no group \"hist\"; did you mean \"hits\"?";
    for process in &processes {
        let log = process.log();
        let line = log.lines().find(|line| line.contains("consensus.toml:20: "));
        assert!(line.is_some_and(|line| line.contains(warned)), "{log}");
        assert!(!log.contains("\"hits\"; did"), "{log}");
    }
}

// Goal: a node does not serve a group with defaults because its section is misspelled. A section
// for a quite different group stops nothing, and `doctor` reports it.
#[test]
fn a_misspelled_group_stops_the_start() {
    let http = free_address();
    let node = format!("id = 1\ncluster = \"a\"\ndata = \"data\"\nhttp = \"{http}\"\n");
    let dir = ConfigDir::new(&format!("{node}[group.hist]\ndeadline = \"4s\"\n"));
    dir.prints(&["init", "--data", "data"]);
    let done = dir.run(&["serve"]);
    let refusal = "consensus.toml:6: this node hosts no group \"hist\"; did you mean \"hits\"?";
    assert_eq!((done.code, done.err.contains(refusal)), (Some(2), true), "{done:?}");

    dir.write(&format!("{node}[group.orders]\ndeadline = \"4s\"\n"));
    let _node = dir.start(&["serve", "--end-with-stdin"], http, "node");
    let done = dir.run(&["doctor"]);
    assert!(done.out.contains("consensus.toml:6: this node hosts no group \"orders\""), "{done:?}");
}

// Goal: `config show --origin` shows the source and position of each value.
// Method: a value from each source, in the formats for people and for programs.
#[test]
fn config_show_prints_the_origin_of_each_value() {
    let dir = ConfigDir::new(
        "cluster = \"shop\"\nelection_timeout = \"700ms\"\nheartbeat = \"70ms\"\n\
         deadline = \"7s\"\n[node.2]\ndata = \"two\"\n[group.hits]\npre_vote = false\n",
    );
    let arguments = ["config", "show", "--origin", "--id", "2", "--deadline", "1s"];
    let done = run(dir
        .command(&arguments)
        .env("CONSENSUS_HEARTBEAT", "20ms")
        .env("CONSENSUS_DEADLINE", "2s")
        .env("CONSENSUS_GROUP__HITS__DEADLINE", "3s"));
    assert_eq!((done.code, &*done.err), (Some(0), ""), "{done:?}");
    let line = |key: &str| {
        let begin = format!("{key} = ");
        let lines = done.out.lines().filter(|line| line.starts_with(&begin));
        lines.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect::<Vec<_>>()
    };
    assert_eq!(line("id"), ["id = 2 # --id"]);
    assert_eq!(line("cluster"), ["cluster = \"shop\" # consensus.toml:1"]);
    assert_eq!(line("data"), ["data = \"two\" # consensus.toml:6"]);
    assert_eq!(line("election_timeout"), ["election_timeout = \"700ms\" # consensus.toml:2"]);
    assert_eq!(line("heartbeat"), ["heartbeat = \"20ms\" # CONSENSUS_HEARTBEAT"]);
    // The flag applies to all groups, and flags take precedence over variables.
    assert_eq!(line("deadline"), ["deadline = \"1s\" # --deadline"]);
    let pre_vote = ["pre_vote = true # default", "pre_vote = false # consensus.toml:8"];
    assert_eq!(line("pre_vote"), pre_vote);
    assert!(done.out.contains("\n[group.hits]\npre_vote"), "{done:?}");
    assert!(done.out.contains("\n# http is not set\n"), "{done:?}");

    let json = dir.prints(&["config", "show", "--output", "json", "--id", "2"]);
    let json: Value = serde_json::from_str(&json).expect("the output is JSON");
    assert_eq!(json["file"], "consensus.toml");
    let settings = json["settings"].as_array().expect("settings");
    let setting = |key: &str| settings.iter().find(|setting| setting["key"] == key).expect("a key");
    assert_eq!(setting("id")["value"], 2);
    assert_eq!(setting("group.hits.pre_vote")["value"], false);
    assert_eq!(setting("deadline")["value"], "7s");
    assert_eq!(setting("deadline")["layer"], "file");
    assert_eq!(setting("deadline")["origin"], "consensus.toml:4");
    assert_eq!(setting("http")["value"], Value::Null);
}

// Goal: the output of `config show` is a file with the same configuration.
// Method: print a configuration from several sources, use the output as the only source, and print
// it again.
#[test]
fn config_show_prints_a_valid_file() {
    let dir =
        ConfigDir::new("[group.\"a.b\"]\ndeadline = \"1m\"\n[journal]\nsegment_bytes = 8388608\n");
    let flags = ["config", "show", "--id", "1", "--peers", "1=127.0.0.1:4801,2=[::1]:4802"];
    let flags =
        [&flags[..], &["--cluster", "a \"quoted\" \\ name", "--set", "group.hits.pre_vote=false"]];
    let shown = dir.prints(&flags.concat());
    assert!(shown.contains("[group.\"a.b\"]\ndeadline = \"60s\"\n"), "{shown}");
    assert!(shown.contains("[peers]\n1 = \"127.0.0.1:4801\"\n2 = \"[::1]:4802\"\n"), "{shown}");
    assert!(shown.contains("[journal]\nsegment_bytes = \"8MiB\"\n"), "{shown}");
    dir.write(&shown);
    assert_eq!(dir.prints(&["config", "show"]), shown);
}

// Goal: the file is that of `--config`, else that of `CONSENSUS_CONFIG`, else `consensus.toml`. If
// a file is given, it must exist.
#[test]
fn the_file_can_be_chosen() {
    let dir = ConfigDir::new("cluster = \"here\"\n");
    let other = ConfigDir::new("cluster = \"there\"\n");
    let file = other.path().join("consensus.toml").display().to_string();
    let shows = |command: &mut Command| run(command.args(["--origin"])).out;
    let shown = shows(&mut dir.command(&["config", "show"]));
    assert!(shown.contains("\"here\" ") && shown.contains("# consensus.toml:1"), "{shown}");
    let named = format!("# {file}:1");
    let shown = shows(dir.command(&["config", "show"]).env("CONSENSUS_CONFIG", &file));
    assert!(shown.contains("\"there\" ") && shown.contains(&named), "{shown}");
    let mut command = dir.command(&["config", "show", "--config", &file]);
    let shown = shows(command.env("CONSENSUS_CONFIG", "none.toml"));
    assert!(shown.contains(&named), "{shown}");
    let error = dir.refuses(&mut dir.command(&["config", "check", "--config", "none.toml"]));
    assert!(error.starts_with("cannot read the configuration none.toml (--config): "), "{error}");
    let error = dir.refuses(dir.command(&["serve"]).env("CONSENSUS_CONFIG", "none.toml"));
    assert!(error.contains("none.toml (CONSENSUS_CONFIG): "), "{error}");
}

// Goal: unknown names, values of the wrong type and impossible values are refused by `serve`, by
// `dev` and by `counter` without arguments. The error names their position, and nothing is started.
#[test]
fn invalid_settings_are_refused_with_their_position() {
    const REQUIRED: &str = "id = 1\ncluster = \"a\"\ndata = \"data\"\n";
    let cases = [
        (
            "hartbeat = \"1s\"\n",
            "consensus.toml:4: there is no setting \"hartbeat\"; did you mean \"heartbeat\"?",
        ),
        (
            "heartbeat = 100\n",
            "consensus.toml:4: heartbeat = 100 is not a duration; write it as \"250ms\", \"2s\" or \
             \"1m\"",
        ),
        ("pre_vote = \"yes\"\n", "consensus.toml:4: pre_vote = \"yes\" is neither true nor false"),
        (
            "log = \"=\"\n",
            "consensus.toml:4: log = \"=\" is invalid: invalid filter directive; write a level, \
             such as info",
        ),
    ];
    for (line, problem) in cases {
        let dir = ConfigDir::new(&format!("{REQUIRED}{line}"));
        for verb in [&["serve"][..], &["dev"], &[], &["config", "check"], &["status"]] {
            assert_eq!(dir.refuses(&mut dir.command(verb)), problem, "{verb:?}");
        }
    }
    let slow = ConfigDir::new(&format!("{REQUIRED}heartbeat = \"400ms\"\n"));
    let refused = slow.refuses(slow.command(&["serve"]).env("CONSENSUS_ELECTION_TIMEOUT", "600ms"));
    assert_eq!(
        refused,
        "a heartbeat every 400ms (consensus.toml:4) is too slow for the election timeout of 600ms \
         (CONSENSUS_ELECTION_TIMEOUT): set heartbeat to 200ms or less, or \
         CONSENSUS_ELECTION_TIMEOUT to 1200ms or more"
    );
    let dir = ConfigDir::new("cluster = \"a\"\n");
    assert_eq!(
        dir.refuses(&mut dir.command(&["serve"])),
        "id and data are not set; set --id and --data, or write them into consensus.toml"
    );
    let typo = dir.refuses(dir.command(&["serve"]).env("CONSENSUS_DATE", "x"));
    assert!(typo.starts_with("CONSENSUS_DATE: there is no setting DATE; did you mean DATA?"));
    let peers = ConfigDir::new("[peers]\n1 = \"127.0.0.1:1\"\n2 = \"127.0.0.1:1\"\n");
    let alone = peers.refuses(&mut peers.command(&[]));
    assert!(alone.contains("names peers") && alone.contains("counter serve --id"), "{alone}");
    let flags = ["serve", "--id", "1", "--cluster", "a", "--data", "d"];
    assert_eq!(
        peers.refuses(&mut peers.command(&flags)),
        "nodes 1 and 2 have the same address 127.0.0.1:1 in [peers] of consensus.toml; give each \
         its own"
    );
}

// Goal: `config check` reports all errors at once. `serve` reports the first one, and that there
// are more.
#[test]
fn config_check_reports_all_errors() {
    let dir = ConfigDir::new("cluster = 1\nhartbeat = \"1s\"\n[node.x]\ndata = \"a\"\n");
    let done = dir.run(&["config", "check"]);
    let lines: Vec<&str> = done.err.lines().collect();
    assert_eq!((done.code, &*done.out, lines.len()), (Some(2), "", 3), "{done:?}");
    for (line, word) in lines.iter().zip(["toml:1: ", "toml:2: ", "toml:4: "]) {
        assert!(line.starts_with("error: CX405 ") && line.contains(word), "{done:?}");
    }
    let error = dir.refuses(&mut dir.command(&["serve"]));
    assert!(error.ends_with("(and 2 more; `config check` lists all)"), "{error}");
    // The configuration of each node in the file is checked.
    dir.write("cluster = \"a\"\n[peers]\n1 = \"127.0.0.1:1\"\n[node.1]\ndata = \"a\"\n[node.2]\n");
    assert_eq!(dir.prints(&["config", "check"]), "consensus.toml is valid for node 1\n");
    dir.write("cluster = \"a\"\n[peers]\n1 = \"127.0.0.1:1\"\n[node.2]\ndata = \"a\"\n");
    let done = dir.run(&["config", "check"]);
    assert_eq!((done.code, done.err.lines().count()), (Some(2), 2), "{done:?}");
    assert!(done.err.contains("data is not set for node 1"), "{done:?}");
    assert!(done.err.contains("node 2 is not listed in [peers] of consensus.toml"), "{done:?}");
}

// Goal: the command line calls the node given by the flag, else by the environment, else by the
// file.
// Method: unused addresses. Each error names the address that was called.
#[test]
fn the_command_line_finds_the_address_of_the_node() {
    let addresses: Vec<String> = (0..4).map(|_| free_address().to_string()).collect();
    let [flag, variable, addr, http] = &addresses[..] else { panic!("four addresses") };
    let file = format!("addr = \"{addr}\"\n[node.4]\nhttp = \"{http}\"\n");
    let dir = ConfigDir::new(&file);
    let asks = |command: &mut Command| {
        let done = run(command);
        assert_eq!(done.code, Some(1), "{done:?}");
        addresses.iter().find(|address| done.err.contains(*address)).expect("an address").clone()
    };
    for verb in [&["status"][..], &["call", "hits", "get"]] {
        let with_flag = [verb, &["--addr", flag]].concat();
        let mut command = dir.command(&with_flag);
        assert_eq!(&asks(command.env("CONSENSUS_ADDR", variable)), flag);
        let mut command = dir.command(verb);
        assert_eq!(&asks(command.env("CONSENSUS_ADDR", variable)), variable);
        assert_eq!(&asks(&mut dir.command(verb)), addr);
    }
    dir.write(&format!("[node.4]\nhttp = \"{http}\"\n"));
    assert_eq!(&asks(&mut dir.command(&["status"])), http);
}

// Goal: `counter` without arguments uses the file, and the addresses that it prints at the start
// are correct.
// Method: an address, a directory and a log filter in the file.
#[test]
fn counter_without_arguments_reads_the_file() {
    let http = free_address();
    let dir = ConfigDir::new(&format!(
        "http = \"{http}\"\ndata = \"kept\"\nlog = \"consensus_actors=warn\"\n"
    ));
    dir.prints(&["init", "--data", "kept"]);
    let process = dir.start(&[], http, "alone");
    assert_eq!(dir.prints(&["call", "hits", "add", "by=3"]), "3\n");
    assert!(dir.path().join("kept/identity.json").exists());
    let out = process.out();
    assert!(out.contains(&format!("http://{http}")) && out.contains("data in kept"), "{out}");
    assert_eq!(process.log(), "", "nothing is logged below warnings");
}

// Goal: for the nodes of `dev`, the file takes precedence over the defaults of `dev`, but not over
// the values that `dev` sets itself.
// Method: a heartbeat in the file that is too long for the election timeout of `dev`.
#[test]
fn the_nodes_of_dev_read_the_file() {
    let dir =
        ConfigDir::new("heartbeat = \"200ms\"\nhttp = \"127.0.0.1:1\"\ncluster = \"other\"\n");
    let base = crate::process::free_base().to_string();
    let done = dir.run(&["dev", "--base-port", &base]);
    assert_eq!(done.code, Some(2), "{done:?}");
    let words = "a heartbeat every 200ms (consensus.toml:1) is too slow for the election timeout \
                 of 300ms (default)";
    assert!(done.err.contains(words), "{done:?}");
}
