//! Finishes transactions whose coordinator has failed. The leader of each group does this for its
//! own group.
//!
//! * A participant in doubt asks the home for the decision. It decides alone only if the operator
//!   has configured a [`Heuristic`].
//! * The home tells participants that have not carried out a decision to commit, and forgets the
//!   decision when all have answered.

use std::{collections::BTreeMap, time::Duration};

use super::{
    command::{Decision, Participant},
    table::{Unfinished, WaitsFor},
};
use crate::{
    base::{
        backoff::Backoff,
        time::{Time, WallTime},
    },
    contract::process::GroupId,
    state::transaction_id::TransactionId,
};

/// How long a leader leaves a transaction to its coordinator, before it acts itself.
pub const TIME_LIMIT: Duration = Duration::from_secs(1);

/// The longest pause between two attempts for a transaction that holds no locks here. A branch in
/// doubt asks after each [`TIME_LIMIT`], so that its locks end soon after its timeout.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// What a group decides alone for a transaction that stays in doubt. If its home has decided
/// otherwise, the transaction takes effect only in part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heuristic {
    /// The decision.
    pub decision: Decision,
    /// How long a leader waits for the home before that.
    pub after: Duration,
}

/// An action that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Ask the home for the decision, and carry it out in this group.
    Resolve {
        /// The transaction.
        id: TransactionId,
        /// The group that stores the decision.
        home: GroupId,
        /// The home's time after which it does not commit any more.
        expires: WallTime,
    },
    /// Tell these participants to commit, and forget the decision when all have answered.
    Finish {
        /// The transaction.
        id: TransactionId,
        /// The participants.
        participants: Vec<Participant>,
    },
    /// Decide for this group alone, as configured. The group keeps the decision until the operator
    /// forgets it.
    Override {
        /// The transaction.
        id: TransactionId,
        /// The decision.
        decision: Decision,
    },
}

/// The unfinished transactions of a group, as its leader sees them.
#[derive(Clone, Debug, Default)]
pub struct Recovery {
    /// The group, and what it decides alone.
    heuristic: Option<(GroupId, Heuristic)>,
    schedules: BTreeMap<TransactionId, Schedule>,
}

/// When the leader acts for a transaction.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    /// When this leader saw the transaction first.
    seen: Time,
    due: Time,
    /// The pause after the next attempt.
    pause: Duration,
}

impl Recovery {
    /// Lets `group` decide alone. By default, a group never does.
    #[must_use]
    pub fn with_heuristic(self, group: GroupId, heuristic: Heuristic) -> Self {
        Self { heuristic: Some((group, heuristic)), ..self }
    }

    /// Returns the actions that are due for the group's unfinished transactions.
    pub fn due_actions(
        &mut self,
        now: Time,
        unfinished: impl Iterator<Item = Unfinished>,
    ) -> Vec<Action> {
        let mut schedules = BTreeMap::new();
        let mut actions = Vec::new();
        for Unfinished { id, waits_for, .. } in unfinished {
            let first = Schedule { seen: now, due: now + TIME_LIMIT, pause: TIME_LIMIT };
            let mut schedule = self.schedules.get(&id).copied().unwrap_or(first);
            let has_locks = matches!(waits_for, WaitsFor::Decision { .. });
            if now >= schedule.due
                && let Some(action) = self.action(id, waits_for, now.since(schedule.seen))
            {
                actions.push(action);
                schedule.due = now + schedule.pause;
                let longest = if has_locks { TIME_LIMIT } else { PAUSE_MAX };
                schedule.pause = Backoff::new(TIME_LIMIT, longest).after(schedule.pause);
            }
            schedules.insert(id, schedule);
        }
        self.schedules = schedules;
        actions
    }

    /// Returns the transactions that have stayed unfinished although this leader has acted.
    pub(crate) fn overdue(&self, now: Time) -> impl Iterator<Item = TransactionId> {
        let all = self.schedules.iter();
        all.filter(move |(_, schedule)| now.since(schedule.seen) > 2 * TIME_LIMIT)
            .map(|(id, _)| *id)
    }

    /// Forgets all transactions, because another node leads.
    pub(crate) fn clear(&mut self) {
        self.schedules.clear();
    }

    /// Returns what to do for a transaction that this leader has known for the time `age`.
    fn action(&self, id: TransactionId, waits_for: WaitsFor, age: Duration) -> Option<Action> {
        match waits_for {
            WaitsFor::Decision { home, expires } => match self.heuristic {
                // The home is never in doubt: it makes the decision.
                Some((group, Heuristic { decision, after })) if age >= after && home != group => {
                    Some(Action::Override { id, decision })
                }
                Some(_) | None => Some(Action::Resolve { id, home, expires }),
            },
            WaitsFor::Operator { actual: None, home, expires, .. } => {
                Some(Action::Resolve { id, home, expires })
            }
            WaitsFor::Participants(participants) => Some(Action::Finish { id, participants }),
            WaitsFor::Operator { actual: Some(_), .. } => None,
        }
    }
}
