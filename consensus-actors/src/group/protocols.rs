//! The protocols that replicate groups. To add one, add it to the list in this file, and start its
//! roles as in `raft.rs`.

use std::str::FromStr;

/// Generates [`Protocol`] and `with_protocol!` from a list of protocols. The first argument is a
/// dollar sign, which the generated macro needs.
macro_rules! protocols {
    ($d:tt $($variant:ident = $name:literal, $process:ty, $what:literal;)+) => {
        /// A replication protocol.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum Protocol {
            $(#[doc = $what] $variant,)+
        }

        impl Protocol {
            /// All protocols.
            pub const ALL: [Self; [$($name),+].len()] = [$(Self::$variant),+];

            /// Returns the protocol's name as it is written in attributes and configuration.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// Returns a description of the protocol in one line.
            pub(crate) fn description(self) -> &'static str {
                match self {
                    $(Self::$variant => $what,)+
                }
            }
        }

        /// Evaluates an expression in which a type name stands for the protocol's process.
        macro_rules! with_protocol {
            ($d protocol:expr, $d process:ident => $d value:expr) => {
                match $d protocol {
                    $($crate::Protocol::$variant => {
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
}

impl FromStr for Protocol {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        Self::ALL.into_iter().find(|protocol| protocol.name() == name).ok_or(())
    }
}
