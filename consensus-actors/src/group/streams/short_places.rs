//! The short form of a family's cursor, whose length does not depend on that of the keys.
//!
//! A cursor has a revision for each span of keys. Here a hash stands for the bound between two spans.
//! The node that gets the cursor finds the bound again: either a region still begins there, or the
//! region around it has recorded the bound at a merge. The directory is not needed for that.

use std::{collections::BTreeMap, sync::Arc};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use consensus_core::{
    effects::EffectQuery,
    msgpack::read_value,
    spans::{Span, SpanMap},
};
use twox_hash::XxHash3_64;

use super::{
    cursor::foreign_cursor,
    reader::{DEADLINE, PendingSpan},
};
use crate::{
    base::error::{Code, Error, Result},
    group::calls::{call::Call, node_request::compact, pending_call::CallSink, router::Part},
};

/// With 48 bits, two of 5,000 bounds have the same hash in one of twenty million families.
const HASH_BYTES: usize = 6;

type BoundHash = [u8; HASH_BYTES];

/// How far the events of one root of a family were read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ShortPlaces {
    /// The last revision that was read of each span, in the order of the spans.
    revisions: Vec<u64>,
    /// The bounds between these spans.
    bounds: Vec<BoundHash>,
}

impl ShortPlaces {
    /// Adds the next span, which begins at `start`. Neighbours with one revision become one span.
    pub(super) fn push(&mut self, start: &str, revision: u64) {
        match self.revisions.last() {
            Some(last) if *last == revision => return,
            Some(_) => self.bounds.push(hash(start)),
            None => {}
        }
        self.revisions.push(revision);
    }

    pub(super) fn has_bounds(&self) -> bool {
        !self.bounds.is_empty()
    }

    /// Turns the hashes back into bounds, and returns the last revision that was read of each span,
    /// so that a stream can resume there. Fails if no region of `root` knows a bound, or if the
    /// bounds do not ascend, as those of a valid cursor do.
    pub(super) async fn expand(&self, root: &Arc<dyn CallSink>) -> Result<SpanMap<u64>> {
        let mut places = SpanMap::new(self.revisions[0]);
        if !self.has_bounds() {
            return Ok(places);
        }
        let found = find_bounds(root, &self.bounds).await?;
        // Each revision holds from its bound to the end, until the next one overwrites a part.
        let mut rest = Span::default();
        for (hash, revision) in self.bounds.iter().zip(&self.revisions[1..]) {
            let bound = found[hash].clone().ok_or_else(unknown_bound)?;
            if bound <= rest.start {
                return Err(foreign_cursor());
            }
            rest.start = bound;
            places.set(&rest, *revision);
        }
        Ok(places)
    }
}

fn hash(bound: &str) -> BoundHash {
    let [hash @ .., _, _] = XxHash3_64::oneshot(bound.as_bytes()).to_le_bytes();
    hash
}

/// The bounds that are looked for, each with its position once that is known.
type Wanted = BTreeMap<BoundHash, Option<String>>;

/// Returns the bound for each hash of a short cursor, or `None` for one that no region knows. The
/// routes have the bounds at which regions still begin. Only if some are missing there are the
/// regions asked for the bounds that merges have removed.
async fn find_bounds(root: &Arc<dyn CallSink>, hashes: &[BoundHash]) -> Result<Wanted> {
    let mut wanted = Wanted::from_iter(hashes.iter().map(|hash| (*hash, None)));
    let mut unasked = vec![PendingSpan::new(Span::default())];
    while let Some(PendingSpan { span, repeats }) = unasked.pop() {
        let parts = Part::find(root, &|_| span.clone()).await?;
        for part in &parts {
            note_if_wanted(&mut wanted, &part.span.start);
        }
        for part in parts {
            if wanted.values().all(Option::is_some) {
                return Ok(wanted);
            }
            let query = EffectQuery::FormerBounds.within(&part.span);
            let call = Call::<Vec<String>>::of_effect_query(Arc::clone(&part.sink), &query);
            match call.deadline(DEADLINE).await {
                Ok(bounds) => {
                    for bound in &bounds {
                        note_if_wanted(&mut wanted, bound);
                    }
                }
                // The routes were outdated, so the new ones may have the bound.
                Err(error) => {
                    part.recover(error, repeats).await?;
                    unasked.push(PendingSpan { span: part.span, repeats: repeats + 1 });
                }
            }
        }
    }
    Ok(wanted)
}

fn note_if_wanted(wanted: &mut Wanted, bound: &str) {
    if let Some(position) = wanted.get_mut(&hash(bound)) {
        *position = Some(bound.to_owned());
    }
}

pub(crate) fn unknown_bound() -> Error {
    let message = "this cursor names regions that were merged long ago, or that another cluster \
                   has; subscribe without it, and then read the states by a scan";
    Error::new(Code::CursorTooOld, message)
}

/// The lowest revision, and for each root how far its revisions are above that, and its hashes. After
/// a restore, all revisions are large but close to each other.
type Encoded = (u64, Vec<(Vec<u64>, Bytes)>);

/// Returns the places of all roots as a text that needs no escaping in a URL.
pub(super) fn to_text(roots: &[ShortPlaces]) -> String {
    let lowest = roots.iter().flat_map(|root| &root.revisions).copied().min().unwrap_or_default();
    let encode = |root: &ShortPlaces| {
        let offsets = root.revisions.iter().map(|revision| revision - lowest).collect();
        (offsets, Bytes::from(root.bounds.concat()))
    };
    let encoded: Encoded = (lowest, roots.iter().map(encode).collect());
    URL_SAFE_NO_PAD.encode(compact(&encoded))
}

/// Reads what [`to_text`] has written. Returns `None` if the text is damaged.
pub(super) fn from_text(text: &str) -> Option<Vec<ShortPlaces>> {
    let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
    let (lowest, roots): Encoded = read_value(&bytes).ok()?;
    let decode = |(offsets, hashes): (Vec<u64>, Bytes)| {
        // The hashes are concatenated, and the revisions are stored as offsets from the lowest one,
        // which keeps the text short.
        let (bounds, []) = hashes.as_chunks::<HASH_BYTES>() else { return None };
        let revisions = offsets.iter().map(|offset| lowest.checked_add(*offset));
        let revisions: Vec<u64> = revisions.collect::<Option<_>>()?;
        let has_revision_per_span = revisions.len() == bounds.len() + 1;
        has_revision_per_span.then(|| ShortPlaces { revisions, bounds: bounds.to_vec() })
    };
    roots.into_iter().map(decode).collect()
}

#[cfg(test)]
mod tests {
    use consensus_core::sim::Random;

    use super::*;

    // Goal: 500 regions fit into the 8 KiB that nginx allows for a line, with room for a path.
    // Method: the longest bounds, the revisions of a restored cluster, and billions of events.
    #[test]
    fn five_hundred_regions_fit_a_header() {
        for root_count in [1, 10, 500] {
            let mut roots = vec![ShortPlaces::default(); root_count];
            for region in 0..500 {
                let revision = (1 << 51) + region as u64 * 8_000_000;
                roots[region % root_count].push(&format!("{region:016384}"), revision);
            }
            assert!(to_text(&roots).len() < 7_500, "{root_count} roots");
        }
    }

    // Goal: places are read back from their text, and a text that is cut short is refused.
    #[test]
    fn text_is_read_back() {
        let mut random = Random::new(1, 1);
        for _ in 0..1_000 {
            let mut roots = vec![ShortPlaces::default(); 1 + random.below(4) as usize];
            for root in &mut roots {
                for bound in 0..=random.below(5) {
                    root.push(&bound.to_string(), random.any() >> random.below(64));
                }
            }
            let text = to_text(&roots);
            assert_eq!(from_text(&text), Some(roots));
            assert_eq!(from_text(&text[..random.below(text.len() as u64) as usize]), None);
        }
    }
}
