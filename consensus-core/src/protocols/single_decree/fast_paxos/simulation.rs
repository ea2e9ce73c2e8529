//! Fast Paxos in simulations: the configuration of nodes, and the texts of traces.

use bytes::Bytes;

use super::{Config, Message, Proposal, Quorums, Record};
use crate::protocols::{sim_hooks::decision::DecisionConfig, single_decree::paxos};

/// Makes the configuration of a simulated node.
pub(super) fn configured(decision_config: &DecisionConfig) -> Config {
    let (prepare, accept) = decision_config.quorums;
    let classic = paxos::Quorums::new(&decision_config.members, prepare, accept);
    let classic = classic.expect("the simulator draws quorums that intersect");
    let quorums = Quorums::fewest(&decision_config.members, classic);
    let config =
        Config::builder(decision_config.id, decision_config.group, decision_config.members.clone())
            .quorums(quorums.expect("all acceptors are a valid fast quorum"))
            .retry(decision_config.retry)
            .pause_max(decision_config.pause_max)
            .seed(decision_config.seed);
    #[cfg(feature = "mutants")]
    let config = match decision_config.bug {
        Some(crate::protocols::mutants::Bug::FastPaxos(mutant)) => config.mutant(mutant),
        Some(_) | None => config,
    };
    config.build().expect("the simulator draws valid values")
}

/// Describes a message, for traces.
pub(super) fn message(message: &Message) -> String {
    match message {
        Message::Prepare { ballot } => format!("Prepare {ballot}"),
        Message::Promise { ballot, voted: None } => {
            format!("Promise {ballot}, has voted for nothing")
        }
        Message::Promise { ballot, voted: Some(voted) } => {
            format!("Promise {ballot}, has voted for {}", described(voted))
        }
        Message::Any { ballot } => format!("Any {ballot}"),
        Message::Propose { value } => format!("Propose {}", text(value)),
        Message::Accept { proposal } => format!("Accept {}", described(proposal)),
        Message::Accepted { proposal } => format!("Accepted {}", described(proposal)),
        Message::Nack { ballot, promised } => {
            format!("Nack {ballot}, has promised {promised}")
        }
        Message::Ask => "Ask".to_owned(),
        Message::Chosen { proposal } => format!("Chosen {}", described(proposal)),
    }
}

/// Describes a record, for traces.
pub(super) fn record(record: &Record) -> String {
    match record {
        Record::Round(round) => format!("round {}", round.0),
        Record::Promised(ballot) => format!("promised {ballot}"),
        Record::Voted(proposal) => format!("voted for {}", described(proposal)),
        Record::Chosen(proposal) => format!("chosen {}", described(proposal)),
    }
}

fn described(proposal: &Proposal) -> String {
    format!("{} of {}", text(&proposal.value), proposal.round)
}

fn text(value: &Bytes) -> String {
    String::from_utf8_lossy(value).into_owned()
}
