//! The process that takes the steps of a hand-over, one at a time, on the leader of the source.
//!
//! It reads only its own replica, and is safe without the leadership. Another process for the same
//! hand-over finds that it has begun, and ends it: by `Abort`, or after `Release` by `Activate`.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[cfg(feature = "mutants")]
use super::wrong;
use super::{Action, Given, Layout, Phase, Progress, Span, Step};
use crate::{
    base::{bug_switch::mutant, time::Time},
    contract::process::GroupId,
    state::{any_state::AnyReplica, replica::CopyCursor},
};

/// How long a step may take. A new target must first elect a leader.
const STEP_TIME_MAX: Duration = Duration::from_secs(10);

/// The length of a page. Pages grow if the copy does not catch up.
pub const PAGE_BYTES: usize = 256 << 10;

/// The maximum length of a piece, which is the part of a page that one entry carries.
const PIECE_BYTES: usize = 1_000 << 10;

/// After so many pages of changes, the pages grow.
const SMALL_CHANGE_PAGES_MAX: usize = 8;

/// After so many pages of changes the span is frozen, however many are left.
const CHANGE_PAGES_MAX: usize = 256;

/// A hand-over, as the directory has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The id. A later hand-over has a higher one.
    pub id: u64,
    /// The group that gives.
    pub source: GroupId,
    /// The name of the group that gets.
    pub target: String,
    /// What it gets.
    pub span: Span,
    /// Whether the target has a span already.
    pub is_merge: bool,
}

/// What the host of a [`HandOver`] does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Send a step to a group, with this deadline. Then pass on the reply.
    Send(GroupId, Step, Duration),
    /// Ask again soon.
    Wait,
    /// Tell the directory that the span has moved, or why it has not.
    Ended(Result<(), String>),
}

/// What the process has sent last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sent {
    Nothing,
    Begin,
    Copy,
    LastLoad,
    /// From here on, the phase of the source says what is left to do.
    Decision,
    Activate,
    Discard,
}

/// The process of one hand-over.
#[derive(Clone, Debug)]
pub struct HandOver {
    pub(super) plan: Plan,
    layout: Layout,
    freeze_max: Duration,
    page_bytes: usize,
    pub(super) sent: Sent,
    cursor: CopyCursor,
    /// What is left of the present page.
    pub(super) page: Bytes,
    /// Whether that page has all changes so far.
    pub(super) has_caught_up: bool,
    /// The number of pieces that were sent.
    pieces: u64,
    /// The number of pages that were read after all keys had been read once.
    change_pages: usize,
    pub(super) frozen_until: Option<Time>,
    failure: Option<String>,
}

impl HandOver {
    /// Prepares a hand-over, which is aborted if the span is frozen for longer than `freeze_max`.
    pub fn new(plan: Plan, layout: Layout, freeze_max: Duration) -> Self {
        Self {
            plan,
            layout,
            freeze_max,
            page_bytes: PAGE_BYTES,
            sent: Sent::Nothing,
            cursor: CopyCursor::default(),
            page: Bytes::new(),
            has_caught_up: false,
            pieces: 0,
            change_pages: 0,
            frozen_until: None,
            failure: None,
        }
    }

    /// Sets the length of pages, so that a simulation has many.
    #[must_use]
    pub fn with_page_bytes(self, page_bytes: usize) -> Self {
        Self { page_bytes, ..self }
    }

    /// Returns whether no caller would wait if the process did.
    pub fn may_pause(&self) -> bool {
        matches!(self.sent, Sent::Begin | Sent::Copy) && self.frozen_until.is_none()
    }

    /// Advances the hand-over, and returns what the host must do next. `reply` answers the step
    /// that was sent last, and is `Done` if none was sent. `source` is this node's replica of the
    /// group that gives the span.
    ///
    /// A failure before `Release` aborts the hand-over. Once `Release` or `Abort` was sent, the
    /// source's phase decides how to go on, since a step without an answer may have been applied.
    pub fn step(&mut self, now: Time, source: &mut AnyReplica, reply: Progress) -> Next {
        mutant! { if let Some(next) = wrong::step(self, source, &reply) { return next } }
        let next = match (self.sent, reply) {
            (Sent::Nothing, _) => self.begin(source),
            (Sent::Begin | Sent::Copy | Sent::LastLoad, Progress::Failed(reason)) => Err(reason),
            (Sent::Begin, _) => {
                // The source serves the span during the copy, so changed keys must be sent again.
                source.note_changes(self.plan.id, &self.plan.span);
                Ok(self.send(Sent::Copy, Action::Expect(self.plan.span.clone(), source.rules())))
            }
            (Sent::Copy, _) => self.copy(now, source),
            (Sent::LastLoad, _) => Ok(self.send(Sent::Decision, Action::Release)),
            (Sent::Activate, Progress::Done) => Ok(self.send(Sent::Decision, Action::Drop)),
            (Sent::Discard, Progress::Done) => Ok(self.aborted()),
            (Sent::Decision | Sent::Activate | Sent::Discard, _) => Ok(self.finish(source)),
        };
        match next {
            Ok(next) => next,
            Err(reason) => {
                // The directory is told this reason once the abort is complete.
                self.failure = Some(reason);
                self.finish(source)
            }
        }
    }

    pub(super) fn send(&mut self, sent: Sent, action: Action) -> Next {
        self.send_within(STEP_TIME_MAX, sent, action)
    }

    /// Returns the instruction to send `action` to the group whose log takes it, with the timeout
    /// `limit`. It stores `sent`, from which `step` later knows what the reply answers.
    fn send_within(&mut self, limit: Duration, sent: Sent, action: Action) -> Next {
        let to = match action {
            Action::Expect(..) | Action::Load { .. } | Action::Activate(_) | Action::Discard => {
                GroupId::named(&self.plan.target)
            }
            Action::Own
            | Action::Begin(_)
            | Action::Freeze
            | Action::Release
            | Action::Drop
            | Action::Abort => self.plan.source,
        };
        self.sent = sent;
        Next::Send(to, Step { id: self.plan.id, layout: self.layout, action }, limit)
    }

    /// Sends `Begin`, or ends the hand-over if another process has begun it. An error is the reason
    /// to abort.
    fn begin(&mut self, source: &AnyReplica) -> Result<Next, String> {
        if source.ownership().is_some_and(|ownership| ownership.last >= self.plan.id) {
            return Ok(self.finish(source));
        }
        // Pages carry states in this release's encoding, which the target's replicas must read.
        if !source.is_saveable() {
            return Err(
                "not all nodes can read this release's states; finish the update".to_owned()
            );
        }
        let given = Given { span: self.plan.span.clone(), to: self.plan.target.clone() };
        Ok(self.send(Sent::Begin, Action::Begin(given)))
    }

    /// Takes the next step of the copy. It sends pages until the target has caught up, then freezes
    /// the span, and then sends the last changes. Writes to a frozen span wait, so freezing late
    /// keeps their pause short. An error is the reason to abort.
    fn copy(&mut self, now: Time, source: &mut AnyReplica) -> Result<Next, String> {
        let is_frozen = self.frozen_until.is_some();
        let time_left = self.frozen_until.map_or(STEP_TIME_MAX, |until| until.since(now));
        if time_left.is_zero() {
            return Err(
                "transactions or the last changes took longer than `regions.freeze_max`".to_owned()
            );
        }
        if self.page.is_empty() {
            let should_freeze = self.has_caught_up || self.change_pages >= CHANGE_PAGES_MAX;
            if !is_frozen && should_freeze {
                self.frozen_until = Some(now + self.freeze_max);
                return Ok(self.send(Sent::Copy, Action::Freeze));
            }
            // Prepared transactions may still change the keys that they have locked.
            if is_frozen && !source.is_frozen_without_locks(self.plan.id) {
                return Ok(Next::Wait);
            }
            self.read_page(source, is_frozen)?;
        }
        Ok(self.send_piece(time_left, is_frozen))
    }

    /// Reads the next page from the source into `self.page`, from which `send_piece` sends it. The
    /// page is larger if writers wait for the frozen span, or if small pages have not caught up
    /// with the writes.
    fn read_page(&mut self, source: &mut AnyReplica, is_frozen: bool) -> Result<(), String> {
        if self.cursor.has_all_keys() {
            self.change_pages += 1;
        }
        let is_urgent = is_frozen || self.change_pages > SMALL_CHANGE_PAGES_MAX;
        let bytes = if is_urgent { 3 * self.page_bytes } else { self.page_bytes };
        (self.page, self.has_caught_up) =
            source.read_page(self.plan.id, &mut self.cursor, bytes, is_frozen)?;
        Ok(())
    }

    /// Sends the next piece of the present page to the target. A page is cut into pieces because it
    /// may be too large for one log entry. They are numbered, so that the target can refuse a late
    /// or repeated one.
    fn send_piece(&mut self, time_left: Duration, is_frozen: bool) -> Next {
        let piece_bytes_max = PIECE_BYTES.min(self.page_bytes * 16);
        let piece = self.page.split_to(self.page.len().min(piece_bytes_max));
        let number = self.pieces;
        self.pieces += 1;

        let ends_page = self.page.is_empty();
        // A frozen span gets no more changes, so this piece completes the copy. `Release` follows.
        let is_last = ends_page && is_frozen && self.has_caught_up;
        let sent = if is_last { Sent::LastLoad } else { Sent::Copy };
        self.send_within(time_left, sent, Action::Load { number, piece, ends_page, is_last })
    }

    /// Takes the next step towards the end. The hand-over is completed if the source has released
    /// the span, and is aborted otherwise. The step follows from the source's replicated phase, so
    /// this can also end a hand-over that an earlier leader has begun.
    fn finish(&mut self, source: &AnyReplica) -> Next {
        let id = self.plan.id;
        let Some(ownership) = source.ownership().filter(|ownership| ownership.last >= id) else {
            // A `Begin` may still be on its way. After `Abort` it has no effect.
            return self.send(Sent::Decision, Action::Abort);
        };
        match &ownership.phase {
            // The directory has planned a later one, so it knows how this one has ended.
            _ if ownership.last > id => self.aborted(),
            Phase::Copying(_) | Phase::Frozen(_) => self.send(Sent::Decision, Action::Abort),
            Phase::Released(counters) => self.send(Sent::Activate, Action::Activate(*counters)),
            Phase::Sweeping(_) => self.send(Sent::Decision, Action::Drop),
            // The source is done. Only a release has given it this epoch.
            _ if ownership.epoch == id => Next::Ended(Ok(())),
            // The target of an aborted merge lives on, so it must free what it has loaded.
            _ if self.plan.is_merge => self.send(Sent::Discard, Action::Discard),
            // The target of an aborted split needs no step, since the directory deletes it.
            Phase::Idle | Phase::Loading(..) | Phase::Loaded(_) => self.aborted(),
        }
    }

    fn aborted(&self) -> Next {
        let reason = self.failure.as_deref().unwrap_or("the leader has changed");
        Next::Ended(Err(reason.to_owned()))
    }
}
