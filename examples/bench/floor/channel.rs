//! A request through a channel to another task, and its answer through a oneshot channel.

use tokio::sync::{mpsc, oneshot};

use super::measure_requests;
use crate::{cluster::Setup, report::Row};

struct Ask {
    number: u64,
    answer: oneshot::Sender<u64>,
}

/// Measures two tasks on one thread, and then on two threads.
pub(crate) fn rows(setup: &Setup<'_>) -> [Row; 2] {
    [("floor-mpsc", false), ("floor-mpsc-threads", true)].map(|mode| {
        let begin = |arbiter: actix_rt::ArbiterHandle| {
            // Unbounded channels are faster than bounded ones.
            let (asks, waiting) = mpsc::unbounded_channel();
            arbiter.spawn(answer(waiting));
            asks
        };
        measure_requests(setup, mode, begin, ask)
    })
}

async fn answer(mut asks: mpsc::UnboundedReceiver<Ask>) {
    while let Some(Ask { number, answer }) = asks.recv().await {
        answer.send(number).ok();
    }
}

async fn ask(
    asks: mpsc::UnboundedSender<Ask>,
    number: u64,
) -> Result<(), oneshot::error::RecvError> {
    let (answer, answered) = oneshot::channel();
    asks.send(Ask { number, answer }).ok();
    answered.await.map(drop)
}
