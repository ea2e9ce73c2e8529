//! The mistakes of the operator. Each must be refused or harmless, and must leave a way out.
//!
//! A mistake checks the answers that it gets. The checks of the run show whether it was harmless.

pub(super) mod runbooks;
pub(super) mod settings;

use super::{operator::Operator, plan::Plan};
use crate::testing::virtual_time::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    /// A change of members that is done is requested again.
    RepeatChange,
    /// A node is added before it is started.
    SkipStart,
    /// A node is switched off before its removal is done.
    StopEarly,
    /// A node is replaced although it runs, perhaps while another one is down.
    ReplaceRunning,
    /// A node is removed, and then replaced.
    ReplaceRemoved,
    /// A node is added before the previous change is done.
    OverlapChanges,
    /// A change of members is interrupted, and forgotten until the faults have ended.
    AbandonChange,
    /// Two operators send the same request about a region, or for a backup.
    ActTwice,
    AbandonBackup,
    /// All nodes are updated, without waiting until each is ready.
    UpdateWithoutWaiting,
    /// An updated node gets the previous release again.
    UpdateBackwards,
    /// A node runs with a wrong setting for a while.
    WrongSetting,
}

impl Mistake {
    const ALL: &[Self] = &[
        Self::WrongSetting,
        Self::RepeatChange,
        Self::SkipStart,
        Self::StopEarly,
        Self::ReplaceRunning,
        Self::ReplaceRemoved,
        Self::OverlapChanges,
        Self::AbandonChange,
        Self::ActTwice,
        Self::AbandonBackup,
        Self::UpdateWithoutWaiting,
        Self::UpdateBackwards,
    ];

    /// Chooses the mistakes of a run. In half of the runs, the operator makes none.
    pub(super) fn choose(plan: &Plan, random: &mut Random) -> Vec<Self> {
        if random.chance(500) {
            return Vec::new();
        }
        let possible = Self::ALL.iter().copied().filter(|mistake| mistake.is_possible_in(plan));
        possible.filter(|_| random.chance(500)).collect()
    }

    fn is_possible_in(self, plan: &Plan) -> bool {
        match self {
            Self::WrongSetting
            | Self::RepeatChange
            | Self::SkipStart
            | Self::ActTwice
            | Self::AbandonBackup => true,
            // With keys, each change needs approvals, whose mistakes have a phase of their own.
            Self::StopEarly
            | Self::ReplaceRunning
            | Self::ReplaceRemoved
            | Self::OverlapChanges
            | Self::AbandonChange => !plan.has_keys(),
            Self::UpdateWithoutWaiting | Self::UpdateBackwards => plan.begins_outdated,
        }
    }

    /// Makes the mistake, unless the cluster gives no occasion for it. Faults may be in force.
    pub(super) async fn make(self, operator: &mut Operator) {
        match self {
            Self::WrongSetting => settings::change_for_a_while(operator).await,
            Self::RepeatChange => runbooks::repeat_change(operator).await,
            Self::SkipStart => runbooks::skip_start(operator).await,
            Self::StopEarly => runbooks::stop_early(operator).await,
            Self::ReplaceRunning => runbooks::replace_running(operator).await,
            Self::ReplaceRemoved => runbooks::replace_removed(operator).await,
            Self::OverlapChanges => runbooks::overlap_changes(operator).await,
            Self::AbandonChange => runbooks::abandon_change(operator).await,
            Self::ActTwice => runbooks::act_twice(operator).await,
            Self::AbandonBackup => runbooks::abandon_backup(operator).await,
            Self::UpdateWithoutWaiting => runbooks::update_without_waiting(operator).await,
            Self::UpdateBackwards => runbooks::update_backwards(operator).await,
        }
    }
}
