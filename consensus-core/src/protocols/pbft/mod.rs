//! Practical Byzantine Fault Tolerance (Castro and Liskov, OSDI 1999), the version with signatures.
//!
//! With `3f + 1` replicas, up to `f` may do anything: lie, forge, replay, and work together. The
//! others still execute the same commands in the same order.
//!
//! In each view one replica is the [`Primary`], and the others are its [`Backup`]s. The primary
//! proposes batches of requests. A batch is *prepared* once a quorum has accepted it, and *decided*
//! once a quorum knows that it is prepared. If a request waits too long, the replicas change to the
//! next view ([`ViewChanging`]). All that may have been decided is proposed there again.
//!
//! Every replica verifies the requests of clients, and signs what it states. So it can prove to
//! others what it has seen.
//!
//! # Deviations from the paper
//!
//! * Replicas write what they sign to disk first. So a replica that restarts is not faulty.
//! * A replica that missed votes gets the proof of the decision instead. This works in any view.
//! * The watermarks move without a snapshot (`watermarks.rs`). So checkpoints are as rare as the
//!   snapshots of other protocols, and a slow snapshot delays no request.
//! * A replica leaves its view only together with others (`suspicion.rs`).
//! * A request has all calls that wait at its client, so that they share one signature.
//! * A node answers its own callers from its own state (`local_calls.rs`). Only remote clients
//!   compare replies (`remote_client.rs`).
//! * A batch has a time, which backups compare with their clocks. Commands see that time, unless
//!   the log is ahead of the clocks (`log_time.rs`).
//! * A primary uses half of the window that backups accept (PBFT-P08).
//! * The replicas and their keys can change (`changes.rs`, `epochs.rs`).

mod admission;
mod agreement;
mod backup;
pub(crate) mod byzantine_config;
mod changes;
pub(crate) mod checkpoints;
mod client_table;
mod config;
mod describe;
mod epoch_proof;
mod epochs;
mod evidence;
mod executing;
mod faulty_replica;
mod forgeries;
mod invariants;
pub(crate) mod key_history;
mod keyring;
mod keys;
mod local_calls;
mod log_protocol;
pub(crate) mod log_time;
mod message;
mod mutant;
mod new_view;
mod part_digests;
mod primary;
mod proofs;
mod record;
mod recovery;
mod remote_client;
mod replies;
mod request;
mod request_pool;
mod retransmission;
mod signing;
mod slots;
mod state;
mod state_transfer;
mod suspicion;
mod transition;
mod view_changing;
mod watermarks;
mod wire;
#[cfg(feature = "mutants")]
mod wrong;

pub use backup::Backup;
pub use byzantine_config::ByzantineConfig;
pub use client_table::{ClientTable, INSTANCES_MAX, REQUEST_LIFETIME};
pub use config::{Config, ConfigError};
pub use epoch_proof::{EpochProof, EpochProofs, PROOFS_MAX, Stop, Succession};
pub use evidence::Evidence;
pub use invariants::Observer;
pub use key_history::KeyHistory;
pub use keyring::{CLIENTS_MAX, Keyring, KeyringError, REPLICAS_MAX};
pub use keys::{Digest, KeyId, PublicKey, SecretKey, Signature};
pub use message::{
    Approval, Checkpoint, Commit, CommitProof, Connect, Decision, Executed, Message, NewView,
    PrePrepare, Prepare, PreparedProof, Progress, Reply, Sequence, Signable, Signed,
    StableCheckpoint, StatePart, Suspect, View, ViewChange, Watermark,
};
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
pub use primary::Primary;
pub use record::Record;
pub use recovery::keyring_in_record;
pub use remote_client::RemoteClient;
pub use replies::Replies;
pub use request::{Batch, ClientId, REQUEST_BYTES_MAX, Request, RequestBody};
pub use signing::{Counters, Signer, Verifier};
pub use state::{Notice, State};
pub use transition::Transition;
pub use view_changing::ViewChanging;

use crate::{
    base::time::{Time, WallTime},
    contract::{
        error::{RecoverError, SubmitError},
        membership::{change::Change, voters::NodeId},
        process::{Effect, Effects, Input, Process, Status, Ticket, Token},
        read::Read,
        role,
        role::{Next, Seated},
    },
};

/// Inputs that only this protocol has.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Control {
    /// A tick, with the wall clock of this node.
    Clock(WallTime),
    /// Reads of this node's callers.
    Read(Vec<Read>),
    /// The request of a remote client.
    Request(Request),
    /// An operator's request to move the primary. It is refused.
    Admin(Ticket),
    /// The node shuts down. A primary ends its view.
    Resign(Ticket),
    /// The disk is full, or has space again.
    StorageFull(bool),
    /// The host has too many entries to apply, or can take more again.
    Behind(bool),
    /// A peer is reachable, or is not.
    Presence(NodeId, bool),
    /// The host wants a checkpoint.
    Checkpoint,
    /// An operator's request to make the change of members that the owners have approved.
    Change(Ticket, Change),
    /// The node's owner has given it other keys.
    Keys(KeyHistory),
    /// All members know how the time passes while the log is ahead of the clocks. Has the time in the
    /// replica's state, and by how many percent it is then slowed.
    Pace(WallTime, u8),
}

/// A replica: the state that all roles share, and the current role.
#[derive(Clone, Debug)]
pub struct Pbft {
    state: State,
    role: Role,
}

/// The roles. A replica has one at a time.
#[derive(Clone, Debug)]
pub enum Role {
    /// Accepts the proposals of the primary.
    Backup(Backup),
    /// Proposes batches.
    Primary(Primary),
    /// Waits for the next view.
    ViewChanging(ViewChanging),
}

impl Pbft {
    /// Returns the state that all roles share.
    pub fn state(&self) -> &State {
        &self.state
    }
}

impl Process for Pbft {
    type Config = Config;
    type Message = Message;
    type Record = Record;
    type Control = Control;

    fn recover(
        config: Config,
        now: Time,
        records: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let state = State::recover(config, now, records)?;
        Ok(Self { role: state.role(), state })
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Effects<Self>) {
        if let Some(successor) = role::advance(&mut self.role, &mut self.state, now, input, out) {
            self.role = successor;
        }
    }
}

impl Seated for Pbft {
    type State = State;
    type Role = Role;

    fn into_parts(self) -> (State, Role) {
        (self.state, self.role)
    }

    /// Changes the role only after an input: each role handles the inputs that end it.
    fn preempt(
        state: &mut State,
        now: Time,
        _: &Input<Self>,
        _: &mut Effects<Self>,
    ) -> Option<Role> {
        state.now = now;
        None
    }

    fn status(state: &State, role: &'static str) -> Status {
        let checkpoint = state.stable().checkpoint();
        let snapshot = checkpoint.map(|stable| stable.snapshot.index).unwrap_or_default();
        Status {
            role,
            leader: (state.has_begun() && state.reaches_quorum()).then(|| state.primary()),
            term: state.view.0,
            committed: state.index,
            last: state.index,
            snapshot,
            first: snapshot.next(),
            membership: state.membership(),
            ..Status::default()
        }
    }
}

role::exclusive_roles!(Pbft, Role { Backup, Primary, ViewChanging });

impl State {
    /// Handles what is the same in all roles. Returns the next role if a view or an epoch begins.
    fn step_any_role(&mut self, input: Input<Pbft>, out: &mut Effects<Pbft>) -> Option<Next<Pbft>> {
        match input {
            Input::Tick => self.on_tick(out),
            Input::Submit(submissions) => self.on_submit(submissions, out),
            Input::Persisted { upto } => self.on_persisted(upto, out),
            Input::Snapshot(report) => self.on_snapshot_report(report, out),
            Input::Control(control) => self.on_control(control, out),
            Input::Receive { .. } if self.is_storage_full || self.is_behind => {}
            Input::Receive { from, message }
                if !self.is_voter() || self.config.keyring().replica(from).is_none() =>
            {
                self.on_message_without_vote(from, message, out)
            }
            Input::Receive { from, message } => {
                if let Some(next) = self.on_message(from, message, out) {
                    return Some(next);
                }
            }
        }
        if std::mem::take(&mut self.epochs.has_switched) {
            return Some(Next::Redeliver(self.role(), Input::Tick));
        }
        self.update_route(out);
        self.send_own_request(out);
        None
    }

    fn on_control(&mut self, control: Control, out: &mut Effects<Pbft>) {
        match control {
            Control::Clock(wall) => {
                self.clock = Some((self.now, wall));
                self.vouch_for_time(wall, out);
                self.on_tick(out);
            }
            Control::Read(reads) => {
                for read in reads {
                    self.on_read(read, out);
                }
            }
            Control::Request(request) => self.on_request(request),
            Control::Admin(ticket) => {
                out.push(Effect::Answer { ticket, error: SubmitError::Unsupported })
            }
            Control::Resign(ticket) => out.push(Effect::Done { ticket }),
            Control::StorageFull(full) => self.is_storage_full = full,
            Control::Behind(behind) => self.is_behind = behind,
            Control::Presence(peer, present) => self.on_presence(peer, present),
            Control::Checkpoint => self.checkpoints.is_wanted = true,
            Control::Change(ticket, change) => self.on_change(ticket, change, out),
            Control::Pace(reached, slowdown_percent) => self.on_pace(reached, slowdown_percent),
            Control::Keys(history) => self.on_keys(history),
        }
    }

    fn on_message(
        &mut self,
        from: NodeId,
        message: Message,
        out: &mut Effects<Pbft>,
    ) -> Option<Next<Pbft>> {
        match message {
            Message::Request(request) => self.on_request(request),
            // Only backups accept proposals.
            Message::PrePrepare(..) => {}
            Message::Prepare(vote) => self.on_prepare(vote, out),
            Message::Commit(vote) => self.on_commit(vote, out),
            Message::Executed(vote) => self.on_executed(vote, out),
            Message::Watermark(proof) => self.on_watermark(proof, out),
            Message::Checkpoint(vote) => self.on_checkpoint(vote, out),
            Message::Stable(proof) => self.on_stable(from, proof, out),
            Message::Suspect(suspect) => self.on_suspect(suspect),
            Message::ViewChange(change) => self.on_view_change(change),
            Message::NewView(new_view) => return self.on_new_view(&new_view, out),
            Message::Progress(progress) => self.on_progress(from, progress, out),
            Message::FetchDecisions(after) => self.on_fetch_decisions(from, after, out),
            Message::Decisions(decisions) => self.on_decisions(from, decisions, out),
            Message::FetchBatch(sequence, digest) => {
                self.on_fetch_batch(from, sequence, digest, out)
            }
            Message::Batch(transition::PACKED, batch) => match Transition::unpack(&batch)? {
                Transition::Approval(approval) => self.on_approval(approval, out),
                Transition::Stop(stop) => self.on_stop(stop, out),
                Transition::Succession(succession) => self.on_succession(succession, out),
            },
            Message::Batch(sequence, batch) => self.on_batch(sequence, batch, out),
            Message::FetchState(snapshot, part) => self.on_fetch_state(from, snapshot, part, out),
            Message::StatePart(part) => self.on_state_part(from, part, out),
            Message::Evidence(evidence) => self.on_evidence(evidence, out),
        }
        None
    }
}
