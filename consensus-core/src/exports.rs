//! The public paths. They do not depend on the layout of the source.

/// The trait with the methods of the generator that [`Cx::rng`] returns.
pub use rand_chacha::rand_core::Rng;

#[cfg(feature = "epaxos")]
pub use crate::protocols::epaxos;
#[cfg(feature = "mutants")]
pub use crate::protocols::mutants;
#[cfg(feature = "zab")]
pub use crate::protocols::zab;
#[doc(hidden)]
pub use crate::{
    base::sorted,
    protocols::{directory, regions},
    state::spans,
};
pub use crate::{
    base::{
        clocks, codec,
        interface::{Argument, Interface, Operation},
        msgpack, phi_accrual, table,
        time::{Time, WallTime},
    },
    contract::{
        colocated_roles,
        error::{Outcome, RecoverError, SubmitError, TransferError},
        log::{Decided, Index},
        membership::{
            Membership,
            change::{CONTACT_BYTES_MAX, Change, ChangeError, MEMBERS_MAX},
            voters::{InvalidNodeId, Members, NodeId},
        },
        process::{
            Address, Effect, Effects, GroupId, Input, Process, RoleId, Status, Submission, Ticket,
            Token,
        },
        quorum,
        read::{CommitToken, InvalidCommitToken, Read, ReadLevel},
        record_mux, role,
    },
    protocols::{
        atomic_commit, decisions, eventual,
        log_protocol::{Capability, LogConfig, LogProtocol, StoredLog},
        multi_paxos, pbft, raft, saga,
        single_decree::{fast_paxos, paxos},
    },
    state::{
        divergence, effects,
        fields::{encoded_fields, is_default},
        keyed::{ForKey, Keyed},
        keyspace::{PROCEDURE_KEYS_MAX, Table, TableScan},
        parts::Key,
        releases, replica,
        request::STATE_KEY_BYTES_MAX,
        scan,
        state_machine::{Cx, StateError, StateMachine, operation_name, read_state},
        transaction,
    },
    storage::{identity, journal, snapshot},
};

#[doc(hidden)]
pub use crate::state::{index, logs, rows};
