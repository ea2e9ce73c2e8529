//! The standing of a node in its cluster.

/// Whether this node is a member of its cluster, and if not, why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It is a member of some group.
    Member,
    /// It is not a member of any group yet, and waits to be added.
    Waiting,
    /// It was removed, as its own groups or a peer report.
    Removed,
    /// A peer refuses it as another incarnation, or belongs to a later restore of the cluster. Or
    /// most nodes use another protocol for one of its groups.
    Refused(String),
    /// Another process of the same node is running.
    Copy(String),
    /// Its disk has lost something that it had acknowledged, as a peer reported. It must never take
    /// part again.
    OldDisk(String),
}

impl Standing {
    /// Returns the name of the standing for tools.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Waiting => "waiting",
            Self::Removed => "removed",
            Self::Refused(_) | Self::Copy(_) | Self::OldDisk(_) => "refused",
        }
    }

    /// Returns why the node is refused, if it is.
    pub(crate) fn refusal(&self) -> Option<&str> {
        match self {
            Self::Refused(reason) | Self::Copy(reason) | Self::OldDisk(reason) => Some(reason),
            Self::Member | Self::Waiting | Self::Removed => None,
        }
    }
}
