//! PBFT with real processes: nodes that are killed, a node that lies, and keys.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use consensus_actors::generate_keys;
use serde_json::Value;

use crate::{
    cluster::{Cluster, TIME_LIMIT, serve},
    http,
    load::Load,
    orders,
    process::{CommandOutput, counter_command, eventually, run},
    remote::{CounterClient, runtime},
};

fn keys(cluster: &Cluster) -> PathBuf {
    cluster.dir().join("keys")
}

fn generate(directory: &Path) -> CommandOutput {
    let flags = ["--nodes", "4", "--client", "shop"];
    run(counter_command().args(["keys", "generate"]).arg(directory).args(flags))
}

fn command(cluster: &Cluster, id: u64, flags: &[(&str, &str)]) -> std::process::Command {
    let keys = keys(cluster).display().to_string();
    serve(cluster.flags(id), &[&[("--protocol", "pbft"), ("--keys", &keys)], flags].concat())
}

/// Starts four nodes with these environment variables and flags, and waits for the last three.
fn start(environment: &[(&str, &str)], flags: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::prepare(4);
    assert_eq!(generate(&keys(&cluster)).code, Some(0));
    for id in cluster.ids() {
        let mut command = command(&cluster, id, flags);
        command.envs(environment.iter().copied());
        cluster.run(id, command);
    }
    for id in 2..=4 {
        eventually("the node has a primary", TIME_LIMIT, || cluster.status(id)?.leader);
    }
    cluster
}

/// Waits until a node has applied some more commands.
fn await_progress(cluster: &Cluster, id: u64) {
    let before = eventually("the node answers", TIME_LIMIT, || cluster.status(id)).applied;
    eventually("commands are applied", TIME_LIMIT, || {
        cluster.status(id).filter(|status| status.applied > before + 100)
    });
}

fn ask(cluster: &Cluster, id: u64, words: &[&str]) -> CommandOutput {
    run(counter_command().args(words).args(["--addr", &cluster.http(id).to_string()]))
}

// Goal: each add is applied once, while primaries are killed, and then all nodes at once.
#[test]
fn adds_survive_kills() {
    let mut cluster = start(&[], &[]);
    let load = Load::start(&cluster.addresses(), 8);
    for _ in 0..3 {
        let primary = cluster.leader();
        await_progress(&cluster, primary);
        cluster.kill(primary);
        await_progress(&cluster, primary % 4 + 1);
        cluster.run(primary, command(&cluster, primary, &[]));
        await_progress(&cluster, primary);
    }
    cluster.kill_all();
    cluster.ids().for_each(|id| cluster.run(id, command(&cluster, id, &[])));
    cluster.await_ready();
    let history = load.finish();
    history.check();
    for id in cluster.ids() {
        assert_eq!(http::value(cluster.http(id)), history.sum(), "node {id}");
        assert!(!cluster.data(id).join("evidence").exists(), "a restart is not a lie");
    }
}

// Goal: a primary that tells every kind of lie changes no answer, over HTTP or over `connect`.
// Method: the faulty node also answers each remote call with -1, before any other node can.
#[test]
fn faulty_node_changes_no_answer() {
    let cluster = start(&[("FAULTY_NODE", "1")], &[]);
    cluster.await_log(1, &["this node lies"]);
    let load = Load::start(&cluster.addresses()[1..], 8);
    (2..=4).for_each(|id| await_progress(&cluster, id));
    let history = load.finish();
    history.check();
    runtime().block_on(async {
        let peers = cluster.ids().map(|id| cluster.peer(id).to_string());
        let key = keys(&cluster).join("client-shop.key");
        let hits = CounterClient::connect(peers, "hits").key_file(key).deadline(TIME_LIMIT);
        let hits = hits.await.expect("the nodes know this client");
        for total in (1..=20).map(|added| history.sum() + added) {
            assert_eq!(hits.add(1).deadline(TIME_LIMIT).await.expect("it is added"), total);
            assert_eq!(hits.get().deadline(TIME_LIMIT).await.expect("it is read"), total);
        }
    });
}

// Goal: a node that signs two things is named, and the evidence can be checked without a cluster.
// Method: the node lies as the primary. A long timeout keeps a slow start from replacing it first.
#[test]
fn equivocation_leaves_evidence() {
    let environment = [("FAULTY_NODE", "1"), ("FAULTY_LIES", "equivocation")];
    let mut cluster = start(&environment, &[("--election-timeout", "10s")]);
    let load = Load::start(&cluster.addresses()[1..], 4);
    let (witness, file) = eventually("a node has evidence", 3 * TIME_LIMIT, || {
        let mut files = (2..=4).map(|id| (id, cluster.data(id).join("evidence/hits-node-1.json")));
        files.find(|(_, file)| file.exists())
    });
    load.finish().check();
    eventually("the status names the file", TIME_LIMIT, || {
        ask(&cluster, witness, &["status"]).out.contains("hits-node-1.json").then_some(())
    });
    cluster.kill_all();

    let verify = |keys: &Path| {
        run(counter_command().args(["evidence", "verify"]).arg(&file).arg("--keys").arg(keys))
    };
    let verified = verify(&keys(&cluster));
    assert!(verified.code == Some(0) && verified.out.contains("n1 signed two"), "{verified:?}");
    let other_keys = cluster.dir().join("other");
    generate(&other_keys);
    assert_ne!(verify(&other_keys).code, Some(0));
    let text = fs::read_to_string(&file).expect("it exists");
    let mut changed: Value = serde_json::from_str(&text).expect("it is JSON");
    changed["group"] = "other".into();
    fs::write(&file, changed.to_string()).expect("it can be written");
    assert_ne!(verify(&keys(&cluster)).code, Some(0));
}

// Goal: a client keeps working with its first list of keys and addresses, while a key is rotated and
// most of the nodes that it knows are replaced. Each of its calls is applied once.
#[test]
fn client_follows_changes_of_the_members() {
    let mut cluster = start(&[], &[]);
    let client_keys = cluster.dir().join("client");
    fs::create_dir(&client_keys).expect("it is new");
    for file in ["public.json", "client-shop.key"] {
        fs::copy(keys(&cluster).join(file), client_keys.join(file)).expect("it was generated");
    }
    let peers = Vec::from_iter(cluster.ids().map(|id| cluster.peer(id).to_string()));
    let connect = || {
        let key = client_keys.join("client-shop.key");
        CounterClient::connect(peers.clone(), "hits").key_file(key).deadline(TIME_LIMIT)
    };
    let runtime = runtime();
    let hits = runtime.block_on(connect().into_future()).expect("the nodes know this client");
    let add = |hits: &CounterClient| {
        runtime.block_on(hits.add(1).deadline(TIME_LIMIT).into_future()).expect("it is added")
    };
    assert_eq!(add(&hits), 1);

    change_keys(&cluster, &["--rotate", "4"], &[4, 1, 2, 3]);
    let mut total = 1;
    eventually("the key is rotated", TIME_LIMIT, || {
        total += 1;
        assert_eq!(add(&hits), total);
        ask(&cluster, 4, &["doctor"]).out.contains("no findings").then_some(())
    });
    let late = runtime.block_on(connect().into_future()).expect("the nodes know its epoch");
    assert_eq!(add(&late), total + 1);

    for dead in 1..=3 {
        cluster.kill(dead);
        let new = cluster.spare();
        let [dead_id, new_id] = [dead, new].map(|id| id.to_string());
        change_keys(
            &cluster,
            &["--remove", &dead_id, "--add", &new_id],
            &Vec::from_iter(dead + 1..new),
        );
        cluster.run(new, command(&cluster, new, &[]));
        cluster.await_log(new, &["started node="]);
        let replaced = ask(&cluster, 4, &["replace", &dead_id, &new_id, "--yes"]);
        assert_eq!(replaced.code, Some(0), "{replaced:?}");
        assert_eq!(add(&hits), total + 1 + dead as i64);
    }
}

/// Runs `keys change` with these options, and approves the result on these nodes.
fn change_keys(cluster: &Cluster, options: &[&str], approvers: &[u64]) {
    let changed = run(counter_command().args(["keys", "change"]).arg(keys(cluster)).args(options));
    assert_eq!(changed.code, Some(0), "{changed:?}");
    for id in approvers {
        let approved = ask(cluster, *id, &["keys", "approve", "--yes"]);
        assert_eq!(approved.code, Some(0), "{approved:?}");
    }
}

// Goal: each mistake with keys ends the node with advice. No output contains a secret key.
#[test]
fn mistakes_with_keys_are_explained() {
    let cluster = Cluster::prepare(4);
    let without = run(&mut serve(cluster.flags(1), &[("--protocol", "pbft")]));
    assert!(without.code != Some(0) && without.err.contains("keys generate"), "{without:?}");

    let generated = generate(&keys(&cluster));
    let file = keys(&cluster).join("node-1.key");
    let secret = fs::read_to_string(&file).expect("it was written");
    assert!(!generated.out.contains(secret.trim()));
    assert_eq!(fs::metadata(&file).expect("it exists").permissions().mode() & 0o777, 0o600);
    assert_ne!(generate(&keys(&cluster)).code, Some(0));
    assert_eq!(fs::read_to_string(&file).expect("it is kept"), secret);

    let refuses = |advice: &str| {
        let ended = run(&mut command(&cluster, 1, &[]));
        assert!(ended.code != Some(0) && ended.err.contains(advice), "{ended:?}");
        assert!(!ended.err.contains(secret.trim()));
    };
    fs::set_permissions(&file, Permissions::from_mode(0o644)).expect("it is ours");
    refuses("chmod 600");
    fs::rename(keys(&cluster).join("node-2.key"), &file).expect("it is ours");
    refuses("public.json");
    fs::write(&file, format!("{secret}!")).expect("it is ours");
    refuses("keys generate");
}

// Goal: without a listed key, a process is neither a client nor a node. Members cannot be changed
// without new keys.
#[test]
fn unlisted_keys_are_refused() {
    let mut cluster = start(&[], &[]);
    assert_eq!(http::add(cluster.http(2), 5), 5);
    let other_keys = cluster.dir().join("other");
    generate_keys(&other_keys, 1..=4, &["shop"]).expect("the directory is new");
    runtime().block_on(async {
        let peers = || cluster.ids().map(|id| cluster.peer(id).to_string());
        let connect = || CounterClient::connect(peers(), "hits").deadline("3s");
        let unlisted = connect().key_file(other_keys.join("client-shop.key"));
        for (connecting, advice) in [(connect(), "key_file"), (unlisted, "another public.json")] {
            let error = async { connecting.await?.add(1).await }.await.expect_err("it is refused");
            assert!(error.to_string().contains(advice), "{error}");
        }
    });
    let removed = ask(&cluster, 2, &["remove", "4"]);
    assert!(removed.code != Some(0) && removed.err.contains("keys approve"), "{removed:?}");

    cluster.kill(4);
    let other_keys = other_keys.display().to_string();
    let flags = [("--protocol", "pbft"), ("--keys", &other_keys)];
    let ended = run(&mut serve(cluster.flags(4), &flags));
    assert!(ended.code != Some(0) && ended.err.contains("key"), "{ended:?}");
    assert_eq!(http::value(cluster.http(3)), 5);
}

// Goal: the shop's sagas end and its books agree, with a faulty node in each service.
#[test]
fn shop_works_with_a_faulty_node_in_each_service() {
    let environment = [("CONSENSUS_PROTOCOL", "pbft"), ("FAULTY_NODE", "1")];
    let _lock = crate::machine_lock::MachineLock::exclusive();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let flags = ["--orders", "20", "--kills", "0", "--seed", "7", "--keep"];
    let (code, out) = orders::load(dir.path(), &flags, &environment);
    assert!(code == Some(0) && out.contains("the books agree, order by order"), "{out}");
    assert!(orders::number(&out, "completed", 0) > 0, "{out}");
    let log = fs::read_to_string(orders::data_of(&out).join("shipping-1.log"));
    assert!(log.expect("it is kept").contains("this node lies"));
}
