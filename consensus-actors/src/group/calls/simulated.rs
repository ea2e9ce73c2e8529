//! Shows the program's calls to the simulation of a service, which may lose their replies.

use std::{slice, sync::Arc};

use bytes::Bytes;
use consensus_core::client::Ask;
use tokio::sync::oneshot;

use super::{
    call::{Answer, await_answer},
    encoding::operation,
    pending_call::{CallSink, PendingCall},
};
use crate::base::{
    error::{Error, Result},
    simulation::{CallNumber, Operation, hooks},
};

type Answered = oneshot::Receiver<Result<Answer>>;

pub(crate) fn describe(sink: &dyn CallSink, ask: &Ask) -> Operation {
    Operation {
        group: sink.name().to_owned(),
        request: operation(&sink.address(ask.clone())).to_vec(),
        is_command: matches!(ask, Ask::Command(_) | Ask::Keyed { .. }),
    }
}

/// Sends a call. If a simulated program makes it, its answer passes through the simulation.
pub(super) fn send(sink: Arc<dyn CallSink>, pending: PendingCall, answered: Answered) -> Answered {
    let Some((simulation, call)) = hooks().zip(begin(&|| vec![describe(&*sink, &pending.ask)]))
    else {
        sink.accept(pending);
        return answered;
    };
    let (caller, relayed) = oneshot::channel();
    simulation.run_as_framework(Box::new(move || {
        sink.accept(pending);
        tokio::spawn(async move {
            let answer = await_answer(answered).await;
            let delay = hooks().and_then(|simulation| simulation.reply_delay(call));
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
            }
            let replies = answer.as_ref().map(|answer| slice::from_ref(&answer.reply));
            caller.send(end(call, replies).and(answer)).ok();
        });
    }));
    relayed
}

/// Notes the beginning of a call, if a simulated program makes it.
pub(crate) fn begin(operations: &dyn Fn() -> Vec<Operation>) -> Option<CallNumber> {
    hooks()?.begin_call(operations)
}

/// Notes the end of a call. Returns an error if the simulation loses its replies.
pub(crate) fn end(call: CallNumber, replies: Result<&[Bytes], &Error>) -> Result {
    hooks().map_or(Ok(()), |simulation| simulation.end_call(call, replies))
}
