//! An auction house, and the simulation of all of it.
//!
//! Auctions and wallets are sharded families. A bid is a transaction over one of each. The outbid
//! money returns by a message, a timer closes the auction, and a sink mails the winner.
//!
//! Users sign up, sell and bid on the page at <http://localhost:4751>, the public port of node 1
//! (`docs/public-routes.md`). A deposit needs a role in the cluster, as on port 4701.
//!
//! ```console
//! $ cargo run -p examples --example auction -- dev
//! $ curl -X PUT 'localhost:4701/wallets/ada/deposits/first?cents=1000'
//! $ sam="Authorization: Bearer $(curl -X POST localhost:4751/users/sam)"
//! $ ada="Authorization: Bearer $(curl -X POST localhost:4751/users/ada)"
//! $ curl -H "$sam" -X PUT 'localhost:4751/lots/vase?seconds=30'
//! $ curl -H "$ada" -X POST 'localhost:4752/lots/vase/bids?cents=70'
//! $ curl localhost:4753/lots
//! $ cargo test -p examples --features simulation --example auction
//! ```

mod house;
#[cfg(all(test, feature = "simulation"))]
mod planted_bugs;
mod routes;
mod states;
#[cfg(all(test, feature = "simulation"))]
mod tests;
mod users;

use std::io::Write;

use consensus_actors::{Result, prelude::*};

use self::{
    house::{Mailer, house},
    states::Mail,
    users::Users,
};

#[consensus_actors::main]
async fn main(node: Node) -> Result {
    let house = house(&node, Terminal).await?;
    let users = Users::host(&node).await?;
    routes::add(&node, house, users)?;
    node.run().await
}

/// Prints the mail that a real house would pass to its mail provider.
struct Terminal;

impl Mailer for Terminal {
    async fn send(&self, id: &str, mail: &Mail) -> Result {
        let line = format!("mail {id}: {mail:?}\n");
        Ok(std::io::stderr().write_all(line.as_bytes())?)
    }
}
