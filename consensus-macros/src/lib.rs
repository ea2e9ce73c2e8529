//! The macros of `consensus-actors`, which re-exports them; depend on that crate, not on this one.
//!
//! | to | use |
//! | --- | --- |
//! | declare a replicated state | [`#[derive(Replicated)]`](derive@Replicated) |
//! | give the state commands and queries | [`#[replicated]`](macro@replicated) |
//! | change several states in one step | [`#[derive(Partition)]`](derive@Partition) |
//! | use your own type in a state | [`#[derive(Deterministic)]`](derive@Deterministic) |
//! | nest a struct in an eventually consistent state | [`#[derive(Mergeable)]`](derive@Mergeable) |
//! | make the methods of an impl block the steps of a saga | [`#[saga]`](macro@saga) |
//! | give a program its node and its command line | [`#[main]`](macro@main) |
//! | test a state or a service under simulated faults | [`#[simulate]`](macro@simulate) |
//!
//! Two macros on one type make it a replicated actor. `#[derive(Replicated)]` on the struct gives
//! the state its name and options, and checks that its fields behave the same on every replica.
//! `#[replicated]` on an impl block defines which methods are commands and queries. If one of the
//! two is missing, the other causes a compile error. [`macro@replicated`] has an example with the
//! generated code.
//!
//! Errors point at the code that causes them and say how to fix it. All errors are reported at
//! once. Generated code uses full paths, so the names in your code cannot change its meaning.
#![forbid(unsafe_code)]
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)
)]

use proc_macro::TokenStream;

mod crate_path;
mod derive;
mod duration;
mod entry;
mod error;
mod names;
mod nondeterministic_types;
mod options;
mod protocols;
mod replicated;
mod saga;
mod simulate;
mod tokens;
mod warning;

#[cfg(test)]
mod tests;

/// Makes a struct or an enum the state of a replicated actor, together with [`macro@replicated`].
///
/// The type must also be `Clone`, `Default`, `Serialize`, `Deserialize`, `Send` and own its data.
/// Every field must be `Deterministic`: a type whose operations, order of iteration and encoding
/// are the same on every replica. `HashMap`, `Instant`, `usize` and similar types are refused, and
/// the error names the type to use instead.
///
/// # Options of the type
/// In `#[replica(..)]`:
/// * `protocol = raft`, `multi_paxos`, `pbft` or `eventual`: the protocol, unless the configuration
///   names one. `eventual` needs fields of `consensus_actors::eventual`, and adds a test of their
///   rules for merging. `merge` does the same under another protocol, so that both can be chosen.
///   `zab` and `epaxos` need the Cargo feature of that name.
/// * `name = "counter"`: the state's stable name; by default the type's name in snake case.
/// * `events = Type`: commands emit events of this type. `retain(events = 1_000, bytes = "1MiB")`
///   says how many a group keeps for its subscribers.
/// * `outbox`, or `outbox(messages = 1_000, bytes = "1MiB")`: commands send messages.
/// * `delete`: callers may delete a state.
/// * `log = Type`: each state of a family has a log, to which commands append items of this type.
/// * `changes`: the family has a feed of its changes.
/// * `keyed = String`: there is a family of such states, one for each key of this type, such as an
///   account for each owner. The type must be `ToString`. `Node::family` hosts the family.
/// * `version = 2`: the version of the commands' behaviour, 1 by default. A group switches to it
///   once all its members run a release with this version. In a command, `cx.version()` returns the
///   version that the group uses.
/// * `upcast = KvV1::into_v2`: a function that converts a state of version 1. For versions after 2,
///   give each function the version that its result belongs to. Each function takes the result of
///   the previous one: `upcast(2 = KvV1::into_v2, 4 = KvV2::into_v4)`.
/// * `lock = "state.lock"`: adds a test, `counter_is_locked` for a `Counter`, which compares the
///   commands and the state with this file in the folder of the package's manifest. For each change
///   it reports whether the change is safe, and how to make it safe. With `UPDATE_STATE_LOCK=1` the
///   test writes the file. Commit the file with the source.
/// * `snapshot(every = 10_000, bytes = "64MiB", keep = 2)`: after how many entries or bytes of
///   commands a snapshot is taken, and how many are kept.
/// * `settings(deadline = "2s", pre_vote = false)`: settings of the state's groups, unless the
///   configuration says otherwise. `docs/configuration.md` lists them.
/// * `floats`: allows `f32` and `f64` in fields.
/// * `simulate`: adds a test, `counter_is_linearizable` for a `Counter`, which simulates the state
///   like [`macro@simulate`], with operations generated from their types.
/// * `crate = "path"`: the path of `consensus_actors`, if it cannot be found through the manifest.
///
/// # Options of a field
/// `#[replica(trust = "only looked up, never iterated")]` accepts a field without checking its
/// type. The reason is mandatory, for later readers of the code.
///
/// # New fields
/// A later version can add a field that serde allows to be missing: one with `#[serde(default)]`,
/// or an `Option`. The field keeps its default until the group uses that version: it is reset after
/// each command. A field is never reset if it may contain data that an earlier version stored under
/// another name. This applies to fields with `alias`, `skip`, or `rename` with two names, and to
/// all fields of a struct with `flatten`, `tag`, `from` or `into`. `#[replica(since = 2)]` on a
/// field gives the version that adds it. It is needed if nodes of the previous release cannot
/// report which fields they have. `docs/releases.md` describes all changes that are possible
/// between releases.
///
/// # Values that cannot be stored
/// `Some(())` and `Some(None)` would be read back as `None`, and are refused. The compiler warns
/// about `Option<()>` and `Option<Option<T>>` in fields, unless the field has `trust`, or the field
/// or the type has `#[allow(deprecated)]`.
///
/// # Generic types
/// The type parameters that fields use must be `Deterministic` too. This is checked where the type
/// is used. Put the serde bounds on the parameters and switch off serde's own bounds, as in
/// `#[serde(bound = "")] struct Kv<K: Key, V: Val> { .. }` with `DeserializeOwned` among the
/// supertraits of `Key` and `Val`.
#[proc_macro_derive(Replicated, attributes(replica))]
pub fn derive_replicated(item: TokenStream) -> TokenStream {
    derive::replicated(item.into()).into()
}

/// Makes a struct of tables the partition of a keyspace, together with [`macro@replicated`].
///
/// ```ignore
/// #[derive(Partition)]
/// struct Ledger {
///     accounts: Table<Account>,
///     transfers: Table<Transfer>,
/// }
/// ```
///
/// Each field is a `Table` of a keyed state. The field's name is stored with the data, so it must
/// never change. The block has methods marked `#[procedure]` or `#[query]`. See
/// `docs/partitions.md`.
///
/// The macro also implements `Clone` and `Default`, and defines `LedgerFamilies`, which has a
/// `Family` for each table.
///
/// # Options
/// `#[replica(..)]` takes `protocol`, `name`, `events`, `retain`, `outbox`, `version`, `lock`,
/// `snapshot`, `settings` and `crate`, as for [`derive@Replicated`]. `keyed` gives the type of the
/// partitions' names, which is `String` by default.
#[proc_macro_derive(Partition, attributes(replica))]
pub fn derive_partition(item: TokenStream) -> TokenStream {
    derive::partition(item.into()).into()
}

/// Merges a struct within an eventual state field by field. Derive `Deterministic` for it, too.
#[proc_macro_derive(Mergeable, attributes(replica))]
pub fn derive_mergeable(item: TokenStream) -> TokenStream {
    derive::mergeable(item.into()).into()
}

/// Declares that a type behaves the same on every replica, after checking that all of its fields
/// do.
///
/// Derive it for the types within a replicated state. A field whose type does not pass the check is
/// accepted with `#[replica(trust = "why replicas cannot differ")]`; `#[replica(floats)]` on the
/// type allows `f32` and `f64`.
///
/// ```ignore
/// #[derive(Clone, Serialize, Deserialize, Deterministic)]
/// enum Order {
///     Buy { cents: u64 },
///     Sell { cents: u64 },
/// }
/// ```
#[proc_macro_derive(Deterministic, attributes(replica))]
pub fn derive_deterministic(item: TokenStream) -> TokenStream {
    derive::deterministic(item.into()).into()
}

/// Makes the methods of an impl block the commands and queries of a replicated actor.
///
/// A method marked `#[command]` changes the state: it takes `&mut self` and owned arguments, and
/// runs on every replica, in the order of the log. `cx: &mut Cx` as its last parameter gives it a
/// clock and random numbers that are the same everywhere. A method marked `#[query]` reads the
/// state: it takes `&self`, and its answer is linearizable. Other methods are not changed. All
/// methods can still be called directly, for example in unit tests.
///
/// Arguments must be `Clone`, `Serialize`, `Deserialize` and `Send`, replies `Serialize`,
/// `Deserialize` and `Send`. A type has one such block, which must be at module level, not within a
/// function. It may have only commands or only queries.
///
/// # Options
/// Of the block, in `#[replicated(..)]`:
/// * `messages = "ops"`: the name of the messages' module; by default the type's in snake case.
/// * `pub`, `pub(crate)` and so on: the visibility of that module and the messages. By default they
///   are private to the module that contains the block.
/// * `program_only`: all methods are `program_only`, and so are scans, events and deletes.
/// * `crate = "path"`: the path of `consensus_actors`, if it cannot be found through the manifest.
///
/// Of a method, in `#[command(..)]` and `#[query(..)]`:
/// * `name = "add"`: the name in the log and over HTTP; by default the method's. Give the old name
///   to a method that you rename.
/// * `since = 2`, of a command: the command is new in this version of the state. It is refused
///   until the group uses that version.
/// * `trust = "why"`, of a command: switches off the search for code that behaves differently on
///   different replicas.
/// * `checks_first`, of a command: promises that the method has changed nothing whenever it returns
///   an `Err`. On a large state, such an error then costs no copy. The simulation tests the promise.
/// * `internal`, of a command: only timers and messages call it, by way of a `Cx<Self>`.
/// * `program_only`: only the program that hosts the state calls the method. `/v1`, `connect` and
///   the command line refuse it, and OpenAPI omits it.
/// * `tx`, of a command: it can be part of a transaction. If it returns a `Result`, an error
///   refuses the transaction, which then changes nothing. Write the type as `Result<..>`, not as an
///   alias. Queries can be part of a transaction without this option.
/// * `read = linearizable`, `lease` or `stale(max_lag = "250ms")`, of a query: how fresh the answer
///   is; linearizable by default.
///
/// Of an argument:
/// * `#[arg(default)]`: the argument may be missing, as in log entries from before it existed. It
///   then has its type's default. An argument with its default value is not encoded, so that
///   programs without this argument can still read the command.
///
/// Messages are private by default because a `pub` message may not have a private state or a
/// private reply. The typed client and its methods are always `pub`, so the client can be used
/// wherever the block's module is visible.
///
/// # Indexes
/// In a keyed state, `#[index]` marks a method `fn name(&self) -> T` by whose result callers find
/// states, with `family.by_name()`. It may also return `Option<T>`, `Vec<T>` or `BTreeSet<T>`, and
/// may be a `#[query]` too. When a release changes its results, write `#[index(version = 2)]`.
/// `#[index(program_only)]` closes it to callers from outside, as does a `program_only` query. See
/// `docs/families.md#indexes`.
///
/// `#[total]` marks a method whose results are added up over all states, for `family.total_name()`. It
/// returns an integer, or a value and an integer, perhaps in an `Option` or a `Vec`. It takes the
/// options of an index. See `docs/moments.md#totals`.
///
/// # What a command must not do
/// Its body is searched for code that behaves differently on different replicas: clocks, random
/// numbers, files, threads, the environment, hash maps, printing. The search only compares names,
/// so it does not find everything.
///
/// # Generic types
/// Put the bounds on the block. They must make every type parameter `Serialize`,
/// `DeserializeOwned`, `Clone`, `Send` and `'static`, as in `impl<K: Key, V: Val> Kv<K, V>`. A
/// message of a generic state is made with `kv::Put::new(key, value)`. Const parameters are
/// allowed, lifetimes are not.
///
/// # Expanded code
/// <details> <summary>See what becomes of a counter</summary>
///
/// ```ignore
/// #[replicated]
/// impl Counter {
///     /// Adds `by` and returns the new total.
///     #[command]
///     fn add(&mut self, by: i64) -> i64 {
///         self.value += by;
///         self.value
///     }
///
///     #[query]
///     fn get(&self) -> i64 {
///         self.value
///     }
/// }
/// ```
/// becomes the same block without the marks, and (paths shortened):
/// ```ignore
/// /// The commands and queries of [`Counter`] as messages.
/// mod counter {
///     use super::*;
///
///     /// Adds `by` and returns the new total.
///     #[derive(Clone, Serialize, Deserialize)]
///     #[serde(deny_unknown_fields)]
///     pub(super) struct Add {
///         /// The argument `by`.
///         pub by: i64,
///     }
///
///     /// The query `get`.
///     #[derive(Clone, Serialize, Deserialize)]
///     #[serde(deny_unknown_fields)]
///     pub(super) struct Get {}
///
///     // On the wire and in the log: {"add": {"by": 1}}.
///     #[derive(Serialize, Deserialize)]
///     pub enum CounterCommand {
///         #[serde(rename = "add")]
///         Add(Add),
///     }
///
///     #[derive(Serialize)]
///     #[serde(untagged)]
///     pub enum CounterReply {
///         Add(i64),
///     }
///
///     // Likewise CounterQuery and CounterAnswer.
///
///     impl Command for Add {
///         type State = Counter;
///         type Reply = i64;
///         const NAME: &'static str = "add";
///     }
///     impl From<Add> for CounterCommand { /* .. */ }
///     impl Apply<Add> for Counter {
///         fn apply(&mut self, cx: &mut Cx, message: Add) -> i64 {
///             <Counter>::add(self, message.by)
///         }
///     }
///     impl actix::Message for Add {
///         type Result = Result<i64, Error>;
///     }
///     impl actix::Handler<Add> for Replica<Counter> { /* .. */ }
///
///     // Likewise Query, From, Answer, Message and Handler for Get.
///
///     impl StateMachine for Counter {
///         type Command = CounterCommand;
///         type Reply = CounterReply;
///         type Query = CounterQuery;
///         type Answer = CounterAnswer;
///         const INTERFACE: Interface = Interface { /* names, arguments, docs */ };
///         // VERSION, FORM, FIELDS, restore and withhold are those of the derive.
///
///         fn apply(&mut self, cx: &mut Cx, message: CounterCommand) -> CounterReply {
///             match message {
///                 CounterCommand::Add(message) => {
///                     CounterReply::Add(<Counter>::add(self, message.by))
///                 }
///             }
///         }
///
///         fn answer(&self, message: CounterQuery) -> CounterAnswer { /* .. */ }
///
///         // If a command has no `Cx`, also may_batch.
///         // If there is a `#[command(tx)]`, also is_transactional and refuses.
///     }
///     impl Commands for Counter {
///         type Client = CounterClient;
///     }
///     // The name, the protocol, the settings and IS_KEYED are those of the derive.
///     impl Replicated for Counter { /* .. */ }
///
///     /// A client of a replicated [`Counter`]: a method for each command and query.
///     pub struct CounterClient(Client<Counter>);
///
///     impl CounterClient {
///         /// Finds the group `name` from a program that is no member, at any of `addresses`,
///         /// which are peer ports of its nodes. `.await` what it returns.
///         pub fn connect(
///             addresses: impl IntoIterator<Item = impl Into<String>>,
///             name: impl Into<String>,
///         ) -> Connecting<Counter> {
///             Client::connect(addresses, name)
///         }
///
///         /// Returns the client without the typed methods.
///         pub fn client(&self) -> &Client<Counter> {
///             &self.0
///         }
///
///         /// Returns the address of the actor, which takes the messages themselves.
///         pub fn addr(&self) -> Addr<Replica<Counter>> {
///             self.0.addr()
///         }
///
///         /// Adds `by` and returns the new total.
///         // With `#[command(tx)]` it would return a `Call<i64, Transacts>`, and a
///         // `Call<Result<i64, E>, MayRefuse>` if the method returned a `Result<i64, E>`.
///         pub fn add(&self, by: i64) -> Call<i64> {
///             self.0.command(Add { by })
///         }
///
///         /// Sends the query `get`.
///         pub fn get(&self) -> Call<i64> {
///             self.0.query(Get {})
///         }
///     }
///     impl Clone for CounterClient { /* .. */ }
///     impl From<Client<Counter>> for CounterClient { /* .. */ }
/// }
/// pub use counter::CounterClient;
/// ```
/// </details>
#[proc_macro_attribute]
pub fn replicated(options: TokenStream, item: TokenStream) -> TokenStream {
    replicated::expand(options.into(), item.into()).into()
}

/// Marks a method as a command, inside a [`macro@replicated`] block. It is an error elsewhere.
#[proc_macro_attribute]
pub fn command(_: TokenStream, item: TokenStream) -> TokenStream {
    error::misplaced("command", "replicated", item.into()).into()
}

/// Marks a method of a [`derive@Partition`] as a procedure, inside a [`macro@replicated`] block.
///
/// It takes the options `name`, `since`, `trust`, `internal` and `program_only` of a command. An
/// argument marked `#[arg(replies)]` is a `Vec` of the replies of the earlier calls in its
/// transaction.
#[proc_macro_attribute]
pub fn procedure(_: TokenStream, item: TokenStream) -> TokenStream {
    error::misplaced("procedure", "replicated", item.into()).into()
}

/// Marks a method as a query, inside a [`macro@replicated`] block. It is an error elsewhere.
#[proc_macro_attribute]
pub fn query(_: TokenStream, item: TokenStream) -> TokenStream {
    error::misplaced("query", "replicated", item.into()).into()
}

/// Makes an `async fn main` the main function of a node's program.
///
/// It reads the command line, the environment and the configuration, starts the runtime, calls the
/// function with the configured node, and converts its result into the exit code.
///
/// ```ignore
/// #[consensus_actors::main]
/// async fn main(node: Node) -> consensus_actors::Result {
///     node.host::<Counter>("hits").await?;
///     node.run().await
/// }
/// ```
///
/// `#[consensus_actors::main(crate = "path")]` gives the path of `consensus_actors`, if it cannot
/// be found through the manifest. The program's name is that of the binary, and its version is that
/// of the package.
#[proc_macro_attribute]
pub fn main(options: TokenStream, item: TokenStream) -> TokenStream {
    entry::expand(options.into(), item.into()).into()
}

/// Makes a function a test that simulates a cluster with a replicated state, under virtual time,
/// with many seeds and all faults.
///
/// The function takes the simulation and defines the clients' commands and queries, with closures
/// that take a random generator. With an empty body, commands and queries are generated from the
/// types of their arguments. After the function returns, the simulation runs and is checked: the
/// replies to clients must be linearizable, every command must be applied exactly once, and the
/// state must be deterministic.
///
/// ```ignore
/// #[simulate(seeds = 300, faults(crash, partition, drop, duplicate))]
/// fn counter_is_linearizable(sim: Sim<Counter>) {
///     sim.clients(4)
///         .command(|g| counter::Add { by: g.in_range(-9..=9) })
///         .query(|_| counter::Get {});
/// }
///
/// #[simulate]
/// fn kv_is_linearizable(sim: Sim<Kv>) {}
/// ```
///
/// The run of a failing seed is shortened and described in one screen, with the command that runs
/// only this seed, as in `CONSENSUS_SEED=0x2a cargo test counter_is_linearizable`, and with a page
/// that shows the run, `target/simulate/counter_is_linearizable.html`.
///
/// # Options
/// * `seeds = 100`, `nodes = 5`, `ops = 100`, `clients = 4`, `seconds = 5`: the number of runs, and
///   for each run the number of nodes, operations, concurrent clients, and seconds of virtual time.
///   These are the defaults, which take a second or two. Use `--release` for more seeds.
/// * `faults(crash, drop, ..)`: the faults that may happen; by default all. The documentation of
///   `Sim` lists them.
/// * `profile(network)`: a named set of faults. `Sim::profile` lists them.
/// * `protocols(raft, pbft)`: the protocols to simulate; by default that of the state.
/// * `crate = "path"`: the path of `consensus_actors`, if it cannot be found through the manifest.
///
/// # A whole service
/// With `service = start_function`, the test is an `async` function that runs all actors of a
/// program on simulated nodes. It has other options: see the module `consensus_actors::simulation`.
#[proc_macro_attribute]
pub fn simulate(options: TokenStream, item: TokenStream) -> TokenStream {
    simulate::expand(options.into(), item.into()).into()
}

/// Makes the methods of an impl block the steps of a saga. The type is the saga's input.
///
/// A method marked `#[step(..)]` is a step. It takes `&self`, optionally `cx: &SagaCx` with the
/// saga's services and the step's idempotency key, and the outputs of earlier steps. A parameter
/// with the name of a step takes that step's output, and makes this step wait for that one. Steps
/// that do not wait for each other run at the same time. Write the steps in an order in which they
/// could run one after another.
///
/// ```ignore
/// use consensus_actors::{
///     prelude::*,
///     saga::{SagaCx, StepOutcome, Undo},
/// };
///
/// #[derive(Clone, Serialize, Deserialize)]
/// struct PlaceOrder {
///     goods: u32,
///     cents: u64,
/// }
///
/// #[saga(version = 1, deadline = "2m")]
/// impl PlaceOrder {
///     #[step(undo = release)]
///     async fn reserve(&self, cx: &SagaCx) -> StepOutcome<Hold> {
///         cx.get::<Services>().stock.take(cx.request(), self.goods).await.into()
///     }
///
///     async fn release(&self, cx: &SagaCx) -> Undo {
///         cx.get::<Services>().stock.put_back(cx.request()).await.into()
///     }
///
///     #[step(undo = refund, timeout = "10s", retry(max = 5, backoff = "100ms..10s"))]
///     async fn charge(&self, cx: &SagaCx) -> StepOutcome<Receipt, PayError> {
///         cx.get::<Services>().bank.charge(cx.key().to_string(), self.cents).await.into()
///     }
///
///     /// Gets what `charge` brought, if that is known.
///     async fn refund(&self, cx: &SagaCx, charge: Option<&Receipt>) -> Undo {
///         cx.get::<Services>().bank.refund(cx.key().to_string(), charge.cloned()).await.into()
///     }
///
///     /// Runs when both are done; once it is done itself, nothing is undone.
///     #[step(pivot)]
///     async fn ship(
///         &self,
///         cx: &SagaCx,
///         reserve: &Hold,
///         charge: &Receipt,
///     ) -> StepOutcome<Tracking> {
///         cx.get::<Services>().carrier.book(cx.key().to_string(), reserve, charge).await.into()
///     }
///
///     /// The last step: what it brings is what the saga brings.
///     #[step(retriable)]
///     async fn mail(&self, cx: &SagaCx, ship: &Tracking) -> StepOutcome<Tracking> {
///         let mailed = cx.get::<Services>().mail.send(cx.key().to_string(), ship).await;
///         StepOutcome::called(mailed.map(|()| ship.clone()))
///     }
/// }
/// ```
///
/// The services of this example are replicated actors, whose replies convert with `.into()`: an
/// `Err` of the actor is `Rejected`, and an error of the framework is `Unknown`. The error of any
/// other client does not convert. Return `Rejected` only if the service has said no, because such a
/// step is not undone, and otherwise `StepOutcome::unknown(error)`.
///
/// The type must be `Serialize`, `Deserialize`, `Clone`, `Send`, `Sync` and own its data. The
/// outputs of steps must be `Serialize`, `Deserialize`, `Send` and `Sync`. The errors of steps must
/// be `Display`.
///
/// The macro implements `SagaDefinition` for the type.
/// `node.sagas("orders").register::<PlaceOrder>()` lets a node run its sagas, and
/// `PlaceOrder::graph().mermaid()` and `.dot()` draw the steps. Methods that are not steps and undo
/// none are not used by the saga. All methods can still be called directly, for example in unit
/// tests.
///
#[doc = include_str!("saga/options.md")]
#[proc_macro_attribute]
pub fn saga(options: TokenStream, item: TokenStream) -> TokenStream {
    saga::expand(options.into(), item.into()).into()
}

/// Marks a method as a step, inside a [`macro@saga`] block. It is an error elsewhere.
#[proc_macro_attribute]
pub fn step(_: TokenStream, item: TokenStream) -> TokenStream {
    error::misplaced("step", "saga", item.into()).into()
}
