//! Nodes on a network and a disk that the program provides.

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{Arc, Mutex},
    task::{Context, Poll},
};

use consensus_actors::{
    disk::{Disk, File, Kind, Open, SystemDisk, run_subcommand},
    network::{Connection, Dialing, Listener, Network},
    prelude::*,
};
use tokio::sync::mpsc;

/// Connects nodes in this process through pipes in memory.
#[derive(Clone, Default)]
struct Pipes(Arc<Mutex<BTreeMap<String, mpsc::UnboundedSender<Connection>>>>);

struct Port(mpsc::UnboundedReceiver<Connection>);

impl Network for Pipes {
    fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.0.lock().unwrap().insert(address.to_string(), sender);
        Ok(Box::new(Port(receiver)))
    }

    fn dial(&self, address: &str) -> Dialing {
        let (near_read, far_write) = tokio::io::duplex(4_096);
        let (far_read, near_write) = tokio::io::duplex(4_096);
        let ports = self.0.lock().unwrap();
        let far = Connection::new(far_read, far_write);
        let accepted = ports.get(address).and_then(|port| port.send(far).ok());
        let near = accepted.map(|()| Connection::new(near_read, near_write));
        Box::pin(async { near.ok_or_else(|| io::ErrorKind::ConnectionRefused.into()) })
    }
}

impl Listener for Port {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connection, SocketAddr)>> {
        let caller = SocketAddr::from(([127, 0, 0, 1], 0));
        self.0.poll_recv(cx).map(|next| Ok((next.ok_or(io::ErrorKind::BrokenPipe)?, caller)))
    }
}

/// The data directory of the nodes. It exists only on their disks.
const DATA: &str = "/not-on-this-machine/data";

/// Keeps all files below a directory of this machine.
struct Below(PathBuf);

impl Below {
    fn real(&self, path: &Path) -> PathBuf {
        self.0.join(path.strip_prefix("/").unwrap())
    }
}

impl Disk for Below {
    fn kind(&self, path: &Path) -> io::Result<Option<Kind>> {
        SystemDisk.kind(&self.real(path))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        SystemDisk.list(&self.real(directory))
    }

    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        SystemDisk.create_directory(&self.real(directory))
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        SystemDisk.sync_directory(&self.real(directory))
    }

    fn open(&self, path: &Path, mode: Open) -> io::Result<Box<dyn File>> {
        SystemDisk.open(&self.real(path), mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        SystemDisk.rename(&self.real(from), &self.real(to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        SystemDisk.remove(&self.real(path))
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Total {
    sum: u64,
}

#[replicated]
impl Total {
    #[command]
    fn add(&mut self, amount: u64) -> u64 {
        self.sum += amount;
        self.sum
    }
}

// Goal: a cluster runs on a network and disks from outside the crate, and uses nothing else.
// Method: all nodes have the same data directory, which this machine lacks, and addresses that no
// socket listens on. The cluster is started twice, and must keep its state.
#[test]
fn nodes_use_only_the_given_network_and_disk() {
    let disks = [1, 2, 3].map(|id| (id, tempfile::tempdir().unwrap()));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for round in 1..=2 {
        let pipes = Pipes::default();
        let nodes = Vec::from_iter(disks.iter().map(|(id, root)| {
            let founders = (1..=3).fold(Node::builder().found_if_empty(), |builder, peer| {
                builder.peer(peer, format!("127.0.0.1:{peer}"))
            });
            let builder = founders.cluster("own").id(*id).data(DATA);
            builder.network(pipes.clone()).disk(Below(root.path().to_owned())).start().unwrap()
        }));
        runtime.block_on(async {
            let mut totals = Vec::new();
            for node in &nodes {
                totals.push(node.host::<Total>("total").await.unwrap());
            }
            assert_eq!(totals[round].add(5).deadline("30s").await.unwrap(), 5 * round as u64);
        });
        assert_eq!(pipes.0.lock().unwrap().len(), 3);
        nodes.iter().for_each(Node::stop);
    }
    assert!(!Path::new(DATA).exists());
    for (_, root) in &disks {
        assert!(root.path().join("not-on-this-machine/data/identity.json").exists());
    }
}

// Goal: `recover` and `backup restore` use the program's disk for all data directories.
#[test]
fn subcommands_use_the_given_disk() {
    const RECOVERED: &str = "/not-on-this-machine/recovered";
    const RESTORED: &str = "/not-on-this-machine/restored";
    const BACKUP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../ops/tests/bank-format-1.backup");
    let root = tempfile::tempdir().unwrap();
    let disk = || Below(root.path().to_owned());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let add_five = |data: &str| {
        let node = Node::builder()
            .found_if_empty()
            .cluster("own")
            .data(data)
            .disk(disk())
            .start()
            .unwrap();
        let add = async { node.host::<Total>("total").await?.add(5).deadline("30s").await };
        let sum = runtime.block_on(add).unwrap();
        node.stop();
        sum
    };

    assert_eq!(add_five(DATA), 5);
    let recover = ["program", "recover", DATA, "--into", RECOVERED, "--confirm", "own"];
    assert_eq!(run_subcommand(disk(), recover), ExitCode::SUCCESS);
    assert_eq!(add_five(RECOVERED), 10);

    let restore = ["program", "backup", "restore", BACKUP, RESTORED];
    assert_eq!(run_subcommand(disk(), restore), ExitCode::SUCCESS);
    assert!(disk().real(Path::new(RESTORED)).join("seed/seed.json").exists());
    assert!(!Path::new(RESTORED).exists());
}
