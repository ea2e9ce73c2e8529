//! A program that calls the counter without being a member of the cluster.
//!
//! ```console
//! $ cargo run --release -p examples --example counter -- dev      # three nodes on this machine
//! $ cargo run --release -p examples --example remote              # in another shell
//! 1
//! $ cargo run --release -p examples --example remote
//! 2
//! ```
//!
//! Kill a node in between, even the leader: the client continues with the other nodes.

use std::io::Write;

use consensus_actors::prelude::*;

#[tokio::main(flavor = "current_thread")]
async fn main() -> consensus_actors::Result {
    let nodes = ["127.0.0.1:4801", "127.0.0.1:4802", "127.0.0.1:4803"];
    let hits = CounterClient::connect(nodes, "hits").await?;
    let total = hits.add(1).deadline("2s").await?;
    writeln!(std::io::stdout(), "{total}")?;
    Ok(())
}

/// The definition that both programs use. It is usually in a shared library.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Counter {
    value: i64,
}

#[replicated]
impl Counter {
    #[command]
    fn add(&mut self, by: i64) -> i64 {
        self.value += by;
        self.value
    }
}
