//! Families: a replicated state for each key, in several groups.

use std::{any::TypeId, sync::Arc};

use consensus_core::{
    Keyed, StateMachine, divergence::StateDigest, eventual::Machine, index::exactly,
};

use crate::{
    config::sharding::group_in_family,
    group::calls::pending_call::CallSink,
    replicated::{KeyedState, Replicated, client::Client},
    schema::Schemas,
};

/// A replicated state for each key: `bank.at("alice").deposit(30)`.
///
/// [`Node::family`](crate::Node::family) hosts it. The keys are spread over several groups, each with a leader and a log
/// of its own. An eventual family has no leaders, and so needs only one group.
///
/// For each `#[index]` of `S`, it has a method `by_<name>` that begins a
/// [`Lookup`](crate::index::Lookup). For each `#[total]`, it has a method `total_<name>`.
pub struct Family<S: KeyedState> {
    groups: Arc<[Client<Keyed<S>>]>,
    /// Set if the family is part of a keyspace.
    table: Option<&'static str>,
}

impl<S: KeyedState> Clone for Family<S> {
    fn clone(&self) -> Self {
        Self { groups: Arc::clone(&self.groups), table: self.table }
    }
}

impl<S: KeyedState> std::fmt::Debug for Family<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Family").field("groups", &self.groups.len()).finish_non_exhaustive()
    }
}

impl<S: KeyedState> Family<S> {
    pub(crate) fn of_groups(groups: Vec<Client<Keyed<S>>>) -> Self {
        Self { table: groups[0].sink().table(), groups: groups.into() }
    }

    pub(crate) fn sinks(&self) -> Vec<Arc<dyn CallSink>> {
        self.groups.iter().map(Client::sink).collect()
    }

    /// Returns the client of the state with this key. A key that was never used has the default
    /// state.
    pub fn at(&self, key: impl Into<S::Key>) -> S::Client {
        self.client_of(key.into().to_string()).into()
    }

    pub(super) fn client_of(&self, key: String) -> Client<S> {
        let number = group_in_family(self.table.is_some(), &key, self.groups.len());
        let group = self.groups.get(number).expect("a family has a group for each number");
        Client::for_key(group, key)
    }

    /// Returns the clients of the groups, for example to transfer their leaderships. In a sharded
    /// family these are the groups with which it was founded, without the regions that were split off.
    pub fn groups(&self) -> &[Client<Keyed<S>>] {
        &self.groups
    }
}

// Without this attribute, the compiler suggests this type whenever a type is not replicated.
#[diagnostic::do_not_recommend]
impl<S: KeyedState> Replicated for Keyed<S>
where
    Self: StateMachine,
{
    type Client = Client<Self>;

    const NAME: &'static str = S::NAME;
    const PROTOCOL: crate::config::protocols::Protocol = S::PROTOCOL;
    const SETTINGS: &'static [(&'static str, &'static str)] = S::SETTINGS;
    const IS_PROGRAM_ONLY: bool = S::IS_PROGRAM_ONLY;
    const PROGRAM_ONLY_OPERATIONS: &'static [&'static str] = S::PROGRAM_ONLY_OPERATIONS;
    const HAS_KEYS: bool = true;
    const IS_KEY: Option<fn(&str) -> bool> = Some(|text| {
        TypeId::of::<S::Key>() == TypeId::of::<String>() || exactly::<S::Key>(text).is_some()
    });
    const MERGE: Option<Machine> = S::MERGE;
    const EVENT_TYPE: Option<crate::schema::EventType> = S::EVENT_TYPE;
    const LOG_TYPE: Option<crate::schema::EventType> = S::LOG_TYPE;
    const DESCRIPTION: consensus_core::internal::Description = S::DESCRIPTION;
    const INDEX_TYPES: &'static [crate::schema::IndexType] = S::INDEX_TYPES;
    const TRUSTED_FIELD: Option<&'static str> = S::TRUSTED_FIELD;
    const INCREMENT: fn(u8) -> u8 = S::INCREMENT;
    const TOOL_ADAPTER: Option<crate::group::hosted::ToolAdapter> = S::TOOL_ADAPTER;
    const STATE_TO_JSON: crate::group::hosted::StateToJson = S::STATE_TO_JSON;

    fn state_digest(&self) -> Option<StateDigest> {
        self.states().iter().try_fold(S::default().state_digest()?, |all, (key, state)| {
            Some(all.with(key, state.state_digest()?))
        })
    }

    fn reply_to_json(operation: &str) -> crate::base::json::ToJson {
        S::reply_to_json(operation)
    }

    fn add_reply_schemas(schemas: &mut Schemas) {
        S::add_reply_schemas(schemas);
    }
}
