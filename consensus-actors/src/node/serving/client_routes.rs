//! Tells remote clients which regions own their keys.
//!
//! Under sharding by range, the boundary of a region is the key of a state. A caller that may not use
//! all of these keys learns only the owners of its own.

use consensus_core::{
    effects::EffectQuery,
    scan::KeyRange,
    spans::{Layout, Routes, Span},
};

use crate::{
    base::error::{Code, Error, Result},
    group::{calls::node_request::ROUTED_KEYS_MAX, hosted::Group},
    net::access::{Intent, Principal, Reach},
    node::{Shared, access::authorization::authorize},
};

/// The longest prefix that is tried as that of a tenant, in characters.
const PREFIX_MAX: usize = 256;

/// What one caller may learn about the routes of a group.
pub(super) struct RouteView<'a> {
    pub(super) node: &'a Shared,
    pub(super) caller: &'a Principal,
    pub(super) group: &'a Group,
}

impl RouteView<'_> {
    /// Refuses a caller that may not learn all routes.
    pub(super) fn check_all(&self, routes: &Routes) -> Result {
        let mut boundaries = routes.owners.parts().skip(1).map(|(span, _)| span.start);
        if routes.layout == Layout::Hash
            || self.may_scan("")
            || boundaries.all(|boundary| self.may_use(&boundary))
        {
            return Ok(());
        }
        let message = "the boundaries of regions are keys of other callers; update this client";
        Err(Error::new(Code::Forbidden, message))
    }

    /// Returns the routes for those of `keys` that the caller may use, and for its keys around them.
    pub(super) fn near(&self, routes: &Routes, keys: &[String]) -> Routes {
        let mut known = Routes::new(routes.layout, &self.group.name);
        for key in keys.iter().take(ROUTED_KEYS_MAX) {
            let Some(own) = self.own_span(key) else { continue };
            for (span, owner) in routes.owners.within(&own) {
                known.learn(&span, owner);
            }
        }
        known
    }

    /// Returns whether a query asks if a region owns a span that reaches beyond the caller's keys.
    /// The answers to many of these would reveal where the region ends.
    pub(super) fn is_probe(&self, query: &[u8]) -> bool {
        if self.group.family.as_ref().is_none_or(|family| family.layout == Layout::Hash) {
            return false;
        }
        let Some(EffectQuery::Within(span, _)) = EffectQuery::in_request(query) else {
            return false;
        };
        let is_known_edge = |edge: &String| edge.is_empty() || self.may_use(edge);
        let is_harmless = self.may_scan("")
            || self.own_span(&span.start).is_some_and(|own| own.covers(&span))
            || span.end.iter().chain([&span.start]).all(is_known_edge);
        !is_harmless
    }

    /// Returns the widest span around a key that is known to belong to the caller.
    fn own_span(&self, key: &str) -> Option<Span> {
        let ends = key.char_indices().map(|(at, character)| at + character.len_utf8());
        let mut prefixes = ends.take(PREFIX_MAX).map(|end| &key[..end]);
        match prefixes.find(|prefix| self.may_scan(prefix)) {
            Some(prefix) => Some(Span::with_prefix(prefix)),
            None => self.may_use(key).then(|| Span::at(key.to_owned())),
        }
    }

    fn may_scan(&self, prefix: &str) -> bool {
        let range = KeyRange { prefix: prefix.to_owned(), ..KeyRange::default() };
        self.allows(&Intent::query("scan", Reach::of_scan(&range)))
    }

    /// Returns whether the caller may make any call to the state of a key.
    fn may_use(&self, key: &str) -> bool {
        let interface = self.group.kind.state.interface;
        let allows = |name, is_command| {
            self.allows(&Intent::new(name, is_command, Reach::of_key(Some(key))))
        };
        interface.queries.iter().any(|query| allows(query.name, false))
            || interface.commands.iter().any(|command| allows(command.name, true))
            || allows("events", false)
    }

    fn allows(&self, intent: &Intent<'_>) -> bool {
        authorize(self.node, self.caller, self.group, intent).is_ok()
    }
}
