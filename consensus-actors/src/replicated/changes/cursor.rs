//! A consumer's place in a feed, and its text form.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use consensus_core::{logs::FeedPlace, msgpack::read_value, spans::SpanMap};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::{
    base::error::{Code, Error, Result},
    group::calls::node_request::compact,
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FeedCursor {
    /// The number of the part that the next page asks first, so that a busy one starves no other.
    pub(super) turn: usize,
    /// The places in each group with which the family was founded.
    pub(super) roots: Vec<RootPlaces>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RootPlaces {
    /// Tells the group from its namesake in another cluster, once it has answered.
    pub(super) origin: Option<u32>,
    /// `None` for the keys of which nothing was read. Spans with equal places become one.
    pub(super) places: SpanMap<Option<FeedPlace>>,
}

/// A damaged cursor, or that of another feed, would skip changes unnoticed.
fn checksum(feed: &str, encoded: &[u8]) -> [u8; 8] {
    XxHash3_64::oneshot_with_seed(XxHash3_64::oneshot(feed.as_bytes()), encoded).to_le_bytes()
}

pub(super) fn foreign_cursor() -> Error {
    let message = "this is not a cursor of this feed; pass the `next` of one of its pages";
    Error::new(Code::ForeignToken, message)
}

impl FeedCursor {
    pub(super) fn to_text(&self, feed: &str) -> String {
        let encoded = compact(self);
        URL_SAFE_NO_PAD.encode([&checksum(feed, &encoded), &encoded[..]].concat())
    }

    pub(super) fn of_text(text: &str, feed: &str) -> Result<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text.trim()).unwrap_or_default();
        let (stored_checksum, encoded) = bytes.split_first_chunk().ok_or_else(foreign_cursor)?;
        if *stored_checksum != checksum(feed, encoded) {
            return Err(foreign_cursor());
        }
        read_value(encoded).map_err(|_| foreign_cursor())
    }
}

#[cfg(test)]
mod tests {
    use consensus_core::{sim::Random, spans::Span};

    use super::*;

    // Goal: each cursor is read back from its text. A damaged one, or another feed's, is refused.
    #[test]
    fn text_is_read_back() {
        let mut random = Random::new(1, 1);
        for _ in 0..500 {
            let mut root = RootPlaces { origin: Some(random.any() as u32), ..Default::default() };
            for _ in 0..random.below(4) {
                let position = *random.pick(&["8", "a/b", "é\n"]).unwrap();
                let place = FeedPlace { after: random.any(), known: random.any() };
                root.places.set(&Span::at(position.into()), Some(place));
            }
            let cursor = FeedCursor { turn: 3, roots: vec![root] };
            let mut text = cursor.to_text("bank");
            assert_eq!(FeedCursor::of_text(&format!("{text}\r\n"), "bank"), Ok(cursor));
            assert_eq!(FeedCursor::of_text(&text, "shop"), Err(foreign_cursor()));
            text.remove(random.below(text.len() as u64) as usize);
            assert_eq!(FeedCursor::of_text(&text, "bank"), Err(foreign_cursor()));
        }
    }
}
