//! The start times of heartbeat rounds. An answer to a round counts from the time when its
//! heartbeats were sent.

use std::{collections::VecDeque, time::Duration};

use crate::base::time::Time;

/// Covers differences between the clocks of a machine's cores.
const MARGIN: Duration = Duration::from_millis(1);

/// Returns how long a leader may rely on a voter that refuses other candidates for `promised` by
/// the voter's clock. That clock may run faster by `drift` percent.
pub(crate) fn lease_length(promised: Duration, drift: u8) -> Duration {
    (promised * (100 - u32::from(drift)) / 100).saturating_sub(MARGIN)
}

/// The rounds of a leader's term and their start times. Both ascend.
#[derive(Clone, Debug, Default)]
pub(crate) struct HeartbeatRounds {
    latest: u64,
    began: VecDeque<(u64, Time)>,
}

/// How many start times are stored. Reads may start rounds very often. A round then counts as
/// started together with an earlier one, which shortens a lease by at most this fraction of it.
const ROUNDS_MAX: u32 = 64;

impl HeartbeatRounds {
    /// Returns the latest round.
    pub(crate) fn latest(&self) -> u64 {
        self.latest
    }

    /// Notes that `round` starts now. Rounds that started more than `length` ago are forgotten.
    pub(crate) fn begin(&mut self, round: u64, now: Time, length: Duration) {
        assert!(round > self.latest, "a round begins once: answers name it however late they come");
        self.latest = round;
        while self.began.front().is_some_and(|(_, at)| *at + length <= now) {
            self.began.pop_front();
        }
        let is_near = |(_, at): &(u64, Time)| now < *at + length / ROUNDS_MAX;
        if !self.began.back().is_some_and(is_near) {
            self.began.push_back((round, now));
        }
    }

    /// Returns when `round` started, or an earlier time. Returns `None` if that was too long ago to
    /// matter. Round 0 never starts: answers contain it if they do not answer a heartbeat.
    pub(crate) fn began(&self, round: u64) -> Option<Time> {
        let later = self.began.partition_point(|(began, _)| *began <= round);
        self.began.get(later.checked_sub(1)?).map(|(_, at)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(milliseconds: u64) -> Time {
        Time::after_start(Duration::from_millis(milliseconds))
    }

    // Goal: a round never counts as started later than it was, however many rounds there are, and
    // few start times are stored.
    #[test]
    fn round_never_counts_as_started_later() {
        let mut rounds = HeartbeatRounds::default();
        let length = Duration::from_secs(1);
        let start = |round: u64| at(round * 3 + round % 7 / 3);
        for round in 1..5_000 {
            rounds.begin(round, start(round), length);
            assert!(rounds.began.len() <= ROUNDS_MAX as usize + 1);
            let began = rounds.began(round).expect("it has just begun");
            assert!(began <= start(round) && start(round).since(began) < length / ROUNDS_MAX);
        }
        assert_eq!(rounds.began(1), None, "it was too long ago");
        assert_eq!(HeartbeatRounds::default().began(7), None);
    }
}
