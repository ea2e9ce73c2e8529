//! The callers on this node that wait: for a saga to end or get stuck, or for the result of an
//! operator's command.

use std::collections::BTreeMap;

use consensus_core::{Index, saga::SagaId, sorted::SortedMap};
use tokio::sync::oneshot;

use super::store::{News, Standing};
use crate::base::error::{Code, Error, Result};

/// How many callers may wait.
const WAITING_MAX: usize = 16_384;

/// A caller that waits. It is answered from the state at this log index or later.
type Since<T> = (Index, oneshot::Sender<Result<T>>);

/// The callers that wait.
#[derive(Default)]
pub(super) struct SagaWaiters {
    sagas: BTreeMap<SagaId, Vec<Since<Standing>>>,
    commands: SortedMap<u64, Since<Option<String>>>,
}

impl SagaWaiters {
    /// Adds a caller that waits for a saga. The saga is in the log from index `since` on.
    pub(super) fn wait_for_saga(
        &mut self,
        saga: SagaId,
        since: Index,
        to: oneshot::Sender<Result<Standing>>,
    ) {
        self.remove_closed();
        if self.is_full() {
            to.send(Err(Error::too_many_waiting(WAITING_MAX))).ok();
            return;
        }
        let waiting = self.sagas.entry(saga).or_default();
        // A caller that repeats its wait with a timeout must not make the list grow.
        if waiting.len() == waiting.capacity() {
            waiting.retain(|(_, to)| !to.is_closed());
        }
        waiting.push((since, to));
    }

    /// Adds a caller that waits for the result of an operator's command.
    pub(super) fn wait_for_command(
        &mut self,
        number: u64,
        to: oneshot::Sender<Result<Option<String>>>,
    ) {
        self.commands.insert(number, (Index(number), to));
    }

    fn is_full(&self) -> bool {
        self.sagas.len() + self.commands.len() >= WAITING_MAX
    }

    /// If the limit is reached, removes callers that have stopped waiting.
    fn remove_closed(&mut self) {
        if !self.is_full() {
            return;
        }
        self.sagas.retain(|_, waiting| {
            waiting.retain(|(_, to)| !to.is_closed());
            !waiting.is_empty()
        });
        self.commands.retain(|_, (_, to)| !to.is_closed());
    }

    /// Returns the sagas and the operators' commands that callers wait for.
    pub(super) fn awaited(&self) -> (Vec<SagaId>, Vec<u64>) {
        (self.sagas.keys().copied().collect(), self.commands.keys().copied().collect())
    }

    /// Answers the callers that the news concern. The news describe the state at log index `index`.
    pub(super) fn answer(&mut self, news: &News, index: Index) {
        for (saga, standing) in &news.told {
            let Some(waiting) = self.sagas.remove(saga) else { continue };
            for (since, to) in waiting {
                match standing {
                    // This node's replica may not have applied the start of the saga yet.
                    Standing::Unknown if index < since => {
                        self.sagas.entry(*saga).or_default().push((since, to));
                    }
                    Standing::Unknown => {
                        to.send(Err(unknown_saga(*saga))).ok();
                    }
                    known => {
                        to.send(Ok(known.clone())).ok();
                    }
                }
            }
        }
        for (number, refusal) in &news.granted {
            if let Some((_, to)) = self.commands.remove(number) {
                to.send(Ok(refusal.clone())).ok();
            }
        }
    }
}

/// Returns the error for a saga that does not exist.
pub(super) fn unknown_saga(saga: SagaId) -> Error {
    let message = format!(
        "there is no saga {:032x}: it was never started here, or ended so long ago that nothing of \
         it is kept",
        saga.0
    );
    Error::new(Code::UnknownSaga, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: waits that were given up do not pile up while their saga runs.
    #[test]
    fn abandoned_waits_are_forgotten() {
        let mut waiters = SagaWaiters::default();
        let saga = SagaId(1);
        for _ in 0..1_000 {
            waiters.wait_for_saga(saga, Index(1), oneshot::channel().0);
        }
        assert!(waiters.sagas[&saga].len() < 10);
    }
}
