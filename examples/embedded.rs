//! A node inside an axum program, which keeps its own `main`, runtime, server and logging.
//!
//! ```console
//! $ cargo run -p examples --example embedded -- --new-cluster    # later without the option
//! $ curl -X POST localhost:3000/visits
//! ```
//!
//! `ADDRESS` moves the server, `RUST_LOG` filters the log, and `CONSENSUS_..` configure the node.

use std::{env, io};

use axum::{Router, extract::State, http::StatusCode, routing::post};
use consensus_actors::{Result, http::ResponseError, prelude::*};
use tokio::net::TcpListener;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    // A node logs through `tracing`, so it is silent until the program installs a subscriber.
    let filter = env::var("RUST_LOG").unwrap_or_else(|_| "info".to_owned());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr).init();

    // The node has threads of its own, and its clients work on any runtime.
    let mut builder = Node::builder().environment()?;
    // Without the option, an empty data directory is an error, since its volume may be missing.
    if env::args().any(|argument| argument == "--new-cluster") {
        builder = builder.found_if_empty();
    }
    let node = builder.start()?;
    let visits = node.host::<Visits>("visits").await?;
    let app = Router::new().route("/visits", post(visit)).with_state(visits);

    let address = env::var("ADDRESS").unwrap_or_else(|_| "127.0.0.1:3000".to_owned());
    let listener = TcpListener::bind(&address).await?;
    tracing::info!(%address, "axum listens");

    // `run` waits for Ctrl-C or SIGTERM, and then hands the node's groups over to its peers.
    let node_has_ended = async move {
        if let Err(error) = node.run().await {
            tracing::error!(%error, "the node has failed");
        }
    };
    Ok(axum::serve(listener, app).with_graceful_shutdown(node_has_ended).await?)
}

async fn visit(State(visits): State<VisitsClient>) -> Result<String, (StatusCode, String)> {
    let count = visits.add().await.map_err(to_response)?;
    tracing::info!(count, "visited");
    Ok(format!("{count}\n"))
}

/// Gives an error the status that the node's own server would choose.
fn to_response(error: Error) -> (StatusCode, String) {
    let status = StatusCode::from_u16(error.status_code().as_u16());
    (status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), error.to_string())
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Visits {
    count: u64,
}

#[replicated]
impl Visits {
    #[command]
    fn add(&mut self) -> u64 {
        self.count += 1;
        self.count
    }
}
