//! The model: the same operations, carried out one after the other. Every reply of a group must be
//! the model's.
//!
//! A transaction takes effect in the model when its home has committed it, a single operation when
//! its group carries it out.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;

use super::{
    accounts::Account,
    calls::{ACCOUNTS, Act, Part, Step, Transaction},
    groups::id_of,
    history::{History, Operation},
};
use crate::{
    base::{
        msgpack::read_value,
        sorted::{SortedMap, SortedSet},
        time::{Time, WallTime},
    },
    contract::log::Index,
    sim::common::failure::Flaw,
    state::{
        replica::Reply,
        reply::encode_reply,
        state_machine::{Cx, StateMachine},
        transaction::{Role, TransactionId},
    },
};

/// A position in the log of a group, which commands are told.
#[derive(Clone, Copy, Debug)]
pub(super) struct Site {
    pub(super) group: usize,
    pub(super) index: Index,
    pub(super) now: WallTime,
}

/// A result that contradicts the model, and the kind of the failure.
pub(super) type Contradiction = (Flaw, String);

/// What is known of an attempt at a transaction.
#[derive(Debug)]
struct Record {
    transaction: Arc<Transaction>,
    /// Where each group has prepared its part, and its replies.
    prepared: SortedMap<usize, (Site, Vec<Bytes>)>,
    /// The groups that have voted, and those at which the transaction waits for locks.
    voted: SortedSet<usize>,
    waits_at: SortedSet<usize>,
    /// What the transaction has read, if it was valid when everything else was locked.
    reads: Result<Vec<(usize, Account)>, String>,
    is_committed: bool,
    /// Whether the caller was told that the transaction is applied, or that it is not.
    told: Option<bool>,
}

/// What is known of the transactions with an idempotency key.
#[derive(Debug, Default)]
struct KeyRecord {
    latest: Option<TransactionId>,
    /// The replies of the home, and those of the others.
    committed: Option<(Vec<Bytes>, Bytes)>,
}

/// The model of all groups.
#[derive(Debug, Default)]
pub(super) struct Model {
    accounts: SortedMap<usize, Account>,
    transactions: BTreeMap<TransactionId, Record>,
    keys: BTreeMap<u64, KeyRecord>,
    /// The reply to each request that was applied, by group, session and number.
    pub(super) replies: BTreeMap<(usize, Bytes), Reply>,
    history: History,
    /// The money that single operations have brought and taken.
    total: u64,
}

/// Returns the place of an account among those of all groups.
fn place(group: usize, account: usize) -> usize {
    group * ACCOUNTS + account
}

fn encoded(reply: &impl serde::Serialize) -> Bytes {
    encode_reply(&mut Vec::new(), reply, true).unwrap_or_default()
}

impl Model {
    pub(super) fn account(&self, group: usize, account: usize) -> Account {
        self.accounts.get(&place(group, account)).cloned().unwrap_or_default()
    }

    pub(super) fn is_committed(&self, id: TransactionId) -> bool {
        self.transactions.get(&id).is_some_and(|record| record.is_committed)
    }

    // Transactions begin, and their callers are told how they ended.

    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn begin(&mut self, id: TransactionId, transaction: Arc<Transaction>, now: Time) {
        self.history.begin(Operation::Transaction(id), now);
        let has_readers = transaction.parts.iter().any(|part| part.role == Role::Reader);
        let reads = if has_readers {
            Err("its reads were never checked".to_owned())
        } else {
            Ok(Vec::new())
        };
        let record = Record {
            transaction,
            prepared: SortedMap::new(),
            voted: SortedSet::new(),
            waits_at: SortedSet::new(),
            reads,
            is_committed: false,
            told: None,
        };
        self.transactions.insert(id, record);
    }

    /// Notes what a caller is told about its transaction.
    ///
    /// # Errors
    /// The contradiction, if it is not true.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn tell(
        &mut self,
        id: TransactionId,
        is_applied: bool,
        now: Time,
    ) -> Result<(), Contradiction> {
        let Some(record) = self.transactions.get_mut(&id) else { return Ok(()) };
        record.told = Some(is_applied);
        record.waits_at.clear();
        if is_applied {
            self.history.end(Operation::Transaction(id), now);
        }
        let only_reads = record.transaction.changed().next().is_none();
        if is_applied && only_reads {
            let reads = record.reads.clone().map_err(|read| stale(id, &read))?;
            for (place, account) in reads {
                self.history.read(Operation::Transaction(id), place, account.version);
            }
        } else if record.is_committed != is_applied {
            let what = format!("the caller of {id:?} is told that applied is {is_applied}");
            return Err((Flaw::Outcome, what));
        }
        Ok(())
    }

    /// Compares what a transaction has read with the model. `replies` are those of its parts.
    ///
    /// If it only reads one group, its reads were compared when the group answered.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn note_reads(&mut self, id: TransactionId, replies: &[(Vec<Bytes>, Index)]) {
        let Some(record) = self.transactions.get(&id) else { return };
        let parts = &record.transaction.parts;
        let is_compared = matches!(parts.as_slice(), [Part { role: Role::Reader, .. }]);
        let reads = parts.iter().zip(replies).filter(|(part, _)| part.role == Role::Reader);
        let reads = reads.flat_map(|(Part { group, steps, .. }, (replies, _))| {
            steps.iter().zip(replies).map(|(step, reply)| (*group, step.account, reply))
        });
        let reads = reads.map(|(group, account, reply)| {
            let state = read_value::<Account>(reply).unwrap_or_default();
            if is_compared || state == self.account(group, account) {
                return Ok((place(group, account), state));
            }
            Err(format!("account {account} of group {group} was not as it has read"))
        });
        let reads = reads.collect();
        self.set_reads(id, reads);
    }

    fn set_reads(&mut self, id: TransactionId, reads: Result<Vec<(usize, Account)>, String>) {
        if let Some(record) = self.transactions.get_mut(&id) {
            record.reads = reads;
        }
    }

    // Operations take effect.

    /// Carries out steps, and returns their replies.
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn carry_out(&mut self, operation: Operation, site: Site, steps: &[Step]) -> Vec<Bytes> {
        let mut cx = Cx::new(id_of(site.group), site.index, site.now);
        let mut reply = |step: &Step| {
            let place = place(site.group, step.account);
            let account = self.accounts.entry(place).or_default();
            match step.act {
                Act::Read => {
                    self.history.read(operation, place, account.version);
                    encoded(&*account)
                }
                Act::Change(command) => {
                    let mut changed = account.clone();
                    let reply = changed.apply(&mut cx, command);
                    if Account::refuses(&reply) {
                        self.history.read(operation, place, account.version);
                    } else {
                        *account = changed;
                        self.history.write(operation, place, account.version);
                    }
                    encoded(&reply)
                }
            }
        };
        steps.iter().map(&mut reply).collect()
    }

    /// Carries out an operation without a transaction, and returns its reply.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn carry_out_alone(&mut self, site: Site, step: Step, now: Time) -> Bytes {
        let before = self.account(site.group, step.account).balance;
        let operation = self.history.add(now);
        let mut replies = self.carry_out(operation, site, &[step]);
        let after = self.account(site.group, step.account).balance;
        self.total = (self.total + after).saturating_sub(before);
        replies.pop().unwrap_or_default()
    }

    // Locks.

    /// Notes that a transaction waits for a lock of a group, unless the request is a late copy.
    pub(super) fn wait(&mut self, id: TransactionId, group: usize) {
        let record = self.transactions.get_mut(&id);
        if let Some(record) =
            record.filter(|record| record.told.is_none() && !record.voted.contains(&group))
        {
            record.waits_at.insert(group);
        }
    }

    /// Notes that a group has voted.
    pub(super) fn vote(&mut self, id: TransactionId, group: usize) {
        if let Some(record) = self.transactions.get_mut(&id) {
            record.voted.insert(group);
            record.waits_at.remove(&group);
        }
    }

    /// Returns the groups and accounts whose locks a transaction waits for.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn waits_for(&self, id: TransactionId) -> Vec<(usize, usize)> {
        let Some(record) = self.transactions.get(&id) else { return Vec::new() };
        let parts = record.transaction.parts.iter();
        let waiting = parts.filter(|part| record.waits_at.contains(&part.group));
        let accounts =
            |part: &Part| part.steps.iter().map(|step| step.account).collect::<BTreeSet<_>>();
        let all = waiting
            .flat_map(|part| accounts(part).into_iter().map(|account| (part.group, account)));
        all.collect()
    }

    /// Notes that a group has voted yes.
    pub(super) fn prepare(&mut self, id: TransactionId, site: Site, replies: Vec<Bytes>) {
        if let Some(record) = self.transactions.get_mut(&id) {
            record.prepared.entry(site.group).or_insert((site, replies));
        }
    }

    /// Carries out a transaction that its home has committed.
    ///
    /// # Errors
    /// The rule that this breaks.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn commit(
        &mut self,
        id: TransactionId,
        site: Site,
        replies: &[Bytes],
        others: &Bytes,
    ) -> Result<(), Contradiction> {
        let Some(record) = self.transactions.get_mut(&id) else { return Ok(()) };
        if std::mem::replace(&mut record.is_committed, true) {
            return Err((Flaw::ExactlyOnce, format!("{id:?} is committed twice")));
        }
        if record.told == Some(false) {
            let what = format!("{id:?} is committed after its caller was told that it is not");
            return Err((Flaw::Outcome, what));
        }
        let reads = record.reads.clone().map_err(|read| stale(id, &read))?;
        let mut prepared = std::mem::take(&mut record.prepared);
        prepared.entry(site.group).or_insert_with(|| (site, replies.to_vec()));
        let transaction = Arc::clone(&record.transaction);
        for (place, account) in reads {
            self.history.read(Operation::Transaction(id), place, account.version);
        }
        for Part { group, steps, .. } in transaction.changed() {
            let Some((site, replies)) = prepared.remove(group) else {
                let what = format!("{id:?} is committed, but group {group} has not voted yes");
                return Err((Flaw::Invariant, what));
            };
            let expected = self.carry_out(Operation::Transaction(id), site, steps);
            if expected != replies {
                let what = format!("{id:?} has replies of group {group} that the model lacks");
                return Err((Flaw::Linearizability, what));
            }
        }
        let total: u64 = self.accounts.values().map(|account| account.balance).sum();
        if total != self.total {
            let what = format!("{id:?} changes the total from {} to {total}", self.total);
            return Err((Flaw::Durability, what));
        }
        self.commit_key(id, &transaction, (replies.to_vec(), others.clone()))
    }

    // Idempotency keys.

    /// Notes that the home has accepted an attempt as the latest one with its key.
    pub(super) fn begin_key(&mut self, id: TransactionId) {
        let key = self.transactions.get(&id).and_then(|record| record.transaction.key);
        if let Some(key) = key {
            self.keys.entry(key).or_default().latest = Some(id);
        }
    }

    fn commit_key(
        &mut self,
        id: TransactionId,
        transaction: &Transaction,
        replies: (Vec<Bytes>, Bytes),
    ) -> Result<(), Contradiction> {
        let Some(key) = transaction.key else { return Ok(()) };
        let record = self.keys.entry(key).or_default();
        if record.committed.replace(replies).is_some() {
            let what = format!("{id:?} is the second transaction that is committed for key {key}");
            return Err((Flaw::ExactlyOnce, what));
        }
        let needs_claim = record.latest.is_some() || transaction.scope().is_none();
        if needs_claim && record.latest != Some(id) {
            let what = format!("{id:?} is committed, although a later attempt has begun");
            return Err((Flaw::Outcome, what));
        }
        Ok(())
    }

    /// Tells whether these are the replies of the committed attempt with the key of a transaction.
    pub(super) fn is_repeated(&self, id: TransactionId, replies: &[Bytes], others: &Bytes) -> bool {
        let key = self.transactions.get(&id).and_then(|record| record.transaction.key);
        let record = key.and_then(|key| self.keys.get(&key));
        let committed = record.and_then(|record| record.committed.as_ref());
        committed.is_some_and(|known| known.0 == replies && known.1 == others)
    }

    /// Checks that one order of all operations gives their results.
    ///
    /// # Errors
    /// Operations of which each must come before another.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(super) fn check_order(&self) -> Result<(), Vec<String>> {
        self.history.check()
    }
}

fn stale(id: TransactionId, read: &str) -> Contradiction {
    (Flaw::Linearizability, format!("{id:?} takes effect, but {read}"))
}
