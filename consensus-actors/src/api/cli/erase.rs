//! `erase`.

use std::{
    process::ExitCode,
    thread::sleep,
    time::{Duration, Instant},
};

use clap::Args;

use super::{
    call::print_error,
    change::is_confirmed,
    http,
    json::typed,
    layout::node_names,
    options::{Output, Target, duration},
    progress::Ticker,
    say, warn,
};
use crate::{answers::Erasure, base::error::Result};

/// The pause before a node that has not answered is called again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(super) struct Erase {
    /// Does not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Leaves the files of groups that the program no longer hosts as they are.
    #[arg(long)]
    skip_unhosted: bool,
    /// Also erases all events and ended sagas that are older than this, which must be a day or more.
    #[arg(long, value_name = "TIME")]
    history_older_than: Option<String>,
    /// How long to wait for all nodes to finish. After that, the subcommand fails.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration)]
    wait: Duration,
    #[command(flatten)]
    target: Target,
}

pub(super) fn erase(options: &Erase) -> Result<ExitCode> {
    let address = options.target.reach()?;
    let mut effect =
        "Every node writes all its data again, and removes its older snapshots".to_owned();
    if let Some(age) = &options.history_older_than {
        effect += &format!(". All events and ended sagas that are older than {age} are lost");
    }
    if !options.yes && !is_confirmed(&effect)? {
        return Ok(ExitCode::FAILURE);
    }
    let began = Instant::now();
    let mut ticker = Ticker::new();
    let mut cursor = None;
    loop {
        let skip_unhosted = options.skip_unhosted.then(|| "true".to_owned());
        let query = http::parameters(&[
            ("cursor", cursor.clone()),
            ("skip_unhosted", skip_unhosted),
            ("history_older_than", options.history_older_than.clone()),
        ]);
        let waiting_for = match http::post(&address, "/v1/erase", &query) {
            Ok((200, body)) if options.target.output == Output::Json => {
                say(&body);
                return Ok(ExitCode::SUCCESS);
            }
            Ok((200, body)) => {
                print_result(&typed(&body)?, options);
                return Ok(ExitCode::SUCCESS);
            }
            Ok((202, body)) => {
                let erasure: Erasure = typed(&body)?;
                cursor = erasure.next;
                erasure.waiting_for.join("\n")
            }
            Ok((status, body)) if !http::is_passing(status) => {
                return Ok(print_error(&body, options.target.output));
            }
            Ok((status, body)) => pause_after(http::problem_of(status, &body.to_string()).detail),
            Err(_) => pause_after(format!("{address} does not answer")),
        };
        if began.elapsed() >= options.wait {
            warn(waiting_for);
            warn(
                "error: the erasure has not finished in time, so files may still hold deleted \
                 values; deal with the cause above or raise --wait, and run it again",
            );
            return Ok(ExitCode::FAILURE);
        }
        ticker.show(format_args!("{waiting_for}"));
    }
}

fn pause_after(failure: String) -> String {
    sleep(RETRY_PAUSE);
    failure
}

fn print_result(erasure: &Erasure, options: &Erase) {
    let nodes = node_names(&erasure.nodes);
    let exception =
        if options.skip_unhosted { ", except in groups that are not hosted" } else { "" };
    say(format_args!("deleted and overwritten values are erased on {nodes}{exception}"));
}
