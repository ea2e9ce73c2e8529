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
//! * A client has no sequence of timestamps. The replicated state recognises a repeated command by
//!   its session, as with the other protocols.
//! * A batch has a time, which backups compare with their clocks. Commands see that time.
//! * A primary uses half of the window that backups accept (PBFT-P08).
//!
//! A replica that lacks more than the others keep in memory gets their state. It needs only one
//! correct replica for that, since a quorum has signed the digest.
//!
//! No actors host this protocol yet.

mod agreement;
mod backup;
mod checkpoints;
mod config;
mod evidence;
mod executing;
mod keys;
mod message;
mod mutant;
mod new_view;
mod primary;
mod progress;
mod proofs;
mod record;
mod recovery;
mod requests;
mod slots;
mod state;
mod state_transfer;
mod view_changing;
mod wire;

pub use backup::Backup;
pub use config::{Builder, Config, ConfigError, REPLICAS_MAX, SignedGroup};
pub use evidence::Evidence;
pub use keys::{Digest, PublicKey, SecretKey, Signature};
pub use message::{
    Batch, Checkpoint, Commit, CommitProof, Message, NewView, PrePrepare, Prepare, PreparedProof,
    Progress, Request, Sequence, Signable, Signed, StableCheckpoint, View, ViewChange,
};
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
pub use primary::Primary;
pub use record::Record;
pub use state::State;
pub use view_changing::ViewChanging;

use crate::{
    error::RecoverError,
    process::{Effects, Input, Process, Status, Token},
    role::{self, Next, Seated},
    snapshot::Saved,
    time::{Time, WallTime},
};

/// Inputs that only this protocol has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    /// The wall clock of this node.
    Clock(WallTime),
    /// A state is saved, whether it is this replica's own or was sent by another one. The host also
    /// tells this after a restart, for the state that it has restored.
    StateSaved {
        /// The snapshot. The term of its cut is the position.
        saved: Saved,
        /// The digest of the state.
        digest: Digest,
    },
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

    /// Returns the role.
    pub fn role(&self) -> &Role {
        &self.role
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
        let (state, role) = State::recover(config, now, records);
        Ok(Self { state, role })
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
    fn preempt(_: &mut State, _: Time, _: &Input<Self>, _: &mut Effects<Self>) -> Option<Role> {
        None
    }

    fn status(state: &State, role: &'static str) -> Status {
        Status {
            role,
            leader: Some(state.primary()),
            term: state.view.0,
            committed: state.index,
            last: state.index,
            membership: state.config.membership(),
            ..Status::default()
        }
    }
}

role::exclusive_roles!(Pbft, Role { Backup, Primary, ViewChanging });

impl State {
    /// Handles what is the same in all roles. Returns the next role if the view ends or begins.
    fn step_any_role(
        &mut self,
        now: Time,
        input: Input<Pbft>,
        out: &mut Effects<Pbft>,
    ) -> Next<Pbft> {
        match input {
            Input::Tick => self.retry(now, out),
            Input::Submit(submissions) => self.on_submit(submissions, out),
            Input::Persisted { upto } => self.on_persisted(upto, out),
            Input::Control(Control::Clock(wall)) => self.clock = Some((now, wall)),
            Input::Control(Control::StateSaved { saved, digest }) => {
                self.on_state_saved((&saved, digest), out);
            }
            Input::Receive { from, message } => match message {
                Message::ViewChange(change) => return self.on_view_change(change, out),
                Message::NewView(new_view) => return self.on_new_view(now, new_view, out),
                Message::Request(request) => self.on_request(&request),
                Message::Prepare(vote) => self.on_prepare(vote, out),
                Message::Commit(vote) => self.on_commit(vote, out),
                Message::Checkpoint(vote) => self.on_checkpoint(vote, out),
                Message::Stable(proof) => self.on_stable_proof(proof, out),
                Message::Progress(progress) => self.on_progress(from, progress, out),
                Message::Decided(proof, batch) => self.on_decided((proof, batch), out),
                Message::FetchBatch(digest) => {
                    if let Some(batch) = self.batches.get(&digest) {
                        Self::send(from, Message::Batch(batch.clone()), None, out);
                    }
                }
                Message::Batch(batch) => self.on_batch(batch, out),
                Message::FetchState { sequence, part } => {
                    self.on_fetch_state(from, (sequence, part), out);
                }
                Message::StatePart { snapshot, part, bytes } => {
                    self.on_state_part(from, (snapshot, part, bytes), out);
                }
                // Only backups accept proposals.
                Message::PrePrepare(..) => {}
            },
            Input::Snapshot(report) => self.on_snapshot_report(report, out),
        }
        Next::Stay
    }
}
