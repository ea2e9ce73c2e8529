//! The encoding of messages and records. Signatures cover it, so a value has only one encoding.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;

use super::{
    client_table::{ClientTable, Instance, KeyEntry},
    epoch_proof::{EpochProof, EpochProofs, Stop, Succession},
    evidence::Evidence,
    keyring::Keyring,
    message::{
        Approval, Checkpoint, Commit, CommitProof, Connect, Decision, Executed, Message, NewView,
        PrePrepare, Prepare, PreparedProof, Progress, Reply, Sequence, Signed, StableCheckpoint,
        StatePart, Suspect, View, ViewChange, Watermark,
    },
    record::Record,
    request::{Batch, ClientId, Request, RequestBody},
    transition::{PACKED, Transition, encoded_in, pack_encoded},
};
use crate::{
    base::{
        codec::{
            Decode, DecodeError, Encode, put_all, put_bytes, put_option, put_u32, put_u64,
            take_all, take_bool, take_bytes, take_option, take_u8, take_u32, take_u64,
        },
        time::WallTime,
    },
    contract::membership::{take_node, voters::NodeId},
};

/// A value within a message or a record.
trait Field: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn take(input: &mut Bytes) -> Result<Self, DecodeError>;
}

impl<T: Encode + Decode> Field for T {
    fn put(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn take(input: &mut Bytes) -> Result<Self, DecodeError> {
        Self::decode(input)
    }
}

/// Implements [`Field`] from an expression that writes a value, and one that reads it.
macro_rules! fields {
    (|$value:ident, $out:ident, $input:ident| $($type:ty: $put:expr, $take:expr;)+) => {$(
        impl Field for $type {
            fn put(&self, $out: &mut Vec<u8>) {
                let $value = self;
                $put;
            }

            fn take($input: &mut Bytes) -> Result<Self, DecodeError> {
                $take
            }
        }
    )+};
}

fields! { |value, out, input|
    bool: out.push(u8::from(*value)), take_bool(input);
    u32: put_u32(out, *value), take_u32(input);
    u64: put_u64(out, *value), take_u64(input);
    Bytes: put_bytes(out, value), take_bytes(input);
    NodeId: put_u64(out, value.number()), take_node(input);
    WallTime: put_u64(out, value.0), take_u64(input).map(Self);
    Option<Batch>: put_option(out, value.as_ref()), take_option(input);
    Arc<RequestBody>: value.encode(out), RequestBody::decode(input).map(Self::new);
}

/// The size of the frame limits the length of a list.
impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_all(out, self.iter(), |out, item| item.put(out));
    }

    fn take(input: &mut Bytes) -> Result<Self, DecodeError> {
        (0..take_u32(input)?).map(|_| T::take(input)).collect()
    }
}

impl<K: Field + Ord, V: Field> Field for BTreeMap<K, V> {
    fn put(&self, out: &mut Vec<u8>) {
        put_all(out, self.iter(), |out, (key, value)| {
            key.put(out);
            value.put(out);
        });
    }

    fn take(input: &mut Bytes) -> Result<Self, DecodeError> {
        let mut map = Self::new();
        take_all(input, |input| {
            let key = K::take(input)?;
            if map.last_key_value().is_some_and(|(last, _)| *last >= key) {
                return Err(DecodeError::Invalid("order of keys"));
            }
            map.insert(key, V::take(input)?);
            Ok(())
        })?;
        Ok(map)
    }
}

/// Implements the encoding of structs: their fields, one after the other.
macro_rules! structs {
    ($($name:ident $(<$of:ident>)? { $($field:tt),+ })+) => {$(
        impl$(<$of: Encode + Decode>)? Encode for $name$(<$of>)? {
            fn encode(&self, out: &mut Vec<u8>) {
                $(self.$field.put(out);)+
            }
        }

        impl$(<$of: Encode + Decode>)? Decode for $name$(<$of>)? {
            fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
                Ok(Self { $($field: Field::take(input)?,)+ })
            }
        }
    )+};
}

structs! {
    View { 0 }
    Sequence { 0 }
    Signed<T> { signer, body, signature }
    ClientId { key, instance }
    RequestBody { client, number, time, commands, queries, wants_checkpoint }
    Request { body, signature }
    Reply { request, responses }
    Batch { time, requests }
    PrePrepare { view, sequence, digest }
    Prepare { 0 }
    Commit { 0 }
    Executed { 0 }
    Suspect { 0 }
    Connect { 0 }
    Watermark { votes }
    Checkpoint { snapshot, state, clients }
    StableCheckpoint { checkpoints, clients }
    ClientTable { time, checkpoint_time, keys, raises }
    KeyEntry { evicted, instances }
    Instance { number, time, sessions }
    PreparedProof { pre_prepare, prepares }
    CommitProof { commits }
    Decision { proof, batch }
    ViewChange { view, watermark, prepared }
    NewView { view, view_changes, pre_prepares }
    Progress { view, has_begun, executed, watermark, stable }
    StatePart { part, bytes, rest }
    Approval { 0 }
    Stop { next, approvals }
    EpochProof { previous, next, checkpoints, clients }
    EpochProofs { 0 }
    Succession { proofs, checkpoint }
}

/// The clients are left out.
impl Encode for Keyring {
    fn encode(&self, out: &mut Vec<u8>) {
        self.epoch().put(out);
        self.replicas.put(out);
    }
}

impl Decode for Keyring {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let epoch = Field::take(input)?;
        let replicas = Field::take(input)?;
        Self::new(epoch, replicas, &[]).map_err(|_| DecodeError::Invalid("keyring"))
    }
}

/// Implements the encoding of enums: a tag, and the fields of the variant. A [`Transition`] that is
/// packed into a variant is encoded as itself.
macro_rules! enums {
    ($(
        $name:ident, $what:literal $(, transitions in $carrier:ident)? {
            $($tag:literal => $variant:ident($($field:ident),+),)+
        }
    )+) => {$(
        impl Encode for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                $(if let Self::$carrier(PACKED, batch) = self
                    && let Some(transition) = encoded_in(batch)
                {
                    return out.extend_from_slice(transition);
                })?
                match self {
                    $(Self::$variant($($field),+) => {
                        out.push($tag);
                        $($field.put(out);)+
                    })+
                }
            }
        }

        impl Decode for $name {
            fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
                $(if input.first().is_some_and(|tag| TRANSITION_TAGS.contains(tag)) {
                    return Ok(Self::$carrier(PACKED, pack_encoded(take_transition(input)?)));
                })?
                let value = match take_u8(input)? {
                    $($tag => {
                        $(let $field = Field::take(input)?;)+
                        Self::$variant($($field),+)
                    })+
                    tag => return Err(DecodeError::UnknownTag { what: $what, tag }),
                };
                // Otherwise, a transition would have a second encoding.
                $(if let Self::$carrier(PACKED, _) = value {
                    return Err(DecodeError::Invalid("position of a batch"));
                })?
                Ok(value)
            }
        }
    )+};
}

/// Takes the bytes of one transition. Only decoding shows where they end.
fn take_transition(input: &mut Bytes) -> Result<Bytes, DecodeError> {
    let mut rest = input.clone();
    Transition::decode(&mut rest)?;
    Ok(input.split_to(input.len() - rest.len()))
}

/// The lowest tag of messages and records. The other protocols use lower ones.
pub(super) const FIRST_TAG: u8 = 0xa0;

/// The tags of the record `Keyring`, and of the transition `Succession`.
pub(super) const KEYRING_TAGS: [u8; 2] = [0xa0, 0xb5];

/// The tags of transitions, which are the same in messages and in records.
const TRANSITION_TAGS: [u8; 3] = [0xb3, 0xb4, 0xb5];

enums! {
    Message, "PBFT message", transitions in Batch {
        0xa0 => Request(request),
        0xa1 => PrePrepare(proposed, batch),
        0xa2 => Prepare(vote),
        0xa3 => Commit(vote),
        0xa4 => Checkpoint(vote),
        0xa5 => Stable(proof),
        0xa6 => ViewChange(change),
        0xa7 => NewView(new_view),
        0xa8 => Progress(progress),
        0xa9 => Executed(vote),
        0xaa => Watermark(proof),
        0xab => Suspect(suspect),
        0xac => FetchDecisions(after),
        0xad => Decisions(decisions),
        0xae => FetchBatch(sequence, digest),
        0xaf => Batch(sequence, batch),
        0xb0 => FetchState(snapshot, part),
        0xb1 => StatePart(part),
        0xb2 => Evidence(evidence),
    }
    Record, "PBFT record", transitions in Batch {
        0xa0 => Keyring(digest),
        0xa1 => Batch(sequence, batch),
        0xa2 => Accepted(proposed),
        0xa3 => Prepared(proof),
        0xa4 => Decided(proof),
        0xa5 => Checkpoint(own),
        0xa6 => ViewChange(own),
        0xa7 => NewView(new_view),
        0xa8 => Watermark(proof),
        0xa9 => Stable(proof),
        0xaa => Evidence(evidence),
    }
    Transition, "PBFT transition" {
        0xb3 => Approval(approval),
        0xb4 => Stop(stop),
        0xb5 => Succession(succession),
    }
    Evidence, "evidence" {
        1 => PrePrepares(first, second),
        2 => Prepares(first, second),
        3 => Commits(first, second),
        4 => Checkpoints(first, second),
    }
}
