//! Formats values for traces: `p1`, `a1` and `l1` are the proposer, acceptor and learner of node 1,
//! `3.2` is the ballot of round 3 that belongs to node 2, and `3.2:x` is a proposal of value x in
//! it.

use bytes::Bytes;
use consensus_core::{
    GroupId, Members, NodeId, RoleId,
    paxos::{
        ACCEPTOR, Ballot, Config, LEARNER, Message, PROPOSER, Proposal, Quorums, Record, Role,
    },
};

use super::cluster::{Options, Tested};
use crate::bug;

/// Formats a role of a node.
pub(crate) fn role_label(node: NodeId, seat: RoleId) -> String {
    let letter = match seat {
        PROPOSER => 'p',
        ACCEPTOR => 'a',
        LEARNER => 'l',
        other => panic!("{other:?} is no seat of Paxos"),
    };
    format!("{letter}{}", node.number())
}

/// Formats a value.
pub(crate) fn value(value: &Bytes) -> String {
    String::from_utf8_lossy(value).into_owned()
}

/// Formats a proposal.
pub(super) fn proposal(proposal: &Proposal) -> String {
    format!("{}:{}", proposal.ballot, value(&proposal.value))
}

/// Formats a proposal, or `none`.
pub(super) fn accepted(accepted: Option<&Proposal>) -> String {
    accepted.map_or_else(|| "none".into(), proposal)
}

/// Formats a ballot, or `none`.
pub(crate) fn ballot(ballot: Option<Ballot>) -> String {
    ballot.map_or_else(|| "none".into(), |ballot| ballot.to_string())
}

impl Tested for Role {
    type Settings = Config;

    fn settings(node: NodeId, acceptors: &Members, options: &Options) -> Config {
        let mut builder = Config::builder(node, GroupId::named("test"), acceptors.clone())
            .learners(options.learners())
            .retry(options.retry)
            .seed(node.number());
        if let Some((prepare, accept)) = options.quorums {
            let quorums = Quorums::new(acceptors, prepare, accept);
            builder = builder.quorums(quorums.expect("a script names quorums that meet"));
        }
        bug::paxos(builder).build().expect("test configurations are valid")
    }

    fn message(message: &Message) -> String {
        match message {
            Message::Prepare { ballot } => format!("Prepare {ballot}"),
            Message::Promise { ballot, accepted: found } => {
                format!("Promise {ballot} accepted={}", accepted(found.as_ref()))
            }
            Message::Accept { proposal: proposed } => format!("Accept {}", proposal(proposed)),
            Message::Accepted { proposal: accepted } => format!("Accepted {}", proposal(accepted)),
            Message::Nack { ballot, promised } => format!("Nack {ballot} promised={promised}"),
            Message::Ask => "Ask".into(),
            Message::Chosen { proposal: chosen } => format!("Chosen {}", proposal(chosen)),
        }
    }

    fn record(record: &Record) -> String {
        match record {
            Record::Round(round) => format!("round {}", round.0),
            Record::Promised(ballot) => format!("promised {ballot}"),
            Record::Accepted(accepted) => format!("accepted {}", proposal(accepted)),
            Record::Chosen(chosen) => format!("chosen {}", proposal(chosen)),
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::Proposer(proposer) => {
                let (phase, at) = proposer.phase();
                let at = at.map_or_else(String::new, |at| format!(" {at}"));
                format!("round={} {phase}{at}", proposer.round().0)
            }
            Self::Acceptor(acceptor) => format!(
                "promised={} accepted={}",
                ballot(acceptor.promised()),
                accepted(acceptor.accepted())
            ),
            Self::Learner(learner) => format!("chosen={}", accepted(learner.chosen())),
        }
    }
}
