//! Lets one thread notice that the program's asynchronous code blocks another.

use std::{future::poll_fn, pin::pin, sync::Mutex, time::Duration};

use super::sync::lock;

/// The pause between two looks of an [`Onlooker`].
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What a thread is doing, as other threads see it.
#[derive(Default)]
pub(crate) struct Pulse(Mutex<Turn>);

/// One poll of some work, or the time between two.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Turn {
    number: u64,
    /// The caller's number for the work; `None` between polls.
    work: Option<u64>,
    /// For how long the poll may block without counting as blocked.
    time_limit: Duration,
}

impl Pulse {
    /// Runs code, and shows each of its polls as a turn of `work`.
    pub(crate) async fn show<T>(&self, work: u64, code: impl Future<Output = T>) -> T {
        let mut code = pin!(code);
        poll_fn(|cx| {
            self.begin_turn(Some(work));
            let polled = code.as_mut().poll(cx);
            self.begin_turn(None);
            polled
        })
        .await
    }

    /// Runs a part of shown code whose polls may block for up to `time_limit`.
    pub(crate) async fn allow<T>(&self, time_limit: Duration, code: impl Future<Output = T>) -> T {
        let mut code = pin!(code);
        poll_fn(|cx| {
            lock(&self.0).time_limit = time_limit;
            let polled = code.as_mut().poll(cx);
            lock(&self.0).time_limit = Duration::ZERO;
            polled
        })
        .await
    }

    fn begin_turn(&self, work: Option<u64>) {
        let mut turn = lock(&self.0);
        *turn = Turn { number: turn.number + 1, work, time_limit: Duration::ZERO };
    }
}

/// Counts its own looks instead of reading a clock, so a pause of the whole process blames no work.
#[derive(Default)]
pub(crate) struct Onlooker {
    last_turn: Turn,
    blocked_for: Duration,
}

impl Onlooker {
    /// Returns the work that has blocked the thread for `blocking_max` beyond its time limit. Call
    /// it after each [`LOOK_EVERY`].
    pub(crate) fn look(&mut self, pulse: &Pulse, blocking_max: Duration) -> Option<u64> {
        let turn = *lock(&pulse.0);
        let has_moved = turn != self.last_turn;
        self.blocked_for = if has_moved { Duration::ZERO } else { self.blocked_for + LOOK_EVERY };
        self.last_turn = turn;
        turn.work.filter(|_| self.blocked_for >= turn.time_limit.saturating_add(blocking_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: only a single poll that outlasts both limits is blamed.
    // Method: the code looks at its own pulse, as another thread would during its poll.
    #[tokio::test]
    async fn onlooker_blames_a_long_poll() {
        let pulse = Pulse::default();
        let mut onlooker = Onlooker::default();
        let mut look = || onlooker.look(&pulse, LOOK_EVERY);
        let code = async {
            assert_eq!([look(), look(), look()], [None; 3]);
            tokio::task::yield_now().await;
            assert_eq!([look(), look(), look(), look()], [None, None, None, Some(7)]);
        };
        pulse.show(7, pulse.allow(2 * LOOK_EVERY, code)).await;
        assert_eq!([look(), look(), look()], [None; 3]);
    }
}
