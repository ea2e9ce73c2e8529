//! Which keys each copy of a region has in a new cluster.

use std::fmt;

use consensus_core::{
    GroupId,
    regions::{RegionMap, root_of},
    sorted::SortedMap,
    spans::{Given, Layout, Ownership, Phase, Settlement, Span, settle},
};

use crate::{config::sharding::family_of, node::data_directory::region_file::Splits};

/// The regions of each sharded family, by name.
pub(crate) type Sharded = SortedMap<String, SortedMap<String, Settlement>>;

/// What a copy says of its keys.
pub(crate) enum Claim {
    /// There is no copy.
    Lost,
    /// The group never had a hand-over.
    Unchanged,
    Own(Box<Ownership>),
}

impl From<Option<Ownership>> for Claim {
    fn from(ownership: Option<Ownership>) -> Self {
        match ownership {
            Some(ownership) => Self::Own(Box::new(ownership)),
            None => Self::Unchanged,
        }
    }
}

/// The regions with which a new cluster begins.
#[derive(Default)]
pub(crate) struct Spans {
    pub(crate) sharded: Sharded,
    pub(crate) splits: Splits,
    pub(crate) gaps: Vec<Gap>,
}

/// Keys that no copy has.
pub(crate) struct Gap {
    /// The founding group that they belong to.
    pub(crate) root: String,
    pub(crate) span: Span,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the range {} of {}", self.span, self.root)
    }
}

/// The copies of a root and of the regions that were split off from it. The root comes first.
#[derive(Default)]
struct RootCopies<'a> {
    names: Vec<&'a String>,
    /// What the copy of each name owns, or `None` if it is lost.
    owned: Vec<Option<Ownership>>,
}

impl Spans {
    /// Decides which keys each region owns in a cluster that begins from `copies`. Copies of
    /// different age may claim the same key, or leave keys unclaimed; the latter become `gaps`.
    /// Each root (a founding region) is settled together with the regions split off from it.
    ///
    /// `known` has the splits and merges that the old cluster has stored. `map` is its newest map
    /// of regions that is left, which may show moves of keys that no copy has seen.
    pub(crate) fn new(
        layouts: &SortedMap<String, Layout>,
        known: &Splits,
        copies: SortedMap<String, Claim>,
        map: &RegionMap,
    ) -> Self {
        let layout_of = |name: &str| {
            family_of(name).and_then(|family| layouts.get(family)).copied().unwrap_or_default()
        };
        let mut roots = SortedMap::<&str, RootCopies<'_>>::new();
        // A root comes before the regions whose names begin with its own.
        for (name, claim) in &copies {
            let (root, split_id) = root_of(name);
            let ownership = match claim {
                Claim::Own(ownership) => Some(Ownership::clone(ownership)),
                // A region that was split off has keys only from a hand-over.
                Claim::Unchanged | Claim::Lost if split_id > 0 => continue,
                Claim::Unchanged => Some(Ownership::of_root(layout_of(name))),
                Claim::Lost => None,
            };
            let of_root = roots.entry(root).or_default();
            of_root.names.push(name);
            of_root.owned.push(ownership);
        }

        let mut spans = Self::default();
        spans.splits.last_id = known.last_id;
        spans.splits.deleted.extend(&known.deleted);
        // Each region that was split off counts as deleted, unless it gets a settlement below.
        spans.splits.deleted.extend(known.regions.keys().map(|name| GroupId::named(name)));
        for (root, RootCopies { names, mut owned }) in roots {
            // These extra records only mark older claims as outdated. They have no entry in
            // `names`, so the `zip` below drops their settlements.
            owned.extend(unseen_moves(root, layout_of(root), &names, &owned, map));
            let (settled, gaps) = settle(layout_of(root), &owned);
            spans.gaps.extend(gaps.into_iter().map(|span| Gap { root: root.to_owned(), span }));
            for (name, settlement) in names.into_iter().zip(settled) {
                spans.add_region(name, settlement, known);
            }
        }
        spans
    }

    /// Makes a region part of the new cluster, with the keys in `settlement`.
    fn add_region(&mut self, name: &str, settlement: Settlement, known: &Splits) {
        let (root, _) = root_of(name);
        // An epoch is the id of a hand-over, and the new cluster must continue with higher ids.
        self.splits.last_id = self.splits.last_id.max(settlement.epoch);
        self.splits.deleted.remove(&GroupId::named(name));
        if name != root {
            // A region that an operator has split off stays exempt from automatic merges.
            let is_pinned = known.regions.get(name) == Some(&true);
            self.splits.regions.insert(name.to_owned(), is_pinned);
        }
        let family = family_of(root).unwrap_or_default().to_owned();
        self.sharded.entry(family).or_default().insert(name.to_owned(), settlement);
    }
}

/// Returns made-up ownership records for the moves of keys that `map` shows, but the copy of the
/// receiving region lacks. `names` and `copies` list the regions of `root` in the same order.
///
/// Each record says that a span was given away in some epoch. So `settle` treats an older copy of
/// that span in another region as outdated, even if all copies that saw the move are lost.
fn unseen_moves(
    root: &str,
    layout: Layout,
    names: &[&String],
    copies: &[Option<Ownership>],
    map: &RegionMap,
) -> Vec<Option<Ownership>> {
    let mut records = Vec::new();
    for region in map.regions.values().filter(|region| root_of(&region.name).0 == root) {
        let epoch = region.keys.epoch;
        let Some(span) = &region.keys.span else { continue };
        let has_had_hand_over = epoch > 0;
        if !has_had_hand_over {
            continue;
        }
        let given_away = |span, epoch| {
            let given = Some(Given { span, to: region.name.clone() });
            Some(Ownership { span: None, epoch, last: epoch, given, ..Ownership::of_root(layout) })
        };
        let place = names.iter().position(|name| **name == region.name);
        let copy = place.and_then(|place| copies[place].as_ref());
        let mut copied = copy.and_then(|copy| copy.span.clone());
        // A copy that has loaded a span has all of its data, if that hand-over was released. A
        // region that was split off would not be in the map otherwise.
        let was_released = |id| copies.iter().flatten().any(|source| source.epoch == id);
        if let Some(Ownership { phase: Phase::Loaded(loaded), last, .. }) = copy
            && (copied.is_none() || was_released(*last))
        {
            records.push(given_away(loaded.clone(), *last));
            copied = Some(loaded.joined_to(copied.as_ref()));
        }
        // A region's span always begins at the same position, so a copy can lack only its end.
        let lacking = match copied {
            Some(copied) => copied.end.and_then(|end| span.from(&end)),
            None => Some(span.clone()),
        };
        if let Some(lacking) = lacking {
            records.push(given_away(lacking, epoch));
        }
    }
    records
}
