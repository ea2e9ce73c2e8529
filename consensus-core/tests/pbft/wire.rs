//! The encoding of messages and records.

use bytes::Bytes;
use consensus_core::{
    Rng, WallTime,
    codec::{Decode, Encode},
    pbft::{
        Batch, Checkpoint, CommitProof, Message, NewView, Progress, Record, Sequence,
        StableCheckpoint, View,
    },
    snapshot::SnapshotId,
};
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};

use crate::group::{
    batch, commit, config, prepare, prepared, proposal, propose, request, view_change,
};

fn messages() -> Vec<Message> {
    let batch = batch("a");
    let proposal = proposal(0, 1, batch.digest());
    let state = Checkpoint {
        sequence: Sequence(4),
        index: consensus_core::Index(9),
        time: WallTime(7),
        state: batch.digest(),
    };
    let stable = StableCheckpoint { checkpoints: vec![config(1, 4).sign(state)] };
    let change = view_change(2, 1, vec![prepared(proposal)]);
    let (view_changes, pre_prepares) = (vec![change.clone()], vec![propose(proposal)]);
    let new_view = NewView { view: View(1), view_changes, pre_prepares };
    let progress =
        Progress { view: View(3), has_begun: true, executed: Sequence(8), stable: Sequence(4) };
    let snapshot = SnapshotId { index: consensus_core::Index(9), term: 8, digest: 7 };
    vec![
        Message::Request(request(1, "a")),
        Message::PrePrepare(propose(proposal), Some(batch.clone())),
        Message::PrePrepare(propose(proposal), None),
        Message::Prepare(prepare(2, proposal)),
        Message::Commit(commit(2, proposal)),
        Message::Checkpoint(config(2, 4).sign(state)),
        Message::Stable(stable),
        Message::ViewChange(change),
        Message::NewView(config(2, 4).sign(new_view)),
        Message::Progress(progress),
        Message::Decided(CommitProof { commits: vec![commit(1, proposal)] }, Some(batch.clone())),
        Message::FetchBatch(batch.digest()),
        Message::Batch(batch),
        Message::FetchState { sequence: Sequence(8), part: 3 },
        Message::StatePart { snapshot, part: 3, bytes: Bytes::from_static(b"state") },
    ]
}

fn records() -> Vec<Record> {
    let records = messages().into_iter().filter_map(|message| match message {
        Message::PrePrepare(proposed, batch) => Some(Record::Accepted(proposed, batch)),
        Message::Decided(proof, batch) => Some(Record::Decided(proof, batch)),
        Message::Checkpoint(own) => Some(Record::Checkpoint(own)),
        Message::Stable(proof) => Some(Record::Stable(proof)),
        Message::ViewChange(own) => Some(Record::ViewChange(own)),
        Message::NewView(new_view) => Some(Record::NewView(new_view)),
        _ => None,
    });
    let proof = prepared(proposal(0, 1, Batch::null()));
    records.chain([Record::Prepared(proof), Record::Retained]).collect()
}

fn is_read_back<T: Encode + Decode + PartialEq + std::fmt::Debug>(value: &T) {
    let bytes = Bytes::from(value.encoded());
    assert_eq!(T::decode_all(bytes.clone()).as_ref(), Ok(value));
    for length in 0..bytes.len() {
        assert!(T::decode_all(bytes.slice(..length)).is_err(), "{value:?} has no {length} bytes");
    }
}

// Goal: what is written is read back, and nothing shorter is.
#[test]
fn messages_and_records_are_read_back() {
    messages().iter().for_each(is_read_back);
    records().iter().for_each(is_read_back);
}

// Goal: whatever the bytes are, reading them never panics, and what is read has no second encoding:
// otherwise a signature would cover two messages.
#[test]
fn values_have_one_encoding() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    for message in messages() {
        let bytes = message.encoded();
        for _ in 0..300 {
            let mut changed = bytes.clone();
            let at = random.next_u64() as usize % changed.len();
            changed[at] ^= 1 << (random.next_u64() % 8);
            if let Ok(read) = Message::decode_all(Bytes::from(changed.clone())) {
                assert_eq!(read.encoded(), changed);
            }
        }
    }
}
