//! The modes of the benchmark, and their default numbers of clients.

use clap::ValueEnum;
use consensus_actors::{Capability, Protocol, Result};

use crate::{
    cluster::Setup,
    decide, durable, effects, eventual, floor, growth, ledger,
    load::VALUE_BYTES,
    map::Level,
    memory, overload, pbft, refusals, remote, replica,
    report::Report,
    sagas, threads,
    transfers::{self, Accounts},
};

/// The subject of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    /// One process with everything in memory
    Mem,
    /// Three processes with their disks; clients in the leader's process
    Durable,
    /// Three processes with their disks; clients in a fourth process
    DurableRemote,
    /// PBFT on four and seven processes, Raft on three, and the cost of signatures
    Pbft,
    /// Linearizable queries in the leader's process
    ReadLinearizable,
    /// Queries from a lease in the leader's process
    ReadLease,
    /// Puts and reads at each level of an eventual group, beside those of `--protocol`
    Eventual,
    /// The time until three replicas agree after a cut of a minute, with puts on both sides
    EventualCut,
    /// Calls to an eventual group in sessions, beside the same calls without
    Sessions,
    /// Puts without events, with events, and with a thousand subscribers
    Events,
    /// A million timers that are due at once, and five million that wait
    Timers,
    /// Commands that succeed and that are refused, on one state with 100,000 entries
    Refusals,
    /// Values of 1 KiB
    #[value(name = "payload-1k")]
    Payload1K,
    /// Values of 64 KiB
    #[value(name = "payload-64k")]
    Payload64K,
    /// A hundred groups on three processes, each with its own clients
    Groups100,
    /// One node with a group for each core: on one thread, and on one thread each
    Threads,
    /// Puts and reads with and without a learner; the learner's process sends the reads
    Replica,
    /// Sagas of three steps on three nodes, with their logs on disk
    Sagas,
    /// The same sagas on one node
    SagasAlone,
    /// Transfers between two of ten thousand accounts, on three processes with their disks
    Transfers,
    /// The same, where half of the transfers use one of ten accounts
    TransfersSkewed,
    /// Transfers with ids between the accounts of one partition, as procedures
    Ledger,
    /// The same transfers in lists of a thousand
    LedgerLists,
    /// The transfers of `ledger` at 1, 3 and 10 times the rate that the clients reach
    LedgerOverload,
    /// Transfers with idempotency keys at 1, 3 and 10 times the rate that the clients reach
    Overload,
    /// The transfers of `transfers` in the database at `DATABASE_URL`, without this framework
    #[cfg(feature = "postgres")]
    TransfersPostgres,
    /// Decisions with both protocols, on clusters of three and five nodes with their disks
    Decide,
    /// Writing a block on three disks at once, and a network round trip: the minimum latency of a
    /// durable command
    FloorDurable,
    /// A request and its answer through channels, on one thread and between two
    FloorMpsc,
    /// A message to an actor and its answer, on one arbiter and between two
    FloorActix,
    /// The cost of a command after a thousand, a hundred thousand and ten million others
    GrowthLog,
    /// A thousand idle groups
    IdleGroups,
    /// The time from a process's start to its first answer, with a million entries and no snapshot
    Recovery,
    /// A snapshot of a gigabyte while clients write
    SnapshotGb,
}

impl Mode {
    /// Returns the default numbers of clients.
    pub(crate) fn clients(self) -> &'static [usize] {
        match self {
            Self::Mem => &[1, 64, 256, 1024, 4096],
            Self::Durable | Self::DurableRemote => &[1, 64, 256, 1024],
            Self::Pbft | Self::Eventual | Self::ReadLinearizable | Self::ReadLease => &[1, 256],
            Self::EventualCut | Self::Sessions | Self::Payload1K | Self::Payload64K => &[64],
            Self::Overload => &[128],
            Self::Ledger => &[1, 256],
            Self::LedgerLists => &[4],
            Self::LedgerOverload => &[256],
            Self::Groups100 => &[10],
            Self::Threads => &[1024],
            Self::Replica | Self::Refusals => &[1, 64],
            Self::Sagas | Self::SagasAlone | Self::Transfers | Self::TransfersSkewed => {
                &[1, 64, 256]
            }
            #[cfg(feature = "postgres")]
            Self::TransfersPostgres => &[1, 64, 256],
            Self::Decide | Self::FloorDurable | Self::Timers | Self::IdleGroups => &[1],
            Self::GrowthLog | Self::Events | Self::Recovery => &[256],
            Self::SnapshotGb => &[16],
            Self::FloorMpsc | Self::FloorActix => &[1, 64],
        }
    }

    /// Returns the maximum number of protocols to measure. It is 1 for modes that do not depend on
    /// the protocol option.
    pub(crate) fn protocols(self) -> usize {
        match self {
            Self::Pbft
            | Self::EventualCut
            | Self::Sessions
            | Self::Decide
            | Self::FloorDurable
            | Self::FloorMpsc
            | Self::FloorActix => 1,
            #[cfg(feature = "postgres")]
            Self::TransfersPostgres => 1,
            _ => usize::MAX,
        }
    }

    /// Returns whether the mode can measure a protocol.
    pub(crate) fn supports(self, protocol: Protocol) -> bool {
        let needs_leases = matches!(self, Self::ReadLease | Self::Replica);
        let needs_leader = self.uses_keyspace()
            || matches!(self, Self::Events | Self::Timers | Self::Recovery | Self::SnapshotGb);
        (!protocol.is_byzantine() || self.supports_pbft())
            && (!needs_leases || protocol.has(Capability::Leases))
            && (!needs_leader || protocol.has(Capability::Leader))
    }

    fn uses_keyspace(self) -> bool {
        matches!(self, Self::Ledger | Self::LedgerLists | Self::LedgerOverload)
    }

    fn supports_pbft(self) -> bool {
        !self.uses_keyspace()
            && !matches!(
                self,
                Self::Events
                    | Self::Timers
                    | Self::Replica
                    | Self::Eventual
                    | Self::EventualCut
                    | Self::Sessions
                    | Self::Threads
                    | Self::SagasAlone
                    | Self::Decide
                    | Self::GrowthLog
                    | Self::IdleGroups
                    | Self::Recovery
                    | Self::SnapshotGb
            )
    }

    /// Runs the measurement.
    pub(crate) fn measure(self, setup: &Setup<'_>, report: &mut Report) -> Result {
        match self {
            Self::Mem => report.add(memory::puts(setup)?),
            Self::Durable => report.add(durable::puts(setup, "durable", VALUE_BYTES)?),
            Self::Events => effects::events(setup, report)?,
            Self::Timers => effects::timers(setup, report)?,
            Self::Refusals => refusals::measure(setup, report)?,
            Self::Pbft => pbft::measure(setup, report)?,
            Self::DurableRemote => report.add(remote::puts(setup)?),
            Self::ReadLinearizable => {
                report.add(durable::reads(setup, "read-linearizable", Level::Linearizable)?)
            }
            Self::ReadLease => report.add(durable::reads(setup, "read-lease", Level::Lease)?),
            Self::Eventual => eventual::levels(setup, report)?,
            Self::EventualCut => eventual::cut(setup, report)?,
            Self::Sessions => eventual::sessions(setup, report)?,
            Self::Payload1K => report.add(durable::puts(setup, "payload-1k", 1 << 10)?),
            Self::Payload64K => report.add(durable::puts(setup, "payload-64k", 64 << 10)?),
            Self::Groups100 => report.add(durable::groups(setup, 100)?),
            Self::Threads => threads::measure(setup, report)?,
            Self::Replica => replica::measure(setup, report)?,
            Self::Sagas => sagas::trips(setup, "sagas", setup.replication.nodes(), report)?,
            Self::SagasAlone => sagas::trips(setup, "sagas-alone", 1, report)?,
            Self::Transfers => {
                report.add(transfers::measure(setup, "transfers", Accounts::Uniform)?)
            }
            Self::TransfersSkewed => {
                report.add(transfers::measure(setup, "transfers-skewed", Accounts::Skewed)?)
            }
            #[cfg(feature = "postgres")]
            Self::TransfersPostgres => transfers::postgres::measure(setup, report)?,
            Self::Overload => overload::of_transactions(setup, report)?,
            Self::Ledger => report.add(ledger::singles(setup)?),
            Self::LedgerLists => report.add(ledger::lists(setup)?),
            Self::LedgerOverload => overload::of_procedures(setup, report)?,
            Self::Decide => decide::measure(setup, report)?,
            Self::FloorDurable => report.add_all(floor::disk::rows(setup)?),
            Self::FloorMpsc => report.add_all(floor::channel::rows(setup).into()),
            Self::FloorActix => report.add_all(floor::mailbox::rows(setup).into()),
            Self::GrowthLog => growth::log::measure(setup, report)?,
            Self::IdleGroups => growth::idle::measure(setup, report)?,
            Self::Recovery => growth::recovery::measure(setup, report)?,
            Self::SnapshotGb => growth::snapshot::measure(setup, report)?,
        }
        Ok(())
    }
}
