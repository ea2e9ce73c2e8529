//! Draws the faults and calls of a run from its seed.
//!
//! Each of them has a stream of random numbers of its own. So a smaller run can leave one out, and
//! the others stay as they were.

use std::collections::{BTreeMap, BTreeSet};

use twox_hash::XxHash3_64;

use super::options::Fault;
use crate::testing::simulator::random::Random;

/// With at most this many kinds of faults, each run has all of them.
const FEW_KINDS: usize = 3;

/// Something that a smaller run can leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// All faults of a kind.
    Kind(Fault),
    /// One fault, by the seed of its stream.
    Fault(u64),
    /// One call of the test's callers, by its number.
    Call(u64),
}

pub(super) struct Choices {
    seed: u64,
    /// The kinds of faults in this run.
    pub(super) kinds: Vec<Fault>,
    left_out: BTreeSet<Step>,
    /// The steps that the run has taken so far.
    pub(super) taken: BTreeSet<Step>,
    /// How often the stream of each subject has been asked for.
    occasions: BTreeMap<u64, u64>,
}

impl Choices {
    pub(super) fn new(seed: u64, faults: &[Fault], left_out: BTreeSet<Step>) -> Self {
        // One kind of fault can hide the effects of another, so each run lacks some.
        let mut random = Random::new(seed);
        let mut kinds = faults.to_vec();
        kinds.retain(|_| faults.len() <= FEW_KINDS || random.chance(750));
        Self { seed, kinds, left_out, taken: BTreeSet::new(), occasions: BTreeMap::new() }
    }

    /// Returns a new stream. It depends only on the seed, the subject, and how many streams that
    /// subject has had.
    pub(super) fn stream(&mut self, subject: &[u8]) -> Random {
        let subject = XxHash3_64::oneshot_with_seed(self.seed, subject);
        let occasion = self.occasions.entry(subject).or_default();
        *occasion += 1;
        Random::new(XxHash3_64::oneshot_with_seed(subject, &occasion.to_le_bytes()))
    }

    /// Decides whether a fault strikes a subject now. If so, returns the stream for its details.
    pub(super) fn fault(
        &mut self,
        kind: Fault,
        subject: &[u8],
        thousandths: u64,
    ) -> Option<Random> {
        let mut random = self.stream(&[&[kind as u8], subject].concat());
        let steps = [Step::Kind(kind), Step::Fault(random.next())];
        let is_left_out = steps.iter().any(|step| self.left_out.contains(step));
        if !self.kinds.contains(&kind) || is_left_out || !random.chance(thousandths) {
            return None;
        }
        self.taken.extend(steps);
        Some(random)
    }

    /// Returns whether the call with this number is made.
    pub(super) fn take_call(&mut self, number: u64) -> bool {
        !self.left_out.contains(&Step::Call(number)) && self.taken.insert(Step::Call(number))
    }
}
