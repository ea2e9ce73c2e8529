//! The `consensus sim` command, as a user runs it.

use std::{
    fs,
    path::Path,
    process::{Command, Output},
};

use serde_json::Value as Json;

/// Runs the command.
fn consensus(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_consensus"));
    command.args(arguments).output().expect("the command runs")
}

/// Flags for small runs, because the build is not optimized.
const SMALL: [&str; 7] = ["sim", "--nodes", "3", "--ops", "40", "--seconds", "3"];

/// Simulates small clusters. Returns the exit code, stdout and stderr.
fn sim(arguments: &[&str]) -> (Option<i32>, String, String) {
    ended(&[&SMALL, arguments].concat())
}

/// Simulates small clusters that decide one value after another.
fn decide(arguments: &[&str]) -> (Option<i32>, String, String) {
    let small = ["sim", "--protocol", "paxos", "--nodes", "3", "--ops", "160", "--seconds", "8"];
    ended(&[&small, arguments].concat())
}

fn ended(arguments: &[&str]) -> (Option<i32>, String, String) {
    let run = consensus(arguments);
    let text = |bytes| String::from_utf8(bytes).expect("text");
    (run.status.code(), text(run.stdout), text(run.stderr))
}

/// Parses the JSON object at the end of the output.
fn object(stdout: &str) -> Json {
    let last = stdout.lines().last().expect("it prints");
    serde_json::from_str(last).expect("the last line is JSON")
}

fn path(directory: &Path, name: &str) -> String {
    directory.join(name).display().to_string()
}

// Goal: a successful run ends with a summary, for users and for programs.
#[test]
fn passing_run_ends_with_a_summary() {
    let (exit, stdout, stderr) = sim(&["--protocol", "raft", "--seeds", "4", "--json"]);
    assert_eq!(exit, Some(0), "{stdout}{stderr}");
    let expected =
        ["4, starting at 0", "FAILURES", "% succeeded", "per minute and core", "leader-cut-off"];
    for words in expected {
        assert!(stdout.contains(words), "{words}: {stdout}");
    }
    let object = object(&stdout);
    let number = |name: &str| object.get(name).and_then(Json::as_f64).expect(name);
    assert_eq!((number("seeds"), number("failures")), (4.0, 0.0));
    assert!(number("operations") >= 160.0 && number("answered") <= number("operations"));
    assert!(number("seeds_per_minute_per_core") > 0.0 && number("speedup") > 0.0);
    let loss = object.get("faults").and_then(|faults| faults.get("loss"));
    assert!(loss.is_some_and(Json::is_u64), "{object}");
    let digest = object.get("digest").and_then(Json::as_str).expect("a digest");
    assert!(stdout.lines().any(|line| line.contains("DIGEST") && line.contains(digest)));
}

// Goal: Paxos decisions are simulated like a Raft log, with their own faults, and shown in the same
// ways.
#[test]
fn decisions_are_simulated() {
    let (exit, stdout, stderr) = decide(&["--seeds", "10", "--json"]);
    assert_eq!(exit, Some(0), "{stdout}{stderr}");
    let expected =
        ["10, starting at 0", "% succeeded", "crash-between", "wiped-disk", "late-completion"];
    for words in expected {
        assert!(stdout.contains(words), "{words}: {stdout}");
    }
    let promised = |name: &str| stdout.lines().any(|line| line.trim_start().starts_with(name));
    assert!(promised("loss") && !promised("membership-change"), "{stdout}");
    let object = object(&stdout);
    assert_eq!(object.get("failures"), Some(&0.into()), "{object}");

    let directory = tempfile::tempdir().expect("a temporary directory");
    let trace = path(directory.path(), "t.ndjson");
    let page = path(directory.path(), "t.html");
    let (exit, stdout, stderr) = decide(&["--seed", "3", "--trace", &trace, "--html", &page]);
    assert_eq!(exit, Some(0), "{stdout}{stderr}");
    let lines = fs::read_to_string(&trace).expect("it was written");
    assert!(lines.contains("Prepare 1.") && lines.contains("\"mended\""), "{lines}");
    assert!(fs::read_to_string(&page).expect("it was written").contains("paxos with seed 3"));
}

// Goal: the result depends only on the seeds, not on threads or on the process.
#[test]
fn digest_does_not_depend_on_threads() {
    let of = |threads: &str, seed: &str| {
        let flags = ["--seed", seed, "--seeds", "5", "--threads", threads, "--json"];
        let object = object(&sim(&flags).1);
        ["digest", "faults", "answered"].map(|name| object.get(name).cloned().expect(name))
    };
    let found = of("1", "0");
    assert_eq!(of("2", "0"), found);
    assert_eq!(of("2", "0"), found, "nor on the process");
    assert_ne!(of("2", "1"), found);
}

// Goal: a profile whose faults did not happen fails, and the missing faults are named.
// Method: a single node, which has no network.
#[test]
fn missing_faults_are_reported() {
    let flags = ["--nodes", "1", "--ops", "5", "--seconds", "2", "--profile", "network"];
    let run = consensus(&[&["sim", "--seeds", "10"], &flags[..]].concat());
    let stderr = String::from_utf8_lossy(&run.stderr);
    assert_eq!(run.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("too rare to count as tested"), "{stderr}");
    assert!(stderr.contains(": loss, "), "{stderr}");

    let run = consensus(&[&["sim", "--seeds", "9"], &flags[..]].concat());
    assert_eq!(run.status.code(), Some(0), "few seeds promise nothing");
}

// Goal: invalid flags are refused with the limit and exit code 2.
#[test]
fn bad_input_is_refused() {
    for (flags, words) in [
        (&["--nodes", "0"][..], "0 nodes are out of range; simulate 1 to 9"),
        (&["--nodes", "99"], "99 nodes are out of range"),
        (&["--seconds", "1"], "1s of virtual time is out of range"),
        (&["--ops", "2000000"], "2000000 operations are too many"),
        (&["--seed", "18446744073709551615", "--seeds", "2"], "choose others"),
        (
            &["--protocol", "viewstamps"],
            "[possible values: raft, multi_paxos, pbft, zab, epaxos, eventual, paxos, \
             fast_paxos]",
        ),
        (&["--protocol", "paxos", "--history", "x"], "--history is for `check`"),
        (
            &["--profile", "storm"],
            "[possible values: calm, network, crash, disk, clock, all, byzantine]",
        ),
        (&["--seeds", "0"], "--seeds"),
        (&["--threads", "0"], "--threads"),
        (&["--mutants", "raft", "--seed", "1"], "cannot be used with"),
    ] {
        let run = consensus(&[&["sim"], flags].concat());
        let stderr = String::from_utf8_lossy(&run.stderr);
        assert_eq!(run.status.code(), Some(2), "{flags:?}: {stderr}");
        assert!(stderr.contains(words), "{flags:?}: {stderr}");
    }
}

// Goal: `check` can read the histories of runs, and finds them linearizable like the run itself
// did.
#[test]
fn histories_are_linearizable() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let histories = path(directory.path(), "histories");
    let (exit, stdout, stderr) = sim(&["--seed", "7", "--seeds", "3", "--history", &histories]);
    assert_eq!(exit, Some(0), "{stdout}{stderr}");
    let files: Vec<_> = (7..10).map(|seed| format!("{histories}/seed-{seed}.jsonl")).collect();
    let files: Vec<_> = files.iter().map(String::as_str).collect();
    let checked = consensus(&[&["check", "--model", "kv"], &files[..]].concat());
    let printed = String::from_utf8_lossy(&checked.stdout);
    assert_eq!(checked.status.code(), Some(0), "{printed}");
    assert_eq!(printed.matches(": linearizable").count(), 3, "{printed}");
    assert!(!printed.contains("(0 operations"), "{printed}");
}

// Goal: histories with many operations of unknown outcome are checked within seconds.
// Method: a third of the answers is removed from runs with many operations on each key.
#[test]
fn histories_with_many_unknown_outcomes_are_ordered() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let histories = path(directory.path(), "histories");
    let runs = ["sim", "--profile", "network", "--ops", "600", "--seconds", "30", "--seeds", "10"];
    let (exit, stdout, stderr) = ended(&[&runs[..], &["--history", &histories]].concat());
    assert_eq!(exit, Some(0), "{stdout}{stderr}");
    let mut files = Vec::new();
    for seed in 0..10 {
        let file = format!("{histories}/seed-{seed}.jsonl");
        let mut answers = seed;
        let mut lines = Vec::new();
        for line in fs::read_to_string(&file).expect("it was written").lines() {
            let mut event: Json = serde_json::from_str(line).expect("JSON");
            answers += usize::from(event["type"] == "ok");
            if event["type"] == "ok" && answers.is_multiple_of(3) {
                event["type"] = "info".into();
                event["value"] = Json::Null;
            }
            lines.push(event.to_string());
        }
        fs::write(&file, lines.join("\n")).expect("it can be written");
        files.push(file);
    }
    let files: Vec<_> = files.iter().map(String::as_str).collect();
    let limit = ["check", "--model", "kv", "--time-limit", "20s"];
    let checked = consensus(&[&limit[..], &files[..]].concat());
    let printed = String::from_utf8_lossy(&checked.stdout);
    assert_eq!(printed.matches(": linearizable").count(), 10, "{printed}");
}

// Goal: the events of a chosen seed are written as lines and as a page. Many successful seeds write
// none.
#[test]
fn chosen_seed_is_shown() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let trace = path(directory.path(), "t.ndjson");
    let page = path(directory.path(), "t.html");
    let (exit, stdout, stderr) = sim(&["--seed", "3", "--trace", &trace, "--html", &page]);
    assert_eq!(exit, Some(0), "{stdout}{stderr}");
    let lines = fs::read_to_string(&trace).expect("it was written");
    let events: Vec<Json> =
        lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert!(events.len() > 100, "{} events", events.len());
    assert!(events.iter().all(|event| event.get("time").is_some_and(Json::is_u64)));
    assert!(events.iter().any(|event| event.get("event") == Some(&"mended".into())));
    assert!(fs::read_to_string(&page).expect("it was written").contains("raft with seed 3"));

    let (exit, _, stderr) = sim(&["--seeds", "2", "--trace", &trace]);
    assert_eq!(exit, Some(0), "{stderr}");
    assert!(stderr.contains("no seed failed"), "{stderr}");
}

// Goal: a bug of another protocol is refused, with the name of that protocol.
#[test]
fn mutant_needs_its_protocol() {
    let (exit, _, stderr) = sim(&["--mutant", "own-value-first"]);
    assert_eq!(exit, Some(2), "{stderr}");
    assert!(stderr.contains("add --protocol paxos"), "{stderr}");
}

// Goal: a seed that also fails without the mutant is reported as a real fault, and not as a catch.
// Method: three of four replicas lie, which breaks about every second run. The mutant is one of
// remote clients, which the simulator does not run.
#[test]
fn failure_without_the_mutant_is_no_catch() {
    let run = |flags: &str| {
        let liars = "sim --protocol pbft --profile byzantine --faulty 3 --ops 10 --seconds 2";
        ended(&Vec::from_iter(liars.split(' ').chain(flags.split(' '))))
    };
    let (exit, stdout, stderr) = run("--mutant pbft-client-trusts-proof --json");
    assert_eq!(exit, Some(1), "{stdout}{stderr}");
    let object = object(&stdout);
    assert_eq!(object.get("caught"), Some(&0.into()), "{object}");
    assert!(stderr.contains("--faulty 3 --mutant none"), "{stderr}");

    let seed = object.pointer("/mutants/0/real_fault/seed").expect("a seed fails");
    for (mutant, has_note) in [("none", false), ("pbft-client-trusts-proof", true)] {
        let (exit, _, stderr) = run(&format!("--mutant {mutant} --seed {seed}"));
        assert_eq!(exit, Some(1), "{stderr}");
        assert_eq!(stderr.contains("fails without the mutant too"), has_note, "{stderr}");
    }
}

// Goal: a bug of one protocol is searched for under that protocol, and a seed that shows it is
// reduced to a small one.
#[test]
fn soak_finds_and_shrinks_a_mutant_of_decisions() {
    let name = ["--mutant", "own-value-first"];
    let (exit, stdout, stderr) = decide(&[&name[..], &["--seeds", "300"]].concat());
    assert_eq!(exit, Some(0), "{stdout}{stderr}");
    assert!(stderr.contains("own-value-first: caught in"), "{stderr}");

    let flags = [&name[..], &["--seed", "0", "--seeds", "30"]].concat();
    let (exit, _, stderr) = decide(&flags);
    assert_eq!(exit, Some(1), "{stderr}");
    let command = "sim --protocol paxos --nodes 3 --seed";
    for words in [command, "shrunk in", "safe at: ", "--mutant own-value-first"] {
        assert!(stderr.contains(words), "{words}: {stderr}");
    }
}

// Goal: a failing seed is reported with its evidence and with the command that repeats it. It is
// reduced and shown. A search for the bug finds it.
// Method: enable a known bug that breaks an invariant even without faults and callers, so that the
// test depends on no seed.
#[test]
fn failing_seed_is_reported_and_shrunk() {
    let mutant = ["--mutant", "ack-not-durable"];
    let (exit, stdout, stderr) = sim(&[&mutant[..], &["--seeds", "300", "--json"]].concat());
    assert_eq!(exit, Some(0), "{stdout}{stderr}");
    let object = object(&stdout);
    let hunted = object.get("mutants").and_then(|mutants| mutants.get(0)).expect("one was hunted");
    assert_eq!(hunted.get("real_fault"), Some(&Json::Null), "{object}");
    let seed = hunted.get("seeds").and_then(Json::as_u64).expect("it was caught") - 1;

    let directory = tempfile::tempdir().expect("a temporary directory");
    let trace = path(directory.path(), "t.ndjson");
    let seed = seed.to_string();
    let flags = ["--seed", &seed, "--trace", &trace];
    let (exit, _, stderr) = sim(&[&mutant[..], &flags].concat());
    assert_eq!(exit, Some(1), "{stderr}");
    let command = format!(
        "--features mutants --bin consensus -- sim --protocol raft --nodes 3 --seed {seed} \
         --profile all --ops 40 --seconds 3 --mutant ack-not-durable"
    );
    for words in [&command, "shrunk in", "faults", "-> ", " s\n"] {
        assert!(stderr.contains(words), "{words}: {stderr}");
    }
    assert!(fs::read_to_string(&trace).expect("it was written").contains("\"broken\""));
}
