//! The logs of ended sagas, for operators.
//!
//! The logs are part of the state and of every snapshot, so only a few are kept. Sagas that
//! completed and sagas that did not are kept separately, so that the completed ones do not displace
//! the others, which operators are more likely to need.

use std::collections::{BTreeMap, VecDeque};

use consensus_core::saga::{Entry, SagaId};
use serde::{Deserialize, Serialize};

use super::commands::{Ending, approx_size};

/// The maximum number of logs of completed sagas, and also of other sagas.
const LOGS_MAX: usize = 1_024;
/// The maximum size in bytes of the logs of completed sagas, and also of other sagas.
const LOG_BYTES_MAX: usize = 4 << 20;

/// The logs of ended sagas.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct EndedLogs {
    completed: Logs,
    undone: Logs,
}

/// A bounded set of logs. The oldest are removed to make room for new ones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Logs {
    logs: BTreeMap<SagaId, Vec<Entry>>,
    /// The oldest first.
    order: VecDeque<SagaId>,
    bytes: usize,
}

impl EndedLogs {
    /// Keeps the log of a saga that has ended.
    pub(super) fn keep(&mut self, saga: SagaId, log: Vec<Entry>, ending: &Ending) {
        match ending {
            Ending::Completed(_) => self.completed.keep(saga, log),
            Ending::Compensated { .. } | Ending::Abandoned => self.undone.keep(saga, log),
        }
    }

    /// Returns the log of a saga; empty if it is not kept.
    pub(super) fn log(&self, saga: SagaId) -> &[Entry] {
        let found = self.completed.logs.get(&saga).or_else(|| self.undone.logs.get(&saga));
        found.map(Vec::as_slice).unwrap_or_default()
    }

    /// Removes the log of a saga whose result is removed.
    pub(super) fn forget(&mut self, saga: SagaId) {
        self.completed.forget(saga);
        self.undone.forget(saga);
    }
}

impl Logs {
    fn keep(&mut self, saga: SagaId, log: Vec<Entry>) {
        let bytes = bytes(&log);
        // A saga that never began has no log. A log that fills the limit alone would displace all
        // others.
        if log.is_empty() || bytes > LOG_BYTES_MAX {
            return;
        }
        self.bytes += bytes;
        self.logs.insert(saga, log);
        self.order.push_back(saga);
        while self.order.len() > LOGS_MAX || self.bytes > LOG_BYTES_MAX {
            let Some(oldest) = self.order.pop_front() else { break };
            self.drop_log(oldest);
        }
    }

    fn forget(&mut self, saga: SagaId) {
        if self.logs.contains_key(&saga) {
            self.order.retain(|kept| *kept != saga);
            self.drop_log(saga);
        }
    }

    fn drop_log(&mut self, saga: SagaId) {
        let bytes = self.logs.remove(&saga).map_or(0, |log| bytes(&log));
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

fn bytes(log: &[Entry]) -> usize {
    log.iter().map(approx_size).sum()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use consensus_core::saga::{Epoch, Record, Seq, StepId};

    use super::*;

    fn log(bytes: usize) -> Vec<Entry> {
        let output = Bytes::from(vec![0; bytes]);
        let record = Record::Done { step: StepId(0), output, attempts: 1 };
        vec![Entry { seq: Seq(1), epoch: Epoch(1), spent: Duration::ZERO, record }]
    }

    fn completed() -> Ending {
        Ending::Completed(Bytes::new())
    }

    // Goal: only the last logs are kept, limited by their number and by their size. Logs of
    // completed sagas do not displace the others.
    #[test]
    fn only_the_last_logs_are_kept() {
        let mut past = EndedLogs::default();
        let undone = SagaId(u128::MAX);
        past.keep(undone, log(10), &Ending::Abandoned);
        let count = LOGS_MAX as u128;
        for number in 0..=count {
            past.keep(SagaId(number), log(10), &completed());
        }
        let kept = |past: &EndedLogs, saga: SagaId| !past.log(saga).is_empty();
        assert_eq!(past.completed.logs.len(), LOGS_MAX);
        assert!(!kept(&past, SagaId(0)) && kept(&past, SagaId(1)) && kept(&past, SagaId(count)));
        assert!(kept(&past, undone));

        let large = SagaId(count + 1);
        past.keep(large, log(LOG_BYTES_MAX - 1_000), &completed());
        assert!(kept(&past, large) && kept(&past, SagaId(count)) && !kept(&past, SagaId(1)));
        assert!(past.completed.bytes <= LOG_BYTES_MAX);
        past.keep(SagaId(count + 2), log(LOG_BYTES_MAX), &completed());
        assert!(kept(&past, large) && !kept(&past, SagaId(count + 2)), "it leaves no room");
    }

    // Goal: a removed log takes no more room.
    #[test]
    fn forgotten_log_frees_its_space() {
        let mut past = EndedLogs::default();
        for (saga, ending) in [(SagaId(1), completed()), (SagaId(2), Ending::Abandoned)] {
            past.keep(saga, log(10), &ending);
            past.forget(saga);
            assert_eq!(past.log(saga), []);
        }
        for logs in [&past.completed, &past.undone] {
            assert_eq!((logs.logs.len(), logs.order.len(), logs.bytes), (0, 0, 0));
        }
    }
}
