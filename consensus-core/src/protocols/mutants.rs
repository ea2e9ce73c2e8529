//! The list of all known bugs that can be put back.

use std::{fmt, str::FromStr};

use crate::{
    protocols::{
        atomic_commit, directory, eventual, multi_paxos, pbft, raft, regions,
        single_decree::{fast_paxos, paxos},
    },
    state::replica,
};

/// Creates [`Bug`] from the parts that have known bugs. Each part names the function that returns
/// the script or test for a rule.
macro_rules! known_bugs {
    ($($(#[$attribute:meta])* $part:ident($mutant:ty), $pinned_by:ident $(, if $feature:literal)?;)+) => {
        /// A known bug of any part.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug {
            $($(#[$attribute])* $(#[cfg(feature = $feature)])? $part($mutant),)+
        }

        impl Bug {
            /// Returns all bugs.
            pub fn all() -> impl Iterator<Item = Self> {
                let none = std::iter::empty();
                $($(#[cfg(feature = $feature)])?
                let none = none.chain(<$mutant>::ALL.iter().copied().map(Self::$part));)+
                none
            }

            /// Returns the name, which is unique.
            pub fn name(self) -> &'static str {
                match self {
                    $($(#[cfg(feature = $feature)])? Self::$part(mutant) => mutant.name(),)+
                }
            }

            /// Returns whether a few thousand random runs do not show the bug reliably.
            pub fn is_seldom(self) -> bool {
                match self {
                    $($(#[cfg(feature = $feature)])? Self::$part(mutant) => mutant.is_seldom(),)+
                }
            }

            /// Returns the rule that is broken.
            pub fn rule(self) -> &'static str {
                match self {
                    $($(#[cfg(feature = $feature)])? Self::$part(mutant) => mutant.rule(),)+
                }
            }

            /// Returns the golden script or the test that checks the rule.
            pub fn pinned_by(self) -> &'static str {
                match self {
                    $($(#[cfg(feature = $feature)])? Self::$part(mutant) => mutant.$pinned_by(),)+
                }
            }
        }
    };
}

known_bugs! {
    /// Of Raft.
    Raft(raft::Mutant), script;
    /// Of the replica, which applies commands.
    Replica(replica::Mutant), test;
    /// Of Paxos.
    Paxos(paxos::Mutant), script;
    /// Of Multi-Paxos.
    MultiPaxos(multi_paxos::Mutant), script;
    /// Of Fast Paxos.
    FastPaxos(fast_paxos::Mutant), script;
    /// Of Paxos Commit.
    PaxosCommit(atomic_commit::paxos_commit::Mutant), test;
    /// Of three-phase commit.
    ThreePhaseCommit(atomic_commit::three_phase::Mutant), test;
    /// Of PBFT.
    Pbft(pbft::Mutant), test;
    /// Of eventual groups.
    Eventual(eventual::Mutant), test;
    /// Of the directory.
    Directory(directory::Mutant), test;
    /// Of regions.
    Regions(regions::Mutant), test;
    /// Of the hand-over.
    Ranges(crate::state::spans::Mutant), test;
    /// Of Zab.
    Zab(super::zab::Mutant), script, if "zab";
    /// Of EPaxos.
    EPaxos(super::epaxos::Mutant), script, if "epaxos";
}

impl Bug {
    /// Returns the bugs that a group under Raft can show.
    pub fn of_raft() -> impl Iterator<Item = Self> {
        raft::Mutant::ALL.iter().copied().map(Self::Raft).chain(Self::of_hosts())
    }

    /// Returns the bugs of replicas that the core's simulator shows, with any protocol.
    pub fn of_hosts() -> impl Iterator<Item = Self> {
        let mutants = replica::Mutant::ALL.iter().copied();
        mutants.filter(|mutant| !mutant.needs_whole_nodes()).map(Self::Replica)
    }

    /// Returns the bugs that a decision by Paxos can show.
    pub fn of_paxos() -> impl Iterator<Item = Self> {
        paxos::Mutant::ALL.iter().copied().map(Self::Paxos)
    }

    /// Returns the bugs that only a group under Multi-Paxos can show.
    pub fn of_multi_paxos() -> impl Iterator<Item = Self> {
        multi_paxos::Mutant::ALL.iter().copied().map(Self::MultiPaxos)
    }

    /// Returns the bugs that a decision by Fast Paxos can show.
    pub fn of_fast_paxos() -> impl Iterator<Item = Self> {
        fast_paxos::Mutant::ALL.iter().copied().map(Self::FastPaxos)
    }

    /// Returns the bugs that an eventual group can show.
    pub fn of_eventual() -> impl Iterator<Item = Self> {
        eventual::Mutant::ALL.iter().copied().map(Self::Eventual)
    }
}

impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// No known bug has the requested name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no known bug is called {name:?}")]
pub struct UnknownBug {
    /// The name.
    pub name: String,
}

impl FromStr for Bug {
    type Err = UnknownBug;

    fn from_str(name: &str) -> Result<Self, UnknownBug> {
        let bug = Self::all().find(|bug| bug.name() == name);
        bug.ok_or_else(|| UnknownBug { name: name.to_owned() })
    }
}
