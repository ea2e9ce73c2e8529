//! `dev`: a cluster of child processes on loopback.

mod plan;
mod process;

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::PathBuf,
    process::{ExitCode, ExitStatus},
    time::{Duration, Instant},
};

pub(super) use self::plan::read_settings;
use self::{plan::Plan, process::Process};
use super::{Application, USAGE, options::Dev, report_error, say};
use crate::{
    base::error::{Code, Error, Result},
    config::{
        Settings,
        constants::CLIENT_KEY,
        table::{PUBLIC_TLS_DIR, SHUTDOWN_GRACE},
    },
    net::keys::files::generate_keys,
};

/// The pause before a crashed child is restarted.
const RESTART_AFTER: Duration = Duration::from_secs(2);

/// A child that has run for this long may have served, because a program need not call
/// `node.run()`. It is well above the default deadline of a call that `main` makes at its start.
const START_TIME_MAX: Duration = Duration::from_secs(30);

/// A restart can fail for a passing reason, such as a missing quorum. So it is tried this often.
const FAILED_STARTS_MAX: u32 = 3;

/// The interval at which the children are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How much longer than its `shutdown_grace` a child may take to end before it is killed.
const EXTRA_GRACE: Duration = Duration::from_secs(1);

/// The nodes of the cluster, and the options for starting them.
struct Cluster {
    application: Application,
    plan: Plan,
    restarts_nodes: bool,
    nodes: Vec<Node>,
}

struct Node {
    id: u16,
    /// The address of its public listener.
    public: SocketAddr,
    settings: Settings,
    state: State,
    /// Whether the cluster may be in use, so that this node's failure must not end it.
    may_have_served: bool,
    /// How many of its processes in a row have ended before `node.run()`.
    failed_starts: u32,
}

/// The state of a node.
enum State {
    Running(Process),
    /// The node has crashed, and is restarted at this time.
    Waiting(Instant),
    /// The node has not been started yet, or has crashed and is not restarted.
    Down,
}

/// Runs a cluster until Ctrl-C.
pub(super) fn dev(application: Application, options: &Dev) -> Result<ExitCode> {
    let data = match &options.data {
        Some(data) => data.clone(),
        None => temporary_path(application.name)?,
    };
    let plan = Plan::new(options, data)?;
    // All nodes are checked before the first one starts. Otherwise each would print the same error.
    let nodes = (1..=plan.count).map(|id| Node::prepare(&plan, id)).collect::<Result<_>>()?;
    let is_temporary = options.data.is_none();
    let created =
        if is_temporary { fs::create_dir(&plan.data) } else { fs::create_dir_all(&plan.data) };
    created.map_err(|error| {
        let path = plan.data.display();
        Error::application(format!(
            "cannot create the directory {path}: {error}; choose another --data"
        ))
    })?;
    let mut cluster = Cluster { application, plan, restarts_nodes: !options.no_restart, nodes };
    let ran = actix_rt::System::new().block_on(cluster.run());
    cluster.end();
    if is_temporary {
        fs::remove_dir_all(&cluster.plan.data).ok();
    }
    ran.map(|()| ExitCode::SUCCESS)
}

/// Returns the path for a temporary directory, with a name that cannot be guessed.
fn temporary_path(name: &str) -> Result<PathBuf> {
    let random = getrandom::u64().map_err(Error::application)?;
    Ok(std::env::temp_dir().join(format!("{name}-dev-{random:016x}")))
}

impl Cluster {
    async fn run(&mut self) -> Result {
        use tokio::signal::unix::{SignalKind, signal};
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let mut hangup = signal(SignalKind::hangup())?;
        if let Some(keys) = self.plan.keys.as_ref().filter(|keys| !keys.exists()) {
            generate_keys(keys, 1..=self.plan.count.into(), &["dev"])?;
        }
        for node in &mut self.nodes {
            node.start(&self.plan)?;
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

    fn print_introduction(&self) {
        let name = self.application.name;
        let plan = &self.plan;
        for node in &self.nodes {
            if let State::Running(process) = &node.state {
                say(format_args!("node {}  {}  pid {}", node.id, node.url(plan), process.pid()));
            }
        }
        let public_urls = Vec::from_iter(self.nodes.iter().map(Node::public_url));
        say(format_args!("public  {}  (only the program's routes)", public_urls.join("  ")));
        let url = self.nodes.first().expect("a cluster has a node").url(plan);
        let addr = if plan.base_port == 4700 {
            String::new()
        } else {
            format!(" --addr {}", plan.http(1))
        };
        say(format_args!(
            "data in {}\n\nopen: {url}/console\n\n\
             try:  {name} status{addr}\n      curl {url}/v1/groups\n      \
             kill -9 PID     (the other nodes continue, and the node {})\n\n{}\n\nCtrl-C stops all \
             nodes.",
            plan.data.display(),
            if self.restarts_nodes { "restarts in two seconds" } else { "stays down" },
            match &plan.keys {
                Some(keys) =>
                    format!("for `connect`: export {CLIENT_KEY}={}/client-dev.key", keys.display()),
                None if plan.can_grow => self.commands_to_add_a_node(&addr),
                None => "The members of this cluster are fixed.".to_owned(),
            },
        ));
    }

    /// Returns the commands that add one more node. The user starts that node, and it does not end
    /// with this process.
    fn commands_to_add_a_node(&self, addr: &str) -> String {
        let name = self.application.name;
        let serve = self.plan.command_of_next_node(name);
        let next = self.plan.count + 1;
        format!("add:  {serve}\n      {name} add {next}{addr}")
    }

    /// Reports crashed children, and restarts those whose pause is over. Returns an error if a
    /// restart would not help.
    fn check_nodes(&mut self) -> Result {
        for node in &mut self.nodes {
            let id = node.id;
            match &mut node.state {
                State::Running(process) => {
                    let Some(status) = process.exit_status() else { continue };
                    let has_failed_to_start = process.has_failed_to_start(status);
                    node.may_have_served |=
                        !has_failed_to_start || process.uptime() >= START_TIME_MAX;
                    if !node.may_have_served {
                        return Err(start_error(id, status));
                    }
                    node.failed_starts =
                        if has_failed_to_start { node.failed_starts + 1 } else { 0 };
                    node.on_exit(status, self.restarts_nodes);
                }
                State::Waiting(at) if Instant::now() >= *at => match node.start(&self.plan) {
                    Ok(pid) => say(format_args!("node {id} is back, pid {pid}")),
                    Err(error) => {
                        report_error(&error);
                        node.state = State::Waiting(Instant::now() + RESTART_AFTER);
                    }
                },
                State::Waiting(_) | State::Down => {}
            }
        }
        if self.nodes.iter().all(|node| node.failed_starts >= FAILED_STARTS_MAX) {
            return Err(Error::application("no node starts any more; see their errors above"));
        }
        Ok(())
    }

    /// Asks all children to shut down, and kills those that do not end in time.
    fn end(&mut self) {
        for node in &self.nodes {
            if let State::Running(process) = &node.state {
                process.request_shutdown();
            }
        }
        let requested = Instant::now();
        for node in self.nodes.drain(..) {
            if let State::Running(process) = node.state {
                let grace = node.settings.get(&SHUTDOWN_GRACE).saturating_add(EXTRA_GRACE);
                process.await_end(requested, grace);
            }
        }
    }
}

impl Node {
    /// Checks the settings and the ports of a node, without starting it.
    fn prepare(plan: &Plan, id: u16) -> Result<Self> {
        let public = find_public_address(plan.usual_public_address(id))?;
        let settings = plan.settings(id, public)?;
        check_free(plan.http(id))?;
        check_free(plan.peer(id))?;
        Ok(Self {
            id,
            public,
            settings,
            state: State::Down,
            may_have_served: false,
            failed_starts: 0,
        })
    }

    /// Starts the node, and returns the id of its process.
    fn start(&mut self, plan: &Plan) -> Result<u32> {
        let process = Process::start(&plan.sources(self.id, self.public))?;
        let pid = process.pid();
        self.state = State::Running(process);
        Ok(pid)
    }

    /// Reports the end of the node's process, and decides whether it is restarted.
    fn on_exit(&mut self, status: ExitStatus, restarts_nodes: bool) {
        let id = self.id;
        self.state = State::Down;
        if !restarts_nodes {
            say(format_args!("node {id} died ({status}); it stays down"));
        } else if self.failed_starts >= FAILED_STARTS_MAX {
            say(format_args!(
                "node {id} has failed to start {FAILED_STARTS_MAX} times ({status}); it stays down"
            ));
        } else {
            say(format_args!("node {id} died ({status}); it restarts in two seconds"));
            self.state = State::Waiting(Instant::now() + RESTART_AFTER);
        }
    }

    fn url(&self, plan: &Plan) -> String {
        let scheme = if self.settings.serves_https() { "https" } else { "http" };
        format!("{scheme}://{}", plan.http(self.id))
    }

    fn public_url(&self) -> String {
        let scheme = if self.settings.find(&PUBLIC_TLS_DIR).is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.public)
    }
}

/// Returns a free address for a node's public listener. Many programs have no routes, so a taken
/// port is no reason to fail, and the system then chooses another.
fn find_public_address(usual: SocketAddr) -> Result<SocketAddr> {
    let listener =
        TcpListener::bind(usual).or_else(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
    Ok(listener.local_addr()?)
}

/// Returns an error if a port is in use.
fn check_free(address: SocketAddr) -> Result {
    TcpListener::bind(address).map(drop).map_err(|error| {
        let message = format!(
            "cannot listen on {address}: {error}; stop the process that uses this address, or \
             choose other ports with --base-port"
        );
        Error::new(Code::AddressInUse, message)
    })
}

/// Returns the error for a node that has ended during its start. The node has printed its own.
fn start_error(id: u16, status: ExitStatus) -> Error {
    if status.code() == Some(i32::from(USAGE)) {
        let message = format!("node {id} has rejected its configuration; see its error above");
        return Error::new(Code::Config, message);
    }
    let advice =
        if status.success() { "end `main` with `node.run().await`" } else { "see its error above" };
    Error::application(format!(
        "node {id} ended during its start ({status}), so all nodes were stopped; {advice}"
    ))
}
