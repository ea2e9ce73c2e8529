//! Preparing a branch: the statements of a program, in a transaction that can be committed later
//! from any session.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tokio_postgres::{Client, Transaction};

use super::{Abort, Error, Participant, list, outcomes::Outcomes};
use crate::{
    base::{attempt::catch_panic, error::Result as NodeResult, sync::lock},
    group::calls::encoding::encode_outcome,
    postgres::{connection::SET_MARK, statements::DURABLE_COMMIT},
    transactions::{
        participant::{BranchInfo, Vote},
        service::{Service, ServiceBranch},
    },
};

impl Service<Participant> {
    /// Returns the part of the database in a transaction. The transaction returns what
    /// `statements` returns.
    ///
    /// `statements` runs in a transaction of the database, and may run again if another transaction
    /// was in the way. If it returns [`Abort`], panics or takes too long, all is rolled back, here
    /// and in the groups. It must not end the transaction itself. Its session is reset afterwards.
    /// PostgreSQL refuses to prepare a transaction that has used temporary tables or
    /// `NOTIFY`.
    pub fn transaction<T, F>(&self, statements: F) -> ServiceBranch<T>
    where
        T: Serialize + DeserializeOwned + 'static,
        F: AsyncFn(&mut Transaction<'_>) -> Result<T, Abort> + Send + Sync + 'static,
    {
        let participant = self.get().clone();
        let statements = Arc::new(statements);
        self.branch(Arc::new(move |info| {
            let participant = participant.clone();
            let statements = Arc::clone(&statements);
            Box::pin(async move { into_vote(participant.run(info, &*statements).await) })
        }))
    }
}

impl Participant {
    /// Prepares a branch with what `statements` does.
    async fn run<T: Serialize>(
        &self,
        info: BranchInfo,
        statements: &impl AsyncFn(&mut Transaction<'_>) -> Result<T, Abort>,
    ) -> Result<Vote, Error> {
        let mut connection = self.shared.branches.connection().await?;
        let outcomes = self.shared.branches.opener().outcomes();
        let watch = connection.transaction_watch();
        let mut transaction = self.begin(&mut connection).await?;
        transaction.batch_execute(&format!("{SET_MARK}; SAVEPOINT consensus_branch")).await?;
        let watched = watch.during(catch_panic(statements(&mut transaction))).await;
        let result = watched.ok_or(Error::Ended)?.or(Err(Error::Panicked))?;
        let reply = result.and_then(|value| encode_outcome(&value).map_err(Abort::failed));
        let vote = self.conclude(transaction, outcomes, info, reply).await;
        connection.reset_and_keep();
        vote
    }

    /// Prepares a branch with a text of statements. Unlike that of [`Self::run`], the future can be
    /// sent to another thread.
    pub(super) async fn run_text(&self, info: BranchInfo, statements: &str) -> Result<Vote, Error> {
        let mut connection = self.shared.branches.connection().await?;
        let outcomes = self.shared.branches.opener().outcomes();
        let transaction = self.begin(&mut connection).await?;
        let result = transaction.batch_execute(statements).await.map_err(Abort::from);
        let reply = result.and_then(|()| encode_outcome(&()).map_err(Abort::failed));
        let vote = self.conclude(transaction, outcomes, info, reply).await;
        connection.reset_and_keep();
        vote
    }

    async fn begin<'a>(&self, client: &'a mut Client) -> Result<Transaction<'a>, Error> {
        let builder = client.build_transaction().isolation_level(self.shared.isolation_level);
        let transaction = builder.read_only(false).start().await?;
        self.shared.limits.set(&transaction).await?;
        Ok(transaction)
    }

    /// Prepares the branch if there is a reply. Otherwise rolls it back. In both cases the session
    /// is in no transaction afterwards.
    async fn conclude(
        &self,
        transaction: Transaction<'_>,
        outcomes: &Outcomes,
        info: BranchInfo,
        reply: Result<Bytes, Abort>,
    ) -> Result<Vote, Error> {
        let abort = match reply {
            Ok(reply) => {
                self.prepare(transaction, outcomes, info).await?;
                return Ok(Vote::Yes(reply));
            }
            Err(abort) => abort,
        };
        // If this fails, the connection is lost, and the server rolls back.
        transaction.rollback().await.ok();
        match abort {
            Abort::Rejected(reason) => Ok(Vote::No(reason)),
            Abort::Failed(error) => Err(Error::of_closure(error)),
        }
    }

    /// Inserts the row that tells the outcome, and prepares the transaction.
    ///
    /// If a statement has failed before and the program has ignored that, `PREPARE TRANSACTION`
    /// rolls back without an error. So the branch is looked for afterwards.
    async fn prepare(
        &self,
        transaction: Transaction<'_>,
        outcomes: &Outcomes,
        info: BranchInfo,
    ) -> Result<(), Error> {
        let shared = &*self.shared;
        let name = outcomes.names.name(info);
        let prepare = format!("PREPARE TRANSACTION '{name}'");
        // Only the role that prepares a branch may end it. Deferred triggers still run as the role
        // that the program has chosen.
        let reset = format!(
            "SET CONSTRAINTS ALL IMMEDIATE; RESET SESSION AUTHORIZATION; RESET ROLE; {DURABLE_COMMIT}"
        );
        // They are sent together, and the server carries them out in this order.
        let (was_reset, inserted, prepared, found) = tokio::join!(
            biased;
            transaction.batch_execute(&reset),
            outcomes.insert(&transaction, info.id),
            transaction.batch_execute(&prepare),
            list(transaction.client(), &name),
        );
        // The session is in no transaction any more. Dropping this value would request a rollback,
        // and the server would log a warning.
        std::mem::forget(transaction);
        was_reset.and(inserted)?;
        prepared.map_err(Error::of_prepare)?;
        if found?.is_empty() {
            return Err(Error::Ended);
        }
        lock(&shared.prepared).insert(info.id, name);
        Ok(())
    }
}

/// Converts the result of a branch into a vote. An error means that the branch may be prepared, or
/// that the program must learn the reason.
pub(super) fn into_vote(result: Result<Vote, Error>) -> NodeResult<Vote> {
    match result {
        Err(error) if error.is_conflict() => Ok(Vote::Conflict),
        result => Ok(result?),
    }
}
