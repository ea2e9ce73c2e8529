//! Tests that `docs/configuration.md` matches the table of settings, and that its examples are
//! valid.

use std::{
    fmt::Write,
    fs,
    path::{Path, PathBuf},
};

use super::{
    Settings,
    key::{Key, Scope},
    layers::Layers,
    table::{ID, TABLE},
    variation::{Change, Differ},
};

/// Returns the text of a setting for the page.
fn entry(key: &Key) -> String {
    let mut text = format!("### `{}`\n\n{}\n\n", key.name, key.doc());
    let scope = match key.scope {
        Scope::Tool => "commands that call a node",
        Scope::Node => "nodes",
        Scope::Group => "groups",
    };
    let flag = format!("--{}", key.flag());
    let default = match (key.default, key.dev) {
        (Some(default), Some(dev)) => format!("; default `{default}`, in `dev` `{dev}`"),
        (Some(default), None) => format!("; default `{default}`"),
        (None, _) if key.required => "; required by `serve`".to_owned(),
        (None, _) => String::new(),
    };
    let variable = key.variable();
    let value = key.kind.placeholder();
    writeln!(text, "For {scope}: `{flag} {value}`, `{variable}`{default}.").expect("a text grows");
    if key.is_for_nodes() {
        text += &variation(key);
    }
    text
}

/// Says whether a setting may differ between nodes, and whether it may change.
fn variation(key: &Key) -> String {
    let differ = match key.differ {
        Differ::Yes if key.change == Change::Yes => {
            return "It may differ between nodes, and may change.\n".to_owned();
        }
        Differ::Yes => "It may differ between nodes.".to_owned(),
        Differ::Tolerated(effect) => format!("`doctor` reports it if nodes differ. {effect}"),
        Differ::No(guard) => format!("It cannot differ between nodes. {guard}"),
    };
    let change = match key.change {
        Change::Yes => "It may change.".to_owned(),
        Change::Guarded(guard) => format!("It may change within limits. {guard}"),
        Change::No(guard) => format!("It cannot change. {guard}"),
    };
    format!("\n* {differ}\n* {change}\n")
}

// Goal: the page lists every setting with its current description.
// Method: generate the list and compare it. UPDATE_GOLDENFILES=1 writes it to the page.
#[test]
fn page_lists_all_settings() {
    let entries: Vec<String> = TABLE.iter().map(|key| entry(key)).collect();
    check_list("configuration.md", "settings", &entries.join("\n"));
}

/// Compares the generated list `name` in a page of `docs`, or writes it.
pub(crate) fn check_list(page: &str, name: &str, list: &str) {
    let path = path_of(page);
    let text = fs::read_to_string(&path).expect("the page can be read");
    let begin = format!("<!-- {name} -->\n");
    let end = format!("<!-- end of {name} -->\n");
    let (before, rest) = text.split_once(&begin).expect("the list begins");
    let (_, after) = rest.split_once(&end).expect("the list ends");
    let expected = format!("{before}{begin}\n{list}\n{end}{after}");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        return fs::write(&path, expected).expect("the page can be written");
    }
    assert!(
        text == expected,
        "docs/{page} is outdated; run UPDATE_GOLDENFILES=1 cargo nextest run page_lists"
    );
}

/// Pages are read while the tests run, so that a change of the manual needs no new build.
fn path_of(page: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page)
}

// Goal: the example files on the page are valid.
// Method: read each TOML block, for each node that it names.
#[test]
fn example_files_of_the_page_are_valid() {
    let page = fs::read_to_string(path_of("configuration.md")).expect("the page can be read");
    let blocks: Vec<&str> =
        page.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert!(!blocks.is_empty(), "the page has an example");
    for block in blocks {
        let mut layers = Layers::default();
        let mut problems = Vec::new();
        super::file::read(&"example".into(), block, &mut layers, &mut problems);
        assert_eq!(problems, []);
        let peers = layers.peers();
        assert!(!peers.is_empty(), "the example is a cluster");
        for (id, _) in peers {
            let mut layers = layers.clone();
            layers.set_default(&ID, id);
            assert_eq!(layers.missing(), Vec::<&Key>::new());
            Settings::new(layers).expect("the example can work");
        }
    }
}
