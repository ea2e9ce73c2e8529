//! What a run keeps of its questions. Their values wait among the signals.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    commands::{Receipt, Reply},
    limits::{ANSWER_BYTES_MAX, ANSWERS_MAX, OPEN_QUESTIONS_MAX},
    record::{Record, RunCx},
};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Answers {
    /// The name of each question without an answer, by its number.
    open: BTreeMap<u64, String>,
    /// The latest answers, the oldest first.
    given: VecDeque<(u64, GivenAnswer)>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct GivenAnswer {
    /// The name of the question.
    pub(crate) name: String,
    pub(crate) value: Bytes,
}

/// What a caller watches to wait for an answer.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum QuestionStatus {
    Open,
    Answered(GivenAnswer),
    /// The run has ended without an answer.
    Unanswered,
    /// It was never asked, or is no longer kept.
    Unknown,
}

impl Record {
    pub(super) fn on_ask(&mut self, name: String, value: &[u8], cx: &mut dyn RunCx) -> Reply {
        let question = cx.draw_number();
        self.on_signal(name.clone(), signal_of_question(value, question), cx)?;
        self.answers.get_or_insert_default().add_question(question, name);
        Ok(Receipt::Asked(question))
    }
}

/// Returns the signal that stands for a question: the pair of its value and its number.
fn signal_of_question(value: &[u8], question: u64) -> Bytes {
    let mut pair = Vec::new();
    rmp::encode::write_array_len(&mut pair, 2).expect("a vector has room");
    pair.extend_from_slice(value);
    rmp::encode::write_uint(&mut pair, question).expect("a vector has room");
    pair.into()
}

impl Answers {
    fn add_question(&mut self, question: u64, name: String) {
        // A function may receive questions that it never answers.
        if self.open.len() >= OPEN_QUESTIONS_MAX {
            self.open.pop_first();
        }
        self.open.insert(question, name);
    }

    /// Only the first answer to a question counts.
    pub(super) fn add_answer(&mut self, question: u64, value: Bytes) {
        let Some(name) = self.open.remove(&question) else { return };
        self.given.push_back((question, GivenAnswer { name, value }));
        while self.given.len() > ANSWERS_MAX || self.bytes() > ANSWER_BYTES_MAX {
            self.given.pop_front();
        }
    }

    fn bytes(&self) -> usize {
        self.given.iter().map(|(_, answer)| answer.value.len()).sum()
    }

    pub(super) fn status(&self, question: u64, has_run_ended: bool) -> QuestionStatus {
        if self.open.contains_key(&question) {
            return if has_run_ended { QuestionStatus::Unanswered } else { QuestionStatus::Open };
        }
        let given = self.given.iter().rfind(|(number, _)| *number == question);
        given
            .map_or(QuestionStatus::Unknown, |(_, answer)| QuestionStatus::Answered(answer.clone()))
    }
}
