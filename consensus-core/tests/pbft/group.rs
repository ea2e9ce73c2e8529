//! A group of replicas with their keys. Tests can sign anything for any of them.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{
    GroupId, NodeId, WallTime,
    codec::Encode,
    pbft::{
        Batch, Commit, Config, Digest, PrePrepare, Prepare, PreparedProof, Request, SecretKey,
        Sequence, Signed, SignedGroup, StableCheckpoint, View, ViewChange,
    },
    replica::{Body, Envelope},
};

use crate::bug;

/// The time at which the tests begin, by all wall clocks.
pub(crate) const NOW: WallTime = WallTime(1_800_000_000_000);

pub(crate) fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("tests use positive ids")
}

fn key(number: u64) -> SecretKey {
    let mut bytes = [7; 32];
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    SecretKey::from_bytes(&bytes)
}

/// Returns the configuration of a replica. The group has the replicas from 1 to `replicas`.
pub(crate) fn config(number: u64, replicas: u64) -> Config {
    config_with(number, replicas, 4)
}

/// Returns a configuration with a checkpoint after so many batches.
pub(crate) fn config_with(number: u64, replicas: u64, checkpoint_every: u64) -> Config {
    let group = SignedGroup { cluster: "tests", group: GroupId::named("map"), epoch: 1 };
    let members = (1..=replicas).map(|number| (id(number), key(number).public()));
    let builder = Config::builder(id(number), key(number), &group, members);
    let builder = builder.checkpoint_every(checkpoint_every).retry(Duration::from_millis(50));
    let builder = builder.request_timeout(Duration::from_millis(500)).batch_requests_max(8);
    bug::configure(builder).build().expect("it is valid")
}

/// Returns a command.
pub(crate) fn command(name: &str) -> Bytes {
    let body = Body::Keyed { key: name.to_owned().into(), digest: 0, command: Bytes::new() };
    Envelope { at: NOW, body }.encoded().into()
}

/// Returns a request of a replica's caller.
pub(crate) fn request(client: u64, name: &str) -> Request {
    config(client, 4).sign_request(command(name))
}

/// Returns a batch with one request.
pub(crate) fn batch(name: &str) -> Batch {
    Batch { time: NOW, requests: vec![request(1, name)] }
}

pub(crate) fn proposal(view: u64, sequence: u64, digest: Digest) -> PrePrepare {
    PrePrepare { view: View(view), sequence: Sequence(sequence), digest }
}

/// Signs a proposal as the primary of its view, in a group of four.
pub(crate) fn propose(proposal: PrePrepare) -> Signed<PrePrepare> {
    config(primary(proposal.view), 4).sign(proposal)
}

/// Returns the primary of a view, in a group of four.
pub(crate) fn primary(view: View) -> u64 {
    config(1, 4).primary(view).number()
}

pub(crate) fn prepare(replica: u64, proposal: PrePrepare) -> Signed<Prepare> {
    config(replica, 4).sign(Prepare(proposal))
}

pub(crate) fn commit(replica: u64, proposal: PrePrepare) -> Signed<Commit> {
    config(replica, 4).sign(Commit(proposal))
}

/// Returns the proof that a proposal is prepared, in a group of four.
pub(crate) fn prepared(proposal: PrePrepare) -> PreparedProof {
    let backups = (1..=4).filter(|replica| *replica != primary(proposal.view));
    let prepares = backups.take(2).map(|replica| prepare(replica, proposal)).collect();
    PreparedProof { pre_prepare: propose(proposal), prepares }
}

pub(crate) fn view_change(
    replica: u64,
    view: u64,
    prepared: Vec<PreparedProof>,
) -> Signed<ViewChange> {
    let stable = StableCheckpoint::default();
    config(replica, 4).sign(ViewChange { view: View(view), stable, prepared })
}
