//! Gives each position to one of the copies from which a new cluster is founded.
//!
//! The copies of a backup are from one moment, which may lie within a hand-over. Those of `recover`
//! are from different moments. The claim with the highest epoch wins.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Layout, Mutant, Ownership, Phase, Span, SpanMap};
use crate::{base::bug_switch::Bugs, state::replica::GroupCommand};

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

/// Settles the copies of one root, which comes first. `None` is a copy that owns nothing, or is
/// lost. Also returns the spans that no copy has.
pub fn settle(layout: Layout, copies: &[Option<Ownership>]) -> (Vec<Settlement>, Vec<Span>) {
    settle_with(layout, copies, Bugs::default())
}

fn settle_with(
    layout: Layout,
    copies: &[Option<Ownership>],
    bugs: Bugs<Mutant>,
) -> (Vec<Settlement>, Vec<Span>) {
    let present = || copies.iter().enumerate().filter_map(|(at, it)| Some((at, it.as_ref()?)));
    let mut claims = Vec::new();
    for (at, copy) in present() {
        claims.extend(copy.span.clone().map(|span| (copy.epoch, Some(at), span)));
        // An older copy of a span that was given away since is outdated.
        claims.extend(copy.given.clone().map(|it| (copy.epoch, None, it.span)));
        if let Phase::Loaded(span) = &copy.phase
            && present().any(|(_, it)| it.epoch == copy.last)
            && !bugs.has(Mutant::StagedDataIgnored)
        {
            claims.push((copy.last, Some(at), span.clone()));
        }
    }
    claims.sort_unstable();
    let mut winners = SpanMap::new(None);
    claims.into_iter().for_each(|(_, at, span)| winners.set(&span, at));
    // Routes assume that a root of epoch 0 has all positions.
    let epoch = present().map(|(_, it)| it.last).max().unwrap_or(0);
    let (mut all, mut gaps, mut owner) =
        (vec![Settlement { layout, epoch, ..Settlement::default() }; copies.len()], Vec::new(), 0);
    for (span, winner) in winners.parts() {
        match winner.and_then(|at| Some((at, all.get_mut(at).filter(|it| it.span.is_none())?))) {
            Some((at, it)) => (owner, it.kept) = (at, Some(span.clone())),
            None => gaps.push(span.clone()),
        }
        if let Some(it) = all.get_mut(owner) {
            it.span = Some(span.joined_to(it.span.as_ref()));
        }
    }
    (all, gaps)
}

#[cfg(feature = "mutants")]
impl Mutant {
    /// Does what [`settle`] does, with this bug.
    pub fn settle(
        self,
        layout: Layout,
        copies: &[Option<Ownership>],
    ) -> (Vec<Settlement>, Vec<Span>) {
        settle_with(layout, copies, Bugs::only(self))
    }
}

impl Ownership {
    /// Returns the record after an entry of the log, for a tool that lacks the type of the state. It
    /// takes steps that a replica refuses because of its data, but no `Release` follows those.
    pub fn after_entry(known: Option<Self>, entry: &Bytes) -> Option<Self> {
        let Some(GroupCommand::HandOver(step)) = GroupCommand::in_entry(entry) else {
            return known;
        };
        let mut known = known.unwrap_or_else(|| Self::before(&step));
        if matches!(known.phase, Phase::Sweeping(_)) {
            known.phase = Phase::Idle;
        }
        known.after(&step, Default::default(), Bugs::default()).or(Some(known))
    }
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
