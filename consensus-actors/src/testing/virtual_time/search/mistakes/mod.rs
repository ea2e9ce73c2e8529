//! The mistakes of the operator. Each must be refused or harmless, and must leave a way out.
//!
//! A mistake checks the answers that it gets. The checks of the run show whether it was harmless.

mod runbooks;
pub(super) mod settings;

use super::{operator::Operator, plan::Plan};
use crate::testing::virtual_time::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    /// A change of members that is done is requested again.
    RepeatChange,
    /// A node runs with a wrong setting for a while.
    WrongSetting,
}

impl Mistake {
    const ALL: &[Self] = &[Self::WrongSetting, Self::RepeatChange];

    /// Chooses the mistakes of a run. In half of the runs, the operator makes none.
    pub(super) fn choose(plan: &Plan, random: &mut Random) -> Vec<Self> {
        if plan.is_lean || random.chance(500) {
            return Vec::new();
        }
        let possible = Self::ALL.iter().copied().filter(|mistake| mistake.is_possible_in(plan));
        possible.filter(|_| random.chance(500)).collect()
    }

    fn is_possible_in(self, plan: &Plan) -> bool {
        match self {
            Self::WrongSetting => !plan.begins_outdated,
            Self::RepeatChange => !plan.actions.is_empty(),
        }
    }

    /// Makes the mistake, unless the cluster gives no occasion for it. Faults may be in force.
    pub(super) async fn make(self, operator: &mut Operator) {
        match self {
            Self::WrongSetting => settings::change_for_a_while(operator).await,
            Self::RepeatChange => runbooks::repeat_change(operator).await,
        }
    }
}
