//! `dev`: a cluster of child processes on loopback.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::PathBuf,
    process::{Child, Command, ExitCode, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use super::{Application, USAGE, options::Dev, report_error, say};
use crate::{
    base::error::{Code, Error, Result},
    config,
    config::{
        Flag, Sources,
        constants::{CLIENT_KEY, NODES_MIN},
        table::{PROTOCOL, SHARDING},
    },
    net::keys::files::generate_keys,
};

/// The pause before a crashed child is restarted.
const RESTART_AFTER: Duration = Duration::from_secs(2);

/// The interval at which the children are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long children may take to end before they are killed. It is longer than a node's own limit.
const GRACE: Duration = Duration::from_secs(6);

/// The nodes of the cluster, and the options for starting them.
struct Cluster {
    application: Application,
    options: Dev,
    data: PathBuf,
    count: u16,
    can_grow: bool,
    /// The directory with the keys, if the protocol needs them.
    keys: Option<PathBuf>,
    nodes: Vec<Node>,
}

struct Node {
    id: u16,
    /// The address of its public listener.
    public: SocketAddr,
    child: State,
}

/// The state of a node.
enum State {
    Running(Child),
    /// The node has crashed, and is restarted at this time.
    Waiting(Instant),
    /// The node has crashed, and is not restarted.
    Down,
}

/// Runs a cluster until Ctrl-C.
pub(super) fn dev(application: Application, options: Dev) -> Result<ExitCode> {
    // The configuration is checked here. Otherwise each node would refuse it separately.
    let protocol = options.protocol.iter().map(|name| Flag::ForKey(&PROTOCOL.key, name.clone()));
    let sharding = options.sharding.iter().map(|name| Flag::ForKey(&SHARDING.key, name.clone()));
    let sources = Sources {
        file: options.configured.config.clone(),
        flags: protocol.chain(sharding).collect(),
    };
    let protocols = sources.read().map_err(config::first_error)?.protocols();
    let protocol = protocols.iter().copied().find(|protocol| protocol.is_byzantine());
    let count = options.nodes.unwrap_or_else(|| protocol.map_or(3, |_| NODES_MIN as u16));
    let can_grow = protocols.iter().all(|protocol| usize::from(count) < protocol.voters_max());
    for protocol in protocols {
        protocol
            .check_group(count.into(), None)
            .map_err(|reason| Error::new(Code::Config, reason))?;
    }
    let temporary = options.data.is_none();
    let data = match &options.data {
        Some(data) => data.clone(),
        None => create_temporary_directory(application.name)?,
    };
    let keys = protocol.map(|_| data.join("keys"));
    let mut cluster =
        Cluster { application, options, data, count, can_grow, keys, nodes: Vec::new() };
    let ran = actix_rt::System::new().block_on(cluster.run());
    cluster.end();
    if temporary {
        fs::remove_dir_all(&cluster.data).ok();
    }
    ran.map(|()| ExitCode::SUCCESS)
}

/// Creates a new directory with a name that cannot be guessed.
fn create_temporary_directory(name: &str) -> Result<PathBuf> {
    let random = getrandom::u64().map_err(Error::application)?;
    let directory = std::env::temp_dir().join(format!("{name}-dev-{random:016x}"));
    fs::create_dir(&directory)?;
    Ok(directory)
}

impl Cluster {
    async fn run(&mut self) -> Result {
        use tokio::signal::unix::{SignalKind, signal};
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let mut hangup = signal(SignalKind::hangup())?;
        fs::create_dir_all(&self.data)?;
        if let Some(keys) = self.keys.as_ref().filter(|keys| !keys.exists()) {
            generate_keys(keys, 1..=self.count.into(), &["dev"])?;
        }
        for id in 1..=self.count {
            self.check_ports(id)?;
            let public = self.find_public_address(id)?;
            let child = State::Running(self.start(id, public)?);
            self.nodes.push(Node { id, public, child });
        }
        self.print_introduction();
        loop {
            tokio::select! {
                biased;
                _ = interrupt.recv() => return Ok(()),
                _ = terminate.recv() => return Ok(()),
                _ = hangup.recv() => return Ok(()),
                () = tokio::time::sleep(CHECK_INTERVAL) => self.check_nodes()?,
            }
        }
    }

    fn http(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.options.base_port + id)
    }

    fn peer(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.options.base_port + 100 + id)
    }

    fn usual_public_address(&self, id: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.options.base_port + 50 + id).into()
    }

    /// Returns a free address for a node's public listener. Many programs have no routes, so a
    /// taken port is no reason to fail, and the system then chooses another.
    fn find_public_address(&self, id: u16) -> Result<SocketAddr> {
        let usual = TcpListener::bind(self.usual_public_address(id));
        let listener = usual.or_else(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
        Ok(listener.local_addr()?)
    }

    /// Returns an error if a port is in use. Otherwise only the child's log would show the error.
    fn check_ports(&self, id: u16) -> Result {
        for address in [self.http(id), self.peer(id)] {
            if let Err(error) = TcpListener::bind(&address) {
                let message = format!(
                    "cannot listen on {address}: {error}; stop the process that uses this address, \
                     or choose other ports with --base-port"
                );
                return Err(Error::new(Code::AddressInUse, message));
            }
        }
        Ok(())
    }

    fn start(&self, id: u16, public: SocketAddr) -> Result<Child> {
        let peers: Vec<String> =
            (1..=self.count).map(|peer| format!("{peer}={}", self.peer(peer))).collect();
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["serve", "--end-with-stdin", "--dev-defaults"]);
        if let Some(config) = &self.options.configured.config {
            command.arg("--config").arg(config);
        }
        if let Some(protocol) = &self.options.protocol {
            command.args(["--protocol", protocol]);
        }
        if let Some(sharding) = &self.options.sharding {
            command.args(["--sharding", sharding]);
        }
        if let Some(keys) = &self.keys {
            command.arg("--keys").arg(keys);
        }
        let child = command
            .args(["--id", &id.to_string(), "--peers", &peers.join(",")])
            .args(["--http", &self.http(id), "--cluster", "dev"])
            .args(["--public-http", &public.to_string()])
            .arg("--data")
            .arg(self.data.join(format!("node-{id}")))
            // The child ends when this pipe closes, so the pipe must stay open.
            .stdin(Stdio::piped())
            .spawn()?;
        Ok(child)
    }

    fn print_introduction(&self) {
        let name = self.application.name;
        for node in &self.nodes {
            if let State::Running(child) = &node.child {
                let id = node.id;
                let http = self.http(node.id);
                let pid = child.id();
                say(format_args!("node {id}  http://{http}  pid {pid}"));
            }
        }
        let public_urls =
            Vec::from_iter(self.nodes.iter().map(|node| format!("http://{}", node.public)));
        say(format_args!("public  {}  (only the program's routes)", public_urls.join("  ")));
        let first = self.http(1);
        let addr =
            if self.options.base_port == 4700 { String::new() } else { format!(" --addr {first}") };
        say(format_args!(
            "data in {}\n\nopen: http://{first}/console\n\n\
             try:  {name} status{addr}\n      curl http://{first}/v1/groups\n      \
             kill -9 PID     (the other nodes continue, and the node {})\n\n{}\n\nCtrl-C stops all \
             nodes.",
            self.data.display(),
            if self.options.no_restart { "stays down" } else { "restarts in two seconds" },
            match &self.keys {
                Some(keys) =>
                    format!("for `connect`: export {CLIENT_KEY}={}/client-dev.key", keys.display()),
                None if self.can_grow => self.commands_to_add_a_node(&addr),
                None => "The members of this cluster are fixed.".to_owned(),
            },
        ));
    }

    /// Returns the commands that add one more node. The user starts that node, and it does not end
    /// with this process.
    fn commands_to_add_a_node(&self, addr: &str) -> String {
        let name = self.application.name;
        let next = self.count + 1;
        let join = self.peer(1);
        let listen = self.peer(next);
        let http = self.http(next);
        let public = self.usual_public_address(next);
        let data = self.data.join(format!("node-{next}"));
        let given = |flag: &str, value: String| format!(" --{flag} {value}");
        let Dev { configured, protocol, sharding, .. } = &self.options;
        let config = configured.config.as_ref().map(|file| file.display().to_string());
        let config = config.map(|file| given("config", file)).unwrap_or_default();
        let protocol = protocol.clone().map(|name| given("protocol", name)).unwrap_or_default();
        let sharding = sharding.clone().map(|name| given("sharding", name)).unwrap_or_default();
        format!(
            "add:  {name} serve --id {next} --join {join} --listen {listen} --http {http} \
             --public-http {public} --cluster dev{config}{protocol}{sharding} --dev-defaults \
             --data {}\n      \
             {name} add {next}{addr}",
            data.display()
        )
    }

    /// Reports crashed children, and restarts those whose pause is over.
    fn check_nodes(&mut self) -> Result {
        for position in 0..self.nodes.len() {
            let Some(node) = self.nodes.get_mut(position) else { continue };
            let Node { id, public, .. } = *node;
            let next = match &mut node.child {
                State::Running(child) => match child.try_wait() {
                    Ok(Some(status)) => self.on_exit(id, status)?,
                    Ok(None) | Err(_) => continue,
                },
                State::Waiting(at) if Instant::now() >= *at => match self.start(id, public) {
                    Ok(child) => {
                        say(format_args!("node {id} is back, pid {}", child.id()));
                        State::Running(child)
                    }
                    Err(error) => {
                        report_error(&error);
                        State::Waiting(Instant::now() + RESTART_AFTER)
                    }
                },
                State::Waiting(_) | State::Down => continue,
            };
            if let Some(node) = self.nodes.get_mut(position) {
                node.child = next;
            }
        }
        Ok(())
    }

    /// Reports a crash and returns the next state of the node. Returns an error if a restart would
    /// not help.
    fn on_exit(&self, id: u16, status: ExitStatus) -> Result<State> {
        if status.code() == Some(i32::from(USAGE)) {
            let message = format!("node {id} has rejected its configuration; see its error above");
            return Err(Error::new(Code::Config, message));
        }
        let restart = !self.options.no_restart;
        let then = if restart { "restarts in two seconds" } else { "stays down" };
        say(format_args!("node {id} died ({status}); it {then}"));
        Ok(if restart { State::Waiting(Instant::now() + RESTART_AFTER) } else { State::Down })
    }

    /// Ends all children. Closing their standard input requests a shutdown. Children that have not
    /// ended after [`GRACE`] are killed.
    fn end(&mut self) {
        let running = self.nodes.drain(..).filter_map(|node| match node.child {
            State::Running(child) => Some(child),
            State::Waiting(_) | State::Down => None,
        });
        let mut children: Vec<Child> = running.collect();
        for child in &mut children {
            drop(child.stdin.take());
        }
        let deadline = Instant::now() + GRACE;
        for child in &mut children {
            while matches!(child.try_wait(), Ok(None)) && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(10));
            }
            child.kill().ok();
            child.wait().ok();
        }
    }
}
