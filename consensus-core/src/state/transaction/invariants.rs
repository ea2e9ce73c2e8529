//! The invariants of a group's transactions, of its leader's queue, and of a coordinator.

use super::{
    Coordinator, LockQueue, LockTable, Parts, Role, TransactionId, TransactionTable,
    coordinator::{Phase, Standing, Timing},
};
use crate::{
    base::invariant::{Checked, require},
    contract::log::Index,
    state::parts::Key,
};

impl TransactionTable {
    pub(crate) fn branch_count(&self) -> usize {
        self.branches.len()
    }

    pub(crate) fn locked_keys(&self) -> impl Iterator<Item = &str> {
        self.locks.keys.keys().map(Key::as_str)
    }

    /// Checks the table after the entry at `applied`.
    pub(crate) fn check_invariants(&self, applied: Index) -> Checked {
        for (id, branch) in &self.branches {
            // A release that cannot read the calls of a restored branch locks the whole state for
            // it, whatever the other branches have locked.
            let may_be_unreadable = branch.is_restored && branch.parts == Parts::All;
            let has_locks = may_be_unreadable || self.locks.is_held_by(*id, &branch.parts);
            require(has_locks, "a prepared branch holds the locks of all that it uses", id)?;

            let is_overridden = self.overrides.contains_key(id);
            require(!is_overridden, "an overridden branch is not prepared again", id)?;
        }
        for (key, holder) in self.locks.iter() {
            let is_needed = self.locks_of(holder).is_some_and(|parts| has_part(parts, key));
            require(is_needed, "each lock belongs to a prepared branch", &(key, holder))?;
        }
        let last_change = self.changes.last;
        require(last_change <= applied, "no change is noted ahead of the log", &last_change)
    }
}

impl LockQueue {
    /// Returns how many items [`Self::check_invariants`] looks at.
    pub(crate) fn item_count(&self) -> usize {
        self.waiting.len() + self.proposed.len()
    }

    pub(crate) fn check_invariants(&self) -> Checked {
        for (key, holder) in self.locks.iter() {
            let is_needed =
                self.proposed.values().any(|(id, parts)| *id == holder && has_part(parts, key));
            require(is_needed, "each lock of the queue belongs to a proposal", &(key, holder))?;
        }
        let is_in_order = self.waiting.iter().is_sorted_by_key(|waiter| waiter.created_at);
        require(is_in_order, "requests wait in the order of their calls", &self.waiting)
    }
}

impl LockTable {
    /// Returns each locked key with its holder. `None` stands for the whole state.
    fn iter(&self) -> impl Iterator<Item = (Option<&Key>, TransactionId)> {
        let of_keys = self.keys.iter().map(|(key, holder)| (Some(key), *holder));
        of_keys.chain(self.whole.map(|holder| (None, holder)))
    }

    fn is_held_by(&self, id: TransactionId, parts: &Parts) -> bool {
        match parts {
            Parts::All => self.whole == Some(id) && self.keys.is_empty(),
            Parts::Keys(keys) => keys.iter().all(|key| self.keys.get(key) == Some(&id)),
        }
    }
}

fn has_part(parts: &Parts, key: Option<&Key>) -> bool {
    match parts {
        Parts::All => key.is_none(),
        Parts::Keys(keys) => key.is_some_and(|key| keys.contains(key)),
    }
}

/// Checks a coordinator after an event.
///
/// # Errors
/// The invariant that does not hold.
pub fn check_coordinator(coordinator: &Coordinator) -> Checked {
    for (role, standing) in coordinator.roles.iter().zip(&coordinator.standings) {
        check_participant(coordinator, *role, *standing)?;
    }
    let has_procedure = coordinator.roles.contains(&Role::Procedure);
    let is_checked_later = has_procedure && coordinator.has_readers();
    require(!is_checked_later, "the queries before a procedure are locked", coordinator)?;
    let is_locking = coordinator.phase == Phase::Preparing && coordinator.timing != Timing::Retimed;
    if coordinator.is_ordered && is_locking {
        let asked = coordinator.standings.iter().filter(|standing| **standing == Standing::Asked);
        require(asked.count() == 1, "an ordered attempt locks one at a time", coordinator)?;
    }
    match coordinator.phase {
        Phase::Beginning | Phase::Reading | Phase::Preparing | Phase::Checking => {
            require(!coordinator.is_answered, "no answer precedes the decision", coordinator)
        }
        // The caller's deadline may have passed.
        Phase::Deciding | Phase::Resolving => Ok(()),
        Phase::Committed | Phase::Aborted | Phase::Unknown => {
            require(coordinator.is_answered, "an attempt ends with an answer", coordinator)
        }
    }
}

fn check_participant(coordinator: &Coordinator, role: Role, standing: Standing) -> Checked {
    let require_one_of =
        |allowed: &[Standing], rule| require(allowed.contains(&standing), rule, coordinator);
    match (coordinator.phase, role) {
        (_, Role::Procedure) => require_one_of(&[Standing::Idle], "a procedure is never prepared"),
        (Phase::Beginning, _) => {
            require_one_of(&[Standing::Idle], "the idempotency key is announced first")
        }
        (Phase::Reading, Role::Service | Role::Group | Role::Home) => {
            require_one_of(&[Standing::Idle], "nothing is locked while a reader may wait")
        }
        (_, Role::Home) if !coordinator.prepares_home() => Ok(()),
        (
            Phase::Checking | Phase::Deciding | Phase::Resolving,
            Role::Service | Role::Group | Role::Home,
        ) => require_one_of(&[Standing::Ready], "all vote yes before the checks and the commit"),
        (Phase::Deciding | Phase::Resolving, Role::Reader) => {
            require_one_of(&[Standing::Done], "all reads are checked before the commit")
        }
        (Phase::Committed, Role::Service | Role::Group) => {
            require_one_of(&[Standing::Committing, Standing::Done], "all are told of a commit")
        }
        (Phase::Aborted | Phase::Unknown, Role::Service | Role::Group) => require_one_of(
            &[Standing::Idle, Standing::Asked, Standing::Done],
            "an abort leaves no branch prepared",
        ),
        (Phase::Preparing, _)
        | (Phase::Reading | Phase::Checking, Role::Reader)
        | (Phase::Committed | Phase::Aborted | Phase::Unknown, Role::Home | Role::Reader) => Ok(()),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{
        Keyed,
        base::{
            codec::Encode,
            invariant::assert_each_is_found,
            time::{Time, WallTime},
        },
        contract::process::{GroupId, Submission, Ticket},
        sim::Store,
        state::{
            replica::{Body, Envelope, Replica},
            transaction::{
                Decision, Event, Position, Vote,
                branch::{Branch, Override},
            },
        },
    };

    const ID: TransactionId = TransactionId(1);

    fn part(key: &str) -> Parts {
        Parts::of_key(Some(Key::new(key)))
    }

    /// Returns a table with one branch, which has locked `key`.
    pub(crate) fn table_with_lock(key: &str) -> TransactionTable {
        let position = Position {
            group: GroupId(1),
            index: Index::ZERO,
            now: WallTime(0),
            version: 1,
            counter: None,
        };
        let branch = Branch {
            home: GroupId(2),
            expires: WallTime(1),
            position,
            parts: part(key),
            calls: Vec::new(),
            replies: Vec::new(),
            is_restored: false,
            key: None,
        };
        let mut table = TransactionTable::default();
        table.locks.lock(ID, &branch.parts);
        table.branches.insert(ID, branch);
        table
    }

    // Goal: each rule of the table fails for a table that breaks it.
    #[test]
    fn broken_table_is_found() {
        const OVERRIDE: Override = Override {
            decision: Decision::Abort,
            home: GroupId(2),
            expires: WallTime(1),
            at: WallTime(0),
            actual: None,
        };
        let intact = || table_with_lock("a");
        assert_each_is_found::<TransactionTable>(
            intact,
            |table| table.check_invariants(Index(5)),
            &[
                ("holds the locks", |table| table.locks.lock(TransactionId(2), &part("a"))),
                ("overridden", |table| _ = table.overrides.insert(ID, OVERRIDE)),
                ("each lock belongs", |table| table.branches.clear()),
                ("each lock belongs", |table| table.locks.lock(ID, &Parts::All)),
                ("ahead of the log", |table| table.note_change(&Parts::All, Index(6))),
            ],
        );
    }

    // Goal: each rule of the queue fails for a queue that breaks it.
    #[test]
    fn broken_queue_is_found() {
        let with_two_waiters = || {
            let replica = Replica::<Keyed<Store>>::new(GroupId(1));
            let mut queue = LockQueue::default();
            queue.locks.lock(ID, &part("a"));
            queue.proposed.insert(Ticket(0), (ID, part("a")));
            for number in 1..=2 {
                let command = Envelope { at: WallTime(number), body: Body::Open }.encoded().into();
                let submission = Submission { ticket: Ticket(number), command };
                queue.admit_parts(&replica, Some(part("a")), submission, Time::ZERO);
            }
            queue
        };
        assert_each_is_found(
            with_two_waiters,
            LockQueue::check_invariants,
            &[
                ("belongs to a proposal", |queue| queue.proposed.clear()),
                ("order of their calls", |queue| queue.waiting.swap(0, 1)),
            ],
        );
    }

    // Goal: each rule of the coordinator fails for a coordinator that breaks it.
    #[test]
    fn broken_coordinator_is_found() {
        let checking_reads = || {
            let out = &mut Vec::new();
            let roles = vec![Role::Reader, Role::Group, Role::Home];
            let mut coordinator = Coordinator::start(roles, true, false, out);
            for participant in 0..3 {
                coordinator.on_event(Event::Voted(participant, Vote::Yes), out);
            }
            coordinator
        };
        assert_each_is_found(
            checking_reads,
            check_coordinator,
            &[
                ("announced first", |coordinator| coordinator.phase = Phase::Beginning),
                ("a reader may wait", |coordinator| coordinator.phase = Phase::Reading),
                ("all vote yes", |coordinator| coordinator.standings[2] = Standing::Asked),
                ("reads are checked", |coordinator| coordinator.phase = Phase::Deciding),
                ("told of a commit", |coordinator| coordinator.phase = Phase::Committed),
                ("no branch prepared", |coordinator| coordinator.phase = Phase::Aborted),
                ("no answer precedes", |coordinator| coordinator.is_answered = true),
                ("one at a time", |coordinator| {
                    coordinator.phase = Phase::Preparing;
                    coordinator.standings.fill(Standing::Asked);
                }),
                ("ends with an answer", |coordinator| {
                    coordinator.on_event(Event::Deadline, &mut Vec::new());
                    coordinator.is_answered = false;
                }),
            ],
        );
    }
}
