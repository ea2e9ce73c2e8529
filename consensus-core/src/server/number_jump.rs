//! Holds back the commands of a group that is new in a restored cluster, until its numbers have
//! jumped above those of the old cluster (`state/replica/number_jump.rs`).

use super::{Now, Server};
use crate::state::{releases::Duty, replica::GroupCommand};

impl<C, R> Server<C, R> {
    #[inline]
    pub(super) fn needs_number_jump(&self, now: Now<'_>) -> bool {
        now.node.may_have_run_before() && self.replica.counts_from_zero()
    }

    /// Returns whether the numbers may jump now. The target of a hand-over gets those of its source.
    fn may_jump_numbers(&self) -> bool {
        self.replica.versions().jumps_numbers() && self.replica.may_raise() && !self.awaits_span()
    }

    /// Proposes the jump if the group needs it and is ready for it, and looks again later.
    pub(super) fn propose_number_jump(&mut self, now: Now<'_>) {
        if !self.needs_number_jump(now) {
            return;
        }
        self.releases.review_later(now.time);
        if self.may_jump_numbers() {
            self.call_group(now.time, &GroupCommand::JumpNumbers);
        }
    }

    /// Returns whether an entry must wait for a jump that is about to happen. It does not wait for
    /// members that are down or run an earlier release.
    #[inline]
    pub(super) fn awaits_number_jump(&self, now: Now<'_>, entry: &[u8]) -> bool {
        self.needs_number_jump(now)
            && GroupCommand::may_use_state(entry)
            && (self.may_jump_numbers() || self.is_first_raise_due(now))
    }

    /// Returns whether the group is about to be raised from its first versions to one that has the
    /// jump.
    fn is_first_raise_due(&self, now: Now<'_>) -> bool {
        if self.replica.versions().has_effects() {
            return false;
        }
        let members = now.node.possible_members();
        let duty = self.releases().duty(&self.replica, (self.config.node, &members), |_| true);
        let Some(Duty::Raise(GroupCommand::Raise { to, .. })) = duty else { return false };
        to.jumps_numbers()
    }
}
