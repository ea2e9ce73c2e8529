//! What the runs of workflows may do with their `Cx`, beyond what other states may.

use serde::{Serialize, de::DeserializeOwned};

use super::{Item, Kind, context::encode};
use crate::{
    base::msgpack::write_reply,
    state::{
        items::Trigger,
        request::with_key,
        state_machine::{Cx, operation_name},
    },
};

/// Returns what has brought the present command, if a restored cluster can meet that again.
pub fn trigger_of<S>(cx: &Cx<S>) -> Option<Trigger> {
    cx.collected.trigger
}

/// Returns whether some member of the group may still run release 0.1.4.
pub fn has_former_run_rules<S>(cx: &Cx<S>) -> bool {
    cx.collected.has_former_run_rules
}

/// Sends a ticket to the sink of a workflow's operation, whose name is not a constant.
pub fn send_ticket<S>(cx: &mut Cx<S>, sink: &str, ticket: u64) {
    cx.collected.add(Kind::SinkMessage, cx.time(), sink, &encode(&ticket), None);
}

/// Sends a command to a run in a family whose name is not a constant.
pub fn send_to_run<S, C: Serialize + DeserializeOwned>(
    cx: &mut Cx<S>,
    family: &str,
    key: &str,
    command: &C,
) {
    cx.collected.add(Kind::Message, cx.time(), family, &with_key(key, &encode(command)), None);
}

/// Refuses the commands of runs that release 0.1.4 cannot read.
pub(crate) fn check_known_to_former_runs(command: &[u8]) -> Result<(), String> {
    const LATER: [&str; 6] = ["ask", "pause", "resume", "start_child", "tell_child", "child_ended"];
    match operation_name(command).filter(|name| LATER.contains(name)) {
        Some(name) => Err(format!("{name:?} needs release 0.2 on all members of the group")),
        None => Ok(()),
    }
}

/// Turns the error that the present command returns into
/// [`Rejection::Busy`](crate::replica::Rejection::Busy).
pub fn refuse_as_busy<S>(cx: &mut Cx<S>) {
    cx.collected.is_busy = true;
}

/// Stores a command that this state has accepted earlier as a dead letter. It takes the room of a
/// timer's letter, so that such letters never hold up messages.
pub fn keep_dead_letter<S, C: Serialize + DeserializeOwned>(
    cx: &mut Cx<S>,
    command: &C,
    refusal: &impl Serialize,
) {
    let mut reason = Vec::new();
    write_reply(&mut reason, refusal, false).expect("a refusal can be encoded");
    // A later letter with the same id would replace this one.
    let id = cx.next_number();
    let key = &cx.collected.key;
    let command = with_key(key, &encode(command));
    let letter = Item::new(Kind::DeadLetter, cx.time(), key.as_bytes(), &reason, &command);
    cx.collected.items.push(letter.with_period(id));
}
