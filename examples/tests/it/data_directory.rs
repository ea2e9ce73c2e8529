//! An empty data directory founds nothing without `init`, and only its owner can read the data.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use crate::{
    cluster::{Cluster, TIME_LIMIT},
    http::{self, GET},
    process::{CommandOutput, Signal, counter_command, run, signal, throughout},
};

fn init(data: &Path) -> CommandOutput {
    run(counter_command().args(["init", "--data"]).arg(data))
}

/// Starts a node without the `init` that the cluster would run, and waits until it says so.
fn start_unmarked(cluster: &mut Cluster, id: u64) {
    let mut command = counter_command();
    command.args(["serve", "--end-with-stdin"]).stdin(Stdio::piped());
    for (flag, value) in cluster.flags(id) {
        command.arg(flag).arg(value);
    }
    cluster.run(id, command);
    http::await_unready(cluster.http(id), "run `init --data");
}

/// Returns the files and folders below a directory, with their modes.
fn modes(directory: &Path) -> Vec<(PathBuf, u32)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("a directory can be read") {
        let path = entry.expect("a directory can be read").path();
        let metadata = fs::metadata(&path).expect("no node runs");
        if metadata.is_dir() {
            found.extend(modes(&path));
        }
        found.push((path, metadata.permissions().mode() & 0o777));
    }
    found
}

// Goal: a new node is alive but serves and writes nothing until `init`, and then needs no restart.
// A second `init` is refused.
#[test]
fn a_new_node_waits_for_init() {
    let mut cluster = Cluster::prepare(1);
    let (node, data) = (cluster.http(1), cluster.data(1));
    start_unmarked(&mut cluster, 1);
    assert_eq!(http::get(node, "/livez").status, 200);
    http::get(node, GET).refused(503, "CX171");
    assert!(!data.exists());

    assert_eq!(init(&data).code, Some(0));
    cluster.await_ready();
    assert_eq!(http::add(node, 1), 1);
    assert!(!data.join("new-cluster").exists());
    let again = init(&data);
    assert_eq!((again.code, again.err.contains("is not empty")), (Some(2), true), "{again:?}");
}

// Goal: empty volumes for the journal and the snapshots neither found a cluster nor hinder `init`.
#[test]
fn mount_points_are_no_data() {
    let mut cluster = Cluster::prepare(1);
    for folder in ["journal/lost+found", "snapshots"] {
        fs::create_dir_all(cluster.data(1).join(folder)).expect("a directory can be created");
    }
    start_unmarked(&mut cluster, 1);
    assert_eq!(init(&cluster.data(1)).code, Some(0));
    cluster.await_ready();
}

// Goal: a majority whose volumes are not mounted founds no second cluster.
// Method: move the data of two nodes away and start them. Put it back while one of them still
// waits, and after the other has got SIGTERM.
#[test]
fn nodes_without_their_volumes_wait_for_them() {
    let mut cluster = Cluster::start(3);
    assert_eq!(http::add(cluster.http(1), 42), 42);
    cluster.kill_all();
    let volume = |data: PathBuf| data.with_extension("volume");
    for id in [1, 2] {
        fs::rename(cluster.data(id), volume(cluster.data(id))).expect("it can be renamed");
        fs::create_dir(cluster.data(id)).expect("a directory can be created");
        start_unmarked(&mut cluster, id);
    }
    throughout("no command is accepted", Duration::from_secs(1), || {
        http::add_keyed(cluster.http(1), 1, "lost").status == 503
    });

    signal(cluster.process(2).pid(), Signal::Terminate);
    assert!(cluster.process(2).wait(TIME_LIMIT).success());
    for id in [1, 2] {
        fs::rename(volume(cluster.data(id)), cluster.data(id)).expect("the node wrote no file");
    }
    cluster.start_node(2);
    cluster.await_ready();
    assert_eq!(http::value(cluster.http(1)), 42);
}

// Goal: other users can read nothing that a node writes, nor what an earlier release has written.
// Method: look at the modes after a snapshot. Then open everything to all users, and restart.
#[test]
fn data_is_private() {
    let mut cluster = Cluster::start(1);
    let (node, data) = (cluster.http(1), cluster.data(1));
    assert_eq!(http::add(node, 1), 1);
    let arguments = ["snapshot", "save", "hits", "--addr", &node.to_string()];
    assert_eq!(run(counter_command().args(arguments)).code, Some(0));
    cluster.kill_all();
    for (path, mode) in modes(&data) {
        let (private, public) = if path.is_dir() { (0o700, 0o755) } else { (0o600, 0o644) };
        assert_eq!(mode, private, "{}", path.display());
        fs::set_permissions(path, Permissions::from_mode(public)).expect("the file is ours");
    }

    cluster.start_all();
    assert_eq!(http::value(node), 1);
    cluster.kill_all();
    // A private folder hides what is in it.
    let mut reachable = modes(&data);
    reachable.retain(|(path, mode)| path.parent() == Some(&*data) && mode & 0o077 != 0);
    assert_eq!(reachable, []);
}
