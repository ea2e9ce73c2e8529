//! Takes the place of the engine without the Cargo feature `disk`. No file can be opened.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use consensus_core::rows::Order;

use super::{Changes, Commit, FEATURE_MISSING, Format, LayerRange, Owner, RowError, Share};
use crate::surroundings::disk::File;

pub(super) struct RowFile(!);

impl RowFile {
    pub(super) fn create(file: Arc<dyn File>, owner: Owner, _: Format) -> Result<Self, RowError> {
        Self::open(file, owner)
    }

    pub(super) fn open(_: Arc<dyn File>, _: Owner) -> Result<Self, RowError> {
        Err(RowError::Unavailable(FEATURE_MISSING.to_owned()))
    }

    pub(super) fn open_unchanged(file: Arc<dyn File>, owner: Owner) -> Result<Self, RowError> {
        Self::open(file, owner)
    }

    pub(super) fn has_spilled(&self) -> bool {
        match self.0 {}
    }

    pub(super) fn add_to_checkpoint(&mut self, _: &Changes) -> Result<(), RowError> {
        match self.0 {}
    }

    pub(super) fn forget_spilled(&mut self) {}

    pub(super) fn view(&mut self) -> Result<RowView, RowError> {
        match self.0 {}
    }

    pub(super) fn commit(&mut self, _: &Changes, _: Commit) -> Result<(), RowError> {
        match self.0 {}
    }
}

pub(crate) struct RowView(!);

impl RowView {
    pub(super) fn row_bytes(&self) -> Option<u64> {
        match self.0 {}
    }

    pub(super) fn of_checkpoint(self) -> Self {
        self
    }

    pub(super) fn check(&self) -> Result<(), RowError> {
        match self.0 {}
    }

    pub(super) fn get(&self, _: &[u8]) -> Option<Bytes> {
        match self.0 {}
    }

    pub(super) fn ranges(&self, _: Range<&[u8]>, _: Order) -> Vec<LayerRange<'_>> {
        match self.0 {}
    }
}

pub(super) struct Cache(Share);

impl Cache {
    pub(super) fn new(share: Share) -> Self {
        Self(share)
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    pub(super) fn get(&mut self, _: &[u8]) -> Option<&Option<Bytes>> {
        None
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &Option<Bytes>)> {
        std::iter::empty()
    }

    pub(super) fn insert(&mut self, _: &[u8], _: Option<Bytes>) {}

    pub(super) fn update(&mut self, _: &[u8], _: Option<&Bytes>) {}

    pub(super) fn shrink(&mut self) {}
}
