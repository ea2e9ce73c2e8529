//! Raft's implementation of [`LogProtocol`], and its invariants for the simulator.

use std::error::Error;

use super::{
    Control, Raft,
    config::Config,
    invariants::{Observer, Violation},
    message::{AppendResult, Message, Payload, SnapshotResult, Term},
    record::Record,
    state::State,
};
use crate::{
    base::time::Time,
    client::Admin,
    contract::{
        colocated_roles::Entry as RoleRecord,
        error::RecoverError,
        membership::{Membership, voters::NodeId},
        process::{Effect, Input, Status, Ticket, Token},
        read::Read,
        role::{Seated, Step},
    },
    protocols::{
        log_protocol::{LogConfig, LogProtocol, StoredLog},
        sim_hooks::log::{Broken, Judge},
    },
    storage::snapshot::Cut,
};

impl LogProtocol for Raft {
    type Judge = Observer;

    #[cfg(feature = "mutants")]
    fn bugs() -> Vec<crate::protocols::mutants::Bug> {
        crate::protocols::mutants::Bug::of_raft().collect()
    }

    fn configure(config: &LogConfig) -> Result<Config, Box<dyn Error + Send + Sync>> {
        let builder = Config::builder(config.id, config.group, config.membership.clone())
            .seed(config.seed)
            .reads_from(config.reads_from)
            .election_timeout(config.election_timeout)
            .heartbeat(config.heartbeat)
            .pre_vote(config.pre_vote)
            .check_quorum(config.check_quorum)
            .lease(config.lease)
            .announces_commits(config.announces_commits)
            .clock_drift(config.clock_drift)
            .rests(config.rests)
            .priority(config.priority)
            .append_bytes_max(config.append_bytes_max)
            .append_window(config.append_window)
            .append_window_bytes(config.append_window_bytes)
            .proposals_max(config.proposals_max)
            .proposals_bytes_max(config.proposals_bytes_max)
            .catch_up_slack(config.catch_up_slack)
            .snapshot_entries(config.snapshot_entries)
            .snapshot_bytes(config.snapshot_bytes)
            .snapshot_window(config.snapshot_window)
            .tail_entries(config.tail_entries)
            .tail_bytes(config.tail_bytes)
            .catch_up_bytes(config.fed_bytes);
        #[cfg(feature = "mutants")]
        let builder = match config.bug {
            Some(crate::protocols::mutants::Bug::Raft(mutant)) => builder.mutant(mutant),
            Some(_) | None => builder,
        };
        Ok(builder.build()?)
    }

    fn read(reads: Vec<Read>) -> Input<Self> {
        Input::Control(Control::Read(reads))
    }

    fn storage_full(full: bool) -> Input<Self> {
        Input::Control(Control::StorageFull(full))
    }

    fn first_records(cut: &Cut) -> Vec<Record> {
        vec![
            Record::Vote { term: Term(cut.term), voted_for: None },
            Record::Snapshot { cut: cut.clone(), replaces: true },
        ]
    }

    fn stored_log(
        config: Config,
        records: Vec<(Token, Record)>,
    ) -> Result<StoredLog, RecoverError> {
        let state = State::recover(config, Time::ZERO, records)?;
        let (after, snapshot_term) =
            state.snapshot().map(|cut| (cut.index, cut.term)).unwrap_or_default();
        let mut log =
            StoredLog { after, snapshot_term, term: snapshot_term, ..StoredLog::default() };
        let stored = state.log.from(after.next());
        for entry in stored {
            log.entries.push(match &entry.payload {
                Payload::Command(command) => Some(command.clone()),
                Payload::NoOp | Payload::Membership(_) => None,
                Payload::Stripped => break,
            });
            log.term = entry.term.0;
        }
        log.is_witness = state.is_witness();
        log.unusable = stored.len() - log.entries.len();
        Ok(log)
    }

    fn snapshot(&self) -> Option<Cut> {
        if self.state.is_witness() { None } else { self.state.snapshot().cloned() }
    }

    fn behind(behind: bool) -> Input<Self> {
        Input::Control(Control::Behind(behind))
    }

    fn admin(ticket: Ticket, admin: Admin) -> Input<Self> {
        Input::Control(Control::of(ticket, admin))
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
        !RoleRecord::<Record>::is_encoded_in(record)
    }

    fn lease_until(&self) -> Option<Time> {
        self.state.lease_until()
    }

    fn is_at_rest(&self) -> bool {
        self.state.is_at_rest()
    }

    fn resign(ticket: Ticket) -> Input<Self> {
        Input::Control(Control::Resign { ticket })
    }

    fn status(&self) -> Status {
        <Self as Seated>::status(&self.state, self.role.name())
    }

    fn describe_message(message: &Message) -> String {
        let term = message.term().0;
        match message {
            Message::PreVote { last_index, last_term, .. } => {
                format!("PreVote@{term} log ends at {last_index}@{}", last_term.0)
            }
            Message::PreVoteReply { granted, .. } => {
                format!("PreVoteReply@{term} {}", if *granted { "granted" } else { "refused" })
            }
            Message::Vote { last_index, last_term, transfer, .. } => {
                let how = if *transfer { " for a transfer" } else { "" };
                format!("Vote@{term}{how} log ends at {last_index}@{}", last_term.0)
            }
            Message::VoteReply { granted, .. } => {
                format!("VoteReply@{term} {}", if *granted { "granted" } else { "refused" })
            }
            Message::Append { prev_index, prev_term, entries, commit, .. } => format!(
                "Append@{term} {} entries after {prev_index}@{}, commit {commit}",
                entries.len(),
                prev_term.0
            ),
            Message::AppendReply { result: AppendResult::Matched(index), .. } => {
                format!("AppendReply@{term} matched up to {index}")
            }
            Message::AppendReply {
                result: AppendResult::Conflict { refused, hint, .. }, ..
            } => {
                format!("AppendReply@{term} refused after {refused}, try {hint}")
            }
            Message::Heartbeat { commit, round, .. } => {
                format!("Heartbeat@{term} commit {commit}, round {round}")
            }
            Message::HeartbeatReply { round, priority, promise, .. } => {
                let unfit = if priority.is_none() { ", unfit to lead" } else { "" };
                let promise = promise
                    .map_or_else(String::new, |time| format!(", refuses others for {time:?}"));
                format!("HeartbeatReply@{term} round {round}{unfit}{promise}")
            }
            Message::ReadIndex { id, lease, .. } => {
                let how = if *lease { ", a lease is enough" } else { "" };
                format!("ReadIndex@{term} request {id}{how}")
            }
            Message::ReadIndexReply { id, index, .. } => {
                format!("ReadIndexReply@{term} request {id}, read at {index}")
            }
            Message::Rest { commit, .. } => format!("Rest@{term} commit {commit}"),
            Message::RestReply { commit, .. } => format!("RestReply@{term} commit {commit}"),
            Message::TimeoutNow { last_index, last_term, .. } => {
                format!("TimeoutNow@{term} log ends at {last_index}@{}", last_term.0)
            }
            Message::InstallSnapshot { snapshot, part, bytes, .. } => {
                format!("InstallSnapshot@{term} {snapshot}, part {part}, {}B", bytes.len())
            }
            Message::SnapshotReply {
                result: SnapshotResult::Stored { snapshot, next }, ..
            } => {
                format!("SnapshotReply@{term} {snapshot}, next is part {next}")
            }
            Message::SnapshotReply { result: SnapshotResult::Wanted { index }, .. } => {
                format!("SnapshotReply@{term} needs a snapshot up to {index} or later")
            }
        }
    }

    fn describe_record(record: &Record) -> String {
        match record {
            Record::Vote { term, voted_for: Some(node) } => format!("term {}, vote {node}", term.0),
            Record::Vote { term, voted_for: None } => format!("term {}, no vote", term.0),
            Record::Append { after, entries } => {
                let entry = |entry: &super::Entry| match &entry.payload {
                    Payload::NoOp => format!("noop@{}", entry.term.0),
                    Payload::Command(command) => format!("{}B@{}", command.len(), entry.term.0),
                    Payload::Stripped => format!("stripped@{}", entry.term.0),
                    Payload::Membership(membership) => {
                        format!("{}@{}", membership.describe(), entry.term.0)
                    }
                };
                let entries: Vec<String> = entries.iter().map(entry).collect();
                format!("after {after}: {}", entries.join(" "))
            }
            Record::Snapshot { cut, replaces } => {
                let how = if *replaces { "in place of the log" } else { "of the log" };
                format!("snapshot up to {}@{}, {how}", cut.index, cut.term)
            }
        }
    }
}

impl Judge<Raft> for Observer {
    fn recovered(&mut self, process: &Raft) -> Result<(), Broken> {
        Self::recovered(self, process).map_err(|violation| self.broken(&violation))
    }

    fn stepped(&mut self, process: &Raft, effects: &[Effect<Raft>]) -> Result<(), Broken> {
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

    fn durable(&mut self, node: NodeId, upto: Token) -> Result<(), Broken> {
        Self::durable(self, node, upto).map_err(|violation| self.broken(&violation))
    }

    fn sent(&mut self, from: NodeId, to: NodeId, message: &Message) -> Result<(), Broken> {
        Self::sent(self, from, to, message).map_err(|violation| self.broken(&violation))
    }
}

impl Observer {
    /// Describes the violation, and what each replica has at the index where it shows.
    pub(crate) fn broken(&self, violation: &Violation) -> Broken {
        let at = match violation {
            Violation::LogMatching { at, .. }
            | Violation::LeaderCompleteness { at, .. }
            | Violation::StateMachineSafety { at, .. }
            | Violation::SnapshotOfCommitted { at, .. }
            | Violation::CommittedOnMajority { at, .. } => Some(*at),
            Violation::ElectionSafety { .. }
            | Violation::LeaseOverlap { .. }
            | Violation::LeaderAppendOnly { .. }
            | Violation::OneVote { .. }
            | Violation::Order { .. }
            | Violation::Promise { .. } => None,
        };
        let evidence = at.map_or_else(Vec::new, |at| self.holders(at));
        Broken { what: violation.to_string(), evidence }
    }
}
