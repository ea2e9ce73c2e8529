//! Implements [`LogProtocol`] for Multi-Paxos, and connects its invariants to the simulator.

use std::error::Error;

use super::{
    Control, LEARNER, PROPOSER, Role,
    config::Config,
    invariants::Observer,
    message::{Message, Value},
    record::Record,
    stored_log,
};
use crate::{
    base::time::Time,
    client::Admin,
    contract::{
        colocated_roles::{Addressed, ColocatedRoles, Entry},
        error::RecoverError,
        membership::{Membership, voters::NodeId},
        process::{Effect, Input, Status, Ticket, Token},
        read::Read,
    },
    protocols::{
        log_protocol::{Capability, LogConfig, LogProtocol, StoredLog},
        sim_hooks::{
            fault::{Fault, Faults, Profile},
            log::{Broken, Judge},
        },
    },
    storage::snapshot::Cut,
};

impl LogProtocol for ColocatedRoles<Role> {
    type Judge = Observer;

    const FLEXIBLE_QUORUMS: bool = true;

    const LACKS: &'static [(Capability, &'static str)] = &[(
        Capability::Witnesses,
        "Multi-Paxos does not support witnesses: all members of the group store commands",
    )];

    fn faults() -> Faults {
        // These faults need features that only Raft has: witnesses, groups that stop their
        // heartbeats while idle, and leaders that hand over to a preferred node or because of a
        // stalled disk.
        let lacks =
            [Fault::WitnessLetGo, Fault::Rest, Fault::Unrest, Fault::Takeover, Fault::DiskStall];
        lacks.into_iter().fold(Profile::All.faults(), Faults::without)
    }

    #[cfg(feature = "mutants")]
    fn bugs() -> Vec<crate::protocols::mutants::Bug> {
        use crate::protocols::mutants::Bug;

        Bug::of_multi_paxos().chain(Bug::of_hosts()).collect()
    }

    fn configure(config: &LogConfig) -> Result<Config, Box<dyn Error + Send + Sync>> {
        let builder = Config::builder(config.id, config.group, config.membership.clone())
            .quorum_sizes(config.phase1, config.phase2)
            .seed(config.seed)
            .reads_from(config.reads_from)
            .election_timeout(config.election_timeout)
            .heartbeat(config.heartbeat)
            .lease(config.lease)
            .announces_commits(config.announces_commits)
            .clock_drift(config.clock_drift)
            .priority(config.priority)
            .accept_bytes_max(config.append_bytes_max)
            .accept_window(config.append_window)
            .accept_window_bytes(config.append_window_bytes)
            .proposals_max(config.proposals_max)
            .proposals_bytes_max(config.proposals_bytes_max)
            .catch_up_slack(config.catch_up_slack)
            .snapshot_entries(config.snapshot_entries)
            .snapshot_bytes(config.snapshot_bytes)
            .snapshot_window(config.snapshot_window)
            .tail_entries(config.tail_entries)
            .tail_bytes(config.tail_bytes);
        #[cfg(feature = "mutants")]
        let builder = match config.bug {
            Some(crate::protocols::mutants::Bug::MultiPaxos(mutant)) => builder.mutant(mutant),
            Some(_) | None => builder,
        };
        let mut built = builder.build()?;
        built.set_quorum_rule(config.quorum_rule.clone());
        Ok(built)
    }

    fn read(reads: Vec<Read>) -> Input<Self> {
        Input::Control(Control::Read(reads))
    }

    fn admin(ticket: Ticket, admin: Admin) -> Input<Self> {
        Input::Control(Control::Admin(ticket, admin))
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

    /// Does nothing: heartbeats never stop, so a group needs no reports about which nodes are
    /// alive.
    fn presence(_: NodeId, _: bool) -> Input<Self> {
        Input::Tick
    }

    fn take_snapshot() -> Input<Self> {
        Input::Control(Control::TakeSnapshot)
    }

    fn make_room() -> Input<Self> {
        Input::Control(Control::MakeRoom)
    }

    fn has_written(record: &[u8]) -> bool {
        // Tags from 0x80 on are left to other protocols.
        Entry::<Record>::is_encoded_in(record) && record.first() < Some(&0x80)
    }

    fn lease_until(&self) -> Option<Time> {
        match self.role(PROPOSER)? {
            Role::Proposer(proposer) => proposer.lease_until(),
            Role::Acceptor(_) | Role::Learner(_) => None,
        }
    }

    fn is_at_rest(&self) -> bool {
        false
    }

    fn first_records(cut: &Cut) -> Vec<Entry<Record>> {
        stored_log::first_records(cut)
    }

    fn stored_log(
        _: Config,
        records: Vec<(Token, Entry<Record>)>,
    ) -> Result<StoredLog, RecoverError> {
        Ok(stored_log::read(records.into_iter().map(|(_, entry)| entry.record)))
    }

    fn snapshot(&self) -> Option<Cut> {
        match self.role(LEARNER)? {
            Role::Learner(learner) => learner.snapshot(),
            Role::Proposer(_) | Role::Acceptor(_) => None,
        }
    }

    fn status(&self) -> Status {
        Self::status(self)
    }

    fn describe_message(Addressed { message, .. }: &Addressed<Message>) -> String {
        describe(message)
    }

    fn describe_record(Entry { record, .. }: &Entry<Record>) -> String {
        match record {
            Record::Round(round) => format!("round {}", round.0),
            Record::Promised(ballot) => format!("promised {ballot}"),
            Record::Accepted { ballot, first, values, chosen } => {
                format!("accepted {ballot} from {first}: {}, chosen {chosen}", described(values))
            }
            Record::Forgotten { upto, promised, .. } => {
                let promised =
                    promised.map_or_else(|| "nothing".to_owned(), |ballot| ballot.to_string());
                format!("forgotten up to {upto}, promised {promised}")
            }
            Record::Snapshot(cut) => format!("snapshot up to {}", cut.index),
        }
    }
}

fn described(values: &[Value]) -> String {
    let value = |value: &Value| match value {
        Value::NoOp => "noop".to_owned(),
        Value::Command(command) => format!("{}B", command.len()),
        Value::Membership(membership) => format!("<{}>", membership.describe()),
    };
    values.iter().map(value).collect::<Vec<_>>().join(" ")
}

fn describe(message: &Message) -> String {
    match message {
        Message::Canvass { ballot } => format!("Canvass {ballot}"),
        Message::Prepare { ballot, first, transfer } => {
            let how = transfer.map_or_else(String::new, |by| format!(", ordered by {by}"));
            format!("Prepare {ballot} from {first}{how}")
        }
        Message::Accept { ballot, first, values, chosen } => {
            format!("Accept {ballot} from {first}: {}, chosen {chosen}", described(values))
        }
        Message::Heartbeat { ballot, round, chosen } => {
            format!("Heartbeat {ballot} round {round}, chosen {chosen}")
        }
        Message::Recall { first } => format!("Recall from {first}"),
        Message::Forget { upto } => format!("Forget up to {upto}"),
        Message::Support { ballot, chosen } => format!("Support {ballot}, chosen {chosen}"),
        Message::Promise { ballot, first, votes, upto, last, base } => {
            let votes: Vec<_> =
                votes.iter().map(|vote| format!("{}@{}", vote.slot, vote.ballot)).collect();
            let votes = votes.join(" ");
            format!("Promise {ballot} of {first} to {upto} of {last}, base {base}: {votes}")
        }
        Message::Nack { ballot, promised } => format!("Nack {ballot}, promised {promised}"),
        Message::Accepted { ballot, first, last } => {
            format!("Accepted {ballot} from {first} to {last}")
        }
        Message::HeartbeatReply { ballot, round, promise, .. } => {
            let promise =
                promise.map_or_else(String::new, |time| format!(", refuses others for {time:?}"));
            format!("HeartbeatReply {ballot} round {round}{promise}")
        }
        Message::Heard { ballot } => format!("Heard {ballot}"),
        Message::Promised { ballot } => format!("Promised {ballot}"),
        Message::Abreast { upto } => format!("Abreast up to {upto}"),
        Message::Known { chosen, base, .. } => format!("Known up to {chosen}, base {base}"),
        Message::ReadIndex { id, lease } => {
            let how = if *lease { ", a lease is enough" } else { "" };
            format!("ReadIndex request {id}{how}")
        }
        Message::ReadIndexReply { id, index } => {
            format!("ReadIndexReply request {id}, read at {index}")
        }
        Message::TakeOver { ballot } => format!("TakeOver {ballot}"),
        Message::Voted { ballot, first, values, chosen } => {
            format!("Voted {ballot} from {first}: {}, chosen {chosen}", described(values))
        }
        Message::Chosen { ballot, upto } => format!("Chosen {ballot} up to {upto}"),
        Message::Settled { ballot, upto, .. } => format!("Settled {ballot} up to {upto}"),
        Message::Learn { first, state } => {
            format!("Learn from {first}{}", if *state { ", has no state" } else { "" })
        }
        Message::Learned { first, values, chosen } => {
            format!("Learned from {first}: {}, chosen {chosen}", described(values))
        }
        Message::Offer { snapshot } => format!("Offer {snapshot}"),
        Message::Fetch { snapshot, part } => format!("Fetch {snapshot}, part {part}"),
        Message::Part { snapshot, part, bytes } => {
            let length = bytes.as_ref().map_or(0, bytes::Bytes::len);
            format!("Part {snapshot}, part {part}, {length}B")
        }
    }
}

impl Judge<ColocatedRoles<Role>> for Observer {
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn recovered(&mut self, process: &ColocatedRoles<Role>) -> Result<(), Broken> {
        Self::recovered(self, process).map_err(|violation| self.broken(&violation))
    }

    fn stepped(
        &mut self,
        process: &ColocatedRoles<Role>,
        effects: &[Effect<ColocatedRoles<Role>>],
    ) -> Result<(), Broken> {
        self.observe(process, effects).map_err(|violation| self.broken(&violation))
    }

    fn leased(&mut self, node: NodeId, now: Time, until: Option<Time>) -> Result<(), Broken> {
        Self::leased(self, node, now, until).map_err(|violation| self.broken(&violation))
    }

    fn membership(&self) -> &Membership {
        Self::membership(self)
    }

    fn pending(&self) -> Vec<Membership> {
        Self::pending(self)
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn durable(&mut self, node: NodeId, upto: Token) -> Result<(), Broken> {
        Self::durable(self, node, upto).map_err(|violation| self.broken(&violation))
    }

    fn sent(
        &mut self,
        from: NodeId,
        _: NodeId,
        Addressed { message, .. }: &Addressed<Message>,
    ) -> Result<(), Broken> {
        Self::sent(self, from, message).map_err(|violation| self.broken(&violation))
    }
}
