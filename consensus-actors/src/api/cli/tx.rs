//! `tx`: runs transactions, shows unfinished ones, and sends operators' requests about them.

use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use serde_json::{Value, json};

use super::{
    call::print_error,
    http,
    json::{plain_text, typed},
    layout::table,
    options::{self, Output, Target},
    say,
};
use crate::{
    answers::{Done, Replies, Transactions},
    base::error::{Error, Result},
};

#[derive(Debug, Subcommand)]
pub(super) enum TxVerb {
    /// Runs a transaction: either all of its calls take effect, or none.
    ///
    /// Separate the calls with `+`. Write each call as the group (or FAMILY/KEY), then the command
    /// or query, then its arguments: `tx run bank/alice withdraw cents=30 + bank/bob deposit
    /// cents=30`
    Run(Run),
    /// Lists the transactions on a node that have been unfinished for more than a second.
    List {
        /// Also lists transactions that are less than a second old.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Shows an unfinished transaction.
    Show {
        /// The id of the transaction.
        id: String,
        #[command(flatten)]
        target: Target,
    },
    /// Forces a transaction to commit or abort when its coordinator group is permanently lost.
    ///
    /// The coordinator group stores the transaction's decision. If it had decided the opposite, the
    /// transaction takes effect only in part.
    Resolve {
        /// The id of the transaction.
        id: String,
        /// The decision to force: commit or abort.
        #[arg(value_enum)]
        decision: Resolution,
        /// The reason, which is written to the log.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        target: Target,
    },
    /// Deletes the record of a forced decision, so that `tx list` no longer shows it.
    Forget {
        /// The id of the transaction.
        id: String,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Args)]
pub(super) struct Run {
    /// The calls.
    #[arg(required = true, value_name = "CALL")]
    calls: Vec<String>,
    /// Commits the transaction only once, even if you retry it with this key.
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    /// The state to which the idempotency key belongs, such as bank/alice.
    #[arg(long, value_name = "STATE", requires = "idempotency_key")]
    scope: Option<String>,
    /// Like --scope, but the key also counts as one without a scope.
    #[arg(long, value_name = "STATE", requires = "idempotency_key", conflicts_with = "scope")]
    transitional_scope: Option<String>,
    /// The time after which the transaction is aborted, such as 2s.
    #[arg(long, value_name = "DURATION")]
    timeout: Option<String>,
    #[command(flatten)]
    target: Target,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Resolution {
    /// The waiting groups apply the transaction's changes.
    Commit,
    /// The waiting groups discard the transaction's changes.
    Abort,
}

/// Runs the command.
pub(super) fn tx(verb: &TxVerb) -> Result<ExitCode> {
    let (target, (status, body)) = match verb {
        TxVerb::Run(run) => (&run.target, send(run)?),
        TxVerb::List { all, target } => {
            let query = [("all".to_owned(), all.to_string())];
            (target, http::get(&target.address()?, "/v1/transactions", &query)?)
        }
        TxVerb::Show { id, target } => {
            let path = http::path(&["v1", "transactions", id]);
            (target, http::get(&target.address()?, &path, &[])?)
        }
        TxVerb::Resolve { id, decision, reason, target } => {
            let decision = match decision {
                Resolution::Commit => "commit",
                Resolution::Abort => "abort",
            };
            let query = [("decision", decision), ("reason", reason)];
            let query = query.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let path = http::path(&["v1", "transactions", id, "resolve"]);
            (target, http::post(&target.address()?, &path, &query)?)
        }
        TxVerb::Forget { id, target } => {
            let path = http::path(&["v1", "transactions", id, "forget"]);
            (target, http::post(&target.address()?, &path, &[])?)
        }
    };
    if status != 200 {
        return Ok(print_error(&body, target.output));
    }
    match (target.output, verb) {
        (Output::Json, _) => say(&body),
        (Output::Table, TxVerb::Run(_)) => {
            for reply in &typed::<Replies>(&body)?.replies {
                say(plain_text(reply));
            }
        }
        (Output::Table, TxVerb::List { .. } | TxVerb::Show { .. }) => print_list(typed(&body)?),
        (Output::Table, TxVerb::Resolve { .. } | TxVerb::Forget { .. }) => {
            let groups = typed::<Done>(&body)?.groups.unwrap_or_default();
            say(format_args!("done for {}", groups.join(", ")));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Sends a transaction to a node.
fn send(run: &Run) -> Result<http::Answer> {
    let calls = run.calls.split(|word| word == "+").map(parse);
    let calls: Vec<Value> = calls.collect::<Result<_>>()?;
    let mut transaction = json!({ "calls": calls });
    let options = [
        ("timeout", &run.timeout),
        ("scope", &run.scope),
        ("transitional_scope", &run.transitional_scope),
    ];
    for (field, value) in options {
        if let Some(value) = value {
            transaction[field] = value.as_str().into();
        }
    }
    let addr = run.target.address()?;
    http::post_json(&addr, "/v1/transactions", &transaction, run.idempotency_key.as_deref())
}

/// Parses a call: `bank/alice withdraw cents=30`.
fn parse(words: &[String]) -> Result<Value> {
    let [state, call, arguments @ ..] = words else {
        let message = "write each call as GROUP/KEY COMMAND NAME=VALUE, with + between the calls";
        return Err(Error::invalid(message));
    };
    let (group, key) = match state.split_once('/') {
        Some((group, key)) => (group, Some(key)),
        None => (state.as_str(), None),
    };
    let mut named = serde_json::Map::new();
    for argument in arguments {
        let (name, value) = options::argument(argument).map_err(|advice| {
            let message = format!("{argument:?} is not an argument; {advice}");
            Error::invalid(message)
        })?;
        if named.contains_key(&name) {
            let message = format!("`{name}` is named twice; give each argument once");
            return Err(Error::invalid(message));
        }
        named.insert(name, value.into());
    }
    let mut call = json!({ "group": group, "call": call, "texts": named });
    if let Some(key) = key {
        call["key"] = key.into();
    }
    Ok(call)
}

fn print_list(list: Transactions) {
    if list.unlisted_regions > 0 {
        super::warn(format_args!(
            "regions without a leader are not included: {}",
            list.unlisted_regions
        ));
    }
    let mut table = table(&["ID", "GROUP", "STATE", "AGE MS", "WAITS FOR"]);
    for transaction in list.transactions {
        let home = transaction.home.unwrap_or_default();
        let waits_for = match &*transaction.state {
            "in_doubt" => format!("the decision of {home}"),
            "committed" => transaction.waits_for.unwrap_or_default().join(", "),
            _ => format!(
                "`tx forget`: decided {}, and {home} decided {}",
                transaction.decision.unwrap_or_default(),
                transaction.actual.flatten().as_deref().unwrap_or("has not answered")
            ),
        };
        table.add_row([
            transaction.id,
            transaction.group,
            transaction.state,
            transaction.age_ms.to_string(),
            waits_for,
        ]);
    }
    say(table);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::error::Code;

    // Goal: a call names its group, the key of its state, and its arguments. A key may have any
    // characters after the first slash.
    #[test]
    fn calls_are_parsed() {
        let parse = |text: &str| {
            let words: Vec<String> = text.split(' ').map(str::to_owned).collect();
            parse(&words).map_err(|error| error.code())
        };
        let withdraw = json!({
            "group": "bank", "key": "a/b", "call": "withdraw", "texts": { "cents": "30", "x": "=" }
        });
        assert_eq!(parse("bank/a/b withdraw cents=30 x=="), Ok(withdraw));
        let get = json!({ "group": "hits", "call": "get", "texts": {} });
        assert_eq!(parse("hits get"), Ok(get));
        assert_eq!(parse("hits"), Err(Code::InvalidArgument));
        assert_eq!(parse("hits add 1"), Err(Code::InvalidArgument));
    }
}
