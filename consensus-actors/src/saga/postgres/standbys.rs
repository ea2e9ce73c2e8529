//! Finds out whether a commit has reached the server's synchronous standbys.
//!
//! If a commit is cancelled while it waits for them, it succeeds with only a warning. A client of
//! `tokio_postgres` never sees warnings, so the barrier asks the server afterwards.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_postgres::{Client, types::Type};

use super::Error;
use crate::base::postgres::StandbyMutant;

/// How long the standbys may take to get all that the server had written when the commit ended.
const TIME_LIMIT: Duration = Duration::from_secs(2);

/// Returns the position in `$1` or else the present one, how many standbys the server waits for,
/// how many of them have that position, and of how many the role cannot see the position.
/// The server waits for two standbys with `ANY 2 (a, b, c)`, and for one with `a, b`.
const PROGRESS: &str = "\
    SELECT target::text, \
        CASE WHEN names = '' THEN 0 \
        ELSE coalesce(substring(names FROM '^[^(0-9]*([0-9]+)[[:space:]]*[(]')::int8, 1) END, \
        (SELECT count(*) FROM pg_stat_replication \
         WHERE sync_state IN ('sync', 'quorum') AND flush_lsn >= target), \
        (SELECT count(*) FROM pg_stat_replication WHERE sync_state IS NULL) \
    FROM coalesce($1::pg_lsn, pg_current_wal_flush_lsn()) AS target, \
        current_setting('synchronous_standby_names') AS names";

/// What the server says about its standbys.
#[derive(PartialEq, Eq)]
pub(super) enum Standbys {
    CaughtUp,
    /// Enough replicas of any kind are connected, but only members of `pg_read_all_stats` see more.
    Hidden,
}

/// Waits until the standbys have all earlier commits.
///
/// # Errors
/// [`Error::Unreplicated`] if that takes too long.
pub(super) async fn await_standbys(client: &Client) -> Result<Standbys, Error> {
    let began = Instant::now();
    let mut target: Option<String> = None;
    while began.elapsed() < TIME_LIMIT {
        let row = client.query_typed_one(PROGRESS, &[(&target, Type::TEXT)]).await;
        let row = row.map_err(Error::Commit)?;
        target = row.get(0);
        let [needed, caught_up, hidden]: [i64; 3] = [1, 2, 3].map(|column| row.get(column));
        if caught_up >= needed || StandbyMutant::PositionUnchecked.is_back() {
            return Ok(Standbys::CaughtUp);
        }
        if hidden >= needed {
            return Ok(Standbys::Hidden);
        }
        sleep(began.elapsed() / 2).await;
    }
    Err(Error::Unreplicated)
}
