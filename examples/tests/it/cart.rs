//! Eventual families, in a `dev` cluster whose links are cut.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    cluster::TIME_LIMIT,
    http::{self, Http},
    process::{
        CommandOutput, Process, cart_command, counter_command, eventually, forum_command,
        free_base, kill, loopback, run,
    },
};

/// A running `dev` cluster of a program with one eventual family.
struct Dev {
    program: fn() -> Command,
    family: &'static str,
    dev: Process,
    base: u16,
    dir: TempDir,
}

impl Dev {
    fn of_carts(flags: &[&str]) -> Self {
        Self::start(cart_command, "carts", flags)
    }

    fn start(program: fn() -> Command, family: &'static str, flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let base = free_base();
        let mut command = program();
        command.current_dir(dir.path()).stdin(Stdio::null());
        command.args(["dev", "--data", ".", "--base-port", &base.to_string()]).args(flags);
        let dev = Process::start(&mut command, dir.path(), "dev");
        let cluster = Self { program, family, dev, base, dir };
        for id in 1..=3 {
            cluster.await_ready(id);
        }
        cluster
    }

    fn await_ready(&self, id: u16) {
        eventually(&format!("node {id} is ready"), TIME_LIMIT, || {
            let path = format!("/readyz?group={}", self.family);
            let answer = Http::new().get(loopback(self.base + id), &path, &[]);
            answer.ok().filter(|response| response.status == 200)
        });
    }

    /// Runs a command line that is written for the default ports.
    fn run(&self, line: &str) -> CommandOutput {
        let port = |id: u16| (format!(":{}", 4700 + id), format!(":{}", self.base + id));
        let line =
            (1..=4).map(port).fold(line.to_owned(), |line, (old, new)| line.replace(&old, &new));
        let mut command = (self.program)();
        command
            .current_dir(self.dir.path())
            .env("CONSENSUS_ADDR", format!("127.0.0.1:{}", self.base + 1));
        command.args(line.split_whitespace());
        if line.starts_with("dev ") {
            command.args(["--base-port", &self.base.to_string()]);
        }
        run(&mut command)
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(output.code, Some(0), "{line}: {output:?}");
        output.out.trim().to_owned()
    }

    /// Runs the examples of a page that cut or heal the cluster, and compares their output.
    fn follow_page(&self, name: &str) {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name);
        let page = format!("\n{}", fs::read_to_string(page).expect("the page is there"));
        let blocks = page.split("```console").skip(1).filter_map(|rest| rest.split("```").next());
        let scripts =
            blocks.filter(|block| block.contains("dev cut") || block.contains("dev heal"));
        let steps = Vec::from_iter(scripts.flat_map(|script| script.split("\n$ ").skip(1)));
        assert!(!steps.is_empty(), "{name} has no example");
        let mut token = String::new();
        for step in steps {
            let (line, shown) = step.split_once('\n').unwrap_or((step, ""));
            let (_program, line) = line.split_once(' ').expect("a command has arguments");
            let line = line.replace("$token", &token);
            if let Some(line) = line.strip_suffix("| jq -r .token)") {
                let answer: Value = self.ok(line).parse().expect("JSON");
                token = answer["token"].as_str().expect("a token").to_owned();
            } else if let Some(error) = shown.trim().strip_suffix("[...]") {
                let output = self.run(&line);
                assert!(output.err.starts_with(error), "{line}: {output:?}");
            } else {
                assert_eq!(self.ok(&line), shown.trim(), "{line}");
            }
        }
    }

    fn items(&self, id: u16, query: &str) -> Value {
        let path = format!("/v1/groups/carts/keys/alice/queries/items{query}");
        http::get(loopback(self.base + id), &path).reply()
    }

    fn data(&self, id: u16) -> Value {
        http::get(loopback(self.base + id), "/v1/status").json()["groups"][0]["eventual"].clone()
    }

    fn kill(&self, id: u16) {
        let out = self.dev.out();
        let line = out
            .lines()
            .rfind(|line| line.starts_with(&format!("node {id} ")) && line.contains("pid"));
        kill(line.and_then(|line| line.split("pid ").nth(1)?.parse().ok()).expect("a process id"));
    }

    /// Starts a node of the cluster by hand.
    fn serve(&self, id: u16, flags: &str) -> Process {
        let flags =
            format!("serve --cluster dev --id {id} --http 127.0.0.1:{} {flags}", self.base + id);
        let mut command = (self.program)();
        command.current_dir(self.dir.path()).args(flags.split_whitespace());
        Process::start(&mut command, self.dir.path(), &format!("node-{id}"))
    }
}

// Goal: the commands of `docs/choosing.md` print what the page shows. Then the same cluster shows
// what each level does during a cut, and that deleted carts leave no marks.
#[test]
fn both_sides_of_a_cut_take_writes() {
    let carts = Dev::of_carts(&[]);
    carts.follow_page("choosing.md");

    carts.ok("dev cut 1 2,3");
    let node = loopback(carts.base + 1);
    let put = "/v1/groups/carts/keys/alice/commands/put?item=cap";
    let headers = [("Consensus-Write", "quorum"), ("Consensus-Deadline", "300ms")];
    let problem = Http::new().send("POST", node, put, &headers, "").expect("an answer").problem();
    assert_eq!((&*problem.code, &*problem.outcome), ("CX104", "unknown"));
    assert!(problem.detail.contains("1 of the 2"), "{problem:?}");
    for level in ["linearizable", "lease", "stale --max-lag 1s"] {
        let refused = carts.run(&format!("call carts items --key alice --read {level}"));
        assert!(refused.code == Some(1) && refused.err.contains("CX119"), "{refused:?}");
    }
    eventually("node 1 has no leader, and a hint", TIME_LIMIT, || {
        let status = carts.ok("status");
        (status.contains("none") && status.contains("n2 may lack 1 keys")).then_some(())
    });
    assert_eq!(http::get(node, "/readyz?group=carts").status, 200);
    assert_eq!(http::get(node, "/readyz?group=other").status, 503);

    for addr in ["127.0.0.1:4701", "127.0.0.1:4702"] {
        carts.ok(&format!("call carts visit --key bob --idempotency-key first --addr {addr}"));
    }
    let answer: Value =
        carts.ok("call carts put item=map --key alice --output json").parse().expect("JSON");
    let after = format!(
        "call carts items --key alice --addr 127.0.0.1:4703 --token {}",
        answer["token"].as_str().expect("a token")
    );
    carts.ok("dev heal");
    assert_eq!(carts.ok(&after), r#"["cap","ink","map","pen"]"#);
    assert!(carts.ok("call carts show --key bob --read all").contains(r#""visits":1"#));

    carts.ok("delete carts --key alice --write all");
    assert_eq!(carts.items(3, ""), json!([]));
    eventually("only the cart of bob is left", 3 * TIME_LIMIT, || {
        (1..=3).all(|id| carts.data(id)["keys"] == 1).then_some(())
    });
}

// Goal: the commands of `docs/eventual.md` print what the page shows. Over HTTP, a scan and a watch
// honor a token too, a token outlives `kill -9`, and several tokens are merged.
#[test]
fn a_session_shows_no_reply_without_its_post() {
    let forum = Dev::start(forum_command, "posts", &[]);
    forum.follow_page("eventual.md");

    forum.ok("dev cut 1 2,3");
    let send = |id: u16, method: &str, path: &str, token: &str| {
        let headers = [("Session-Token", token), ("Consensus-Deadline", "2s")];
        let path = format!("/v1/groups/posts/{path}");
        Http::new().send(method, loopback(forum.base + id), &path, &headers, "").expect("an answer")
    };
    let write = |id: u16, key: &str| {
        send(id, "POST", &format!("keys/{key}/commands/write?text=hi"), "new").session
    };
    let [left, right] = [write(1, "left"), write(2, "right")];
    let both = format!("{left}, {right}");
    assert_eq!(send(2, "GET", "keys", &left).problem().code, "CX114");
    assert_eq!(send(2, "GET", "keys/right/queries/text", &both).problem().code, "CX114");
    assert_eq!(send(2, "GET", "keys/left/queries/text/watch", "old").problem().code, "CX162");

    forum.kill(1);
    eventually("node 1 serves its own token after a restart", TIME_LIMIT, || {
        let output = forum.run(&format!("call posts text --key other --token {left}"));
        (output.code == Some(0)).then_some(())
    });
    forum.ok("dev heal");
    let listed = eventually("node 3 gets the past of both tokens", TIME_LIMIT, || {
        Some(send(3, "GET", "keys?start=left", &both)).filter(|response| response.status == 200)
    });
    assert_eq!(listed.json()["keys"], json!(["left", "lunch/1", "lunch/2", "right"]));
    assert!(listed.session.starts_with('s'));
}

// Goal: a node that replaces one with a lost disk gets all carts. A backup has them too, and so has
// a cluster that is recovered from one disk.
#[test]
fn carts_outlive_their_disks() {
    let mut carts = Dev::of_carts(&["--no-restart"]);
    carts.ok("call carts put item=pen --key alice --write all");
    carts.kill(3);
    carts.ok("call carts put item=ink --key alice --write quorum");
    let join = loopback(carts.base + 101);
    let listen = loopback(carts.base + 104);
    let new = carts.serve(4, &format!("--data node-4 --join {join} --listen {listen}"));
    let replaced = eventually("node 4 can replace node 3", TIME_LIMIT, || {
        Some(carts.run(&format!("replace 3 4 {listen} --yes")))
            .filter(|output| output.code == Some(0))
    });
    assert!(replaced.out.contains("only n3 has stored are lost"), "{replaced:?}");
    eventually("node 4 counts", TIME_LIMIT, || (carts.data(4)["is_counted"] == true).then_some(()));
    assert_eq!(carts.items(4, ""), json!(["ink", "pen"]));
    carts.ok("call carts put item=cap --key alice --write all --addr 127.0.0.1:4704");

    carts.ok("backup save carts.backup");
    carts.ok("backup restore carts.backup restored");
    drop(new);
    carts.dev.kill();
    eventually("the nodes have ended", TIME_LIMIT, || {
        (carts.run("recover node-2 --into recovered --confirm dev").code == Some(0)).then_some(())
    });
    // A new session need not wait for the first rounds, which take several seconds.
    let session = [("Session-Token", "new"), ("Consensus-Deadline", "1s")];
    for data in ["restored", "recovered"] {
        let _node = carts.serve(5, &format!("--data {data}"));
        carts.await_ready(5);
        assert_eq!(carts.items(5, "?read=all"), json!(["cap", "ink", "pen"]), "{data}");
        let scan = Http::new().get(loopback(carts.base + 5), "/v1/groups/carts/keys", &session);
        assert_eq!(scan.expect("an answer").json()["keys"], json!(["alice"]), "{data}");
    }
}

// Goal: a state that cannot be merged is refused, with the remedy.
#[test]
fn a_counter_is_not_eventual() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    crate::cluster::init(dir.path());
    let mut command = counter_command();
    command
        .args(["serve", "--id", "1", "--cluster", "c", "--protocol", "eventual", "--data"])
        .arg(dir.path());
    let refused = run(&mut command);
    assert!(refused.code == Some(2) && refused.err.contains("can be merged"), "{refused:?}");
}
