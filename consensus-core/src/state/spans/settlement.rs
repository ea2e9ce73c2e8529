//! Gives each position to one of the copies from which a new cluster is founded.
//!
//! The copies of a backup are from one moment, which may lie within a hand-over. Those of `recover`
//! are from different moments. The claim with the highest epoch wins.

use serde::{Deserialize, Serialize};

use super::{Layout, Ownership, Phase, Span, SpanMap};
use crate::base::sorted;

/// What a copy owns in the new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settlement {
    /// The layout of the family.
    pub layout: Layout,
    /// The span of which it keeps the data.
    pub kept: Option<Span>,
    /// Its span: that one, and the positions beside it that no copy has.
    pub span: Option<Span>,
    /// See [`Ownership::epoch`].
    pub epoch: u64,
}

/// Returns what each copy owns in the new cluster, and the gaps: the spans that no copy has.
/// A gap still gets an owner, so that the new cluster serves every key.
///
/// `copies` are those of a root, which comes first, and of the regions that were split from it.
/// `None` is a copy that owns nothing, or is lost.
pub fn settle(layout: Layout, copies: &[Option<Ownership>]) -> (Vec<Settlement>, Vec<Span>) {
    // All copies get the id of the latest hand-over as their epoch. They cannot start again at 0,
    // because routes assume that a root of epoch 0 has all positions.
    let epoch = copies.iter().flatten().map(|copy| copy.last).max().unwrap_or(0);
    let mut settlements = vec![Settlement { layout, epoch, ..Settlement::default() }; copies.len()];
    let mut gaps = Vec::new();
    // A gap goes to the owner of the part below it, or to the root if there is no such part.
    let mut owner = 0;
    for (span, winner) in winners(copies).parts() {
        // A region has one span, so a copy that has one already cannot keep another part.
        if let Some(winner) = *winner
            && let Some(settlement) = settlements.get_mut(winner)
            && settlement.span.is_none()
        {
            settlement.kept = Some(span.clone());
            owner = winner;
        } else {
            gaps.push(span.clone());
        }
        if let Some(settlement) = settlements.get_mut(owner) {
            settlement.span = Some(span.joined_to(settlement.span.as_ref()));
        }
    }
    (settlements, gaps)
}

/// What a copy says about the owner of a span. The greater claim wins, in the order of the fields.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    epoch: u64,
    /// The index of the copy that has the span; `None` if the claim is only that it was given away.
    owner: Option<usize>,
    span: Span,
}

/// Returns for each position the index of the copy that has its latest data, if one has.
fn winners(copies: &[Option<Ownership>]) -> SpanMap<Option<usize>> {
    let is_released = |id: u64| copies.iter().flatten().any(|source| source.epoch == id);
    let mut claims = Vec::new();
    for (index, copy) in copies.iter().enumerate() {
        let Some(copy) = copy else { continue };
        if let Some(span) = &copy.span {
            claims.push(Claim { epoch: copy.epoch, owner: Some(index), span: span.clone() });
        }
        // An older copy of a span that was given away since is outdated.
        if let Some(given) = &copy.given {
            claims.push(Claim { epoch: copy.epoch, owner: None, span: given.span.clone() });
        }
        // A released span belongs to the target, even if that was not activated yet.
        if let Phase::Loaded(span) = &copy.phase
            && is_released(copy.last)
        {
            claims.push(Claim { epoch: copy.last, owner: Some(index), span: span.clone() });
        }
    }
    // The claims are written in ascending order, so a later epoch overwrites an earlier one. Within
    // an epoch, the target's claim overwrites the source's note that it gave the span away.
    sorted::sort(&mut claims);
    let mut winners = SpanMap::new(None);
    for claim in claims {
        winners.set(&claim.span, claim.owner);
    }
    winners
}

impl Settlement {
    /// Returns the record of the group in the new cluster.
    pub fn ownership(&self) -> Ownership {
        Ownership {
            span: self.span.clone(),
            epoch: self.epoch,
            last: self.epoch,
            ..Ownership::of_root(self.layout)
        }
    }
}
