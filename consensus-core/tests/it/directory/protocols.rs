//! The calls and the invariants of the protocols whose acceptors are replaced.

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus_core::{
    Decided, Members, NodeId, Process, Submission, Ticket,
    atomic_commit::{
        Decision, HostControl, Report, Transaction, TransactionId, Transactions, Vote, paxos_commit,
    },
    decisions::{Control, Decisions, Named},
    directory::{Acceptors, Votes, Voting},
    sim::Random,
};

use crate::decisions::Deciding;

#[derive(Default)]
pub(super) struct Results {
    known: BTreeMap<String, Bytes>,
    /// The name of each call to decide, by its ticket.
    names: Vec<String>,
    /// The participants of each transaction that are not prepared, by its ticket.
    unprepared: Vec<Vec<NodeId>>,
}

impl Results {
    pub(super) fn add(&mut self, name: &str, result: &Bytes) {
        let known = self.known.entry(name.to_owned()).or_insert_with(|| result.clone());
        assert_eq!(known, result, "the result of {name} has changed");
    }

    fn add_decision(&mut self, number: usize, decision: Decision) {
        let is_valid = decision == Decision::Abort || self.unprepared[number].is_empty();
        assert!(is_valid, "a transaction is committed without the vote of a participant");
        self.add(&number.to_string(), &format!("{decision:?}").into());
    }
}

pub(super) trait Protocol: Process {
    fn configure(node: NodeId, acceptors: Members) -> Self::Config;
    fn call(
        node: NodeId,
        set: &Acceptors,
        results: &mut Results,
        random: &mut Random,
    ) -> Option<Self::Control>;
    fn on_result(node: NodeId, result: &Decided, results: &mut Results) -> Option<Self::Control>;
    fn seal(&mut self) -> Votes;
    fn check_end(&self, set: &Acceptors, results: &Results);

    fn conclude(&mut self, _: &Acceptors) {}
}

impl<R: Deciding + Voting> Protocol for Decisions<R> {
    fn configure(node: NodeId, acceptors: Members) -> Self::Config {
        R::common(node, acceptors)
    }

    fn call(
        _: NodeId,
        set: &Acceptors,
        results: &mut Results,
        random: &mut Random,
    ) -> Option<Control> {
        let ticket = Ticket(results.names.len() as u64);
        let name = format!("name{}", (ticket.0 + random.below(2)) / 3);
        results.names.push(name.clone());
        let what = Submission { ticket, command: random.any().to_string().into() };
        (!set.values().contains_key(&name))
            .then(|| Control::Decide(Named { name: name.into(), what }))
    }

    fn on_result(_: NodeId, result: &Decided, results: &mut Results) -> Option<Control> {
        let name = results.names[result.ticket.unwrap().0 as usize].clone();
        results.add(&name, result.command.as_ref().unwrap());
        None
    }

    fn seal(&mut self) -> Votes {
        Votes { is_fast: R::IS_FAST, decisions: self.seal(), ..Votes::default() }
    }

    fn check_end(&self, set: &Acceptors, results: &Results) {
        assert_eq!(*set.values(), results.known, "a chosen value is lost");
        for (name, _) in self.names().filter(|(_, is_chosen)| *is_chosen) {
            assert_eq!(self.chosen(name), set.values().get(&**name));
        }
    }
}

impl Protocol for Transactions<paxos_commit::Role> {
    fn configure(node: NodeId, acceptors: Members) -> Self::Config {
        paxos_commit::Config::builder(node, acceptors).build().unwrap()
    }

    fn call(
        node: NodeId,
        set: &Acceptors,
        results: &mut Results,
        random: &mut Random,
    ) -> Option<HostControl> {
        let participants: Members =
            set.members().voters().filter(|_| random.below(3) == 0).collect();
        let number = results.unprepared.len();
        let transaction = Transaction::new(node, participants)?;
        results.unprepared.push(transaction.participants().voters().collect());
        let id = TransactionId(number as u128);
        let ticket = Ticket(number as u64);
        Some(HostControl::Begin { id, ticket, transaction })
    }

    fn on_result(node: NodeId, result: &Decided, results: &mut Results) -> Option<HostControl> {
        match Report::read(result).unwrap() {
            Report::VoteRequested(id) => {
                // Like a real host, this one votes to commit only once.
                let unprepared = &mut results.unprepared[id.0 as usize];
                let refuses =
                    (id.0 as u64 + node.number()).is_multiple_of(9) || !unprepared.contains(&node);
                unprepared.retain(|waiting| *waiting != node || refuses);
                let (vote, note) =
                    if refuses { (Vote::Aborted, "") } else { (Vote::Prepared, "work") };
                Some(HostControl::Vote { id, vote, note: note.into() })
            }
            Report::Decided(id, decision, note) => {
                // Without a note there is no work: a late message may repeat a deleted transaction.
                if !note.is_empty() {
                    results.add_decision(id.0 as usize, decision);
                }
                Some(HostControl::CarriedOut { id })
            }
            Report::Answer(ticket, decision) => {
                results.add_decision(ticket.0 as usize, decision.unwrap());
                None
            }
        }
    }

    fn seal(&mut self) -> Votes {
        Votes { commits: self.seal(), ..Votes::default() }
    }

    fn conclude(&mut self, set: &Acceptors) {
        self.conclude(set.committed());
    }

    fn check_end(&self, _: &Acceptors, _: &Results) {
        assert_eq!(self.ids().next(), None, "a transaction has not ended");
    }
}
