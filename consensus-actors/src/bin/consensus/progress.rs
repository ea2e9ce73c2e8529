//! The progress of a long command, on standard error.

use std::{
    fmt::Display,
    io::{self, IsTerminal, Write},
    time::{Duration, Instant},
};

/// The interval of updates on a terminal. More frequent updates would not be visible.
const REWRITE_EVERY: Duration = Duration::from_millis(100);

/// The interval of updates where each one adds a line, such as in the log of a build.
const ADD_EVERY: Duration = Duration::from_secs(5);

/// A progress line that is updated.
pub(super) struct Progress {
    began: Instant,
    shown: Instant,
    rewrites: bool,
}

impl Progress {
    pub(super) fn begin() -> Self {
        let now = Instant::now();
        Self { began: now, shown: now, rewrites: io::stderr().is_terminal() }
    }

    /// Returns the time since the start.
    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Shows `line`, unless the last update was too recent.
    pub(super) fn show(&mut self, line: impl FnOnce() -> String) {
        let every = if self.rewrites { REWRITE_EVERY } else { ADD_EVERY };
        if self.shown.elapsed() < every {
            return;
        }
        self.shown = Instant::now();
        let line = line();
        if self.rewrites {
            write!(io::stderr(), "\r\x1b[2K{line}").ok();
        } else {
            writeln!(io::stderr(), "{line}").ok();
        }
    }

    /// Prints a permanent line to standard error.
    pub(super) fn print(&self, text: impl Display) {
        self.clear();
        writeln!(io::stderr(), "{text}").ok();
    }

    /// Removes the progress line.
    pub(super) fn clear(&self) {
        if self.rewrites {
            write!(io::stderr(), "\r\x1b[2K").ok();
        }
    }
}
