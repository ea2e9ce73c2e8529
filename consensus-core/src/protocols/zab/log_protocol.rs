//! Implements [`LogProtocol`] for Zab.

use std::error::Error;

use super::{Config, Message, Observer, Record, Zab, message::TAG};
#[cfg(feature = "mutants")]
use crate::protocols::mutants::Bug;
use crate::{
    base::{bug_switch::Bugs, time::Time},
    client::Admin,
    contract::{
        error::RecoverError,
        membership::voters::NodeId,
        process::{Input, Status, Ticket, Token},
        read::Read,
        role::{Seated, Step},
    },
    protocols::{
        log_protocol::{Capability, LogConfig, LogProtocol, StoredLog},
        raft::{Control, Raft},
        sim_hooks::fault::{Fault, Faults, Profile},
    },
    storage::snapshot::Cut,
};

impl LogProtocol for Zab {
    type Judge = Observer;

    const LACKS: &'static [(Capability, &'static str)] = &[
        (
            Capability::Leases,
            "zab has no leases, since its followers may join an election at any time; remove `lease`, or use raft",
        ),
        (
            Capability::Witnesses,
            "zab has no witnesses, since the node with the latest history must be able to lead; use a voter or a learner",
        ),
    ];

    fn faults() -> Faults {
        Profile::All.faults().without(Fault::Temptation).without(Fault::WitnessLetGo)
    }

    #[cfg(feature = "mutants")]
    fn bugs() -> Vec<Bug> {
        super::Mutant::ALL.iter().copied().map(Bug::Zab).collect()
    }

    /// Rejects settings that Zab does not support, and configures the Raft log on which it runs.
    /// With the feature `mutants`, it can switch on a known bug, to show that the tests detect it.
    /// A bug that lies in the shared code is switched on as the matching one of Raft.
    fn configure(config: &LogConfig) -> Result<Config, Box<dyn Error + Send + Sync>> {
        config.check_capabilities(Self::LACKS)?;
        // Zab always behaves as Raft does with `pre_vote` and `check_quorum`.
        let config = LogConfig { pre_vote: true, check_quorum: true, ..config.clone() };
        #[cfg(feature = "mutants")]
        if let Some(Bug::Zab(mutant)) = config.bug {
            let of_log = Bug::Raft(crate::protocols::raft::Mutant::AckNotDurable);
            let bug = (mutant == super::Mutant::HistoryNotDurable).then_some(of_log);
            let log = Raft::configure(&LogConfig { bug, ..config })?;
            return Ok(Config { log, bugs: Bugs::only(mutant) });
        }
        Ok(Config { log: Raft::configure(&config)?, bugs: Bugs::default() })
    }

    fn read(reads: Vec<Read>) -> Input<Self> {
        Input::Control(Control::Read(reads))
    }

    fn admin(ticket: Ticket, admin: Admin) -> Input<Self> {
        Input::Control(Control::of(ticket, admin))
    }

    fn resign(ticket: Ticket) -> Input<Self> {
        Input::Control(Control::Resign { ticket })
    }

    fn storage_full(full: bool) -> Input<Self> {
        Input::Control(Control::StorageFull(full))
    }

    fn behind(behind: bool) -> Input<Self> {
        Input::Control(Control::Behind(behind))
    }

    fn presence(node: NodeId, present: bool) -> Input<Self> {
        Input::Control(if present { Control::Alive(node) } else { Control::Silent(node) })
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
        Raft::first_records(cut).into_iter().map(Record).collect()
    }

    fn stored_log(
        config: Config,
        records: Vec<(Token, Record)>,
    ) -> Result<StoredLog, RecoverError> {
        let records = records.into_iter().map(|(token, Record(record))| (token, record));
        Raft::stored_log(config.log, records.collect())
    }

    fn lease_until(&self) -> Option<Time> {
        None
    }

    fn is_at_rest(&self) -> bool {
        Self::is_idle(&self.state)
    }

    fn snapshot(&self) -> Option<Cut> {
        self.state.log.snapshot().cloned()
    }

    fn status(&self) -> Status {
        <Self as Seated>::status(&self.state, self.role.name())
    }

    fn describe_message(message: &Message) -> String {
        message.to_string()
    }

    fn describe_record(record: &Record) -> String {
        Raft::describe_record(&record.0)
    }
}
