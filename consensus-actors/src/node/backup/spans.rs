//! Which keys each copy of a region has in a new cluster.

use std::{collections::BTreeMap, fmt};

use consensus_core::{
    GroupId,
    ranges::{Given, Layout, Ownership, Phase, Settlement, Span, settle},
    regions::{RegionMap, root_of},
};

use crate::{config::sharding::family_of, node::regions::Splits};

/// The regions of each sharded family, by name.
pub(crate) type Sharded = BTreeMap<String, BTreeMap<String, Settlement>>;

/// What a copy says of its keys.
pub(crate) enum Claim {
    /// There is no copy.
    Lost,
    /// The group never had a hand-over.
    Unchanged,
    Own(Box<Ownership>),
}

impl From<Option<Ownership>> for Claim {
    fn from(own: Option<Ownership>) -> Self {
        own.map_or(Self::Unchanged, |it| Self::Own(Box::new(it)))
    }
}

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

impl Spans {
    /// Settles the copies of regions. `known` is what the old cluster has stored, and `map` is the
    /// newest map of it that is left.
    pub(crate) fn new(
        layouts: &BTreeMap<String, Layout>,
        known: &Splits,
        copies: BTreeMap<String, Claim>,
        map: &RegionMap,
    ) -> Self {
        let (mut roots, mut all) = (BTreeMap::<_, (Vec<_>, Vec<_>)>::new(), Self::default());
        let layout = |name: &str| {
            family_of(name).and_then(|it| layouts.get(it)).copied().unwrap_or_default()
        };
        // A root comes before the regions whose names begin with its own.
        for (name, claim) in &copies {
            let own = match claim {
                Claim::Own(it) => Some(Ownership::clone(it)),
                _ if root_of(name).1 > 0 => continue,
                Claim::Unchanged => Some(Ownership::of_root(layout(name))),
                Claim::Lost => None,
            };
            roots.entry(root_of(name).0).or_default().extend([(name, own)]);
        }
        let Splits { regions, deleted, last_id } = &mut all.splits;
        *last_id = known.last_id;
        deleted.extend(
            known.regions.keys().map(|it| GroupId::named(it)).chain(known.deleted.iter().copied()),
        );
        for (root, (names, mut owned)) in roots {
            // These records have no name, and get no settlement.
            owned.extend(unseen_moves(root, layout(root), &names, &owned, map));
            let (settled, gaps) = settle(layout(root), &owned);
            all.gaps.extend(gaps.into_iter().map(|span| Gap { root: root.to_owned(), span }));
            for (name, settlement) in names.into_iter().zip(settled) {
                *last_id = settlement.epoch.max(*last_id);
                deleted.remove(&GroupId::named(name));
                regions.extend(
                    (name != root).then(|| (name.clone(), known.regions.get(name) == Some(&true))),
                );
                all.sharded
                    .entry(family_of(root).unwrap_or_default().to_owned())
                    .or_default()
                    .insert(name.clone(), settlement);
            }
        }
        all
    }
}

/// Returns a record for each span that `map` gives to a region of `root`, and that the region's copy
/// lacks. It says that the span was given away in that region's epoch. So an older copy of the span
/// in another region counts as outdated, although all copies that have seen the move are lost.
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
        let Some(span) = region.keys.span.as_ref().filter(|_| epoch > 0) else { continue };
        let given_away = |span, epoch| {
            let given = Some(Given { span, to: region.name.clone() });
            Some(Ownership { span: None, epoch, last: epoch, given, ..Ownership::of_root(layout) })
        };
        let place = names.iter().position(|name| **name == region.name);
        let copy = place.and_then(|place| copies[place].as_ref());
        let mut copied = copy.and_then(|copy| copy.span.clone());
        // A copy that has loaded a span has all of its data, if that hand-over was released. A
        // region that was split off would not be in the map otherwise.
        if let Some(Ownership { phase: Phase::Loaded(loaded), last, .. }) = copy
            && (copied.is_none() || copies.iter().flatten().any(|source| source.epoch == *last))
        {
            records.push(given_away(loaded.clone(), *last));
            copied = Some(loaded.joined_to(copied.as_ref()));
        }
        // A region's span always begins at the same position.
        let lacking = match copied {
            Some(copied) => copied.end.and_then(|end| span.from(&end)),
            None => Some(span.clone()),
        };
        records.extend(lacking.map(|span| given_away(span, epoch)));
    }
    records
}
