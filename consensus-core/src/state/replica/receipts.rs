//! Writes the leader's receipt, and compares another build's results with it.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
};

use super::{AnyState, Replica, export::LimitedBuffer};
use crate::{
    base::msgpack::Nils,
    state::{
        history::{Receipt, StateHashes, ValueHasher},
        keyspace::split_table,
        parts::Parts,
    },
};

/// A larger state is not hashed, since each round of commands would wait for that.
const STATE_BYTES_MAX: usize = 8 << 20;

/// This replica's hashes of the states that unconfirmed entries may have changed.
struct OwnStates {
    hashes: StateHashes,
    /// Whether a new field of a nested type has a value, which the earlier release lacks.
    has_early_write: bool,
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns the receipt for the unconfirmed entries, and whether a command among them has
    /// written to a new field too early. It leaves out the `large` states, and adds to them.
    pub(crate) fn write_receipt(&self, large: &mut BTreeSet<String>) -> (Receipt, bool) {
        let unconfirmed = &self.history.unconfirmed;
        let own = self.hash_states(large, STATE_BYTES_MAX);
        let has_early_write = own.as_ref().is_some_and(|own| own.has_early_write);
        let states = own.map(|own| own.hashes);
        large.extend(states.iter().flat_map(|states| states.skipped.iter().cloned()));
        let receipt = Receipt {
            round: unconfirmed.round,
            entries: unconfirmed.entries,
            replies: unconfirmed.replies,
            effects: unconfirmed.effects,
            states,
        };
        (receipt, has_early_write || unconfirmed.has_lost_write)
    }

    /// Compares this replica's results with the leader's. An error says what differs.
    pub(super) fn compare_with(&self, receipt: &Receipt) -> Result<(), String> {
        let unconfirmed = &self.history.unconfirmed;
        let theirs = receipt.states.as_ref().filter(|theirs| theirs.form == self.program.form());
        if let Some(theirs) = theirs
            && let Some(own) = self.hash_states(&theirs.skipped, usize::MAX)
            && own.hashes.skipped == theirs.skipped
        {
            match own.hashes.find_difference(theirs) {
                Some("") => return Err("a state differs".to_owned()),
                Some(field) => return Err(format!("the field `{field}` differs")),
                None if own.has_early_write => {
                    return Err("a new field of a nested type has a value".to_owned());
                }
                None => {}
            }
        }
        if unconfirmed.replies != receipt.replies {
            return Err("a reply differs".to_owned());
        }
        if unconfirmed.effects != receipt.effects {
            return Err("a timer, an event or a message differs".to_owned());
        }
        Ok(())
    }

    /// Returns `None` if the states of two releases cannot be compared.
    fn hash_states(&self, skipped: &BTreeSet<String>, bytes_max: usize) -> Option<OwnStates> {
        let trusted_in = |key: &str| (self.state_type.of_key(key).description?.trusted_fields)();
        // The trusted fields by table. An ordinary family has only the table without a name.
        let mut trusted = BTreeMap::from([("", Some(trusted_in("")?))]);
        if self.additions.may_have_more {
            return None;
        }
        let hashes = StateHashes { form: self.program.form(), ..StateHashes::default() };
        let mut own = OwnStates { hashes, has_early_write: false };
        for key in &self.history.unconfirmed.keys {
            let table = self.state_type.keyspace.map_or("", |_| split_table(key).0);
            let fields = trusted.entry(table).or_insert_with(|| trusted_in(key)).as_deref();
            // Copying and encoding run the user's code.
            let add = AssertUnwindSafe(|| self.add_state(&mut own, key, fields?, bytes_max));
            if skipped.contains(key) || !matches!(catch_unwind(add), Ok(Some(()))) {
                own.hashes.skipped.insert(key.clone());
            }
        }
        Some(own)
    }

    fn add_state(
        &self,
        own: &mut OwnStates,
        key: &str,
        trusted: &[String],
        bytes_max: usize,
    ) -> Option<()> {
        let mut encoded = LimitedBuffer { is_exceeded: false, bytes: Vec::new(), bytes_max };
        if !self.state_type.is_family {
            self.machine.write_to(&mut encoded, Nils::Ignored).ok()?;
        } else if self.machine.contains(key) {
            let family = self.machine.copy(Some(&Parts::of_state(key)));
            family.write_to(&mut encoded, Nils::Ignored).ok()?;
        } else {
            own.hashes.add(key, "", 0);
            return Some(());
        }
        let mut hasher = ValueHasher::new(&self.additions.fields);
        let fields = self.hash_fields(&mut hasher, &encoded.bytes, trusted)?;
        if !self.refuses_new_fields()
            && let Some(with_defaults) = hasher.without_added(&encoded.bytes)
        {
            own.has_early_write |=
                self.decodes_to_other_state(&with_defaults, &encoded.bytes, trusted)?;
        }
        own.hashes.add(key, "", 1);
        for (field, hash) in fields {
            own.hashes.add(key, &field, hash);
        }
        Some(())
    }

    /// Hashes each field of the only state in `encoded`, apart from the `trusted` ones.
    fn hash_fields(
        &self,
        hasher: &mut ValueHasher<'_>,
        encoded: &[u8],
        trusted: &[String],
    ) -> Option<Vec<(String, u64)>> {
        let mut state = encoded;
        let mut key = "";
        if self.state_type.is_family {
            // The family is a map with one entry.
            (key, state) = rmp::decode::read_str_from_slice(encoded.get(1..)?).ok()?;
        }
        if (self.state_type.of_key(key).default_fields)().is_empty() {
            return Some(vec![(String::new(), hasher.hash(state)?)]);
        }
        let named = hasher.hash_fields(state)?.into_iter();
        let named = named.map(|field| (field.name.unwrap_or_default().to_owned(), field.hash));
        Some(named.filter(|(name, _)| !trusted.contains(name)).collect())
    }

    fn decodes_to_other_state(
        &self,
        changed: &[u8],
        original: &[u8],
        trusted: &[String],
    ) -> Option<bool> {
        let mut reencoded = Vec::new();
        let state = self.state_type.decode(self.program.form(), changed).ok()?;
        state.write_to(&mut reencoded, Nils::Ignored).ok()?;
        let hash = |encoded: &[u8]| self.hash_fields(&mut ValueHasher::new(&[]), encoded, trusted);
        Some(hash(&reencoded)? != hash(original)?)
    }
}
