//! The `consensus check` command, as a user runs it.

use std::{fmt::Write as _, fs, process::Command};

/// Checks a history. Returns the exit code and everything that was printed, also errors.
fn check(model: &str, history: &str) -> (Option<i32>, String) {
    check_with(model, history, &[])
}

/// Checks a history with these flags.
fn check_with(model: &str, history: &str, flags: &[&str]) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("history.jsonl");
    fs::write(&file, history).expect("it can be written");
    let run = Command::new(env!("CARGO_BIN_EXE_consensus"))
        .args(["check", "--model", model])
        .args(flags)
        .arg(&file)
        .output()
        .expect("the command runs");
    let mut printed = String::from_utf8(run.stdout).expect("text");
    printed += &String::from_utf8(run.stderr).expect("text");
    (run.status.code(), printed)
}

/// The process, the type, the operation and the value.
type Event = (u64, &'static str, &'static str, &'static str);

/// A model, its events, the name of a read, a value that the read may then return, and one that it
/// may not.
type Case = (&'static str, &'static [Event], &'static str, &'static str, &'static str);

/// Returns one line for each event.
fn history(events: &[Event]) -> String {
    events.iter().fold(String::new(), |mut text, (process, kind, op, value)| {
        let line = format!(
            r#"{{"process":{process},"type":"{kind}","op":"{op}","key":"x","value":{value}}}"#
        );
        writeln!(text, "{line}").expect("a string takes text");
        text
    })
}

const CASES: [Case; 4] = [
    ("register", &[(1, "invoke", "write", "1"), (1, "ok", "write", "1")], "read", "1", "null"),
    (
        "kv",
        &[
            (1, "invoke", "put", "\"a\""),
            (1, "ok", "put", "null"),
            (1, "invoke", "append", "\"b\""),
            (1, "ok", "append", "null"),
        ],
        "get",
        "\"ab\"",
        "\"a\"",
    ),
    (
        "counter",
        &[
            (1, "invoke", "add", "2"),
            (2, "invoke", "add", "3"),
            (1, "ok", "add", "null"),
            (2, "info", "add", "null"),
        ],
        "get",
        "5",
        "3",
    ),
    (
        "append",
        &[(1, "invoke", "append", "1"), (1, "ok", "append", "null"), (2, "invoke", "append", "2")],
        "read",
        "[1,2]",
        "[2,1]",
    ),
];

// Goal: each model distinguishes a linearizable history from another one, in its output and its
// exit code.
#[test]
fn each_model_finds_violations() {
    for (model, events, read, right, wrong) in CASES {
        for (value, code, verdict) in [(right, 0, ": linearizable"), (wrong, 1, "not linearizable")]
        {
            let ended = [(9, "invoke", read, "null"), (9, "ok", read, value)];
            let events: Vec<_> = events.iter().copied().chain(ended).collect();
            let (exit, printed) = check(model, &history(&events));
            assert_eq!(exit, Some(code), "{model}: {printed}");
            assert!(printed.contains(verdict), "{model}: {printed}");
            let shown = format!("lines {} to {}: process 9", events.len() - 1, events.len());
            assert_eq!(printed.contains(&shown), code == 1, "{model}: {printed}");
        }
    }
}

// Goal: an invalid history is refused with the line, the reason and exit code 2.
#[test]
fn malformed_history_is_refused_with_its_line() {
    let refused = |text: &str, words: &str| {
        let (exit, printed) = check("register", text);
        assert_eq!(exit, Some(2), "{printed}");
        assert!(printed.contains(words), "{printed}");
    };
    refused("{", "line 1: ");
    refused(
        &history(&[(1, "ok", "read", "null")]),
        "line 1: process 1 ends a call that it has not",
    );
    let twice = [(1, "invoke", "read", "null"), (1, "invoke", "read", "null")];
    refused(&history(&twice), "line 2: process 1 begins a call before its previous call has ended");
    refused(&history(&[(1, "invoke", "put", "1")]), "\"put\" is not an operation of this model");
    refused(&history(&[(1, "invoke", "cas", "1")]), "cas takes a value of the form [from, to]");
}

// Goal: events are ordered by their time if all of them have one.
#[test]
fn time_orders_events() {
    let line = |kind: &str, op: &str, value: &str, time: u64| {
        format!(
            r#"{{"process":{},"type":"{kind}","op":"{op}","value":{value},"time":{time}}}"#,
            op.len()
        )
    };
    let lines = [
        line("invoke", "read", "null", 3),
        line("ok", "read", "1", 4),
        line("invoke", "write", "1", 1),
        line("ok", "write", "1", 2),
    ];
    assert_eq!(check("register", &lines.join("\n")).0, Some(0));
}

// Goal: the output is exactly what the documentation shows, and contains only the operations that
// conflict.
// Method: use the example from the documentation.
#[test]
fn documented_example_prints_what_is_documented() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/simulation-reference.md");
    let page = fs::read_to_string(path).unwrap();
    let between = |from: &str, to: &str| {
        let (_, rest) = page.split_once(from).expect("the page has the example");
        rest.split_once(to).expect("the example ends").0.to_owned()
    };
    let (exit, printed) = check("register", &between("```json\n", "```"));
    assert_eq!(exit, Some(1), "{printed}");
    let expected = between("history.jsonl\nhistory.jsonl", "```");
    let (_, printed) = printed.split_once("history.jsonl").expect("it names the file");
    assert_eq!(printed, expected);
}

// Goal: each read is checked by its consistency level. A level is refused for operations that
// cannot have one.
#[test]
fn reads_are_checked_by_their_level() {
    let read = |process: u64, level: &str| {
        let lines = [
            r#"{"process":1,"type":"invoke","op":"write","value":"a","time":10}"#.to_owned(),
            r#"{"process":1,"type":"ok","op":"write","time":20}"#.to_owned(),
            format!(r#"{{"process":{process},"type":"invoke","op":"read","time":30,{level}}}"#),
            format!(r#"{{"process":{process},"type":"ok","op":"read","value":null,"time":40}}"#),
        ];
        check("register", &lines.join("\n"))
    };
    let exit = |process, level| read(process, level).0;
    assert_eq!(exit(2, r#""level":"linearizable""#), Some(1));
    assert_eq!(exit(2, r#""level":"session""#), Some(0));
    assert_eq!(exit(1, r#""level":"session""#), Some(1));
    assert_eq!(exit(1, r#""level":"stale""#), Some(0));
    assert_eq!(exit(1, r#""level":"stale","bound":10"#), Some(0));
    assert_eq!(exit(1, r#""level":"stale","bound":9"#), Some(1));

    for (level, words) in [
        (r#""level":"fresh""#, "line 3: unknown variant `fresh`"),
        (r#""bound":9"#, "line 3: `bound` is only for reads with"),
        (r#""level":"stale","bound":-1"#, "line 3: `bound` must not be negative"),
    ] {
        let (exit, printed) = read(2, level);
        assert_eq!(exit, Some(2), "{printed}");
        assert!(printed.contains(words), "{printed}");
    }
    let write = r#"{"process":1,"type":"invoke","op":"write","value":"a","level":"session"}"#;
    let (exit, printed) = check("register", write);
    assert_eq!(exit, Some(2), "{printed}");
    assert!(printed.contains("line 1: `level` is only for reads"), "{printed}");
}

/// Returns a history of forty concurrent additions of different even numbers, and then a read of an
/// odd number.
fn undecidable_history() -> String {
    let value = |process: u64| format!(r#""value":{}"#, 2_u64 << process);
    let mut lines = Vec::new();
    for (kind, processes) in [("invoke", 0..40), ("ok", 0..40)] {
        lines.extend(processes.map(|process| {
            let value = value(process);
            format!(r#"{{"process":{process},"type":"{kind}","op":"add",{value}}}"#)
        }));
    }
    lines.push(r#"{"process":99,"type":"invoke","op":"get"}"#.to_owned());
    lines.push(r#"{"process":99,"type":"ok","op":"get","value":1}"#.to_owned());
    lines.join("\n")
}

// Goal: a search that reaches a limit reports that the result is unknown, and fails.
#[test]
fn unknown_counts_as_a_failure() {
    for flags in [["--time-limit", "300ms"], ["--steps-max", "1000"]] {
        let (exit, printed) = check_with("counter", &undecidable_history(), &flags);
        assert_eq!(exit, Some(1), "{printed}");
        assert!(printed.contains(": unknown (41 operations, 1 keys)"), "{printed}");
    }
}

// Goal: a history of a hundred thousand operations over many keys is checked within seconds.
// Method: a thousand keys, each written and read in turn by concurrent processes. The limit is ten
// times as high as it would be for an optimized build.
#[test]
fn long_history_over_many_keys_takes_seconds() {
    let mut history = String::new();
    for round in 0..50_000_u64 {
        let key = round % 1_000;
        for (process, kind, op, value) in [
            (1, "invoke", "put", round.to_string()),
            (2, "invoke", "get", "null".to_owned()),
            (1, "ok", "put", "null".to_owned()),
            (2, "ok", "get", round.to_string()),
        ] {
            let called = format!(r#""op":"{op}","key":"{key}","value":{value}"#);
            writeln!(history, r#"{{"process":{process},"type":"{kind}",{called}}}"#)
                .expect("a string takes text");
        }
    }
    let began = std::time::Instant::now();
    let (exit, printed) = check("kv", &history);
    assert_eq!(exit, Some(0), "{printed}");
    assert!(printed.contains("(100000 operations, 1000 keys)"), "{printed}");
    assert!(began.elapsed().as_secs() < 30, "{:?}", began.elapsed());
}
