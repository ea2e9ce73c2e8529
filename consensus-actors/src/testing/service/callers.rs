//! The test's callers. Each call runs on a node, as the handler of a request would.

use std::{cell::RefCell, future::poll_fn, pin::pin, rc::Rc, task::Poll, time::Duration};

use tokio::time::{sleep, timeout};

use super::{
    programs::TURN,
    world::{Host, World},
};
use crate::{
    base::{
        error::{Error, Result},
        runtime::join_all,
    },
    replicated::simulate::Generator,
};

/// The pauses of a caller add up to about this time, so that even quick calls meet several faults.
const PAUSES_MS: u64 = 3_000;

/// How the calls of [`ServiceSim::callers`](super::ServiceSim::callers) have ended. Each list is
/// in the order of completion.
#[derive(Debug)]
#[non_exhaustive]
pub struct Calls<T> {
    /// What the calls that have succeeded have returned.
    pub succeeded: Vec<T>,
    /// The errors of the calls that have failed. [`Error::outcome`] says whether the failed
    /// operation may have been applied.
    pub failed: Vec<Error>,
    /// The calls that have ended with their nodes. Any part of such a call may have taken effect.
    pub died: Vec<Death>,
}

/// A call that has ended with its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Death {
    /// The caller, from 1 on.
    pub caller: u64,
    /// The node.
    pub node: u64,
}

impl World {
    pub(super) async fn run_callers<H: 'static, T>(
        self: &Rc<Self>,
        callers: u64,
        calls: u64,
        call: impl AsyncFn(&H, &mut Generator<'_>) -> Result<T>,
    ) -> Calls<T> {
        let _storm = self.begin_storm();
        let first = self.next_call.replace(self.next_call.get() + calls);
        // Half of the calls have no pause, and the others have half of the longest one on average.
        let pause_max_ms = 4 * PAUSES_MS * callers / calls.max(1);
        let ended =
            RefCell::new(Calls { succeeded: Vec::new(), failed: Vec::new(), died: Vec::new() });
        let work_as = async |caller: u64| {
            let role = format!("caller {caller}");
            for number in (first + caller - 1..first + calls).step_by(callers as usize) {
                let Some(host) = self.begin_call_on_any_node(number, pause_max_ms).await else {
                    continue;
                };
                let handles = host.typed_handles::<H>();
                let mut random = consensus_core::sim::Random::new(self.plan.seed, number);
                let work = async { call(&handles, &mut Generator::new(&mut random)).await };
                match self.run_on(&host, &role, work).await {
                    Some(Ok(value)) => {
                        self.best_result.replace(Some(Ok(())));
                        ended.borrow_mut().succeeded.push(value);
                    }
                    Some(Err(error)) => {
                        self.best_result.borrow_mut().get_or_insert_with(|| Err(error.to_string()));
                        ended.borrow_mut().failed.push(error);
                    }
                    None => ended.borrow_mut().died.push(Death { caller, node: host.id }),
                }
            }
        };
        join_all((1..=callers).map(work_as)).await;
        ended.into_inner()
    }

    /// Waits for the moment of a call, and returns its node. Returns `None` if the call is left out.
    async fn begin_call_on_any_node(&self, number: u64, pause_max_ms: u64) -> Option<Rc<Host>> {
        let mut random = self.stream(&format!("call {number}"));
        // A call that is left out keeps its pause, so that the later ones meet the same faults.
        if random.chance(500) {
            sleep(Duration::from_millis(random.between(0, pause_max_ms))).await;
        }
        if !self.choices.borrow_mut().take_call(number) {
            return None;
        }
        loop {
            if let Some(host) = self.any_host(&mut random) {
                return Some(host);
            }
            sleep(TURN).await;
        }
    }

    /// Runs the test's code as a part of a node's process. Returns `None` if that ends first.
    ///
    /// The future is polled by the test and not by the node, so it may borrow the test's values.
    pub(super) async fn run_on<T>(
        &self,
        host: &Host,
        role: &str,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let process = &host.process.run_state;
        let mut work = pin!(work);
        let mut while_running = pin!(poll_fn(|cx| {
            let local_tasks = host.local_tasks.upgrade().filter(|_| !process.has_ended());
            let Some(local_tasks) = local_tasks else { return Poll::Ready(None) };
            if process.is_paused() {
                return Poll::Pending;
            }
            let _entered = local_tasks.enter();
            self.programs.run(&host.program, role, || work.as_mut().poll(cx)).map(Some)
        }));
        host.busy_callers.update(|count| count + 1);
        // Neither the end of a process nor that of its pause wakes this task, so it looks again.
        let result = loop {
            if let Ok(result) = timeout(5 * TURN, &mut while_running).await {
                break result;
            }
        };
        host.busy_callers.update(|count| count - 1);
        if result.is_none() {
            self.record("fault", format!("{role} has died with n{}", host.id));
        }
        result
    }
}
