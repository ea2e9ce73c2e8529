//! Hands the items that peers send to the groups of this node.

use std::{
    any::Any,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use consensus_core::{GroupId, NodeId, codec::DecodeError, identity::Process, sorted::SortedMap};

use super::{Item, Kind, Reports, early_releases::EarlyReleases, fragments};
use crate::base::sync::lock;

/// Receives the items of a group.
pub(crate) trait GroupReceiver: Send + Sync {
    /// Takes the items that a peer sent in one frame, in order.
    ///
    /// # Errors
    /// [`DecodeError`] if an item is not of the kind that it claims.
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError>;

    /// Takes a message of a peer in this process, without its encoding. `message` is an `Option`.
    /// If it is left there, it is encoded and delivered as an item.
    fn take_decoded(&self, _from: NodeId, _message: &mut dyn Any) {}

    /// Records whether a peer is present or silent.
    fn set_presence(&self, peer: NodeId, present: bool);
}

/// The groups of a node, by their ids in frames.
#[derive(Clone, Default)]
pub(crate) struct Dispatch(Arc<Mutex<Recipients>>);

/// One lock guards both fields, so that no release arrives unseen while its group is added.
#[derive(Default)]
struct Recipients {
    groups: SortedMap<GroupId, Arc<dyn GroupReceiver>>,
    early_releases: EarlyReleases,
}

impl Dispatch {
    /// Adds a group, which receives its items from then on. It also gets the releases that peers
    /// have reported before.
    pub(crate) fn add(&self, group: GroupId, receiver: Arc<dyn GroupReceiver>) {
        let mut recipients = lock(&self.0);
        recipients.groups.insert(group, Arc::clone(&receiver));
        let releases = recipients.early_releases.take(group);
        drop(recipients);
        for (peer, release) in releases {
            if let Err(error) = receiver.deliver(peer, vec![release]) {
                tracing::warn!(%peer, ?group, %error, "a peer has reported an unreadable release");
            }
        }
    }

    pub(crate) fn remove(&self, group: GroupId) {
        lock(&self.0).groups.remove(&group);
    }

    /// Records which process of a peer has opened a connection.
    pub(super) fn record_process(&self, peer: NodeId, process: Option<Process>) {
        lock(&self.0).early_releases.record_process(peer, process);
    }

    /// Informs all groups whether a peer is present.
    pub(super) fn set_presence(&self, peer: NodeId, present: bool) {
        for receiver in lock(&self.0).groups.values() {
            receiver.set_presence(peer, present);
        }
    }

    /// Delivers the items of a frame. Items of a group that is not hosted here are dropped, as a
    /// network may drop them. Only the report of a release is kept.
    pub(super) fn deliver(
        &self,
        from: NodeId,
        mut body: Bytes,
        reports: &Reports,
        begun: &fragments::Fragments,
    ) -> Result<(), DecodeError> {
        let mut items = Vec::new();
        while !body.is_empty() {
            let item = Item::decode(&mut body)?;
            match item.kind {
                Kind::Report => reports.record(from, item.bytes)?,
                Kind::Fragment if item.group == fragments::address() => {
                    if let Some(mut joined) = begun.join(from, item)? {
                        items.push(Item::decode(&mut joined.bytes)?);
                    }
                }
                _ => items.push(item),
            }
        }
        self.deliver_items(from, items)
    }

    pub(super) fn offer_decoded(&self, from: NodeId, group: GroupId, message: &mut dyn Any) {
        if let Some(receiver) = lock(&self.0).groups.get(&group) {
            receiver.take_decoded(from, message);
        }
    }

    /// Delivers items to their groups. The items of each group stay in order.
    pub(super) fn deliver_items(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        let mut by_group: SortedMap<GroupId, Vec<Item>> = SortedMap::new();
        for item in items {
            by_group.entry(item.group).or_default().push(item);
        }
        for (group, items) in by_group {
            let mut recipients = lock(&self.0);
            let Some(receiver) = recipients.groups.get(&group).cloned() else {
                tracing::debug!(%from, ?group, "a peer sent items of an unhosted group");
                if let Some(release) = items.iter().rfind(|item| item.kind == Kind::Release) {
                    recipients.early_releases.keep(from, release);
                }
                continue;
            };
            drop(recipients);
            receiver.deliver(from, items)?;
        }
        Ok(())
    }
}
