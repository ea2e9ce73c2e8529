//! The traits that make a struct a replicated actor. The macros implement them.
//!
//! `#[replicated]` implements all of them and [`StateMachine`]. `#[derive(Replicated)]` provides
//! the name and the protocol, and checks the fields. To do without the macros, implement
//! [`StateMachine`] and [`Replicated`] by hand.

pub(crate) mod changes;
pub(crate) mod client;
pub(crate) mod export;
pub(crate) mod family;
pub(crate) mod keyspace;
pub(crate) mod log;
pub(crate) mod lookup;
pub(crate) mod scan;
pub(crate) mod session;
pub(crate) mod simulate;
pub(crate) mod streams;

use std::{path::Path, sync::Arc};

use consensus_core::{
    Cx, StateMachine, divergence::StateDigest, eventual::Machine, internal::Description,
    replica::StateType,
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    base::json::{self, ToJson},
    config::protocols::Protocol,
    group::{
        hosted::{HostedType, StateToJson, ToolAdapter},
        named_call::{encode_command, encode_query},
        replica::Replica,
    },
    replicated::{client::Client, simulate::Sim},
    schema::{self, LockedType, recorded::Schema},
};

/// A state machine that a node can host.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a replicated actor",
    label = "not replicated",
    note = "derive `Replicated` for it, and put its commands into a `#[replicated] impl` block"
)]
pub trait Replicated: StateMachine {
    /// The typed client of a group. For a state machine written by hand it is [`Client<Self>`].
    type Client: From<Client<Self>> + Clone + Send + Sync + 'static;

    /// The state machine's stable name. It does not change when the type is renamed.
    const NAME: &'static str;

    /// The protocol that replicates the state machine, unless the configuration sets another one.
    const PROTOCOL: Protocol = Protocol::Raft;

    /// Settings of the state machine's groups, unless the configuration sets others. Names and
    /// values are written as in command-line options: `[("deadline", "2s")]`.
    const SETTINGS: &'static [(&'static str, &'static str)] = &[];

    /// Whether only the program that hosts the state may call, scan, follow or delete it.
    /// `#[replicated(program_only)]` sets it.
    const IS_PROGRAM_ONLY: bool = false;

    /// The names of the commands and queries that only the program that hosts the state may call.
    /// `#[command(program_only)]` and `#[query(program_only)]` add to it.
    const PROGRAM_ONLY_OPERATIONS: &'static [&'static str] = &[];

    /// Whether the state is one of a family, with a state for each key: see [`KeyedState`].
    #[doc(hidden)]
    const IS_KEYED: bool = false;

    /// The tables of a partition, which its lock file covers too.
    #[doc(hidden)]
    const LOCKED_TABLES: &'static [keyspace::DeclaredTable] = &[];

    /// Whether each operation begins with the key of a state, as in a group of a family.
    #[doc(hidden)]
    const HAS_KEYS: bool = false;

    /// Returns whether a text is a key of the family.
    #[doc(hidden)]
    const IS_KEY: Option<fn(&str) -> bool> = None;

    /// The state machine as an eventual group runs it, if its fields can be merged.
    #[doc(hidden)]
    const MERGE: Option<Machine> = None;

    /// The type of the events.
    #[doc(hidden)]
    const EVENT_TYPE: Option<schema::EventType> = None;

    /// The type of the items in a log.
    #[doc(hidden)]
    const LOG_TYPE: Option<schema::EventType> = None;

    /// The commands, each with the type of its reply.
    #[doc(hidden)]
    const REPLY_TYPES: &'static [(&'static str, schema::EventType)] = &[];

    /// How a group checks the releases of this type. In a family, that is the state of one key.
    #[doc(hidden)]
    const DESCRIPTION: Description = Description {
        schema: || schema_of::<Self>().text.clone(),
        judge: |recorded| schema_of::<Self>().judge(recorded),
        trusted_fields: || Some(Self::default().state_digest()?.into_skipped()),
    };

    /// The indexes of a family.
    #[doc(hidden)]
    const INDEX_TYPES: &'static [schema::IndexType] = &[];

    /// The first field that is marked `trust`.
    #[doc(hidden)]
    const TRUSTED_FIELD: Option<&'static str> = None;

    /// Adds 1, as the crate of the state does. The default has the flags of this crate, which Cargo
    /// compiles with the same profile.
    #[doc(hidden)]
    const INCREMENT: fn(u8) -> u8 = |number| number + 1;

    /// Whether the state has the logs of sagas.
    #[doc(hidden)]
    const KEEPS_SAGAS: bool = false;

    /// Replaces the usual conversion of JSON to commands.
    #[doc(hidden)]
    const TOOL_ADAPTER: Option<ToolAdapter> = None;

    /// Converts a state for an export. In a family, that is the state of one key.
    #[doc(hidden)]
    const STATE_TO_JSON: StateToJson = export::state_to_json::<Self>;

    /// Returns the digest by which replicas compare their states now and then.
    ///
    /// The derive implements it. A state machine written by hand takes part if it returns
    /// `StateDigest::of(self)`, or [`StateDigest::without`] the fields that may differ.
    fn state_digest(&self) -> Option<StateDigest> {
        None
    }

    /// Returns what [`Commands::defaults`] does.
    #[doc(hidden)]
    fn argument_defaults() -> Vec<(&'static str, &'static str, String)> {
        Vec::new()
    }

    /// Returns what converts the reply of the command or query with this name.
    #[doc(hidden)]
    fn reply_to_json(operation: &str) -> ToJson {
        let _ = operation;
        json::untyped
    }

    /// Describes the types of the replies.
    #[doc(hidden)]
    fn add_reply_schemas(schemas: &mut schema::Schemas) {
        let _ = schemas;
    }

    /// Creates a simulation of the state machine: `Counter::simulate().check()`.
    fn simulate() -> Sim<Self> {
        Sim::new()
    }
}

fn effect_types<S: Replicated>() -> schema::EffectTypes {
    schema::EffectTypes { events: S::EVENT_TYPE, log: S::LOG_TYPE }
}

fn schema_of<S: Replicated>() -> Arc<Schema> {
    Schema::of::<S>(S::argument_defaults, effect_types::<S>(), S::REPLY_TYPES)
}

fn locked_type<S: Replicated + Commands>() -> LockedType {
    LockedType::of::<S>(
        S::BODIES,
        S::defaults(),
        effect_types::<S>(),
        S::REPLY_TYPES,
        S::INDEX_TYPES,
    )
}

/// Returns the type of a state machine, with what only this crate knows about it.
const fn described_type<S: Replicated>() -> &'static StateType {
    &const {
        let mut state = *StateType::of::<S>();
        state.is_key = S::IS_KEY;
        if state.runs_user_code() {
            state.description = Some(S::DESCRIPTION);
            state.can_read = |entries| described_type::<S>().check_entries(entries);
        }
        state
    }
}

impl HostedType {
    pub(crate) const fn of<S: Replicated>() -> &'static Self {
        &const {
            let tools = match S::TOOL_ADAPTER {
                Some(adapter) => adapter,
                None => ToolAdapter {
                    encode_command: encode_command::<S>,
                    add_schemas: |arguments, replies| {
                        arguments.add_arguments::<S::Command>(true, S::PROGRAM_ONLY_OPERATIONS);
                        arguments.add_arguments::<S::Query>(false, S::PROGRAM_ONLY_OPERATIONS);
                        S::add_reply_schemas(replies);
                    },
                    operator_commands: &[],
                },
            };
            Self {
                state: described_type::<S>(),
                name: S::NAME,
                protocol: S::PROTOCOL,
                settings: S::SETTINGS,
                is_program_only: S::IS_PROGRAM_ONLY,
                program_only_operations: S::PROGRAM_ONLY_OPERATIONS,
                has_keys: S::HAS_KEYS,
                keeps_sagas: S::KEEPS_SAGAS,
                merge: S::MERGE,
                event_type: S::EVENT_TYPE,
                log_type: S::LOG_TYPE,
                indexes: S::INDEX_TYPES,
                index_definitions: S::INDEX_DEFINITIONS,
                trusted_field: S::TRUSTED_FIELD,
                overflow: if S::KEEPS_SAGAS { None } else { Some(S::INCREMENT) },
                reply_to_json: S::reply_to_json,
                digest: |state| state.typed::<S>().state_digest(),
                state_to_json: if S::KEEPS_SAGAS { export::refuse } else { S::STATE_TO_JSON },
                schema: schema::state_schema::<S>,
                operator_commands: tools.operator_commands,
                encode_command: tools.encode_command,
                encode_query: encode_query::<S>,
                add_schemas: tools.add_schemas,
                launch: Replica::<S>::launch,
                tables: &[],
            }
        }
    }

    /// Returns the type of a state of the framework that has no digest and no named operations.
    /// It leaves out the code for JSON and schemas, which would be compiled and never run.
    pub(crate) const fn of_internal<S: Replicated>() -> &'static Self {
        &const {
            assert!(S::INTERFACE.commands.is_empty() && S::INTERFACE.queries.is_empty());
            Self {
                overflow: None,
                digest: |_| None,
                state_to_json: export::refuse,
                schema: || unreachable!("a schema is only reported with a digest"),
                encode_command: |_, _| unreachable!("the interface has no commands"),
                encode_query: |_, _| unreachable!("the interface has no queries"),
                add_schemas: |_, _| {},
                ..*Self::of::<S>()
            }
        }
    }
}

/// A state of which a family has one for each key: `#[replica(keyed = String)]`.
///
/// [`Node::family`](crate::Node::family) hosts the family.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no keys",
    label = "a single state",
    note = "add `#[replica(keyed = String)]` to it, or host it with `node.host::<{Self}>(..)`"
)]
pub trait KeyedState: Replicated {
    /// The type of the keys. A key is stored as its text, from which it must parse again.
    type Key: ToString + std::str::FromStr + 'static;
}

/// A state that callers may delete: one with `#[replica(delete)]`, or a mergeable one.
#[diagnostic::on_unimplemented(
    message = "callers cannot delete a `{Self}`",
    note = "add `#[replica(delete)]` to it, or call `cx.delete()` in one of its commands"
)]
pub trait Deletable {}

#[diagnostic::do_not_recommend]
impl<S: consensus_core::eventual::Mergeable> Deletable for S {}

/// A client of the state `S`: the one that `#[replicated]` generates, or a [`Client`].
pub trait TypedClient<S: StateMachine> {
    /// Returns the client without the typed methods.
    fn untyped(client: &Self) -> &Client<S>;
}

impl<S: StateMachine> TypedClient<S> for Client<S> {
    fn untyped(client: &Self) -> &Self {
        client
    }
}

/// What `#[replicated]` adds to a state machine.
#[diagnostic::on_unimplemented(
    message = "`{Self}` derives `Replicated` but nothing says what its commands are",
    label = "no `#[replicated] impl {Self}` found",
    note = "add a block: #[replicated] impl {Self} {{ #[command] fn add(&mut self, by: i64) -> i64 \
    {{ .. }} }}",
    note = "or implement `consensus_actors::StateMachine` and `consensus_actors::Replicated` by \
    hand, without the derive"
)]
pub trait Commands: StateMachine {
    /// The typed client with a method for each command and query.
    type Client: From<Client<Self>> + Clone + Send + Sync + 'static;

    /// The names of the commands, each with a text that changes whenever the code of its method
    /// changes.
    const BODIES: &'static [(&'static str, &'static str)] = &[];

    /// The names of those commands that are procedures.
    #[doc(hidden)]
    const PROCEDURES: &'static [&'static str] = &[];

    /// Returns the arguments that a caller may omit: the command, the argument, and its default as
    /// text.
    fn defaults() -> Vec<(&'static str, &'static str, String)> {
        Vec::new()
    }

    /// Compares the commands, their arguments and the state format with a lock file that is kept
    /// with the source. For a partition, that includes its tables.
    ///
    /// `#[replica(lock = "state.lock")]` generates a test that calls this function. For a generic
    /// state, or a state machine written by hand, call it in a test of your own. With
    /// `UPDATE_STATE_LOCK=1` in the environment, it writes the file.
    ///
    /// # Panics
    /// Panics if anything has changed. The message lists each change, whether it is safe, and what
    /// makes it safe.
    fn check_lock(file: impl AsRef<Path>)
    where
        Self: Replicated,
    {
        let tables = Self::LOCKED_TABLES.iter().map(keyspace::DeclaredTable::for_lock_file);
        schema::check(Self::NAME, locked_type::<Self>(), tables.collect(), file.as_ref());
    }
}

/// A message that changes a replicated state.
pub trait Command: Into<<Self::State as StateMachine>::Command> + Send + 'static {
    /// The state machine that applies it.
    type State: Replicated;
    /// The type of the reply.
    type Reply: Serialize + DeserializeOwned + Send + 'static;

    /// The command's name in the log and over HTTP.
    const NAME: &'static str;
}

/// A message that reads a replicated state.
pub trait Query: Into<<Self::State as StateMachine>::Query> + Send + 'static {
    /// The state machine that answers it.
    type State: Replicated;
    /// The type of the reply.
    type Reply: Serialize + DeserializeOwned + Send + 'static;

    /// The query's name over HTTP.
    const NAME: &'static str;
}

/// A state machine that applies the command `C`.
pub trait Apply<C: Command<State = Self>>: Replicated {
    /// Applies a committed command.
    fn apply(&mut self, cx: &mut Cx, command: C) -> C::Reply;
}

/// A state machine that answers the query `Q`.
pub trait Answer<Q: Query<State = Self>>: Replicated {
    /// Answers a query.
    fn answer(&self, query: Q) -> Q::Reply;
}
