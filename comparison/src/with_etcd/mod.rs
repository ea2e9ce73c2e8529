//! etcd: a map that three processes replicate with Raft and store on disk. The program is taken
//! from the `PATH`, unmodified, and puts are sent over its gRPC interface.

use tokio::runtime;

use crate::{Result, cell::Cell, figures::Figures, put::Put};

mod client;
mod servers;

use client::Client;
use servers::Servers;

pub use servers::on_path;

/// Measures three etcd processes, with the clients in this process.
pub fn durable_remote(cell: &Cell) -> Result<Figures> {
    let servers = Servers::start(&cell.data)?;
    runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let leader = servers.leader().await?;
        let client = Client::connect(leader, cell.clients).await?;
        Ok(cell
            .measure(move |put: Put| {
                let call = client.next();
                async move { call.put(&put).await }
            })
            .await)
    })
}
