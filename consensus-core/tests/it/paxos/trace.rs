//! Formats values for traces: `p1`, `a1` and `l1` are the proposer, acceptor and learner of node 1,
//! `3.2` is the ballot of round 3 that belongs to node 2, and `3.2:x` is a proposal of value x in
//! it.

use bytes::Bytes;
use consensus_core::{
    Address, GroupId, RoleId,
    mutants::Bug,
    paxos::{ACCEPTOR, Config, LEARNER, Message, PROPOSER, Proposal, Record, Role},
};

use super::host::{DecisionProtocol, Options};
use crate::runner::{or_none, verbs::BEAT};

/// Returns the letter of a role. All kinds of Paxos number their roles alike.
pub(crate) fn letter(seat: RoleId) -> char {
    match seat {
        PROPOSER => 'p',
        ACCEPTOR => 'a',
        LEARNER => 'l',
        other => panic!("{other:?} is no seat of Paxos"),
    }
}

/// Formats a role of a node.
pub(super) fn role(role: Address) -> String {
    format!("{}{}", letter(role.seat), role.node.number())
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

impl DecisionProtocol for Role {
    fn configure(role: Address, options: &Options) -> (Config, RoleId) {
        let acceptors = &options.acceptors;
        let mut builder = Config::builder(role.node, GroupId::named("test"), acceptors.clone())
            .learners(options.learners.clone())
            .retry(BEAT)
            .seed(role.node.number());
        if let Some(quorums) = options.quorums {
            builder = builder.quorums(quorums);
        }
        if let Some(Bug::Paxos(mutant)) = options.bug {
            builder = builder.mutant(mutant);
        }
        (builder.build().expect("test configurations are valid"), role.seat)
    }

    fn format_message(message: &Message) -> String {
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

    fn format_record(record: &Record) -> String {
        match record {
            Record::Round(round) => format!("round {}", round.0),
            Record::Promised(ballot) => format!("promised {ballot}"),
            Record::Accepted(accepted) => format!("accepted {}", proposal(accepted)),
            Record::Chosen(chosen) => format!("chosen {}", proposal(chosen)),
        }
    }

    fn format_state(&self) -> String {
        match self {
            Self::Proposer(proposer) => {
                let (phase, at) = proposer.phase();
                let at = at.map_or_else(String::new, |at| format!(" {at}"));
                format!("round={} {phase}{at}", proposer.round().0)
            }
            Self::Acceptor(acceptor) => format!(
                "promised={} accepted={}",
                or_none(acceptor.promised()),
                accepted(acceptor.accepted())
            ),
            Self::Learner(learner) => format!("chosen={}", accepted(learner.chosen())),
        }
    }
}
