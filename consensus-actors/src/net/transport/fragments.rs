//! Splits an item that does not fit into a frame, and joins its fragments.
//!
//! Some items grow with the cluster or with the data: a node's report of its regions, the state of
//! the directory, the record of an eventual group. If a fragment is lost, the whole item is, and its
//! sender repeats it.
//!
//! The queue for a peer splits any item, and sends the fragments to [`address`]. The eventual groups of
//! release 0.1.4 split their messages themselves, so those groups also join fragments.

use std::sync::Mutex;

use bytes::Bytes;
use consensus_core::{
    GroupId, NodeId,
    codec::{DecodeError, put_u64, take_u64},
    sorted::SortedMap,
};
use twox_hash::XxHash3_64;

use super::{Item, Kind, queue::WAITING_BYTES_MAX};
use crate::base::sync::lock;

const FRAGMENT_BYTES: usize = 1 << 20;

/// All fragments of a message must fit into the queue for a peer.
const MESSAGE_BYTES_MAX: usize = WAITING_BYTES_MAX - FRAGMENT_BYTES;

/// Returns the id under which the fragments of whole items are sent. No group has this name.
pub(super) fn address() -> GroupId {
    GroupId::named("/fragments")
}

/// Returns the fragments of an item, for frames with `room` bytes; `None` if it is too long even so.
pub(super) fn split_item(item: &Item, room: usize) -> Option<Vec<Item>> {
    (item.size() <= MESSAGE_BYTES_MAX).then(|| {
        let mut encoded = Vec::with_capacity(item.size());
        item.encode(&mut encoded);
        split(address(), &encoded, room / 4)
    })
}

fn split(group: GroupId, whole: &[u8], fragment_bytes: usize) -> Vec<Item> {
    let checksum = XxHash3_64::oneshot(whole);
    let fragment = |(number, part): (usize, &[u8])| {
        let mut bytes = Vec::new();
        for field in [(number * fragment_bytes) as u64, whole.len() as u64, checksum] {
            put_u64(&mut bytes, field);
        }
        bytes.extend_from_slice(part);
        Item { group, kind: Kind::Fragment, bytes: bytes.into() }
    };
    whole.chunks(fragment_bytes).enumerate().map(fragment).collect()
}

/// The beginning of the message that each peer is sending.
#[derive(Default)]
pub(crate) struct Fragments(Mutex<SortedMap<NodeId, Vec<u8>>>);

impl Fragments {
    /// Returns any other item as it is, and a message when its last fragment has arrived.
    pub(crate) fn join(&self, from: NodeId, mut item: Item) -> Result<Option<Item>, DecodeError> {
        if item.kind != Kind::Fragment {
            return Ok(Some(item));
        }
        let part = &mut item.bytes;
        let offset = take_u64(part)?;
        let length = take_u64(part)?;
        let checksum = take_u64(part)?;
        if length > MESSAGE_BYTES_MAX as u64 {
            return Err(DecodeError::Invalid("length of a message"));
        }
        let mut begun = lock(&self.0);
        let earlier_parts = begun.remove(&from);
        // A first fragment discards what is left of an unfinished message.
        let mut message =
            if offset > 0 { earlier_parts.unwrap_or_default() } else { Default::default() };
        if message.len() as u64 != offset {
            return Ok(None);
        }
        message.extend_from_slice(part);
        if (message.len() as u64) < length {
            begun.insert(from, message);
            return Ok(None);
        }
        let is_whole = XxHash3_64::oneshot(&message) == checksum;
        Ok(is_whole.then(|| Item { kind: Kind::Message, bytes: Bytes::from(message), ..item }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a message arrives whole, or not at all if one of its fragments is lost.
    #[test]
    fn messages_arrive_whole_or_not_at_all() {
        let messages = [1, 2].map(|byte| Bytes::from(vec![byte; (4 << 20) + 1]));
        let mut sent = Vec::new();
        for bytes in messages.clone() {
            sent.extend(split(GroupId(1), &bytes, FRAGMENT_BYTES));
        }
        assert_eq!(sent.len(), 10);
        for lost in [0..0, 0..1, 2..3, 4..5, 2..7, 5..6, 9..10] {
            let fragments = Fragments::default();
            let from = NodeId::new(1).unwrap();
            let arrived = sent.iter().enumerate().filter(|(at, _)| !lost.contains(at));
            let joined =
                arrived.filter_map(|(_, fragment)| fragments.join(from, fragment.clone()).unwrap());
            let whole = (0..2).filter(|message| lost.clone().all(|at| at / 5 != *message));
            assert!(
                joined.map(|message| message.bytes).eq(whole.map(|at| messages[at].clone())),
                "{lost:?}"
            );
        }
    }
}
