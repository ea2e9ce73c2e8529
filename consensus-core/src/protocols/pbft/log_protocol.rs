//! Implements [`LogProtocol`] for PBFT.

use std::error::Error;

use super::{
    Control, Pbft, checkpoints::HostState, config::Config, describe, faulty_replica::Liar,
    invariants::Observer, key_history::KeyHistory, keyring::REPLICAS_MAX, message::Message,
    record::Record, signing::Signer, state::State, transition::succession_in, wire::FIRST_TAG,
};
use crate::{
    base::time::{Time, WallTime},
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
        sim_hooks::{
            fault::{Fault, Faults, Profile},
            incident::Incident,
            log::FaultyReplica,
        },
    },
    storage::snapshot::Cut,
};

/// Removes the records of the epochs for which the replica has no snapshot yet. The log of the epoch
/// before them still leads to a state.
fn drop_epochs_without_state(records: &mut Vec<(Token, Record)>) {
    let last_stable = records.iter().rposition(|(_, record)| matches!(record, Record::Stable(_)));
    let first = last_stable.unwrap_or_default();
    let is_switch = |(_, record): &(Token, Record)| succession_in(record).is_some();
    if let Some(switch) = records.iter().skip(first).position(is_switch) {
        records.truncate(first + switch);
    }
}

impl LogProtocol for Pbft {
    type Judge = Observer;

    const BYZANTINE: bool = true;

    const VOTERS_MAX: usize = REPLICAS_MAX;

    const LACKS: &'static [(Capability, &'static str)] = &[
        (Capability::Learners, "pbft has no learners, because each node with a key votes"),
        (Capability::Witnesses, "pbft has no witnesses, because each node checks each command"),
    ];

    fn faults() -> Faults {
        // PBFT has no leases, witnesses, idle groups, priorities or transfers.
        let lacks = [
            Fault::Temptation,
            Fault::WitnessLetGo,
            Fault::Rest,
            Fault::Unrest,
            Fault::Takeover,
            Fault::DiskStall,
            Fault::Transfer,
        ];
        let faults: Faults =
            Profile::All.faults().iter().filter(|fault| !lacks.contains(fault)).collect();
        // PBFT joins requests itself, so the server sends no batches.
        [Incident::KeyLimit, Incident::WritePause, Incident::Digest, Incident::LentState]
            .into_iter()
            .fold(faults.union(Faults::lies()), Faults::with_incident)
    }

    #[cfg(feature = "mutants")]
    fn bugs() -> Vec<crate::protocols::mutants::Bug> {
        super::Mutant::ALL.iter().copied().map(crate::protocols::mutants::Bug::Pbft).collect()
    }

    fn faulty_replica(
        config: &Config,
        faulty: &[NodeId],
        lies: Faults,
    ) -> Option<Box<dyn FaultyReplica<Message>>> {
        Some(Box::new(Liar::new(config.clone(), faulty, lies)))
    }

    fn configure(config: &LogConfig) -> Result<Config, Box<dyn Error + Send + Sync>> {
        Ok(Config::new(config)?)
    }

    fn tick(wall_clock: impl FnOnce() -> WallTime) -> Input<Self> {
        Input::Control(Control::Clock(wall_clock()))
    }

    fn read(reads: Vec<Read>) -> Input<Self> {
        Input::Control(Control::Read(reads))
    }

    fn admin(ticket: Ticket, admin: Admin) -> Input<Self> {
        let Admin::Change(change) = admin else { return Input::Control(Control::Admin(ticket)) };
        Input::Control(Control::Change(ticket, change))
    }

    fn keys(history: KeyHistory) -> Input<Self> {
        Input::Control(Control::Keys(history))
    }

    fn signer(&self) -> Option<&Signer> {
        Some(self.state.config.signer())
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

    fn presence(node: NodeId, present: bool) -> Input<Self> {
        Input::Control(Control::Presence(node, present))
    }

    fn take_snapshot() -> Input<Self> {
        Input::Control(Control::Checkpoint)
    }

    fn make_room() -> Input<Self> {
        Input::Control(Control::Checkpoint)
    }

    fn has_written(record: &[u8]) -> bool {
        record.first().is_some_and(|tag| *tag >= FIRST_TAG)
    }

    fn lease_until(&self) -> Option<Time> {
        None
    }

    fn is_at_rest(&self) -> bool {
        false
    }

    fn stored_log(
        config: Config,
        mut records: Vec<(Token, Record)>,
    ) -> Result<StoredLog, RecoverError> {
        drop_epochs_without_state(&mut records);
        let mut state = State::recover(config, Time::ZERO, records)?;
        let mut log = StoredLog {
            after: state.index,
            snapshot_term: state.executed.0,
            ..StoredLog::default()
        };
        state.checkpoints.host_state = HostState::Present;
        log.entries = state.execute_stored();
        log.unusable = state.decisions.range(state.executed.next()..).count();
        let view = state.new_view.as_ref().map(|begun| begun.body.view).unwrap_or_default();
        log.view = (state.config.keyring().epoch(), view.0);
        state.take_prepared_as_decided(view);
        log.prepared = state.execute_stored();
        Ok(log)
    }

    fn snapshot(&self) -> Option<Cut> {
        let snapshot = self.state.stable().checkpoint()?.snapshot;
        let membership = self.state.config.snapshot_membership();
        Some(Cut { index: snapshot.index, term: snapshot.term, membership })
    }

    fn status(&self) -> Status {
        <Self as Seated>::status(&self.state, self.role.name())
    }

    fn describe_message(message: &Message) -> String {
        describe::message(message)
    }

    fn describe_record(record: &Record) -> String {
        describe::record(record)
    }
}
