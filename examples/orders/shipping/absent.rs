//! Replaces the database in a build without the feature `postgres`. No values of these types exist.

use std::path::Path;

use consensus_actors::{
    Result,
    saga::{Guarded, Request},
};

use super::{
    super::{book::Book, stock::Goods},
    Parcel,
};

/// A database. This build cannot use one.
#[derive(Clone, Debug)]
pub(crate) enum Database {}

impl Database {
    /// Returns an error that explains how to build the program with PostgreSQL.
    pub(crate) fn parse(_: &str) -> Result<Self, &'static str> {
        Err("this program was built without PostgreSQL; build it with \
             `cargo run --release -p examples --features postgres --example orders -- ..`")
    }

    pub(crate) fn for_data(self, _: &Path) -> Result<Self> {
        match self {}
    }

    pub(crate) fn with_schema(self, _: String) -> Self {
        match self {}
    }

    pub(crate) fn config(&self) -> &str {
        match *self {}
    }

    pub(crate) fn schema(&self) -> &str {
        match *self {}
    }

    pub(crate) async fn create(&self) -> Result {
        match *self {}
    }

    pub(crate) async fn drop_schema(&self) -> Result {
        match *self {}
    }
}

/// The parcels in a database. This build cannot use one.
pub(super) enum Parcels {}

impl Parcels {
    pub(super) fn new(database: Database) -> Self {
        match database {}
    }

    pub(super) async fn ship(
        &self,
        _: Request,
        _: String,
        _: Goods,
    ) -> actix_web::Result<Guarded<String>> {
        match *self {}
    }

    pub(super) async fn book(&self) -> actix_web::Result<Book<Parcel>> {
        match *self {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: `--postgres` in a build without the feature is refused with the command for a build
    // with it.
    #[test]
    fn database_is_refused_with_the_right_build_command() {
        let error = Database::parse("host=localhost").expect_err("there is none");
        assert!(error.contains("--features postgres"), "{error}");
    }
}
