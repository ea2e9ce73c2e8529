//! The deliberately wrong code of the known bugs in the layers of rows.
//! No function changes anything unless its bug is put back.

use bytes::Bytes;

use super::layers::{Layer, Layers};
use crate::base::known_bugs::KnownBug;

pub(super) fn drops_new_changes(layers: &mut Layers) {
    if KnownBug::ChangeDuringCommitLost.is_back() {
        layers.new = Layer::default();
    }
}

pub(super) fn ignores_deletion(value: Option<&Bytes>) -> bool {
    KnownBug::DeletedRowListed.is_back() && value.is_none()
}
