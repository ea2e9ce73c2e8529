//! The built-in struct of simulated eventual groups, and the state that a set of changes must give.
//!
//! The expected state is computed from the history alone: a change counts unless a later one that
//! has seen it undoes it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::history::{Change, Changes};
use crate::{
    base::{interface::Interface, msgpack::read_value},
    protocols::{
        eventual::{
            AddWinsMap, AddWinsSet, Counter, FieldError, FieldReader, FieldWriter, LastWrite,
            Merge, Mergeable, Versions,
        },
        sim_hooks::random::Random,
    },
    sim::workloads::workload::Body,
    state::state_machine::{Cx, StateMachine},
};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Basket {
    items: AddWinsSet<u8>,
    visits: Counter,
    note: LastWrite<u64>,
    drafts: Versions<u64>,
    stock: AddWinsMap<u8, Counter>,
    tags: Union,
}

/// A type with a rule of its own.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Union(BTreeSet<u64>);

impl Merge for Union {
    fn merge(&mut self, other: &Self) {
        self.0.extend(&other.0);
    }
}

/// Values are the numbers of calls, so that each can be traced to its change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Command {
    Insert(u8),
    Remove(u8),
    Visit(i64),
    ResetVisits,
    Note(u64),
    Draft(u64),
    Stock(u8, i64),
    RemoveStock(u8),
    Tag(u64),
}

impl StateMachine for Basket {
    type Command = Command;
    type Reply = ();
    type Query = ();
    type Answer = ();

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn apply(&mut self, cx: &mut Cx, command: Command) {
        match command {
            Command::Insert(item) => _ = self.items.insert(cx, item),
            Command::Remove(item) => _ = self.items.remove(cx, &item),
            Command::Visit(by) => _ = self.visits.add(cx, by),
            Command::ResetVisits => self.visits.reset(cx),
            Command::Note(note) => self.note.set(cx, note),
            Command::Draft(draft) => self.drafts.put(cx, draft, &self.drafts.context()),
            Command::Stock(item, by) => _ = self.stock.entry(cx, item).add(cx, by),
            Command::RemoveStock(item) => _ = self.stock.remove(cx, &item),
            Command::Tag(tag) => _ = self.tags.0.insert(tag),
        }
    }

    fn answer(&self, (): ()) {}
}

impl Mergeable for Basket {
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn load(field: &FieldReader<'_>) -> Result<Self, FieldError> {
        Ok(Self {
            items: field.field("items")?,
            visits: field.field("visits")?,
            note: field.field("note")?,
            drafts: field.field("drafts")?,
            stock: field.field("stock")?,
            tags: field.field("tags")?,
        })
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn store(&self, field: &mut FieldWriter<'_>) -> Result<(), FieldError> {
        field.field("items", &self.items)?;
        field.field("visits", &self.visits)?;
        field.field("note", &self.note)?;
        field.field("drafts", &self.drafts)?;
        field.field("stock", &self.stock)?;
        field.field("tags", &self.tags)
    }
}

/// Draws the operation of a call.
pub(super) fn draw(call: usize, random: &mut Random) -> Body {
    let item = random.below(3) as u8;
    let by = random.in_range(1..=1_000);
    let value = call as u64;
    let command = match random.below(20) {
        0 | 1 => Command::Insert(item),
        2 => Command::Remove(item),
        3..=6 => Command::Visit(by),
        7 => Command::ResetVisits,
        8 => Command::Note(value),
        9 => Command::Draft(value),
        10 | 11 => Command::Stock(item, by),
        12 => Command::RemoveStock(item),
        13 => Command::Tag(value),
        _ => return Body::Query(crate::base::codec::to_compact(&())),
    };
    Body::Command(crate::base::codec::to_compact(&command))
}

/// The changes that a replica has seen.
struct Seen<'a>(Vec<(usize, &'a Change)>);

impl Seen<'_> {
    /// Returns the changes that `is_one` selects, unless a delete or a change that `undoes` them
    /// has seen them. `trusts_images` says whether changes on old disk images undo anything.
    fn surviving(
        &self,
        is_one: impl Fn(Command) -> bool,
        undoes: impl Fn(Command) -> bool,
        trusts_images: bool,
    ) -> Vec<(usize, &Change)> {
        let mut undone = Changes::default();
        for (_, change) in &self.0 {
            if change.command.is_none_or(&undoes) && (trusts_images || !change.is_on_image) {
                undone.add(&change.past);
            }
        }
        let all = self.0.iter().filter(|(_, change)| change.command.is_some_and(&is_one));
        all.filter(|(number, _)| !undone.has(*number)).copied().collect()
    }

    /// Returns whether an attempt added nothing, because the counter still had the other one.
    fn is_absorbed(&self, repeat: &Change, undoes: impl Fn(Command) -> bool) -> bool {
        let past = || self.0.iter().filter(|(number, _)| repeat.past.has(*number));
        let is_undone = |first| {
            past().any(|(_, later)| later.command.is_none_or(&undoes) && later.past.has(first))
        };
        past()
            .any(|(number, earlier)| earlier.first_call == repeat.first_call && !is_undone(*number))
    }

    /// Checks a counter. Repeats of a call count once.
    fn check_count(
        &self,
        found: i64,
        amount: impl Fn(Command) -> Option<i64>,
        undoes: impl Fn(Command) -> bool,
    ) -> Result<(), String> {
        let [least, most] = [true, false].map(|trusts_images| {
            let all = self.surviving(|command| amount(command).is_some(), &undoes, trusts_images);
            let all = all.iter().filter(|(_, change)| !self.is_absorbed(change, &undoes));
            let each = all.map(|(_, change)| (change.first_call, change.command.and_then(&amount)));
            each.collect::<BTreeMap<_, _>>().into_values().flatten().sum::<i64>()
        });
        let wrong = || format!("a counter has {found}, and must have {least} to {most}");
        (least..=most).contains(&found).then_some(()).ok_or_else(wrong)
    }

    /// Returns the values of the writes that no later write has seen.
    fn siblings(&self, value: impl Fn(Command) -> Option<u64>) -> BTreeSet<u64> {
        let is_write = |command| value(command).is_some();
        let all = self.surviving(is_write, is_write, true);
        all.iter().filter_map(|(_, change)| change.command.and_then(&value)).collect()
    }
}

/// Checks that an encoded state is what these changes must give.
#[cfg_attr(not(feature = "mutants"), inline)]
pub(super) fn check(state: &Bytes, changes: &[Change], seen: &Changes) -> Result<(), String> {
    use Command::{Draft, Insert, Note, Remove, RemoveStock, ResetVisits, Stock, Tag, Visit};
    let state: Basket = read_value(state).map_err(|error| error.to_string())?;
    let seen = Seen(changes.iter().enumerate().filter(|(number, _)| seen.has(*number)).collect());
    let visit = |command| if let Visit(by) = command { Some(by) } else { None };
    seen.check_count(state.visits.value(), visit, |command| command == ResetVisits)?;
    for item in 0..3 {
        let inserts = seen.surviving(
            |command| command == Insert(item),
            |command| command == Remove(item),
            true,
        );
        if inserts.is_empty() == state.items.contains(&item) {
            return Err(format!(
                "the set is {:?}, which is wrong for {item}",
                Vec::from_iter(&state.items)
            ));
        }
        let amount = |command| {
            if let Stock(of, by) = command
                && of == item
            {
                Some(by)
            } else {
                None
            }
        };
        let found = state.stock.get(&item).map_or(0, Counter::value);
        seen.check_count(found, amount, |command| command == RemoveStock(item))?;
    }
    let notes = seen.siblings(|command| if let Note(note) = command { Some(note) } else { None });
    if !state.note.get().map_or(notes.is_empty(), |note| notes.contains(note)) {
        return Err(format!(
            "the last write is {:?}, and must be one of {notes:?}",
            state.note.get()
        ));
    }
    let drafts =
        seen.siblings(|command| if let Draft(draft) = command { Some(draft) } else { None });
    if drafts != state.drafts.values().copied().collect() {
        return Err(format!(
            "the versions are {:?}, and must be {drafts:?}",
            state.drafts.read().values
        ));
    }
    let tags = seen.siblings(|command| if let Tag(tag) = command { Some(tag) } else { None });
    let is_right = state.tags.0.is_superset(&tags) && tags.is_empty() == state.tags.0.is_empty();
    is_right.then_some(()).ok_or_else(|| format!("{:?} must include {tags:?}", state.tags))
}
