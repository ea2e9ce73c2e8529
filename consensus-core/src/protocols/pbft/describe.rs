//! Messages and records in a line each, for traces.

use super::{
    epoch_proof::Succession,
    evidence::Evidence,
    message::{CommitProof, Message, NewView, PrePrepare, Progress, ViewChange},
    record::Record,
    request::Batch,
    transition::{PACKED, Transition},
};

pub(super) fn message(message: &Message) -> String {
    match message {
        Message::Request(request) => {
            let body = &request.body;
            format!(
                "Request {} of {:?}, {} commands",
                body.number,
                body.client.key,
                body.commands.len()
            )
        }
        Message::PrePrepare(proposed, _) => format!("PrePrepare {}", proposal(&proposed.body)),
        Message::Prepare(vote) => format!("Prepare {}", proposal(&vote.body.0)),
        Message::Commit(vote) => format!("Commit {}", proposal(&vote.body.0)),
        Message::Executed(vote) => format!("Executed {}", vote.body.0.0),
        Message::Watermark(proof) => format!("Watermark {}", proof.sequence().0),
        Message::Checkpoint(vote) => {
            format!("Checkpoint {} {:?}", vote.body.snapshot, vote.body.state)
        }
        Message::Stable(proof) => format!("Stable {}", proof.sequence().0),
        Message::Suspect(suspect) => {
            format!("Suspect: {} wants view {}", suspect.signer, suspect.body.0.0)
        }
        Message::ViewChange(change) => format!("ViewChange {}", view_change(&change.body)),
        Message::NewView(begun) => format!("NewView {}", new_view(&begun.body)),
        Message::Progress(Progress { view, has_begun, executed, watermark, stable }) => format!(
            "Progress {} view {}, executed {}, watermark {}, checkpoint {}",
            if *has_begun { "in" } else { "before" },
            view.0,
            executed.0,
            watermark.0,
            stable.0
        ),
        Message::FetchDecisions(after) => format!("FetchDecisions after {}", after.0),
        Message::Decisions(all) => {
            let first = all.first().map(|decision| decided(&decision.proof)).unwrap_or_default();
            format!("Decisions: {} from {first}", all.len())
        }
        Message::FetchBatch(sequence, digest) => format!("FetchBatch {digest:?} at {}", sequence.0),
        Message::Batch(PACKED, batch) => transition(batch),
        Message::Batch(sequence, batch) => format!("Batch {:?} at {}", batch.digest(), sequence.0),
        Message::FetchState(snapshot, part) => format!("FetchState {snapshot}, part {part}"),
        Message::StatePart(sent) => format!("StatePart {}", sent.part),
        Message::Evidence(evidence) => format!("Evidence: {evidence}"),
    }
}

pub(super) fn record(record: &Record) -> String {
    match record {
        Record::Keyring(digest) => format!("keyring {digest:?}"),
        Record::Batch(PACKED, batch) => transition(batch),
        Record::Batch(sequence, batch) => format!("batch {:?} at {}", batch.digest(), sequence.0),
        Record::Accepted(proposed) => format!("accepted {}", proposal(&proposed.body)),
        Record::Prepared(proof) => format!("prepared {}", proposal(&proof.pre_prepare.body)),
        Record::Decided(proof) => format!("decided {}", decided(proof)),
        Record::Checkpoint(own) => format!("checkpoint {}", own.body.snapshot),
        Record::ViewChange(own) => format!("view change {}", view_change(&own.body)),
        Record::NewView(begun) => format!("new view {}", new_view(&begun.body)),
        Record::Watermark(proof) => format!("watermark {}", proof.sequence().0),
        Record::Stable(proof) => format!("stable checkpoint {}", proof.sequence().0),
        Record::Evidence(evidence) => format!("evidence: {evidence}"),
    }
}

fn transition(packed: &Batch) -> String {
    match Transition::unpack(packed) {
        Some(Transition::Approval(approval)) => format!("Approval of {:?}", approval.body.0),
        Some(Transition::Stop(stop)) => {
            format!("Stop {:?} for epoch {}", stop.digest(), stop.next.epoch())
        }
        Some(Transition::Succession(proven)) => format!("Succession {}", succession(&proven)),
        None => "Batch at 0".to_owned(),
    }
}

fn succession(Succession { proofs, checkpoint }: &Succession) -> String {
    let epoch = proofs.last().map_or(0, |last| last.next.epoch());
    format!("to epoch {epoch}, checkpoint {}", checkpoint.sequence().0)
}

pub(super) fn proposal(PrePrepare { view, sequence, digest }: &PrePrepare) -> String {
    format!("{digest:?} at {} in view {}", sequence.0, view.0)
}

fn decided(proof: &CommitProof) -> String {
    proof.proposal().map(proposal).unwrap_or_default()
}

fn view_change(ViewChange { view, watermark, prepared }: &ViewChange) -> String {
    format!("to {}, {} prepared after {}", view.0, prepared.len(), watermark.sequence().0)
}

fn new_view(NewView { view, pre_prepares, .. }: &NewView) -> String {
    format!("{}, {} proposals", view.0, pre_prepares.len())
}

impl Evidence {
    /// Describes the two messages, in a line each.
    pub fn messages(&self) -> [String; 2] {
        let messages = match self.clone() {
            Self::PrePrepares(one, two) => {
                [one, two].map(|proposed| Message::PrePrepare(proposed, None))
            }
            Self::Prepares(one, two) => [one, two].map(Message::Prepare),
            Self::Commits(one, two) => [one, two].map(Message::Commit),
            Self::Checkpoints(one, two) => [one, two].map(Message::Checkpoint),
        };
        messages.each_ref().map(message)
    }
}
