//! Implements [`LogProtocol`] for EPaxos.

use std::error::Error;

use super::{
    Config, Control, EPaxos, Message, Observer, Record, Replica,
    instance::Vector,
    message::{Checkpoint, Fact, TAG},
};
#[cfg(feature = "mutants")]
use crate::protocols::mutants::Bug;
use crate::{
    base::time::Time,
    client::Admin,
    contract::{
        error::RecoverError,
        log::Index,
        membership::voters::NodeId,
        process::{Input, Status, Ticket, Token},
        read::Read,
        role::Step,
    },
    protocols::{
        log_protocol::{Capability, LogConfig, LogProtocol, StoredLog},
        sim_hooks::fault::{Fault, Faults, Profile},
    },
    storage::snapshot::Cut,
};

impl LogProtocol for EPaxos {
    type Judge = Observer;

    const VOTERS_MAX: usize = super::VOTERS_MAX;

    const LACKS: &'static [(Capability, &'static str)] = &[
        (
            Capability::Leader,
            "epaxos has no leader; each node commits the commands of its own callers",
        ),
        (
            Capability::Leases,
            "epaxos has no leader that could hold a lease; remove `lease`, or use raft",
        ),
        (
            Capability::Witnesses,
            "epaxos has no witnesses, since a recovery needs the commands; use a voter",
        ),
        (
            Capability::Sharding,
            "epaxos has no learners and no leader, which the moves of regions need; use raft, multi_paxos or zab",
        ),
        (
            Capability::Learners,
            "epaxos has no learners, since no leader could send them a log; use a voter",
        ),
    ];

    /// Returns the faults that simulations may inject. Those left out concern a leader, leases,
    /// witnesses or quiescence, none of which EPaxos has.
    fn faults() -> Faults {
        use Fault::{DiskStall, Rest, Takeover, Temptation, Transfer, Unrest, WitnessLetGo};
        let lacks = [Temptation, WitnessLetGo, Rest, Unrest, Takeover, DiskStall, Transfer];
        lacks.into_iter().fold(Profile::All.faults(), Faults::without)
    }

    #[cfg(feature = "mutants")]
    fn bugs() -> Vec<Bug> {
        super::Mutant::ALL.iter().copied().map(Bug::EPaxos).collect()
    }

    /// Builds a replica's configuration, and rejects settings that EPaxos does not support. With
    /// the feature `mutants`, it can switch on a known bug, to show that the tests detect it.
    fn configure(log: &LogConfig) -> Result<Config, Box<dyn Error + Send + Sync>> {
        log.check_capabilities(Self::LACKS)?;
        #[cfg(feature = "mutants")]
        if let Some(Bug::EPaxos(mutant)) = log.bug {
            let mut config = Config::new(log)?;
            config.bugs = crate::base::bug_switch::Bugs::only(mutant);
            return Ok(config);
        }
        Config::new(log)
    }

    fn read(reads: Vec<Read>) -> Input<Self> {
        Self::read_keys(reads.into_iter().map(|read| (read, None)).collect())
    }

    fn read_keys(reads: Vec<(Read, Option<u64>)>) -> Input<Self> {
        Input::Control(Control::Read(reads))
    }

    fn admin(ticket: Ticket, admin: Admin) -> Input<Self> {
        Input::Control(match admin {
            Admin::Change(change) => Control::Change(ticket, change),
            Admin::Transfer { .. } => Control::Admin(ticket),
        })
    }

    fn resign(ticket: Ticket) -> Input<Self> {
        Input::Control(Control::Resign(ticket))
    }

    fn storage_full(full: bool) -> Input<Self> {
        Input::Control(Control::StorageFull(full))
    }

    fn behind(behind: bool) -> Input<Self> {
        Input::Control(Control::Behind(behind))
    }

    fn stopped(stopped: bool) -> Input<Self> {
        Input::Control(Control::Stopped(stopped))
    }

    fn presence(node: NodeId, present: bool) -> Input<Self> {
        Input::Control(Control::Presence(node, present))
    }

    fn take_snapshot() -> Input<Self> {
        Input::Control(Control::TakeSnapshot)
    }

    fn make_room() -> Input<Self> {
        Input::Control(Control::MakeRoom)
    }

    fn has_written(record: &[u8]) -> bool {
        record.first() == Some(&TAG)
    }

    fn first_records(cut: &Cut) -> Vec<Record> {
        let checkpoint = Checkpoint { index: cut.index, term: cut.term, ..Checkpoint::default() };
        vec![Record(Fact::Snapshot(checkpoint, Vector::default()).into())]
    }

    fn stored_log(
        config: Config,
        records: Vec<(Token, Record)>,
    ) -> Result<StoredLog, RecoverError> {
        super::stored_log::read(&config, &records)
    }

    fn lease_until(&self) -> Option<Time> {
        None
    }

    fn is_at_rest(&self) -> bool {
        false
    }

    fn snapshot(&self) -> Option<Cut> {
        let cut = self.0.cut(&self.0.snapshots.base);
        (cut.index > Index::ZERO).then_some(cut)
    }

    fn status(&self) -> Status {
        self.0.status(Replica.name())
    }

    fn describe_message(message: &Message) -> String {
        message.body.to_string()
    }

    fn describe_record(record: &Record) -> String {
        record.0.to_string()
    }
}
