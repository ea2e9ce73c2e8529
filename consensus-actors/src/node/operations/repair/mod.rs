//! Lists the keys in which the replicas of a group differ, and copies those states from the replica
//! that an operator has chosen.
//!
//! The node that the operator calls walks through the keys, a page in each round (`rounds.rs`). It
//! stores nothing, so a repair that was interrupted is simply repeated.

mod replica;
mod rounds;

use std::{collections::BTreeMap, sync::Arc};

use consensus_core::{
    NodeId, Outcome,
    effects::EffectQuery,
    internal::TableDigests,
    regions::root_of,
    sorted::SortedMap,
    spans::{Ownership, Span},
};

pub(in crate::node) use self::replica::serve;
use self::{
    replica::{Answer, Fields, Page},
    rounds::Replicas,
};
use super::backup::resume::covers_all_keys;
use crate::{
    answers::{Compared, DifferingKey, Repaired, StateVariant, numbers},
    base::error::{Code, Error, Result},
    group::{calls::call::Call, hosted::Group},
    node::{
        Shared,
        peer_questions::{Reading, RepairRequest},
    },
};

/// A repair ends with a pass that finds no difference. If it needs more passes than this, commands
/// keep making new ones.
const PASSES_MAX: usize = 4;

/// A round shows the fields of at most so many states.
const SHOWN_PER_ROUND: usize = 256;

/// How the replicas differ in a range of keys, at one index.
struct Differences {
    /// Each key that differs, with the hash of its state on each member, if it has one there.
    keys: Vec<(String, Vec<Option<u64>>)>,
    /// The key at which the next round begins.
    next: Option<String>,
    /// A table besides the states that differs.
    table: Option<String>,
    is_converting: bool,
}

impl Differences {
    fn first_keys(&self, count: usize) -> Vec<String> {
        self.keys.iter().take(count).map(|(key, _)| key.clone()).collect()
    }

    /// Keeps `count` keys, and leaves the others to the next round.
    fn truncate(&mut self, count: usize) {
        if let Some((key, _)) = self.keys.get(count) {
            self.next = Some(key.clone());
        }
        self.keys.truncate(count);
    }
}

/// Checks that these groups have all keys of their family. A node that has just started may not know
/// all regions, and would report a success for the whole family without them.
///
/// Keys that move after this check arrive as one replica's copy, so they no longer differ.
pub(crate) async fn check_whole_family(groups: &[Arc<Group>]) -> Result {
    let mut spans_by_root = SortedMap::<&str, Vec<Span>>::new();
    for region in groups.iter().filter(|group| group.router.is_some()) {
        let ownership =
            Call::<Option<Ownership>>::of_effect_query(region.sink(), &EffectQuery::Ownership);
        let (root, _) = root_of(&region.name);
        let spans = spans_by_root.entry(root).or_default();
        match ownership.await? {
            Some(ownership) => spans.extend(ownership.span),
            // A group that never had a hand-over has all keys.
            None => spans.push(Span::default()),
        }
    }
    if spans_by_root.into_values().all(covers_all_keys) {
        return Ok(());
    }
    Err(Error::new(Code::Busy, "this node does not know all regions of the family yet; try again"))
}

/// Compares all states of a group, or that of `only_key`. Lists up to `limit` keys that differ.
pub(crate) async fn compare(
    node: &Shared,
    group: &Group,
    only_key: Option<&str>,
    limit: usize,
) -> Result<Compared> {
    let replicas = Replicas::of(node, group)?;
    let mut table = replicas.compare_contents().await?;
    let mut differing = 0;
    let mut keys = Vec::new();
    let mut next = Some(only_key.unwrap_or_default().to_owned());
    while let Some(first) = next {
        let room = limit - keys.len();
        let round = replicas.round(async |index| {
            let mut found = replicas.compare_page(index, &first, only_key.is_some()).await?;
            if room > SHOWN_PER_ROUND {
                found.truncate(SHOWN_PER_ROUND);
            }
            let shown = replicas.show(index, &found, room).await;
            Ok((found, shown))
        });
        let (found, shown) = round.await?;
        table = table.or(found.table);
        differing += found.keys.len();
        keys.extend(shown);
        next = found.next;
    }
    let nodes = numbers(replicas.members);
    Ok(Compared { nodes, differing, keys, other_difference: table })
}

/// Replaces the states that differ by those on `source`, and lets all replicas serve again. With
/// `only_key`, others may still differ, so a replica that has stopped stays so.
pub(crate) async fn repair(
    node: &Shared,
    group: &Group,
    source: NodeId,
    only_key: Option<&str>,
) -> Result<Repaired> {
    let mut repair = Repair { replicas: Replicas::of(node, group)?, source, only_key, replaced: 0 };
    let result = repair.run().await;
    let replaced = repair.replaced;
    if replaced > 0 {
        tracing::warn!(group = %group.name, %source, replaced, "an operator has replaced states");
    }
    match result {
        Ok(()) => Ok(Repaired { replaced }),
        Err(error) if replaced == 0 => Err(error),
        Err(error) => Err(error
            .with_prefix(&format!("after {replaced} states were replaced: "))
            .having(Outcome::Unknown)),
    }
}

struct Repair<'a> {
    replicas: Replicas<'a>,
    source: NodeId,
    only_key: Option<&'a str>,
    replaced: usize,
}

impl Repair<'_> {
    async fn run(&mut self) -> Result {
        for _ in 0..PASSES_MAX {
            let replaced_before = self.replaced;
            let last_index = self.pass().await?;
            if self.replaced > replaced_before {
                continue;
            }
            if self.only_key.is_none() {
                self.replicas.ask_all(RepairRequest::Resume(last_index)).await?;
            }
            return Ok(());
        }
        Err(self.replicas.refusal("keep diverging; make the commands deterministic first"))
    }

    /// Goes through the keys once. Returns the index of its last round.
    async fn pass(&mut self) -> Result<u64> {
        self.check_tables(self.replicas.compare_contents().await?)?;
        let mut first = self.only_key.unwrap_or_default().to_owned();
        loop {
            let round = self
                .replicas
                .round(async |index| Ok((index, self.repair_page(index, &first).await?)));
            let (index, replaced) = round.await?;
            self.replaced += replaced.keys.len();
            let Some(next) = replaced.next else { return Ok(index) };
            first = next;
        }
    }

    /// Replaces some states from the key `first` on, and returns which.
    async fn repair_page(&self, index: u64, first: &str) -> Result<Differences> {
        let Self { replicas, source, .. } = self;
        let mut found = replicas.compare_page(index, first, self.only_key.is_some()).await?;
        self.check_tables(found.table.take())?;
        // The previous release could not read the new states, and so there would be no way back.
        if found.is_converting {
            return Err(replicas.refusal(
                "are in an update that converts their states; finish it, or go back, and check \
                 `version_max`",
            ));
        }
        if found.keys.is_empty() {
            return Ok(found);
        }
        if !replicas.members.contains(source) {
            let nodes = numbers(replicas.members.iter().copied());
            return Err(replicas.refusal(&format!(
                "differ, and {source} has none of them; repair this group from one of the nodes \
                 {nodes:?}"
            )));
        }
        replicas.hold().await?;
        let request = RepairRequest::Read(index, Reading::States(found.first_keys(usize::MAX)));
        let Answer::States(encoded, count @ 1..) = replicas.ask(*source, request).await? else {
            return Err(replicas.other_releases());
        };
        replicas.replace(index, encoded).await?;
        found.truncate(count);
        Ok(found)
    }

    fn check_tables(&self, differing: Option<String>) -> Result {
        match differing {
            Some(table) => Err(self.replicas.refusal(&format!(
                "differ in their {table}, and copying those could lose or repeat messages; \
                     see docs/failures.md#when-a-repair-is-refused"
            ))),
            None => Ok(()),
        }
    }
}

impl Replicas<'_> {
    /// Names a table whose contents differ. This takes too long for each page.
    async fn compare_contents(&self) -> Result<Option<String>> {
        let read = async |index| self.ask_all(RepairRequest::Read(index, Reading::Contents)).await;
        let mut hashes = Vec::new();
        for answer in self.round(read).await? {
            let Answer::Contents(hash) = answer else { return Err(self.other_releases()) };
            hashes.push(hash);
        }
        Ok(TableDigests::difference(hashes.iter()))
    }

    async fn compare_page(&self, index: u64, first: &str, is_alone: bool) -> Result<Differences> {
        let reading = Reading::Page { first: first.to_owned(), is_alone };
        let mut pages = Vec::new();
        for answer in self.ask_all(RepairRequest::Read(index, reading)).await? {
            let Answer::Page(page) = answer else { return Err(self.other_releases()) };
            pages.push(page);
        }
        if !are_equal(pages.iter().map(|page| page.schema)) {
            return Err(self.other_releases());
        }
        if pages.iter().any(|page| page.members != self.members) {
            return Err(self.refusal("are being added, removed or moved; try again after that"));
        }
        Ok(find_differences(pages))
    }

    /// Describes the first `count` keys that differ.
    async fn show(&self, index: u64, found: &Differences, count: usize) -> Vec<DifferingKey> {
        let keys = found.first_keys(count);
        if keys.is_empty() {
            return Vec::new();
        }
        // The hash of a very large state outlasts the hold. Its key is then listed without values.
        let request = RepairRequest::Read(index, Reading::Fields(keys));
        let answers = self.ask_all(request).await.unwrap_or_default();
        let fields_on = |member: usize, position: usize| -> Fields {
            let Answer::Fields(states) = answers.get(member)? else { return None };
            states.get(position)?.clone()
        };

        let mut shown = Vec::new();
        for (position, (key, hashes)) in found.keys.iter().take(count).enumerate() {
            let mut variants = Vec::new();
            for (member, hash) in hashes.iter().enumerate() {
                let is_listed = hashes.iter().take(member).any(|earlier| earlier == hash);
                if is_listed {
                    continue;
                }
                let alike = self.members.iter().zip(hashes).filter(|(_, other)| *other == hash);
                variants.push(StateVariant {
                    nodes: numbers(alike.map(|(node, _)| *node)),
                    fields: hash.map(|_| fields_on(member, position).unwrap_or_default()),
                });
            }
            remove_common_fields(&mut variants);
            let key = self.group.kind.has_keys.then(|| key.clone());
            shown.push(DifferingKey { key, variants });
        }
        shown
    }

    fn other_releases(&self) -> Error {
        self.refusal("run different releases; finish the update, or go back")
    }

    fn refusal(&self, reason: &str) -> Error {
        Error::new(Code::OrderRefused, format!("the replicas of {:?} {reason}", self.group.name))
    }
}

/// Compares the pages of all members, which begin at the same key.
fn find_differences(pages: Vec<Page>) -> Differences {
    // From this key on, some member may have states that its page lacks.
    let next = pages.iter().filter_map(|page| page.next.clone()).min();
    let table = TableDigests::difference(pages.iter().map(|page| &page.tables));
    let is_converting = pages.iter().any(|page| page.is_converting);

    let member_count = pages.len();
    let mut hashes_by_key = BTreeMap::new();
    for (member, page) in pages.into_iter().enumerate() {
        for (key, hash) in page.hashes {
            if next.as_ref().is_none_or(|next| key < *next) {
                let hashes = hashes_by_key.entry(key).or_insert_with(|| vec![None; member_count]);
                hashes[member] = Some(hash);
            }
        }
    }
    let keys = hashes_by_key.into_iter().filter(|(_, hashes)| !are_equal(hashes)).collect();
    Differences { keys, next, table, is_converting }
}

/// Leaves only the fields that tell the variants apart.
fn remove_common_fields(variants: &mut [StateVariant]) {
    let of_first = variants.first().and_then(|first| first.fields.clone()).unwrap_or_default();
    for name in of_first.keys() {
        if are_equal(variants.iter().map(|variant| variant.fields.as_ref()?.get(name))) {
            for fields in variants.iter_mut().filter_map(|variant| variant.fields.as_mut()) {
                fields.remove(name);
            }
        }
    }
}

fn are_equal<T: PartialEq>(values: impl IntoIterator<Item = T>) -> bool {
    let mut values = values.into_iter();
    values.next().is_none_or(|first| values.all(|value| value == first))
}
