//! The process of one node of `dev`.

use std::{
    io::Read,
    net::Shutdown,
    os::{
        fd::OwnedFd,
        unix::{net::UnixStream, process::ExitStatusExt},
    },
    path::PathBuf,
    process::{Child, Command, ExitStatus},
    time::{Duration, Instant},
};

use rustix::process::Signal;

use crate::{base::error::Result, config::Sources};

/// The signals that a program brings upon itself, as by a panic that aborts or a stack overflow.
const FAULTS: [Signal; 6] =
    [Signal::ABORT, Signal::BUS, Signal::FPE, Signal::ILL, Signal::SEGV, Signal::TRAP];

/// A child process that runs `serve`.
pub(super) struct Process {
    child: Child,
    /// The other end of the child's standard input: see [`crate::node::lifecycle::parent`].
    socket: UnixStream,
    started_at: Instant,
}

impl Process {
    pub(super) fn start(sources: &Sources) -> Result<Self> {
        let (socket, standard_input) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let child = Command::new(own_program()?)
            .args(["serve", "--end-with-stdin", "--dev-defaults"])
            .args(sources.arguments())
            .stdin(OwnedFd::from(standard_input))
            .spawn()?;
        Ok(Self { child, socket, started_at: Instant::now() })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(super) fn uptime(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Returns how the process has ended, or `None` while it runs.
    pub(super) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Returns whether the process, which has ended with `status`, did so by itself during its
    /// start, that is, before `main` has called `node.run()`.
    pub(super) fn has_failed_to_start(&mut self, status: ExitStatus) -> bool {
        let is_fault = |signal| FAULTS.iter().any(|fault| fault.as_raw() == signal);
        let was_killed = status.signal().is_some_and(|signal| !is_fault(signal));
        let has_allowed_restart = self.socket.read_exact(&mut [0]).is_ok();
        !was_killed && !has_allowed_restart
    }

    pub(super) fn request_shutdown(&self) {
        self.socket.shutdown(Shutdown::Write).ok();
    }

    /// Waits until the process has ended. Kills it once `grace` has passed since `requested`.
    pub(super) fn await_end(mut self, requested: Instant, grace: Duration) {
        while self.exit_status().is_none() && requested.elapsed() < grace {
            std::thread::sleep(Duration::from_millis(10));
        }
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// Returns the file of the running program. After a rebuild has replaced that file, Linux still
/// offers its old content, so a restarted node runs the same code as its peers.
fn own_program() -> Result<PathBuf> {
    let path = std::env::current_exe()?;
    let is_replaced = cfg!(target_os = "linux") && !path.exists();
    Ok(if is_replaced { PathBuf::from("/proc/self/exe") } else { path })
}
