//! The PostgreSQL database and schema that shipping uses.

use std::{
    fmt,
    future::Future,
    io::ErrorKind,
    path::Path,
    time::{Duration, SystemTime},
};

use consensus_actors::{
    Error as NodeError, Result,
    saga::postgres::{self, Barrier, Connection, Error, tokio_postgres::types::Type},
};
use tokio::time::timeout;

/// The default schema.
const SCHEMA: &str = "orders_shipping";

/// The file with the name of the schema that belongs to a data directory.
const SCHEMA_FILE: &str = "shipping-schema";

/// The maximum time to wait for the database when the shop starts or ends.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// A schema of a database, and how to connect to it.
#[derive(Clone)]
pub(crate) struct Database {
    text: String,
    servers: postgres::Database,
    schema: String,
}

/// Leaves out the configuration, because it may contain a password.
impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").field("schema", &self.schema).finish_non_exhaustive()
    }
}

impl Database {
    /// Parses a connection string, `host=localhost user=postgres` or a URL.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut has_host = false;
        let servers = postgres::Database::configured(text, |config| {
            has_host = !config.get_hosts().is_empty() || !config.get_hostaddrs().is_empty();
        });
        let servers = servers.map_err(|error| {
            format!("{error}; write \"host=localhost user=postgres\", or a URL, postgres://..")
        })?;
        if !has_host {
            return Err("the host is missing; write \"host=localhost user=postgres\"".to_owned());
        }
        Ok(Self { text: text.to_owned(), servers, schema: SCHEMA.to_owned() })
    }

    /// Uses the schema that belongs to this data directory. A new data directory gets a new schema.
    /// Its name is stored in the directory, so that a later run on the same data finds its parcels,
    /// and no other run sees them.
    pub(crate) fn for_data(self, data: &Path) -> Result<Self> {
        let file = data.join(SCHEMA_FILE);
        let schema = match std::fs::read_to_string(&file) {
            Ok(schema) => schema,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
                let now = now.map_err(NodeError::application)?.as_millis();
                let schema = format!("orders_{now}_{}", std::process::id());
                std::fs::create_dir_all(data)?;
                std::fs::write(&file, &schema)?;
                schema
            }
            Err(error) => return Err(error.into()),
        };
        Ok(self.with_schema(schema))
    }

    pub(crate) fn with_schema(self, schema: String) -> Self {
        Self { schema, ..self }
    }

    /// Returns the connection string.
    pub(crate) fn config(&self) -> &str {
        &self.text
    }

    pub(crate) fn schema(&self) -> &str {
        &self.schema
    }

    /// Returns the schema's name quoted for SQL.
    pub(super) fn quoted(&self) -> String {
        format!("\"{}\"", self.schema.replace('"', "\"\""))
    }

    pub(super) fn barrier(&self) -> Barrier {
        Barrier::in_schema(&self.schema)
    }

    /// Connects to the database.
    pub(super) async fn connect(&self) -> Result<Connection, Error> {
        let client = self.servers.connect().await?;
        let set_name = "SELECT set_config('application_name', $1, false)";
        let named = client.execute_typed(set_name, &[(&self.schema, Type::TEXT)]).await;
        named.map_err(Error::Database)?;
        Ok(client)
    }

    /// Creates the schema and its tables if they do not exist.
    pub(super) async fn prepare(&self, client: &Connection) -> Result<(), Error> {
        // The barrier records which steps were answered, so that a repeat sends no second parcel.
        self.barrier().create(client).await?;
        let schema = self.quoted();
        // The table has a row for each parcel, not for each order. If an order is sent twice, there
        // are two rows.
        let tables = format!(
            "CREATE TABLE IF NOT EXISTS {schema}.parcels (
    number bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    order_id text NOT NULL,
    sku text NOT NULL,
    units bigint NOT NULL
);
CREATE TABLE IF NOT EXISTS {schema}.asked (
    order_id text PRIMARY KEY,
    times bigint NOT NULL
);"
        );
        client.batch_execute(&tables).await.map_err(Error::Database)
    }

    /// Checks the connection to the database, and creates the schema and its tables if they do not
    /// exist.
    ///
    /// # Errors
    /// If the database cannot be reached, or refuses.
    pub(crate) async fn create(&self) -> Result {
        let done = async {
            let client = self.connect().await?;
            self.prepare(&client).await
        };
        with_timeout(done).await
    }

    /// Deletes the schema with everything in it.
    ///
    /// # Errors
    /// If the database cannot be reached, or refuses.
    pub(crate) async fn drop_schema(&self) -> Result {
        let statement = format!("DROP SCHEMA IF EXISTS {} CASCADE", self.quoted());
        with_timeout(async {
            let client = self.connect().await?;
            client.batch_execute(&statement).await.map_err(Error::Database)
        })
        .await
    }
}

/// Limits the time for creating or deleting the schema, so that a database that does not answer
/// cannot hang the start or the end of the shop.
async fn with_timeout(work: impl Future<Output = Result<(), Error>>) -> Result {
    match timeout(TIME_LIMIT, work).await {
        Ok(done) => done.map_err(NodeError::application),
        Err(_) => {
            let message =
                format!("the database of --postgres did not answer within {TIME_LIMIT:?}");
            Err(NodeError::application(message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: an invalid connection string is refused with an example of a valid one.
    #[test]
    fn invalid_connection_strings_are_refused() {
        for text in ["", "user=postgres", "localhost", "host=", "host=a port=b"] {
            let error = Database::parse(text).map(drop);
            let error = error.err().unwrap_or_else(|| panic!("{text:?} is taken"));
            assert!(error.contains("host=localhost user=postgres"), "{text:?}: {error}");
        }
    }

    // Goal: an existing data directory keeps its schema, and a new one gets a new schema.
    #[test]
    fn data_has_a_schema_of_its_own() {
        let folder = tempfile::tempdir().unwrap();
        let schema = |name: &str| {
            let database = Database::parse("host=localhost user=postgres").unwrap();
            database.for_data(&folder.path().join(name)).unwrap().schema().to_owned()
        };
        let first = schema("first");
        assert_eq!(schema("first"), first);
        assert_ne!(first, SCHEMA);
        // The schema's name contains the time in milliseconds.
        std::thread::sleep(Duration::from_millis(2));
        assert_ne!(schema("second"), first);
    }
}
