//! Checks that documentation and source agree: snippets are part of compiled examples, and pitfall
//! codes are defined.

use std::{collections::BTreeSet, fs, path::Path};

/// Returns the lines of a text without indentation.
fn lines(text: &str) -> Vec<&str> {
    text.lines().map(str::trim).collect()
}

// Goal: each Rust snippet of the README and the guide is part of an example, line by line.
#[test]
fn snippets_are_compiled() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &str| {
        let path = folder.join(path);
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    };
    let examples = ["counter.rs", "queue.rs"].map(read);
    for page in ["../README.md", "../docs/guide.md"] {
        let text = read(page);
        let snippets: Vec<&str> = text.split("```rust\n").skip(1).collect();
        assert!(!snippets.is_empty(), "{page} has snippets");
        for snippet in snippets {
            let (snippet, _) = snippet.split_once("\n```").expect("a snippet ends");
            let snippet = lines(snippet);
            let stands_in = |example: &String| {
                lines(example).windows(snippet.len()).any(|window| window == snippet)
            };
            assert!(examples.iter().any(stands_in), "{page}: no example has {snippet:#?}");
        }
    }
}

/// Returns the pitfall codes in a text, such as `RAFT-P17`.
fn codes(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("-P").filter_map(|(at, _)| {
        let is_code = |it: &char| it.is_ascii_uppercase();
        let letters = text[..at].chars().rev().take_while(is_code).count();
        let code = text.get(at - letters..at + 4)?;
        let has_number = code.bytes().rev().take(2).all(|it| it.is_ascii_digit());
        (letters > 1 && has_number).then_some(code)
    })
}

// Goal: each pitfall code in the source is defined in the documentation.
#[test]
fn pitfalls_are_defined() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = fs::read_to_string(root.join("docs/pitfalls.md")).expect("the page is there");
    let defined: BTreeSet<&str> = codes(&page).collect();
    let mut folders = vec![root.join("consensus-core"), root.join("consensus-actors")];
    let mut cited = 0;
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a folder") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                folders.push(path);
            } else if let Ok(text) = fs::read_to_string(&path) {
                for code in codes(&text) {
                    cited += 1;
                    assert!(defined.contains(code), "{code} in {} is not defined", path.display());
                }
            }
        }
    }
    assert!(cited > 100, "{cited} are found");
}
