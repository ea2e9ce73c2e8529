//! Paxos in simulations: the configuration of nodes, and the texts of traces.

use super::{Config, Message, Proposal, Quorums, Record};
use crate::protocols::sim_hooks::decision::DecisionConfig;

/// Makes the configuration of a simulated node.
pub(super) fn configured(decision_config: &DecisionConfig) -> Config {
    let (prepare, accept) = decision_config.quorums;
    let quorums = Quorums::new(&decision_config.members, prepare, accept);
    let config =
        Config::builder(decision_config.id, decision_config.group, decision_config.members.clone())
            .quorums(quorums.expect("the simulator draws quorums that intersect"))
            .retry(decision_config.retry)
            .pause_max(decision_config.pause_max)
            .seed(decision_config.seed);
    #[cfg(feature = "mutants")]
    let config = match decision_config.bug {
        Some(crate::protocols::mutants::Bug::Paxos(mutant)) => config.mutant(mutant),
        Some(_) | None => config,
    };
    config.build().expect("the simulator draws valid values")
}

/// Describes a message, for traces.
pub(super) fn message(message: &Message) -> String {
    match message {
        Message::Prepare { ballot } => format!("Prepare {ballot}"),
        Message::Promise { ballot, accepted: None } => {
            format!("Promise {ballot}, has accepted nothing")
        }
        Message::Promise { ballot, accepted: Some(accepted) } => {
            format!("Promise {ballot}, has accepted {}", described(accepted))
        }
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
        Record::Accepted(proposal) => format!("accepted {}", described(proposal)),
        Record::Chosen(proposal) => format!("chosen {}", described(proposal)),
    }
}

fn described(proposal: &Proposal) -> String {
    format!("{} of {}", String::from_utf8_lossy(&proposal.value), proposal.ballot)
}
