//! Keeps the HTTP routes that the program has added.

use std::{any::Any, sync::Mutex};

use crate::base::sync::lock;

/// Something that adds routes to the HTTP server. `api/http/user_routes.rs` implements and reads
/// it, since the types of routes belong to `api`, which this module cannot import.
pub(crate) trait RouteSource: Any + Send {}

/// The sources of the program's routes, in the order in which they were added.
#[derive(Default)]
pub(crate) struct RouteRegistry(Mutex<Vec<Box<dyn RouteSource>>>);

impl RouteRegistry {
    pub(crate) fn add(&self, source: Box<dyn RouteSource>) {
        lock(&self.0).push(source);
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.0).len()
    }

    /// Returns the sources as the type with which they were added.
    pub(crate) fn all<S: RouteSource + Clone>(&self) -> Vec<S> {
        let sources = lock(&self.0);
        sources
            .iter()
            .filter_map(|source| (&**source as &dyn Any).downcast_ref().cloned())
            .collect()
    }

    pub(in crate::node) fn clear(&self) {
        lock(&self.0).clear();
    }
}
