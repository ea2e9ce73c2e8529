//! Formats values for traces: `3.2` is the ballot of round 3 that belongs to node 2, `4 put a 1` is
//! a command in slot 4, and `4@3.2` is the value that was proposed there in that ballot. A record
//! begins with the letter of the role that wrote it.

use consensus_core::{
    Index,
    colocated_roles::{Addressed, Entry},
    multi_paxos::{Message, Record, Value, Vote},
};

use crate::{kv, paxos::trace::letter, runner::or_none};

fn value(value: &Value) -> String {
    match value {
        Value::NoOp => "noop".into(),
        Value::Command(command) => kv::describe(command),
        Value::Membership(membership) => format!("<{}>", membership.describe()),
    }
}

fn values(first: Index, values: &[Value]) -> String {
    // A forged slot may be the highest number.
    let slots = (0..).zip(values);
    let slots =
        slots.map(|(place, content)| format!("{} {}", first.0.wrapping_add(place), value(content)));
    format!("[{}]", slots.collect::<Vec<_>>().join(", "))
}

/// Formats a message.
pub(super) fn message(Addressed { message, .. }: &Addressed<Message>) -> String {
    match message {
        Message::Canvass { ballot } => format!("Canvass {ballot}"),
        Message::Prepare { ballot, first, transfer } => {
            let told = transfer.map_or_else(String::new, |by| format!(" told by {by}"));
            format!("Prepare {ballot} from {first}{told}")
        }
        Message::Accept { ballot, first, values: proposed, chosen } => {
            format!("Accept {ballot} {} chosen={chosen}", values(*first, proposed))
        }
        Message::Heartbeat { ballot, round, chosen } => {
            format!("Heartbeat {ballot} round={round} chosen={chosen}")
        }
        Message::Support { ballot, chosen } => format!("Support {ballot} chosen={chosen}"),
        Message::Promise { ballot, first, votes, upto, last, base } => {
            let vote =
                |vote: &Vote| format!("{}@{} {}", vote.slot, vote.ballot, value(&vote.value));
            let votes: Vec<_> = votes.iter().map(vote).collect();
            let votes = votes.join(", ");
            let base = base.0;
            format!("Promise {ballot} {first}..{upto} of {last} base={base} [{votes}]")
        }
        Message::Nack { ballot, promised } => format!("Nack {ballot} promised={promised}"),
        Message::Accepted { ballot, first, last } => format!("Accepted {ballot} {first}..{last}"),
        Message::HeartbeatReply { ballot, round, promise, .. } => {
            let promise =
                promise.map_or_else(String::new, |promise| format!(" promise={promise:?}"));
            format!("HeartbeatReply {ballot} round={round}{promise}")
        }
        Message::ReadIndex { id, lease } => {
            format!("ReadIndex {id}{}", if *lease { " or lease" } else { "" })
        }
        Message::ReadIndexReply { id, index } => format!("ReadIndexReply {id} index={index}"),
        Message::TakeOver { ballot } => format!("TakeOver {ballot}"),
        Message::Learn { first, state } => {
            format!("Learn from {first}{}", if *state { " with state" } else { "" })
        }
        Message::Learned { first, values: learned, chosen } => {
            format!("Learned {} chosen={chosen}", values(*first, learned))
        }
        Message::Offer { snapshot } => format!("Offer {snapshot}"),
        Message::Fetch { snapshot, part } => format!("Fetch {snapshot} part {part}"),
        Message::Part { snapshot, part, bytes } => {
            let what = if bytes.is_some() { "" } else { " is gone" };
            format!("Part {snapshot} part {part}{what}")
        }
        // The messages from here on are sent only between roles of one node, so they are never put
        // on a link.
        Message::Recall { first } => format!("Recall from {first}"),
        Message::Forget { upto } => format!("Forget up to {upto}"),
        Message::Heard { ballot } => format!("Heard {ballot}"),
        Message::Promised { ballot } => format!("Promised {ballot}"),
        Message::Abreast { upto } => format!("Abreast up to {upto}"),
        Message::Known { chosen, base, .. } => format!("Known up to {chosen} base={base}"),
        Message::Voted { ballot, first, values: voted, chosen } => {
            format!("Voted {ballot} {} chosen={chosen}", values(*first, voted))
        }
        Message::Chosen { ballot, upto } => format!("Chosen {ballot} up to {upto}"),
        Message::Settled { ballot, upto, .. } => format!("Settled {ballot} up to {upto}"),
    }
}

/// Formats a record.
pub(super) fn record(Entry { seat, record, .. }: &Entry<Record>) -> String {
    let what = match record {
        Record::Round(round) => format!("round {}", round.0),
        Record::Promised(ballot) => format!("promised {ballot}"),
        Record::Accepted { ballot, first, values: accepted, chosen } => {
            format!("accepted {ballot} {} chosen={chosen}", values(*first, accepted))
        }
        Record::Forgotten { upto, promised, .. } => {
            format!("forgotten up to {upto} promised={}", or_none(*promised))
        }
        Record::Snapshot(cut) => format!("snapshot up to {}", cut.index),
    };
    format!("{}: {what}", letter(*seat))
}
