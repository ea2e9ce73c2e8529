//! Which span a group owns, and how the entries of a hand-over change that.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Layout, Mutant, Owner, Span};
use crate::{
    base::{bug_switch::Bugs, codec::to_compact, time::WallTime},
    state::replica::{MARK, Rejection, Versions},
};

/// The span of a group, and its hand-over. A root that never had one has no such record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ownership {
    /// The layout of the family.
    pub layout: Layout,
    /// `None` before the group has got a span, and after it has given all of it away.
    pub span: Option<Span>,
    /// The id of the last hand-over that has changed the span.
    pub epoch: u64,
    /// The id of the last hand-over that has begun. Entries of earlier ones have no effect.
    pub last: u64,
    /// How far that one is.
    pub phase: Phase,
    /// What the hand-over `epoch` has released, if this group was its source.
    pub given: Option<Given>,
}

/// A span, and the group that gets it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Given {
    /// The span.
    pub span: Span,
    /// The name of the group.
    pub to: String,
}

/// The part of a group in a hand-over.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// None.
    Idle,
    /// The source serves the span while it is copied.
    Copying(Given),
    /// The source answers only queries for it.
    Frozen(Given),
    /// The source has decided.
    Released(Counters),
    /// The target has so many pieces of a span.
    Loading(Span, u64),
    /// The target has all of it.
    Loaded(Span),
    /// The group frees the data outside its span, from this key on.
    Sweeping(String),
}

/// The numbers that must never decrease for a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Counters {
    pub(crate) index: u64,
    pub(crate) time: WallTime,
    pub(crate) revision: u64,
}

/// What a new group takes over from the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    pub(crate) versions: Versions,
    pub(crate) fields: Vec<String>,
    pub(crate) key_lifetime: Duration,
    pub(crate) origin: u32,
    /// The time in the source's log. The target of a merge compares it with its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) time: Option<WallTime>,
}

/// An entry of a hand-over. It may be late or repeated without harm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The id of the hand-over.
    pub id: u64,
    /// The layout of the family.
    pub layout: Layout,
    /// What it does.
    pub action: Action,
}

/// See the [module](super).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the module has a table of them")]
pub enum Action {
    /// Tells a root its layout, before its first command.
    Own,
    Begin(Given),
    Expect(Span, Rules),
    /// A page is cut into pieces. `is_last` ends the copy.
    Load {
        number: u64,
        piece: Bytes,
        ends_page: bool,
        is_last: bool,
    },
    Freeze,
    Release,
    Activate(Counters),
    Drop,
    Abort,
    Discard,
}

/// The reply to a [`Step`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The step is done.
    Done,
    /// The step must be sent again, to free more data.
    Partly,
    /// The step was refused, or got no answer.
    Failed(String),
}

impl Step {
    pub(crate) const TAG: u8 = 9;

    /// Returns the step as a client sends it.
    pub fn to_request(&self) -> Bytes {
        [&[MARK, Self::TAG][..], &to_compact(self)].concat().into()
    }
}

impl Ownership {
    /// Returns the record of a root that never had a hand-over.
    pub fn of_root(layout: Layout) -> Self {
        Self {
            layout,
            span: Some(Span::default()),
            epoch: 0,
            last: 0,
            phase: Phase::Idle,
            given: None,
        }
    }

    /// Returns the record that a group has before its first step.
    pub(crate) fn before(step: &Step) -> Self {
        let is_root = matches!(step.action, Action::Own | Action::Begin(_) | Action::Abort);
        Self { span: is_root.then(Span::default), ..Self::of_root(step.layout) }
    }

    /// Returns the owners that the group `name` knows of.
    pub fn owners(&self, name: &str) -> impl Iterator<Item = (&Span, Owner)> {
        let given = self.given.as_ref().map(|it| (&it.span, it.to.clone()));
        let own = self.span.as_ref().map(|it| (it, name.to_owned()));
        own.into_iter().chain(given).map(|(span, name)| (span, Owner { name, epoch: self.epoch }))
    }

    /// Returns what the group gives away in its last hand-over, until that has ended.
    pub fn giving(&self) -> Option<&Given> {
        match &self.phase {
            Phase::Copying(given) | Phase::Frozen(given) => Some(given),
            Phase::Released(_) | Phase::Sweeping(_) if self.epoch == self.last => {
                self.given.as_ref()
            }
            Phase::Released(_)
            | Phase::Sweeping(_)
            | Phase::Idle
            | Phase::Loading(..)
            | Phase::Loaded(_) => None,
        }
    }

    /// Checks that the group serves a position now.
    #[inline]
    pub(crate) fn check(&self, position: &[u8], writes: bool) -> Result<(), Rejection> {
        match &self.phase {
            Phase::Frozen(it) if writes && it.span.contains(position) => Err(Rejection::Locked),
            Phase::Loaded(span) if span.contains(position) => Err(Rejection::Locked),
            _ if self.span.as_ref().is_some_and(|it| it.contains(position)) => Ok(()),
            _ => Err(Rejection::Moved),
        }
    }

    /// Checks the same for all positions of a span.
    pub(crate) fn check_span(&self, span: &Span, writes: bool) -> Result<(), Rejection> {
        match &self.phase {
            Phase::Frozen(it) if writes && it.span.and(span).is_some() => Err(Rejection::Locked),
            _ if self.span.as_ref().is_some_and(|it| it.covers(span)) => Ok(()),
            Phase::Loaded(new) if new.joined_to(self.span.as_ref()).covers(span) => {
                Err(Rejection::Locked)
            }
            _ => Err(Rejection::Moved),
        }
    }

    /// Returns the record after a step; `None` if the step does not fit. `counters` are the group's.
    pub(crate) fn after(
        &self,
        Step { id, action, .. }: &Step,
        counters: Counters,
        bugs: Bugs<Mutant>,
    ) -> Option<Self> {
        let (mut next, span) = (Self { last: *id, ..self.clone() }, self.span.as_ref());
        let is_new = *id > self.last && self.phase == Phase::Idle;
        next.phase = match (action, &self.phase) {
            (Action::Begin(it), _)
                if is_new && span?.covers(&it.span) && span?.end == it.span.end =>
            {
                Phase::Copying(it.clone())
            }
            (Action::Expect(new, _), _)
                if is_new
                    && span.map_or(self.last == 0, |it| it.end.as_ref() == Some(&new.start)) =>
            {
                Phase::Loading(new.clone(), 0)
            }
            (Action::Abort | Action::Discard, _) if is_new => Phase::Idle,
            _ if *id != self.last => return None,
            (Action::Load { number, is_last, .. }, Phase::Loading(new, next)) if number == next => {
                if *is_last {
                    Phase::Loaded(new.clone())
                } else {
                    Phase::Loading(new.clone(), next + 1)
                }
            }
            (Action::Load { .. }, Phase::Loaded(_)) if bugs.has(Mutant::OldLoadAccepted) => {
                self.phase.clone()
            }
            (Action::Freeze, Phase::Copying(it)) => Phase::Frozen(it.clone()),
            (Action::Abort, Phase::Frozen(it)) if bugs.has(Mutant::ReleasedAfterAbort) => {
                Phase::Copying(it.clone())
            }
            (Action::Abort, Phase::Copying(_) | Phase::Frozen(_)) => Phase::Idle,
            (Action::Release, Phase::Copying(_)) if !bugs.has(Mutant::ReleasedAfterAbort) => {
                return None;
            }
            (Action::Release, Phase::Frozen(it) | Phase::Copying(it)) => {
                (next.span, next.epoch, next.given) =
                    (span?.below(&it.span.start), *id, Some(it.clone()));
                Phase::Released(counters)
            }
            (Action::Activate(_), Phase::Loaded(new)) => {
                (next.span, next.epoch, next.given) = (Some(new.joined_to(span)), *id, None);
                Phase::Idle
            }
            (Action::Drop, Phase::Released(_))
            | (Action::Discard, Phase::Loading(..) | Phase::Loaded(_)) => {
                Phase::Sweeping(String::new())
            }
            (Action::Drop | Action::Discard, Phase::Sweeping(_)) => self.phase.clone(),
            _ => return None,
        };
        Some(next)
    }

    /// Returns the reply to a step that does not fit.
    pub(crate) fn without_effect(&self, Step { id, action, .. }: &Step) -> Progress {
        match action {
            Action::Activate(_) if self.epoch >= *id => Progress::Done,
            Action::Own | Action::Abort | Action::Drop | Action::Discard if self.last >= *id => {
                Progress::Done
            }
            _ => Progress::Failed("another leader has ended it".to_owned()),
        }
    }
}
