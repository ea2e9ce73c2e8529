//! Tells remote clients which regions own their keys.
//!
//! Under sharding by range, the boundary of a region is the key of a state. A caller that may not use
//! all of these keys learns only the owners of its own.

use consensus_core::{
    effects::EffectQuery,
    spans::{Layout, Routes, Span},
};

use crate::{
    base::error::{Code, Error, Result},
    group::{calls::node_request::ROUTED_KEYS_MAX, hosted::Group},
    net::access::{Intent, Principal, Reach},
    node::{Shared, access::authorization::authorize},
};

/// So many of a key's shortest prefixes are each tried as that of a tenant.
const SHORT_PREFIXES: usize = 256;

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
        if routes.layout != Layout::Range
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
        if self.group.family.as_ref().is_none_or(|family| family.layout != Layout::Range) {
            return false;
        }
        let Some(EffectQuery::Within(span, inner)) = EffectQuery::in_request(query) else {
            return false;
        };
        // The rule has allowed the query, and so all keys that it can list.
        let listed = match EffectQuery::in_request(&inner) {
            Some(EffectQuery::Scan(range) | EffectQuery::ScanDown(range)) => Span::of_range(&range),
            Some(EffectQuery::Lookup(lookup)) => Some(Span::with_prefix(&lookup.key_prefix)),
            Some(_) | None => None,
        };
        let is_known_edge = |edge: &String| edge.is_empty() || self.may_use(edge);
        let is_harmless = listed.is_some_and(|listed| listed.covers(&span))
            || self.may_scan("")
            || span.end.iter().chain([&span.start]).all(is_known_edge);
        !is_harmless
    }

    /// Returns the widest span around a key that is known to belong to the caller.
    fn own_span(&self, key: &str) -> Option<Span> {
        let ends = key.char_indices().map(|(at, character)| at + character.len_utf8());
        let mut prefixes = ends.map(|end| &key[..end]);
        let short = prefixes.by_ref().take(SHORT_PREFIXES).find(|prefix| self.may_scan(prefix));
        let shortest = short.or_else(|| {
            // Asking the rule about every prefix of a long key would take too long.
            let long = Vec::from_iter(prefixes);
            long.get(long.partition_point(|prefix| !self.may_scan(prefix))).copied()
        });
        match shortest {
            Some(prefix) => Some(Span::with_prefix(prefix)),
            None => self.may_use(key).then(|| Span::at(key.to_owned())),
        }
    }

    fn may_scan(&self, prefix: &str) -> bool {
        // A rule may look at the prefix or at the bounds.
        let Span { start, end } = Span::with_prefix(prefix);
        let reach = Reach::Range { prefix: prefix.to_owned(), start, end };
        self.allows(&Intent::query("scan", reach))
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
