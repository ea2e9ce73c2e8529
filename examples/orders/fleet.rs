//! The processes of all services, as child processes.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io::{Error, ErrorKind, Result},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant},
};

use consensus_actors::generate_keys;

use super::{
    ShopSettings,
    client::{agent, get},
    layout::{Layout, Member, Service, uses_pbft},
    shipping::Database,
};

/// The maximum time for child processes to end by themselves. It is longer than the limit that they
/// set themselves.
const GRACE: Duration = Duration::from_secs(6);

/// The polling interval for expected events.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The running processes. Dropping this ends all of them.
pub(crate) struct Fleet {
    program: PathBuf,
    layout: Layout,
    settings: ShopSettings,
    /// The database for shipping's parcels. `None` if shipping keeps them in its replicated actor.
    database: Option<Database>,
    data: PathBuf,
    children: BTreeMap<Member, Child>,
}

impl Fleet {
    /// Starts all services.
    ///
    /// # Errors
    /// When ports are taken, or a process cannot be started.
    pub(crate) fn start(
        layout: Layout,
        settings: ShopSettings,
        database: Option<Database>,
        data: &Path,
    ) -> Result<Self> {
        if let Some(address) = layout.taken() {
            let message = format!(
                "{address} is in use; stop the other process, or choose other ports with \
                 --base-port"
            );
            return Err(Error::new(ErrorKind::AddrInUse, message));
        }
        fs::create_dir_all(data)?;
        let program = std::env::current_exe()?;
        let data = data.to_owned();
        let children = BTreeMap::new();
        let mut fleet = Self { program, layout, settings, database, data, children };
        for member in Member::all() {
            fleet.start_one(member)?;
        }
        Ok(fleet)
    }

    /// Starts a node of a service by running this program again with `serve`, on its existing data
    /// if it ran before. The child process is kept, so that it can be watched and killed.
    pub(crate) fn start_one(&mut self, member: Member) -> Result<()> {
        let name = format!("{}-{}", member.service.name(), member.node);
        let log = self.data.join(format!("{name}.log"));
        let log = OpenOptions::new().create(true).append(true).open(log)?;
        let ShopSettings { decline, seed, shelf } = &self.settings;
        let mut command = Command::new(&self.program);
        command
            .args(["serve", member.service.name(), "--node", &member.node.to_string()])
            .args(["--base-port", &self.layout.base_port().to_string()])
            .args(["--decline", &decline.to_string(), "--seed", &seed.to_string()])
            .args(["--shelf", &shelf.to_string(), "--end-with-stdin", "--data"])
            .arg(self.data.join(name))
            // The child process ends when this pipe is closed, so it must stay open.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log);
        if uses_pbft() {
            command.env("CONSENSUS_KEYS", self.keys(member.service)?);
        }
        // Only shipping uses the database, so no other process inherits its connection string.
        command.env_remove("POSTGRES_URL");
        if let (Service::Shipping, Some(database)) = (member.service, &self.database) {
            // Other users can see the arguments of a process, but not its environment.
            command.env("POSTGRES_URL", database.config()).args(["--schema", database.schema()]);
        }
        self.children.insert(member, command.spawn()?);
        Ok(())
    }

    /// Returns the directory with the keys of a service. The first call generates them.
    fn keys(&self, service: Service) -> Result<PathBuf> {
        let directory = self.data.join(format!("{}-keys", service.name()));
        if !directory.exists() {
            let nodes = service.members().map(|member| member.node.into());
            generate_keys(&directory, nodes, &[]).map_err(Error::other)?;
        }
        Ok(directory)
    }

    pub(crate) fn layout(&self) -> Layout {
        self.layout
    }

    /// Returns a process's id, if it was started.
    pub(crate) fn pid(&self, member: Member) -> Option<u32> {
        self.children.get(&member).map(Child::id)
    }

    /// Returns the processes that have ended by themselves since the last call, with their exit
    /// statuses. They leave the fleet, so that the caller restarts each of them only once.
    pub(crate) fn ended(&mut self) -> Vec<(Member, ExitStatus)> {
        let mut ended = Vec::new();
        for (member, child) in &mut self.children {
            if let Ok(Some(status)) = child.try_wait() {
                ended.push((*member, status));
            }
        }
        for (member, _) in &ended {
            self.children.remove(member);
        }
        ended
    }

    /// Kills a process with SIGKILL.
    pub(crate) fn kill(&mut self, member: Member) -> Result<()> {
        let Some(mut child) = self.children.remove(&member) else { return Ok(()) };
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Ends all processes: closes their standard input, and kills those that are still running
    /// after [`GRACE`]. A process takes the closed input as the request to shut its node down in
    /// order.
    pub(crate) fn end(&mut self) {
        for child in self.children.values_mut() {
            drop(child.stdin.take());
        }
        let deadline = Instant::now() + GRACE;
        for child in self.children.values_mut() {
            while matches!(child.try_wait(), Ok(None)) && Instant::now() < deadline {
                thread::sleep(CHECK_INTERVAL);
            }
            child.kill().ok();
            child.wait().ok();
        }
        self.children.clear();
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.end();
    }
}

/// Returns whether a process is ready, and answers on its port for customers.
pub(crate) fn answers(layout: Layout, member: Member) -> bool {
    let agent = agent(Duration::from_secs(2));
    let readiness_url = format!("http://{}/readyz", layout.admin(member));
    let customer_url = format!("http://{}/", layout.http(member));
    matches!(get(&agent, &readiness_url), Ok((200, _))) && get(&agent, &customer_url).is_ok()
}
