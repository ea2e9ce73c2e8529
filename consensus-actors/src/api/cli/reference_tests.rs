//! Generates the references of error codes, routes and verbs in `docs`.

use clap::{Command, CommandFactory};

use super::options::Options;
use crate::{
    api::http::routes::{ROUTES, Seen},
    config::document::check_list,
};

// Goal: the page has every code, with its doc comment.
#[test]
fn page_lists_all_error_codes() {
    let source = include_str!("../../base/error/code.rs");
    let mut table = "| code | `Code::` | meaning |\n| --- | --- | --- |\n".to_owned();
    let mut rows = Vec::from_iter(source.split("    /// CX").skip(1).map(|variant| {
        let (number, rest) = variant.split_once(": ").unwrap();
        let rest = rest.replace("\n    ///", "");
        let (meaning, rest) = rest.split_once('\n').unwrap();
        let name = rest.split(',').next().unwrap().trim();
        assert!(source.contains(&format!("Self::{name} => \"CX{number}\"")), "{name}");
        format!("| CX{number} | `{name}` | {meaning} |\n")
    }));
    assert_eq!(rows.len(), source.matches("=> \"CX").count(), "a code lacks its doc comment");
    rows.sort();
    table.extend(rows);
    check_list("errors.md", "codes", &table);
}

// Goal: the page has every route, with its role and its parameters.
#[test]
fn page_lists_all_routes() {
    let mut table =
        "| request | role | the rule sees | parameters | |\n| --- | --- | --- | --- | --- |\n"
            .to_owned();
    for route in ROUTES {
        let role = route.role.map_or_else(|| "none".to_owned(), |role| role.to_string());
        let seen = match route.seen {
            Seen::Nothing => "nothing".to_owned(),
            Seen::Calls => "each call".to_owned(),
            Seen::Keys => "`scan`, to show keys".to_owned(),
            Seen::Sagas(Some(operation)) => format!("`{operation}`"),
            Seen::Sagas(None) => "the order".to_owned(),
            Seen::Decision => format!("`{}`", route.name),
        };
        table += &format!(
            "| `{} {}` | {role} | {seen} | {} | {} |\n",
            route.method,
            route.path,
            route.parameters.join(", "),
            route.summary
        );
    }
    check_list("http.md", "routes", &table);
}

// Goal: the page has every verb, with its own options.
#[test]
fn page_lists_all_verbs() {
    let mut sections = Vec::new();
    for verb in Options::command().get_subcommands() {
        describe(verb, "", &mut sections);
    }
    check_list("command-line.md", "verbs", &sections.join("\n"));
}

fn describe(verb: &Command, parent: &str, sections: &mut Vec<String>) {
    const COMMON: [&str; 5] = ["addr", "config", "output", "tls-dir", "token-file"];
    let name = format!("{parent}{}", verb.get_name());
    let about = verb.get_long_about().or_else(|| verb.get_about()).expect("a verb has help");
    // `configuration.md` lists the options of the verbs that take all settings.
    let takes_settings = verb.get_arguments().any(|argument| argument.get_long() == Some("set"));
    let listed = verb.get_arguments().filter(|argument| {
        let is_setting = |long| {
            let is_own_option = name == "dev" && long == "data";
            !is_own_option && crate::config::table::TABLE.iter().any(|key| key.flag() == long)
        };
        !argument.is_hide_set()
            && argument
                .get_long()
                .is_none_or(|long| !(COMMON.contains(&long) || takes_settings && is_setting(long)))
    });
    let items: String = listed
        .map(|argument| {
            let name = argument.get_long().map_or_else(
                || argument.get_id().as_str().to_uppercase(),
                |long| format!("--{long}"),
            );
            let defaults = Vec::from_iter(
                argument.get_default_values().iter().map(|value| value.to_string_lossy()),
            );
            let default =
                (!defaults.is_empty()).then(|| format!(" (default `{}`)", defaults.join(" ")));
            format!(
                "* `{name}`: {}{}\n",
                argument.get_help().expect("an option has help"),
                default.unwrap_or_default()
            )
        })
        .collect();
    sections.push(format!("### `{name}`\n\n{}.\n", about.to_string().trim_end_matches('.')));
    if !items.is_empty() {
        sections.push(items);
    }
    for subcommand in verb.get_subcommands() {
        describe(subcommand, &format!("{name} "), sections);
    }
}
