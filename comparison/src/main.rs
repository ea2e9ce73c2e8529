//! Compares this project with other consensus libraries, and with a database that uses one. The
//! work is the same for all: puts to a map on three replicas, by clients that wait for each answer.
//!
//! `comparison cell` measures one peer in one mode. `comparison run` measures all of them in turn.

use std::{
    error::Error,
    io::{self, Write},
    process::ExitCode,
};

use clap::{Parser, Subcommand};

mod cell;
mod driver;
mod durable;
mod figures;
mod floor;
#[path = "../../examples/bench/load.rs"]
mod load;
mod process;
mod put;
#[path = "../../consensus-actors/src/storage/journal/sequential.rs"]
#[allow(dead_code, reason = "the framework uses all of it")]
mod sequential;
mod with_etcd;
mod with_omnipaxos;
mod with_openraft;

/// The allocator that this project's benchmark uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// All errors end the program, and are reported to its user.
type Result<T = ()> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Compares consensus libraries at the same work.
#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Measures one peer in one mode
    Cell(cell::Cell),
    /// Measures all peers and ours in turn, and compares them
    Run(driver::Comparison),
    /// Runs a follower of a cell
    #[command(hide = true)]
    Member(durable::Member),
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Cell(cell) => cell.run(),
        Command::Run(comparison) => comparison.run(),
        Command::Member(member) => cell::member(&member),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(io::stderr(), "error: {error}");
            ExitCode::FAILURE
        }
    }
}
