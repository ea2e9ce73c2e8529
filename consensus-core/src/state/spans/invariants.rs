//! The invariants of a group's ownership, and of the process that hands a span over.

use super::{Action, HandOver, Next, Ownership, Phase, Span};
use crate::base::invariant::{Checked, require};

impl Span {
    pub(crate) fn has_positions(&self) -> bool {
        self.contains(self.start.as_bytes())
    }

    pub(crate) fn ends_with(&self, upper_part: &Self) -> bool {
        self.covers(upper_part) && self.end == upper_part.end
    }
}

impl Ownership {
    pub(crate) fn check_invariants(&self) -> Checked {
        let owned = self.span.as_ref();
        require(owned.is_none_or(Span::has_positions), "a span is not empty", self)?;
        require(self.epoch <= self.last, "the epoch is a hand-over that has begun", self)?;
        if let Some(given) = &self.given {
            let adjoins = owned.is_none_or(|owned| owned.is_just_below(&given.span));
            require(adjoins, "a source keeps exactly what it has not released", self)?;
        }

        let has_span_changed = self.epoch == self.last;
        match &self.phase {
            Phase::Copying(given) | Phase::Frozen(given) => {
                let is_upper_part = owned.is_some_and(|owned| owned.ends_with(&given.span));
                require(is_upper_part && !has_span_changed, "a source owns what it copies", self)
            }
            Phase::Released(_) => {
                require(has_span_changed && self.given.is_some(), "a release is recorded", self)
            }
            Phase::Loading(incoming, _) | Phase::Loaded(incoming) => {
                let adjoins = owned.is_none_or(|owned| owned.is_just_below(incoming));
                require(adjoins && !has_span_changed, "a target loads the span above its own", self)
            }
            Phase::Idle | Phase::Sweeping(_) => Ok(()),
        }
    }
}

/// Checks what the process of a hand-over has just told its host to do. `source` is the ownership
/// of the replica that it has read.
///
/// # Errors
/// The invariant that does not hold.
pub fn check_hand_over(process: &HandOver, source: Option<&Ownership>, next: &Next) -> Checked {
    let is_released = source.is_some_and(|source| source.epoch == process.plan.id);
    let subject = &(&process.plan, source);
    let step = match next {
        Next::Send(_, step, _) => step,
        Next::Ended(Ok(())) => return require(is_released, "only a release is a success", subject),
        Next::Ended(Err(_)) | Next::Wait => return Ok(()),
    };
    match step.action {
        Action::Release => {
            let has_sent_all = process.has_caught_up && process.page.is_empty();
            let is_frozen = process.frozen_until.is_some();
            require(
                is_frozen && has_sent_all,
                "a span is frozen and copied before its release",
                subject,
            )
        }
        Action::Activate(_) => require(is_released, "only a released span is activated", subject),
        Action::Discard => require(!is_released, "a released span is not discarded", subject),
        Action::Own
        | Action::Begin(_)
        | Action::Expect(..)
        | Action::Load { .. }
        | Action::Freeze
        | Action::Drop
        | Action::Abort => Ok(()),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        base::invariant::assert_each_is_found,
        contract::process::GroupId,
        state::spans::{Counters, Given, Layout, Plan, Step},
    };

    fn upper_half() -> Given {
        Given { span: Span { start: "m".into(), end: None }, to: "f.r1".into() }
    }

    /// Returns the ownership of a root that has just released the keys from "m" on.
    pub(crate) fn released() -> Ownership {
        Ownership {
            layout: Layout::Range,
            span: Span::default().below("m"),
            epoch: 1,
            last: 1,
            phase: Phase::Released(Counters::default()),
            given: Some(upper_half()),
        }
    }

    // Goal: each rule of the ownership fails for an ownership that breaks it.
    #[test]
    fn broken_ownership_is_found() {
        assert_each_is_found(
            released,
            Ownership::check_invariants,
            &[
                ("not empty", |own| own.span.as_mut().unwrap().start = "m".into()),
                ("has begun", |own| own.epoch = 2),
                ("keeps exactly", |own| own.span = Some(Span::default())),
                ("owns what it copies", |own| own.phase = Phase::Frozen(upper_half())),
                ("is recorded", |own| own.given = None),
                ("above its own", |own| own.phase = Phase::Loaded(Span::default())),
            ],
        );
    }

    // Goal: a step on the wrong side of the release is found.
    #[test]
    fn step_out_of_order_is_found() {
        let Given { span, to: target } = upper_half();
        let plan = Plan { id: 1, source: GroupId(1), target, span, is_merge: false };
        let process = HandOver::new(plan, Layout::Range, Duration::ZERO);
        let send = |action| {
            Next::Send(GroupId(1), Step { id: 1, layout: Layout::Range, action }, Duration::ZERO)
        };
        for (next, needs_release) in [
            (send(Action::Activate(Counters::default())), true),
            (Next::Ended(Ok(())), true),
            (send(Action::Discard), false),
        ] {
            assert_eq!(check_hand_over(&process, None, &next).is_err(), needs_release);
            assert_eq!(check_hand_over(&process, Some(&released()), &next).is_ok(), needs_release);
        }
        assert!(check_hand_over(&process, None, &send(Action::Release)).is_err());
    }
}
