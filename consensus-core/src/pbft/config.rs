//! The configuration of a replica.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    keys::{Digest, PublicKey, SecretKey, Signature},
    message::{Request, Signable, Signed, View},
    mutant::Mutant,
};
use crate::{
    codec::put_u64,
    members::{Members, NodeId},
    membership::Membership,
    mutation::Bugs,
    process::GroupId,
};

/// The maximum number of replicas. It limits the size of a view change, which has the votes of a
/// quorum for each open position.
pub const REPLICAS_MAX: usize = 16;

/// The number that a client signs instead of the number of a statement's type.
const REQUEST: u8 = 1;

/// The configuration of one replica. Every `Config` is valid, since the builder checks it.
#[derive(Clone, Debug)]
pub struct Config {
    id: NodeId,
    key: SecretKey,
    replicas: BTreeMap<NodeId, PublicKey>,
    clients: BTreeSet<PublicKey>,
    /// What every signature covers: the cluster, the group, and its replicas with their keys.
    domain: Digest,
    pub(super) checkpoint_every: u64,
    pub(super) request_timeout: Duration,
    pub(super) retry: Duration,
    pub(super) clock_error_max: Duration,
    pub(super) batch_requests_max: usize,
    pub(super) batch_bytes_max: usize,
    pub(super) requests_max: usize,
    bugs: Bugs<Mutant>,
}

/// The rule that a configuration breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The replica is not in the list of replicas.
    #[error("the replica is not one of the group's replicas")]
    NotAReplica,
    /// The replica's key is not the one in the list.
    #[error("the replica's secret key does not belong to its public key")]
    WrongKey,
    /// Two replicas have the same key.
    #[error("two replicas have the same key")]
    SharedKey,
    /// There are too many replicas.
    #[error("a group has at most {REPLICAS_MAX} replicas")]
    TooManyReplicas,
    /// A number or a time is zero.
    #[error("intervals, times and limits must be greater than zero")]
    Zero,
}

impl Config {
    /// Starts the configuration of the replica `id`, which signs with `key`.
    ///
    /// `group` has the names and the epoch that all signatures cover. `replicas` are the same on
    /// all replicas. With `3f + 1` of them, `f` may be faulty in any way.
    pub fn builder(
        id: NodeId,
        key: SecretKey,
        group: &SignedGroup<'_>,
        replicas: impl IntoIterator<Item = (NodeId, PublicKey)>,
    ) -> Builder {
        let replicas: BTreeMap<_, _> = replicas.into_iter().collect();
        let config = Self {
            id,
            key,
            domain: group.digest(&replicas),
            clients: replicas.values().copied().collect(),
            replicas,
            checkpoint_every: 128,
            request_timeout: Duration::from_secs(2),
            retry: Duration::from_millis(200),
            clock_error_max: Duration::from_secs(10),
            batch_requests_max: 1_024,
            batch_bytes_max: 1 << 20,
            requests_max: 16_384,
            bugs: Bugs::default(),
        };
        Builder { config }
    }

    /// Returns the replica.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns all replicas.
    pub fn replicas(&self) -> impl ExactSizeIterator<Item = NodeId> + '_ {
        self.replicas.keys().copied()
    }

    /// Returns the replicas as the members of the group.
    pub(super) fn membership(&self) -> Membership {
        self.replicas().collect::<Members>().into()
    }

    /// Returns the number of replicas that may be faulty in any way.
    pub fn faulty_max(&self) -> usize {
        (self.replicas.len() - 1) / 3
    }

    /// Returns how many replicas are a quorum. Any two quorums share a correct replica (PBFT-P01).
    pub fn quorum(&self) -> usize {
        if self.has_bug(Mutant::QuorumOfThreeFPlusOne) {
            return 2 * self.faulty_max() + 1;
        }
        (self.replicas.len() + self.faulty_max()) / 2 + 1
    }

    /// Returns how many replicas always include a correct one.
    pub fn one_correct(&self) -> usize {
        self.faulty_max() + 1
    }

    /// Returns the primary of a view.
    pub fn primary(&self, view: View) -> NodeId {
        let at = view.0 % self.replicas.len() as u64;
        self.replicas.keys().nth(at as usize).copied().unwrap_or(self.id)
    }

    /// Returns how many positions after its stable checkpoint a replica accepts.
    pub(super) fn window(&self) -> u64 {
        self.checkpoint_every.saturating_mul(4)
    }

    /// Returns how many positions after its stable checkpoint a primary uses. It is half of what
    /// backups accept, since their checkpoint may be older (PBFT-P08).
    pub(super) fn proposal_window(&self) -> u64 {
        self.window() / 2
    }

    /// Returns whether this known bug was put back.
    pub(super) fn has_bug(&self, mutant: Mutant) -> bool {
        self.bugs.has(mutant)
    }

    fn signed_bytes(&self, kind: u8, signer: NodeId, body: &impl Signable) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        bytes.extend_from_slice(self.domain.as_bytes());
        bytes.push(kind);
        put_u64(&mut bytes, signer.number());
        body.encode(&mut bytes);
        bytes
    }

    /// Signs a statement of this replica.
    pub fn sign<T: Signable>(&self, body: T) -> Signed<T> {
        let signature = self.key.sign(&self.signed_bytes(T::KIND, self.id, &body));
        Signed { signer: self.id, body, signature }
    }

    /// Returns whether a statement is signed by the replica that it names.
    pub fn is_signed<T: Signable>(&self, signed: &Signed<T>) -> bool {
        let Signed { signer, body, signature } = signed;
        let Some(key) = self.replicas.get(signer) else { return false };
        self.has_bug(Mutant::SignatureUnchecked)
            || key.has_signed(&self.signed_bytes(T::KIND, *signer, body), signature)
    }

    fn request_bytes(&self, client: &PublicKey, command: &[u8]) -> Vec<u8> {
        [self.domain.as_bytes(), &[REQUEST][..], &client.to_bytes(), command].concat()
    }

    /// Signs a command of this replica's own callers.
    pub fn sign_request(&self, command: bytes::Bytes) -> Request {
        self.sign_request_with(&self.key, command)
    }

    /// Signs a command of a client that has its own key.
    pub fn sign_request_with(&self, key: &SecretKey, command: bytes::Bytes) -> Request {
        let client = key.public();
        let signature: Signature = key.sign(&self.request_bytes(&client, &command));
        Request { client, command, signature }
    }

    /// Returns whether a request comes from a known client. The primary and the backups use the
    /// same check (PBFT-P14).
    pub fn is_valid_request(&self, request: &Request) -> bool {
        let Request { client, command, signature } = request;
        self.clients.contains(client)
            && client.has_signed(&self.request_bytes(client, command), signature)
    }
}

/// The names that all signatures of a group cover, so that none is valid elsewhere.
#[derive(Clone, Copy, Debug)]
pub struct SignedGroup<'a> {
    /// The cluster's name.
    pub cluster: &'a str,
    /// The group.
    pub group: GroupId,
    /// The number of the configuration. It grows whenever the replicas or their keys change.
    pub epoch: u64,
}

impl SignedGroup<'_> {
    fn digest(&self, replicas: &BTreeMap<NodeId, PublicKey>) -> Digest {
        let mut members = Vec::new();
        for (id, key) in replicas {
            put_u64(&mut members, id.number());
            members.extend_from_slice(&key.to_bytes());
        }
        let numbers = [self.group.0.to_le_bytes(), self.epoch.to_le_bytes()].concat();
        Digest::of("consensus pbft 1", &[self.cluster.as_bytes(), &numbers, &members])
    }
}

/// Sets the optional values of a [`Config`].
#[derive(Clone, Debug)]
pub struct Builder {
    config: Config,
}

impl Builder {
    /// Adds clients that are not replicas.
    #[must_use]
    pub fn clients(mut self, clients: impl IntoIterator<Item = PublicKey>) -> Self {
        self.config.clients.extend(clients);
        self
    }

    /// Sets after how many batches a checkpoint is taken. Default 128.
    #[must_use]
    pub fn checkpoint_every(mut self, batches: u64) -> Self {
        self.config.checkpoint_every = batches;
        self
    }

    /// Sets how long a request may wait before its replica turns to the next primary. Default 2 s.
    #[must_use]
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.config.request_timeout = timeout;
        self
    }

    /// Sets the time after which a replica tells others what it lacks. Default 200 ms.
    #[must_use]
    pub fn retry(mut self, retry: Duration) -> Self {
        self.config.retry = retry;
        self
    }

    /// Sets how far the time of a proposal may be from a backup's clock. Default 10 s.
    #[must_use]
    pub fn clock_error_max(mut self, error: Duration) -> Self {
        self.config.clock_error_max = error;
        self
    }

    /// Sets the maximum number of requests in a batch. Default 1,024.
    #[must_use]
    pub fn batch_requests_max(mut self, requests: usize) -> Self {
        self.config.batch_requests_max = requests;
        self
    }

    /// Puts a known bug back, for tests that must find it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn mutant(mut self, mutant: Mutant) -> Self {
        self.config.bugs = Bugs::only(mutant);
        self
    }

    /// Builds the configuration.
    ///
    /// # Errors
    /// [`ConfigError`] with the rule that the values break.
    pub fn build(self) -> Result<Config, ConfigError> {
        let config = self.config;
        let key = config.replicas.get(&config.id).ok_or(ConfigError::NotAReplica)?;
        if *key != config.key.public() {
            return Err(ConfigError::WrongKey);
        }
        if config.replicas.len() > REPLICAS_MAX {
            return Err(ConfigError::TooManyReplicas);
        }
        if config.replicas.values().collect::<BTreeSet<_>>().len() < config.replicas.len() {
            return Err(ConfigError::SharedKey);
        }
        let times = [config.request_timeout, config.retry, config.clock_error_max];
        if config.checkpoint_every == 0
            || config.batch_requests_max == 0
            || times.contains(&Duration::ZERO)
        {
            return Err(ConfigError::Zero);
        }
        Ok(config)
    }
}
