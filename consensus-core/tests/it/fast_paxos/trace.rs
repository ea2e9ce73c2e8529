//! Formats the messages, records and states of Fast Paxos for traces.

use consensus_core::{
    Address, GroupId, RoleId,
    fast_paxos::{Config, Message, Proposal, Quorums, Record, Role},
    mutants::Bug,
};

use crate::{
    paxos::{
        host::{DecisionProtocol, Options},
        trace::value,
    },
    runner::verbs::BEAT,
};

fn proposal(proposal: &Proposal) -> String {
    format!("{}:{}", proposal.round, value(&proposal.value))
}

fn voted(voted: Option<&Proposal>) -> String {
    voted.map_or_else(|| "none".into(), proposal)
}

impl DecisionProtocol for Role {
    fn configure(role: Address, options: &Options) -> (Config, RoleId) {
        let acceptors = &options.acceptors;
        let mut builder = Config::builder(role.node, GroupId::named("test"), acceptors.clone())
            .learners(options.learners.clone())
            .retry(BEAT)
            .seed(role.node.number());
        if let Some(classic) = options.quorums {
            let quorums = match options.fast {
                Some(fast) => Quorums::new(acceptors, classic, fast),
                None => Quorums::fewest(acceptors, classic),
            };
            builder = builder.quorums(quorums.unwrap_or_else(|error| panic!("{error}")));
        }
        if let Some(Bug::FastPaxos(mutant)) = options.bug {
            builder = builder.mutant(mutant);
        }
        (builder.build().expect("test configurations are valid"), role.seat)
    }

    fn format_message(message: &Message) -> String {
        match message {
            Message::Prepare { ballot } => format!("Prepare {ballot}"),
            Message::Promise { ballot, voted: found } => {
                format!("Promise {ballot} voted={}", voted(found.as_ref()))
            }
            Message::Accept { proposal: proposed } => format!("Accept {}", proposal(proposed)),
            Message::Any { ballot } => format!("Any {ballot}"),
            Message::Propose { value: proposed } => format!("Propose {}", value(proposed)),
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
            Record::Voted(vote) => format!("voted {}", proposal(vote)),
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
            Self::Acceptor(acceptor) => {
                let open =
                    acceptor.open().map_or_else(String::new, |ballot| format!(" open={ballot}"));
                let promised = acceptor.promised();
                format!("promised={promised} voted={}{open}", voted(acceptor.voted()))
            }
            Self::Learner(learner) => format!("chosen={}", voted(learner.chosen())),
        }
    }
}
