//! The encoding of messages and records. Signatures cover it, so a value has only one encoding.

use bytes::Bytes;

use super::{
    keys::{Digest, PublicKey, Signature},
    message::{
        Batch, Checkpoint, Commit, CommitProof, Message, NewView, PrePrepare, Prepare,
        PreparedProof, Progress, Request, Sequence, Signed, StableCheckpoint, View, ViewChange,
    },
    record::Record,
};
use crate::{
    codec::{
        Decode, DecodeError, Encode, put_bytes, put_list, put_option, put_u32, put_u64, take_bool,
        take_bytes, take_list, take_option, take_u8, take_u32, take_u64,
    },
    log::Index,
    membership::take_node,
    snapshot::SnapshotId,
    time::WallTime,
};

/// Reads a list. The size of the frame limits its length.
fn take_items<T: Decode>(input: &mut Bytes) -> Result<Vec<T>, DecodeError> {
    take_list(input, usize::MAX)
}

fn put_tagged<T: Encode>(out: &mut Vec<u8>, tag: u8, value: &T) {
    out.push(tag);
    value.encode(out);
}

/// Implements the encoding of structs whose fields are written one after the other.
macro_rules! encode_fields {
    ($($name:ident { $($field:ident: $put:expr, $take:expr;)+ })+) => {
        $(
            impl Encode for $name {
                fn encode(&self, out: &mut Vec<u8>) {
                    $($put(out, &self.$field);)+
                }
            }

            impl Decode for $name {
                fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
                    Ok(Self { $($field: $take(input)?,)+ })
                }
            }
        )+
    };
}

fn put<T: Encode>(out: &mut Vec<u8>, value: &T) {
    value.encode(out);
}

encode_fields! {
    Request {
        client: put, PublicKey::decode;
        command: |out, command: &Bytes| put_bytes(out, command), take_bytes;
        signature: put, Signature::decode;
    }
    Batch {
        time: |out, time: &WallTime| put_u64(out, time.0), |input| take_u64(input).map(WallTime);
        requests: put_list, take_items;
    }
    PrePrepare {
        view: put, View::decode;
        sequence: put, Sequence::decode;
        digest: put, Digest::decode;
    }
    Checkpoint {
        sequence: put, Sequence::decode;
        index: |out, index: &Index| put_u64(out, index.0), |input| take_u64(input).map(Index);
        time: |out, time: &WallTime| put_u64(out, time.0), |input| take_u64(input).map(WallTime);
        state: put, Digest::decode;
    }
    StableCheckpoint {
        checkpoints: put_list, take_items;
    }
    PreparedProof {
        pre_prepare: put, Signed::decode;
        prepares: put_list, take_items;
    }
    CommitProof {
        commits: put_list, take_items;
    }
    ViewChange {
        view: put, View::decode;
        stable: put, StableCheckpoint::decode;
        prepared: put_list, take_items;
    }
    NewView {
        view: put, View::decode;
        view_changes: put_list, take_items;
        pre_prepares: put_list, take_items;
    }
    Progress {
        view: put, View::decode;
        has_begun: |out: &mut Vec<u8>, flag: &bool| out.push(u8::from(*flag)), take_bool;
        executed: put, Sequence::decode;
        stable: put, Sequence::decode;
    }
}

impl Encode for View {
    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.0);
    }
}

impl Decode for View {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        take_u64(input).map(Self)
    }
}

impl Encode for Sequence {
    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.0);
    }
}

impl Decode for Sequence {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        take_u64(input).map(Self)
    }
}

impl Encode for Prepare {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for Prepare {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        PrePrepare::decode(input).map(Self)
    }
}

impl Encode for Commit {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for Commit {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        PrePrepare::decode(input).map(Self)
    }
}

impl<T: Encode> Encode for Signed<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.signer.number());
        self.body.encode(out);
        self.signature.encode(out);
    }
}

impl<T: Decode> Decode for Signed<T> {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let signer = take_node(input)?;
        Ok(Self { signer, body: T::decode(input)?, signature: Signature::decode(input)? })
    }
}

impl Encode for Message {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Request(request) => put_tagged(out, 1, request),
            Self::PrePrepare(proposed, batch) => {
                put_tagged(out, 2, proposed);
                put_option(out, batch.as_ref());
            }
            Self::Prepare(vote) => put_tagged(out, 3, vote),
            Self::Commit(vote) => put_tagged(out, 4, vote),
            Self::Checkpoint(vote) => put_tagged(out, 5, vote),
            Self::Stable(proof) => put_tagged(out, 6, proof),
            Self::ViewChange(change) => put_tagged(out, 7, change),
            Self::NewView(new_view) => put_tagged(out, 8, new_view),
            Self::Progress(progress) => put_tagged(out, 9, progress),
            Self::Decided(proof, batch) => {
                put_tagged(out, 10, proof);
                put_option(out, batch.as_ref());
            }
            Self::FetchBatch(digest) => put_tagged(out, 11, digest),
            Self::Batch(batch) => put_tagged(out, 12, batch),
            Self::FetchState { sequence, part } => {
                put_tagged(out, 13, sequence);
                put_u32(out, *part);
            }
            Self::StatePart { snapshot, part, bytes } => {
                put_tagged(out, 14, snapshot);
                put_u32(out, *part);
                put_bytes(out, bytes);
            }
        }
    }
}

impl Decode for Message {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(match take_u8(input)? {
            1 => Self::Request(Request::decode(input)?),
            2 => Self::PrePrepare(Signed::decode(input)?, take_option(input)?),
            3 => Self::Prepare(Signed::decode(input)?),
            4 => Self::Commit(Signed::decode(input)?),
            5 => Self::Checkpoint(Signed::decode(input)?),
            6 => Self::Stable(StableCheckpoint::decode(input)?),
            7 => Self::ViewChange(Signed::decode(input)?),
            8 => Self::NewView(Signed::decode(input)?),
            9 => Self::Progress(Progress::decode(input)?),
            10 => Self::Decided(CommitProof::decode(input)?, take_option(input)?),
            11 => Self::FetchBatch(Digest::decode(input)?),
            12 => Self::Batch(Batch::decode(input)?),
            13 => Self::FetchState { sequence: Sequence::decode(input)?, part: take_u32(input)? },
            14 => Self::StatePart {
                snapshot: SnapshotId::decode(input)?,
                part: take_u32(input)?,
                bytes: take_bytes(input)?,
            },
            tag => return Err(DecodeError::UnknownTag { what: "PBFT message", tag }),
        })
    }
}

impl Encode for Record {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Accepted(proposed, batch) => {
                put_tagged(out, 1, proposed);
                put_option(out, batch.as_ref());
            }
            Self::Prepared(proof) => put_tagged(out, 2, proof),
            Self::Decided(proof, batch) => {
                put_tagged(out, 3, proof);
                put_option(out, batch.as_ref());
            }
            Self::Checkpoint(own) => put_tagged(out, 4, own),
            Self::ViewChange(own) => put_tagged(out, 5, own),
            Self::NewView(new_view) => put_tagged(out, 6, new_view),
            Self::Stable(proof) => put_tagged(out, 7, proof),
            Self::Retained => out.push(8),
        }
    }
}

impl Decode for Record {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(match take_u8(input)? {
            1 => Self::Accepted(Signed::decode(input)?, take_option(input)?),
            2 => Self::Prepared(PreparedProof::decode(input)?),
            3 => Self::Decided(CommitProof::decode(input)?, take_option(input)?),
            4 => Self::Checkpoint(Signed::decode(input)?),
            5 => Self::ViewChange(Signed::decode(input)?),
            6 => Self::NewView(Signed::decode(input)?),
            7 => Self::Stable(StableCheckpoint::decode(input)?),
            8 => Self::Retained,
            tag => return Err(DecodeError::UnknownTag { what: "PBFT record", tag }),
        })
    }
}
