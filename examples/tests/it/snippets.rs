//! Checks that the manual and the source agree: snippets are compiled, links and file names lead
//! somewhere, and pitfall codes are defined.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// Returns the paths of the repository's files from its root, without those that builds make.
fn files() -> Vec<String> {
    let mut files = Vec::new();
    let mut folders = vec![root()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_file() {
                files.push(path.strip_prefix(root()).unwrap().to_string_lossy().into_owned());
            } else if path.is_dir()
                && ![".git", "target", "node_modules"].iter().any(|name| path.ends_with(name))
            {
                folders.push(path);
            }
        }
    }
    files.sort();
    files
}

/// Returns the path and the content of each wanted text file.
fn texts(is_wanted: impl Fn(&str) -> bool) -> Vec<(String, String)> {
    let read = |path: String| fs::read_to_string(root().join(&path)).ok().map(|text| (path, text));
    files().into_iter().filter(|path| is_wanted(path)).filter_map(read).collect()
}

fn pages() -> Vec<(String, String)> {
    texts(|path| path.ends_with(".md") && !path.starts_with("consensus-"))
}

fn without_whitespace(code: &str) -> String {
    code.split_whitespace().collect()
}

// Goal: each Rust snippet of the manual is part of an example or a test, and so it compiles.
// Method: code that no program needs is in `consensus-actors/tests/manual`. In a snippet, the line
// `// ...` stands for lines that are left out.
#[test]
fn snippets_are_compiled() {
    let is_compiled = |path: &str| {
        let is_users_code =
            path.starts_with("examples/") || path.starts_with("consensus-actors/tests/");
        is_users_code && path.ends_with(".rs") && !path.contains("/ui/")
    };
    let sources =
        Vec::from_iter(texts(is_compiled).iter().map(|(_, code)| without_whitespace(code)));
    let mut uncompiled = Vec::new();
    let mut count = 0;
    for (page, text) in pages().iter().filter(|(page, _)| page != "STYLE.md") {
        for rest in text.split("```rust").skip(1) {
            let (snippet, _) = rest.split_once("```").expect("a snippet ends");
            let pieces = Vec::from_iter(snippet.split("// ...\n").map(without_whitespace));
            if !sources.iter().any(|source| has_in_order(source, &pieces)) {
                uncompiled.push(format!("{page}: {}", snippet.trim().lines().next().unwrap()));
            }
            count += 1;
        }
    }
    assert!(uncompiled.is_empty(), "no source has the snippets that begin with {uncompiled:#?}");
    assert!(count > 50, "only {count} snippets are found");
}

fn has_in_order(source: &str, pieces: &[String]) -> bool {
    pieces.iter().try_fold(source, |rest, piece| Some(rest.split_once(piece)?.1)).is_some()
}

/// Returns whether a link such as `tls.md#roles` leads from a folder to a file and a heading.
fn leads_somewhere(folder: &Path, link: &str) -> bool {
    let Some((file, anchor)) = link.split_once('#') else { return folder.join(link).exists() };
    let text = fs::read_to_string(folder.join(file)).unwrap_or_default();
    let is_dropped = |character: char| !character.is_alphanumeric() && !"-_".contains(character);
    text.lines().filter(|line| line.starts_with('#')).any(|heading| {
        let words = heading.trim_start_matches(['#', ' ']).to_lowercase();
        words.replace(' ', "-").replace(is_dropped, "") == anchor
    })
}

// Goal: the contents list every page, and each link between pages leads to a file and a heading.
#[test]
fn links_of_the_manual_lead_somewhere() {
    let contents = fs::read_to_string(root().join("docs/README.md")).unwrap();
    let mut broken = Vec::new();
    for (page, text) in pages() {
        let is_listed = contents.contains(&format!("{})", page.trim_start_matches("docs/")));
        // The summary is the sidebar of the site, and an example's page is not part of the manual.
        if !is_listed && page != "docs/SUMMARY.md" && !page.starts_with("examples/") {
            broken.push(format!("docs/README.md lacks {page}"));
        }
        let (folder, name) = page.rsplit_once('/').unwrap_or(("", &page));
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.starts_with("http")) {
            let own_file = if link.starts_with('#') { name } else { "" };
            if !leads_somewhere(&root().join(folder), &format!("{own_file}{link}")) {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

fn is_in_path(character: char) -> bool {
    character.is_ascii_alphanumeric() || "/._-".contains(character)
}

// Goal: the pages that alerts, error messages and comments name exist, with their headings.
#[test]
fn links_in_messages_lead_somewhere() {
    let mut broken = Vec::new();
    for (path, text) in texts(|path| !path.ends_with(".md")) {
        for (start, _) in text.match_indices("docs/") {
            let mut words =
                text[start..].split(|character| !is_in_path(character) && character != '#');
            let link = words.next().unwrap().trim_end_matches('.');
            if link.contains(".md") && !leads_somewhere(&root(), link) {
                broken.push(format!("{path}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

// Goal: the source files and folders that pages name exist.
// Method: a name may lack its first folders, so it must be a part of some file's path.
#[test]
fn named_files_exist() {
    let files = files();
    let top_folders =
        BTreeSet::from_iter(files.iter().filter_map(|path| Some(path.split_once('/')?.0)));
    let all_paths = String::from_iter(files.iter().map(|path| format!("/{path}/\n")));
    let mut missing = Vec::new();
    for (page, text) in pages() {
        for name in text.split('`').skip(1).step_by(2).filter(|code| code.chars().all(is_in_path)) {
            let is_of_repository = name.ends_with(".rs")
                || name.split_once('/').is_some_and(|(first, _)| top_folders.contains(first))
                || page == "ARCHITECTURE.md" && name.contains('/');
            if is_of_repository && !all_paths.contains(&format!("/{}/", name.trim_end_matches('/')))
            {
                missing.push(format!("{page}: {name}"));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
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
    let page =
        fs::read_to_string(root.join("docs/internals/pitfalls.md")).expect("the page is there");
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
