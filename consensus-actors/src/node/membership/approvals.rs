//! The owners' approvals of a change, in a cluster with keys.
//!
//! An owner approves by giving their node the next `public.json`. The groups under PBFT count the
//! signed approvals themselves. The checks here only tell an operator early what is missing.

use std::{sync::Arc, time::Duration};

use consensus_core::{
    ChangeError, NodeId,
    pbft::{KeyHistory, Keyring},
};
use tokio::time::timeout;

use super::request::MembershipRequest;
use crate::{
    answers::Change,
    base::error::{Code, Error, Result},
    config::table::KEYS,
    group::status::EpochKeys,
    net::{
        keys::Keys,
        transport::{Feature, PeerAuth},
    },
    node::{
        Shared,
        peer_questions::{Question, answering_peers},
    },
};

/// How long a peer may take to say whether its owner has approved.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads this node's directory of keys again.
pub(crate) fn read_keys(node: &Shared) -> Result<Keys> {
    let directory = node.settings.lock().find(&KEYS).ok_or_else(without_keys)?;
    Keys::of_node(&directory, node.id)
}

fn without_keys() -> Error {
    Error::new(Code::BadChange, "this node has no keys, so a change of members needs no approval")
}

/// Gives this node and its groups the keys of its owner. This approves the changes that they list.
pub(crate) async fn approve(node: &Shared, keys: Keys, is_preview: bool) -> Result<Change> {
    let auth = node.identity.auth.as_ref().ok_or_else(without_keys)?;
    check_continues(node, auth, &keys.history)?;
    let present = auth.keyring_in_force();
    let mut effects = describe_epochs(&present, &keys.history)?;
    let former = auth.keys().keyring;
    effects.extend(describe_clients(&former, &keys.keyring));
    if effects.is_empty() {
        let listed = keys.keyring.epoch();
        effects.push(format!(
            "public.json has epoch {listed}, and epoch {} is in force",
            present.epoch()
        ));
    }
    if keys.history.find(former.digest()).is_none() {
        effects.push(format!(
            "this node had approved another file for epoch {}, so read \
             docs/protocols/pbft.md#two-changes-at-once",
            former.epoch()
        ));
    }
    let next = keys.history.after(present.epoch()).cloned();
    if !is_preview {
        install(node, auth, keys);
    }
    if let Some(next) = next {
        let approvals = describe_approvals(&approvers(node, &present, &next).await, &present);
        effects.push(format!("with this one, {approvals}"));
    }
    Ok(Change { done: !is_preview, effect: effects.join("; "), groups: None })
}

/// Describes each listed epoch after the present one, since the owner approves all of them.
fn describe_epochs(present: &Keyring, history: &KeyHistory) -> Result<Vec<String>> {
    let mut descriptions = Vec::new();
    let mut previous = present;
    while let Some(next) = history.after(previous.epoch()) {
        let description = format!("epoch {} {}", next.epoch(), describe_difference(previous, next));
        if !previous.is_one_step_from(next) {
            let message = format!(
                "{description}; an epoch may change only one node, so put the previous public.json \
                 back, and make the next one from it with `keys change`"
            );
            return Err(Error::new(Code::BadChange, message));
        }
        descriptions.push(description);
        previous = next;
    }
    Ok(descriptions)
}

/// Describes the client keys that only one of two keyrings has.
fn describe_clients(former: &Keyring, new: &Keyring) -> Vec<String> {
    let mut descriptions = Vec::new();
    for (keyring, other, verb) in [(new, former, "added"), (former, new, "removed")] {
        for key in keyring.remote_clients().filter(|key| other.client(key.id()).is_none()) {
            descriptions.push(format!("the client key {} is {verb}", hex::encode(key.to_bytes())));
        }
    }
    descriptions
}

fn install(node: &Shared, auth: &PeerAuth, keys: Keys) {
    let history = keys.history.clone();
    tracing::info!(node = %node.id, epoch = keys.keyring.epoch(), "the owner has approved these keys");
    auth.set_keys(keys);
    for group in node.groups.all().values().filter(|group| group.protocol.is_byzantine()) {
        group.log.protocol.set_keys(history.clone());
    }
}

/// Refuses keys with which this node could not start again, or which contradict a change that its
/// groups have made.
fn check_continues(node: &Shared, auth: &PeerAuth, history: &KeyHistory) -> Result {
    let has_first = history.find(auth.keys().history.keyrings()[0].digest()).is_some();
    let contradicts = |keys: &Arc<EpochKeys>| {
        let present = keys.keyring();
        let is_listed = history.find(present.digest()).is_some();
        let is_ahead = present.epoch() > history.latest().epoch() && !keys.proofs.is_empty();
        !is_listed && !is_ahead
    };
    if has_first && !epoch_keys(node).iter().any(contradicts) {
        return Ok(());
    }
    let epoch = auth.keyring_in_force().epoch();
    let message = format!(
        "this public.json lacks the nodes' keys of epoch {epoch}, or of the first epoch; put the \
         previous file back, and make the next one from it with `keys change`"
    );
    Err(Error::new(Code::BadChange, message))
}

/// Returns the keys of each group under PBFT.
fn epoch_keys(node: &Shared) -> Vec<Arc<EpochKeys>> {
    node.groups.all().values().filter_map(|group| group.log.status.epoch_keys()).collect()
}

fn describe_difference(previous: &Keyring, next: &Keyring) -> String {
    let mut parts = Vec::new();
    for node in previous.replicas().filter(|node| next.replica(*node).is_none()) {
        parts.push(format!("removes {node}"));
    }
    for node in next.replicas() {
        let Some(key) = next.replica(node) else { continue };
        let text = hex::encode(key.to_bytes());
        match previous.replica(node) {
            None => parts.push(format!("adds {node} with the key {text}")),
            Some(former) if former != key => parts.push(format!("gives {node} the key {text}")),
            Some(_) => {}
        }
    }
    if parts.is_empty() { "has the same nodes and keys".to_owned() } else { parts.join(", and ") }
}

fn describe_approvals(approvers: &[NodeId], present: &Keyring) -> String {
    let names = Vec::from_iter(approvers.iter().map(NodeId::to_string));
    let count = approvers.len();
    let quorum = present.quorum();
    format!("{count} of the {quorum} necessary approvals are there ({})", names.join(", "))
}

/// Answers the question of a peer whether this node's owner has approved a keyring.
pub(in crate::node) fn has_approved(node: &Shared, digest: [u8; 32]) -> bool {
    let Some(auth) = &node.identity.auth else { return false };
    let history = auth.keys().history;
    history.keyrings().iter().any(|keyring| *keyring.digest().as_bytes() == digest)
}

/// Returns the replicas of `present` that are up, and say that their owners have approved `next`.
async fn approvers(node: &Shared, present: &Keyring, next: &Keyring) -> Vec<NodeId> {
    let question = Question::HasApproved(*next.digest().as_bytes());
    let peers = answering_peers(node);
    let mut approvers = Vec::new();
    for replica in present.replicas() {
        let can_answer = peers.contains(&replica)
            && node.identity.features.has(replica, Feature::Epochs) == Some(true);
        let has_approved = if can_answer {
            timeout(ANSWER_TIMEOUT, node.questions.ask(replica, &question)).await == Ok(Some(true))
        } else {
            replica == node.id
        };
        if has_approved {
            approvers.push(replica);
        }
    }
    approvers
}

/// Checks that the keys allow a change, and that enough owners have approved it.
pub(super) async fn check_approved(
    node: &Shared,
    auth: &PeerAuth,
    change_request: &MembershipRequest,
    only: Option<&str>,
) -> Result {
    if only.is_some() || change_request.needed_capability().is_some() {
        let message = "in a cluster with keys, each node in public.json votes in all groups; add \
                       nodes as voters, and leave out --group";
        return Err(Error::new(Code::BadChange, message));
    }
    let latest = auth.latest_keyring();
    let is_listed = |node: NodeId| latest.replica(node).is_some();
    let lacks_new_node = change_request.new_node().is_some_and(|(new, _)| !is_listed(new));
    if lacks_new_node || change_request.removed_member().is_some_and(is_listed) {
        let message = format!("{change_request}: {}", ChangeError::NotApproved);
        return Err(Error::new(Code::BadChange, message));
    }
    // A group that has made the change shows that a quorum has approved it.
    let present = auth.keyring_in_force();
    let Some(next) = auth.keys().history.after(present.epoch()).cloned() else { return Ok(()) };
    let approvers = approvers(node, &present, &next).await;
    if approvers.len() >= present.quorum() {
        return Ok(());
    }
    let message = format!(
        "{change_request}: {}; put this node's public.json on the other nodes, and run `keys \
         approve` on each of them",
        describe_approvals(&approvers, &present)
    );
    Err(Error::new(Code::BadChange, message))
}
