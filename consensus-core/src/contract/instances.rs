//! Any number of instances of a protocol on a node, which share one stream of records.
//!
//! Each instance has its own roles, in a [`ColocatedRoles`]. The roles number their records. In the
//! journal, the records of all instances have one common order, and each names its instance.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt::Debug,
};

use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        colocated_roles::{ColocatedRoles, Entry, Roles},
        error::RecoverError,
        process::{Effect, Effects, Input, Process, RoleId, Token},
    },
};

/// The effects of an instance. Their tokens are those of the common order.
type InstanceEffect<R> = Effect<ColocatedRoles<R>>;

/// The instances of a node, by their keys.
#[derive(Clone, Debug)]
pub(crate) struct Instances<K, R: Roles> {
    common: R::Common,
    instances: BTreeMap<K, Instance<R>>,
    /// The latest record of all instances, and the latest durable one.
    last: Token,
    durable: Token,
    /// Records that are not durable yet: the number in the common order, the instance, and the
    /// number within it.
    pending: VecDeque<(Token, K, Token)>,
    /// The oldest record that each instance needs.
    needed: BTreeSet<(Token, K)>,
    /// The oldest needed record of all instances that was last reported to the host.
    compacted_before: Token,
    /// The last of the records that were written again, until it is durable. Before that no old
    /// record is released.
    rewritten: Option<Token>,
}

#[derive(Clone, Debug)]
struct Instance<R: Roles> {
    roles: ColocatedRoles<R>,
    /// The records that the instance needs, with their numbers in the common order. The first has
    /// the number `first` within the instance.
    records: VecDeque<(Token, Entry<R::Record>)>,
    first: Token,
}

impl<R: Roles> Instance<R> {
    fn new(roles: ColocatedRoles<R>) -> Self {
        Self { roles, records: VecDeque::new(), first: Token::default().next() }
    }

    /// Drops the records before one, and returns the oldest of the others.
    fn release(&mut self, before: Token) -> Option<Token> {
        while self.first < before && self.records.pop_front().is_some() {
            self.first = self.first.next();
        }
        self.oldest()
    }

    /// Returns the number, in the common order, of the oldest needed record.
    fn oldest(&self) -> Option<Token> {
        self.records.iter().map(|(number, _)| *number).min()
    }

    fn number(&self, token: Token) -> Option<Token> {
        let at = usize::try_from(token.0.checked_sub(self.first.0)?).ok()?;
        self.records.get(at).map(|(number, _)| *number)
    }
}

/// Returns the records of each role from the last one back to the first gap. Records before a gap
/// were released, or are left from an incomplete attempt to write them again.
fn without_gaps<R>(
    entries: SortedMap<(RoleId, Token), (Token, Entry<R>)>,
) -> VecDeque<(Token, Entry<R>)> {
    let mut kept: VecDeque<(Token, Entry<R>)> = VecDeque::new();
    for ((seat, token), entry) in entries.into_iter().rev() {
        let next = kept.front().filter(|(_, next)| next.seat == seat);
        if next.is_none_or(|(_, next)| next.token == token.next()) {
            kept.push_front(entry);
        }
    }
    kept
}

/// The records of an instance by role and number, each with its number in the common order.
type Found<R> = SortedMap<(RoleId, Token), (Token, Entry<R>)>;

impl<K: Ord + Clone + Debug, R: Roles> Instances<K, R> {
    /// Rebuilds the instances from their durable records. A record without an entry says that the
    /// instance was removed.
    ///
    /// # Errors
    /// As [`Process::recover`].
    pub(crate) fn recover(
        common: R::Common,
        now: Time,
        records: impl IntoIterator<Item = (Token, K, Option<Entry<R::Record>>)>,
    ) -> Result<Self, RecoverError> {
        // Records that were written again exist twice if the journal has not released the old ones.
        let mut found: BTreeMap<K, Found<R::Record>> = BTreeMap::new();
        let mut oldest = None;
        let mut last = Token::default();
        for (number, key, entry) in records {
            match entry {
                Some(entry) => {
                    let found = found.entry(key).or_default();
                    found.insert((entry.seat, entry.token), (number, entry));
                }
                None => {
                    found.remove(&key);
                }
            }
            oldest = oldest.or(Some(number));
            last = number;
        }
        let mut instances = BTreeMap::new();
        let mut needed = BTreeSet::new();
        for (key, entries) in found {
            // The last attempt to write the records again may be incomplete.
            let records = without_gaps(entries);
            // The roles number their records from 1 after each start. `records` maps these numbers
            // to the common order.
            let first = Token::default().next();
            let counted =
                records.iter().zip(first.0..).map(|((_, entry), at)| (Token(at), entry.clone()));
            let roles = ColocatedRoles::recover(common.clone(), now, counted)?;
            let instance = Instance { records, ..Instance::new(roles) };
            needed.extend(instance.oldest().map(|oldest| (oldest, key.clone())));
            instances.insert(key, instance);
        }
        Ok(Self {
            common,
            instances,
            last,
            durable: last,
            pending: VecDeque::new(),
            needed,
            compacted_before: oldest.unwrap_or_default(),
            rewritten: None,
        })
    }

    /// Returns the keys, in ascending order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.instances.keys()
    }

    /// Returns the roles of an instance.
    pub(crate) fn roles(&self, key: &K) -> Option<&ColocatedRoles<R>> {
        self.instances.get(key).map(|instance| &instance.roles)
    }

    /// Returns the records that an instance needs, durable or not.
    pub(crate) fn records(&self, key: &K) -> impl Iterator<Item = &R::Record> {
        let records = self.instances.get(key).into_iter().flat_map(|instance| &instance.records);
        records.map(|(_, entry)| &entry.record)
    }

    /// Creates an instance, unless it exists. Returns false if there would be more than `limit`.
    pub(crate) fn create(&mut self, key: &K, now: Time, limit: usize) -> bool {
        if !self.instances.contains_key(key) {
            if self.instances.len() >= limit {
                return false;
            }
            let roles = ColocatedRoles::recover(self.common.clone(), now, []);
            let roles = roles.expect("recovery without records succeeds");
            self.instances.insert(key.clone(), Instance::new(roles));
        }
        true
    }

    /// Removes an instance. Returns the number of the record that says so. The host must write this
    /// record, so that the instance's old records are ignored after a restart.
    pub(crate) fn remove(&mut self, key: &K) -> Token {
        if let Some(oldest) = self.instances.remove(key).and_then(|instance| instance.oldest()) {
            self.needed.remove(&(oldest, key.clone()));
        }
        // Another instance may get this key, with records of its own.
        self.pending.retain(|(_, pending, _)| pending != key);
        self.last = self.last.next();
        self.last
    }

    /// Passes an input to the roles of an instance, and returns their effects.
    pub(crate) fn step(
        &mut self,
        key: &K,
        now: Time,
        input: Input<ColocatedRoles<R>>,
    ) -> Vec<InstanceEffect<R>> {
        let Some(instance) = self.instances.get_mut(key) else { return Vec::new() };
        let mut effects = Effects::default();
        instance.roles.step(now, input, &mut effects);
        effects.drain().filter_map(|effect| self.renumber(key, effect)).collect()
    }

    /// Gives the records of an effect their numbers in the common order.
    fn renumber(&mut self, key: &K, effect: InstanceEffect<R>) -> Option<InstanceEffect<R>> {
        let instance = self.instances.get_mut(key)?;
        Some(match effect {
            Effect::Persist { token, record } => {
                self.last = self.last.next();
                if instance.records.is_empty() {
                    self.needed.insert((self.last, key.clone()));
                }
                instance.records.push_back((self.last, record.clone()));
                self.pending.push_back((self.last, key.clone(), token));
                Effect::Persist { token: self.last, record }
            }
            Effect::Send { to, message, after } => {
                let after = after.and_then(|token| instance.number(token));
                Effect::Send { to, message, after: after.filter(|token| *token > self.durable) }
            }
            Effect::Compact { before } => {
                let oldest = instance.oldest();
                oldest.map(|oldest| self.needed.remove(&(oldest, key.clone())));
                let oldest = instance.release(before);
                self.needed.extend(oldest.map(|oldest| (oldest, key.clone())));
                Effect::Compact { before: self.compact()? }
            }
            other => other,
        })
    }

    /// Numbers all needed records again, and returns them. The host writes them. Otherwise old ones
    /// would stay forever, since an instance that has ended writes nothing.
    pub(crate) fn rewrite(&mut self) -> Vec<(Token, K, Entry<R::Record>)> {
        let mut records = Vec::new();
        if self.rewritten.is_some() {
            return records;
        }
        self.needed.clear();
        for (key, instance) in &mut self.instances {
            for (number, record) in &mut instance.records {
                self.last = self.last.next();
                *number = self.last;
                records.push((self.last, key.clone(), record.clone()));
            }
            self.needed.extend(instance.oldest().map(|oldest| (oldest, key.clone())));
        }
        self.rewritten = (!records.is_empty()).then_some(self.last);
        records
    }

    /// Returns the oldest record that is still needed, if that has changed.
    pub(crate) fn compact(&mut self) -> Option<Token> {
        if self.rewritten.is_some() {
            return None;
        }
        let before = self.needed.first().map_or_else(|| self.last.next(), |(oldest, _)| *oldest);
        if before <= self.compacted_before {
            return None;
        }
        self.compacted_before = before;
        Some(before)
    }

    /// Records that all records up to `upto` are durable. Returns the instances to notify, each
    /// with its own number of its last durable record.
    pub(crate) fn on_persisted(&mut self, upto: Token) -> BTreeMap<K, Token> {
        self.durable = self.durable.max(upto);
        let mut durable = BTreeMap::new();
        while let Some((_, key, token)) = self.pending.pop_front_if(|(at, ..)| *at <= upto) {
            durable.insert(key, token);
        }
        self.rewritten.take_if(|last| *last <= upto);
        durable
    }
}
