//! Shares a workflow between tenants, so that a busy one cannot starve the others.
//!
//! The tenant of a run is its key up to the first `/`. Keys without one share a tenant. Only the
//! leader keeps these numbers, and a new one counts afresh.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map::Entry},
    time::Duration,
};

use twox_hash::XxHash3_64;

use super::Limits;
use crate::base::time::Time;

/// For so long a start counts towards a rate. An attempt first reads its run, which may take longer in
/// one second than in the next. Without the margin, two bursts could then fall into the same second.
const RATE_WINDOW: Duration = Duration::from_millis(1_100);

/// A tenant may run so many tickets for each place that it leaves free. Without free places, its
/// hanging steps would block all other tenants.
const RUNNING_PER_FREE_PLACE: usize = 7;

/// The hash of a tenant's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tenant(u64);

impl Tenant {
    pub(super) fn of_key(key: &[u8]) -> Self {
        let length = key.iter().position(|byte| *byte == b'/').unwrap_or(0);
        Self(XxHash3_64::oneshot(key.split_at(length).0))
    }
}

/// How many tickets of the outbox each tenant has.
#[derive(Default)]
pub(super) struct Shares {
    tickets: BTreeMap<Tenant, usize>,
    total: usize,
}

impl Shares {
    pub(super) fn add(&mut self, tenant: Tenant) {
        *self.tickets.entry(tenant).or_default() += 1;
        self.total += 1;
    }

    pub(super) fn remove(&mut self, tenant: Tenant) {
        let Entry::Occupied(mut tickets) = self.tickets.entry(tenant) else { return };
        *tickets.get_mut() -= 1;
        self.total -= 1;
        if *tickets.get() == 0 {
            tickets.remove();
        }
    }

    /// Returns whether a tenant has its even share of `limit`. Of the `waiting` tickets, those that
    /// are not counted yet may be its own.
    pub(super) fn is_used_up(&self, tenant: Tenant, waiting: usize, limit: usize) -> bool {
        let counted = self.tickets.get(&tenant).copied().unwrap_or(0);
        let tenants = self.tickets.len() + usize::from(counted == 0);
        let own = counted + waiting.saturating_sub(self.total);
        own >= limit.div_ceil(tenants)
    }
}

/// The tickets of one sink that are due. The tenant with the fewest running ones goes next, so a
/// tenant whose steps are slow does not take over all places.
pub(super) struct Turns<T> {
    lines: BTreeMap<Tenant, Line<T>>,
    /// The rank of each line whose next ticket is within the limits of a tenant.
    ranks: BTreeSet<(usize, u64, Tenant)>,
    last_turn: u64,
    pub(super) limits: Limits,
    /// If a rate is limited: the starts that still count, each with the time at which that ends.
    recent: VecDeque<(Time, Tenant)>,
}

struct Line<T> {
    waiting: VecDeque<T>,
    running: usize,
    /// How many of the recent starts are the tenant's.
    recent: usize,
    /// Among lines with equally many running tickets, the lowest number goes first.
    turn: u64,
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Self {
            lines: BTreeMap::new(),
            ranks: BTreeSet::new(),
            last_turn: 0,
            limits: Limits::at_once(1),
            recent: VecDeque::new(),
        }
    }
}

impl<T> Turns<T> {
    pub(super) fn push(&mut self, tenant: Tenant, ticket: T) {
        self.change(tenant, |line| line.waiting.push_back(ticket));
    }

    /// Returns the ticket for one of the free places. It counts as running until [`Self::finish`].
    pub(super) fn start(&mut self, now: Time, free_places: usize) -> Option<T> {
        while let Some((_, tenant)) = self.recent.pop_front_if(|(until, _)| *until <= now) {
            self.change(tenant, |line| line.recent -= 1);
        }
        if self.limits.per_second.is_some_and(|max| self.recent.len() >= max) {
            return None;
        }
        let &(running, _, tenant) = self.ranks.first()?;
        // A program without tenants may use all places.
        let has_name = tenant != Tenant::of_key(b"");
        if has_name && running >= free_places.saturating_mul(RUNNING_PER_FREE_PLACE) {
            return None;
        }
        self.last_turn += 1;
        let turn = self.last_turn;
        let has_rate = self.limits.has_rate();
        self.recent.extend(has_rate.then_some((now + RATE_WINDOW, tenant)));
        self.change(tenant, |line| {
            line.running += 1;
            line.recent += usize::from(has_rate);
            line.turn = turn;
            line.waiting.pop_front()
        })
    }

    /// Returns when a rate may admit a further ticket.
    pub(super) fn next_room_at(&self) -> Option<Time> {
        self.recent.front().map(|(until, _)| *until)
    }

    pub(super) fn finish(&mut self, tenant: Tenant) {
        self.change(tenant, |line| line.running -= 1);
    }

    /// Changes the line of a tenant, and keeps its rank up to date.
    fn change<R>(&mut self, tenant: Tenant, change: impl FnOnce(&mut Line<T>) -> R) -> R {
        let line = self.lines.entry(tenant).or_insert_with(|| {
            self.last_turn += 1;
            Line { waiting: VecDeque::new(), running: 0, recent: 0, turn: self.last_turn }
        });
        self.ranks.remove(&(line.running, line.turn, tenant));
        let result = change(line);
        let has_room = self.limits.tenant_at_once.is_none_or(|max| line.running < max)
            && self.limits.tenant_per_second.is_none_or(|max| line.recent < max);
        if !line.waiting.is_empty() && has_room {
            self.ranks.insert((line.running, line.turn, tenant));
        } else if line.waiting.is_empty() && line.running == 0 && line.recent == 0 {
            self.lines.remove(&tenant);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a tenant with quick steps gets each place that it frees, however long another one waits.
    #[test]
    fn slow_tenant_does_not_take_over() {
        let tenant = |key: &str| Tenant::of_key(key.as_bytes());
        let mut turns = Turns::default();
        for key in ["slow/1", "slow/2", "slow/3", "quick/1", "quick/2", "plain", "other"] {
            turns.push(tenant(key), key);
        }
        assert_eq!(
            [(); 3].map(|()| turns.start(Time::ZERO, 3).unwrap()),
            ["slow/1", "quick/1", "plain"]
        );
        turns.finish(tenant("quick/1"));
        assert_eq!(turns.start(Time::ZERO, 3), Some("quick/2"));
        turns.finish(tenant("other"));
        assert_eq!(
            [(); 3].map(|()| turns.start(Time::ZERO, 3).unwrap()),
            ["other", "slow/2", "slow/3"]
        );
        assert_eq!(turns.start(Time::ZERO, 3), None);
    }

    // Goal: tenants whose steps hang leave places for the next one.
    #[test]
    fn hanging_tenants_leave_places() {
        let mut turns = Turns::default();
        let mut free_places = 64;
        let mut fill = |key: &str| {
            (0..100).for_each(|_| turns.push(Tenant::of_key(key.as_bytes()), ()));
            while free_places > 0 && turns.start(Time::ZERO, free_places).is_some() {
                free_places -= 1;
            }
            free_places
        };
        assert_eq!([fill("a/1"), fill("b/1"), fill("c/1")], [8, 1, 0]);
    }

    // Goal: a tenant at its limits holds up no other one, and each start counts for its window.
    #[test]
    fn limits_hold_for_all_and_for_each_tenant() {
        let tenant = |key: &str| Tenant::of_key(key.as_bytes());
        let limits = Limits::default().per_second(4).each_tenant(2).each_tenant_per_second(3);
        let mut turns = Turns { limits, ..Turns::default() };
        let start_all = |turns: &mut Turns<&str>, millis| {
            let now = Time::ZERO + Duration::from_millis(millis);
            String::from_iter(std::iter::from_fn(|| turns.start(now, 64)))
        };
        (0..9).for_each(|_| turns.push(tenant("a/"), "a"));
        assert_eq!(start_all(&mut turns, 0), "aa");
        (0..2).for_each(|_| turns.finish(tenant("a/")));
        assert_eq!(start_all(&mut turns, 500), "a");
        (0..2).for_each(|_| turns.push(tenant("b/"), "b"));
        assert_eq!(start_all(&mut turns, 1_099), "b");
        assert_eq!(turns.next_room_at(), Some(Time::ZERO + RATE_WINDOW));
        assert_eq!(start_all(&mut turns, 1_100), "ab");
    }
}
