//! Checks that documentation and source agree: snippets are part of compiled examples, and pitfall
//! codes are defined.

use std::{collections::BTreeSet, fs, path::Path};

/// Returns the lines of a text without indentation.
fn lines(text: &str) -> Vec<&str> {
    text.lines().map(str::trim).collect()
}

// Goal: each Rust snippet of these pages is part of an example, line by line.
#[test]
fn snippets_are_compiled() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &str| {
        let path = folder.join(path);
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    };
    let examples = [
        "counter.rs",
        "queue.rs",
        "booking.rs",
        "locks.rs",
        "embedded.rs",
        "auction/house.rs",
        "auction/routes.rs",
        "auction/users.rs",
        "auction/states.rs",
        "auction/tests.rs",
        "../consensus-actors/tests/modelling/accounts.rs",
        "../consensus-actors/tests/modelling/calendar.rs",
        "../consensus-actors/tests/modelling/ledger.rs",
        "../consensus-actors/tests/modelling/service.rs",
        "../consensus-actors/tests/modelling/tests.rs",
        "../consensus-actors/tests/postgres/read_model.rs",
        "../consensus-actors/tests/service/update.rs",
    ]
    .map(read);
    for page in [
        "../README.md",
        "../docs/guide.md",
        "../docs/modelling.md",
        "../docs/public-routes.md",
        "../docs/testing.md",
    ] {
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

// Goal: the contents list every page, and each link between pages leads to a file and a heading.
#[test]
fn links_of_the_manual_lead_somewhere() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let contents = fs::read_to_string(root.join("docs/README.md")).unwrap();
    let anchor = |heading: &str| {
        heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-").replace(
            |character: char| !character.is_alphanumeric() && !"-_".contains(character),
            "",
        )
    };
    let mut broken = Vec::new();
    for folder in ["", "docs", "docs/protocols"].map(|folder| root.join(folder)) {
        let files = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
        for page in files.filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        {
            let name = page.file_name().unwrap().to_str().unwrap();
            assert!(contents.contains(&format!("{name})")), "docs/README.md lacks {name}");
            let text = fs::read_to_string(&page).unwrap();
            let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
            for link in links.filter(|link| !link.starts_with("http")) {
                let (file, place) = link.split_once('#').unwrap_or((link, ""));
                let target = folder.join(if file.is_empty() { name } else { file });
                let has_heading = || {
                    fs::read_to_string(&target)
                        .unwrap()
                        .lines()
                        .any(|line| line.starts_with('#') && anchor(line) == place)
                };
                if !target.exists() || !place.is_empty() && !has_heading() {
                    broken.push(format!("{name}: {link}"));
                }
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Returns the pitfall codes in a text, such as `RAFT-P17`.
fn codes(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("-P").filter_map(|(at, _)| {
        let is_code = |letter: &char| letter.is_ascii_uppercase();
        let letters = text[..at].chars().rev().take_while(is_code).count();
        let code = text.get(at - letters..at + 4)?;
        let has_number = code.bytes().rev().take(2).all(|byte| byte.is_ascii_digit());
        (letters > 1 && has_number).then_some(code)
    })
}

// Goal: each pitfall code in the source is defined in the documentation.
#[test]
fn pitfalls_are_defined() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = fs::read_to_string(root.join("docs/internals/pitfalls.md")).expect("the page is there");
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
