//! Keyspaces: the typed handle, and the type with which a node hosts one.

use std::{fmt, ops::Deref, sync::Arc};

use consensus_core::{
    GroupId, Keyed,
    divergence::StateDigest,
    effects::Emits,
    internal::{Description, TableType, Tables},
    replica::{AnyState, StateType},
};
use twox_hash::XxHash3_64;

use super::{
    Commands, KeyedState, Replicated, client::Client, family::Family, locked_type, schema_of,
    streams::Subscribing,
};
use crate::{
    group::{
        calls::{pending_call::CallSink, table_sink::TableSink},
        hosted::HostedType,
        tables::HostedTable,
    },
    schema::{LockedType, recorded::Schema},
};

/// A struct of tables, whose commands are procedures. `#[derive(Partition)]` implements it.
///
/// [`Node::keyspace`](crate::Node::keyspace) hosts it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a struct of tables",
    label = "`#[derive(Partition)]` is missing",
    note = "host a keyed state with `node.family::<{Self}>(..)`"
)]
pub trait Partition: KeyedState + Commands + Tables {
    /// A struct with a [`Family`] for each table, under the table's name.
    type Families: Clone + Send + Sync + 'static;

    /// The tables, in the order of their names.
    #[doc(hidden)]
    const TABLES: &'static [DeclaredTable];

    #[doc(hidden)]
    fn families(groups: &KeyspaceGroups) -> Self::Families;

    /// Returns the result of [`HostedKeyspace::of`], which is computed once.
    #[doc(hidden)]
    fn hosted() -> &'static HostedKeyspace;
}

/// Several families in the same groups, whose states procedures change together.
///
/// `shop.at("3")` calls the procedures and queries of the partition `3`. The table `stock` is the
/// [`Family`] `shop.stock`, in which that partition has the keys that begin with `3/`.
/// `docs/partitions.md` has examples.
pub struct Keyspace<P: Partition> {
    partitions: Family<P>,
    tables: P::Families,
}

impl<P: Partition> Keyspace<P> {
    pub(crate) fn of_groups(groups: Vec<Client<Keyed<P>>>) -> Self {
        let groups = KeyspaceGroups(groups.iter().map(Client::sink).collect());
        Self { partitions: groups.family(""), tables: P::families(&groups) }
    }

    /// Returns the client of a partition, with a method for each procedure and query. The name must
    /// not have a slash.
    pub fn at(&self, partition: impl Into<P::Key>) -> <P as Replicated>::Client {
        self.partitions.at(partition)
    }

    /// Returns the partitions as a family without states, for example to reach the groups.
    pub fn partitions(&self) -> &Family<P> {
        &self.partitions
    }
}

impl<P: Partition + Emits> Keyspace<P> {
    /// Subscribes to the events that procedures emit for their partitions. Each table has its own.
    pub fn events(&self) -> Subscribing<P::Event> {
        self.partitions.events()
    }
}

impl<P: Partition> Deref for Keyspace<P> {
    type Target = P::Families;

    fn deref(&self) -> &P::Families {
        &self.tables
    }
}

impl<P: Partition> Clone for Keyspace<P> {
    fn clone(&self) -> Self {
        Self { partitions: self.partitions.clone(), tables: self.tables.clone() }
    }
}

impl<P: Partition> fmt::Debug for Keyspace<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyspace").field("partitions", &self.partitions).finish_non_exhaustive()
    }
}

/// The groups of a keyspace.
pub struct KeyspaceGroups(Vec<Arc<dyn CallSink>>);

impl KeyspaceGroups {
    /// Returns a table as a family.
    pub fn family<S: KeyedState>(&self, table: &'static str) -> Family<S> {
        let sinks = self.0.iter().map(|group| TableSink { group: Arc::clone(group), table });
        Family::of_groups(sinks.map(|sink| Client::of_sink(Arc::new(sink))).collect())
    }
}

/// A field of a partition.
pub struct DeclaredTable {
    hosted: HostedTable,
    schema: fn() -> Arc<Schema>,
    locked: fn() -> LockedType,
}

impl DeclaredTable {
    /// Describes a table with states of the type `S`.
    pub const fn of<S: KeyedState + Commands>(name: &'static str) -> Self {
        assert!(!S::IS_PARTITION, "a table has states, and cannot have partitions");
        assert!(S::MERGE.is_none(), "a table has a log, so its type cannot be an eventual one");
        let hosted = HostedTable { name, kind: HostedType::of::<Keyed<S>>() };
        Self { hosted, schema: schema_of::<S>, locked: locked_type::<S> }
    }

    pub(super) fn for_lock_file(&self) -> (&'static str, LockedType) {
        (self.hosted.name, (self.locked)())
    }
}

/// The type of a keyspace, which is joined from those of its tables when it is first used.
pub struct HostedKeyspace {
    pub(crate) kind: HostedType,
    /// The digest of each table without states.
    empty_digests: Vec<Option<StateDigest>>,
}

impl HostedKeyspace {
    /// Joins the types. Their memory is never freed.
    pub fn of<P: Partition>() -> Self {
        let partitions = HostedType::of::<Keyed<P>>();
        let tables = Vec::from_iter(P::TABLES.iter().map(|table| table.hosted));
        let types = tables.iter().map(|HostedTable { name, kind }| TableType {
            name,
            state: kind.state,
            indexes: kind.index_definitions,
        });
        let mut state = StateType::of_keyspace::<P>(partitions.state, types.collect());
        state.description = Some(Description {
            schema: || schema_of_keyspace::<P>().text.clone(),
            judge: |recorded| schema_of_keyspace::<P>().judge(recorded),
            ..P::DESCRIPTION
        });
        let empty_digest = |HostedTable { kind, .. }: &HostedTable| {
            (kind.digest)(kind.state.replica(GroupId(0)).machine())
        };
        let empty_digests = tables.iter().map(empty_digest).collect();
        let all = [vec![HostedTable { name: "", kind: partitions }], tables].concat();
        let kind = HostedType {
            state: Box::leak(Box::new(state)),
            // The group keeps events if any of its types has some.
            event_type: all.iter().find_map(|table| table.kind.event_type),
            digest: digest_of_keyspace::<P>,
            schema: hash_of_types::<P>,
            tables: all.leak(),
            ..*partitions
        };
        Self { kind, empty_digests }
    }

    /// Returns the type as replicas know it.
    pub fn state_type(&self) -> &'static StateType {
        self.kind.state
    }
}

fn schema_of_keyspace<P: Partition>() -> Arc<Schema> {
    let tables = P::TABLES.iter().map(|table| (table.hosted.name, (table.schema)()));
    Schema::of_keyspace::<Keyspace<P>>(&schema_of::<P>(), tables.collect())
}

fn digest_of_keyspace<P: Partition>(states: &dyn AnyState) -> Option<StateDigest> {
    let states = states.as_keyspace()?;
    let mut digest = StateDigest::default();
    for (number, (table, empty)) in P::TABLES.iter().zip(&P::hosted().empty_digests).enumerate() {
        let HostedTable { name, kind } = table.hosted;
        let of_table = states.table(number).map_or_else(|| empty.clone(), kind.digest);
        digest = digest.with_table(name, of_table?);
    }
    Some(digest)
}

fn hash_of_types<P: Partition>() -> u64 {
    let hashes = P::hosted().kind.tables.iter().map(|table| (table.name, (table.kind.schema)()));
    XxHash3_64::oneshot(format!("{:?}", Vec::from_iter(hashes)).as_bytes())
}
