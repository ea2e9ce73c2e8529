//! Keeps a second cluster with the same names, such as a test with a copied configuration, away
//! from a database. It would roll back the branches of the first, whose decisions it lacks.
//!
//! The table of outcomes has a row for each node of the owner, with the fingerprint of its data
//! directory. A node belongs to the owner if it has met one of these. The sessions that end branches
//! hold an advisory lock on the fingerprint of their node, which shows that the owner is still there.

use std::time::Duration;

use tokio::time::sleep;
use tokio_postgres::{Client, GenericClient, IsolationLevel, types::Type};

use super::{check_is_writable, error::Error, list, outcomes::Outcomes};
use crate::net::transport::Identity;

/// How often a claim is tried, since the sessions of a cluster that has just ended take a moment.
const TRIES: u32 = 5;

/// The pause between two of these tries.
const PAUSE: Duration = Duration::from_millis(200);

/// The time that an owner gets to connect again after a restart or a failover of the server.
const RECONNECTS_WITHIN: &str = "30 seconds";

const IS_CONNECTED: &str = "give this cluster a database or a name of its own; if it replaces the \
    other one, end that and its sessions in the database";

const MAY_RETURN: &str = "the server has just started, so that may return; wait half a minute";

const HAS_BRANCHES: &str = "that has left prepared transactions; start or restore it, or end them \
    by hand if it is gone for good: see pg_prepared_xacts";

/// A node that claims databases for its cluster.
pub(super) struct Claimant {
    pub(super) identity: Identity,
}

impl Claimant {
    /// Checks that the database of a new session belongs to this cluster, or takes it over.
    pub(super) async fn claim(&self, client: &mut Client, table: &Outcomes) -> Result<(), Error> {
        let own = self.identity.own_fingerprint().cast_signed();
        client.batch_execute(&format!("SELECT pg_advisory_lock_shared({own})")).await?;
        let owners = read_owners(client, table).await?;
        if owners.contains(&own) {
            return Ok(());
        }
        check_is_writable(client).await?;
        for _ in 1..TRIES {
            match self.try_claim(client, table).await {
                Err(Error::OtherCluster(_)) => sleep(PAUSE).await,
                result => return result,
            }
        }
        self.try_claim(client, table).await
    }

    async fn try_claim(&self, client: &mut Client, table: &Outcomes) -> Result<(), Error> {
        let builder = client.build_transaction().isolation_level(IsolationLevel::ReadCommitted);
        let transaction = builder.read_only(false).start().await?;
        // Claims take turns. They wait for no standby, which has them before any later branch.
        let number = table.names.owner_number();
        let begin =
            format!("SET LOCAL synchronous_commit = local; SELECT pg_advisory_xact_lock({number})");
        transaction.batch_execute(&begin).await?;
        let owners = read_owners(&transaction, table).await?;
        let nodes = self.identity.fingerprint_numbers().into_iter().map(u64::cast_signed);
        let nodes = Vec::from_iter(nodes);
        if !nodes.iter().any(|node| owners.contains(node)) {
            self.check_takeover(transaction.client(), table, &owners).await?;
            let delete = format!("DELETE FROM {} WHERE participant = {number}", table.name());
            transaction.batch_execute(&delete).await?;
        }
        let insert = format!(
            "INSERT INTO {} (participant, id) SELECT {number}, lpad(to_hex(node), 32, '0')::uuid \
             FROM unnest($1) AS node ON CONFLICT DO NOTHING",
            table.name()
        );
        transaction.execute_typed(&insert, &[(&nodes as _, Type::INT8_ARRAY)]).await?;
        Ok(transaction.commit().await?)
    }

    /// Checks that this cluster may replace the nodes `owners`, which may be none.
    async fn check_takeover(
        &self,
        client: &Client,
        table: &Outcomes,
        owners: &[i64],
    ) -> Result<(), Error> {
        // Any two majorities share a node, so the nodes of a new cluster recognize each other.
        if !self.identity.knows_its_cluster() {
            return Err(Error::NoMajority);
        }
        if owners.is_empty() {
            return Ok(());
        }
        let are_gone = "SELECT bool_and(pg_try_advisory_xact_lock(node)) FROM unnest($1) AS node";
        let are_gone =
            client.query_typed_one(are_gone, &[(&owners as _, Type::INT8_ARRAY)]).await?;
        if !are_gone.try_get::<_, bool>(0)? {
            return Err(Error::OtherCluster(IS_CONNECTED));
        }
        // A restored cluster has the decisions of its predecessor, as far as anyone has.
        if self.identity.seed_id.get().is_some() {
            return Ok(());
        }
        if !list(client, &table.names.prefix()).await?.is_empty() {
            return Err(Error::OtherCluster(HAS_BRANCHES));
        }
        // A promoted standby has replayed its last transaction just before the failover.
        let has_cut_off_owner = format!(
            "SELECT FROM {}, greatest(pg_postmaster_start_time(), pg_last_xact_replay_timestamp()) \
             AS began WHERE participant = {} AND used_at < began \
             AND began > now() - interval '{RECONNECTS_WITHIN}'",
            table.name(),
            table.names.owner_number()
        );
        if !client.query_typed(&has_cut_off_owner, &[]).await?.is_empty() {
            return Err(Error::OtherCluster(MAY_RETURN));
        }
        Ok(())
    }
}

/// Returns the fingerprints of the owner's nodes.
async fn read_owners(client: &impl GenericClient, table: &Outcomes) -> Result<Vec<i64>, Error> {
    let statement = format!(
        "SELECT ('x' || right(replace(id::text, '-', ''), 16))::bit(64)::bigint FROM {} \
         WHERE participant = {}",
        table.name(),
        table.names.owner_number()
    );
    let rows = client.query_typed(&statement, &[]).await?;
    Ok(rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?)
}
