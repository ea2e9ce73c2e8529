//! The result of a test: the number of runs, or the run that found an error.

use std::fmt;

use consensus_core::sorted::SortedMap;

/// The maximum number of lines of a run that are shown. Earlier lines are left out.
const LINES_MAX: usize = 80;

/// A kind of run in the test of a saga.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Trial {
    /// Nothing goes wrong. Every test has one such run.
    Plain,
    /// [`SagaTest::fail_each_step`](super::SagaTest::fail_each_step).
    FailEachStep,
    /// [`SagaTest::repeat_each_step`](super::SagaTest::repeat_each_step).
    RepeatEachStep,
    /// [`SagaTest::lose_each_reply`](super::SagaTest::lose_each_reply).
    LoseEachReply,
    /// [`SagaTest::crash_after_each_record`](super::SagaTest::crash_after_each_record).
    CrashAfterEachRecord,
    /// [`SagaTest::fail_each_undo`](super::SagaTest::fail_each_undo).
    FailEachUndo,
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Plain => "plain",
            Self::FailEachStep => "fail each step",
            Self::RepeatEachStep => "repeat each step",
            Self::LoseEachReply => "lose each reply",
            Self::CrashAfterEachRecord => "crash after each record",
            Self::FailEachUndo => "fail each undo",
        })
    }
}

/// The number of runs that a saga has passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    saga: String,
    /// For each kind, how many runs were played, and how many were left out.
    runs: SortedMap<Trial, (usize, usize)>,
}

impl Report {
    pub(super) fn new(saga: String) -> Self {
        Self { saga, runs: SortedMap::new() }
    }

    pub(super) fn add(&mut self, trial: Trial, played: usize, left_out: usize) {
        self.runs.insert(trial, (played, left_out));
    }

    /// Returns how many runs of a kind there were.
    pub fn runs(&self, trial: Trial) -> usize {
        self.runs.get(&trial).map_or(0, |(played, _)| *played)
    }

    /// Returns how many runs of a kind were left out because there are more than
    /// [`RUNS_MAX`](super::RUNS_MAX).
    pub fn left_out(&self, trial: Trial) -> usize {
        self.runs.get(&trial).map_or(0, |(_, left_out)| *left_out)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "saga {} passed all runs:", self.saga)?;
        for (trial, (played, left_out)) in &self.runs {
            write!(f, "\n{played:>6}  {trial}")?;
            if *left_out > 0 {
                write!(f, " ({left_out} more left out)")?;
            }
        }
        Ok(())
    }
}

/// An error of a saga or of one of its participants, and the run that found it.
///
/// Its text contains the run, the expected and the actual result, and the events of the run.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub struct Broken {
    pub(super) saga: String,
    pub(super) run: String,
    pub(super) expected: String,
    pub(super) came: String,
    pub(super) event_log: Vec<String>,
}

impl Broken {
    /// Returns the name of the run. A run with the same name is always the same.
    pub fn run(&self) -> &str {
        &self.run
    }

    /// Returns the expected result.
    pub fn expected(&self) -> &str {
        &self.expected
    }

    /// Returns the actual result.
    pub fn came(&self) -> &str {
        &self.came
    }

    /// Returns the events of the run: the numbered records of the log, and between them the
    /// requests and their answers.
    pub fn event_log(&self) -> &[String] {
        &self.event_log
    }
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { saga, run, expected, came, event_log } = self;
        write!(f, "saga {saga} failed in the run: {run}")?;
        write!(f, "\n  expected: {expected}\n  actual:   {came}")?;
        if event_log.is_empty() {
            return Ok(());
        }
        f.write_str("\nlog records (numbered) and requests:")?;
        let earlier = event_log.len().saturating_sub(LINES_MAX);
        if earlier > 0 {
            write!(f, "\n  .. {earlier} earlier lines are left out")?;
        }
        event_log.iter().skip(earlier).try_for_each(|line| write!(f, "\n  {line}"))
    }
}

/// The same text as for users, because `unwrap` prints it.
impl fmt::Debug for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
