//! Generates the references of error codes, routes and verbs in `docs`.

use clap::{Command, CommandFactory};

use super::options::Options;
use crate::{api::http::routes::ROUTES, config::document::check_list};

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
    let mut table = "| request | role | parameters | |\n| --- | --- | --- | --- |\n".to_owned();
    for it in ROUTES {
        let role = it.role.map_or_else(|| "none".to_owned(), |role| role.to_string());
        table += &format!(
            "| `{} {}` | {role} | {} | {} |\n",
            it.method,
            it.path,
            it.parameters.join(", "),
            it.summary
        );
    }
    check_list("http.md", "routes", &table);
}

// Goal: the page has every verb, with its own options.
#[test]
fn page_lists_all_verbs() {
    let mut sections = Vec::new();
    Options::command().get_subcommands().for_each(|verb| describe(verb, "", &mut sections));
    check_list("command-line.md", "verbs", &sections.join("\n"));
}

fn describe(verb: &Command, parent: &str, sections: &mut Vec<String>) {
    const COMMON: [&str; 5] = ["addr", "config", "output", "tls-dir", "token-file"];
    let name = format!("{parent}{}", verb.get_name());
    let about = verb.get_long_about().or_else(|| verb.get_about()).expect("a verb has help");
    // `configuration.md` lists the options of the verbs that take all settings.
    let takes_settings = verb.get_arguments().any(|it| it.get_long() == Some("set"));
    let own = verb.get_arguments().filter(|it| {
        let is_setting = |long| crate::config::table::TABLE.iter().any(|key| key.flag() == long);
        !it.is_hide_set()
            && it
                .get_long()
                .is_none_or(|long| !(COMMON.contains(&long) || takes_settings && is_setting(long)))
    });
    let items: String = own
        .map(|it| {
            let name = it
                .get_long()
                .map_or_else(|| it.get_id().as_str().to_uppercase(), |long| format!("--{long}"));
            let default =
                it.get_default_values().first().map(|it| format!(" (default `{}`)", it.display()));
            format!(
                "* `{name}`: {}{}\n",
                it.get_help().expect("an option has help"),
                default.unwrap_or_default()
            )
        })
        .collect();
    sections.push(format!("### `{name}`\n\n{}.\n", about.to_string().trim_end_matches('.')));
    sections.extend(Some(items).filter(|it| !it.is_empty()));
    verb.get_subcommands().for_each(|it| describe(it, &format!("{name} "), sections));
}
