//! The configuration of a node: settings from code, command-line options, environment variables and
//! a file, each value with its source.
//!
//! [`table`] has one entry for each setting. The entry defines the option of `serve`, the
//! environment variable, the key in `consensus.toml`, the help texts, the output of `config show`,
//! and the list in `docs/configuration.md`.
//!
//! The first source that has a value decides. The order is: code, option, environment, file,
//! attribute, default. Within one source, a value for a group takes precedence over a value for a
//! node, and that over a value for all.
//!
//! # Adding a setting
//!
//! 1. Add an entry to [`table`]. The doc comment is the help text for users. The type determines
//!    how values are written. Use `Key::node` or `Key::group`, depending on what the setting
//!    applies to, and `default`, `dev` and `check` as needed. The subcommand `dev` passes the
//!    setting on to its nodes, unless it is marked with `chosen_by_dev`.
//!    After `=>`, say whether it may differ between nodes and whether it may change
//!    ([`variation`]). If either can do harm, add a guard, and the mistake to the search.
//! 2. Read the value with `settings.get(&HEARTBEAT)` or `settings.group(name).get(&KEY)`, or with
//!    `find` if there is no default. A value that is returned has passed its check.
//! 3. If values must fit together, add a rule to [`rules`].
//! 4. To let code set the value, add a method to `NodeBuilder` that calls `self.set(&KEY, value)`.
//! 5. Run `UPDATE_GOLDENFILES=1 cargo nextest run page_lists` to update the docs.
//!
//! A secret must not be the value of a setting. The setting names the file that contains the
//! secret.

pub(crate) mod choices;
pub(crate) mod constants;
#[cfg(test)]
pub(crate) mod document;
pub(crate) mod effective;
mod environment;
mod file;
pub(crate) mod heuristic;
mod key;
mod kind;
mod layers;
pub(crate) mod node_names;
pub(crate) mod placement;
pub(crate) mod protocols;
mod rules;
mod setting_name;
mod settings;
pub(crate) mod sharding;
mod source;
pub(crate) mod table;
#[cfg(test)]
mod tests;
pub(crate) mod variation;

pub(crate) use environment::PREFIX as VARIABLE_PREFIX;
pub(crate) use key::{Key, Setting};
#[cfg(test)]
pub(crate) use kind::Size;
pub(crate) use kind::{Address, Addresses, Choice, Typed, toml_string};
pub(crate) use layers::{Layers, Origin, Selector};
pub(crate) use settings::Settings;
pub(crate) use source::{Flag, Sources};

use crate::base::error::{Code, Error};

/// Returns the error for required settings that have no value, with the node's id if it is known.
pub(crate) fn missing_error(keys: &[&Key], node: Option<u64>) -> Error {
    let list = |name: fn(&Key) -> String| {
        join_names(&keys.iter().map(|key| name(key)).collect::<Vec<_>>())
    };
    let message = format!(
        "{} {} not set{}; set {}, or write {} into consensus.toml",
        list(|key| key.name.to_owned()),
        if keys.len() == 1 { "is" } else { "are" },
        node.map(|id| format!(" for node {id}")).unwrap_or_default(),
        list(|key| format!("--{}", key.flag())),
        if keys.len() == 1 { "it" } else { "them" },
    );
    Error::new(Code::Config, message)
}

/// Joins names for a sentence: a, b and c.
pub(crate) fn join_names(names: &[String]) -> String {
    match names {
        [before @ .., last] if !before.is_empty() => format!("{} and {last}", before.join(", ")),
        names => names.concat(),
    }
}

/// Returns the first of several errors. Its message says how to see the others.
pub(crate) fn first_error(problems: Vec<Error>) -> Error {
    let more = problems.len().saturating_sub(1);
    let first = problems.into_iter().next().expect("there is a problem");
    if more == 0 {
        return first;
    }
    let message = format!("{} (and {more} more; `config check` lists all)", first.message());
    Error::new(first.code(), message)
}
