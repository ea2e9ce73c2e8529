//! The handshake of an external client with a node.
//!
//! The client connects to the peer port and sends a greeting of its own kind. The greeting names a
//! group, and the state machine that the client expects in that group. The client need not know the
//! cluster's name. It learns the name from the first node, and insists on it from then on.

use std::{io, time::Duration};

use bytes::Bytes;
use consensus_core::{Interface, NodeId};
use serde::{Deserialize, Serialize};

use super::{
    handshake::{self, PROTOCOL_VERSION},
    stream::Stream,
};
use crate::base::error::Code;

/// Marks the greeting of an external client.
pub(super) const MAGIC: &str = "consensus-client";

/// A node of 0.1.4 sends vaguer errors about idempotency keys to a client without this feature.
const KEY_ANSWERS: &str = "key_answers";

/// The feature of clients that can call an eventual group.
const EVENTUAL: &str = "eventual";

/// The feature of clients that ask for the size of a family by its name.
const FAMILIES: &str = "families";

/// The feature of clients that want to know the version of the framework that the group uses.
const VERSIONS: &str = "versions";

/// The greatest length of an answer to a greeting.
const ANSWER_BYTES_MAX: usize = 16 << 10;

/// The greatest number of operations that are compared. Further operations of a client are not
/// checked.
const OPERATIONS_MAX: usize = 1_000;

/// A client's first frame.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Greeting {
    magic: String,
    version: u32,
    /// The cluster that the client wants, if it knows the name.
    cluster: Option<String>,
    pub(crate) group: String,
    /// The stable name of the state machine that the client expects.
    pub(crate) machine: String,
    /// The fingerprints of the operations without optional arguments that the client may call.
    pub(crate) operations: Vec<u64>,
    /// The client's features beyond this version: [`KEY_ANSWERS`].
    features: Vec<String>,
    /// The fingerprints of the operations with optional arguments, computed without these
    /// arguments.
    #[serde(default)]
    pub(crate) operations_needed: Vec<u64>,
    /// The keys of a client that signs its requests. They prove nothing, but show mistakes early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) keys: Option<NamedKeys>,
}

/// The public key of a client, and the digest of the nodes' keys that it has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NamedKeys {
    pub(crate) client: [u8; 32],
    pub(crate) keyring: [u8; 32],
    /// Whether the client can follow the proofs of later epochs.
    #[serde(default)]
    pub(crate) follows_proofs: bool,
}

impl Greeting {
    /// Makes the greeting of a client that may call all of `interface`.
    pub(crate) fn of(
        group: &str,
        machine: &str,
        interface: Interface,
        optional: fn(&str) -> &'static [&'static str],
    ) -> Self {
        let needed = interface.needed(optional).take(OPERATIONS_MAX);
        let (flexible, fixed): (Vec<_>, Vec<_>) =
            needed.partition(|(_, has_optional)| *has_optional);
        let fingerprints =
            |of: Vec<(u64, bool)>| of.into_iter().map(|(number, _)| number).collect();
        Self {
            magic: MAGIC.to_owned(),
            version: PROTOCOL_VERSION,
            cluster: None,
            group: group.to_owned(),
            machine: machine.to_owned(),
            operations: fingerprints(fixed),
            features: vec![KEY_ANSWERS.to_owned()],
            operations_needed: fingerprints(flexible),
            keys: None,
        }
    }

    /// Returns the same greeting for a client that can call an eventual group.
    pub(crate) fn knowing_eventual(mut self) -> Self {
        self.features.push(EVENTUAL.to_owned());
        self
    }

    /// Returns the same greeting for a client that can read items of
    /// [`Kind::Release`](super::Kind).
    pub(crate) fn knowing_versions(mut self) -> Self {
        self.features.push(VERSIONS.to_owned());
        self
    }

    /// Returns the same greeting for a client that may name a family.
    pub(crate) fn knowing_families(mut self) -> Self {
        self.features.push(FAMILIES.to_owned());
        self
    }

    pub(crate) fn knows_families(&self) -> bool {
        self.features.iter().any(|feature| feature == FAMILIES)
    }

    pub(super) fn knows_versions(&self) -> bool {
        self.features.iter().any(|feature| feature == VERSIONS)
    }

    pub(crate) fn knows_eventual(&self) -> bool {
        self.features.iter().any(|feature| feature == EVENTUAL)
    }

    /// Returns the same greeting for a client that insists on this cluster.
    pub(crate) fn for_cluster(mut self, cluster: Option<String>) -> Self {
        self.cluster = cluster;
        self
    }
}

/// The node's answer.
#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    Admitted(Host),
    Refused(Refusal),
}

/// Why a client is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Refusal {
    pub(crate) ground: Ground,
    /// What is wrong and what to do, in a sentence.
    pub(crate) reason: String,
}

/// The kinds of refusals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ground {
    OtherVersion,
    OtherCluster,
    OtherType,
    UnknownGroup,
    Starting,
    Stopping,
    TooManyClients,
    /// Sent only over TLS, which earlier releases lack.
    Forbidden,
}

impl Ground {
    /// Tells whether the same greeting will be refused again.
    pub(crate) fn is_permanent(self) -> bool {
        match self {
            Self::OtherVersion
            | Self::OtherCluster
            | Self::OtherType
            | Self::UnknownGroup
            | Self::Forbidden => true,
            Self::Starting | Self::Stopping | Self::TooManyClients => false,
        }
    }

    /// Returns the error code for users.
    pub(crate) fn code(self) -> Code {
        match self {
            Self::OtherVersion => Code::OtherVersion,
            Self::OtherCluster => Code::OtherCluster,
            Self::OtherType => Code::OtherType,
            Self::UnknownGroup => Code::UnknownGroup,
            Self::Forbidden => Code::Forbidden,
            Self::Starting => Code::Starting,
            Self::Stopping => Code::Stopping,
            Self::TooManyClients => Code::TooManyClients,
        }
    }
}

/// The node that a client has reached.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Host {
    pub(crate) cluster: String,
    pub(crate) node: NodeId,
    /// Whether the group is an eventual one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_eventual: bool,
    /// The number of groups, if the client has named a family with logs; otherwise 0.
    #[serde(default, skip_serializing_if = "consensus_core::is_default")]
    pub(crate) family_size: usize,
    /// For how long the group keeps an idempotency key. Earlier releases do not tell.
    #[serde(default)]
    pub(crate) key_lifetime: Option<Duration>,
}

/// Greets a node as a client. The inner error is the node's refusal.
///
/// # Errors
/// Any error of the socket, and [`io::ErrorKind::InvalidData`] if the answer is not from a node of
/// this framework.
pub(crate) async fn call(
    stream: &mut Stream,
    greeting: &Greeting,
) -> io::Result<Result<Host, Refusal>> {
    handshake::send(&mut stream.write, greeting).await?;
    let answer = handshake::receive(&mut stream.read, ANSWER_BYTES_MAX).await?;
    Ok(match handshake::parse(&answer)? {
        Answer::Admitted(host) => {
            stream.check_node(host.node).map_err(io::Error::other)?;
            Ok(host)
        }
        Answer::Refused(refusal) => Err(refusal),
    })
}

/// Reads a client's greeting, unless it is of another version.
pub(super) fn read(body: &Bytes, node: NodeId) -> io::Result<Result<Greeting, Refusal>> {
    /// The fields that every version of the greeting has.
    #[derive(Deserialize)]
    struct Versioned {
        version: u32,
    }
    let Versioned { version } = handshake::parse(body)?;
    if version == PROTOCOL_VERSION {
        return handshake::parse(body).map(Ok);
    }
    let reason = format!(
        "{node} uses version {PROTOCOL_VERSION} of the protocol, and the client uses version \
         {version}; build both from the same release"
    );
    Ok(Err(Refusal { ground: Ground::OtherVersion, reason }))
}

/// Checks whether the client wants this cluster.
pub(super) fn check_cluster(
    greeting: &Greeting,
    cluster: &str,
    node: NodeId,
) -> Result<(), Refusal> {
    match &greeting.cluster {
        Some(wanted) if wanted != cluster => {
            let reason = format!(
                "{node} belongs to cluster {cluster:?}, and the client expects {wanted:?}; give \
                 the client the addresses of {wanted:?}, or the name {cluster:?}"
            );
            Err(Refusal { ground: Ground::OtherCluster, reason })
        }
        Some(_) | None => Ok(()),
    }
}

/// Accepts a client.
pub(super) async fn admit(stream: &mut Stream, host: Host) -> io::Result<()> {
    handshake::send(&mut stream.write, &Answer::Admitted(host)).await
}

/// Refuses a client, and sends it the reason.
pub(super) async fn refuse(stream: &mut Stream, refusal: Refusal) -> io::Result<()> {
    let Refusal { ground, mut reason } = refusal;
    reason.truncate(reason.floor_char_boundary(ANSWER_BYTES_MAX - 256));
    handshake::send(&mut stream.write, &Answer::Refused(Refusal { ground, reason })).await
}
