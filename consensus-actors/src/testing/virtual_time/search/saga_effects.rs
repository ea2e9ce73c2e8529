//! Checks the effects of a saga's steps, and their order, once that saga has ended.

/// When a step has taken effect, and when it was undone. A moment counts the effects of all sagas.
#[derive(Clone, Debug, Default)]
pub(super) struct StepEffects {
    pub(super) done: Vec<usize>,
    pub(super) undone: Vec<usize>,
}

/// The rules for the steps of a saga, which are named by their numbers.
pub(super) struct Steps {
    /// So many steps, from the first on, can be undone.
    pub(super) compensatable: usize,
    /// Each pair has a step, and one that waits for it.
    pub(super) dependencies: &'static [(usize, usize)],
}

impl Steps {
    /// Checks that all effects remain or none, that each has happened once, and in the right order.
    pub(super) fn check(&self, saga: &str, effects: &[StepEffects], is_completed: bool) {
        for (step, StepEffects { done, undone }) in effects.iter().enumerate() {
            let is_whole = if is_completed {
                done.len() == 1 && undone.is_empty()
            } else if step < self.compensatable {
                done.len() <= 1 && undone.len() == done.len()
            } else {
                done.is_empty() && undone.is_empty()
            };
            assert!(is_whole, "{saga} has ended in part, at step {step}: {effects:?}");
        }
        for (earlier, later) in self.dependencies.iter().copied() {
            let Some(later_done) = effects[later].done.first() else { continue };
            let has_waited = effects[earlier].done.first().is_some_and(|done| done < later_done);
            assert!(has_waited, "{saga} does step {later} before step {earlier}: {effects:?}");
            let is_undone_last = effects[earlier].undone >= effects[later].undone;
            assert!(is_undone_last, "{saga} undoes step {earlier} before {later}: {effects:?}");
        }
    }
}

mod tests {
    use super::*;

    /// Checks a saga whose second step waits for its first.
    fn check(done: [&[usize]; 2], undone: [&[usize]; 2], is_completed: bool) {
        let effects = [0, 1]
            .map(|step| StepEffects { done: done[step].to_vec(), undone: undone[step].to_vec() });
        Steps { compensatable: 2, dependencies: &[(0, 1)] }.check("it", &effects, is_completed);
    }

    // Goal: the check refuses each of these wrong histories.
    #[test]
    #[should_panic(expected = "has ended in part")]
    fn nested_saga_must_not_run_twice() {
        check([&[0], &[1, 2]], [&[], &[]], true);
    }

    #[test]
    #[should_panic(expected = "has ended in part")]
    fn nested_saga_must_be_undone_with_its_parent() {
        check([&[0], &[1]], [&[2], &[]], false);
    }

    #[test]
    #[should_panic(expected = "does step 1 before step 0")]
    fn step_must_wait_for_its_dependency() {
        check([&[1], &[0]], [&[], &[]], true);
    }

    #[test]
    #[should_panic(expected = "undoes step 0 before 1")]
    fn steps_must_be_undone_backwards() {
        check([&[0], &[1]], [&[2], &[3]], false);
    }
}
