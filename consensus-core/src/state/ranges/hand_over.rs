//! The process that takes the steps of a hand-over, one at a time, on the leader of the source.
//!
//! It reads only its own replica, and is safe without the leadership. Another process for the same
//! hand-over finds that it has begun, and ends it: by `Abort`, or after `Release` by `Activate`.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Action, Given, Layout, Mutant, Phase, Progress, Span, Step};
use crate::{
    base::time::Time,
    contract::process::GroupId,
    state::replica::{AnyReplica, CopyCursor},
};

/// How long a step may take. A new target must first elect a leader.
const STEP_TIME_MAX: Duration = Duration::from_secs(10);

/// The length of a page, and that of the longest piece. Pages grow if the copy does not catch up.
pub const PAGE_BYTES: usize = 256 << 10;
const PIECE_BYTES: usize = 1_000 << 10;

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
enum Sent {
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
    plan: Plan,
    layout: Layout,
    freeze_max: Duration,
    page_bytes: usize,
    sent: Sent,
    cursor: CopyCursor,
    /// What is left of the present page, and whether that page has all changes so far.
    page: Bytes,
    has_caught_up: bool,
    pieces: u64,
    change_pages: usize,
    frozen_until: Option<Time>,
    failure: Option<String>,
}

impl HandOver {
    /// Creates the process. It aborts if the span is frozen for longer than `freeze_max`.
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

    /// Takes the reply to the last step, or `Done` if none was sent. `source` is this node's replica.
    pub fn step(&mut self, now: Time, source: &mut AnyReplica, reply: Progress) -> Next {
        let next = match (self.sent, reply) {
            (Sent::Nothing, _) => self.begin(source),
            (Sent::Begin | Sent::Copy | Sent::LastLoad, Progress::Failed(reason)) => Err(reason),
            (Sent::Begin, _) => {
                source.note_changes(self.plan.id, &self.plan.span);
                Ok(self.send(Sent::Copy, Action::Expect(self.plan.span.clone(), source.rules())))
            }
            (Sent::Copy, _) => self.copy(now, source),
            (Sent::LastLoad, _) if source.range_bugs().has(Mutant::ActivatedBeforeRelease) => {
                Ok(self.send(Sent::Decision, Action::Activate(source.counters())))
            }
            (Sent::LastLoad, _) => Ok(self.send(Sent::Decision, Action::Release)),
            (Sent::Activate, Progress::Done) => Ok(self.send(Sent::Decision, Action::Drop)),
            (Sent::Activate, _) if source.range_bugs().has(Mutant::DiscardedAfterRelease) => {
                Ok(self.send(Sent::Discard, Action::Discard))
            }
            (Sent::Discard, Progress::Done) => Ok(self.aborted()),
            (Sent::Decision | Sent::Activate | Sent::Discard, _) => Ok(self.finish(source)),
        };
        next.unwrap_or_else(|reason| {
            self.failure = Some(reason);
            self.finish(source)
        })
    }

    fn send(&mut self, sent: Sent, action: Action) -> Next {
        self.send_within(STEP_TIME_MAX, sent, action)
    }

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

    fn begin(&mut self, source: &AnyReplica) -> Result<Next, String> {
        if source.ownership().is_some_and(|it| it.last >= self.plan.id) {
            return Ok(self.finish(source));
        }
        if !source.is_saveable() {
            return Err(
                "not all nodes can read this release's states; finish the update".to_owned()
            );
        }
        Ok(self.send(
            Sent::Begin,
            Action::Begin(Given { span: self.plan.span.clone(), to: self.plan.target.clone() }),
        ))
    }

    fn copy(&mut self, now: Time, source: &mut AnyReplica) -> Result<Next, String> {
        let is_frozen = self.frozen_until.is_some();
        let limit = self.frozen_until.map_or(STEP_TIME_MAX, |until| until.since(now));
        if limit.is_zero() {
            return Err(
                "transactions or the last changes took longer than `regions.freeze_max`".to_owned()
            );
        }
        if self.page.is_empty() {
            if !is_frozen && (self.has_caught_up || self.change_pages >= CHANGE_PAGES_MAX) {
                self.frozen_until = Some(now + self.freeze_max);
                return Ok(self.send(Sent::Copy, Action::Freeze));
            }
            if is_frozen && !source.is_frozen_without_locks(self.plan.id) {
                return Ok(Next::Wait);
            }
            self.change_pages += usize::from(self.cursor.has_all_keys());
            let bytes = self.page_bytes * if is_frozen || self.change_pages > 8 { 3 } else { 1 };
            (self.page, self.has_caught_up) =
                source.read_page(self.plan.id, &mut self.cursor, bytes, is_frozen)?;
        }
        let piece = self.page.split_to(self.page.len().min(PIECE_BYTES).min(self.page_bytes * 16));
        let (number, ends_page) = (self.pieces, self.page.is_empty());
        let is_last = ends_page && is_frozen && self.has_caught_up;
        self.pieces += 1;
        Ok(self.send_within(
            limit,
            if is_last { Sent::LastLoad } else { Sent::Copy },
            Action::Load { number, piece, ends_page, is_last },
        ))
    }

    fn finish(&mut self, source: &AnyReplica) -> Next {
        let id = self.plan.id;
        let Some(own) = source.ownership().filter(|it| it.last >= id) else {
            return self.send(Sent::Decision, Action::Abort);
        };
        match &own.phase {
            // The directory has planned a later one, so it knows how this one has ended.
            _ if own.last > id => self.aborted(),
            Phase::Copying(_) | Phase::Frozen(_) => self.send(Sent::Decision, Action::Abort),
            Phase::Released(counters) => self.send(Sent::Activate, Action::Activate(*counters)),
            Phase::Sweeping(_) => self.send(Sent::Decision, Action::Drop),
            _ if own.epoch == id => Next::Ended(Ok(())),
            _ if self.plan.is_merge => self.send(Sent::Discard, Action::Discard),
            // The directory deletes the new group.
            Phase::Idle | Phase::Loading(..) | Phase::Loaded(_) => self.aborted(),
        }
    }

    fn aborted(&self) -> Next {
        Next::Ended(Err(self
            .failure
            .clone()
            .unwrap_or_else(|| "the leader has changed".to_owned())))
    }
}
