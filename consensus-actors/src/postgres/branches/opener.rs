//! Opens the connections of a participant.
//!
//! They belong to the node's runtime, so any thread can use them as long as the node runs.

use std::{sync::Arc, time::Duration};

use actix::ArbiterHandle;
use tokio::sync::OnceCell;
use tokio_postgres::Client;

use super::{
    error::Error,
    names::Names,
    outcomes::{Outcomes, create_table},
    owner::Claimant,
};
use crate::postgres::connection::{Dialer, Open, Session};

/// Makes `COMMIT PREPARED` wait for the synchronous standbys, whatever the defaults of the role are.
/// That statement runs outside of transactions, so this must be a setting of the session.
const DURABLE_SESSION: &str = "SELECT set_config('synchronous_commit', 'on', false) \
                               WHERE current_setting('synchronous_commit') <> 'remote_apply'";

/// Opens the connections of a participant's pools.
#[derive(Clone)]
pub(super) struct Opener {
    pub(super) dialer: Arc<Dialer>,
    pub(super) arbiter: ArbiterHandle,
    pub(super) cluster: Arc<str>,
    pub(super) claimant: Arc<Claimant>,
    pub(super) participant: String,
    pub(super) outcomes_kept: Duration,
    /// The first connection sets this, because it depends on the schema that has the table.
    pub(super) outcomes: Arc<OnceCell<Outcomes>>,
}

impl Opener {
    /// Returns the participant's table, once a connection is open.
    pub(super) fn outcomes(&self) -> &Outcomes {
        self.outcomes.get().expect("opening a connection sets it")
    }

    /// Checks that the server allows prepared transactions, and creates the participant's table.
    async fn prepare_database(&self, client: &Client) -> Result<Outcomes, Error> {
        let limit = client.query_typed_one("SHOW max_prepared_transactions", &[]).await?;
        if limit.try_get::<_, &str>(0)? == "0" {
            return Err(Error::Disabled);
        }
        let schema = create_table(client).await?;
        let names = Names::new(&self.cluster, &self.participant, &schema);
        Ok(Outcomes::new(&schema, names, self.outcomes_kept))
    }
}

impl Open for Opener {
    type Error = Error;

    async fn open(&self) -> Result<Session, Error> {
        let mut client =
            self.dialer.connect(Some(&self.arbiter)).await.map_err(Error::Unreachable)?;
        client.batch_execute(DURABLE_SESSION).await?;
        let outcomes = self.outcomes.get_or_try_init(|| self.prepare_database(&client)).await?;
        self.claimant.claim(&mut client, outcomes).await?;
        // Some managed servers do not tell their timeline.
        client.batch_execute(&outcomes.note_timeline()).await.ok();
        Ok(client)
    }
}
