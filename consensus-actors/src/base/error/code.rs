//! The codes of errors.

/// The kinds of errors. `CX1..` concern a call, `CX2..` a transaction, `CX4..` a node that cannot
/// start or continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum Code {
    /// CX101: no leader accepted the call before its deadline.
    NoLeader,
    /// CX102: the deadline passed after the command was sent.
    Deadline,
    /// CX103: the session expired while the command was retried.
    SessionExpired,
    /// CX110: too many calls are in flight.
    Busy,
    /// CX111: the leader's disk is full.
    StorageFull,
    /// CX112: the command is larger than a log entry may be.
    TooLarge,
    /// CX113: the state could not be proven to be as fresh as the query requires.
    TooStale,
    /// CX114: the node has not applied the entries that the query must see.
    Behind,
    /// CX115: the query requires a leader lease, but the group's members use no leases.
    NoLeases,
    /// CX120: only a voting member of the group can lead it.
    NotAVoter,
    /// CX121: the leader has received no recent message from a node that could take over.
    NoSuccessor,
    /// CX122: a transfer of leadership is in progress.
    TransferUnderWay,
    /// CX123: the chosen node did not become leader in time.
    TransferAborted,
    /// CX130: another membership change is in progress.
    ChangeUnderWay,
    /// CX131: the learner lacks too many log entries to become a voter.
    CatchingUp,
    /// CX132: the change would leave too few voters that are up, or too few acceptors are left.
    NoMajority,
    /// CX133: the id belonged to a member that was removed.
    IdUsed,
    /// CX134: the node is not a member of the group.
    NotAMember,
    /// CX135: the change is not possible with the current membership.
    BadChange,
    /// CX136: the node to be added cannot be reached, or cannot become a member.
    CannotJoin,
    /// CX138: a snapshot could not be taken.
    SnapshotFailed,
    /// CX140: the command panicked, or its encoded reply cannot be decoded to the same value. This
    /// happened on every replica. For a lookup, the index method has failed.
    Panicked,
    /// CX141: the command was applied before, and its reply is no longer stored.
    AlreadyAnswered,
    /// CX150: an argument is missing, unknown, or of the wrong type.
    InvalidArgument,
    /// CX151: the node hosts no such group.
    UnknownGroup,
    /// CX152: the group has no such command or query.
    UnknownOperation,
    /// CX153: the body is not JSON.
    MalformedBody,
    /// CX154: no such URL path.
    UnknownPath,
    /// CX155: the URL path requires another HTTP method.
    WrongMethod,
    /// CX156: the request comes from a web page of another machine.
    ForeignOrigin,
    /// CX157: no value has been decided under this name.
    Undecided,
    /// CX158: no such saga, or it ended so long ago that its record was removed.
    UnknownSaga,
    /// CX159: the current state of the saga does not allow the requested operation.
    OrderRefused,
    /// CX160: the idempotency key was used with another body.
    KeyReused,
    /// CX161: the idempotency key is invalid.
    InvalidKey,
    /// CX162: the commit token or cursor belongs to another group, or is invalid.
    ForeignToken,
    /// CX163: another saga holds a key that this saga requires.
    KeyHeld,
    /// CX170: the node is stopping.
    Stopping,
    /// CX171: the node has just started and may host the group soon.
    Starting,
    /// CX172: the node is not an active member of its cluster.
    NoPart,
    /// CX180: this program cannot decode the reply.
    Undecodable,
    /// CX190: no node answers at the address.
    Unreachable,
    /// CX191: the nodes use another version of the wire protocol.
    OtherVersion,
    /// CX192: the group has another type than the client.
    OtherType,
    /// CX193: the node has reached its maximum number of clients.
    TooManyClients,
    /// CX401: the data directory, or the called node, belongs to another cluster.
    OtherCluster,
    /// CX402: the data directory belongs to another node.
    OtherNode,
    /// CX403: the data directory is in use by another process.
    DirectoryInUse,
    /// CX404: an address cannot be listened on.
    AddressInUse,
    /// CX405: the configuration is invalid.
    Config,
    /// CX406: the journal is damaged.
    JournalCorrupt,
    /// CX407: the address is not a loopback address, and there is no TLS.
    NotLoopback,
    /// CX408: the node already hosts a group of this name.
    GroupExists,
    /// CX409: the disk failed.
    Disk,
    /// CX410: an error of the application.
    Application,
    // Codes that were added after the first release are last, because programs may use the numbers
    // of the other variants.
    /// CX116: not all members run a release that knows the command, or this version of the index.
    NotYet,
    /// CX117: no node can apply the group's commands.
    GroupStopped,
    /// CX118: until the deadline, a transaction had locked what the call uses.
    Locked,
    /// CX201: a call has refused the transaction that it is part of.
    Refused,
    /// CX202: other transactions were in the way until the deadline.
    Conflict,
    /// CX203: the node knows no such unfinished transaction.
    UnknownTransaction,
    /// CX194: the caller has no valid token or certificate.
    Unauthenticated,
    /// CX195: the caller's role, or the application, does not allow the request.
    Forbidden,
    /// CX139: a backup cannot be taken or read.
    Backup,
    /// CX104: fewer replicas of an eventual group answered than the call's level needs.
    TooFewReplicas,
    /// CX119: the group's protocol does not have this level or kind of call.
    WrongProtocol,
    /// CX142: a command replaced a mergeable field by a value without its history.
    FieldReplaced,
    /// CX164: events after the cursor are no longer retained.
    CursorTooOld,
    /// CX165: the fencing token is not the latest one.
    Fenced,
    /// CX166: a key has moved to a region that was not found in time.
    Moved,
}

impl Code {
    /// Returns the code as users search for it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoLeader => "CX101",
            Self::Deadline => "CX102",
            Self::SessionExpired => "CX103",
            Self::TooFewReplicas => "CX104",
            Self::WrongProtocol => "CX119",
            Self::FieldReplaced => "CX142",
            Self::Busy => "CX110",
            Self::StorageFull => "CX111",
            Self::TooLarge => "CX112",
            Self::TooStale => "CX113",
            Self::Behind => "CX114",
            Self::NoLeases => "CX115",
            Self::NotYet => "CX116",
            Self::GroupStopped => "CX117",
            Self::Locked => "CX118",
            Self::Refused => "CX201",
            Self::Conflict => "CX202",
            Self::UnknownTransaction => "CX203",
            Self::NotAVoter => "CX120",
            Self::NoSuccessor => "CX121",
            Self::TransferUnderWay => "CX122",
            Self::TransferAborted => "CX123",
            Self::ChangeUnderWay => "CX130",
            Self::CatchingUp => "CX131",
            Self::NoMajority => "CX132",
            Self::IdUsed => "CX133",
            Self::NotAMember => "CX134",
            Self::BadChange => "CX135",
            Self::CannotJoin => "CX136",
            Self::SnapshotFailed => "CX138",
            Self::Panicked => "CX140",
            Self::AlreadyAnswered => "CX141",
            Self::InvalidArgument => "CX150",
            Self::UnknownGroup => "CX151",
            Self::UnknownOperation => "CX152",
            Self::MalformedBody => "CX153",
            Self::UnknownPath => "CX154",
            Self::WrongMethod => "CX155",
            Self::ForeignOrigin => "CX156",
            Self::Undecided => "CX157",
            Self::UnknownSaga => "CX158",
            Self::OrderRefused => "CX159",
            Self::KeyReused => "CX160",
            Self::InvalidKey => "CX161",
            Self::ForeignToken => "CX162",
            Self::KeyHeld => "CX163",
            Self::CursorTooOld => "CX164",
            Self::Fenced => "CX165",
            Self::Moved => "CX166",
            Self::Stopping => "CX170",
            Self::Starting => "CX171",
            Self::NoPart => "CX172",
            Self::Undecodable => "CX180",
            Self::Unreachable => "CX190",
            Self::OtherVersion => "CX191",
            Self::OtherType => "CX192",
            Self::TooManyClients => "CX193",
            Self::Unauthenticated => "CX194",
            Self::Forbidden => "CX195",
            Self::Backup => "CX139",
            Self::OtherCluster => "CX401",
            Self::OtherNode => "CX402",
            Self::DirectoryInUse => "CX403",
            Self::AddressInUse => "CX404",
            Self::Config => "CX405",
            Self::JournalCorrupt => "CX406",
            Self::NotLoopback => "CX407",
            Self::GroupExists => "CX408",
            Self::Disk => "CX409",
            Self::Application => "CX410",
        }
    }
}
