//! The directory: the state of a small Raft group that every node of a cluster runs.
//!
//! It stores the members of the cluster, the first members of each group, the map of regions, and
//! the acceptors of decisions and Paxos Commit. So nothing depends on the cluster's founders.
//!
//! * `founding.rs`: how the nodes agree on the first members of the directory itself.
//! * `members.rs`: how the members follow those of the groups.
//! * `acceptors.rs`: how one set of acceptors replaces another.
//!
//! Until a founder knows of the directory, it starts a new group with the founders. Then it stops
//! doing so, and *enrolls*: it lists the groups that it knows. The directory names the first
//! members of a group only after all nodes have enrolled. So no group has two origins.
//!
//! This module is for the framework's host. Programs do not use it.

mod acceptors;
mod founding;
mod members;
mod mutant;
mod votes;
#[cfg(feature = "mutants")]
mod wrong;

use std::collections::{BTreeMap, BTreeSet};

pub use acceptors::{Acceptors, ReportPart};
pub use founding::Founding;
pub use members::members_of_groups;
#[cfg(not(feature = "mutants"))]
pub(crate) use mutant::Mutant;
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
use serde::{Deserialize, Serialize};
pub use votes::{CommitVote, DecisionVote, Rank, Votes, Voting, pick_values};

use super::regions::{self, RegionMap};
use crate::{
    base::{bug_switch::Bugs, interface::Interface},
    contract::{
        membership::{
            Membership, Parts,
            change::Change,
            voters::{Members, NodeId},
        },
        process::GroupId,
    },
    state::state_machine::{Cx, StateMachine},
};

/// The first members of a group. They never change. All later members start without a membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// The nodes that founded the cluster.
    Founders,
    /// The members that the cluster had when the group was added.
    Members(Membership),
}

/// The state of the directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    /// Empty until the first node has enrolled.
    members: Membership,
    /// The first members of the directory that have neither enrolled nor left.
    unenrolled: BTreeSet<NodeId>,
    groups: BTreeMap<GroupId, Origin>,
    acceptors: Acceptors,
    #[serde(default, skip_serializing_if = "crate::state::fields::is_default")]
    regions: RegionMap,
    #[serde(skip)]
    bugs: Bugs<Mutant>,
}

/// A command of the directory. It has no effect unless it fits the present state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Command {
    /// A node no longer starts new groups with the founders.
    Enroll {
        /// The node.
        node: NodeId,
        /// The members that the cluster had when the directory was founded.
        first: Membership,
        /// The founders of the cluster, if the node is one of them.
        founders: Members,
        /// The groups of which the node knows that they began with the founders.
        groups: Vec<GroupId>,
    },
    /// Names the first members of new groups, each with whether its protocol has witnesses.
    AddGroups(Vec<(GroupId, bool)>),
    /// Takes over the additions, promotions and removals of a membership.
    Follow(Membership),
    /// Makes a voter a learner.
    Demote(NodeId),
    /// Stores a part of the votes of a sealed acceptor.
    Report(ReportPart),
    /// Replaces the set of acceptors with this number, although too few of them are left.
    AcceptLoss(u64),
    /// Changes the map of regions. All members must know regions.
    Regions(Vec<regions::Command>),
    /// Begins to replace the set of acceptors with this number, which decides its open transactions.
    /// All members must know version 8 of the framework.
    CloseAcceptors(u64),
}

impl Directory {
    /// Puts a known bug back, for tests that must find it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn with_mutant(self, mutant: Mutant) -> Self {
        Self { bugs: Bugs::only(mutant), ..self }
    }

    /// Returns the members of the cluster.
    pub fn members(&self) -> &Membership {
        &self.members
    }

    /// Returns the origin of a group, unless the group is new.
    pub fn origin(&self, group: GroupId) -> Option<&Origin> {
        self.groups.get(&group)
    }

    /// Returns the acceptors of decisions and Paxos Commit.
    pub fn acceptors(&self) -> &Acceptors {
        &self.acceptors
    }

    /// Returns the map of regions.
    pub fn regions(&self) -> &RegionMap {
        &self.regions
    }

    /// Returns whether a node has yet to enroll.
    pub fn awaits(&self, node: NodeId) -> bool {
        self.members.is_empty() || self.unenrolled.contains(&node)
    }

    /// Returns whether all nodes have enrolled.
    pub fn is_complete(&self) -> bool {
        !self.members.is_empty() && self.unenrolled.is_empty()
    }

    /// Returns whether the acceptors cannot be replaced without the votes of removed nodes.
    pub fn lacks_acceptors(&self) -> bool {
        self.acceptors.is_closed()
            && self.acceptors.awaited().all(|node| !self.members.is_member(node))
    }

    /// Returns the command that makes the present members the first members of new groups. Each of
    /// `groups` comes with whether its protocol has witnesses. Returns `None` if no group is ready,
    /// or a node has yet to enroll.
    ///
    /// A group is ready once a majority of the voters hosts it. Otherwise it could not begin, and
    /// so could not follow later changes of the members.
    pub fn add_groups(
        &self,
        mut groups: Vec<(GroupId, bool)>,
        is_hosted: impl Fn(GroupId, NodeId) -> bool,
    ) -> Option<Command> {
        let voters = self.members.voters();
        groups.retain(|(group, _)| {
            let hosts = voters.voters().filter(|node| is_hosted(*group, *node));
            hosts.count() >= voters.majority()
        });
        (self.is_complete() && !groups.is_empty()).then_some(Command::AddGroups(groups))
    }

    /// Applies a committed command, or ignores it if it does not fit the present state. If the
    /// voters then differ from the acceptors, this also begins to replace the acceptors.
    pub fn execute(&mut self, command: Command) {
        match command {
            Command::Enroll { node, first, founders, groups } => {
                self.on_enroll(node, first, groups);
                self.acceptors.set_founders(founders);
            }
            // The members are unknown until the first node has enrolled.
            _ if self.members.is_empty() => return,
            Command::AddGroups(groups) => self.on_add_groups(groups),
            Command::Follow(view) => self.members = self.followed(&view),
            Command::Demote(node) => {
                if let Ok(members) = (Change::Demote { node }).apply(&self.members) {
                    self.members = members;
                }
            }
            Command::Report(part) => {
                self.acceptors.on_report(part, self.members.voters(), self.bugs);
            }
            // Until all nodes have enrolled, it is unknown which groups exist.
            Command::Regions(_) if !self.is_complete() => {}
            Command::Regions(commands) => {
                let exists = |group| self.groups.contains_key(&group);
                for command in commands {
                    self.regions.execute(command, &self.members, &exists);
                }
            }
            Command::CloseAcceptors(set) if set == self.acceptors.number() => {
                self.acceptors.close()
            }
            Command::CloseAcceptors(_) => {}
            Command::AcceptLoss(set) => {
                // The number keeps a late or repeated command from replacing a later set.
                if set == self.acceptors.number() && self.lacks_acceptors() {
                    self.acceptors.replace(self.members.voters(), self.bugs);
                }
            }
        }
        // A node that was removed before it enrolled must not hold up new groups for ever.
        self.unenrolled.retain(|node| self.members.is_member(*node));
        self.close_outdated_acceptors();
    }

    /// Begins to replace the acceptors if they are not the voters of the cluster.
    fn close_outdated_acceptors(&mut self) {
        // A founder names the first set when it enrolls. If no founder is left, the set stays
        // unknown, and is closed once all nodes have enrolled.
        let awaits_founder = self.acceptors.members().is_empty() && !self.is_complete();
        if !awaits_founder && self.acceptors.members() != self.members.voters() {
            self.acceptors.close();
        }
    }

    /// Records that `node` no longer starts new groups with the founders. The `groups` have already
    /// begun that way, and storing their origin keeps `AddGroups` from giving them another. `first`
    /// has the members that founded the directory.
    fn on_enroll(&mut self, node: NodeId, first: Membership, groups: Vec<GroupId>) {
        // The first node that enrolls says which others must do so.
        if self.members.is_empty() {
            self.unenrolled = first.members().collect();
            self.members = first;
        }
        self.unenrolled.remove(&node);
        for group in groups {
            self.groups.entry(group).or_insert(Origin::Founders);
        }
    }

    /// Stores the present members as the origin of each group that has none, so that all nodes
    /// start it with the same members. If a group's protocol has no witnesses, the cluster's
    /// witnesses become ordinary members of it.
    fn on_add_groups(&mut self, groups: Vec<(GroupId, bool)>) {
        // A node that has not enrolled may still start one of these groups with the founders.
        if !self.is_complete() && !self.bugs.has(Mutant::GroupAddedEarly) {
            return;
        }
        for (group, has_witnesses) in groups {
            // The map of regions names the first members of a region.
            if self.regions.regions.contains_key(&group) {
                continue;
            }
            let members =
                if has_witnesses { self.members.clone() } else { without_witnesses(&self.members) };
            self.groups.entry(group).or_insert(Origin::Members(members));
        }
    }
}

/// Returns a membership in which the witnesses store the state, like all other members.
pub fn without_witnesses(members: &Membership) -> Membership {
    Membership::of(Parts { witnesses: BTreeSet::new(), ..members.parts().clone() })
}

impl StateMachine for Directory {
    type Command = Command;
    type Reply = ();
    type Query = ();
    type Answer = ();

    const IS_INTERNAL: bool = true;

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, _: &mut Cx, command: Command) {
        self.execute(command);
    }

    fn answer(&self, (): ()) {}
}
