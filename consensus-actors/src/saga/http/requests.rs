//! The replicated state behind [`Once`](super::Once): the answers, and the runners of the requests
//! that are being handled.
//!
//! A step that was started never counts as not done, because a service may have crashed in the
//! middle of it. So a step that ended without an answer stays under way, without a runner. It stays
//! so until it is requested again and answered, or until it is undone as a step with unknown
//! output.

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus_core::{
    Cx, Interface, Operation, StateMachine,
    saga::{
        Admission, Answer, Barrier, CoordinatorId, EffectKey, Heard, Op, Place, Progress, Request,
        StepId,
    },
};
use serde::{Deserialize, Serialize};

use crate::replicated::{Replicated, client::Client};

/// The id of one run of a handler. It is random and unique.
pub(super) type Runner = u128;

/// Identifies an effect, but not its round.
type Effect = (CoordinatorId, Place, StepId, Op);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Requests {
    barrier: Barrier,
    /// The runner of each effect that is being handled. An effect that is under way in the barrier,
    /// but not listed here, has no runner any more.
    running: BTreeMap<Effect, Runner>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Command {
    /// Asks what to do with a request. `gone` is a runner that is known to have ended.
    Admit { of: Request, runner: Runner, gone: Option<Runner> },
    /// Reports the answer to a request, or that there is none to store.
    Finish { of: Request, runner: Runner, answer: Option<Answer> },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    /// The handler has to run. A compensation gets the output of its step, which is empty if it is
    /// unknown.
    Run(Option<Bytes>),
    Replay(Answer),
    /// Another runner handles the request, or handles the step that the request would undo.
    Busy(Runner),
    /// The request is too late.
    Refused,
    /// Whether the answer was accepted. It is not if another runner has taken over the request.
    Finished(bool),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Query {
    Len,
}

impl Requests {
    fn admit(&mut self, of: Request, runner: Runner, gone: Option<Runner>) -> Reply {
        let mut admission = self.barrier.admit(of);
        // Runners of forgotten sagas are removed too.
        let Heard { oldest, .. } = self.barrier.heard(of.coordinator);
        let ended = (of.coordinator, Place(0), StepId(0), Op::Action)
            ..(of.coordinator, oldest, StepId(0), Op::Action);
        self.running.extract_if(ended, |_, _| true).for_each(drop);
        if admission == Admission::Busy {
            if let Some(busy) = self.runner_to_wait_for(of, gone) {
                return Reply::Busy(busy);
            }
            admission = self.barrier.admit(of);
        }
        match admission {
            Admission::Run(output) => {
                self.running.insert(effect(of), runner);
                Reply::Run(output)
            }
            Admission::Replay(answer) => Reply::Replay(answer),
            Admission::Busy | Admission::Sealed | Admission::Stale { .. } => Reply::Refused,
        }
    }

    /// Returns the runner that a request has to wait for. If there is none any more, the request
    /// can continue.
    fn runner_to_wait_for(&mut self, of: Request, gone: Option<Runner>) -> Option<Runner> {
        let key = of.key;
        let row = self.barrier.row(of);
        let undoing = row.is_some_and(|row| row.undo == Progress::Running);
        let op = if undoing { key.op } else { Op::Action };
        let awaited = Request { key: EffectKey { op, ..key }, ..of };
        let busy = self.running.get(&effect(awaited)).copied();
        if busy.is_some() && busy != gone {
            return busy;
        }
        self.running.remove(&effect(awaited));
        // The step may have been carried out, so it is undone, although its output is unknown.
        let unknown = (op != key.op).then(|| Answer::Done(Bytes::new()));
        self.barrier.finish(awaited, unknown);
        None
    }

    fn finish(&mut self, of: Request, runner: Runner, answer: Option<Answer>) -> bool {
        if self.running.get(&effect(of)) != Some(&runner) {
            return false;
        }
        self.running.remove(&effect(of));
        if answer.is_some() {
            self.barrier.finish(of, answer);
        }
        true
    }
}

/// Returns the effect of a request, without its round.
fn effect(Request { key, coordinator, age, .. }: Request) -> Effect {
    (coordinator, age.place, key.step, key.op)
}

const fn operation(name: &'static str, doc: &'static str) -> Operation {
    Operation { name, arguments: &[], doc }
}

impl StateMachine for Requests {
    type Command = Command;
    type Reply = Reply;
    type Query = Query;
    type Answer = usize;

    const IS_INTERNAL: bool = true;

    const INTERFACE: Interface = Interface {
        commands: &[
            operation("Admit", "Asks what to do with a request. Used by `Once`."),
            operation("Finish", "Stores the answer to a request. Used by `Once`."),
        ],
        queries: &[operation("Len", "Counts the stored steps. Used by `Once::len`.")],
    };

    fn apply(&mut self, _: &mut Cx, command: Command) -> Reply {
        match command {
            Command::Admit { of, runner, gone } => self.admit(of, runner, gone),
            Command::Finish { of, runner, answer } => {
                Reply::Finished(self.finish(of, runner, answer))
            }
        }
    }

    fn answer(&self, query: Query) -> usize {
        match query {
            Query::Len => self.barrier.len(),
        }
    }
}

impl Replicated for Requests {
    type Client = Client<Self>;

    const NAME: &'static str = "saga-requests";
}

#[cfg(test)]
mod tests {
    use consensus_core::saga::{Age, Epoch, SagaId};

    use super::*;

    fn request(op: Op) -> Request {
        let key = EffectKey { saga: SagaId(7), step: StepId(2), op, round: 0 };
        let age = Age { place: Place(1), oldest: Place(1) };
        Request { key, coordinator: CoordinatorId(1), epoch: Epoch(1), age }
    }

    fn done(text: &'static str) -> Answer {
        Answer::Done(Bytes::from_static(text.as_bytes()))
    }

    // Goal: if a runner takes over a request, its answer counts, and the answer of the earlier
    // runner is ignored. A runner that is not known to have ended is not replaced.
    #[test]
    fn answer_of_a_replaced_runner_is_ignored() {
        for op in [Op::Action, Op::Undo] {
            let mut requests = Requests::default();
            let of = request(op);
            let brought = Some(Bytes::from_static(b"room"));
            let output = if op == Op::Undo { brought } else { None };
            if op == Op::Undo {
                let step = request(Op::Action);
                assert_eq!(requests.admit(step, 1, None), Reply::Run(None));
                assert!(requests.finish(step, 1, Some(done("room"))));
            }
            assert_eq!(requests.admit(of, 2, None), Reply::Run(output.clone()));
            assert_eq!(requests.admit(of, 3, None), Reply::Busy(2));
            assert_eq!(requests.admit(of, 3, Some(9)), Reply::Busy(2), "another is gone");
            assert_eq!(requests.admit(of, 3, Some(2)), Reply::Run(output));
            assert!(!requests.finish(of, 2, Some(done("late"))));
            assert!(requests.finish(of, 3, Some(done("in time"))));
            assert_eq!(requests.admit(of, 4, None), Reply::Replay(done("in time")));
        }
    }

    // Goal: a step that ended without an answer may have been carried out. It runs again each time
    // it is requested, and it is undone if that is requested.
    #[test]
    fn started_step_counts_as_possibly_done() {
        let mut requests = Requests::default();
        let of = request(Op::Action);
        for runner in 1..4 {
            assert_eq!(requests.admit(of, runner, None), Reply::Run(None));
            assert!(requests.finish(of, runner, None));
        }
        let undo = request(Op::Undo);
        assert_eq!(requests.admit(undo, 5, None), Reply::Run(Some(Bytes::new())));
        assert_eq!(requests.admit(of, 6, None), Reply::Refused);
        assert!(requests.finish(undo, 5, None));
        assert_eq!(requests.admit(undo, 7, None), Reply::Run(Some(Bytes::new())));
        let age = Age { place: Place(2), oldest: Place(2) };
        assert_eq!(requests.admit(Request { age, ..of }, 8, None), Reply::Run(None));
        assert!(requests.finish(Request { age, ..of }, 8, Some(done("x"))));
        assert!(!requests.finish(undo, 7, Some(done(""))));
        assert_eq!(requests, Requests { barrier: requests.barrier.clone(), ..Requests::default() });
    }
}
