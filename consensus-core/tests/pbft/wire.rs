//! The encoding of messages and records.

use bytes::Bytes;
use consensus_core::{
    codec::{Decode, Encode},
    pbft::{
        Batch, Evidence, Executed, Message, NewView, Progress, Record, Sequence, StatePart,
        Suspect, View,
    },
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use crate::{
    group::{
        batch, commit, config, decision, prepare, prepared, proposal, propose, request,
        view_change, watermark,
    },
    replica::Replica,
};

fn messages() -> Vec<Message> {
    let batch = batch("a");
    let proposal = proposal(0, 1, batch.digest());
    let stable = crate::checkpoints::with_checkpoint().process.state().stable().clone();
    let change = view_change(2, 1, vec![prepared(proposal)]);
    let view_changes = vec![change.clone()];
    let pre_prepares = vec![propose(proposal)];
    let sequence = Sequence(4);
    let view = View(1);
    let mut messages = vec![
        Message::Request(request(1, "a")),
        Message::PrePrepare(propose(proposal), Some(batch.clone())),
        Message::PrePrepare(propose(proposal), None),
        Message::Prepare(prepare(2, proposal)),
        Message::Commit(commit(2, proposal)),
        Message::Executed(config(2).sign(Executed(sequence))),
        Message::Watermark(watermark(4)),
        Message::Checkpoint(stable.checkpoints[0].clone()),
        Message::FetchState(stable.checkpoints[0].body.snapshot, 3),
        Message::Stable(stable),
        Message::Suspect(config(2).sign(Suspect(view))),
        Message::ViewChange(change),
        Message::NewView(config(2).sign(NewView { view, view_changes, pre_prepares })),
        Message::Progress(Progress {
            view,
            has_begun: true,
            executed: Sequence(9),
            watermark: Sequence(8),
            stable: sequence,
        }),
        Message::FetchDecisions(sequence),
        Message::Decisions(vec![decision(1, batch.clone())]),
        Message::FetchBatch(sequence, batch.digest()),
        Message::StatePart(StatePart {
            part: 3,
            bytes: Bytes::from("state"),
            rest: batch.digest(),
        }),
        Message::Batch(sequence, batch),
        Message::Evidence(Evidence::Commits(commit(1, proposal), commit(2, proposal))),
    ];
    messages.extend(crate::epochs::messages());
    messages
}

fn records() -> Vec<Record> {
    let records = messages().into_iter().filter_map(|message| match message {
        Message::PrePrepare(proposed, _) => Some(Record::Accepted(proposed)),
        Message::Batch(sequence, batch) => Some(Record::Batch(sequence, batch)),
        Message::Decisions(mut decisions) => Some(Record::Decided(decisions.pop()?.proof)),
        Message::Watermark(proof) => Some(Record::Watermark(proof)),
        Message::Checkpoint(own) => Some(Record::Checkpoint(own)),
        Message::Stable(proof) => Some(Record::Stable(proof)),
        Message::ViewChange(own) => Some(Record::ViewChange(own)),
        Message::NewView(new_view) => Some(Record::NewView(new_view)),
        Message::Evidence(evidence) => Some(Record::Evidence(evidence)),
        _ => None,
    });
    let proof = prepared(proposal(0, 1, Batch::null()));
    records.chain([Record::Prepared(proof), Record::Keyring(Batch::null())]).collect()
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

// Goal: a release without epochs refuses a transition, and does not take it for a batch. A
// transition that is encoded as a batch is refused too.
#[test]
fn transitions_have_tags_of_their_own() {
    const BATCH_TAG: u8 = 0xaf;
    const LAST_RELEASED_TAG: u8 = 0xb2;
    for message in crate::epochs::messages() {
        let Message::Batch(sequence, batch) = message.clone() else { panic!("{message:?}") };
        let as_batch = [vec![BATCH_TAG], sequence.encoded(), batch.encoded()].concat();
        assert!(Message::decode_all(as_batch.into()).is_err());
        assert!(message.encoded()[0] > LAST_RELEASED_TAG);
        assert!(Record::Batch(sequence, batch).encoded()[0] > LAST_RELEASED_TAG);
    }
}

// Goal: whatever the bytes are, reading and handling them never panics, and what is read has no
// second encoding: otherwise a signature would cover two messages.
#[test]
fn values_have_one_encoding() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut replica = Replica::new(2);
    for message in messages() {
        let bytes = message.encoded();
        for _ in 0..300 {
            let mut changed = bytes.clone();
            let at = random.next_u64() as usize % changed.len();
            changed[at] ^= 1 << (random.next_u64() % 8);
            if let Ok(read) = Message::decode_all(Bytes::from(changed.clone())) {
                assert_eq!(read.encoded(), changed);
                replica.receive(1, read);
            }
        }
    }
}
