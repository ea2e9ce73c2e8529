//! What is known so far about the types being traced, and which sample values to build next.

use std::fmt;

use consensus_core::sorted::{self, SortedMap, SortedSet};
use serde::de;

use super::format::{Format, Id};

/// How many sample values a type may refuse before it counts as one that refuses all values.
const ATTEMPTS_MAX: usize = 60;

/// All that is known about the traced types.
#[derive(Default)]
pub(super) struct TypeTraces {
    pub(super) structs: SortedMap<Id, Fields>,
    pub(super) enums: SortedMap<Id, Variants>,
    /// The variants without content, by type. They are encoded as their names.
    pub(super) unit_variants: SortedSet<(&'static str, &'static str)>,
    /// Whether the formats are those in JSON. Logs and snapshots are not human-readable.
    pub(super) is_human_readable: bool,
    /// Newtype structs that contain themselves, with their formats.
    pub(super) aliases: SortedMap<Id, Format>,
    /// The formats of the contents of options, lists and maps, by type.
    pub(super) contents: SortedMap<&'static str, Format>,
    /// The options, lists and maps that are left empty, because nothing more can be learnt from
    /// their contents.
    left_empty: SortedSet<&'static str>,
    /// How many values each type has refused.
    refusals: SortedMap<&'static str, usize>,
    /// How often in a row a variant, or the contents of an option, a list or a map, refused all
    /// values without anything new being learnt.
    rounds_without_news: SortedMap<(&'static str, &'static str), usize>,
    /// The types of the value being built and of the values around it, outermost first.
    pub(super) type_names: Vec<&'static str>,
    /// The structs and enums being built, outermost first.
    pub(super) stack: Vec<Id>,
    /// The format of the value that was built last.
    pub(super) last_format: Format,
    /// The variant that was just read from a tag field (`#[serde(tag, content)]`) of the struct
    /// being built.
    pub(super) tag: Option<(Id, &'static str)>,
    /// How many numbers, texts and lists were built for the current root value.
    values_built: usize,
    /// Counts every new fact about a type.
    pub(super) facts_learnt: usize,
    /// Whether this pass finds out which fields may be missing.
    is_probing: bool,
    /// The number of the current root value. It decides which of a struct's fields that refuse all
    /// values is tried first.
    root_number: usize,
}

/// The fields of a struct or a variant.
#[derive(Default)]
pub(super) struct Fields {
    /// The names that serde lists, including aliases.
    pub(super) listed: Vec<&'static str>,
    pub(super) formats: SortedMap<&'static str, Format>,
    /// The names that are aliases of other listed names.
    pub(super) aliases: SortedSet<&'static str>,
    /// The fields that have aliases.
    aliased: SortedSet<&'static str>,
    /// The fields whose types refuse all values.
    pub(super) refused: SortedSet<&'static str>,
    /// The fields that must not be missing.
    pub(super) needed: Vec<&'static str>,
    /// Whether `needed` is complete.
    pub(super) is_probed: bool,
    /// Whether the struct also has fields that serde does not list, because a field is flattened.
    pub(super) has_flattened: bool,
}

/// The variants of an enum.
#[derive(Default)]
pub(super) struct Variants {
    pub(super) listed: &'static [&'static str],
    pub(super) formats: SortedMap<&'static str, Format>,
    /// The variants that still have to be tried.
    untried: Vec<&'static str>,
    /// The variants that were built successfully, in the order of their first success.
    built: Vec<&'static str>,
}

/// Why a value could not be built.
#[derive(Debug)]
pub(super) enum Refusal {
    /// The type refuses this value.
    Refused,
    /// Something new was learnt, so the root value must be built again.
    Retry,
    /// The type refuses all values.
    RefusesAll,
    /// A field is missing.
    Missing(&'static str),
    /// A field was given twice, under two names.
    Duplicate(&'static str),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the type refuses a sample value")
    }
}

impl std::error::Error for Refusal {}

impl de::Error for Refusal {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Refused
    }

    fn missing_field(field: &'static str) -> Self {
        Self::Missing(field)
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::Duplicate(field)
    }
}

impl TypeTraces {
    /// Starts a new pass over all types. `is_probing` is true for the pass that finds out which
    /// fields may be missing.
    pub(super) fn begin_pass(&mut self, is_probing: bool) {
        self.is_probing = is_probing;
        self.left_empty.clear();
        for variants in self.enums.values_mut() {
            variants.untried = variants.listed.to_vec();
        }
    }

    /// Returns the fields of a struct, and whether they may be missing.
    pub(super) fn fields(&self, id: Id) -> Vec<(&'static str, Format, bool)> {
        let Some(fields) = self.structs.get(&id) else { return Vec::new() };
        let names = fields.listed.iter().filter(|name| !fields.aliases.contains(*name));
        let field = |name: &&'static str| {
            let format = fields.formats.get(name).cloned().unwrap_or_default();
            (*name, format, fields.may_be_missing(name))
        };
        names.map(field).collect()
    }

    /// Starts the next root value.
    pub(super) fn begin_root(&mut self) {
        self.values_built = 0;
        self.root_number += 1;
    }

    /// Returns how many values were refused by the types around the current value (the largest
    /// count), and how many values the root has so far.
    pub(super) fn count_attempt(&mut self) -> (usize, usize) {
        self.values_built += 1;
        let refused = self.type_names.iter().filter_map(|name| self.refusals.get(name)).max();
        (refused.copied().unwrap_or(0), self.values_built)
    }

    /// Counts a refusal against the type `name`, unless an inner type has already counted it.
    pub(super) fn count_refusal(&mut self, name: &'static str, refusal: Refusal) -> Refusal {
        match refusal {
            Refusal::Refused | Refusal::Missing(_) | Refusal::Duplicate(_) => {
                let refusals = self.refusals.entry(name).or_default();
                if *refusals >= ATTEMPTS_MAX {
                    return Refusal::RefusesAll;
                }
                *refusals += 1;
                self.facts_learnt += 1;
                Refusal::Retry
            }
            Refusal::Retry | Refusal::RefusesAll => refusal,
        }
    }

    /// Tells whether the innermost struct or enum contains itself here. If so, as few values as
    /// possible are built.
    fn is_recursive(&self) -> bool {
        let last = self.stack.last();
        self.stack.iter().filter(|id| Some(*id) == last).count() > 1
    }

    /// Tells whether an option, a list or a map is left empty.
    pub(super) fn is_left_empty(&self, name: &'static str) -> bool {
        self.is_recursive() || self.left_empty.contains(name)
    }

    /// Records the format of the contents of an option, a list or a map. Returns all that is known
    /// about that format, and the result for the value.
    pub(super) fn record_contents<T>(
        &mut self,
        name: &'static str,
        facts_before: usize,
        contents: Format,
        built: Result<T, Refusal>,
    ) -> (Format, Result<T, Refusal>) {
        let has_contents = contents != Format::Unknown;
        let built = built.map_err(|refusal| self.count_refusal(name, refusal));
        let known = self.contents.entry(name).or_default();
        let before = known.clone();
        known.learn(contents);
        let known = known.clone();
        self.facts_learnt += usize::from(known != before);
        let built = match built {
            // The rest can be built without these contents.
            Err(Refusal::RefusesAll) => {
                let has_new_fact =
                    self.is_exhausted((name, ""), facts_before) && self.left_empty.insert(name);
                self.facts_learnt += usize::from(has_new_fact);
                Err(Refusal::Retry)
            }
            built => {
                let is_looked_at = built.is_ok() && has_contents;
                if is_looked_at && self.facts_learnt == facts_before {
                    self.left_empty.insert(name);
                }
                built
            }
        };
        (known, built)
    }

    /// Tells whether nothing more can be learnt from a variant or from contents that refuse all
    /// values.
    ///
    /// The fields of a struct that refuse all values take turns at being tried first, so each of
    /// them needs a turn in which nothing new is learnt.
    fn is_exhausted(&mut self, place: (&'static str, &'static str), facts_before: usize) -> bool {
        let turns = self.refused_fields_max();
        let rounds = self.rounds_without_news.entry(place).or_default();
        *rounds = if self.facts_learnt == facts_before { *rounds + 1 } else { 0 };
        *rounds > turns
    }

    /// Returns the largest number of fields of one struct that refuse all values.
    pub(super) fn refused_fields_max(&self) -> usize {
        self.structs.values().map(|fields| fields.refused.len()).max().unwrap_or(0)
    }

    /// Records whether a variant could be built. Returns the result for the value.
    pub(super) fn record_variant<T>(
        &mut self,
        id: Id,
        name: &'static str,
        facts_before: usize,
        built: Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let is_exhausted = match &built {
            // An enum within itself was built with as few values as possible, so it proves nothing.
            Ok(_) => self.facts_learnt == facts_before && !self.stack.contains(&id),
            Err(Refusal::RefusesAll) => self.is_exhausted((id.name, name), facts_before),
            Err(_) => false,
        };
        let Some(variants) = self.enums.get_mut(&id) else { return built };
        if built.is_ok() && !variants.built.contains(&name) {
            variants.built.push(name);
        }
        let untried = variants.untried.len();
        if is_exhausted {
            variants.untried.retain(|other| *other != name);
        }
        let has_new_fact = variants.untried.len() < untried;
        self.facts_learnt += usize::from(has_new_fact);
        match built {
            // Another variant may be accepted.
            Err(Refusal::RefusesAll) if has_new_fact || !is_exhausted => Err(Refusal::Retry),
            built => built,
        }
    }

    /// Chooses the fields that a struct is given. Also tells whether this is a test of which fields
    /// it needs.
    pub(super) fn choose_fields(&mut self, id: Id) -> (Vec<&'static str>, bool) {
        let is_probing = self.is_probing;
        let root_number = self.root_number;
        let fields = self.structs.entry(id).or_default();
        if is_probing && !fields.is_probed {
            return (fields.needed.clone(), true);
        }
        let names = fields.listed.iter().copied().filter(|name| !fields.aliases.contains(name));
        let (mut refused, mut names): (Vec<_>, Vec<_>) =
            names.partition(|name| fields.refused.contains(name));
        sorted::sort_by_key(&mut names, |name| !fields.aliased.contains(name));
        // Fields after a refused one are not read, so the refused fields come last and take turns.
        let first = root_number % refused.len().max(1);
        refused.rotate_left(first);
        (names.into_iter().chain(refused).collect(), false)
    }

    /// Records whether a struct could be built. `last` is the field that it was given last.
    pub(super) fn record_fields<T>(
        &mut self,
        id: Id,
        is_probe: bool,
        last: Option<&'static str>,
        built: Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let fields = self.structs.entry(id).or_default();
        let has_new_fact = match (&built, last) {
            (Ok(_), _) if is_probe => !std::mem::replace(&mut fields.is_probed, true),
            (Err(Refusal::Missing(name)), _) if is_probe || fields.has_flattened => {
                let is_new = !fields.needed.contains(name);
                if is_new {
                    fields.needed.push(name);
                }
                if fields.has_flattened && !fields.listed.contains(name) {
                    fields.listed.push(name);
                }
                is_new
            }
            (Err(Refusal::Duplicate(name)), Some(last)) if last == *name => {
                fields.aliased.insert(name)
            }
            (Err(Refusal::Duplicate(_)), Some(last)) => fields.aliases.insert(last),
            // The type refuses all values, so it cannot be found out which other fields it needs.
            (Err(Refusal::RefusesAll), _) if is_probe => {
                !std::mem::replace(&mut fields.is_probed, true)
            }
            (Err(Refusal::RefusesAll), Some(last)) => fields.refused.insert(last),
            _ => return built,
        };
        self.facts_learnt += usize::from(has_new_fact);
        match built {
            Err(_) if has_new_fact => Err(Refusal::Retry),
            built => built,
        }
    }
}

impl Fields {
    /// Tells whether a field may be missing, as far as is known.
    pub(super) fn may_be_missing(&self, name: &str) -> bool {
        self.is_probed && self.refused.is_empty() && !self.needed.contains(&name)
    }
}

impl Variants {
    /// Creates the record of an enum with the variants that serde lists.
    pub(super) fn new(listed: &'static [&'static str]) -> Self {
        Self { listed, untried: listed.to_vec(), ..Self::default() }
    }

    /// Chooses the variant to build next. An enum within itself gets the variant that was built
    /// first, since that one needs no further value of the enum.
    pub(super) fn choose_variant(&mut self, is_within_itself: bool) -> Option<&'static str> {
        let built = self.built.first().copied();
        if let (Some(built), true) = (built, is_within_itself) {
            return Some(built);
        }
        if self.untried.is_empty() {
            return built.or_else(|| self.listed.first().copied());
        }
        // Next time another variant is tried first, since this one may need a value of the same
        // enum.
        self.untried.rotate_left(1);
        self.untried.last().copied()
    }
}
