//! For a few ballots, the slot up to which all slots are known to be chosen.

use super::ballot::Ballot;
use crate::contract::log::Index;

/// Pairs of a ballot and a slot: all slots up to this one are chosen under the ballot. There is one
/// pair for each recent leader, so mostly one.
#[derive(Clone, Debug, Default)]
pub(super) struct ChosenWatermarks(Vec<(Ballot, Index)>);

impl From<Vec<(Ballot, Index)>> for ChosenWatermarks {
    fn from(watermarks: Vec<(Ballot, Index)>) -> Self {
        Self(watermarks)
    }
}

impl ChosenWatermarks {
    /// Notes that all slots up to `upto` are chosen under a ballot. A lower slot than before has no
    /// effect.
    pub(super) fn note(&mut self, ballot: Ballot, upto: Index) {
        match self.0.iter_mut().find(|(other, _)| *other == ballot) {
            Some((_, known)) => *known = upto.max(*known),
            None => self.0.push((ballot, upto)),
        }
    }

    /// Returns the slot up to which values accepted in a ballot are known to be chosen.
    pub(super) fn under(&self, ballot: Ballot) -> Index {
        let mark = self.0.iter().find(|(other, _)| *other == ballot);
        mark.map(|(_, upto)| *upto).unwrap_or_default()
    }

    /// Returns the pair with the highest slot, and of those the one with the latest ballot.
    pub(super) fn highest_with_ballot(&self) -> Option<(Ballot, Index)> {
        self.0.iter().copied().max_by_key(|(ballot, upto)| (*upto, *ballot))
    }

    /// Returns the slot up to which all slots are known to be chosen, under any ballot.
    pub(super) fn highest(&self) -> Index {
        self.0.iter().map(|(_, upto)| *upto).max().unwrap_or_default()
    }

    /// Returns all pairs.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Ballot, Index)> + '_ {
        self.0.iter().copied()
    }

    /// Removes all pairs with slots up to `upto`.
    pub(super) fn forget(&mut self, upto: Index) {
        self.0.retain(|(_, known)| *known > upto);
    }

    /// Removes the pair of a ballot.
    pub(super) fn remove(&mut self, ballot: Ballot) {
        self.0.retain(|(other, _)| *other != ballot);
    }
}
