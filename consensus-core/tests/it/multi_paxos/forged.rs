//! Forged messages, which scripts describe.

use consensus_core::{
    Index, Members, NodeId, WallTime,
    multi_paxos::{Ballot, Message, Value, Values, Vote},
    paxos::Round,
};

use crate::{
    kv,
    kv_host::verbs::parse_command,
    runner::{Arguments, ScriptResult},
};

/// Makes a message from its name in lower case, and its fields as options.
pub(super) fn message(arguments: &mut Arguments<'_>) -> ScriptResult<Message> {
    let mut slot = |name| arguments.option(name).map(|slot| Index(slot.unwrap_or(0)));
    let first = slot("first")?;
    let upto = slot("upto")?;
    let last = slot("last")?;
    let base = slot("base")?;
    let chosen = slot("chosen")?;
    let values = read_values(arguments.text_option("values"))?;
    let round = arguments.option("round")?.unwrap_or(0);
    let ballot = arguments.text_option("ballot").map(read_ballot).transpose()?;
    let ballot = ballot.ok_or("of which ballot is it?");
    // The ballot of the leader that told the sender to campaign, or the ballot that was promised.
    let by = arguments.text_option("by").map(read_ballot).transpose()?;
    Ok(match arguments.word()? {
        "canvass" => Message::Canvass { ballot: ballot? },
        "support" => Message::Support { ballot: ballot?, chosen },
        "prepare" => Message::Prepare { ballot: ballot?, first, transfer: by },
        "promise" => {
            let votes = read_votes(arguments.text_option("votes"))?;
            Message::Promise { ballot: ballot?, first, votes, upto, last, base }
        }
        "accept" => Message::Accept { ballot: ballot?, first, values, chosen },
        "accepted" => Message::Accepted { ballot: ballot?, first, last },
        "nack" => {
            let promised = by.ok_or("by which ballot?")?;
            Message::Nack { ballot: ballot?, promised }
        }
        "heartbeat" => Message::Heartbeat { ballot: ballot?, round, chosen },
        "heartbeatreply" => {
            let promise = arguments.duration_option("promise")?;
            Message::HeartbeatReply { ballot: ballot?, round, promise, known: chosen, base }
        }
        "takeover" => Message::TakeOver { ballot: ballot? },
        "learn" => Message::Learn { first, state: false },
        "learned" => Message::Learned { first, values, chosen },
        "forget" => Message::Forget { upto },
        "recall" => Message::Recall { first },
        "chosen" => Message::Chosen { ballot: ballot?, upto },
        "voted" => Message::Voted { ballot: ballot?, first, values, chosen },
        other => return Err(format!("{other:?} is no message").into()),
    })
}

/// Reads `3.2`, or `7/3.2` for a ballot under the configuration of slot 7.
fn read_ballot(text: &str) -> ScriptResult<Ballot> {
    let (era, text) = text.split_once('/').unwrap_or(("0", text));
    let (round, node) = text.split_once('.').ok_or("a ballot is written 3.2")?;
    Ok(Ballot { era: Index(era.parse()?), round: Round(round.parse()?), node: node.parse()? })
}

/// Reads `put a 1, noop, <1 2 3>`. The same text always gives the same command.
fn read_values(text: Option<&str>) -> ScriptResult<Values> {
    let texts = text.into_iter().flat_map(|text| text.split(", "));
    texts.map(read_value).collect::<Result<Vec<_>, _>>().map(Into::into)
}

fn read_value(text: &str) -> ScriptResult<Value> {
    if text == "noop" {
        return Ok(Value::NoOp);
    }
    if let Some(text) = text.strip_prefix('<').and_then(|text| text.strip_suffix('>')) {
        let voters = text.split(' ').map(str::parse).collect::<Result<Vec<NodeId>, _>>()?;
        let voters = Members::new(voters).ok_or("nobody votes")?;
        return Ok(Value::Membership(voters.into()));
    }
    let words: Vec<_> = text.split(' ').collect();
    Ok(Value::Command(kv::keyed(text, WallTime(0), &parse_command(&words)?)))
}

/// Reads `3@1.2 put a 1, 4@1.2 noop`.
fn read_votes(text: Option<&str>) -> ScriptResult<Vec<Vote>> {
    let texts = text.into_iter().flat_map(|text| text.split(", "));
    let vote = |text: &str| {
        let (at, value) = text.split_once(' ').ok_or("a vote is written 3@1.2 noop")?;
        let (slot, ballot) = at.split_once('@').ok_or("a vote is written 3@1.2 noop")?;
        let ballot = read_ballot(ballot)?;
        Ok(Vote { slot: Index(slot.parse()?), ballot, value: read_value(value)? })
    };
    texts.map(vote).collect()
}
