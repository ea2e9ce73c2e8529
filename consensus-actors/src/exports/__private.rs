//! Items that macro output uses. This is not a public API and may change in any release.

use std::io::Read;

pub use actix;
use consensus_core::encoded_fields;
pub use consensus_core::{
    self as core, Argument, Cx, Interface, Operation, ReadLevel, StateError, StateMachine,
    divergence::StateDigest,
    effects,
    eventual::{FieldError, FieldReader, FieldWriter, LawCheck, Machine, Mergeable},
    internal::{TableVisitor, Tables, read_wholly},
    is_default, read_state,
    replica::StateType,
};
pub use serde;
use serde::{Serialize, de::DeserializeOwned};

use crate::replicated::client;
pub use crate::{
    api::cli::{main, tools},
    base::error::Error,
    config::protocols::Protocol,
    exports::eventual::Delete,
    group::{
        calls::call::{Call, MayRefuse, Procedure, Reads, Transacts},
        hosted::ToolAdapter,
        replica::Replica,
    },
    node::operations::totals::TotalOf,
    replicated::{
        Answer, Apply, Command, Commands, Deletable, KeyedState, Query, Replicated, TypedClient,
        changes::{HasChanges, NoItem},
        client::{Client, remote::Connecting},
        family::Family,
        keyspace::{DeclaredTable, HostedKeyspace, KeyspaceGroups, Partition},
        lookup::{Indexed, Lookup},
        simulate::{Sim, check_merge_laws},
    },
    saga,
    saga::macro_support as steps,
    schema::{
        EventType, IndexType, Schemas, ValuePart,
        deterministic::{Deterministic, SeenTypes},
    },
};

/// Converts replies to JSON.
pub mod json {
    pub use crate::base::json::{ToJson, typed, untyped};
}

/// What `#[simulate(service = ..)]` uses.
#[cfg(feature = "simulation")]
pub mod service {
    pub use crate::testing::service::{Allowed, Fault, Options, Script, TestResult};
}

/// Keeps the test of a service.
#[cfg(feature = "simulation")]
#[doc(hidden)]
#[macro_export]
macro_rules! __if_simulation {
    ($test:item) => {
        $test
    };
}

/// Replaces the test of a service by an error, in a build of the tests.
#[cfg(not(feature = "simulation"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __if_simulation {
    ($test:item) => {
        #[cfg(test)]
        ::core::compile_error!(
            "`#[simulate(service = ..)]` needs the feature `simulation`; add it with \
             `cargo add --dev consensus-actors --features simulation`"
        );
    };
}

pub use __if_simulation as if_simulation;

/// The properties that `#[derive(Replicated)]` reads from a state type. `#[replicated]` combines
/// them with the commands to implement [`StateMachine`] and [`Replicated`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` has a `#[replicated]` block but does not derive `Replicated`",
    label = "`#[derive(Replicated)]` is missing on `{Self}`",
    note = "add it: #[derive(Clone, Default, Serialize, Deserialize, Replicated)]"
)]
pub trait Declared: Sized {
    /// What its typed client takes for an argument of the type `String`.
    type Texts;

    /// The state machine's stable name.
    const NAME: &'static str;
    /// The protocol that replicates it.
    const PROTOCOL: Protocol;
    /// The settings of its groups.
    const SETTINGS: &'static [(&'static str, &'static str)];
    /// [`StateMachine::VERSION`].
    const VERSION: u32;
    /// [`StateMachine::FORM`].
    const FORM: u32;
    /// [`StateMachine::FIELDS`].
    const FIELDS: &'static [&'static str];
    /// Whether the type is [`KeyedState`].
    const IS_KEYED: bool;
    /// Whether it is a struct of tables.
    const IS_PARTITION: bool = false;
    /// [`Replicated::LOCKED_TABLES`].
    const LOCKED_TABLES: &'static [DeclaredTable] = &[];
    /// Whether its keys are integers.
    const HAS_INTEGER_KEYS: bool = false;
    /// The first field that is marked `trust`.
    const TRUSTED_FIELD: Option<&'static str> = None;

    /// [`Replicated::MERGE`].
    const MERGE: Option<Machine> = None;

    /// The options about effects.
    const EFFECTS: effects::Options = effects::Options::NONE;
    /// The type of the events.
    const EVENT_TYPE: Option<EventType> = None;
    /// The type of the items in a log.
    const LOG_TYPE: Option<EventType> = None;

    /// Reads a state in an older format. Returns `None` if `form` is the current format.
    fn former(form: u32, state: &mut impl Read) -> Option<Result<Self, StateError>> {
        let _ = (form, state);
        None
    }

    /// Returns which fields may differ between replicas.
    fn field_trust() -> FieldTrust;

    /// [`StateMachine::field_since`].
    fn field_since(field: &str) -> u32;

    /// [`StateMachine::withhold`].
    fn withhold(&mut self, known: &[String])
    where
        Self: Serialize + Default;
}

/// The uses of a mergeable field. They share a trait, so that a wrong field causes one error.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be merged, which `protocol = eventual` needs of every field",
    label = "two nodes could change this at the same time",
    note = "use `Counter` for a number that counts, `LastWrite<{Self}>` to keep the last write, \
    `Versions<{Self}>` to keep all concurrent ones, `AddWinsSet` or `AddWinsMap`, all in \
    `consensus_actors::eventual`",
    note = "or write your own rule with `impl Merge`, or derive `Mergeable` for a struct of such \
    fields"
)]
pub trait MergeableField: Sized {
    /// [`FieldReader::field`].
    fn read(reader: &FieldReader<'_>, name: &'static str) -> Result<Self, FieldError>;

    /// [`FieldWriter::field`].
    fn write(&self, writer: &mut FieldWriter<'_>, name: &'static str) -> Result<(), FieldError>;

    /// [`Mergeable::check_laws`].
    fn check(check: &mut impl LawCheck);
}

#[diagnostic::do_not_recommend]
impl<T: Mergeable> MergeableField for T {
    fn read(reader: &FieldReader<'_>, name: &'static str) -> Result<Self, FieldError> {
        reader.field(name)
    }

    fn write(&self, writer: &mut FieldWriter<'_>, name: &'static str) -> Result<(), FieldError> {
        writer.field(name, self)
    }

    fn check(check: &mut impl LawCheck) {
        T::check_laws(check);
    }
}

/// The typed client takes only a `String` for a `String`, so that callers can write `"a".into()`.
pub enum OnlyStrings {}

/// The typed client also takes `&str` for a `String`.
pub enum AnyText {}

/// Says that a typed client takes `T` for an argument of the type `S`.
#[diagnostic::on_unimplemented(message = "expected `{S}`, found `{T}`", label = "expected `{S}`")]
pub trait Accepts<T, S> {
    /// Converts the argument.
    fn convert(argument: T) -> S;
}

impl<S> Accepts<S, S> for OnlyStrings {
    fn convert(argument: S) -> S {
        argument
    }
}

impl<T: Into<S>, S> Accepts<T, S> for AnyText {
    fn convert(argument: T) -> S {
        argument.into()
    }
}

/// Implemented for a generic state if the type parameters in its fields are deterministic.
#[diagnostic::on_unimplemented(
    message = "the type parameters of `{Self}` are not known to behave alike on every replica",
    label = "not replicable"
)]
pub trait DeterministicParameters {
    /// [`Declared::field_trust`], with what is known of the type parameters.
    fn field_trust() -> FieldTrust;
}

/// Finds out whether the key type `K` is an integer, however it is named.
pub struct KeyProbe<K>(std::marker::PhantomData<K>);

/// The answer for all other types.
pub trait OtherKey {
    /// False.
    const IS_INTEGER: bool = false;
}

impl<K> OtherKey for KeyProbe<K> {}

macro_rules! integer_keys {
    ($($integer:ty),+) => {
        $(impl KeyProbe<$integer> {
            /// Hides [`OtherKey::IS_INTEGER`].
            pub const IS_INTEGER: bool = true;
        })+
    };
}

integer_keys!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize);

/// For each field of a state: its encoded name, if known, and whether it may differ.
pub type FieldTrust = Vec<(Option<&'static str>, bool)>;

/// Finds fields under `trust` in `T`. It compiles for any `T`, so a wrong field causes one error.
pub struct TrustProbe<T: ?Sized>(std::marker::PhantomData<T>);

impl<T: Deterministic> TrustProbe<T> {
    /// Hides [`UnknownTrust::may_differ`].
    pub fn may_differ(seen: &mut SeenTypes) -> bool {
        T::may_differ(seen)
    }
}

impl TrustProbe<str> {
    /// Hides [`UnknownTrust::may_differ`].
    pub fn may_differ(_: &mut SeenTypes) -> bool {
        false
    }
}

impl<T: ?Sized> TrustProbe<T> {
    /// Returns whether `T`, which has the name of a container, is that of the standard library.
    pub fn is_container() -> bool {
        ["alloc::", "core::"].iter().any(|library| std::any::type_name::<T>().starts_with(library))
    }
}

/// The method of [`TrustProbe`] for types that are not known to be deterministic.
pub trait UnknownTrust {
    /// Returns true.
    fn may_differ(_: &mut SeenTypes) -> bool {
        true
    }
}

impl<T: ?Sized> UnknownTrust for TrustProbe<T> {}

/// Returns the digest of the fields that may not differ.
pub fn digest_without_trust(state: &impl Serialize, fields: FieldTrust) -> Option<StateDigest> {
    let skipped = fields.into_iter().filter(|(_, may_differ)| *may_differ).map(|(name, _)| name);
    StateDigest::without(state, &skipped.collect::<Option<Vec<_>>>()?)
}

/// Converts a state that was read in an older format.
///
/// # Errors
/// The error of reading the older state.
pub fn convert<F, S>(
    former: Result<F, StateError>,
    convert: impl FnOnce(F) -> S,
) -> Result<S, StateError> {
    former.map(convert)
}

/// Returns the state that was read in an older format, or reads one in the current format.
///
/// # Errors
/// The bytes do not match the format.
pub fn or_present<S: DeserializeOwned>(
    former: Option<Result<S, StateError>>,
    state: &mut impl Read,
) -> Result<S, StateError> {
    former.unwrap_or_else(|| read_state(state))
}

/// Returns the default of a type in JSON.
pub fn default_in_words<T: Default + Serialize>() -> String {
    serde_json::to_string(&T::default()).unwrap_or_else(|error| error.to_string())
}

/// Returns whether the encoded state has a field `name` that is not in `known`.
pub fn is_withheld(state: &impl Serialize, known: &[String], name: &str) -> bool {
    !known.iter().any(|known| known == name) && encoded_fields(state).contains(&name)
}

/// A reply of a `#[command(tx)]` whose type is not written as `Result<..>`. `refuses` returns
/// whether the reply refuses the transaction.
///
/// A call of `refuses` does not compile if the type is a `Result` behind another name.
pub struct ReplyOfOtherType<'a, R>(pub &'a R);

impl<T, E> ReplyOfOtherType<'_, Result<T, E>> {
    /// Hides [`RefusesIfError::refuses`]. A call does not compile.
    pub fn refuses(self) -> bool
    where
        Result<T, E>: WrittenAsResult,
    {
        self.0.is_err()
    }
}

pub use consensus_core::internal::is_error_of_result;

pub use crate::saga::guard_scope::with_guards;

/// Implemented for no type, so that the compiler reports this message.
#[diagnostic::on_unimplemented(
    message = "the reply of this `#[command(tx)]` is a `Result` behind another name",
    label = "write `{Self}` here",
    note = "an error refuses the transaction, and the macro must see that the reply can be one"
)]
pub trait WrittenAsResult {}

/// The method of [`ReplyOfOtherType`] for type parameters, and for types that are not `Result`.
pub trait RefusesIfError {
    /// Returns whether the reply is the `Err` of a `Result`. It can be one if its type is a type
    /// parameter.
    fn refuses(self) -> bool;
}

impl<R: Serialize> RefusesIfError for ReplyOfOtherType<'_, R> {
    fn refuses(self) -> bool {
        is_error_of_result(self.0)
    }
}

/// Returns the protocol that an attribute names. The macros have checked that it exists.
pub fn protocol(name: &str) -> Protocol {
    name.parse().unwrap_or_else(|()| panic!("there is no protocol {name:?}"))
}

/// Serves a command that was sent to a replica's address.
pub fn command<C: Command>(
    replica: &Replica<C::State>,
    command: C,
) -> actix::ResponseFuture<Result<C::Reply, Error>> {
    let command = command.into();
    let may_batch = <C::State as StateMachine>::may_batch(&command);
    client::respond(replica, crate::group::calls::encoding::command_request(&command), may_batch)
}

/// Serves a query that was sent to a replica's address.
pub fn query<Q: Query>(
    replica: &Replica<Q::State>,
    query: Q,
) -> actix::ResponseFuture<Result<Q::Reply, Error>> {
    client::respond(
        replica,
        crate::group::calls::encoding::query_request::<Q::State>(&query.into()),
        false,
    )
}
