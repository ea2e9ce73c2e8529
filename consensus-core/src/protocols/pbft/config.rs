//! The configuration of a replica.

use std::{sync::Arc, time::Duration};

use super::{
    byzantine_config::{ByzantineConfig, WATERMARK_EVERY},
    epoch_proof::EpochProof,
    key_history::KeyHistory,
    keyring::Keyring,
    message::{Sequence, Signable, Signed, View, Watermark},
    mutant::Mutant,
    request::{ClientId, REQUEST_BYTES_MAX},
    signing::{Signer, Verifier},
};
use crate::{
    base::bug_switch::Bugs,
    contract::membership::{
        Membership,
        voters::{Members, NodeId},
    },
    protocols::log_protocol::LogConfig,
};

/// The configuration of one replica in its present epoch. Every `Config` is valid.
#[derive(Clone, Debug)]
pub struct Config {
    pub(super) log: LogConfig,
    pub(super) byzantine: ByzantineConfig,
    /// The proofs of the changes that have led to this epoch, from the earliest to the latest.
    proofs: Arc<[EpochProof]>,
    bugs: Bugs<Mutant>,
}

/// The rule that a configuration breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// There are no keys.
    #[error("pbft needs keys")]
    NoKeys,
    /// The members and the replicas of the keyring differ.
    #[error("the public keys must list exactly the initial nodes of the cluster")]
    OtherMembers,
    /// The replica's key is not the one in the keyring.
    #[error("the node's secret key does not belong to its public key")]
    WrongKey,
    /// The interval of the watermarks is out of range.
    #[error("the watermarks must move after 1 to {WATERMARK_EVERY} batches")]
    WatermarkInterval,
}

impl Config {
    /// Checks the values, and creates the configuration.
    ///
    /// # Errors
    /// [`ConfigError`] with the rule that the values break.
    pub fn new(log: &LogConfig) -> Result<Self, ConfigError> {
        let mut log = log.clone();
        let byzantine = log.byzantine.take().ok_or(ConfigError::NoKeys)?;
        let has_members = |keyring: &Arc<Keyring>| keyring.replicas().eq(log.membership.members());
        if !log.membership.is_empty() && !byzantine.history.keyrings().iter().any(has_members) {
            return Err(ConfigError::OtherMembers);
        }
        if byzantine.needs_secret && byzantine.history.latest_secret(log.id).is_none() {
            return Err(ConfigError::WrongKey);
        }
        if !(1..=WATERMARK_EVERY).contains(&byzantine.watermark_every) {
            return Err(ConfigError::WatermarkInterval);
        }
        let mut listed = byzantine.history.keyrings().iter();
        let in_force = listed.find(|keyring| Some(keyring.epoch()) == byzantine.epoch_in_force);
        let first = Arc::clone(in_force.unwrap_or_else(|| byzantine.history.latest()));
        let mut config = Self { log, byzantine, proofs: Arc::default(), bugs: Bugs::default() };
        config.set_keyring(&first);
        #[cfg(feature = "mutants")]
        if let Some(crate::protocols::mutants::Bug::Pbft(mutant)) = config.log.bug {
            config.bugs = Bugs::only(mutant);
        }
        Ok(config)
    }

    /// Signs and verifies under these replicas from now on. Without a secret key for them, the
    /// replica keeps its former key, and is no voter.
    pub(super) fn set_keyring(&mut self, keyring: &Keyring) {
        let history = self.history();
        let verifier = self.verifier().with_keyring(keyring.with_clients_of(history.latest()));
        self.byzantine.signer = match history.secret_for(keyring, self.id()) {
            Some(secret) => Signer::new(secret.clone(), verifier),
            None => self.signer().with_verifier(verifier),
        };
    }

    /// Moves to the epoch that the last of these proofs begins.
    pub(super) fn enter_epoch(&mut self, proofs: &[EpochProof]) {
        if let Some(last) = proofs.last() {
            self.set_keyring(&last.next);
        }
        self.proofs = proofs.into();
    }

    pub(super) fn set_history(&mut self, history: KeyHistory) {
        self.byzantine.history = history;
        self.byzantine.is_history_approved = true;
        let present = self.keyring().clone();
        self.set_keyring(&present);
    }

    pub(super) fn history(&self) -> &KeyHistory {
        &self.byzantine.history
    }

    /// Returns the proofs of the last changes, from the earliest to the latest.
    pub fn proofs(&self) -> &Arc<[EpochProof]> {
        &self.proofs
    }

    /// Returns the position at which the previous epoch has stopped.
    pub(super) fn start(&self) -> Sequence {
        self.proofs.last().map(EpochProof::sequence).unwrap_or_default()
    }

    /// Returns the position after which replicas vote, if they have this watermark.
    pub(super) fn low_position(&self, watermark: &Watermark) -> Sequence {
        watermark.sequence().max(self.start())
    }

    /// Returns the replica.
    pub fn id(&self) -> NodeId {
        self.log.id
    }

    /// Returns the replica's signer.
    pub fn signer(&self) -> &Signer {
        &self.byzantine.signer
    }

    pub(super) fn verifier(&self) -> &Verifier {
        self.signer().verifier()
    }

    pub(super) fn keyring(&self) -> &Keyring {
        self.verifier().keyring()
    }

    /// Returns the identity under which this process sends the calls of its callers.
    pub(super) fn client(&self) -> ClientId {
        ClientId { key: self.signer().public().id(), instance: self.log.reads_from }
    }

    /// Returns the other replicas.
    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.keyring().replicas().filter(|replica| *replica != self.id())
    }

    /// Returns the members for snapshots. It has no addresses, which may differ between nodes.
    pub(super) fn snapshot_membership(&self) -> Membership {
        self.keyring().replicas().collect::<Members>().into()
    }

    /// Returns how many replicas are a quorum.
    pub fn quorum(&self) -> usize {
        self.keyring().quorum()
    }

    /// Returns the primary of a view.
    pub fn primary(&self, view: View) -> NodeId {
        let mut replicas = self.keyring().replicas();
        let at = view.0 % replicas.len() as u64;
        replicas.nth(at as usize).expect("the remainder is below the number of replicas")
    }

    /// Returns how many positions after its low watermark a replica accepts.
    pub(super) fn window(&self) -> u64 {
        self.byzantine.watermark_every * 4
    }

    /// Returns how many positions after its low watermark a primary uses. It is half of what
    /// backups accept, since their watermark may be older (PBFT-P08).
    pub(super) fn proposal_window(&self) -> u64 {
        self.window() / 2
    }

    /// Returns the size at which a request or a batch is full.
    pub(super) fn batch_bytes(&self) -> usize {
        self.log.append_bytes_max.min(REQUEST_BYTES_MAX)
    }

    /// Returns how long a request may wait before the primary is suspected.
    pub(super) fn request_timeout(&self) -> Duration {
        self.log.election_timeout
    }

    /// Returns whether this known bug was put back.
    pub(super) fn has_bug(&self, mutant: Mutant) -> bool {
        self.bugs.has(mutant)
    }

    /// Signs a statement of this replica.
    pub fn sign<T: Signable>(&self, body: T) -> Signed<T> {
        self.signer().sign(self.id(), body)
    }

    /// Returns whether a statement is signed by the replica that it names.
    pub(super) fn is_signed<T: Signable>(&self, signed: &Signed<T>) -> bool {
        self.has_bug(Mutant::SignatureUnchecked) || self.verifier().is_signed(signed)
    }
}
