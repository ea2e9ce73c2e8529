//! A group of replicas with their keys. Tests can sign anything for any of them.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Cx, GroupId, Interface, LogConfig, Members, NodeId, StateMachine, WallTime,
    codec::Encode,
    pbft::{
        Batch, ByzantineConfig, ClientId, Commit, CommitProof, Config, Decision, Digest, Executed,
        KeyHistory, Keyring, PrePrepare, Prepare, PreparedProof, Request, RequestBody, SecretKey,
        Sequence, Signed, Signer, Verifier, View, ViewChange, Watermark,
    },
    replica::{Body, Envelope},
};
use serde::{Deserialize, Serialize};

use crate::active_bug;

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

/// The number of the key of a remote client.
pub(crate) const CLIENT: u64 = 99;

/// The time after which a primary is suspected.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(500);

/// A state whose commands are texts.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Texts;

impl StateMachine for Texts {
    type Command = String;
    type Reply = ();
    type Query = ();
    type Answer = ();

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, _: &mut Cx, _: String) {}

    fn answer(&self, (): ()) {}

    fn may_batch(_: &String) -> bool {
        true
    }
}

pub(crate) fn verifier(replicas: u64, epoch: u64, cluster: &str, group: &str) -> Verifier {
    Verifier::new(keyring(epoch, &Vec::from_iter(1..=replicas)), cluster, GroupId::named(group))
}

pub(crate) fn keyring(epoch: u64, replicas: &[u64]) -> Arc<Keyring> {
    let replicas = replicas.iter().map(|number| (id(*number), key(*number).public())).collect();
    Arc::new(Keyring::new(epoch, replicas, &[key(CLIENT).public()]).expect("it is valid"))
}

pub(crate) fn history(number: u64, keyrings: &[Arc<Keyring>]) -> KeyHistory {
    KeyHistory::new(keyrings.to_vec(), vec![key(number)]).expect("the epochs ascend")
}

/// Returns the configuration of a node that is no founder.
pub(crate) fn config_with_history(number: u64, keyrings: &[Arc<Keyring>]) -> Config {
    let mut byzantine = ByzantineConfig::new::<Texts>(signer(number));
    byzantine.history = history(number, keyrings);
    configure(number, Members::default(), byzantine)
}

static FOUR: LazyLock<Verifier> = LazyLock::new(|| verifier(4, 1, "tests", "map").with_cache());

/// Returns the signer of a replica or of the client, in a group of four.
pub(crate) fn signer(number: u64) -> Signer {
    Signer::new(key(number), FOUR.clone())
}

/// Returns the configuration of a replica in a group of four.
pub(crate) fn config(number: u64) -> Config {
    config_in(number, FOUR.clone())
}

/// Returns a configuration whose watermarks move after four batches.
pub(crate) fn config_in(number: u64, verifier: Verifier) -> Config {
    let members: Members = verifier.keyring().replicas().collect();
    configure(number, members, ByzantineConfig::new::<Texts>(Signer::new(key(number), verifier)))
}

fn configure(number: u64, members: Members, mut byzantine: ByzantineConfig) -> Config {
    byzantine.watermark_every = 4;
    let mut config = LogConfig::new(id(number), GroupId::named("map"), members);
    config.election_timeout = TIMEOUT;
    config.heartbeat = TIMEOUT / 10;
    config.byzantine = Some(byzantine);
    config.bug = active_bug::current();
    Config::new(&config).expect("it is valid")
}

pub(crate) fn text(name: &str) -> Bytes {
    rmp_serde::to_vec(name).expect("a text can be encoded").into()
}

pub(crate) fn envelope(body: Body) -> Bytes {
    Envelope { at: NOW, body }.encoded().into()
}

/// Returns an entry with this encoded command.
pub(crate) fn keyed(command: impl Into<Bytes>) -> Bytes {
    envelope(Body::Keyed { key: "key".into(), digest: 0, command: command.into() })
}

/// Returns an entry with a valid command.
pub(crate) fn command(name: &str) -> Bytes {
    keyed(text(name))
}

/// Returns the first request of a client, after `change` has filled it.
pub(crate) fn request_with(client: u64, change: impl FnOnce(&mut RequestBody)) -> Request {
    let signer = signer(client);
    let mut body = RequestBody::new(ClientId { key: signer.public().id(), instance: 7 }, 1, NOW);
    change(&mut body);
    signer.sign_request(body)
}

/// Returns a request with one command. Each name comes from another instance of the client.
pub(crate) fn request(client: u64, name: &str) -> Request {
    request_with(client, |body| {
        body.client.instance = GroupId::named(name).0;
        body.commands.push(command(name));
    })
}

pub(crate) fn batch_of(request: Request) -> Batch {
    Batch { time: NOW, requests: vec![request] }
}

/// Returns a batch with one request.
pub(crate) fn batch(name: &str) -> Batch {
    batch_of(request(1, name))
}

pub(crate) fn proposal(view: u64, sequence: u64, digest: Digest) -> PrePrepare {
    PrePrepare { view: View(view), sequence: Sequence(sequence), digest }
}

/// Signs a proposal as the primary of its view, in a group of four.
pub(crate) fn propose(proposal: PrePrepare) -> Signed<PrePrepare> {
    config(primary(proposal.view)).sign(proposal)
}

/// Returns the primary of a view, in a group of four.
pub(crate) fn primary(view: View) -> u64 {
    config(1).primary(view).number()
}

pub(crate) fn prepare(replica: u64, proposal: PrePrepare) -> Signed<Prepare> {
    config(replica).sign(Prepare(proposal))
}

pub(crate) fn commit(replica: u64, proposal: PrePrepare) -> Signed<Commit> {
    config(replica).sign(Commit(proposal))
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
    let watermark = Watermark::default();
    config(replica).sign(ViewChange { view: View(view), watermark, prepared })
}

/// Returns the decision of the replicas 1, 3 and 4 in the first view.
pub(crate) fn decision(sequence: u64, batch: Batch) -> Decision {
    let commits = [1, 3, 4].map(|from| commit(from, proposal(0, sequence, batch.digest()))).into();
    Decision { proof: CommitProof { commits }, batch: Some(batch) }
}

pub(crate) fn watermark(sequence: u64) -> Watermark {
    Watermark {
        votes: [1, 3, 4].map(|from| config(from).sign(Executed(Sequence(sequence)))).into(),
    }
}
