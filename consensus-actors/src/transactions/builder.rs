//! The typed builder of a transaction.

use std::{marker::PhantomData, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{StateMachine, client::Ask};
use serde::de::DeserializeOwned;

use super::{
    atomic_commit::CommitProtocol,
    branch::{Plan, PlannedCall},
    key::{CallersKey, two_scopes, unchanged_scope},
    procedure::{find_procedure, key_of_procedure, run_alone},
    service::ServiceBranch,
    services::TransactionServices,
};
#[cfg(feature = "simulation")]
use crate::{base::simulation::Operation, group::calls::simulated};
use crate::{
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
    },
    group::calls::step_keys,
    group::calls::{
        call::{Call, InTransaction, Procedure, Reads},
        encoding::{check_size, decode, idempotency_key, operation},
        node_request::{NodeRequest, RemoteCall, Scope},
        pending_call::CallSink,
    },
    replicated::{
        KeyedState, TypedClient,
        client::Client,
        family::Family,
        keyspace::{Keyspace, Partition},
    },
};

/// The timeout of transactions without a hosted group, unless they have their own.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// If a coordinator fails, the locks of its transactions stay until their timeouts. An attempt must
/// also not outlive its idempotency key.
const TIMEOUT_MAX: Duration = consensus_core::replica::KEY_LIFETIME;

/// A transaction: either all of its calls take effect, or none.
///
/// ```no_run
/// # use consensus_actors::{prelude::*, Family};
/// # #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
/// # #[replica(keyed = String)]
/// # struct Account { cents: u64 }
/// # #[replicated]
/// # impl Account {
/// #     #[command(tx)] fn withdraw(&mut self, cents: u64) -> Result<u64, String> {
/// #         self.cents = self.cents.checked_sub(cents).ok_or("too little")?; Ok(self.cents)
/// #     }
/// #     #[command(tx)]
/// #     fn deposit(&mut self, cents: u64) -> u64 { self.cents += cents; self.cents }
/// # }
/// # fn main() {}
/// # async fn example(bank: Family<Account>) -> consensus_actors::Result {
/// let (alice, bob) = bank
///     .transaction()
///     .call(bank.at("alice").withdraw(30))
///     .call(bank.at("bob").deposit(30))
///     .key("order-17")
///     .scope(&bank.at("alice"))
///     .timeout("2s")
///     .commit()
///     .await?;
/// # Ok(())
/// # }
/// ```
///
/// Transactions are strictly serializable. What they use is locked until they have ended: other
/// commands and queries wait. If two transactions are in each other's way, one of them is repeated.
#[must_use = "a transaction does nothing until it is committed"]
pub struct Transaction<T = ()> {
    home: Home,
    protocol: CommitProtocol,
    calls: Result<Vec<PlannedCall>>,
    /// The number of calls behind each reply.
    counts: Vec<usize>,
    key: Option<Bytes>,
    scope: Option<NamedScope>,
    timeout: Option<Duration>,
    replies: PhantomData<fn() -> T>,
}

/// The scope of an idempotency key, before all calls are known.
struct NamedScope {
    state: Arc<dyn CallSink>,
    is_transitional: bool,
}

impl NamedScope {
    fn find_in(self, calls: &[PlannedCall]) -> Result<Scope> {
        fn name_and_key(sink: &dyn CallSink) -> (&str, Option<&str>) {
            (sink.name(), sink.state().map(|(key, _)| key))
        }
        let changes_state = |call: &PlannedCall| match call {
            PlannedCall::Group { sink, .. } => {
                call.is_command() && name_and_key(&**sink) == name_and_key(&*self.state)
            }
            PlannedCall::Service { .. } => false,
        };
        let call = calls.iter().position(changes_state).ok_or_else(unchanged_scope)?;
        Ok(Scope { call, is_transitional: self.is_transitional })
    }
}

/// What a transaction knows of its node when it begins.
#[derive(Clone)]
pub(crate) enum Home {
    /// The group that stores the decision if no other group changes.
    Group(Arc<dyn CallSink>),
    /// The node. One of the groups in the transaction stores the decision.
    Node(Arc<TransactionServices>),
}

/// The reply to one call.
#[derive(Debug)]
pub struct One<R, K>(PhantomData<fn() -> (R, K)>);

/// The replies to any number of calls of the same type.
#[derive(Debug)]
pub struct Each<R, K>(PhantomData<fn() -> (R, K)>);

/// The reply to a call, or to several.
pub trait Part {
    /// What the transaction returns for it.
    type Output;

    /// Decodes it.
    ///
    /// # Errors
    /// [`Code::Undecodable`].
    fn decode(replies: &[Bytes]) -> Result<Self::Output>;
}

fn output<R: DeserializeOwned, K: InTransaction<R>>(reply: &[u8]) -> Result<K::Output> {
    let refused = || {
        let message = "a committed transaction has a reply that refuses it; use a client built \
                       from the same version as the nodes";
        Error::new(Code::Undecodable, message).having(consensus_core::Outcome::Applied)
    };
    K::output(decode(reply)?).ok_or_else(refused)
}

impl<S: StateMachine> Client<S> {
    /// Begins a transaction. Its calls may also go to other groups and families of this node.
    pub fn transaction(&self) -> Transaction {
        Transaction::new(Home::Group(self.sink()))
    }
}

impl<S: KeyedState> Family<S> {
    /// Begins a transaction. Its calls may also go to other groups and families of this node.
    pub fn transaction(&self) -> Transaction {
        let first = self.groups().first().expect("a family has at least one group");
        Transaction::new(Home::Group(first.sink()))
    }
}

impl<P: Partition> Keyspace<P> {
    /// Begins a transaction. Its calls may also go to other groups and families of this node.
    pub fn transaction(&self) -> Transaction {
        self.partitions().transaction()
    }
}

impl<R: DeserializeOwned, K: InTransaction<R>> Part for One<R, K> {
    type Output = K::Output;

    fn decode(replies: &[Bytes]) -> Result<K::Output> {
        output::<R, K>(replies.first().map(|reply| &**reply).unwrap_or_default())
    }
}

impl<R: DeserializeOwned, K: InTransaction<R>> Part for Each<R, K> {
    type Output = Vec<K::Output>;

    fn decode(replies: &[Bytes]) -> Result<Vec<K::Output>> {
        replies.iter().map(|reply| output::<R, K>(reply)).collect()
    }
}

/// The replies of a transaction: a tuple with a part for each call.
pub trait Parts {
    /// The tuple that the transaction returns.
    type Output;

    /// Decodes the replies. `counts` has the number of calls behind each part.
    ///
    /// # Errors
    /// [`Code::Undecodable`].
    fn decode(replies: &[Bytes], counts: &[usize]) -> Result<Self::Output>;
}

/// A tuple that can be longer by one part.
pub trait Append<P> {
    /// The longer tuple.
    type Longer;
}

/// Takes the replies of the next part.
fn take<'a>(replies: &mut &'a [Bytes], counts: &mut &[usize]) -> &'a [Bytes] {
    let (count, rest) = counts.split_first().map_or((0, &[][..]), |(count, rest)| (*count, rest));
    *counts = rest;
    let (part, rest) = replies.split_at(count.min(replies.len()));
    *replies = rest;
    part
}

macro_rules! tuples {
    ($(($($part:ident),*))+) => {
        $(
            impl<$($part: Part),*> Parts for ($($part,)*) {
                type Output = ($($part::Output,)*);

                #[allow(unused_mut, unused_variables, clippy::unused_unit)]
                fn decode(mut replies: &[Bytes], mut counts: &[usize]) -> Result<Self::Output> {
                    Ok(($($part::decode(take(&mut replies, &mut counts))?,)*))
                }
            }

            impl<$($part,)* P> Append<P> for ($($part,)*) {
                type Longer = ($($part,)* P,);
            }
        )+
    };
}

tuples! {
    ()
    (A)
    (A, B)
    (A, B, C)
    (A, B, C, D)
    (A, B, C, D, E)
    (A, B, C, D, E, F)
    (A, B, C, D, E, F, G)
    (A, B, C, D, E, F, G, H)
}

impl Transaction {
    /// Creates a transaction without calls.
    pub(crate) fn new(home: Home) -> Self {
        Self {
            home,
            protocol: CommitProtocol::default(),
            calls: Ok(Vec::new()),
            counts: Vec::new(),
            key: None,
            scope: None,
            timeout: None,
            replies: PhantomData,
        }
    }
}

impl<T> Transaction<T> {
    /// Adds a call: a query, or a `#[command(tx)]`. If the command returns an `Err`, the
    /// transaction is aborted.
    pub fn call<R, K>(self, call: Call<R, K>) -> Transaction<T::Longer>
    where
        T: Append<One<R, K>>,
        K: InTransaction<R>,
    {
        self.with([planned(call)])
    }

    /// Adds any number of calls of the same type. Their replies are a `Vec`.
    pub fn calls<R, K>(self, calls: impl IntoIterator<Item = Call<R, K>>) -> Transaction<T::Longer>
    where
        T: Append<Each<R, K>>,
        K: InTransaction<R>,
    {
        self.with(calls.into_iter().map(planned))
    }

    /// Ends the transaction with a procedure. Its `#[arg(replies)]` gets the replies of all earlier
    /// calls, which must not go to its own partition. If it returns an `Err`, the transaction is
    /// aborted.
    ///
    /// The idempotency [key](Self::key) belongs to the partition, so it needs no scope. Without
    /// earlier calls, this costs no more than calling the procedure.
    pub fn then<R, K>(self, procedure: Call<R, Procedure<K>>) -> Transaction<T::Longer>
    where
        T: Append<One<R, K>>,
        K: InTransaction<R>,
    {
        self.with([planned(procedure)])
    }

    /// Adds a branch of a service, such as a database.
    pub fn branch<R>(self, branch: ServiceBranch<R>) -> Transaction<T::Longer>
    where
        T: Append<One<R, Reads>>,
    {
        let ServiceBranch { name, service, prepare, request, .. } = branch;
        self.with([Ok(PlannedCall::Service { name, service, prepare, request })])
    }

    fn with<L>(self, calls: impl IntoIterator<Item = Result<PlannedCall>>) -> Transaction<L> {
        let Self { home, protocol, calls: known, mut counts, key, scope, timeout, .. } = self;
        let added: Result<Vec<PlannedCall>> = calls.into_iter().collect();
        let calls = known.and_then(|mut known| {
            let added = added?;
            counts.push(added.len());
            known.extend(added);
            Ok(known)
        });
        Transaction { home, protocol, calls, counts, key, scope, timeout, replies: PhantomData }
    }

    /// Sets the time after which the transaction is aborted: a `Duration`, or text such as `"2s"`.
    /// Default: the deadline of calls. A time of more than a day counts as a day.
    pub fn timeout(mut self, timeout: impl IntoDuration) -> Self {
        match timeout.into_duration() {
            Ok(timeout) => self.timeout = Some(timeout),
            Err(error) => self.calls = self.calls.and(Err(error)),
        }
        self
    }

    /// Sets how the decision is made. Default: two-phase commit, whose decision is stored in one of
    /// the groups. A transaction of services only can choose another protocol, and needs no group
    /// then.
    pub fn protocol(mut self, protocol: CommitProtocol) -> Self {
        self.protocol = protocol;
        self
    }

    /// Commits the transaction once for a key that the caller chooses, such as `"order-17"`. A
    /// retry with the same key and the same calls gets the first replies, for as long as the
    /// setting `idempotency_key_lifetime` keeps the key (a day by default). Other calls with that
    /// key are refused if they have the same scope, or else call the same families and groups. A
    /// timeout that is longer than the key's lifetime is shortened to it.
    ///
    /// A key with a [`scope`](Self::scope) is much faster.
    pub fn key(mut self, key: impl AsRef<str>) -> Self {
        match idempotency_key(key.as_ref()) {
            Ok(key) => self.key = Some(key),
            Err(error) => self.calls = self.calls.and(Err(error)),
        }
        self
    }

    /// Lets the [idempotency key](Self::key) belong to a state that the transaction changes, as in
    /// `.key("order-17").scope(&bank.at("alice"))`. Each state has its own keys, so a retry must name
    /// the same state.
    ///
    /// A program that has used keys without a scope must first change to
    /// [`transitional_scope`](Self::transitional_scope).
    pub fn scope<S: StateMachine>(self, state: &impl TypedClient<S>) -> Self {
        self.with_scope(NamedScope {
            state: TypedClient::untyped(state).sink(),
            is_transitional: false,
        })
    }

    /// Lets the idempotency key count both with this [`scope`](Self::scope) and without one. Use it
    /// between the two forms, for as long as a call in the former one may be retried.
    pub fn transitional_scope<S: StateMachine>(self, state: &impl TypedClient<S>) -> Self {
        self.with_scope(NamedScope {
            state: TypedClient::untyped(state).sink(),
            is_transitional: true,
        })
    }

    fn with_scope(mut self, scope: NamedScope) -> Self {
        if self.scope.replace(scope).is_some() {
            self.calls = self.calls.and(Err(two_scopes()));
        }
        self
    }

    /// Makes this the transaction of a workflow's run. It gets an idempotency key that belongs to
    /// its procedure or else to the first state that it changes, and `mark` as a last call whose reply
    /// is not returned.
    #[cfg(feature = "workflows")]
    pub(crate) fn for_run(mut self, key: &str, mark: Call<()>) -> Result<Self> {
        if self.key.is_some() || self.scope.is_some() {
            let message = "a workflow gives its transactions their idempotency keys; leave out \
                           `.key(..)` and `.scope(..)`";
            return Err(Error::invalid(message));
        }
        let calls = self.calls.as_mut().map_err(|error| error.clone())?;
        calls.push(planned(mark)?);
        let procedure = calls.iter().find(|call| call.is_procedure());
        let owner = procedure.or_else(|| calls.iter().find(|call| call.is_command()));
        if let Some(PlannedCall::Group { sink, .. }) = owner {
            self.scope = Some(NamedScope { state: Arc::clone(sink), is_transitional: false });
        }
        Ok(self.key(key))
    }

    /// Replaces the commands for which `replace` returns another one.
    #[cfg(feature = "workflows")]
    pub(crate) fn with_commands(mut self, replace: &ReplaceCommand<'_>) -> Result<Self> {
        for call in self.calls.iter_mut().flatten() {
            if let PlannedCall::Group { sink, ask } = call
                && let (Some(group), Ask::Command(command)) = (sink.group(), &*ask)
                && let Some(replaced) = replace(group, command)
            {
                *ask = replaced?;
            }
        }
        Ok(self)
    }

    /// Returns the number of calls whose replies are returned.
    #[cfg(feature = "workflows")]
    pub(crate) fn call_count(&self) -> usize {
        self.counts.iter().sum()
    }

    /// Runs the transaction and returns the replies to its calls.
    ///
    /// # Errors
    /// [`Code::Refused`] if a call has refused the transaction:
    /// [`Error::refused_call`](crate::Error::refused_call) returns which, and
    /// [`Error::refusal`](crate::Error::refusal) its own error. [`Code::Conflict`] if other
    /// transactions were in the way until the timeout. Also the errors of any call.
    pub async fn commit(self) -> Result<T::Output>
    where
        T: Parts,
    {
        let Self { home, protocol, calls, counts, key, scope, timeout, .. } = self;
        let calls = calls?;
        let scope = scope.map(|scope| scope.find_in(&calls)).transpose()?;
        let key = CallersKey::new(key, scope)?;
        #[cfg(feature = "simulation")]
        let observed = simulated::begin(&|| calls.iter().map(describe).collect());
        let replies = match protocol {
            CommitProtocol::TwoPhaseCommit if key.is_none() && step_keys::is_in_step() => {
                Box::pin(run_in_step(home, calls, timeout)).await
            }
            CommitProtocol::TwoPhaseCommit => run(home, calls, key, timeout).await,
            protocol => run_without_group(home, protocol, calls, key, timeout).await,
        };
        #[cfg(feature = "simulation")]
        if let Some(call) = observed {
            simulated::end(call, replies.as_deref())?;
        }
        // A refusal may come without a wait. A caller that tries again in a loop would then block its
        // thread, which may be the node's.
        if replies.is_err() {
            tokio::task::coop::consume_budget().await;
        }
        T::decode(&replies?, &counts)
    }
}

#[cfg(feature = "simulation")]
fn describe(call: &PlannedCall) -> Operation {
    match call {
        PlannedCall::Group { sink, ask } => simulated::describe(&**sink, ask),
        PlannedCall::Service { name, .. } => {
            Operation { group: name.clone(), request: Vec::new(), is_command: true }
        }
    }
}

/// Runs a transaction of a saga's step, so that a later attempt does not commit it again.
async fn run_in_step(
    home: Home,
    calls: Vec<PlannedCall>,
    timeout: Option<Duration>,
) -> Result<Vec<Bytes>> {
    let step_key = super::key::key_of_step(&calls)?;
    let key = CallersKey::new(step_key.as_ref().map(|key| key.text.clone()), None)?;
    let replies = run(home, calls, key, timeout).await;
    let is_answered = replies.as_ref().err().is_none_or(|error| error.code() == Code::Refused);
    if let Some(key) = step_key.filter(|_| is_answered) {
        key.note_reply(replies.is_err());
    }
    replies
}

/// Runs a transaction and returns the encoded replies to its calls.
pub(crate) async fn run(
    home: Home,
    calls: Vec<PlannedCall>,
    mut key: Option<CallersKey>,
    timeout: Option<Duration>,
) -> Result<Vec<Bytes>> {
    let home = match home {
        Home::Group(sink) => Some(sink),
        Home::Node(_) => None,
    };
    let first = calls.iter().find_map(|call| match call {
        PlannedCall::Group { sink, .. } => Some(Arc::clone(sink)),
        PlannedCall::Service { .. } => None,
    });
    let Some(home) = home.or(first) else {
        let message = "a transaction needs a group that stores the decision; begin it with the \
                       client of one: `hits.client().transaction()`, or choose a protocol that \
                       needs no group: `.protocol(CommitProtocol::PaxosCommit)`";
        return Err(Error::invalid(message));
    };
    if home.remote().is_some() {
        return remote_call(home, calls, key, timeout.unwrap_or(DEFAULT_TIMEOUT).min(TIMEOUT_MAX))?
            .await;
    }
    if let Some(position) = find_procedure(&calls)? {
        key = key.map(|key| key_of_procedure(key, position)).transpose()?;
        // A plain call would let the guard of a step keep changes beside its rejection.
        if let [PlannedCall::Group { sink, ask }] = &calls[..]
            && !step_keys::is_in_step()
        {
            return run_alone(&*home, Arc::clone(sink), ask.clone(), key, timeout).await;
        }
    }
    let plan = Arc::new(Plan::new(calls, key, home)?);
    let services = plan.home.info.services();
    let timeout = timeout.unwrap_or(plan.home.info.deadline).min(TIMEOUT_MAX);
    services.coordinator()?.run(plan, timeout).await
}

/// Returns the call by which a node runs the transaction of a remote client.
fn remote_call(
    home: Arc<dyn CallSink>,
    planned: Vec<PlannedCall>,
    key: Option<CallersKey>,
    timeout: Duration,
) -> Result<Call<Vec<Bytes>>> {
    let own = home.remote().ok_or_else(super::branch::foreign_call)?;
    if own.has_key {
        let message = "a client with a key trusts no node to run a transaction; send it over HTTP";
        return Err(Error::new(Code::WrongProtocol, message));
    }
    let to_remote = |call| {
        let PlannedCall::Group { sink, ask } = call else { return None };
        // Another cluster may have a group of the same name.
        let group = sink.remote().filter(|remote| {
            remote.addresses.iter().any(|address| own.addresses.contains(address))
        })?;
        let is_command = !matches!(ask, Ask::Query { .. });
        Some(RemoteCall {
            group: group.name.clone(),
            is_command,
            operation: Bytes::copy_from_slice(operation(&sink.address(ask))),
        })
    };
    let calls: Vec<_> = planned
        .into_iter()
        .map(to_remote)
        .collect::<Option<_>>()
        .ok_or_else(super::branch::foreign_call)?;
    check_size(calls.iter().map(|call| call.group.len() + call.operation.len()).sum())?;
    let group = Arc::clone(home.state().map_or(&home, |(_, group)| group));
    let request = match key {
        Some(CallersKey { text, scope: Some(scope) }) => {
            NodeRequest::ScopedTransaction { calls, key: text, scope, timeout }
        }
        unscoped => NodeRequest::Transaction { calls, key: unscoped.map(|key| key.text), timeout },
    };
    // The node's own answer says more than a timeout here.
    Ok(request.call(group).deadline(timeout + DEFAULT_TIMEOUT))
}

/// Runs a transaction of services, whose decision is stored outside of groups.
async fn run_without_group(
    home: Home,
    protocol: CommitProtocol,
    calls: Vec<PlannedCall>,
    key: Option<CallersKey>,
    timeout: Option<Duration>,
) -> Result<Vec<Bytes>> {
    if key.is_some() {
        let message = "idempotency keys are stored in groups; leave out `.protocol(..)`, and begin \
                       the transaction with the client of a group";
        return Err(Error::invalid(message));
    }
    let services = match home {
        Home::Node(services) => services,
        Home::Group(sink) => {
            sink.group().map(|info| info.services()).ok_or_else(super::branch::foreign_call)?
        }
    };
    let timeout = timeout.unwrap_or(DEFAULT_TIMEOUT).min(TIMEOUT_MAX);
    services.coordinator()?.run_without_group(protocol, calls, timeout).await
}

/// Takes the receiver and the encoding of a command.
#[cfg(feature = "workflows")]
type ReplaceCommand<'a> =
    dyn Fn(&crate::group::calls::pending_call::HostedGroupInfo, &[u8]) -> Option<Result<Ask>> + 'a;

fn planned<R, K>(call: Call<R, K>) -> Result<PlannedCall> {
    let (sink, ask) = call.into_parts();
    Ok(PlannedCall::Group { sink, ask: ask? })
}

impl<T> std::fmt::Debug for Transaction<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transaction").field("calls", &self.counts).finish_non_exhaustive()
    }
}
