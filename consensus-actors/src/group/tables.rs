//! The tables of a keyspace, as callers see them.
//!
//! Outside of its groups, the table `stock` of the keyspace `shop` is the family `shop.stock`. The
//! family `shop` has the partitions, whose commands are the procedures. Each group of a keyspace has a
//! *view* for each of these families: a [`Group`] with the same log, and the type of that family.

use std::{borrow::Cow, sync::Arc};

use consensus_core::internal::{split_table, stored_key};

use super::{
    calls::{
        pending_call::CallSink,
        table_sink::{TableSink, check_key_in_table},
    },
    hosted::{Group, HostedType},
};
use crate::{
    base::{
        error::{Error, Result},
        suggest::listed,
    },
    config::sharding::family_or_own_name,
};

/// A table with its type. The partitions have the empty name.
#[derive(Clone, Copy)]
pub(crate) struct HostedTable {
    pub(crate) name: &'static str,
    pub(crate) kind: &'static HostedType,
}

/// What a view has beyond its group.
pub(crate) struct TableView {
    /// The name under which callers know the table.
    family: String,
    pub(super) sink: Arc<TableSink>,
}

/// Returns the name of the family as which callers see a table.
pub(crate) fn family_of_table(keyspace: &str, table: &str) -> String {
    if table.is_empty() { keyspace.to_owned() } else { format!("{keyspace}.{table}") }
}

impl HostedType {
    pub(crate) fn is_keyspace(&self) -> bool {
        !self.tables.is_empty()
    }

    /// Returns the type of the state with a stored key.
    pub(crate) fn of_key(&self, key: &str) -> &Self {
        let (name, _) = split_table(key);
        self.tables.iter().find(|table| table.name == name).map_or(self, |table| table.kind)
    }

    /// Returns the table that callers mean by `family`, if this is the type of `keyspace`.
    pub(crate) fn table_named(&self, keyspace: &str, family: &str) -> Option<&'static str> {
        let name = match family.strip_prefix(keyspace)? {
            "" => "",
            rest => rest.strip_prefix('.').filter(|name| !name.is_empty())?,
        };
        self.tables.iter().map(|table| table.name).find(|known| *known == name)
    }

    /// Returns the names of the families that have the states of this keyspace.
    pub(crate) fn table_families(&self, keyspace: &str) -> Vec<String> {
        let with_states = self.tables.iter().filter(|table| !table.name.is_empty());
        with_states.map(|table| family_of_table(keyspace, table.name)).collect()
    }

    /// Returns the error for a request for the states of this keyspace that names no table.
    pub(crate) fn without_table(&self, keyspace: &str) -> Error {
        let families = self.table_families(keyspace);
        let known = listed(families.iter().map(String::as_str));
        let message = format!("{keyspace:?} is a keyspace; name one of its tables: {known}");
        Error::invalid(message)
    }
}

impl Group {
    /// Adds the views, if the group belongs to a keyspace.
    pub(crate) fn with_views(self) -> Self {
        let view_of = |&HostedTable { name: table, kind }| {
            let family = family_of_table(family_or_own_name(&self.name), table);
            let sink = Arc::new(TableSink { group: self.sink(), table });
            Arc::new(Self {
                name: self.name.clone(),
                kind,
                protocol: self.protocol,
                log: self.log.clone(),
                eventual: None,
                identity: self.identity.clone(),
                family: self.family.clone(),
                router: self.router.clone(),
                views: Vec::new(),
                view: Some(TableView { family, sink }),
            })
        };
        let views = self.kind.tables.iter().map(view_of).collect();
        Self { views, ..self }
    }

    pub(crate) fn view_of(&self, table: &str) -> Option<&Arc<Self>> {
        self.views.iter().find(|view| view.table() == Some(table))
    }

    /// Returns the table, if this is a view.
    pub(crate) fn table(&self) -> Option<&'static str> {
        self.view.as_ref().map(|view| view.sink.table)
    }

    /// Returns the name under which callers know the group, its family or its table.
    pub(crate) fn public_name(&self) -> &str {
        self.view.as_ref().map_or_else(|| family_or_own_name(&self.name), |view| &view.family)
    }

    /// Returns a caller's key as the group stores it.
    pub(crate) fn stored_key<'a>(&self, key: &'a str) -> Cow<'a, str> {
        self.table().map_or(Cow::Borrowed(key), |table| stored_key(table, key).into())
    }

    /// Refuses a caller's key that procedures could not reach, if this is a view.
    pub(super) fn check_key_in_table(&self, key: Option<&str>) -> Result {
        let Some((TableView { sink, .. }, key)) = self.view.as_ref().zip(key) else {
            return Ok(());
        };
        check_key_in_table(sink.group(), sink.table, key)
    }
}
