//! Runs the program's asynchronous code, which may panic or never end.

use std::{
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::{Pin, pin},
    task::Poll,
    time::Duration,
};

use consensus_core::internal::panic_message;
use tokio::time::timeout;

use super::duration::bounded;

/// Why an attempt has no result. In both cases it may have had its effect.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Interruption {
    #[error("it panicked: {0}")]
    Panicked(String),
    #[error("it timed out after {0:?}")]
    TimedOut(Duration),
}

/// Makes one attempt at a step of a saga or a workflow, or at a message to a sink. The caller
/// decides what an interruption means. Code that blocks its thread is not interrupted.
pub(crate) async fn run_attempt<T>(
    code: impl Future<Output = T>,
    time_limit: Duration,
) -> Result<T, Interruption> {
    let mut guarded = GuardedDrop(Some(Box::pin(code)));
    let code = guarded.0.as_mut().expect("it is taken only when it is dropped");
    match timeout(bounded(time_limit), catch_panic(code)).await {
        Ok(ended) => ended.map_err(Interruption::Panicked),
        Err(_) => Err(Interruption::TimedOut(time_limit)),
    }
}

/// Returns the result of the program's code, or the message of its panic.
pub(crate) async fn catch_panic<T>(code: impl Future<Output = T>) -> Result<T, String> {
    let mut code = pin!(code);
    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| code.as_mut().poll(cx))) {
        Ok(polled) => polled.map(Ok),
        Err(panic) => Poll::Ready(Err(panic_message(&*panic).to_owned())),
    })
    .await
}

/// Code that is given up runs its destructors, which may panic too.
struct GuardedDrop<F>(Option<Pin<Box<F>>>);

impl<F> Drop for GuardedDrop<F> {
    fn drop(&mut self) {
        let code = self.0.take();
        catch_unwind(AssertUnwindSafe(|| drop(code))).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: no failure of the program's code reaches the task that runs it.
    #[tokio::test]
    async fn attempt_ends_with_a_value_a_panic_or_a_timeout() {
        struct PanicsWhenDropped;
        impl Drop for PanicsWhenDropped {
            fn drop(&mut self) {
                panic!("in a destructor");
            }
        }
        let limit = Duration::from_millis(1);
        assert_eq!(run_attempt(async { 7 }, Duration::MAX).await, Ok(7));
        let panicked = run_attempt::<()>(async { panic!("no room") }, limit).await;
        assert_eq!(panicked, Err(Interruption::Panicked("no room".to_owned())));
        let hangs = async {
            let _value = PanicsWhenDropped;
            std::future::pending::<()>().await;
        };
        assert_eq!(run_attempt(hangs, limit).await, Err(Interruption::TimedOut(limit)));
    }
}
