//! Sagas: transactions across services that always end, either completed or undone (Garcia-Molina
//! and Salem, "Sagas", 1987).
//!
//! * [`Graph`]: the steps of a saga, their order, and how each is handled when the saga must be
//!   undone.
//! * [`Saga`]: the planner of one saga. It takes events, and returns the records to append and the
//!   requests to send.
//! * [`Ledger`]: the logs of all sagas. Only the latest executor may append to them.
//! * [`NestedSagas`]: the sagas that are steps of other sagas, and the locks that sagas hold or
//!   wait for.
//! * [`Barrier`]: the memory of a participant, so that each effect happens once and in the right
//!   order.
//!
//! # Guarantees
//!
//! * A step is in the log before it is requested from a participant. Its compensation needs no
//!   registration of its own: every step that may have been executed is undone.
//! * The outcome of a step is done, rejected or unknown. If it is unknown, the step is requested
//!   again with the same key. Nothing is undone before all requests are resolved.
//! * A step is undone only after all steps that depend on it. If a compensation fails, the saga is
//!   stuck and reports this, while its other compensations continue.
//! * Once the pivot was requested, the saga continues to its end or waits for an operator.
//! * A step that is itself a saga starts exactly one saga, which is undone together with the outer
//!   one. Two sagas that lock the same key do not run at the same time, and sagas never deadlock.
//! * Deadlines are measured by monotonic clocks, and each record contains the time spent so far. So
//!   a clock that jumps never causes an early deadline.

mod barrier;
mod event;
mod graph;
mod ledger;
mod lock_queues;
mod nested;
mod pending_requests;
mod planner;
mod record;
mod retry;
mod state;

pub use barrier::{
    Admission, Answer, Barrier, CoordinatorId, EffectKey, Heard, NoEffectKey, Progress, Recalled,
    Request, Row, SagaId,
};
pub use event::{AttemptOutcome, Call, Effect, Event, Op};
pub use graph::{Class, Graph, GraphError, STEPS_MAX, Step, StepId};
pub use ledger::{AppendError, Ledger};
pub use nested::{NestedSagas, Parent, Start, StartError};
pub use pending_requests::{Phase, UnderWay};
pub use planner::Saga;
pub use record::{Age, Entry, Epoch, Order, Place, Reason, Record, Seq};
pub use retry::Retry;
pub use state::{
    Contradiction, Direction, OrderError, RESUMES_MAX, Standing, State, StepState, Verdict,
};
