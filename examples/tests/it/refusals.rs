//! A node that cannot work refuses to start. Its error is one sentence with advice, and its data
//! stays unchanged.

use std::{
    collections::BTreeMap,
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
};

use crate::{
    cluster::{Cluster, TIME_LIMIT, serve},
    http::{self, GET, Http},
    process::{CommandOutput, eventually, free_address, run},
};

/// Returns all directories and files below a directory, with the files' contents.
fn contents(path: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    let mut waiting = vec![path.to_owned()];
    while let Some(path) = waiting.pop() {
        if path.is_dir() {
            let entries = fs::read_dir(&path).expect("a directory can be read");
            waiting.extend(entries.map(|entry| entry.expect("an entry can be read").path()));
            found.insert(path, None);
        } else if path.exists() {
            let bytes = fs::read(&path).expect("a file can be read");
            found.insert(path, Some(bytes));
        }
    }
    found
}

/// Checks that node 1 refuses to start with these changed flags, and that its data stays unchanged.
fn refused(cluster: &Cluster, changed: &[(&str, &str)]) -> CommandOutput {
    let mut command = serve(cluster.flags(1), changed);
    let before = contents(cluster.dir());
    let done = run(&mut command);
    assert!(matches!(done.code, Some(1 | 2)), "{changed:?}: {done:?}");
    assert!(done.err.starts_with("error: "), "{changed:?}: {done:?}");
    assert_eq!(done.out, "", "{changed:?}: {done:?}");
    let after = contents(cluster.dir());
    let names = |contents: &BTreeMap<PathBuf, _>| contents.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&before), names(&after), "{changed:?} changed the directory");
    assert!(before == after, "{changed:?} changed a file");
    done
}

/// Checks the refusal like [`refused`], and that the error is one line with this code and all of
/// these words.
#[track_caller]
fn refused_with(
    cluster: &Cluster,
    changed: &[(&str, &str)],
    exit: i32,
    code: &str,
    words: &[&str],
) {
    let done = refused(cluster, changed);
    assert_eq!(done.code, Some(exit), "{changed:?}: {done:?}");
    assert_eq!(done.err.lines().count(), 1, "{changed:?}: {}", done.err);
    for word in [code].iter().chain(words) {
        assert!(done.err.contains(word), "{word:?} is missing in: {}", done.err);
    }
}

// Goal: an address in use is refused and named in the error, before the disk is changed.
// Method: listen on the peer port, then on the HTTP port. Then use one port for both.
#[test]
fn a_port_in_use_is_refused() {
    let cluster = Cluster::prepare(3);
    let peer = TcpListener::bind(cluster.peer(1)).expect("the port is free");
    let address = cluster.peer(1).to_string();
    let words = ["peer", &*address, "in use", "another port"];
    refused_with(&cluster, &[], 1, "CX404", &words);
    drop(peer);
    let _http = TcpListener::bind(cluster.http(1)).expect("the port is free");
    let address = cluster.http(1).to_string();
    let words = ["HTTP", &*address, "in use", "another port"];
    refused_with(&cluster, &[], 1, "CX404", &words);
    let peer = cluster.peer(1).to_string();
    refused_with(&cluster, &[("--http", &peer)], 2, "CX405", &["HTTP", "peer", &peer]);
}

// Goal: a data directory belongs to one node of one cluster, and only one process can use it.
// Method: start a node on the directory of another cluster, of another node, and of a running node.
#[test]
fn a_data_directory_of_another_is_refused() {
    let mut cluster = Cluster::start(1);
    cluster.await_directory();
    assert_eq!(http::add(cluster.http(1), 1), 1);
    let data = cluster.data(1).display().to_string();
    let http = free_address().to_string();
    let peer = format!("1={}", free_address());
    let elsewhere = [("--http", &*http), ("--peers", &*peer)];
    refused_with(&cluster, &elsewhere, 1, "CX403", &[&data, "in use by another process", "--data"]);
    assert_eq!(http::add(cluster.http(1), 1), 2, "the node that runs is not disturbed");

    cluster.kill(1);
    let words = [&*data, "\"test\"", "\"other\"", "--cluster test"];
    refused_with(&cluster, &[("--cluster", "other")], 1, "CX401", &words);
    let peers = format!("1={},2={}", free_address(), free_address());
    let words = [&*data, "node 1", "node 2", "--id 1"];
    refused_with(&cluster, &[("--id", "2"), ("--peers", &peers)], 1, "CX402", &words);

    cluster.start_all();
    assert_eq!(http::value(cluster.http(1)), 2);
}

// Goal: a node does not restart as a member of a different set of nodes. Majorities of the two sets
// might not overlap, so that acknowledged entries could be lost.
// Method: start one of three nodes alone, with only one of the others, and with a fourth. Changed
// addresses of the same set are accepted.
#[test]
fn changed_members_are_refused() {
    let mut cluster = Cluster::start(3);
    assert_eq!(http::add(cluster.http(1), 1), 1);
    cluster.kill_all();
    let data = cluster.data(1).display().to_string();
    let all = cluster.peers();
    let more = format!("{all},4={}", free_address());
    let fewer = all.rsplit_once(',').map(|(fewer, _)| fewer).expect("three peers");
    let alone = format!("1={}", cluster.peer(1));
    for (peers, configured) in [(&*alone, "for 1:"), (fewer, "for 1, 2:"), (&more, "1, 2, 3, 4:")] {
        let words = [&*data, "of the nodes 1, 2, 3,", configured, "--peers"];
        refused_with(&cluster, &[("--peers", peers)], 2, "CX405", &words);
    }
    cluster.start_node_with(1, &[("--http", &free_address().to_string())]);
    cluster.start_node(2);
    cluster.start_node(3);
    eventually("the cluster goes on", TIME_LIMIT, || {
        Http::new().get(cluster.http(3), GET, &[]).ok().filter(|answer| answer.status == 200)
    });
    assert_eq!(http::value(cluster.http(2)), 1);
}

// Goal: contradictory lists of members are refused.
// Method: a list without this node, with an id twice, with an address twice, and with an id of
// zero.
#[test]
fn contradictory_members_are_refused() {
    let cluster = Cluster::prepare(3);
    let (a, b) = (cluster.peer(1).to_string(), cluster.peer(2).to_string());
    let cases = [
        (format!("2={a},3={b}"), &["node 1", "1=HOST:PORT", "2, 3"][..]),
        (format!("1={a},1={b}"), &["node 1", "twice"]),
        (format!("1={a},2={b},2={b}"), &["node 2", "twice"]),
        (format!("1={a},2={b},3={b}"), &["nodes 2 and 3", &b, "its own"]),
        (format!("0={a},1={b}"), &["0 is not a node id"]),
    ];
    for (peers, words) in &cases {
        refused_with(&cluster, &[("--peers", peers)], 2, "CX405", words);
    }
    let with_zero = format!("0={a},1={b}");
    refused_with(&cluster, &[("--id", "0")], 2, "CX405", &["0 is not a node id", "start at 1"]);
    let changed = [("--id", "0"), ("--peers", &*with_zero)];
    refused_with(&cluster, &changed, 2, "CX405", &["0 is not a node id", "start at 1"]);
}

// Goal: invalid flags are refused, and the error shows the correct format.
// Method: peers without an id, without an address, and with text instead of a number; durations
// without a unit; an unknown flag.
#[test]
fn malformed_flags_are_refused() {
    let cluster = Cluster::prepare(1);
    let cases = [
        ("--peers", "127.0.0.1:4801", "1=127.0.0.1:4801"),
        ("--peers", "one=127.0.0.1:4801", "1=127.0.0.1:4801"),
        ("--peers", "1=127.0.0.1:4801,", "1=127.0.0.1:4801"),
        ("--peers", "", "1=127.0.0.1:4801"),
        ("--peers", "1=127.0.0.1", "HOST:PORT"),
        ("--peers", "1=127.0.0.1:99999", "HOST:PORT"),
        ("--http", "4701", "HOST:PORT"),
        ("--http", "", "HOST:PORT"),
        ("--id", "one", "--id"),
        ("--id", "-1", "--id"),
        ("--election-timeout", "300", "250ms"),
        ("--heartbeat", "fast", "250ms"),
        ("--cluster", "", "--cluster"),
    ];
    for (flag, value, advice) in cases {
        let done = refused(&cluster, &[(flag, value)]);
        assert_eq!(done.code, Some(2), "{flag} {value}: {done:?}");
        assert!(done.err.contains(advice), "{flag} {value}: {}", done.err);
    }
}

// Goal: a heartbeat interval that is too long for the election timeout is refused, and the error
// names valid values.
// Method: an interval above, at, and just above a third of the timeout, an interval of zero, and a
// timeout of zero.
#[test]
fn a_heartbeat_that_is_too_slow_is_refused() {
    let cluster = Cluster::prepare(1);
    for heartbeat in ["400ms", "300ms", "101ms"] {
        let words = ["--heartbeat to 100ms or less", "--election-timeout to", heartbeat];
        refused_with(&cluster, &[("--heartbeat", heartbeat)], 2, "CX405", &words);
    }
    refused_with(&cluster, &[("--heartbeat", "0ms")], 2, "CX405", &["zero", "--heartbeat"]);
    let words = ["--election-timeout to"];
    refused_with(&cluster, &[("--election-timeout", "0s")], 2, "CX405", &words);
}

// Goal: without TLS a node only listens on loopback, and the error gives the reason.
// Method: wildcard addresses, IPv4 and IPv6, for peers and for HTTP.
#[test]
fn an_address_beyond_loopback_is_refused() {
    let cluster = Cluster::prepare(1);
    for address in ["0.0.0.0:4901", "[::]:4901", "192.0.2.1:4901"] {
        let words = [address, "from other machines", "no TLS", "127.0.0.1"];
        refused_with(&cluster, &[("--http", address)], 1, "CX407", &words);
        let peers = format!("1={address}");
        refused_with(&cluster, &[("--peers", &peers)], 1, "CX407", &words);
    }
}

// Goal: a damaged journal is refused and not changed, and the error names the position. After a
// repair the node serves again.
// Method: flip one bit in the middle of a stopped node's journal, then flip it back.
#[test]
fn a_changed_journal_is_refused() {
    let mut cluster = Cluster::start(1);
    for total in 1..=50 {
        assert_eq!(http::add(cluster.http(1), 1), total);
    }
    cluster.kill(1);
    let journal = cluster.data(1).join("journal");
    let entries = fs::read_dir(&journal).expect("the journal is a directory");
    let segments: Vec<PathBuf> =
        entries.map(|entry| entry.expect("an entry can be read").path()).collect();
    let [segment] = &segments[..] else { panic!("{segments:?} is not one segment") };
    let good = fs::read(segment).expect("the segment can be read");
    let end = good.iter().rposition(|byte| *byte != 0).expect("something was written");

    for at in [end / 2, end / 3, 600, 40, 3] {
        let mut changed = good.clone();
        changed[at] ^= 0x10;
        fs::write(segment, &changed).expect("the segment can be written");
        let file = segment.file_name().and_then(|name| name.to_str()).expect("a name");
        let data = cluster.data(1).display().to_string();
        refused_with(&cluster, &[], 1, "CX406", &[&data, file]);
    }
    fs::write(segment, &good).expect("the segment can be written");
    cluster.start_all();
    assert_eq!(http::value(cluster.http(1)), 50);
}

// Goal: a node without its journal does not start with its old identity and empty data, whatever is
// left of the directory. This also holds if only other files show that there was a journal. With
// the journal restored, the node serves again.
// Method: remove the journal's directory, leave it empty, and truncate the newest file. Repeat this
// without the note in `identity.json`, as the first release writes it.
#[test]
fn a_missing_journal_is_refused() {
    let mut cluster = Cluster::start(1);
    assert_eq!(http::add(cluster.http(1), 7), 7);
    cluster.kill(1);
    let journal = cluster.data(1).join("journal");
    let aside = cluster.dir().join("aside");
    let card = cluster.data(1).join("identity.json");
    let noted = fs::read_to_string(&card).expect("the card can be read");
    let mut old: serde_json::Value = serde_json::from_str(&noted).expect("the card is JSON");
    assert_eq!(old["journal"], "begun");
    old.as_object_mut().expect("the card is an object").remove("journal");

    fs::rename(&journal, &aside).expect("a directory can be renamed");
    let name = journal.display().to_string();
    let words = [&*name, "is missing", "backup of the data directory"];
    for card_as_it_is in [&noted, &old.to_string()] {
        fs::write(&card, card_as_it_is).expect("the card can be written");
        refused_with(&cluster, &[], 1, "CX406", &words);
        fs::create_dir_all(journal.join("lost+found")).expect("a directory can be made");
        let done = run(&mut serve(cluster.flags(1), &[]));
        assert!(done.err.contains("CX406") && done.err.contains("is missing"), "{done:?}");
        fs::remove_dir_all(&journal).expect("a directory can be removed");
    }
    fs::rename(&aside, &journal).expect("a directory can be renamed");

    let file = journal.join("0000000000000001.journal");
    let good = fs::read(&file).expect("the segment can be read");
    for length in [0, 100, good.len() / 2, good.len() - 1] {
        fs::write(&file, &good[..length]).expect("the segment can be written");
        refused_with(&cluster, &[], 1, "CX406", &["is missing", "0000000000000001.journal"]);
    }
    fs::write(&file, &good).expect("the segment can be written");
    fs::create_dir_all(journal.join("lost+found")).expect("a directory can be made");
    cluster.start_all();
    assert_eq!(http::value(cluster.http(1)), 7);
}

// Goal: a directory whose `identity.json` is missing or damaged does not get a new identity,
// because it contains the votes of an existing node.
// Method: remove and damage the file of a stopped node, then restore it.
#[test]
fn a_directory_without_its_identity_is_refused() {
    let mut cluster = Cluster::start(1);
    assert_eq!(http::add(cluster.http(1), 1), 1);
    cluster.kill(1);
    let card = cluster.data(1).join("identity.json");
    let good = fs::read(&card).expect("the card can be read");
    fs::remove_file(&card).expect("the card can be removed");
    refused_with(&cluster, &[], 1, "CX409", &["identity.json", "restore"]);
    for damaged in [&b""[..], b"{}", &good[..good.len() / 2]] {
        fs::write(&card, damaged).expect("the card can be written");
        refused_with(&cluster, &[], 1, "CX409", &["identity.json", "damaged"]);
    }
    fs::write(&card, &good).expect("the card can be written");
    cluster.start_all();
    assert_eq!(http::value(cluster.http(1)), 1);
}

// Goal: if the data directory cannot be created, the error names it.
// Method: a file at the path of the directory.
#[test]
fn a_directory_that_cannot_be_created_is_refused() {
    let cluster = Cluster::prepare(1);
    let data = cluster.data(1);
    fs::write(&data, "in the way").expect("a file can be written");
    let name = data.display().to_string();
    refused_with(&cluster, &[], 1, "CX409", &["cannot use the data directory", &name]);
}

// Goal: a refused start leaves nothing behind. The node starts once the cause is fixed.
// Method: refuse a node because of a port in use, free the port, and start the node.
#[test]
fn a_node_starts_once_the_cause_is_fixed() {
    let mut cluster = Cluster::prepare(1);
    let taken = TcpListener::bind(cluster.http(1)).expect("the port is free");
    refused(&cluster, &[]);
    drop(taken);
    cluster.start_all();
    assert_eq!(http::add(cluster.http(1), 1), 1);
}
