//! The protocols that replicate groups. To add one, add it to the list in this file, and start its
//! roles as in `raft.rs`.

use std::str::FromStr;

use consensus_core::{
    Capability, LogProtocol,
    eventual::Machine,
    sim::{Faults, eventual_faults},
};

use crate::config::constants::NODES_MIN;

/// Generates [`Protocol`] and `with_protocol!` from a list of protocols. The first argument is a
/// dollar sign, which the generated macro needs.
macro_rules! protocols {
    ($d:tt $($(#[$cfg:meta])? $variant:ident = $name:literal, $process:ty, $what:literal;)+) => {
        /// A replication protocol.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum Protocol {
            $(#[doc = $what] $(#[$cfg])? $variant,)+
        }

        impl Protocol {
            /// The names of all protocols, with those whose Cargo feature is off.
            const NAMES: &'static [&'static str] = &[$($name),+];

            /// All protocols of this build.
            pub const SUPPORTED: &'static [Self] = &[$($(#[$cfg])? Self::$variant),+];

            /// Returns whether the protocol tolerates nodes that lie. It then needs keys, and four
            /// nodes or more.
            pub fn is_byzantine(self) -> bool {
                match self {
                    $($(#[$cfg])? Self::$variant => <$process as LogProtocol>::BYZANTINE,)+
                }
            }

            /// Returns the protocol's name as it is written in attributes and configuration.
            pub fn name(self) -> &'static str {
                match self {
                    $($(#[$cfg])? Self::$variant => $name,)+
                }
            }

            /// Returns a description of the protocol in one line.
            pub(crate) fn description(self) -> &'static str {
                match self {
                    $($(#[$cfg])? Self::$variant => $what,)+
                }
            }
        }

        /// Evaluates an expression in which a type name stands for the protocol's process.
        macro_rules! with_protocol {
            ($d protocol:expr, $d process:ident => $d value:expr) => {
                match $d protocol {
                    $($(#[$cfg])? $crate::config::protocols::Protocol::$variant => {
                        type $d process = $process;
                        $d value
                    })+
                }
            };
        }
        pub(crate) use with_protocol;
    };
}

protocols! { $
    Raft = "raft", consensus_core::raft::Raft, "Raft: a leader, majorities, crash faults.";
    MultiPaxos = "multi_paxos", consensus_core::multi_paxos::MultiPaxos,
        "Multi-Paxos: a leader, quorums of two sizes, crash faults.";
    Pbft = "pbft", consensus_core::pbft::Pbft, "PBFT: a primary, signatures, nodes that may lie.";
    // The process is that of the small log beside the data.
    Eventual = "eventual", consensus_core::raft::Raft,
        "Eventual consistency: no leader, writes on any node, states that merge.";
    #[cfg(feature = "zab")]
    Zab = "zab", consensus_core::zab::Zab, "Zab: ZooKeeper's protocol; a leader, crash faults.";
    #[cfg(feature = "epaxos")]
    EPaxos = "epaxos", consensus_core::epaxos::EPaxos,
        "EPaxos: no leader, one round trip from each node, crash faults.";
}

impl Protocol {
    /// The protocols that run any state on any cluster, without keys. [`Self::SUPPORTED`] also has
    /// the others.
    pub const ALL: [Self; 2] = [Self::Raft, Self::MultiPaxos];

    /// Returns what to do if `name` is a protocol that this build lacks.
    pub(crate) fn missing_feature(name: &str) -> Option<String> {
        (Self::NAMES.contains(&name) && name.parse::<Self>().is_err()).then(|| format!(
            "this program was built without {name}; add `features = [\"{name}\"]` to the line of \
             `consensus-actors` in its Cargo.toml"
        ))
    }

    /// Returns whether the protocol has a capability. PBFT and eventual groups check their own.
    #[doc(hidden)]
    pub fn has(self, capability: Capability) -> bool {
        self.check(capability).is_ok()
    }

    /// Checks that the protocol has a capability.
    pub(crate) fn check(self, capability: Capability) -> Result<(), &'static str> {
        capability.check(with_protocol!(self, P => P::LACKS))
    }

    /// Returns whether each node commits the commands of its own callers.
    pub(crate) fn is_leaderless(self) -> bool {
        !self.has(Capability::Leader)
    }

    pub(crate) fn voters_max(self) -> usize {
        with_protocol!(self, P => P::VOTERS_MAX)
    }

    /// Returns the faults that a simulation of the protocol can have.
    pub(crate) fn faults(self) -> Faults {
        if self == Self::Eventual {
            eventual_faults()
        } else {
            with_protocol!(self, P => P::faults())
        }
    }

    /// Returns the mergeable form of a state if the protocol needs it, or an error if there is none.
    pub(crate) fn machine_of(
        self,
        name: &str,
        merge: Option<Machine>,
    ) -> Result<Option<Machine>, String> {
        match merge {
            _ if self != Self::Eventual => Ok(None),
            Some(machine) => Ok(Some(machine)),
            None => Err(format!(
                "eventual needs a state that can be merged, and {name:?} is not one; use another \
                 protocol, or give it fields of `consensus_actors::eventual` and mark it \
                 `#[replica(protocol = eventual)]`"
            )),
        }
    }

    /// Checks that the protocol can replicate a state on so many nodes. `trusted` is a field of the
    /// state that is marked `trust`.
    pub(crate) fn check_group(self, nodes: u64, trusted: Option<&str>) -> Result<(), String> {
        let name = self.name();
        let most = self.voters_max();
        match trusted {
            _ if nodes > most as u64 => {
                Err(format!("{name} has at most {most} nodes, not {nodes}"))
            }
            _ if !self.is_byzantine() => Ok(()),
            Some(field) => Err(format!(
                "{name} compares the states of all nodes, but the field `{field}` is marked \
                 `trust` and may differ; use a deterministic type such as `BTreeMap`, or another \
                 protocol"
            )),
            None if nodes < NODES_MIN => Err(format!(
                "{name} needs at least {NODES_MIN} nodes to tolerate a faulty one, not {nodes}"
            )),
            None => Ok(()),
        }
    }

    /// Checks that the protocol has the effects that a state declares.
    pub(crate) fn check_effects(
        self,
        effects: consensus_core::effects::Options,
    ) -> Result<(), String> {
        let reason = if self == Self::Eventual && effects.events.or(effects.outbox).is_some() {
            "an eventual group has no events or messages; use a protocol with a log"
        } else if self.is_byzantine() && effects.outbox.is_some() {
            "one faulty node could forge messages, so pbft has none; remove `outbox`, or use raft"
        } else {
            return Ok(());
        };
        Err(reason.to_owned())
    }
}

impl FromStr for Protocol {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        Self::SUPPORTED.iter().copied().find(|protocol| protocol.name() == name).ok_or(())
    }
}
