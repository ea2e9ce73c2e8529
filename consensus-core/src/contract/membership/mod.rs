//! The configuration of a group: its voters, its learners, and the ids of removed members
//! (dissertation 4.3).
//!
//! While voters change, the configuration is joint: two sets of voters decide together, each by its
//! own majority.

pub(crate) mod change;
pub(crate) mod voters;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{Hash, Hasher},
    sync::{Arc, LazyLock},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    base::codec::{
        Decode, DecodeError, Encode, put_bytes, put_u32, put_u64, take_bytes, take_u8, take_u32,
        take_u64,
    },
    contract::{
        membership::voters::{Members, NodeId},
        quorum::{Quorum, Tally, Verdict},
    },
};

/// The members of a group. Clones share memory, so they are cheap.
///
/// It is empty on a node that will join and has received nothing from the group yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership(
    /// `None` if the membership is empty, so that a default status needs no allocation.
    Option<Arc<Parts>>,
);

static EMPTY: LazyLock<Parts> = LazyLock::new(Parts::default);

impl Hash for Membership {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.parts().hash(state);
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Parts {
    /// The voters; in a joint configuration, the new ones.
    pub(crate) voters: Members,
    /// The previous voters, while the configuration is joint.
    pub(crate) outgoing: Members,
    /// Members that do not vote, or will not vote once the configuration is no longer joint.
    pub(crate) learners: BTreeSet<NodeId>,
    /// Learners that will become voters when they have caught up, each with the member that it will
    /// replace, if any.
    pub(crate) joining: BTreeMap<NodeId, Option<NodeId>>,
    /// Members that store no commands.
    pub(crate) witnesses: BTreeSet<NodeId>,
    /// Ids of members that were removed.
    pub(crate) retired: BTreeSet<NodeId>,
    /// The addresses of members.
    pub(crate) contacts: BTreeMap<NodeId, String>,
}

impl From<Members> for Membership {
    fn from(voters: Members) -> Self {
        Self::of(Parts { voters, ..Parts::default() })
    }
}

impl Membership {
    pub(crate) fn of(parts: Parts) -> Self {
        Self((parts != *EMPTY).then(|| Arc::new(parts)))
    }

    pub(crate) fn parts(&self) -> &Parts {
        self.0.as_deref().unwrap_or_else(|| &EMPTY)
    }

    /// Returns the same membership with the address `contact` for the member `node`. The core never
    /// uses addresses.
    #[must_use]
    pub fn with_contact(mut self, node: NodeId, contact: impl Into<String>) -> Self {
        let contact = contact.into();
        if self.is_member(node)
            && !contact.is_empty()
            && let Some(parts) = &mut self.0
        {
            Arc::make_mut(parts).contacts.insert(node, contact);
        }
        self
    }

    /// Returns the same membership with the member `node` as a witness, which stores no commands.
    #[must_use]
    pub fn with_witness(mut self, node: NodeId) -> Self {
        if self.is_member(node)
            && let Some(parts) = &mut self.0
        {
            Arc::make_mut(parts).witnesses.insert(node);
        }
        self
    }

    /// Returns the same membership, with those of `nodes` as learners that are no members.
    #[must_use]
    pub fn with_learners(self, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let mut parts = self.parts().clone();
        parts.learners.extend(nodes.into_iter().filter(|node| !self.is_member(*node)));
        Self::of(parts)
    }

    /// Returns the voters of this membership that `stays` accepts, as a membership of its own.
    #[doc(hidden)]
    #[must_use]
    pub fn with_only_voters(&self, stays: impl Fn(NodeId) -> bool) -> Self {
        Members::from_iter(self.voters().voters().filter(|voter| stays(*voter))).into()
    }

    /// Returns the same membership, in which the ids `removed` can never be used.
    #[must_use]
    pub fn with_retired(self, removed: impl IntoIterator<Item = NodeId>) -> Self {
        let mut parts = self.parts().clone();
        parts.retired.extend(removed.into_iter().filter(|node| !self.is_member(*node)));
        Self::of(parts)
    }

    /// Returns the voters; in a joint configuration, the new ones.
    pub fn voters(&self) -> &Members {
        &self.parts().voters
    }

    /// Returns the previous voters during a change, else an empty set.
    pub fn outgoing(&self) -> &Members {
        &self.parts().outgoing
    }

    /// Returns the members that do not vote, or will not vote after the change under way.
    pub fn learners(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.parts().learners.iter().copied()
    }

    /// Returns the learners that will become voters when they have caught up, each with the member
    /// that it will replace, if any.
    pub fn joining(&self) -> impl Iterator<Item = (NodeId, Option<NodeId>)> + '_ {
        self.parts().joining.iter().map(|(node, replaced)| (*node, *replaced))
    }

    /// Returns the ids of removed members. They must never be used again.
    pub fn retired(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.parts().retired.iter().copied()
    }

    /// Returns every member in ascending order: voters of either half, and learners.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + use<> {
        let Parts { voters, outgoing, learners, .. } = self.parts();
        let voters = voters.voters().chain(outgoing.voters());
        voters.chain(learners.iter().copied()).collect::<BTreeSet<_>>().into_iter()
    }

    /// Returns the address of `node`, if known.
    pub fn contact(&self, node: NodeId) -> Option<&str> {
        self.parts().contacts.get(&node).map(String::as_str)
    }

    /// Returns whether two sets of voters decide together (dissertation 4.3).
    pub fn is_joint(&self) -> bool {
        !self.parts().outgoing.is_empty()
    }

    /// Returns whether there are no members, as on a node that has not joined yet.
    pub fn is_empty(&self) -> bool {
        self.parts().voters.is_empty() && self.parts().learners.is_empty()
    }

    /// Returns whether `node` is a voter in either half.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.parts().voters.is_voter(node) || self.parts().outgoing.is_voter(node)
    }

    /// Returns whether `node` is a member without a vote.
    pub fn is_learner(&self, node: NodeId) -> bool {
        self.parts().learners.contains(&node) && !self.is_voter(node)
    }

    /// Returns whether `node` is a member.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.is_voter(node) || self.parts().learners.contains(&node)
    }

    /// Returns whether `node` is a witness, which stores no commands.
    pub fn is_witness(&self, node: NodeId) -> bool {
        self.parts().witnesses.contains(&node)
    }

    /// Returns whether `node` was removed. Its id must never be used again.
    pub fn is_retired(&self, node: NodeId) -> bool {
        self.parts().retired.contains(&node)
    }

    /// Returns whether `node` is the only voter.
    pub fn is_alone(&self, node: NodeId) -> bool {
        let mut others = self.parts().voters.voters().chain(self.parts().outgoing.voters());
        self.parts().voters.is_voter(node) && others.all(|voter| voter == node)
    }

    /// Returns the members as text for people: `1 2 3`, or `1 2 4 <- 1 2 3` if it is joint, then
    /// the learners, as `+5`.
    pub fn describe(&self) -> String {
        let name = |node: NodeId| {
            let witness = if self.is_witness(node) { "w" } else { "" };
            format!("{}{witness}", node.number())
        };
        let list = |half: &Members| half.voters().map(name).collect::<Vec<_>>().join(" ");
        let mut text = list(self.voters());
        if self.is_joint() {
            text = format!("{text} <- {}", list(self.outgoing()));
        }
        for learner in self.learners() {
            let joins = if self.parts().joining.contains_key(&learner) { "^" } else { "" };
            text = format!("{text} +{}{joins}", name(learner));
        }
        text
    }

    /// Returns the result of a vote: won if it is won in both halves, lost if it is lost in either.
    pub fn verdict(&self, tally: &Tally) -> Verdict {
        Quorum::of(self).verdict(tally)
    }

    /// Returns the largest value that a majority of each half has reached, where `reached` returns
    /// the value of a node.
    pub fn reached_by_majority<T: Ord + Copy + Default>(
        &self,
        reached: impl FnMut(NodeId) -> T,
    ) -> T {
        Quorum::of(self).reached(reached)
    }
}

/// The flags of a member in the encoding.
const VOTER: u8 = 1;
const OUTGOING: u8 = 2;
const LEARNER: u8 = 4;
const JOINING: u8 = 8;
const WITNESS: u8 = 16;

impl Encode for Membership {
    fn encode(&self, out: &mut Vec<u8>) {
        let Parts { voters, outgoing, learners, joining, witnesses, retired, contacts } =
            self.parts();
        let members: Vec<NodeId> = self.members().collect();
        put_u32(out, members.len() as u32);
        for node in members {
            let flag_if = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
            put_u64(out, node.number());
            out.push(
                flag_if(voters.is_voter(node), VOTER)
                    | flag_if(outgoing.is_voter(node), OUTGOING)
                    | flag_if(learners.contains(&node), LEARNER)
                    | flag_if(joining.contains_key(&node), JOINING)
                    | flag_if(witnesses.contains(&node), WITNESS),
            );
            if let Some(replaced) = joining.get(&node) {
                put_u64(out, replaced.map_or(0, NodeId::number));
            }
            put_bytes(out, contacts.get(&node).map_or(&[], String::as_bytes));
        }
        put_u32(out, retired.len() as u32);
        for node in retired {
            put_u64(out, node.number());
        }
    }
}

impl Decode for Membership {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let mut parts = Parts::default();
        let mut voters = BTreeSet::new();
        let mut outgoing = BTreeSet::new();
        let mut last = None;
        for _ in 0..take_u32(input)? {
            let node = take_node(input)?;
            let flags = take_u8(input)?;
            let has = |flag: u8| flags & flag != 0;
            let is_known = flags <= VOTER | OUTGOING | LEARNER | JOINING | WITNESS;
            // Each entry must be a voter or a learner, and only learners can be joining.
            let is_member = has(VOTER) || has(OUTGOING) || has(LEARNER);
            // Members are in ascending order, so a membership has only one encoding.
            let follows = last < Some(node);
            last = Some(node);
            let is_contradictory = (has(VOTER) && has(LEARNER)) || (has(JOINING) && !has(LEARNER));
            if !is_known || !follows || !is_member || is_contradictory {
                return Err(DecodeError::Invalid("member"));
            }
            if has(VOTER) {
                voters.insert(node);
            }
            if has(OUTGOING) {
                outgoing.insert(node);
            }
            if has(LEARNER) {
                parts.learners.insert(node);
            }
            if has(WITNESS) {
                parts.witnesses.insert(node);
            }
            if has(JOINING) {
                parts.joining.insert(node, NodeId::new(take_u64(input)?));
            }
            let contact = String::from_utf8(take_bytes(input)?.to_vec());
            let contact = contact.map_err(|_| DecodeError::Invalid("contact"))?;
            if !contact.is_empty() {
                parts.contacts.insert(node, contact);
            }
        }
        for _ in 0..take_u32(input)? {
            let node = take_node(input)?;
            if parts.retired.last().is_some_and(|last| *last >= node) {
                return Err(DecodeError::Invalid("member that was removed"));
            }
            parts.retired.insert(node);
        }
        parts.voters = voters.into_iter().collect();
        parts.outgoing = outgoing.into_iter().collect();
        Ok(Self::of(parts))
    }
}

/// Reads the id of a node.
pub(crate) fn take_node(input: &mut Bytes) -> Result<NodeId, DecodeError> {
    NodeId::new(take_u64(input)?).ok_or(DecodeError::Invalid("node id"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).expect("tests use positive ids")
    }

    fn members(numbers: &[u64]) -> Members {
        numbers.iter().copied().map(node).collect()
    }

    fn joint(voters: &[u64], outgoing: &[u64]) -> Membership {
        let voters = members(voters);
        let outgoing = members(outgoing);
        Membership::of(Parts { voters, outgoing, ..Parts::default() })
    }

    // Goal: what decides in a joint configuration decides in each half, whatever the halves have in
    // common (dissertation 4.3).
    // Method: every set of voters, against every set that wins in one half alone.
    #[test]
    fn joint_quorums_intersect_those_of_each_half() {
        let halves: [(&[u64], &[u64]); 4] = [
            (&[1, 2, 3], &[1, 2, 3, 4, 5]),
            (&[3, 4, 5], &[1, 2, 3]),
            (&[4, 5], &[1, 2, 3]),
            (&[1], &[1, 2]),
        ];
        let wins = |set: u32, membership: &Membership| {
            let mut tally = Tally::default();
            for number in (1..=5).filter(|number| set >> number & 1 == 1) {
                tally.count(node(number), true);
            }
            membership.verdict(&tally) == Verdict::Won
        };
        for (voters, outgoing) in halves {
            let both = joint(voters, outgoing);
            for alone in [joint(voters, &[]), joint(outgoing, &[])] {
                for (left, right) in
                    (0..64).flat_map(|left| (0..64).map(move |right| (left, right)))
                {
                    let apart = wins(left, &both) && wins(right, &alone) && left & right == 0;
                    assert!(!apart, "{left:b} decides under {both:?}, {right:b} under {alone:?}");
                }
            }
        }
    }

    // Goal: R7, a half with a single voter decides nothing for the other half.
    #[test]
    fn half_of_one_voter_does_not_decide_alone() {
        let membership = joint(&[1, 2, 3], &[1]);
        let only_first = |voter: NodeId| u64::from(voter == node(1)) * 9;
        assert_eq!(membership.reached_by_majority(only_first), 0);
        assert_eq!(membership.reached_by_majority(|voter| 9 - voter.number()), 7);
        assert!(!membership.is_alone(node(1)));
    }

    // Goal: without voters no vote is won, and no value is reached.
    #[test]
    fn empty_membership_decides_nothing() {
        let mut tally = Tally::default();
        tally.count(node(1), true);
        assert_eq!(Membership::default().verdict(&tally), Verdict::Lost);
        assert_eq!(Membership::default().reached_by_majority(|_| 5_u64), 0);
    }

    // Goal: a membership comes back from its encoding as it was, and no bytes make one that nobody
    // could have written.
    // Method: one with a member of each kind; then each byte of it changed, and each cut.
    #[test]
    fn membership_encoding_round_trips() {
        let parts = Parts {
            voters: members(&[1, 2, 9]),
            outgoing: members(&[1, 2, 3]),
            learners: [node(3), node(4)].into(),
            joining: [(node(4), Some(node(2)))].into(),
            witnesses: [node(9)].into(),
            retired: [node(5), node(6)].into(),
            contacts: [(node(9), "127.0.0.1:7109".to_owned())].into(),
        };
        let membership = Membership::of(parts);
        let bytes = membership.encoded();
        assert_eq!(Membership::decode_all(bytes.clone().into()), Ok(membership.clone()));
        for at in 0..bytes.len() {
            assert!(Membership::decode_all(bytes[..at].to_vec().into()).is_err(), "cut at {at}");
            let mut changed = bytes.clone();
            changed[at] ^= 0x55;
            if let Ok(other) = Membership::decode_all(changed.into()) {
                assert_eq!(Membership::decode_all(other.encoded().into()), Ok(other));
            }
        }
    }
}
