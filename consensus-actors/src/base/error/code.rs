//! The codes of errors.

/// The kinds of errors. `CX1..` concern a call, `CX2..` a transaction, `CX4..` a node that cannot
/// start or continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum Code {
    /// CX101: No leader accepted the call before its deadline. Start the nodes that are down, or
    /// run `doctor`. Then retry.
    NoLeader,
    /// CX102: The deadline passed before the call was answered, so a command may have been applied.
    /// Retry with the same idempotency key. If you used none, read the state first.
    Deadline,
    /// CX103: The client's session, which deduplicates its automatic retries, expired during the
    /// call. The command may have been applied, so read the state before you retry.
    SessionExpired,
    /// CX110: The node is overloaded, or a limit was reached, such as the number of stored
    /// idempotency keys. The message says which. Wait, then retry.
    Busy,
    /// CX111: The leader's disk is full. Free space on that disk, then retry.
    StorageFull,
    /// CX112: The request or its reply is too large. Send or request less data in one call.
    TooLarge,
    /// CX113: The node could not confirm that its state is as fresh as the query requires. Allow
    /// more lag, or call a node that can reach the leader.
    TooStale,
    /// CX114: The node does not yet have the changes that the call must see because of its token.
    /// Allow more time, or call another node.
    Behind,
    /// CX115: The query asks for the read level `lease`, but leases are off. Set `lease = true` on
    /// all nodes, or use a linearizable read.
    NoLeases,
    /// CX120: The node that you chose as leader is not a voter of the group. Choose a voter.
    NotAVoter,
    /// CX121: Leadership cannot be transferred, because the leader has not recently heard from a
    /// node that could take over. Start the nodes that are down, then retry.
    NoSuccessor,
    /// CX122: A transfer of leadership is in progress. Retry when it has finished.
    TransferUnderWay,
    /// CX123: The chosen node did not become leader in time. Check that it is running, has caught
    /// up and can write to its disk. Then retry.
    TransferAborted,
    /// CX130: Another membership change is in progress. Retry when it has finished.
    ChangeUnderWay,
    /// CX131: The learner is too far behind to become a voter. Retry when it has caught up.
    CatchingUp,
    /// CX132: The membership change would leave too few running voters. Start or replace the
    /// missing nodes first. This code also appears when too many of the nodes that stored the
    /// values of `decide` have left the cluster. In that case, see `accept-loss`.
    NoMajority,
    /// CX133: The node id belonged to a member that was removed. Choose an id that has never been
    /// used.
    IdUsed,
    /// CX134: The node is not a member of the group. Check the id with `members`.
    NotAMember,
    /// CX135: The change is not possible with the current members or regions. The message says why,
    /// and what to do first.
    BadChange,
    /// CX136: The node to be added cannot be reached, or cannot become a member. Check that it runs
    /// the same program, and was started with `--join` and an empty data directory.
    CannotJoin,
    /// CX138: A snapshot could not be taken. Look for the cause in the message and in the node's
    /// log output.
    SnapshotFailed,
    /// CX140: Your command, query or index method panicked, or its reply does not deserialize to
    /// the same value. Find the bug in the node's log output. A command that panics has changed
    /// nothing. The outcome says whether it was applied.
    Panicked,
    /// CX141: An earlier attempt of the command was answered, but its reply is no longer stored. The
    /// outcome says whether it is known to be applied. Do not retry. Read the state if you need the
    /// result.
    AlreadyAnswered,
    /// CX150: An argument is missing, unknown, or of the wrong type. Correct the request.
    InvalidArgument,
    /// CX151: The node hosts no group with this name. The message lists the groups that it hosts.
    UnknownGroup,
    /// CX152: The group has no such command or query. The message lists the valid names.
    UnknownOperation,
    /// CX153: The request body cannot be parsed. Send the arguments as a JSON object.
    MalformedBody,
    /// CX154: No route has this URL path. Check the path and the port.
    UnknownPath,
    /// CX155: The URL path requires another HTTP method. Use the method that the message names.
    WrongMethod,
    /// CX156: The header `Host` or `Origin` names a host that the node does not accept. If you
    /// trust that host, add it to `http_hosts`.
    ForeignOrigin,
    /// CX157: No value has been decided under this name. Propose a value, or ask again later.
    Undecided,
    /// CX158: The saga does not exist, or ended so long ago that its record was removed. Check the
    /// id and the group.
    UnknownSaga,
    /// CX159: The current state of the saga, transaction or group does not allow the operation.
    /// Inspect it with `saga show`, `tx show` or `status`.
    OrderRefused,
    /// CX160: The idempotency key was already used for a different request. Use a new key for each
    /// new request. An unchanged retry of a transaction gets this error if an operator has forced
    /// its scope to abort; check `tx list` then.
    KeyReused,
    /// CX161: The idempotency key is invalid, for example empty or too long. Correct it as the
    /// message says.
    InvalidKey,
    /// CX162: The token or cursor belongs to another group, or is invalid. Pass one that the same
    /// group has returned.
    ForeignToken,
    /// CX163: Another saga has locked a key that this saga needs. Retry when that saga has ended,
    /// or wait for the lock with `LockKeys::waiting`.
    KeyHeld,
    /// CX170: The node is stopping. Call another node.
    Stopping,
    /// CX171: The node has just started and does not host the group or route yet. Retry shortly.
    /// If the message says that the data directory is empty, mount its volume, or run `init` for a
    /// new cluster.
    Starting,
    /// CX172: The node is not an active member of its cluster. Call another node, and run `doctor`
    /// on this one.
    NoPart,
    /// CX180: This program cannot decode the reply, although the command may have been applied. Use
    /// a client built from the same version as the nodes.
    Undecodable,
    /// CX190: No node answers at the address. Check the address and the TLS options, and that the
    /// node is running.
    Unreachable,
    /// CX191: The nodes use another version of the wire protocol. Build the client with the same
    /// release of the framework as the nodes.
    OtherVersion,
    /// CX192: The group's type is not the type that the client expects. Check the group's name, and
    /// build the client from the same version as the nodes.
    OtherType,
    /// CX193: The node has reached its maximum number of clients. Close unused clients, or connect
    /// to another node.
    TooManyClients,
    /// CX401: The data directory, or the called node, belongs to another cluster. Check `cluster`,
    /// `data` and the address.
    OtherCluster,
    /// CX402: The data directory belongs to another node. Correct `id` or `data`.
    OtherNode,
    /// CX403: The data directory is in use by another process. Stop that process, or give this node
    /// its own directory.
    DirectoryInUse,
    /// CX404: The node cannot listen on an address. Choose a free port on an address of this
    /// machine.
    AddressInUse,
    /// CX405: The configuration is invalid, or the program is built without overflow checks. Correct
    /// the setting or file that the message names. `config check` validates settings without
    /// starting a node.
    Config,
    /// CX406: The journal (the node's write-ahead log) is damaged or missing. Check that its disk
    /// is mounted. If the data is lost, replace the node.
    JournalCorrupt,
    /// CX407: An address is reachable from other machines, but does not require TLS. Run `tls init`
    /// and set `tls.dir`, or use a loopback address.
    NotLoopback,
    /// CX408: The node already hosts a group of this name. Choose another name.
    GroupExists,
    /// CX409: A file could not be read or written. Check the disk and the permissions of the data
    /// directory. If the message names an unknown format, start the release that wrote the data.
    Disk,
    /// CX410: Your application's own code returned this error. See its message.
    Application,
    // Codes that were added after the first release are last, because programs may use the numbers
    // of the other variants.
    /// CX116: Some members run a release of your program that lacks the command, or lacks the
    /// version of the index that you query. Or the command writes to a new field before the group
    /// has switched to its version. Finish the rolling update, check `version_max`, and retry.
    /// An index on disk also gives this error while it is being built, and an idempotency
    /// key with a scope until all members run release 0.1.4.
    NotYet,
    /// CX117: The group has stopped, because no node can apply its commands, or its replica on the
    /// called node hangs. Run `doctor` for the cause and the fix.
    GroupStopped,
    /// CX118: A transaction held a lock that the call needs until the deadline passed. Retry, or
    /// find the transaction with `tx list`.
    Locked,
    /// CX201: The transaction was aborted, because one of its calls returned an error. The message
    /// names the call. Handle it like any error of your application.
    Refused,
    /// CX202: The transaction conflicted with other transactions until its deadline passed. Retry,
    /// or allow more time.
    Conflict,
    /// CX203: The node knows no unfinished transaction with this id. It may have finished. Check
    /// with `tx list`.
    UnknownTransaction,
    /// CX194: The caller has no valid token or certificate. Send `Authorization: Bearer TOKEN`, or
    /// connect with a client certificate.
    Unauthenticated,
    /// CX195: The caller's role, or the application, does not allow the request. Check the role in
    /// `access.toml`, and whether the method is `program_only`.
    Forbidden,
    /// CX139: A backup could not be taken or read. Fix the cause that the message names, then
    /// retry.
    Backup,
    /// CX104: Too few replicas of an eventual group answered for the requested read or write level.
    /// Start the nodes that are down, or use a lower level. Check the outcome before you retry a
    /// command.
    TooFewReplicas,
    /// CX119: The group's protocol does not support this kind of call or this consistency level.
    /// Use one that the protocol supports.
    WrongProtocol,
    /// CX142: A command of an eventual group overwrote a mergeable field, which would lose the
    /// history needed for merging. Change the field through the methods that the message names.
    FieldReplaced,
    /// CX164: The events or changes after the cursor are no longer retained. Read the current state,
    /// and continue from a new cursor. For a feed of changes, empty your copy, and begin without one.
    CursorTooOld,
    /// CX165: The fencing token is outdated, because a newer task of the singleton has started. End
    /// the old task.
    Fenced,
    /// CX166: A split or merge has moved the key to a region that the node could not reach in time.
    /// Retry, and check `regions list` if the error persists.
    Moved,
    /// CX167: The workflow has no run with this key. The run was never started, or was deleted some
    /// time after its end. Check the key.
    UnknownRun,
    /// CX143: This call, or an earlier one with the same name and key, has ended or blocked the
    /// nodes that ran it. It has changed nothing. Correct the data or the program, and run
    /// `quarantine clear`. A query is refused only for a minute.
    Quarantined,
    /// CX168: The moment has ended, for the reason in the message. Open a new one, and read from the
    /// beginning.
    MomentEnded,
}

macro_rules! texts_of_codes {
    ($(Self::$name:ident => $text:literal,)+) => {
        impl Code {
            /// Returns the code as users search for it.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                }
            }

            /// Reads what [`Self::as_str`] returns; `None` for the code of a later release.
            pub(crate) fn of_text(text: &str) -> Option<Self> {
                match text {
                    $($text => Some(Self::$name),)+
                    _ => None,
                }
            }
        }
    };
}

texts_of_codes! {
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
    Self::Quarantined => "CX143",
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
    Self::UnknownRun => "CX167",
    Self::MomentEnded => "CX168",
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
