//! How effects move with their keys.
//!
//! Revisions stay as they are, and grow for each key. After a merge, two keys may have events with
//! the same revision. Messages never do: such a merge is refused until one of them has arrived.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{EXAMINED_MAX, Item, ItemList, Kind, Limit, Tables};
use crate::state::{
    keyed::split_key,
    ranges::{Layout, Ownership, Span, SpanMap},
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
            && receiving.is_in(receiver(message), &self.receivers)
    }
}

fn receiver(message: &Item) -> &[u8] {
    split_key(message.value()).unwrap_or_default().0
}

/// Returns whether an item moves with a span. A dead letter belongs to the state that refused it.
fn is_in(item: &Item, layout: Layout, span: Option<&Span>) -> bool {
    span.is_some_and(|span| {
        layout
            .is_in(if item.kind() == Kind::DeadLetter { receiver(item) } else { item.key() }, span)
    })
}

impl Tables {
    /// Returns the marks of a sender that may cover some of the messages from `first` on.
    pub(crate) fn marks(&self, sender: &str, first: u64) -> Vec<(Spans, u64)> {
        self.numbers
            .spans
            .marks
            .get(sender)
            .into_iter()
            .flatten()
            .filter(|it| it.1 >= first)
            .cloned()
            .collect()
    }

    pub(crate) fn add_mark(&mut self, sender: String, spans: Spans, upto: u64) {
        let marks = self.numbers.spans.marks.entry(sender).or_default();
        if !marks.iter().any(|(known, last)| *last >= upto && known.covers(&spans)) {
            marks.retain(|(known, last)| *last > upto || !spans.covers(known));
            marks.push((spans, upto));
        }
    }

    /// Returns up to which revision events are no longer retained, for each part of a span.
    pub(super) fn dropped_within(&self, span: &Span) -> impl Iterator<Item = (Span, u64)> {
        self.numbers.spans.dropped.within(span).map(|(span, it)| (span, self.dropped().max(*it)))
    }

    /// Records that a region has begun at this position.
    pub(crate) fn add_former_bound(&mut self, position: &str) {
        let bounds = &mut self.numbers.spans.former_bounds;
        bounds.retain(|bound| bound != position);
        bounds.push(position.to_owned());
        let mut bytes = 0;
        let newest = bounds.iter().rev().take(FORMER_BOUNDS_LIMIT.items).take_while(|bound| {
            bytes += bound.len();
            bytes <= FORMER_BOUNDS_LIMIT.bytes
        });
        let dropped = bounds.len() - newest.count();
        bounds.drain(..dropped);
    }

    /// Returns the positions of a span at which a subscriber's place in the events can change.
    pub(crate) fn bounds_within(&self, span: &Span) -> BTreeSet<String> {
        let former = self.numbers.spans.former_bounds.iter();
        let former = former.filter(|bound| span.contains(bound.as_bytes())).cloned();
        former.chain(self.dropped_within(span).map(|(part, _)| part.start)).collect()
    }

    /// Returns a former bound that separates two events with the same revision, if there are any.
    /// No single revision could describe the place between these two.
    pub(super) fn bound_between_ties(&self, layout: Layout, events: &[Item]) -> Option<String> {
        let mut neighbours = events.iter().zip(events.iter().skip(1));
        let (lower, upper) =
            neighbours.find(|(lower, upper)| lower.revision() == upper.revision())?;
        let [lower, upper] = [lower, upper].map(|event| layout.position(event.key()));
        let mut bounds = self.numbers.spans.former_bounds.iter();
        bounds.find(|bound| lower < **bound && **bound <= upper).cloned()
    }

    /// Adds the items of a span after `revisions` to `out`. Returns whether that were all.
    pub(crate) fn read_span(
        &self,
        layout: Layout,
        span: &Span,
        revisions: &mut [u64; 3],
        left: &mut usize,
        out: &mut Vec<Item>,
    ) -> bool {
        for (list, last) in
            [&self.events, &self.outbox, &self.dead_letters].into_iter().zip(revisions)
        {
            for (examined, item) in list.after(*last).enumerate() {
                if item.revision() > *last && (*left == 0 || examined >= EXAMINED_MAX) {
                    return false;
                }
                *last = item.revision();
                if is_in(item, layout, Some(span)) {
                    *left = left.saturating_sub(item.encoded().len());
                    out.push(item.clone());
                }
            }
        }
        true
    }

    pub(crate) fn remainder(&self, layout: Layout, span: &Span, keeps_marks: bool) -> Remainder {
        let left = [&self.outbox, &self.dead_letters].map(|list| {
            list.iter().filter(|it| is_in(it, layout, Some(span))).map(Item::revision).collect()
        });
        let mut remainder =
            Remainder { left, is_suspended: self.is_suspended(), ..Remainder::default() };
        if keeps_marks {
            (remainder.delivered, remainder.numbers) =
                (self.numbers.delivered.clone(), self.numbers.spans.clone());
        }
        self.dropped_within(span).for_each(|(span, it)| remainder.numbers.dropped.set(&span, it));
        remainder
    }

    /// Takes the items of a page.
    pub(crate) fn stage(
        &mut self,
        staged: &mut Staged,
        items: Vec<Item>,
        remainder: Option<Remainder>,
    ) -> Result<(), &'static str> {
        for item in items {
            if item.kind() == Kind::Timer { self.set_timer(&item) } else { staged.items.push(item) }
        }
        let Some(remainder) = remainder else { return Ok(()) };
        let [messages, _] = &remainder.left;
        if messages.iter().any(|it| self.outbox.find(*it).is_some()) {
            return Err("both regions have messages that wait; see `outbox list`");
        }
        staged.remainder = remainder;
        Ok(())
    }

    /// Takes over the effects of `span`. `own` is the span that the group has had so far.
    pub(crate) fn activate(
        &mut self,
        span: &Span,
        own: Option<&Span>,
        Staged { items, remainder }: Staged,
    ) {
        let Remainder { left: [messages, letters], delivered, numbers, is_suspended } = remainder;
        let (mut events, mut outbox) = (Vec::new(), Vec::new());
        for item in items {
            match item.kind() {
                Kind::Event | Kind::Deletion => events.push(item),
                Kind::Message | Kind::SinkMessage if messages.contains(&item.revision()) => {
                    outbox.push(item)
                }
                Kind::DeadLetter if letters.contains(&item.revision()) => {
                    let revision = self.next_revision();
                    self.dead_letters.push(item.with_revision(revision));
                }
                Kind::Message
                | Kind::SinkMessage
                | Kind::DeadLetter
                | Kind::Timer
                | Kind::Cancel => {}
            }
        }
        (self.events, self.outbox) = (merged(&self.events, events), merged(&self.outbox, outbox));
        for (sender, last) in delivered {
            let known = self.numbers.delivered.entry(sender).or_default();
            *known = last.max(*known);
        }
        for (sender, marks) in numbers.marks {
            for (spans, upto) in marks {
                if let Some(receivers) = spans.receivers.and(span) {
                    self.add_mark(sender.clone(), Spans { receivers, ..spans }, upto);
                }
            }
        }
        let bounds = numbers.former_bounds.into_iter();
        self.numbers
            .spans
            .former_bounds
            .extend(bounds.filter(|bound| span.contains(bound.as_bytes())));
        let mut dropped = numbers.dropped;
        own.into_iter()
            .flat_map(|it| self.dropped_within(it))
            .for_each(|(span, it)| dropped.set(&span, it));
        (self.numbers.dropped, self.numbers.spans.dropped) = (0, dropped);
        self.numbers.spans.merged_at = own.map_or(numbers.merged_at, |_| self.counter());
        // An operator may have resumed one of the two just now.
        self.numbers.is_suspended = is_suspended && (own.is_none() || self.is_suspended());
    }

    /// Removes the messages and dead letters of other groups' keys.
    pub(crate) fn keep_messages(&mut self, own: &Ownership) {
        (self.outbox, self.dead_letters) =
            (owned(&self.outbox, own), owned(&self.dead_letters, own));
        for marks in self.numbers.spans.marks.values_mut() {
            marks.retain_mut(|(it, _)| {
                own.span
                    .as_ref()
                    .and_then(|own| own.and(&it.receivers))
                    .map(|own| it.receivers = own)
                    .is_some()
            });
        }
    }

    /// Removes the events of other groups' keys.
    pub(crate) fn keep_events(&mut self, own: &Ownership) {
        self.events = owned(&self.events, own);
        let is_own = |bound: &String| own.span.iter().any(|span| span.contains(bound.as_bytes()));
        self.numbers.spans.former_bounds.retain(is_own);
    }
}

fn owned(list: &ItemList, own: &Ownership) -> ItemList {
    let mut kept = ItemList::default();
    list.iter()
        .filter(|it| is_in(it, own.layout, own.span.as_ref()))
        .for_each(|it| kept.push(it.clone()));
    kept
}

/// Merges by revision. `upper` has the higher positions, so equal revisions are in their order.
fn merged(lower: &ItemList, upper: Vec<Item>) -> ItemList {
    let (mut all, mut upper) = (ItemList::default(), upper.into_iter().peekable());
    for item in lower.iter() {
        std::iter::from_fn(|| upper.next_if(|it| it.revision() < item.revision()))
            .for_each(|it| all.push(it));
        all.push(item.clone());
    }
    upper.for_each(|it| all.push(it));
    all
}
