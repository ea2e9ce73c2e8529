//! How effects move with their keys.
//!
//! Revisions stay as they are, and grow for each key. After a merge, two keys may have events with
//! the same revision. Messages never do: such a merge is refused until one of them has arrived.
//!
//! A *mark* says that the messages between two [`Spans`] were applied up to a revision. Marks move
//! with the receivers, so that no message is applied twice.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Item, ItemList, Kind, Limit, Tables, brake::Brake};
use crate::state::{
    items::EXAMINED_MAX,
    spans::{Layout, Ownership, Span, SpanMap},
};

/// How many former bounds a region keeps. A cursor that needs an older one is too old.
const FORMER_BOUNDS_LIMIT: Limit = Limit { items: 4_096, bytes: 1 << 20 };

/// The keys between which a delivery has all messages up to its last one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spans {
    /// The layout of the sending family.
    pub layout: Layout,
    /// The senders.
    pub senders: Span,
    /// The receivers.
    pub receivers: Span,
}

/// The numbers of a group that only hand-overs need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpanNumbers {
    /// By sender: between which keys the messages were applied, and up to which revision.
    pub(super) marks: BTreeMap<String, Vec<(Spans, u64)>>,
    /// Up to which revision events were dropped before they came here.
    pub(super) dropped: SpanMap<u64>,
    /// The counter at the last merge.
    pub(super) merged_at: u64,
    /// The positions at which regions have begun before they were merged, oldest first. A cursor has
    /// only the hashes of such positions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former_bounds: Vec<String>,
}

/// What the target learns with the last page.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Remainder {
    /// The revisions of the messages and of the dead letters that are left.
    left: [BTreeSet<u64>; 2],
    delivered: BTreeMap<String, u64>,
    numbers: SpanNumbers,
    is_suspended: bool,
    /// Release 0.1.4 could not read it, and leaves it empty.
    #[serde(default, skip_serializing_if = "crate::state::fields::is_default")]
    guards: Guards,
}

/// What keeps commands from running at the source, and must do so at the target too.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Guards {
    /// The fencing tokens that the source has seen. A family has no singletons of its own.
    tokens: BTreeMap<String, u64>,
    brake: Brake,
}

/// The events and messages of a span that the group does not own yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Staged {
    items: Vec<Item>,
    remainder: Remainder,
}

impl Spans {
    pub(crate) fn is_all(&self) -> bool {
        self.senders.is_all() && self.receivers.is_all()
    }

    fn covers(&self, other: &Self) -> bool {
        self.senders.covers(&other.senders) && self.receivers.covers(&other.receivers)
    }

    /// Returns whether a message goes from one of the senders to one of the receivers.
    pub(crate) fn has(&self, message: &Item, receiving: Layout) -> bool {
        self.layout.is_in(message.key(), &self.senders)
            && receiving.is_in(message.receiver(), &self.receivers)
    }
}

/// Returns whether an item moves with a span. A dead letter belongs to the state that refused it.
fn is_in(item: &Item, layout: Layout, span: &Span) -> bool {
    let key = if item.kind() == Kind::DeadLetter { item.receiver() } else { item.key() };
    layout.is_in(key, span)
}

impl Tables {
    /// Returns the marks of a sender that may cover some of the messages from `first` on.
    pub(crate) fn marks(&self, sender: &str, first: u64) -> Vec<(Spans, u64)> {
        let Some(marks) = self.numbers.spans.marks.get(sender) else { return Vec::new() };
        marks.iter().filter(|(_, upto)| *upto >= first).cloned().collect()
    }

    /// Records that a sender's messages within `spans` were applied up to the revision `upto`, so
    /// that a repeated delivery skips them. To keep the list short, no mark is kept that another
    /// one implies.
    pub(crate) fn add_mark(&mut self, sender: String, spans: Spans, upto: u64) {
        let marks = self.numbers.spans.marks.entry(sender).or_default();
        let is_implied =
            marks.iter().any(|(known, known_upto)| *known_upto >= upto && known.covers(&spans));
        if is_implied {
            return;
        }
        marks.retain(|(known, known_upto)| *known_upto > upto || !spans.covers(known));
        marks.push((spans, upto));
    }

    /// Returns up to which revision events are no longer retained, for each part of a span.
    pub(super) fn dropped_within(&self, span: &Span) -> impl Iterator<Item = (Span, u64)> {
        let parts = self.numbers.spans.dropped.within(span);
        parts.map(|(part, dropped_elsewhere)| (part, self.dropped().max(*dropped_elsewhere)))
    }

    /// Remembers the position at which two regions met before they were merged. A subscriber's
    /// cursor from before the merge has only the hash of that position. To resume, the subscriber
    /// asks for the former bounds, and looks for the one with that hash.
    pub(crate) fn add_former_bound(&mut self, position: &str) {
        let bounds = &mut self.numbers.spans.former_bounds;
        bounds.retain(|bound| bound != position);
        bounds.push(position.to_owned());

        // Only the newest bounds stay, as far as they fit into the limit.
        let mut kept = 0;
        let mut bytes = 0;
        for bound in bounds.iter().rev().take(FORMER_BOUNDS_LIMIT.items) {
            bytes += bound.len();
            if bytes > FORMER_BOUNDS_LIMIT.bytes {
                break;
            }
            kept += 1;
        }
        let dropped = bounds.len() - kept;
        bounds.drain(..dropped);
    }

    /// Returns the positions of a span at which a subscriber's place in the events can change.
    pub(crate) fn bounds_within(&self, span: &Span) -> BTreeSet<String> {
        let former = self.numbers.spans.former_bounds.iter();
        let former = former.filter(|bound| span.contains(bound.as_bytes())).cloned();
        former.chain(self.dropped_within(span).map(|(part, _)| part.start)).collect()
    }

    /// Finds the first two events that share a revision, and returns a position between their keys
    /// at which two regions were merged; `None` without such events or such a position. The
    /// subscriber then reads each side on its own, since a single revision cannot say that it has
    /// seen only one of the two events.
    pub(super) fn bound_between_ties(&self, layout: Layout, events: &[Item]) -> Option<String> {
        let mut neighbours = events.iter().zip(events.iter().skip(1));
        let (lower, upper) =
            neighbours.find(|(lower, upper)| lower.revision() == upper.revision())?;
        let lower_position = layout.position(lower.key());
        let upper_position = layout.position(upper.key());
        let mut bounds = self.numbers.spans.former_bounds.iter();
        bounds.find(|bound| lower_position < **bound && **bound <= upper_position).cloned()
    }

    /// Adds the next events, messages and dead letters of a span to `out`, for a page of a
    /// hand-over. Returns whether it has reached the end of all three lists. It stops earlier if
    /// `bytes_left` is used up, or if it has examined too many items.
    ///
    /// `revisions` has the last revision that was read from each list. The next call goes on there.
    pub(crate) fn read_items(
        &self,
        layout: Layout,
        span: &Span,
        revisions: &mut [u64; 3],
        bytes_left: &mut usize,
        out: &mut Vec<Item>,
    ) -> bool {
        let lists = [self.events(), self.outbox(), self.dead_letters()];
        for (list, last_read) in lists.into_iter().zip(revisions) {
            for (examined, item) in list.after(*last_read).enumerate() {
                let is_full = *bytes_left == 0 || examined >= EXAMINED_MAX;
                // The next call begins after a revision, so items that share one stay together.
                if is_full && item.revision() > *last_read {
                    return false;
                }
                *last_read = item.revision();
                if is_in(item, layout, span) {
                    *bytes_left = bytes_left.saturating_sub(item.encoded().len());
                    out.push(item.clone());
                }
            }
        }
        true
    }

    /// Returns the facts about effects that are final only once `span` is frozen, and therefore go
    /// to the target with the last page of a hand-over.
    pub(crate) fn remainder(&self, layout: Layout, span: &Span) -> Remainder {
        // Some copied items may have been removed since. The target keeps only those listed here.
        let left = [self.outbox(), self.dead_letters()].map(|list| {
            list.iter().filter(|message| is_in(message, layout, span)).map(Item::revision).collect()
        });
        let mut remainder = Remainder {
            left,
            is_suspended: self.is_suspended(),
            guards: Guards { tokens: self.numbers.tokens.clone(), brake: self.brake.clone() },
            // With these, the target skips incoming messages that this group has already applied.
            delivered: self.numbers.delivered.clone(),
            numbers: self.numbers.spans.clone(),
        };
        // With these, the target can tell a subscriber that it has missed events.
        for (part, dropped) in self.dropped_within(span) {
            remainder.numbers.dropped.set(&part, dropped);
        }
        remainder
    }

    /// Takes the items of a page at the target of a hand-over. Timers are stored at once, since
    /// they do not fire until the group owns their keys. The other items wait in `staged` for
    /// `adopt_staged`, since the hand-over may still be aborted.
    ///
    /// Only the last page has a `remainder`. An error is the reason to abort the hand-over.
    pub(crate) fn stage(
        &mut self,
        staged: &mut Staged,
        items: Vec<Item>,
        remainder: Option<Remainder>,
    ) -> Result<(), &'static str> {
        for item in items {
            if item.kind() == Kind::Timer {
                self.timers.set(&item)
            } else {
                staged.items.push(item)
            }
        }
        let Some(remainder) = remainder else { return Ok(()) };
        // These are the revisions of the messages and dead letters that the source still has.
        let [messages, _] = &remainder.left;
        // Messages are acknowledged by their revisions, so no two in an outbox may share one.
        if messages.iter().any(|revision| self.outbox.find(*revision).is_some()) {
            return Err("both regions have messages that wait; see `outbox list`");
        }
        staged.remainder = remainder;
        Ok(())
    }

    /// Moves the effects that a hand-over has staged into the tables, when the group begins to
    /// serve `span`. `previous_span` is what the group has owned so far, which is `None` for the
    /// target of a split.
    pub(crate) fn adopt_staged(
        &mut self,
        span: &Span,
        previous_span: Option<&Span>,
        Staged { items, remainder }: Staged,
    ) {
        let Remainder { left, delivered, numbers, is_suspended, guards } = remainder;
        let [messages_left, letters_left] = left;
        self.adopt_items(items, &messages_left, &letters_left);
        // A message that the source has applied must not be applied here again.
        for (sender, upto) in delivered {
            let known = self.numbers.delivered.entry(sender).or_default();
            *known = upto.max(*known);
        }
        for (singleton, token) in guards.tokens {
            self.raise_token(singleton, token);
        }
        self.brake.adopt(guards.brake);
        self.forget_settled_storm();
        self.adopt_marks(span, numbers.marks);
        let bounds =
            numbers.former_bounds.into_iter().filter(|bound| span.contains(bound.as_bytes()));
        self.numbers.spans.former_bounds.extend(bounds);

        // What this group has dropped so far must not count for the new span. So that revision
        // moves from the number for the whole group into the map by span.
        let mut dropped = numbers.dropped;
        if let Some(previous_span) = previous_span {
            for (part, revision) in self.dropped_within(previous_span) {
                dropped.set(&part, revision);
            }
        }
        self.numbers.dropped = 0;
        self.numbers.spans.dropped = dropped;

        let is_merge = previous_span.is_some();
        if is_merge {
            // The group retains more events than usual while it has some from before the merge.
            self.numbers.spans.merged_at = self.counter();
            // An operator may have resumed one of the two just now.
            self.numbers.is_suspended &= is_suspended;
        } else {
            self.numbers.spans.merged_at = numbers.merged_at;
            self.numbers.is_suspended = is_suspended;
        }
    }

    /// Adds the events, messages and dead letters that a hand-over has copied to the group's own
    /// lists. The source may have removed messages and dead letters after they were copied, so only
    /// those are kept whose revisions it still had at the end: `messages_left` and `letters_left`.
    fn adopt_items(
        &mut self,
        items: Vec<Item>,
        messages_left: &BTreeSet<u64>,
        letters_left: &BTreeSet<u64>,
    ) {
        let mut events = Vec::new();
        let mut messages = Vec::new();
        for item in items {
            match item.kind() {
                Kind::Event | Kind::Deletion => events.push(item),
                Kind::Message | Kind::SinkMessage if messages_left.contains(&item.revision()) => {
                    messages.push(item);
                }
                Kind::DeadLetter if letters_left.contains(&item.revision()) => {
                    // Operators name a dead letter by its revision, and one of this group may have
                    // the same. So it gets a new one.
                    let revision = self.next_revision();
                    self.dead_letters.push(item.with_revision(revision));
                }
                Kind::Message
                | Kind::SinkMessage
                | Kind::DeadLetter
                | Kind::Timer
                | Kind::Cancel
                | Kind::Append
                | Kind::Trim => {}
            }
        }
        self.events = merged(&self.events, events);
        self.outbox = merged(&self.outbox, messages).into();
    }

    /// Takes over the source's marks, narrowed to the receivers within `span`.
    fn adopt_marks(&mut self, span: &Span, marks_by_sender: BTreeMap<String, Vec<(Spans, u64)>>) {
        for (sender, marks) in marks_by_sender {
            for (spans, upto) in marks {
                if let Some(receivers) = spans.receivers.and(span) {
                    self.add_mark(sender.clone(), Spans { receivers, ..spans }, upto);
                }
            }
        }
    }

    /// Removes the messages and dead letters of other groups' keys, and narrows the marks to the
    /// receivers that this group owns. A source does this when it releases a span, since the target
    /// sends that span's messages from then on.
    pub(crate) fn keep_messages(&mut self, ownership: &Ownership) {
        self.outbox = owned(&self.outbox, ownership).into();
        self.dead_letters = owned(&self.dead_letters, ownership).into();
        self.forget_settled_storm();
        for marks in self.numbers.spans.marks.values_mut() {
            marks.retain_mut(|(spans, _)| {
                let Some(owned_span) = &ownership.span else { return false };
                let Some(receivers) = owned_span.and(&spans.receivers) else { return false };
                spans.receivers = receivers;
                true
            });
        }
    }

    /// Removes the events of other groups' keys.
    pub(crate) fn keep_events(&mut self, ownership: &Ownership) {
        self.events = owned(&self.events, ownership);
        let is_owned = |bound: &String| {
            ownership.span.as_ref().is_some_and(|span| span.contains(bound.as_bytes()))
        };
        self.numbers.spans.former_bounds.retain(is_owned);
    }
}

/// Returns the items of a list that belong to the group's span, which are those that it keeps after
/// a hand-over. A group without a span keeps none.
fn owned(list: &ItemList, ownership: &Ownership) -> ItemList {
    let mut kept = ItemList::default();
    let Some(span) = &ownership.span else { return kept };
    for item in list.iter() {
        if is_in(item, ownership.layout, span) {
            kept.push(item.clone());
        }
    }
    kept
}

/// Merges the items of two neighbouring spans by revision. Of two with the same revision, the one
/// from the lower span comes first. Both inputs are sorted by revision, and the result must be,
/// since events and messages are looked up by it.
fn merged(lower: &ItemList, upper: Vec<Item>) -> ItemList {
    let mut all = ItemList::default();
    let mut upper = upper.into_iter().peekable();
    for lower_item in lower.iter() {
        while let Some(earlier) = upper.next_if(|next| next.revision() < lower_item.revision()) {
            all.push(earlier);
        }
        all.push(lower_item.clone());
    }
    for upper_item in upper {
        all.push(upper_item);
    }
    all
}
