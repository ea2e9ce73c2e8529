//! The owners' approvals of a change, in a cluster with keys.
//!
//! An owner approves by giving their node the next `public.json`. The groups under PBFT count the
//! signed approvals themselves. The checks here keep an owner from approving by mistake, and
//! `approved_changes.rs` compares the request of an operator with what is approved.
//!
//! The node remembers what its owner has approved. If it starts with another file, it uses those
//! keys at once, but approves no change until the file has passed the same checks.

use std::{sync::Arc, time::Duration};

use consensus_core::{
    NodeId,
    internal::next_keyring,
    pbft::{KeyHistory, Keyring},
    sorted::SortedMap,
};
use tokio::time::sleep;

use crate::{
    answers::Change,
    base::error::{Code, Error, Result},
    config::table::KEYS,
    group::status::EpochKeys,
    net::{keys::Keys, transport::PeerAuth},
    node::{
        Shared,
        data_directory::IdentityStore,
        directory::{has_begun, is_pending},
        peer_questions::Question,
    },
};

/// How long a peer may take to say whether its owner has approved.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a starting node looks whether the program has hosted its groups.
const HOSTING_PAUSE: Duration = Duration::from_millis(20);

/// The pause between two checks of a refused file.
const CHECK_PAUSE: Duration = Duration::from_millis(250);

/// The section of the manual on a change that cannot or should not be completed.
pub(super) const ABANDONING: &str = "docs/pbft.md#abandoning-a-change";

/// What a check assumes of a peer that does not say whether its owner has approved a keyring.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SilentPeer {
    HasApproved,
    HasNotApproved,
}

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
    let present = present_keyring(node, auth);
    // An owner must be able to correct a mistake while a node is down.
    let mut effects = check_file(node, auth, &keys.history, SilentPeer::HasNotApproved).await?;
    let next = next_keyring(&keys.history, &present).cloned();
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
             docs/pbft.md#two-changes-at-once",
            former.epoch()
        ));
    }
    if present.replica(node.id).is_some() && keys.history.secret_for(&present, node.id).is_none() {
        effects.push(format!(
            "the secret key of epoch {} is not in this node's folder, so keep the node running until \
             the next epoch is in force",
            present.epoch()
        ));
    }
    let latest = Arc::clone(&keys.keyring);
    if !is_preview {
        install(node, auth, keys)?;
    }
    if !auth.has_run_pbft() {
        let missing = missing_approvers(node, &latest).await;
        effects.extend((!missing.is_empty()).then(|| describe_missing(&missing)));
    } else if let Some(next) = next {
        let approvers = approvers(node, &present, &next).await;
        effects.extend(warn_of_withheld_key(&present, &next, &approvers));
        effects.push(format!("with this one, {}", describe_approvals(&approvers, &present)));
    }
    Ok(Change { done: !is_preview, effect: effects.join("; "), groups: None })
}

/// Checks that the owner may approve a file. Returns a description of each epoch that would follow.
async fn check_file(
    node: &Shared,
    auth: &PeerAuth,
    history: &KeyHistory,
    silent_peer: SilentPeer,
) -> Result<Vec<String>> {
    check_continues(node, auth, history)?;
    let present = present_keyring(node, auth);
    let descriptions = describe_epochs(&present, history)?;
    check_no_retired_key(&present, history)
        .map_err(|reason| Error::new(Code::BadChange, reason))?;
    check_keeps_approvals(node, &present, history, silent_peer).await?;
    if next_keyring(history, &present).is_some() {
        check_groups_have_begun(node)?;
    }
    Ok(descriptions)
}

/// Returns the keyring in force. Without a group under PBFT, only the members show which it is.
fn present_keyring(node: &Shared, auth: &PeerAuth) -> Arc<Keyring> {
    let of_members = auth.keyring_with(&node.identity.peer_table.peer_ids());
    of_members.filter(|_| !auth.has_run_pbft()).unwrap_or_else(|| auth.keyring_in_force())
}

/// Describes each epoch that would follow the present one, since the owner approves all of them.
/// Refuses a file whose last epoch cannot be reached.
fn describe_epochs(present: &Keyring, history: &KeyHistory) -> Result<Vec<String>> {
    let mut descriptions = Vec::new();
    let mut previous = present;
    while let Some(listed_next) = history.after(previous.epoch()) {
        let next = next_keyring(history, previous).unwrap_or(listed_next);
        let description = format!("epoch {} {}", next.epoch(), describe_difference(previous, next));
        if !previous.is_one_step_from(next) {
            let message = format!(
                "{description}; an epoch may change only one node, so put the previous public.json \
                 back, and make the next one from it with `keys change`"
            );
            return Err(Error::new(Code::BadChange, message));
        }
        if next.epoch() > listed_next.epoch() {
            descriptions.push(format!(
                "the epochs between {} and {} are skipped",
                previous.epoch(),
                next.epoch()
            ));
        }
        descriptions.push(description);
        previous = next;
    }
    Ok(descriptions)
}

/// Refuses a file that would bring a retired key back.
fn check_no_retired_key(present: &Keyring, history: &KeyHistory) -> Result<(), String> {
    let mut previous = present;
    while let Some(next) = next_keyring(history, previous) {
        if has_retired_key(history, previous, next) {
            return Err(format!(
                "epoch {} of public.json has a key that is retired, since epoch {} is in force; put \
                 the previous file back, and make the next one from it with `keys change`",
                next.epoch(),
                present.epoch()
            ));
        }
        previous = next;
    }
    Ok(())
}

/// Checks the file with which a node starts, as far as that is possible without its groups and its
/// peers. If the file has changed, [`approve_keys_of_start`] must follow.
pub(in crate::node) fn check_keys_at_start(auth: &PeerAuth, store: &IdentityStore) -> Result {
    let history = auth.keys().history;
    check_no_retired_key(&auth.keyring_in_force(), &history)
        .map_err(|reason| Error::new(Code::Config, reason))?;
    let approved = store.read().approved_keyrings;
    let has_changed = !approved.is_empty() && approved != digests_of(&history);
    // Only groups under PBFT sign approvals.
    if has_changed && auth.has_run_pbft() {
        auth.mark_keys_unchecked();
        return Ok(());
    }
    store_approvals(store, &history)
}

/// Approves the file with which the node has started, as soon as it passes the checks.
pub(in crate::node) async fn approve_keys_of_start(node: Arc<Shared>, auth: Arc<PeerAuth>) {
    while node.catalog.is_starting() {
        sleep(HOSTING_PAUSE).await;
    }
    let mut last_refusal = String::new();
    while auth.has_unchecked_keys() {
        let keys = auth.keys();
        // A node that has just started may not have reached its peers yet.
        let checked = check_file(&node, &auth, &keys.history, SilentPeer::HasApproved).await;
        // Meanwhile, `keys approve` may have brought yet another file.
        if !auth.has_unchecked_keys() {
            return;
        }
        let Err(error) = checked.and_then(|_| install(&node, &auth, keys)) else { return };
        if error.message() != last_refusal {
            tracing::warn!(node = %node.id, %error, "public.json does not count as approved yet");
            error.message().clone_into(&mut last_refusal);
        }
        sleep(CHECK_PAUSE).await;
    }
}

/// Returns the digest of each keyring by its epoch, as `identity.json` has them.
fn digests_of(history: &KeyHistory) -> SortedMap<u64, String> {
    let keyrings = history.keyrings().iter();
    keyrings.map(|keyring| (keyring.epoch(), hex::encode(keyring.digest().as_bytes()))).collect()
}

fn store_approvals(store: &IdentityStore, history: &KeyHistory) -> Result {
    store.change(|file| file.approved_keyrings = digests_of(history)).map_err(|error| {
        let message = format!("cannot store the approval of public.json: {error}; check the disk");
        Error::new(Code::Disk, message)
    })
}

/// Returns the epoch and the digest of each keyring that this node's owner has approved.
fn stored_approvals(node: &Shared) -> Vec<(u64, [u8; 32])> {
    let Some(directory) = &node.directory else { return Vec::new() };
    let decode =
        |(epoch, text): (u64, String)| Some((epoch, hex::decode(text).ok()?.try_into().ok()?));
    directory.store.read().approved_keyrings.into_iter().filter_map(decode).collect()
}

/// Returns whether `next` has a key that was given up before `previous`. It may be stolen.
fn has_retired_key(history: &KeyHistory, previous: &Keyring, next: &Keyring) -> bool {
    let earlier = || history.keyrings().iter().filter(|listed| listed.epoch() < previous.epoch());
    let mut changed = next.replicas().filter(|node| previous.replica(*node) != next.replica(*node));
    changed.any(|node| earlier().any(|listed| listed.replica(node) == next.replica(node)))
}

/// Names a node that gets a new key which it has not read. That is no reason to refuse, because a
/// thief of its old key could then block the rotation.
fn warn_of_withheld_key(present: &Keyring, next: &Keyring, approvers: &[NodeId]) -> Option<String> {
    let mut staying = present.replicas().filter(|node| next.replica(*node).is_some());
    let rotated = staying.find(|node| present.replica(*node) != next.replica(*node))?;
    (!approvers.contains(&rotated)).then(|| {
        format!("{rotated} has not read its new key, and will count as faulty until it does")
    })
}

/// Refuses a file that lacks a keyring which a quorum has approved. Some groups could change to that
/// keyring, and others to the new file's.
async fn check_keeps_approvals(
    node: &Shared,
    present: &Keyring,
    history: &KeyHistory,
    silent_peer: SilentPeer,
) -> Result {
    for (epoch, digest) in stored_approvals(node) {
        let is_same = |keyring: &Keyring| *keyring.digest().as_bytes() == digest;
        let is_past = epoch <= present.epoch() && !is_same(present);
        if is_past || history.keyrings().iter().any(|listed| is_same(listed)) {
            continue;
        }
        if approvers_of(node, present, digest, silent_peer).await.len() >= present.quorum() {
            let verb = match silent_peer {
                SilentPeer::HasApproved => "may have",
                SilentPeer::HasNotApproved => "has",
            };
            let message = format!(
                "this public.json lacks the keys of epoch {epoch} that a quorum {verb} approved; put \
                 the previous file back, and make the next one from it with `keys change` \
                 ({ABANDONING})"
            );
            return Err(Error::new(Code::BadChange, message));
        }
    }
    Ok(())
}

/// Refuses to change the epoch while a new group waits for more nodes to host it. Those would begin
/// it in the next epoch, and neither part of the group might have a quorum.
pub(crate) fn check_groups_have_begun(node: &Shared) -> Result {
    let mut groups = node.groups.all();
    groups.retain(|_, group| group.protocol.is_byzantine());
    let has_any_entries = groups.values().any(|group| group.status().last.0 > 0);
    for (name, group) in groups.iter() {
        // After a restart, a group that has stored a proposal no longer counts as added later.
        let is_member = group.status().membership.is_member(node.id);
        let lags_behind_others = has_any_entries && is_member && !has_begun(group);
        if lags_behind_others || is_pending(node, name, group) {
            let message = format!(
                "the new group {name:?} has not begun on this node; deploy the program that hosts \
                 it on the other nodes, and then call again"
            );
            return Err(Error::new(Code::Starting, message));
        }
    }
    Ok(())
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

fn install(node: &Shared, auth: &PeerAuth, keys: Keys) -> Result {
    let history = keys.history.clone();
    if let Some(directory) = &node.directory {
        store_approvals(&directory.store, &history)?;
    }
    tracing::info!(node = %node.id, epoch = keys.keyring.epoch(), "the owner has approved these keys");
    auth.set_keys(keys);
    for group in node.groups.all().values().filter(|group| group.protocol.is_byzantine()) {
        group.log.protocol.set_keys(history.clone());
    }
    Ok(())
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

pub(super) fn describe_approvals(approvers: &[NodeId], present: &Keyring) -> String {
    let count = approvers.len();
    let quorum = present.quorum();
    format!("{count} of the {quorum} necessary approvals are there ({})", names(approvers))
}

pub(super) fn describe_missing(missing: &[NodeId]) -> String {
    format!("each running member must approve, and these have not: {}", names(missing))
}

fn names(nodes: &[NodeId]) -> String {
    Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ")
}

/// Answers the question of a peer whether this node's owner has approved a keyring. The answer is
/// no if this node would skip that keyring, or cannot change its epoch yet.
pub(in crate::node) fn has_approved(node: &Shared, digest: [u8; 32]) -> bool {
    let Some(auth) = &node.identity.auth else { return false };
    if auth.has_unchecked_keys() {
        return stored_approvals(node).iter().any(|(_, approved)| *approved == digest);
    }
    let history = auth.keys().history;
    let mut listed = history.keyrings().iter();
    let Some(asked) = listed.find(|keyring| *keyring.digest().as_bytes() == digest) else {
        return false;
    };
    let present = auth.keyring_in_force();
    if asked.epoch() <= present.epoch() {
        return true;
    }
    let is_ahead =
        next_keyring(&history, &present).is_some_and(|next| next.epoch() <= asked.epoch());
    is_ahead && check_groups_have_begun(node).is_ok()
}

/// Returns the replicas of `present` that are up, and say that their owners have approved `next`.
/// This node counts as one of them.
pub(super) async fn approvers(node: &Shared, present: &Keyring, next: &Keyring) -> Vec<NodeId> {
    approvers_of(node, present, *next.digest().as_bytes(), SilentPeer::HasNotApproved).await
}

async fn approvers_of(
    node: &Shared,
    present: &Keyring,
    digest: [u8; 32],
    silent_peer: SilentPeer,
) -> Vec<NodeId> {
    let assumed = silent_peer == SilentPeer::HasApproved;
    let mut approvers = Vec::new();
    for replica in present.replicas() {
        if replica == node.id || ask_for_approval(node, replica, digest).await.unwrap_or(assumed) {
            approvers.push(replica);
        }
    }
    approvers
}

/// Returns the running peers that do not say that their owners have approved `next`.
pub(super) async fn missing_approvers(node: &Shared, next: &Keyring) -> Vec<NodeId> {
    let digest = *next.digest().as_bytes();
    let mut missing = Vec::new();
    for peer in node.identity.peer_table.peer_ids() {
        if node.identity.is_up(peer) && ask_for_approval(node, peer, digest).await != Some(true) {
            missing.push(peer);
        }
    }
    missing
}

/// Returns whether the owner of a peer has approved a keyring; `None` if the peer does not answer.
async fn ask_for_approval(node: &Shared, peer: NodeId, digest: [u8; 32]) -> Option<bool> {
    if !node.identity.present_peers().contains(&peer) {
        return None;
    }
    node.questions.ask_within(peer, &Question::HasApproved(digest), ANSWER_TIMEOUT).await
}
