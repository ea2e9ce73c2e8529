//! The observer's copy of the records that one role has written.

use std::collections::VecDeque;

use super::{Ballot, Number, Proposal, Record, record::AcceptedRecord};
use crate::{contract::process::Token, protocols::single_decree::Round};

/// The records of a role, and the state that its durable records describe.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskMirror {
    waiting: VecDeque<(Token, Record)>,
    /// The last round of a proposer.
    pub(super) round: Round,
    /// The last promise and the last accepted proposal of an acceptor.
    pub(super) promised: Option<Ballot>,
    pub(super) accepted: Option<Proposal>,
    /// The chosen proposal, as a learner knows it.
    pub(super) chosen: Option<Proposal>,
}

impl DiskMirror {
    /// Notes that the role handed a record to the host.
    pub(super) fn push(&mut self, token: Token, record: Record) {
        self.waiting.push_back((token, record));
    }

    /// Notes that records are durable. Returns the proposals in them that the acceptor accepted.
    pub(super) fn mark_durable(&mut self, upto: Token) -> Vec<Proposal> {
        let mut accepted = Vec::new();
        while let Some((_, record)) = self.waiting.pop_front_if(|(token, _)| *token <= upto) {
            match record {
                Record::Round(round) => self.round = round,
                Record::Promised(ballot) => self.promised = Some(ballot),
                AcceptedRecord(proposal) => {
                    self.promised = Some(proposal.number().ballot());
                    self.accepted = Some(proposal.clone());
                    accepted.push(proposal);
                }
                Record::Chosen(proposal) => self.chosen = Some(proposal),
            }
        }
        accepted
    }

    /// Forgets records that are not durable, as a crash does.
    pub(super) fn crash(&mut self) {
        self.waiting.clear();
    }

    /// Tells whether an acceptor can still accept a proposal of this number.
    pub(super) fn may_accept(&self, number: Number) -> bool {
        let is_free = self.promised.is_none_or(|promised| promised <= number.ballot());
        is_free && self.accepted.as_ref().is_none_or(|accepted| accepted.number() < number)
    }

    /// Describes the durable state of an acceptor in words.
    pub(super) fn describe(&self) -> String {
        let promised =
            self.promised.map_or_else(|| "nothing".to_owned(), |ballot| ballot.to_string());
        match &self.accepted {
            Some(proposal) => {
                let value = proposal.value.as_ref();
                let number = proposal.number();
                format!("promised {promised}, accepted {value:?} at {number}")
            }
            None => format!("promised {promised}, accepted nothing"),
        }
    }
}
