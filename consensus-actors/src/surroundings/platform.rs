//! What a node needs from its operating system, apart from files, sockets and clocks.

use std::{
    fmt::Display,
    fs::File,
    io::{self, BufRead, BufReader, Write},
    path::Path,
    sync::{Arc, Mutex},
    thread::Builder,
    time::Duration,
};

use consensus_core::internal::Build;
use ring::digest;
use tokio::time::Instant;

use super::{
    Memory, Thread, Workers, memory::with_state_stack, runners, thread::SystemThread, workers,
};
use crate::base::{
    runtime::{self, LocalFuture},
    sync::lock,
};

/// Work for another thread.
pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// The exit code after a failed write, `EX_IOERR` of `sysexits.h`.
const IO_ERROR: i32 = 74;

/// The exit code after a call that has not returned, `EX_SOFTWARE`.
const SOFTWARE_ERROR: i32 = 70;

/// Threads, memory, random numbers, and the end of the process.
pub(crate) trait Platform: Send + Sync {
    /// Starts a thread for actors and tasks.
    fn start_thread(&self, name: &str) -> io::Result<Thread>;

    /// Starts such a thread with a stack as large as a runner's.
    fn start_thread_for_state(&self, name: &str) -> io::Result<Thread> {
        self.start_thread(name)
    }

    /// Runs a job that blocks, on a new thread whose stack suffices to encode any state.
    fn run_blocking(&self, job: Job);

    /// Runs such a job, and waits for its end. Returns an error if it panics.
    fn run_blocking_and_wait(&self, job: &mut (dyn FnMut() + Send)) -> io::Result<()>;

    /// Returns a new pool of threads for such jobs.
    fn new_pool(&self) -> Workers;

    /// Returns what runs the turns of one replica. Most are short, but any may block.
    fn new_runner(&self) -> io::Result<Workers>;

    /// Lets waiting turns pass one that blocks. The watchdog calls this at each look.
    fn review_runners(&self) {}

    /// Returns how often the watchdog looks at these turns. It must see a query several times in
    /// the 30 ms that a recursion takes to overflow a runner's stack.
    fn watch_period(&self) -> Duration {
        Duration::from_millis(4)
    }

    /// Draws a random number that no other process draws.
    fn random(&self) -> io::Result<u64>;

    /// Draws a random number of 128 bits, for ids that must be unique among all clusters.
    fn random_id(&self) -> io::Result<u128> {
        Ok(u128::from(self.random()?) << 64 | u128::from(self.random()?))
    }

    /// Returns how much memory the process uses, and how much more it may use.
    fn memory(&self) -> Memory;

    /// Returns only the bytes that it uses, which is quicker.
    fn used_memory(&self) -> u64 {
        self.memory().used_and_free().map_or(0, |(used, _)| used)
    }

    /// Returns the SHA-256 of the running program's file, as `sha256sum` prints it. It may block.
    fn program_hash(&self) -> io::Result<String>;

    /// Returns the same hash, as the group's log has it.
    fn build(&self) -> io::Result<Build> {
        self.program_hash()?.parse().map_err(io::Error::other)
    }

    /// Returns how long this thread has computed since `began`. A simulation makes that up.
    fn measured_since(&self, began: Instant) -> Duration {
        began.elapsed()
    }

    /// Ends the process, because after a failed write or sync the content of the disk is unknown.
    fn end_process(&self, file: &str, error: &dyn std::error::Error);

    /// Ends the process, because nothing else stops a call of the user's code.
    fn end_process_for_call(&self, reason: &str);
}

impl dyn Platform {
    /// Starts a job that blocks. The future returns its result.
    pub(crate) fn unblock<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        &self,
        job: F,
    ) -> impl Future<Output = T> + use<T, F> {
        let (sender, result) = tokio::sync::oneshot::channel();
        self.run_blocking(Box::new(|| {
            let _ = sender.send(job());
        }));
        async { result.await.expect("a panic of a worker ends the process") }
    }

    /// Runs a task with a user's code on a thread of its own, so that it cannot delay the node.
    pub(crate) fn run_on_own_thread(
        &self,
        name: &str,
        task: Box<dyn FnOnce() -> LocalFuture<()> + Send>,
    ) -> io::Result<()> {
        let thread = self.start_thread(name)?;
        let executor = Arc::clone(&thread.0);
        executor.run(Box::new(move || {
            let task = runtime::spawn_users(async { task().await });
            runtime::spawn(async move {
                task.await.ok();
                thread.stop();
            });
        }));
        Ok(())
    }
}

/// The operating system of this machine.
pub(crate) struct SystemPlatform;

impl Platform for SystemPlatform {
    fn start_thread(&self, name: &str) -> io::Result<Thread> {
        SystemThread::start(Builder::new().name(name.to_owned()))
    }

    fn start_thread_for_state(&self, name: &str) -> io::Result<Thread> {
        with_state_stack(|stack_bytes| {
            SystemThread::start(Builder::new().name(name.to_owned()).stack_size(stack_bytes))
        })
    }

    fn run_blocking(&self, job: Job) {
        workers::run_on_new_thread(job);
    }

    fn run_blocking_and_wait(&self, job: &mut (dyn FnMut() + Send)) -> io::Result<()> {
        workers::run_on_scoped_thread(job)
    }

    fn new_pool(&self) -> Workers {
        workers::pool()
    }

    fn new_runner(&self) -> io::Result<Workers> {
        runners::shared()
    }

    fn review_runners(&self) {
        runners::review();
    }

    fn random(&self) -> io::Result<u64> {
        getrandom::u64().map_err(io::Error::other)
    }

    // Each transaction draws an id, so this makes one system call instead of two.
    fn random_id(&self) -> io::Result<u128> {
        let mut bytes = [0; size_of::<u128>()];
        getrandom::fill(&mut bytes).map_err(io::Error::other)?;
        Ok(u128::from_le_bytes(bytes))
    }

    fn memory(&self) -> Memory {
        Memory::read()
    }

    fn used_memory(&self) -> u64 {
        Memory::read_used()
    }

    fn program_hash(&self) -> io::Result<String> {
        static KNOWN: Mutex<Option<String>> = Mutex::new(None);
        let mut known = lock(&KNOWN);
        if let Some(hash) = &*known {
            return Ok(hash.clone());
        }
        // This link still leads to the running program after a deployment has replaced its file.
        let hash = hash_file(Path::new("/proc/self/exe"))
            .or_else(|_| hash_file(&std::env::current_exe()?))
            .map_err(|error| {
                io::Error::other(format!("the program cannot read its own file: {error}"))
            })?;
        Ok(known.insert(hash).clone())
    }

    fn end_process(&self, file: &str, error: &dyn std::error::Error) {
        let message = format!(
            "a write to {file} failed, so this process ends; check the disk, then start the node \
             again: no answered command is lost"
        );
        exit(IO_ERROR, &message, error)
    }

    fn end_process_for_call(&self, reason: &str) {
        let message = "a call does not end, so this process does; start the node again";
        exit(SOFTWARE_ERROR, message, &reason)
    }
}

fn exit(code: i32, message: &str, error: &dyn Display) -> ! {
    if tracing::event_enabled!(tracing::Level::ERROR) {
        tracing::error!(%error, "{message}");
    } else {
        // A program without a log must not end without a reason.
        io::stderr().write_all(format!("{message} ({error})\n").as_bytes()).ok();
    }
    std::process::exit(code)
}

/// Returns the SHA-256 of a file on this machine.
pub(crate) fn hash_file(path: &Path) -> io::Result<String> {
    let mut file = BufReader::with_capacity(64 << 10, File::open(path)?);
    // Each start hashes the program, and this library is fast in a debug build too.
    let mut hash = digest::Context::new(&digest::SHA256);
    while let bytes @ [_, ..] = file.fill_buf()? {
        hash.update(bytes);
        let length = bytes.len();
        file.consume(length);
    }
    Ok(hex::encode(hash.finish()))
}
