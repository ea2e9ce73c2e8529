//! Processes under test: building and starting programs, sending signals, and waiting. All
//! processes are ended after the test.

use std::{
    env,
    ffi::OsStr,
    fs::{self, File, OpenOptions},
    net::{SocketAddr, TcpListener},
    ops::Range,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

/// The polling interval for conditions.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The maximum time for a command that ends by itself.
const COMMAND_TIME_LIMIT: Duration = Duration::from_secs(20);

/// Calls `probe` until it returns a value. Panics if it returns none within `timeout`.
pub(crate) fn eventually<T>(
    what: &str,
    timeout: Duration,
    mut probe: impl FnMut() -> Option<T>,
) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {timeout:?}: {what}");
        thread::sleep(POLL_INTERVAL);
    }
}

/// Panics if `holds` returns `false` at any time during `duration`.
pub(crate) fn throughout(what: &str, duration: Duration, mut holds: impl FnMut() -> bool) {
    let end = Instant::now() + duration;
    while Instant::now() < end {
        assert!(holds(), "not throughout {duration:?}: {what}");
        thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the program of `examples/counter.rs`. It is up to date, and built with this test's
/// profile.
pub(crate) fn counter() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| example("counter"))
}

/// Returns the program of `examples/orders`. It is up to date, and built with this test's profile.
pub(crate) fn orders() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| example("orders"))
}

fn example(name: &str) -> PathBuf {
    let binary = Path::new(env!("CARGO_BIN_EXE_counter"));
    let profile = binary.parent().expect("a binary lies in target/<profile>");
    let program = profile.join("examples").join(name);
    // The program's time does not show the features that it was built with, so cargo has to check
    // them. The caller of the tests can set the variable after building the examples with the same
    // features.
    let is_built = env::var_os("EXAMPLES_ARE_BUILT").is_some();
    if !is_built && (cfg!(feature = "postgres") || !is_fresh(&program)) {
        build(profile, name);
    }
    program
}

/// Returns whether a program is newer than all sources. In that case `cargo test` has built it
/// together with all packages. Building only this example could rebuild all dependencies with other
/// features.
fn is_fresh(program: &Path) -> bool {
    let time = |path: &Path| fs::metadata(path).and_then(|metadata| metadata.modified()).ok();
    let Some(built) = time(program) else { return false };
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut waiting = vec![manifest.parent().expect("a member of a workspace").to_owned()];
    while let Some(directory) = waiting.pop() {
        for entry in fs::read_dir(directory).expect("sources can be read") {
            let path = entry.expect("sources can be read").path();
            let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
            let is_source = [".rs", ".toml", ".lock"].iter().any(|end| name.ends_with(end));
            if path.is_dir() {
                if !name.starts_with('.') && !["target", "tests"].contains(&name) {
                    waiting.push(path);
                }
            } else if is_source && time(&path).is_none_or(|changed| changed >= built) {
                return false;
            }
        }
    }
    true
}

/// Builds an example in the directory of this profile.
fn build(profile: &Path, example: &str) {
    let target = profile.parent().expect("a profile lies in the target directory");
    let name = match profile.file_name().and_then(OsStr::to_str) {
        Some("debug") => "test",
        Some(name) => name,
        None => panic!("{} names no profile", profile.display()),
    };
    let built = Command::new(env!("CARGO"))
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["build", "--quiet", "--package", "examples", "--example", example])
        .args(["--features", "consensus-actors/mutants"])
        .args(["--profile", name, "--target-dir"])
        .arg(target)
        .args(cfg!(feature = "postgres").then_some("--features=postgres"))
        .status();
    assert!(built.expect("cargo starts").success(), "the example {example} does not build");
}

/// Returns a command for the counter, without this process's environment variables for the
/// framework.
pub(crate) fn counter_command() -> Command {
    command_of(counter())
}

/// Returns a command for the bank, without this process's environment variables for the framework.
pub(crate) fn bank_command() -> Command {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    command_of(PROGRAM.get_or_init(|| example("bank")))
}

/// Returns a command for the ledger, without this process's environment variables for the framework.
#[cfg(feature = "postgres")]
pub(crate) fn ledger_command() -> Command {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    command_of(PROGRAM.get_or_init(|| example("ledger")))
}

/// Returns a command for the carts, without this process's environment variables for the framework.
pub(crate) fn cart_command() -> Command {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    command_of(PROGRAM.get_or_init(|| example("cart")))
}

/// Returns a command for the forum, without this process's environment variables for the framework.
pub(crate) fn forum_command() -> Command {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    command_of(PROGRAM.get_or_init(|| example("forum")))
}

/// Returns a command for a program, without this process's environment variables for the framework.
pub(crate) fn command_of(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        if name == "POSTGRES_URL" || name.to_string_lossy().starts_with("CONSENSUS_") {
            command.env_remove(name);
        }
    }
    command
}

/// Returns the same command with a limit on open files. The process's standard input is a pipe from
/// this process.
pub(crate) fn with_open_files(command: &Command, files: u32) -> Command {
    let mut limited = Command::new("sh");
    let script = format!("ulimit -n {files} && exec \"$0\" \"$@\"");
    limited.arg("-c").arg(script).arg(command.get_program()).args(command.get_args());
    limited.stdin(Stdio::piped());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => limited.env(name, value),
            None => limited.env_remove(name),
        };
    }
    limited
}

/// A signal for a process.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Signal {
    Stop,
    Continue,
    Interrupt,
    Terminate,
}

/// Sends a signal to a process, which must exist.
pub(crate) fn signal(pid: u32, signal: Signal) {
    let name = match signal {
        Signal::Stop => "STOP",
        Signal::Continue => "CONT",
        Signal::Interrupt => "INT",
        Signal::Terminate => "TERM",
    };
    shell_kill(name, pid);
}

/// Kills a process that is not a child of this one.
pub(crate) fn kill(pid: u32) {
    shell_kill("KILL", pid);
}

/// Sends a signal with a shell. The standard library can only kill child processes.
fn shell_kill(name: &str, pid: u32) {
    let sent = Command::new("sh").arg("-c").arg(format!("kill -s {name} {pid}")).status();
    assert!(sent.expect("a shell starts").success(), "{name} cannot be sent to {pid}");
}

/// A running process. It is killed when this is dropped. If the test fails, the end of its log is
/// printed.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    name: String,
    out: PathBuf,
    log: PathBuf,
}

impl Process {
    /// Starts `command`. Its output is appended to files in `logs`.
    pub(crate) fn start(command: &mut Command, logs: &Path, name: &str) -> Self {
        Self::start_with(command, logs, name, Stdio::from)
    }

    /// Starts `command` with a closed standard error.
    pub(crate) fn start_with_closed_stderr(command: &mut Command, logs: &Path, name: &str) -> Self {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        Self::start_with(command, logs, name, |_| writer.into())
    }

    fn start_with(
        command: &mut Command,
        logs: &Path,
        name: &str,
        standard_error: impl FnOnce(File) -> Stdio,
    ) -> Self {
        fs::create_dir_all(logs).expect("a directory for logs");
        let out = logs.join(format!("{name}.out"));
        let log = logs.join(format!("{name}.log"));
        let open = |path: &Path| -> File {
            let file = OpenOptions::new().create(true).append(true).open(path);
            file.expect("a file for the output")
        };
        let child = command.stdout(open(&out)).stderr(standard_error(open(&log))).spawn();
        let child = child.unwrap_or_else(|error| panic!("{command:?} does not start: {error}"));
        Self { child, name: name.to_owned(), out, log }
    }

    /// Returns the process's id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the content of the standard output.
    pub(crate) fn out(&self) -> String {
        fs::read_to_string(&self.out).expect("the output is UTF-8")
    }

    /// Returns the content of the standard error.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).expect("the output is UTF-8")
    }

    /// Returns the exit status, if the process has ended.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child can be awaited")
    }

    /// Waits until the process has ended by itself.
    pub(crate) fn wait(&mut self, timeout: Duration) -> ExitStatus {
        let name = self.name.clone();
        eventually(&format!("{name} ends"), timeout, || self.ended())
    }

    /// Kills the process with SIGKILL and waits until it has ended.
    pub(crate) fn kill(&mut self) {
        self.child.kill().expect("a child can be killed");
        self.child.wait().expect("a child can be awaited");
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
        if thread::panicking() {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let last = lines.get(lines.len().saturating_sub(60)..).unwrap_or_default();
            eprintln!("-- last log lines of {} --\n{}", self.name, last.join("\n"));
        }
    }
}

/// The result of a command that ended by itself.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    /// The exit code; `None` if the process was ended by a signal.
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// Runs a command to its end.
pub(crate) fn run(command: &mut Command) -> CommandOutput {
    let logs = tempfile::tempdir().expect("a temporary directory");
    let mut process = Process::start(command.stdin(Stdio::piped()), logs.path(), "command");
    let code = process.wait(COMMAND_TIME_LIMIT).code();
    CommandOutput { code, out: process.out(), err: process.log() }
}

/// Returns a free loopback address.
pub(crate) fn free_address() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    eventually("a port is free", Duration::from_secs(5), || {
        let address = loopback(next_port(10_000..22_000, 1, &NEXT));
        is_free(address).then_some(address)
    })
}

/// Returns a base port with enough free ports above it, for a `dev` cluster with up to nine nodes
/// or for the shop. The shop has up to sixteen processes with three ports each.
pub(crate) fn free_base() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    eventually("a row of ports is free", Duration::from_secs(5), || {
        let base = next_port(22_000..32_000, 200, &NEXT);
        let free = |port| is_free(loopback(port));
        (1..=16).all(|id| [0, 50, 100].iter().all(|row| free(base + row + id))).then_some(base)
    })
}

/// Returns whether an address is free.
pub(crate) fn is_free(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_ok()
}

/// Copies a directory with its content. A running node renames and deletes files, and a copy that
/// lacks one is damaged. So the copy is repeated until no file has vanished during it.
pub(crate) fn copy(from: &Path, to: &Path) {
    assert!(from.is_dir(), "{} is no directory", from.display());
    eventually("a directory is copied", Duration::from_secs(30), || match copy_once(from, to) {
        Ok(()) => Some(()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            fs::remove_dir_all(to).expect("a partial copy can be removed");
            None
        }
        Err(error) => panic!("{} cannot be copied: {error}", from.display()),
    });
}

fn copy_once(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let path = entry.path();
        let copied = to.join(entry.file_name());
        if path.is_dir() {
            copy_once(&path, &copied)?;
        } else {
            fs::copy(&path, &copied)?;
        }
    }
    Ok(())
}

/// Returns the address of a loopback port.
pub(crate) fn loopback(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

/// Returns the next port in `ports`, in steps of `step`. The ports are below the range for outgoing
/// connections. Otherwise such a connection could take the port of a node that is down. Test
/// processes that run at the same time start at different ports.
fn next_port(ports: Range<u32>, step: u32, next: &AtomicU32) -> u16 {
    // nextest runs each test in a process of its own. Its slots get separate parts of the range.
    const SLOTS: u32 = 8;
    let slot = env::var("NEXTEST_TEST_GLOBAL_SLOT").ok().and_then(|slot| slot.parse::<u32>().ok());
    let length = (ports.end - ports.start) / if slot.is_some() { SLOTS } else { 1 };
    let start = ports.start + slot.unwrap_or(0) % SLOTS * length;
    let steps = length / step;
    let first = std::process::id().wrapping_mul(7_919) % steps;
    let offset = (first + next.fetch_add(1, Ordering::Relaxed)) % steps;
    u16::try_from(start + offset * step).expect("these are ports")
}
