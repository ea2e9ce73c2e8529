//! Which span a group owns, and how the entries of a hand-over change that.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Layout, Owner, Span};
use crate::{
    base::{codec::to_compact, time::WallTime},
    state::{reply::Rejection, request::MARK, versions::Versions},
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
    /// Returns the record of a root that never had a hand-over. A root is a group with which the
    /// family was founded, so it begins with all positions.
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
        // Any other group begins as the target of a split, and a target gets none of these steps.
        let is_root = matches!(step.action, Action::Own | Action::Begin(_) | Action::Abort);
        Self { span: is_root.then(Span::default), ..Self::of_root(step.layout) }
    }

    /// Returns the owners that the group `name` knows of.
    pub fn owners(&self, name: &str) -> impl Iterator<Item = (&Span, Owner)> {
        let given = self.given.as_ref().map(|given| (&given.span, given.to.clone()));
        let kept = self.span.as_ref().map(|span| (span, name.to_owned()));
        kept.into_iter().chain(given).map(|(span, name)| (span, Owner { name, epoch: self.epoch }))
    }

    /// Returns the span that the group is handing over, with its target; `None` if the group is not
    /// the source of an unfinished hand-over. With it, the host can end the hand-over even while
    /// the directory cannot be read.
    pub fn giving(&self) -> Option<&Given> {
        match &self.phase {
            Phase::Copying(given) | Phase::Frozen(given) => Some(given),
            // The target of an aborted hand-over also sweeps, but its epoch is an earlier one.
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

    /// Checks that the group serves a position now. The position is `Locked` while the caller must
    /// wait for a hand-over, and `Moved` if it belongs to another group. A frozen source still
    /// serves reads. A target that has loaded the span lets all requests wait for `Activate`, since
    /// the source may already send callers to it.
    #[inline]
    pub(crate) fn check(&self, position: &[u8], writes: bool) -> Result<(), Rejection> {
        match &self.phase {
            Phase::Frozen(given) if writes && given.span.contains(position) => {
                Err(Rejection::Locked)
            }
            Phase::Loaded(span) if span.contains(position) => Err(Rejection::Locked),
            _ if self.span.as_ref().is_some_and(|owned| owned.contains(position)) => Ok(()),
            _ => Err(Rejection::Moved),
        }
    }

    /// Checks that the group serves all positions of a span now. `Locked` means that the caller
    /// must wait for a hand-over: it writes to a frozen part, or needs a part that is loaded but
    /// not yet activated. `Moved` means that some part belongs to another group.
    pub(crate) fn check_span(&self, span: &Span, writes: bool) -> Result<(), Rejection> {
        match &self.phase {
            Phase::Frozen(given) if writes && given.span.and(span).is_some() => {
                Err(Rejection::Locked)
            }
            _ if self.span.as_ref().is_some_and(|owned| owned.covers(span)) => Ok(()),
            Phase::Loaded(incoming) if incoming.joined_to(self.span.as_ref()).covers(span) => {
                Err(Rejection::Locked)
            }
            _ => Err(Rejection::Moved),
        }
    }

    /// Returns the ownership that results from a step; `None` if the step is late, repeated or out
    /// of order, and must have no effect. A step either continues the last hand-over, or begins one
    /// with a higher id while the group is idle.
    ///
    /// `counters` are the group's present ones. `Release` records them for the target, so that the
    /// index, time and revisions of a moved key never decrease.
    pub(crate) fn after(&self, Step { id, action, .. }: &Step, counters: Counters) -> Option<Self> {
        if *id == self.last {
            return self.after_later_step(action, counters);
        }
        let may_begin = *id > self.last && self.phase == Phase::Idle;
        if !may_begin {
            return None;
        }
        let phase = self.first_phase(action)?;
        Some(Self { last: *id, phase, ..self.clone() })
    }

    /// Returns whether a key lies in the group's span, whatever the phase.
    pub(crate) fn owns(&self, key: &str) -> bool {
        self.span.as_ref().is_some_and(|span| self.layout.is_in(key.as_bytes(), span))
    }

    /// Returns the phase after the first step of a new hand-over; `None` if the step does not fit.
    /// A group's span must remain one interval, so a source gives away only its upper end, and a
    /// target takes only what adjoins its own span.
    fn first_phase(&self, action: &Action) -> Option<Phase> {
        match action {
            Action::Begin(given) => {
                let owned = self.span.as_ref()?;
                let is_upper_part = owned.covers(&given.span) && owned.end == given.span.end;
                is_upper_part.then(|| Phase::Copying(given.clone()))
            }
            Action::Expect(incoming, _) => {
                let fits = match &self.span {
                    // A merge adds the span just above the present one.
                    Some(owned) => owned.is_just_below(incoming),
                    // A split needs a new group.
                    None => self.last == 0,
                };
                fits.then(|| Phase::Loading(incoming.clone(), 0))
            }
            // This uses up the id, so that a late `Begin` or `Expect` has no effect.
            Action::Abort | Action::Discard => Some(Phase::Idle),
            Action::Own
            | Action::Load { .. }
            | Action::Freeze
            | Action::Release
            | Action::Activate(_)
            | Action::Drop => None,
        }
    }

    /// Returns the ownership after a further step of the last hand-over; `None` if the present
    /// phase does not allow the step. Only `Release` and `Activate` change the span, and they make
    /// the hand-over's id the new epoch. `Release` also records `counters`, from which the target
    /// will go on counting.
    fn after_later_step(&self, action: &Action, counters: Counters) -> Option<Self> {
        let mut next = self.clone();
        next.phase = match (action, &self.phase) {
            // The steps of the source.
            (Action::Freeze, Phase::Copying(given)) => Phase::Frozen(given.clone()),
            (Action::Abort, Phase::Copying(_) | Phase::Frozen(_)) => Phase::Idle,
            (Action::Release, Phase::Frozen(given)) => {
                next.span = self.span.as_ref()?.below(&given.span.start);
                next.epoch = self.last;
                next.given = Some(given.clone());
                Phase::Released(counters)
            }

            // The steps of the target.
            (Action::Load { number, is_last, .. }, Phase::Loading(incoming, pieces))
                if number == pieces =>
            {
                if *is_last {
                    Phase::Loaded(incoming.clone())
                } else {
                    Phase::Loading(incoming.clone(), pieces + 1)
                }
            }
            (Action::Activate(_), Phase::Loaded(incoming)) => {
                next.span = Some(incoming.joined_to(self.span.as_ref()));
                next.epoch = self.last;
                next.given = None;
                Phase::Idle
            }

            // The group that is left without the span frees its data, in as many steps as it takes.
            (Action::Drop, Phase::Released(_))
            | (Action::Discard, Phase::Loading(..) | Phase::Loaded(_)) => {
                Phase::Sweeping(String::new())
            }
            (Action::Drop | Action::Discard, Phase::Sweeping(_)) => self.phase.clone(),
            _ => return None,
        };
        Some(next)
    }

    /// Returns the reply to a step that does not fit. A step that ends a hand-over may be repeated,
    /// and counts as done if the group has come that far.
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
