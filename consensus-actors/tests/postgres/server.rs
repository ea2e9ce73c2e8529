//! A PostgreSQL server for tests. It is the one in `POSTGRES_URL`, or a server that the tests start
//! in a temporary directory and stop at their end. This file has no dependencies on others, so that
//! other tests can include it.

use std::{
    env, fs,
    io::{self, Write},
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::{Arc, Mutex, PoisonError, Weak},
    thread,
    time::{Duration, Instant},
};

use tempfile::TempDir;

/// How long a server may take to start or to stop.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// How many prepared transactions a server allows, unless a test sets another number.
const PREPARED_MAX: u32 = 300;

/// Users for the server if the tests run as root. PostgreSQL refuses to run as root.
const USERS: [&str; 2] = ["postgres", "nobody"];

/// Runs the server, and stops it when the input of this shell is closed. That also happens if the
/// tests are killed. The output of the server goes to a file.
const GUARDED: &str = r#"exec 3<&0; "$@" >log 2>&1 3<&- & server=$!
(cat <&3; kill -INT "$server" 2>/dev/null) & wait "$server""#;

/// A server. If the tests have started it, it stops when the last reference is dropped.
pub(crate) struct Server {
    config: String,
    own: Option<OwnServer>,
}

/// A server that the tests started.
struct OwnServer {
    programs: PathBuf,
    user: Option<&'static str>,
    directory: TempDir,
    prepared_max: u32,
    running: Mutex<Option<Child>>,
}

impl Server {
    /// Returns the server that the tests of this process share. If there is no PostgreSQL, prints
    /// that and returns `None`.
    pub(crate) fn shared() -> Option<Arc<Self>> {
        static SHARED: Mutex<Weak<Server>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(server) = shared.upgrade() {
            return Some(server);
        }
        let server = match env::var("POSTGRES_URL") {
            Ok(config) => Self { config, own: None },
            Err(_) => Self::start()?,
        };
        let server = Arc::new(server);
        *shared = Arc::downgrade(&server);
        Some(server)
    }

    /// Starts a server that only the caller uses, so that the caller can kill it. If there is no
    /// PostgreSQL, prints that and returns `None`.
    pub(crate) fn start() -> Option<Self> {
        Self::start_with(PREPARED_MAX)
    }

    /// Starts a server that allows this many prepared transactions. Otherwise like
    /// [`Server::start`].
    pub(crate) fn start_with(prepared_max: u32) -> Option<Self> {
        let Some(programs) = programs() else {
            skipped();
            return None;
        };
        let own = OwnServer::new(programs, prepared_max);
        let mut initdb = own.command("initdb");
        initdb.args(["-A", "trust", "-U", "postgres", "-E", "UTF8", "--locale=C", "--no-sync"]);
        assert_success("initdb", initdb.arg("-D").arg(own.data()).output());
        fs::write(own.data().join("postgresql.auto.conf"), "listen_addresses = ''\n")
            .expect("written");
        Some(own.into_running())
    }

    /// Returns the connection string.
    pub(crate) fn config(&self) -> &str {
        &self.config
    }

    /// Kills the server and starts it again.
    ///
    /// # Panics
    /// Panics if the tests did not start the server.
    pub(crate) fn kill_and_restart(&self) {
        let own = self.own();
        let server = own.pid().expect("it runs");
        assert_success("kill", Command::new("kill").args(["-KILL", &server]).output());
        own.end();
        own.run();
    }

    /// Writes files into the server's data directory, and restarts it. `postgresql.auto.conf` can
    /// be among them.
    #[allow(dead_code, reason = "not all tests that include this file configure the server")]
    pub(crate) fn restart_with(&self, files: &[(&str, &str)]) {
        let own = self.own();
        own.end();
        let owner = fs::metadata(own.data()).expect("it has data").uid();
        for (name, content) in files {
            let path = own.data().join(name);
            fs::write(&path, content).expect("it is written");
            fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).expect("it is private");
            chown(&path, Some(owner), None).expect("it belongs to the server");
        }
        own.run();
    }

    /// Stops the server in the ordinary way, and starts it again.
    ///
    /// # Panics
    /// Panics if the tests did not start the server.
    #[allow(dead_code, reason = "not all tests that include this file restart the server")]
    pub(crate) fn restart(&self) {
        let own = self.own();
        own.end();
        own.run();
    }
}

/// These panic if the tests did not start the server.
#[allow(dead_code, reason = "not all tests that include this file need them")]
impl Server {
    /// Starts a standby that follows this server.
    pub(crate) fn start_standby(&self) -> Self {
        let standby = OwnServer::new(self.own().programs.clone(), self.own().prepared_max);
        let mut copy = standby.command("pg_basebackup");
        copy.args(["--write-recovery-conf", "--checkpoint=fast", "--no-sync", "-d", &self.config]);
        assert_success("pg_basebackup", copy.arg("-D").arg(standby.data()).output());
        standby.into_running()
    }

    /// Returns the directory of the server's socket.
    pub(crate) fn directory(&self) -> String {
        self.own().directory.path().display().to_string()
    }

    pub(crate) fn program(&self, name: &str) -> PathBuf {
        self.own().programs.join(name)
    }

    /// Sends a signal to all processes of the server.
    pub(crate) fn signal(&self, name: &str) {
        self.own().signal(name);
    }

    pub(crate) fn stop(&self) {
        self.own().end();
    }

    fn own(&self) -> &OwnServer {
        self.own.as_ref().expect("a server of the tests")
    }
}

impl OwnServer {
    fn new(programs: PathBuf, prepared_max: u32) -> Self {
        let directory = tempfile::Builder::new().prefix("pg").tempdir().expect("a directory");
        let user = user(directory.path());
        Self { programs, user, directory, prepared_max, running: Mutex::new(None) }
    }

    fn into_running(self) -> Server {
        self.run();
        let socket = self.directory.path().display();
        Server { config: format!("host={socket} user=postgres dbname=postgres"), own: Some(self) }
    }

    fn signal(&self, name: &str) {
        let Some(server) = self.pid() else { return };
        let script = format!("kill -{name} {server} $(pgrep -P {server})");
        Command::new("sh").args(["-c", &script]).output().expect("a shell");
    }

    fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Returns a command that runs a PostgreSQL program as the right user.
    fn command(&self, program: &str) -> Command {
        let program = self.programs.join(program);
        let mut command = match self.user {
            Some(user) => {
                let mut command = Command::new("setpriv");
                command.args(["--reuid", user, "--regid", &group(user), "--clear-groups"]);
                command.arg(program);
                command
            }
            None => Command::new(program),
        };
        command.current_dir(self.directory.path());
        command
    }

    /// Starts the server, and waits until it accepts connections.
    fn run(&self) {
        let begun = Instant::now();
        let former = self.pid();
        loop {
            // After a kill, remains of the earlier server may prevent the start for a while.
            let child = self.spawn();
            *self.running.lock().unwrap_or_else(PoisonError::into_inner) = Some(child);
            if self.is_ready(begun, former.as_deref()) {
                return;
            }
            self.end();
            let log = fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
            assert!(begun.elapsed() < TIME_LIMIT, "PostgreSQL does not start: {log}");
        }
    }

    fn spawn(&self) -> Child {
        let server = self.command("postgres");
        let mut guarded = Command::new("sh");
        guarded.args(["-c", GUARDED, "sh"]).arg(server.get_program()).args(server.get_args());
        guarded.arg("-D").arg(self.data()).arg("-k").arg(self.directory.path());
        guarded.args(["-c", "fsync=off", "-c", "max_connections=300"]);
        guarded.args(["-c", &format!("max_prepared_transactions={}", self.prepared_max)]);
        guarded.current_dir(self.directory.path()).stdin(Stdio::piped());
        // The shell prints a message if its server was killed.
        guarded.stderr(Stdio::null());
        guarded.spawn().expect("a shell")
    }

    /// Waits until the server reports that it is ready. Returns `false` if it has ended or takes
    /// too long. Until the new server writes its status file, the file is still the one of the
    /// earlier server, with the process id `former`.
    fn is_ready(&self, begun: Instant, former: Option<&str>) -> bool {
        while begun.elapsed() < TIME_LIMIT {
            let told = self.status_file();
            let ready = told.lines().nth(7).is_some_and(|line| line.trim() == "ready");
            if ready && told.lines().next() != former {
                return true;
            }
            let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
            let ended = running.as_mut().is_none_or(|child| !matches!(child.try_wait(), Ok(None)));
            if ended {
                return false;
            }
            drop(running);
            thread::sleep(Duration::from_millis(10));
        }
        false
    }

    /// Returns the status file of the server.
    fn status_file(&self) -> String {
        fs::read_to_string(self.data().join("postmaster.pid")).unwrap_or_default()
    }

    fn pid(&self) -> Option<String> {
        self.status_file().lines().next().map(str::to_owned)
    }

    /// Stops the server if it runs, and waits for its end.
    fn end(&self) {
        let child = self.running.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(mut child) = child else { return };
        // `wait` closes the input of the shell, which stops the server.
        let _ = child.wait();
    }
}

impl Drop for OwnServer {
    fn drop(&mut self) {
        // A test may have frozen some of its processes.
        self.signal("CONT");
        self.end();
    }
}

/// Prints that a test was skipped, in a way that the test harness does not capture.
pub(crate) fn skipped() {
    let _ = writeln!(io::stderr(), "skipped: no PostgreSQL");
}

/// Returns the directory with the latest programs of PostgreSQL.
fn programs() -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut versions: Vec<PathBuf> = versions.map(|version| version.path()).collect();
    versions.sort_by_key(|path| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.and_then(|name| name.parse::<u32>().ok())
    });
    let versions = versions.into_iter().rev().map(|version| version.join("bin"));
    let mut places = env::split_paths(&path).chain(versions).chain(["/usr/local/bin".into()]);
    let needed = ["initdb", "postgres", "pg_basebackup", "psql"];
    places.find(|place| needed.iter().all(|name| place.join(name).is_file()))
}

/// Returns the user for the server if it must not run as the present one, and makes this user the
/// owner of the directory.
fn user(directory: &Path) -> Option<&'static str> {
    if id(&["-u"]) != "0" {
        return None;
    }
    let user = USERS.into_iter().find(|user| !id(&["-u", user]).is_empty());
    let user = user.expect("PostgreSQL does not run as root; add a user called postgres");
    assert_success("chown", Command::new("chown").arg(user).arg(directory).output());
    Some(user)
}

fn group(user: &str) -> String {
    id(&["-g", user])
}

fn id(arguments: &[&str]) -> String {
    let told = Command::new("id").args(arguments).output();
    told.map(|told| String::from_utf8_lossy(&told.stdout).trim().to_owned()).unwrap_or_default()
}

fn assert_success(what: &str, output: io::Result<Output>) {
    let output = output.unwrap_or_else(|error| panic!("{what}: {error}"));
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{what}: {told}");
}
