//! Which keys each copy of a region has in a new cluster.

use std::collections::BTreeMap;

use consensus_core::{
    GroupId,
    ranges::{Layout, Ownership, Settlement, settle},
    regions::root_of,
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
    /// The spans that no copy has, in words.
    pub(crate) gaps: Vec<String>,
}

impl Spans {
    /// Settles the copies of regions. `known` is what the old cluster has stored.
    pub(crate) fn new(
        layouts: &BTreeMap<String, Layout>,
        known: &Splits,
        copies: BTreeMap<String, Claim>,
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
        for (root, (names, owned)) in roots {
            let (settled, gaps) = settle(layout(root), &owned);
            all.gaps.extend(gaps.iter().map(|it| format!("the range {it} of {root}")));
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
