//! A shop of four services. A checkout across them is always either completed or undone, even if
//! processes are killed meanwhile.
//!
//! ```console
//! $ cargo run --release -p examples --example orders -- dev   # ten processes on this machine
//! $ curl localhost:4751/orders/17 -d '{"customer":"ada","sku":"tea","quantity":2,"cents":1200}'
//! {"order":"17","parcel":"parcel-1","saga":"5d0c..","standing":"completed"}
//! $ cargo run --release -p examples --example orders -- load --orders 1000   # kills and audits
//! ```
//!
//! `README.md` explains the example. `checkout.rs` is the saga. `orders.rs`, `payment.rs`,
//! `stock.rs` and `shipping/` are the services, each with a replicated state and an HTTP interface.

mod audit;
mod book;
mod checkout;
mod client;
mod dev;
mod draw;
mod fleet;
mod layout;
mod load;
mod orders;
mod payment;
mod report;
mod serve;
mod services;
mod shipping;
mod stock;

use std::{fmt::Display, io::Write, path::PathBuf, process::ExitCode};

use clap::{Args, Parser, Subcommand};
use consensus_actors::saga::SagaDefinition;

use self::{checkout::Checkout, layout::Service, shipping::Database};

/// A shop of four services with sagas across them.
#[derive(Debug, Parser)]
#[command(name = "orders", disable_help_subcommand = true)]
struct Options {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Starts all services on this machine, to try things out.
    Dev(Dev),
    /// Starts all services, places orders while processes are killed, and audits the books.
    Load(Load),
    /// Runs one process of a service.
    Serve(Serve),
    /// Prints the steps of a checkout as a Mermaid diagram.
    Graph,
}

/// The settings of the services, the same in all processes.
#[derive(Clone, Debug, Args)]
struct ShopSettings {
    /// The bank declines one in this many orders; 0 declines none.
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    decline: u64,
    /// The seed for all random decisions, such as which orders are declined.
    #[arg(long, value_name = "SEED", default_value_t = 1)]
    seed: u64,
    /// The initial number of units of each product.
    #[arg(long, value_name = "UNITS", default_value_t = 100)]
    shelf: u32,
}

/// The database for shipping's parcels, if they are not in its replicated actor.
#[derive(Clone, Debug, Args)]
struct Stores {
    /// Lets shipping keep its parcels in a PostgreSQL database, "host=localhost user=postgres" or a
    /// URL. Requires a build with `--features postgres`. The environment variable POSTGRES_URL sets
    /// it, too.
    #[arg(long, value_name = "CONFIG", value_parser = Database::parse)]
    #[cfg_attr(feature = "postgres", arg(env = "POSTGRES_URL", hide_env = true))]
    postgres: Option<Database>,
}

#[derive(Debug, Args)]
struct Dev {
    /// The first port. Process i of ten uses this port plus i for operators, plus 50 plus i for
    /// customers, and plus 100 plus i for its peers.
    #[arg(long, value_name = "PORT", default_value_t = 4700,
        value_parser = clap::value_parser!(u16).range(1..=65_000))]
    base_port: u16,
    /// The directory for the processes' data and logs; by default a new temporary directory.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    #[command(flatten)]
    settings: ShopSettings,
    #[command(flatten)]
    stores: Stores,
}

#[derive(Debug, Args)]
struct Load {
    /// The number of orders.
    #[arg(long, value_name = "COUNT", default_value_t = 1000,
        value_parser = clap::value_parser!(u32).range(1..=50_000))]
    orders: u32,
    /// The number of concurrent customers.
    #[arg(long, value_name = "COUNT", default_value_t = 32,
        value_parser = clap::value_parser!(u32).range(1..=512))]
    in_flight: u32,
    /// The number of processes to kill; by default one for every 50 orders.
    #[arg(long, value_name = "COUNT")]
    kills: Option<u32>,
    /// The seed for orders, declined payments and kills; random by default.
    #[arg(long, value_name = "SEED")]
    seed: Option<u64>,
    /// The bank declines one in this many orders; 0 declines none.
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    decline: u64,
    #[command(flatten)]
    stores: Stores,
    /// The first port, as for `dev`; by default a free range is used.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    base_port: Option<u16>,
    /// The maximum time for an order, in seconds. If an order takes longer, the run fails.
    #[arg(long, value_name = "SECONDS", default_value_t = 180)]
    patience: u64,
    /// Keeps data and logs. By default they are kept only if the run fails.
    #[arg(long)]
    keep: bool,
}

#[derive(Debug, Args)]
struct Serve {
    /// The service to run.
    #[arg(value_enum)]
    service: Service,
    /// The number of the service's node, from 1.
    #[arg(long, value_name = "ID")]
    node: u16,
    /// The first port, as for `dev`.
    #[arg(long, value_name = "PORT", default_value_t = 4700,
        value_parser = clap::value_parser!(u16).range(1..=65_000))]
    base_port: u16,
    /// The directory for the node's data.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    #[command(flatten)]
    settings: ShopSettings,
    #[command(flatten)]
    stores: Stores,
    /// The schema of the database.
    #[arg(long, value_name = "NAME", requires = "postgres")]
    schema: Option<String>,
    /// Ends the process when its standard input is closed, so that it does not outlive its parent.
    #[arg(long, hide = true)]
    end_with_stdin: bool,
}

fn main() -> ExitCode {
    let done = match Options::parse().verb {
        Verb::Dev(dev) => dev::run(&dev),
        Verb::Load(load) => load::run(&load),
        Verb::Serve(serve) => serve::run(serve),
        Verb::Graph => {
            say(Checkout::graph().mermaid().trim_end());
            Ok(ExitCode::SUCCESS)
        }
    };
    done.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::FAILURE
    })
}

/// Prints a line of output.
fn say(line: impl Display) {
    // An error only means that the reader has ended (`| head`).
    writeln!(std::io::stdout(), "{line}").ok();
}
