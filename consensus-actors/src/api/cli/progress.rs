//! Shows how far a long subcommand has come.

use std::{
    fmt::Arguments,
    time::{Duration, Instant},
};

use super::warn;

const INTERVAL: Duration = Duration::from_secs(2);

/// Prints lines to standard error, but not too often.
pub(super) struct Ticker {
    shown_at: Instant,
}

impl Ticker {
    pub(super) fn new() -> Self {
        Self { shown_at: Instant::now() }
    }

    pub(super) fn show(&mut self, line: Arguments<'_>) {
        if self.shown_at.elapsed() >= INTERVAL {
            self.shown_at = Instant::now();
            warn(line);
        }
    }
}
