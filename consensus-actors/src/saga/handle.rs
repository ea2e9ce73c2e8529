//! The API for callers and operators of sagas.

use std::{collections::BTreeSet, marker::PhantomData, sync::Arc};

use actix::Addr;
use bytes::Bytes;
use consensus_core::{
    Index,
    saga::{Entry, Graph, Order, Parent, Record, SagaId, Seq},
};
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use super::{
    coordinator::{Coordinator, Input},
    definition::{Definitions, SagaDefinition},
    early_write::IdleEpoch,
    listed::{Listed, Saga},
    outcome::PAYLOAD_BYTES_MAX,
    salts::Salts,
    store::{
        ACTIVE_MAX, Answer, Begin, Command, Ending, OperatorCommand, Query, Refusal, Reply, Row,
        SagaStore, Standing, Times, random_id,
    },
    tree::Shown,
    waiters::unknown_saga,
};
use crate::{
    base::error::{Code, Error, Result},
    group::calls::{
        call::{Call, await_answer},
        encoding::{decode, encode},
        source::Source,
    },
    node::extensions::sagas::HostedSagas,
    replicated::client::Client,
    surroundings::Platform,
};

/// The maximum length of an operator's reason.
const REASON_BYTES_MAX: usize = 1 << 10;

/// The sagas of a group, as this node accesses them. Cheap to clone, and usable from any thread.
#[derive(Clone)]
pub struct Sagas {
    pub(super) name: Arc<str>,
    pub(super) salts: Salts,
    pub(super) client: Client<SagaStore>,
    pub(super) coordinator: Addr<Coordinator>,
    pub(super) idle_epoch: Arc<IdleEpoch>,
    pub(super) definitions: Arc<Definitions>,
    /// Draws the ids of sagas.
    pub(super) platform: Arc<dyn Platform>,
}

/// A saga that was started.
#[must_use = "the saga runs without its caller; `wait` returns its result"]
pub struct Run<S> {
    sagas: Sagas,
    id: SagaId,
    /// The log index from which on the saga is known.
    since: Index,
    definition: PhantomData<fn() -> S>,
}

impl Sagas {
    /// Starts a saga. When this returns, the saga is durable: it will be carried out or undone,
    /// even if the caller or this node stops.
    ///
    /// # Errors
    /// Those of any command. If the outcome is unknown, the saga may have been started.
    /// [`Code::Busy`] if too many sagas are under way, [`Code::TooLarge`] if the input is larger
    /// than [`PAYLOAD_BYTES_MAX`], [`Code::UnknownOperation`] if the type is not registered on this
    /// node.
    pub async fn start<S: SagaDefinition>(&self, input: S) -> Result<Run<S>> {
        let id = self.platform.random_id().map_err(Error::application)?;
        self.begin(random_id(id), &input, None).await
    }

    /// Starts a saga once for a key that the caller chooses. Another call with the same key, on any
    /// node, starts no second saga. This holds until a day after the saga has ended.
    ///
    /// Results are kept of the last 65,536 sagas, as long as their outputs take no more than 32
    /// MiB. If an older saga is started again, [`Run::wait`] reports only that it has ended.
    ///
    /// # Errors
    /// As [`Sagas::start`], and [`Code::KeyReused`] if the key was used with another input. Also
    /// [`Code::Busy`] if the number of kept keys has reached the setting `idempotency_keys_max`.
    pub async fn start_once<S: SagaDefinition>(&self, key: &str, input: S) -> Result<Run<S>> {
        let id = self.id_of_key(S::graph().name(), key).await?;
        self.begin(id, &input, None).await
    }

    /// Returns a saga that was started earlier, by its id.
    pub fn run<S: SagaDefinition>(&self, id: SagaId) -> Run<S> {
        Run::of(self, id)
    }

    /// Returns sagas that have not ended, sorted by id: up to 1,024 after `after`.
    ///
    /// # Errors
    /// Those of any query.
    pub async fn list(&self, after: Option<SagaId>) -> Result<Vec<Listed>> {
        self.rows(after, false).await
    }

    /// Returns sagas that wait for an operator, sorted by id: up to 1,024 after `after`.
    ///
    /// # Errors
    /// Those of any query.
    pub async fn stuck(&self, after: Option<SagaId>) -> Result<Vec<Listed>> {
        self.rows(after, true).await
    }

    /// Returns the state of a saga and of its steps, and its log. On the node that carries out the
    /// sagas, also returns the requests in flight. [`Shown`] explains how long the details are kept
    /// after the end of a saga.
    ///
    /// # Errors
    /// [`Code::UnknownSaga`] if there is no such saga, and the errors of any query.
    pub async fn show(&self, id: SagaId) -> Result<Shown> {
        let row = match self.client.answer(&Query::Look(id)).await? {
            Answer::Row(row) => row.ok_or_else(|| unknown_saga(id))?,
            other => return Err(unexpected_answer(&other)),
        };
        let mut log = Vec::new();
        let mut from = Seq(1);
        loop {
            let query = Query::Records { from: (id, from), only: true };
            let page = match self.client.answer(&query).await? {
                Answer::Records(page) => page,
                other => return Err(unexpected_answer(&other)),
            };
            let Some((.., last)) = page.last() else { break };
            from = last.seq.next();
            log.extend(page.into_iter().map(|(.., entry)| entry));
        }
        // The requests in flight are read after the log, so that they are at least as new.
        let (to, live) = oneshot::channel();
        self.coordinator.do_send(Input::ReadLiveState { saga: id, to });
        let live = live.await.map_err(|_| Error::stopping(consensus_core::Outcome::NotApplied))?;
        let graph = self.graph_of(&log);
        Ok(Shown::new(self.listed(row), log, graph, live))
    }

    /// Undoes a saga, unless it has passed its pivot. The reason is kept in the log of the saga.
    ///
    /// # Errors
    /// [`Code::OrderRefused`] with the reason for the refusal, [`Code::InvalidArgument`] without a
    /// reason, [`Code::UnknownSaga`] if there is no such saga, and the errors of any command.
    pub async fn cancel(&self, id: SagaId, reason: &str) -> Result {
        self.order(id, Order::Cancel, reason).await
    }

    /// Tries again whatever is stuck: steps, compensations, or the saga as a whole.
    ///
    /// # Errors
    /// As [`Sagas::cancel`].
    pub async fn retry(&self, id: SagaId, reason: &str) -> Result {
        // The group makes this an `Order::Repeat`, as soon as all its members know that.
        self.order(id, Order::Retry(None), reason).await
    }

    /// Continues a saga as if a stuck step, or its stuck compensation, had been done. Use it only
    /// after you have achieved the effect of the step by other means.
    ///
    /// # Errors
    /// As [`Sagas::cancel`].
    pub async fn skip(&self, id: SagaId, step: &str, reason: &str) -> Result {
        let shown = self.show(id).await?;
        let Some(found) = shown.steps.iter().find(|candidate| candidate.name == step) else {
            let message = format!(
                "the saga has no step {step:?}, or its definition is not registered on this node"
            );
            return Err(Error::invalid(message));
        };
        self.order(id, Order::Skip(found.id), reason).await
    }

    /// Gives up a saga. Steps that are half done stay so.
    ///
    /// # Errors
    /// As [`Sagas::cancel`].
    pub async fn abandon(&self, id: SagaId, reason: &str) -> Result {
        self.order(id, Order::Abandon, reason).await
    }

    /// Transfers the sagas together with the leadership of the group of their logs, to this node or
    /// to the one that is best suited. Returns the node that carries out the sagas afterwards.
    ///
    /// # Errors
    /// As [`Client::transfer`].
    pub fn transfer(&self, to: Option<u64>) -> Call<Option<u64>> {
        self.client.transfer(to)
    }

    /// Returns the definition that the saga of this log was started with, if it is registered on
    /// this node.
    pub(crate) fn graph_of(&self, log: &[Entry]) -> Option<&Graph> {
        let Record::Begun { digest, .. } = log.first()?.record else { return None };
        Some(&*self.definitions.find(digest)?.graph)
    }

    pub(super) async fn begin<S: SagaDefinition>(
        &self,
        saga: SagaId,
        input: &S,
        parent: Option<Parent>,
    ) -> Result<Run<S>> {
        let graph = S::graph();
        let definition = graph.to_string();
        let digest = graph.digest();
        let Some(registered) = self.definitions.find(digest) else {
            let message = format!(
                "{definition} is not registered with the sagas {:?} on this node; register it on \
                 all nodes, with node.sagas(..).register()",
                self.name
            );
            return Err(Error::new(Code::UnknownOperation, message));
        };
        let holds = input.holds();
        holds.check()?;
        let input = encode(input)?;
        if input.len() > PAYLOAD_BYTES_MAX {
            let message = format!(
                "the input of the saga takes {} bytes, more than {PAYLOAD_BYTES_MAX}; store the \
                 data elsewhere, and pass a reference to it",
                input.len()
            );
            return Err(Error::new(Code::TooLarge, message));
        }
        let begin = Begin { definition, digest, input, holds, parent };
        let first_write = self.idle_epoch.first_write(saga, &begin, &registered.graph);
        let first_write = first_write.map(|write| self.client.apply(&write));
        let begun = self.client.apply(&Command::Begin(saga, begin)).send()?;
        // Its result does not matter: the executor writes what is missing.
        drop(first_write.map(Call::send));
        let answer = await_answer(begun).await?;
        let reply = decode(&answer.reply)?;
        let token = answer.token.ok_or_else(Error::without_token)?;
        match reply {
            Reply::Begun(Ok(())) => {
                let sagas = self.clone();
                let since = token.index();
                Ok(Run { sagas, id: saga, since, definition: PhantomData })
            }
            Reply::Begun(Err(refusal)) => Err(refusal_error(refusal, saga)),
            other => Err(unexpected_answer(&other)),
        }
    }

    pub(super) async fn order(&self, saga: SagaId, order: Order, reason: &str) -> Result {
        if reason.is_empty() || reason.len() > REASON_BYTES_MAX {
            let message = format!(
                "give a reason of 1 to {REASON_BYTES_MAX} bytes; it is stored in the saga's log"
            );
            return Err(Error::invalid(message));
        }
        let command = OperatorCommand { saga, order, reason: reason.to_owned() };
        let wanting = Source::Framework.scope(self.client.apply(&Command::Want(command)));
        let number = match wanting.await? {
            Reply::Wanted(Ok(number)) => number,
            Reply::Wanted(Err(refusal)) => return Err(refusal_error(refusal, saga)),
            other => return Err(unexpected_answer(&other)),
        };
        let (to, answer) = oneshot::channel();
        self.coordinator.do_send(Input::WaitForCommand { number, to });
        let stopping = |_| Error::stopping(consensus_core::Outcome::Unknown);
        match answer.await.map_err(stopping)?? {
            None => Ok(()),
            Some(refusal) => Err(Error::new(Code::OrderRefused, refusal)),
        }
    }

    /// Returns the sagas that have ended last, as far as this node's replica knows.
    pub(crate) async fn last_ended(
        &self,
        replica: &crate::group::replica::ReplicaHandle,
        count: usize,
    ) -> Vec<Listed> {
        let rows = replica
            .ask(move |host| host.replica().machine().typed::<SagaStore>().last_ended(count))
            .await;
        rows.into_iter().flatten().map(|row| self.listed(row)).collect()
    }

    /// Returns the id for a key. If the cluster was restored under another name, it may know a saga
    /// with this key by an id from before.
    async fn id_of_key(&self, definition: &str, key: &str) -> Result<SagaId> {
        let id = self.salts.id(definition, key);
        let has_caught_up =
            || self.client.sink().group().is_none_or(|group| group.status.has_caught_up());
        if self.salts.is_restored() && !has_caught_up() {
            // A node that joins learns the former names from the first member that it reaches. This
            // query only waits for that.
            self.is_known(id).await?;
        }
        for former_id in self.salts.former_ids(definition, key) {
            if self.is_known(former_id).await? {
                return Ok(former_id);
            }
        }
        Ok(id)
    }

    /// Returns whether the group has a saga, or at least its key.
    async fn is_known(&self, saga: SagaId) -> Result<bool> {
        let query = Query::News { sagas: vec![saga], wishes: Vec::new(), execute: None };
        match self.client.answer(&query).await? {
            Answer::News(news) => Ok(!news.told.contains(&(saga, Standing::Unknown))),
            other => Err(unexpected_answer(&other)),
        }
    }

    /// Returns the sagas that `start_once` has started with this key: at most one of each type.
    pub(crate) async fn with_key(&self, key: &str) -> Result<Vec<Listed>> {
        let mut found = Vec::new();
        for definition in BTreeSet::from_iter(self.definitions.names()) {
            let id = self.id_of_key(definition, key).await?;
            match self.client.answer(&Query::Look(id)).await? {
                Answer::Row(row) => found.extend(row.map(|row| self.listed(row))),
                other => return Err(unexpected_answer(&other)),
            }
        }
        Ok(found)
    }

    /// Returns when each of these sagas was started and has ended, by this node's replica.
    pub(crate) async fn times(
        replica: &crate::group::replica::ReplicaHandle,
        sagas: Vec<SagaId>,
    ) -> Vec<Option<Times>> {
        let times = replica.ask(move |host| {
            let store = host.replica().machine().typed::<SagaStore>();
            sagas.into_iter().map(|saga| store.times(saga)).collect()
        });
        times.await.unwrap_or_default()
    }

    async fn rows(&self, after: Option<SagaId>, stuck: bool) -> Result<Vec<Listed>> {
        match self.client.answer(&Query::List { after, stuck }).await? {
            Answer::Rows(rows) => Ok(rows.into_iter().map(|row| self.listed(row)).collect()),
            other => Err(unexpected_answer(&other)),
        }
    }

    /// Returns the highest number of attempts at a pending request, if this node is the executor.
    pub(crate) async fn attempts_max(&self) -> Option<u32> {
        let (to, answer) = oneshot::channel();
        self.coordinator.do_send(Input::ReadAttemptsMax(to));
        answer.await.ok()
    }

    fn listed(&self, Row { saga, definition, records, standing, waits }: Row) -> Listed {
        Listed { id: saga, definition, records, standing: result_of(saga, standing), waits }
    }
}

impl HostedSagas for Sagas {
    fn last_errors(&self, sagas: Vec<SagaId>) -> oneshot::Receiver<Vec<Option<String>>> {
        let (to, answer) = oneshot::channel();
        self.coordinator.do_send(Input::ReadLastErrors { sagas, to });
        answer
    }
}

impl std::fmt::Debug for Sagas {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Sagas({:?})", self.name)
    }
}

impl<S> Run<S> {
    /// Returns a saga that was started earlier.
    pub(super) fn of(sagas: &Sagas, id: SagaId) -> Self {
        Self { sagas: sagas.clone(), id, since: Index::ZERO, definition: PhantomData }
    }

    /// Returns the id of the saga.
    pub fn id(&self) -> SagaId {
        self.id
    }

    /// Waits until the saga has ended or is stuck. To stop waiting has no effect on the saga.
    ///
    /// # Errors
    /// [`Code::UnknownSaga`] if there is no such saga, or if it ended so long ago that nothing of
    /// it is kept. [`Code::AlreadyAnswered`] if only its key is kept. [`Code::Undecodable`] if the
    /// output has another type, or if the last step was skipped. [`Code::Busy`] if too many callers
    /// wait.
    pub async fn wait(&self) -> Result<Saga<S::Output>>
    where
        S: SagaDefinition,
    {
        self.standing().await?.decoded()
    }

    /// Waits like [`Run::wait`], but returns the output encoded.
    pub(super) async fn standing(&self) -> Result<Saga<Bytes>> {
        let since = match self.since {
            // Only the group knows whether there is such a saga.
            Index::ZERO => {
                let query = Query::Look(self.id);
                let (row, token) = self.sagas.client.answer(&query).token().await?;
                if matches!(row, Answer::Row(None)) {
                    return Err(unknown_saga(self.id));
                }
                token.index()
            }
            since => since,
        };
        let (to, answer) = oneshot::channel();
        self.sagas.coordinator.do_send(Input::WaitForSaga { saga: self.id, since, to });
        let stopping = |_| Error::stopping(consensus_core::Outcome::Unknown);
        let standing = answer.await.map_err(stopping)??;
        if standing == Standing::EndedLongAgo {
            let message = "a saga with this key was started before and has ended, but its result \
                           is no longer kept; read the state that it changed";
            let error = Error::new(Code::AlreadyAnswered, message);
            return Err(error.having(consensus_core::Outcome::Applied));
        }
        result_of(self.id, standing).ok_or_else(|| unknown_saga(self.id))
    }
}

impl Saga<Bytes> {
    /// Decodes the output.
    pub(super) fn decoded<T: DeserializeOwned>(self) -> Result<Saga<T>> {
        Ok(match self {
            Self::Completed(output) => Saga::Completed(decode(&output)?),
            Self::Compensated { failed, cause } => Saga::Compensated { failed, cause },
            Self::Stuck { step, cause, hint } => Saga::Stuck { step, cause, hint },
            Self::Abandoned => Saga::Abandoned,
        })
    }
}

impl<S> std::fmt::Debug for Run<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Run({:032x})", self.id.0)
    }
}

/// Returns the result of a saga; `None` while it is under way.
pub(super) fn result_of(saga: SagaId, standing: Standing) -> Option<Saga<Bytes>> {
    let note = match standing {
        Standing::UnderWay | Standing::Unknown | Standing::EndedLongAgo => return None,
        Standing::Ended(Ending::Completed(output)) => return Some(Saga::Completed(output)),
        Standing::Ended(Ending::Compensated { failed, cause }) => {
            return Some(Saga::Compensated { failed, cause });
        }
        Standing::Ended(Ending::Abandoned) => return Some(Saga::Abandoned),
        Standing::Stuck(note) => note,
    };
    let id = format!("{:032x}", saga.0);
    let hint = match &note.step {
        Some(step) => format!(
            "remove the cause, then retry saga {id}; or skip step {step:?}, or abandon the saga"
        ),
        None => format!("remove the cause, then retry saga {id}, or abandon it"),
    };
    Some(Saga::Stuck { step: note.step, cause: note.cause, hint })
}

fn refusal_error(refusal: Refusal, saga: SagaId) -> Error {
    match refusal {
        Refusal::Busy(limit) => {
            let what = match limit {
                ACTIVE_MAX => "sagas are in progress",
                _ => "sagas or operators' commands are waiting",
            };
            let message = format!("{limit} {what}, which is the limit; try again later");
            Error::new(Code::Busy, message)
        }
        Refusal::Reused => Error::new(
            Code::KeyReused,
            "this key has started a saga with another input or another version; find it with \
             `GET /v1/sagas/GROUP?key=..`, and take a new key only if you want a second one",
        ),
        Refusal::Unknown => unknown_saga(saga),
        Refusal::Over => Error::new(Code::OrderRefused, "the saga has ended already"),
        Refusal::Held(key, holder) => {
            let message = format!(
                "saga {:032x} holds the key {key:?}; start this saga when that one has ended, or \
                 let it wait with `LockKeys::waiting`",
                holder.0
            );
            Error::new(Code::KeyHeld, message)
        }
        Refusal::Circle => Error::new(
            Code::KeyHeld,
            "deadlock: the saga would wait for a saga that waits for it; lock the keys of a nested \
             saga already in its parent",
        ),
        Refusal::Late => {
            Error::new(Code::OrderRefused, "the parent saga no longer requests this step")
        }
    }
}

/// Returns the error for an answer that does not belong to the question.
fn unexpected_answer(answer: &impl std::fmt::Debug) -> Error {
    let message = format!("the group of the sagas sent an unexpected answer: {answer:?}");
    Error::new(Code::Undecodable, message).having(consensus_core::Outcome::Unknown)
}
