//! What the callers have asked for and seen, and the checks of safety that follow from it.
//!
//! Each operation appends its id to the list of an account, and its reply has the position. So the
//! history of a key is linearizable if each position has one id, and if no call gets a position
//! below one that was known when the call began. `serial_order.rs` checks the order across keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use consensus_core::{CommitToken, Outcome, eventual::SessionToken};
use tokio::time::Instant;

use super::{
    desks::Desks,
    erasure::Register,
    program::{ARRIVED, FAMILIES, FIRED, NAMES, Outside, Receipt},
    serial_order::{Lists, SerialOrder},
    tours::TourOrders,
    trip_orders::Order,
    workflows::RunOrders,
};
use crate::testing::virtual_time::name_list::digest;

/// An account, the list of names, or a till of the keyspace.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) family: usize,
    pub(super) number: usize,
}

impl Key {
    pub(super) const NAMES: Self = Self { family: FAMILIES.len(), number: 0 };

    /// Returns whether transactions use the key. Only such a key can be locked.
    pub(super) fn is_transactional(self) -> bool {
        self.number % 2 == 1
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::NAMES {
            return f.write_str(NAMES);
        }
        match FAMILIES.get(self.family) {
            Some(family) => write!(f, "{family}/k{:02}", self.number),
            None => write!(f, "tills/{}/{}", self.family, self.number),
        }
    }
}

/// What an operation does besides noting its id at its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    None,
    Message(Key),
    Mail,
    /// A sink replies to its message.
    Reply,
    /// A sink gets its message, and calls the key with its number in both families.
    Callback,
    Timer,
    /// It is a transaction that moves money to this key.
    Transfer(Key),
}

struct Operation {
    key: Key,
    effect: Effect,
    /// Whether the caller was told that it has not taken effect.
    is_refused: bool,
    /// Whether `recover` may have lost a part of it. Its effects may then be missing or repeated.
    is_doubtful: bool,
}

#[derive(Default)]
struct History {
    /// The id at each position that a caller has seen.
    ids: BTreeMap<u64, u64>,
    /// When a caller has first seen each position.
    seen_at: BTreeMap<u64, Instant>,
    /// The commit token that has come with the longest list, and that list's length.
    token: Option<(CommitToken, u64)>,
    /// The result of `cx.number()` at each position.
    numbers: BTreeMap<u64, u64>,
    /// The highest such result in an earlier cluster.
    earlier_number: u64,
    /// How many idempotency keys callers have used for this key.
    idempotency_keys: u64,
}

/// The length that each list is known to have at least.
pub(super) type Lengths = BTreeMap<Key, u64>;

/// The list and the money of each account.
pub(super) type Statements = BTreeMap<Key, (Vec<u64>, i64)>;

#[derive(Default)]
pub(super) struct Model {
    operations: BTreeMap<u64, Operation>,
    histories: BTreeMap<Key, History>,
    serial_order: SerialOrder,
    last_id: u64,
    /// The digest of the list of names at each length that a caller has seen.
    digests: BTreeMap<u64, u64>,
    /// The trips and the tours of the present cluster.
    pub(super) orders: Vec<Order>,
    pub(super) tours: TourOrders,
    /// The runs of the workflow whose end has not been checked yet, also from an earlier cluster.
    pub(super) runs: RunOrders,
    pub(super) people: Register,
    decisions: BTreeMap<String, u64>,
    /// The sagas of the present cluster whose start was acknowledged.
    pub(super) errands: BTreeSet<u64>,
    /// The past of all authors of pages together, also from earlier clusters.
    pub(super) authors_token: SessionToken,
    /// The transactions with the present cluster's desks, and what their callers were told.
    pub(super) bookings: BTreeMap<u64, Outcome>,
    /// The visits to the present cluster's page that were acknowledged, and that were attempted.
    pub(super) visits_acknowledged: i64,
    pub(super) visits_attempted: i64,
    /// Whether a node was once started with a short lifetime of idempotency keys.
    pub(super) had_short_key_lifetime: bool,
}

impl Model {
    pub(super) fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Returns the id of a new operation.
    pub(super) fn begin(&mut self, key: Key, effect: Effect) -> u64 {
        let id = self.new_id();
        self.operations
            .insert(id, Operation { key, effect, is_refused: false, is_doubtful: false });
        self.serial_order.begin(id);
        id
    }

    /// Returns the id of a new linearizable query, or of a transaction that only reads.
    pub(super) fn begin_read(&mut self) -> u64 {
        let id = self.new_id();
        self.serial_order.begin(id);
        id
    }

    /// Records the lengths that such a read has seen.
    pub(super) fn end_read(&mut self, id: u64, lengths: impl IntoIterator<Item = (Key, u64)>) {
        for (key, length) in lengths {
            self.serial_order.read(id, key, length);
        }
        self.serial_order.end(id, self.last_id);
    }

    /// Records that an operation has the outcome `not_applied`.
    pub(super) fn refuse(&mut self, id: u64) {
        self.operations.get_mut(&id).expect("it has begun").is_refused = true;
    }

    /// Returns whether a key has used fewer than `limit` idempotency keys, and counts one more if so.
    pub(super) fn take_idempotency_key(&mut self, key: Key, limit: u64) -> bool {
        let used = &mut self.histories.entry(key).or_default().idempotency_keys;
        let is_left = *used < limit;
        *used += u64::from(is_left);
        is_left
    }

    pub(super) fn length(&self, key: Key) -> u64 {
        let last = self.histories.get(&key).and_then(|history| history.ids.last_key_value());
        last.map_or(0, |(position, _)| *position)
    }

    /// Returns the length that was known more than `age` ago.
    pub(super) fn length_older_than(&self, key: Key, age: Duration) -> u64 {
        let Some(history) = self.histories.get(&key) else { return 0 };
        let last = history.seen_at.iter().rfind(|(_, seen_at)| seen_at.elapsed() > age);
        last.map_or(0, |(position, _)| *position)
    }

    pub(super) fn token(&self, key: Key) -> Option<(CommitToken, u64)> {
        self.histories.get(&key)?.token
    }

    pub(super) fn on_token(&mut self, key: Key, token: CommitToken, length: u64) {
        if self.token(key).is_none_or(|(_, known_length)| known_length <= length) {
            self.histories.entry(key).or_default().token = Some((token, length));
        }
    }

    pub(super) fn lengths(&self) -> Lengths {
        self.histories.keys().map(|key| (*key, self.length(*key))).collect()
    }

    /// Checks the reply to a command. `length_before` was known when the call began.
    pub(super) fn on_receipt(&mut self, key: Key, id: u64, length_before: u64, receipt: Receipt) {
        let Receipt { position, number, .. } = receipt;
        assert!(
            position > length_before,
            "operation {id} gets position {position} in {key:?}, which had {length_before} before"
        );
        self.on_entry(key, position, id);
        self.serial_order.end(id, self.last_id);
        if number == 0 {
            return;
        }
        let history = self.histories.entry(key).or_default();
        let below = history.numbers.range(..position).next_back().map(|(_, number)| *number);
        let below = below.unwrap_or(history.earlier_number);
        let above = history.numbers.range(position + 1..).next().map(|(_, number)| *number);
        assert!(
            below < number && above.is_none_or(|above| number < above),
            "`cx.number()` of {key:?} does not rise: {number} is not between {below} and {above:?}"
        );
        history.numbers.insert(position, number);
    }

    /// Checks the answer to a linearizable query: the length of a list, and its last id.
    pub(super) fn on_read(&mut self, key: Key, length_before: u64, (length, last): (u64, u64)) {
        assert!(length >= length_before, "{key:?} has {length} notes, and had {length_before}");
        if length > 0 {
            self.on_entry(key, length, last);
        }
    }

    /// Checks that a list has this id at this position, as far as it is known.
    pub(super) fn on_entry(&mut self, key: Key, position: u64, id: u64) {
        let history = self.histories.entry(key).or_default();
        history.seen_at.entry(position).or_insert_with(Instant::now);
        let known = *history.ids.entry(position).or_insert(id);
        assert_eq!(known, id, "two operations have position {position} in {key:?}");
    }

    pub(super) fn on_digest(&mut self, length: u64, digest: u64) {
        let known = *self.digests.entry(length).or_insert(digest);
        assert_eq!(known, digest, "callers see two different lists of {length} names");
    }

    pub(super) fn on_decision(&mut self, name: String, value: u64) {
        let known = *self.decisions.entry(name.clone()).or_insert(value);
        assert_eq!(known, value, "the decision {name} has two values");
    }

    pub(super) fn decisions(&self) -> BTreeMap<String, u64> {
        self.decisions.clone()
    }

    /// Forgets what a new cluster may lack: all notes beyond the lengths in `kept`, and all other
    /// decisions. Unless the groups are `is_consistent` with each other, the operations so far may
    /// have taken effect in part.
    pub(super) fn begin_new_cluster(
        &mut self,
        kept: &Lengths,
        decisions: BTreeMap<String, u64>,
        is_consistent: bool,
    ) {
        std::mem::take(&mut self.serial_order).check(&self.known_lists());
        for (key, history) in &mut self.histories {
            let length = kept.get(key).copied().unwrap_or_default();
            history.ids.retain(|position, _| *position <= length);
            history.seen_at.retain(|position, _| *position <= length);
            history.token = None;
            let numbers = std::mem::take(&mut history.numbers).into_values();
            history.earlier_number = numbers.fold(history.earlier_number, u64::max);
        }
        for operation in self.operations.values_mut() {
            operation.is_doubtful |= !is_consistent;
        }
        self.decisions = decisions;
        let name_count = self.length(Key::NAMES);
        self.digests.retain(|length, _| *length <= name_count);
        self.orders.clear();
        self.tours.clear();
        self.people.begin_new_cluster();
        self.errands.clear();
        self.bookings.clear();
        self.visits_acknowledged = 0;
        self.visits_attempted = 0;
    }

    /// Checks the whole lists. Panics if they are wrong for good. Returns an error if they lack
    /// something that may still come, or that has come while they were read.
    pub(super) fn check(&self, statements: &Statements, outside: &Outside) -> Result<(), String> {
        for (key, (notes, _)) in statements {
            self.check_list(*key, notes);
        }
        self.check_serial_order(statements);
        let has = |key: Key, note: u64| statements[&key].0.contains(&note);
        for (id, operation) in &self.operations {
            if operation.is_doubtful || operation.key == Key::NAMES {
                continue;
            }
            let Operation { key, effect, is_refused, .. } = operation;
            let is_applied = has(*key, *id);
            assert!(
                !(is_applied && *is_refused),
                "operation {id} was `not_applied`, and is applied"
            );
            let has_effect = match *effect {
                Effect::None => is_applied,
                Effect::Message(to) => has(to, id | ARRIVED),
                Effect::Reply => has(*key, id | ARRIVED),
                Effect::Callback => {
                    (0..FAMILIES.len()).all(|family| has(Key { family, ..*key }, id | ARRIVED))
                }
                Effect::Timer => has(*key, id | FIRED),
                Effect::Transfer(to) => has(to, *id),
                // A mail may have left a cluster that was later restored to an earlier moment.
                Effect::Mail => is_applied && outside.mails.contains(id),
            };
            if has_effect != is_applied {
                return Err(format!(
                    "operation {id} on {key:?} is applied: {is_applied}; its {effect:?} is: {has_effect}"
                ));
            }
        }
        if let Some(errand) = self.errands.difference(&outside.errands).next() {
            return Err(format!("the saga {errand} has not run"));
        }
        let cents: i64 = statements.values().map(|(_, cents)| cents).sum();
        if cents != 0 && self.is_money_constant() {
            return Err(format!("the accounts have {cents} cents together"));
        }
        self.check_order_of_messages(statements);
        self.check_order_of_replies(statements);
        self.check_bookings(statements, &outside.desks)
    }

    fn known_lists(&self) -> Lists {
        self.histories.iter().map(|(key, history)| (*key, history.ids.clone())).collect()
    }

    fn check_serial_order(&self, statements: &Statements) {
        let mut lists = self.known_lists();
        for (key, (notes, _)) in statements {
            lists.entry(*key).or_default().extend((1..).zip(notes.iter().copied()));
        }
        self.serial_order.check(&lists);
    }

    /// Checks the whole list of names. Each state that a caller has seen must be a prefix of it.
    pub(super) fn check_names(&self, names: &[u64]) {
        self.check_list(Key::NAMES, names);
        let mut digests = vec![0];
        for name in names {
            let Operation { is_refused, is_doubtful, .. } = self.operations[name];
            assert!(
                !is_refused || is_doubtful,
                "operation {name} was `not_applied`, and is applied"
            );
            digests.push(digest(digests[digests.len() - 1], *name));
        }
        for (length, seen) in &self.digests {
            let found = digests.get(*length as usize);
            assert_eq!(found, Some(seen), "the list of {length} names that a caller saw is lost");
        }
    }

    /// Returns whether no `recover` has lost a part of a transaction.
    pub(super) fn is_money_constant(&self) -> bool {
        !self.operations.values().any(|operation| operation.is_doubtful)
    }

    /// Checks that both desks, the account and the caller agree on each booking that has ended.
    fn check_bookings(&self, statements: &Statements, desks: &Desks) -> Result<(), String> {
        let open = BTreeSet::from_iter(desks.prepared().into_iter().map(|(_, id)| id));
        for (id, outcome) in self.bookings.iter().filter(|(id, _)| !open.contains(id)) {
            let mut views = Vec::from_iter(desks.0.iter().map(|desk| desk.has_booked(*id)));
            if let Some(operation) = self.operations.get(id) {
                views.push(statements[&operation.key].0.contains(id));
            }
            if *outcome != Outcome::Unknown {
                views.push(*outcome == Outcome::Applied);
            }
            if views.contains(&true) && views.contains(&false) {
                return Err(format!(
                    "booking {id} is {outcome:?}, and has taken effect in part: {views:?}"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn check_list(&self, key: Key, notes: &[u64]) {
        // A subscriber may have seen later positions since the list was read.
        let known = self.histories.get(&key).into_iter().flat_map(|history| &history.ids);
        for (position, id) in known.take_while(|(position, _)| **position <= notes.len() as u64) {
            let found = notes.get(*position as usize - 1);
            assert_eq!(found, Some(id), "{key:?} has lost the note at position {position}");
        }
        let mut seen = BTreeSet::new();
        for note in notes {
            let id = note & !(ARRIVED | FIRED);
            let operation = &self.operations[&id];
            let is_its_key = match operation.effect {
                Effect::Message(to) if note & ARRIVED != 0 => key == to,
                Effect::Callback if note & ARRIVED != 0 => key.number == operation.key.number,
                Effect::Transfer(to) => key == to || key == operation.key,
                _ => key == operation.key,
            };
            assert!(is_its_key, "operation {id} has changed {key:?}, which is not its key");
            let is_first = seen.insert(note);
            assert!(
                is_first || operation.is_doubtful,
                "operation {id} with {:?} has taken effect twice in {key:?}",
                operation.effect
            );
        }
    }

    /// Checks that an account gets the replies of a sink in the order of its messages.
    fn check_order_of_replies(&self, statements: &Statements) {
        let has_reply = |note: &u64| {
            let operation = self.operations.get(&(note & !ARRIVED));
            matches!(operation, Some(Operation { effect: Effect::Reply, is_doubtful: false, .. }))
        };
        for (key, (notes, _)) in statements {
            let (sent, replied): (Vec<u64>, Vec<u64>) =
                notes.iter().copied().filter(has_reply).partition(|note| note & ARRIVED == 0);
            let expected = Vec::from_iter(sent.iter().map(|id| id | ARRIVED));
            assert_eq!(replied, expected, "{key:?} gets replies out of order");
        }
    }

    /// Checks that the messages between two accounts arrive in the order in which they were sent.
    fn check_order_of_messages(&self, statements: &Statements) {
        for (from, (notes, _)) in statements {
            let mut last_arrivals = BTreeMap::new();
            for id in notes {
                let Some(Operation { effect: Effect::Message(to), is_doubtful: false, .. }) =
                    self.operations.get(id)
                else {
                    continue;
                };
                let arrival = statements[to].0.iter().position(|note| *note == id | ARRIVED);
                let previous = last_arrivals.insert(*to, arrival).flatten();
                assert!(
                    previous < arrival,
                    "message {id} from {from:?} to {to:?} has overtaken one"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::testing::virtual_time::platform::paused;

    // Goal: a stale read must see what was first seen before its lag began, and nothing later.
    #[test]
    fn length_counts_from_when_it_was_first_seen() {
        paused(async {
            let mut model = Model::default();
            for position in [1, 2, 1] {
                model.on_entry(Key::NAMES, position, position);
                sleep(Duration::from_millis(100)).await;
            }
            let length =
                |lag_ms| model.length_older_than(Key::NAMES, Duration::from_millis(lag_ms));
            assert_eq!([199, 200, 299, 300].map(length), [2, 1, 1, 0]);
        });
    }
}
