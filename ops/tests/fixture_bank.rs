//! The fixture's bank: replicated wallets, and savings in PostgreSQL that are read and then written.

use consensus_actors::{
    Family, Result, Role,
    http::{HttpResponse, web},
    prelude::*,
    transaction::{
        Service,
        postgres::{
            Participant,
            tokio_postgres::{IsolationLevel, Transaction},
        },
    },
};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Wallet {
    cents: i64,
}

#[replicated]
impl Wallet {
    #[command(tx)]
    fn add(&mut self, cents: i64) {
        self.cents += cents;
    }

    #[query]
    fn cents(&self) -> i64 {
        self.cents
    }
}

struct Bank {
    wallets: Family<Wallet>,
    savings: Service<Participant>,
    /// The statement that reads a row.
    read: &'static str,
}

/// Hosts the bank, if `SAVINGS` has the connection string of a database.
pub(super) async fn host(node: &Node) -> Result {
    let Ok(database) = std::env::var("SAVINGS") else { return Ok(()) };
    let mut connecting = node.postgres("savings", database).lazy();
    let mut read = "SELECT cents FROM savings WHERE id = $1";
    // `comparison/isolation` compares the default with this.
    if std::env::var_os("READ_COMMITTED").is_some() {
        read = "SELECT cents FROM savings WHERE id = $1 FOR UPDATE";
        connecting = connecting.isolation_level(IsolationLevel::ReadCommitted);
    }
    let wallets = node.family("wallets").groups(2).await?;
    let bank = web::Data::new(Bank { wallets, savings: connecting.await?, read });
    node.routes(move |config| {
        let path = "/save/{wallet}/{row}/{key}";
        config.app_data(bank.clone()).route(path, Role::Write, web::post().to(save));
    })
}

/// Moves a cent from a wallet to a row, once for each key.
async fn save(
    bank: web::Data<Bank>,
    path: web::Path<(String, i32, String)>,
) -> Result<HttpResponse> {
    let (wallet, row, key) = path.into_inner();
    let read = bank.read;
    let deposit = bank.savings.transaction(async move |db: &mut Transaction<'_>| {
        let cents = db.query_one(read, &[&row]).await?.get::<_, i64>(0) + 1;
        db.execute("UPDATE savings SET cents = $2 WHERE id = $1", &[&row, &cents]).await?;
        Ok(())
    });
    let withdrawal = bank.wallets.at(wallet).add(-1);
    bank.wallets.transaction().call(withdrawal).branch(deposit).key(key).commit().await?;
    Ok(HttpResponse::Ok().finish())
}
