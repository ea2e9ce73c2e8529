//! The protocols that attributes can name. To add one, add it to [`SUPPORTED`].

use syn::Ident;

use crate::{error::Errors, options};

/// The name of each protocol in attributes, and its variant of `Protocol`.
const SUPPORTED: [(&str, &str); 4] =
    [("raft", "Raft"), ("multi_paxos", "MultiPaxos"), ("pbft", "Pbft"), ("eventual", "Eventual")];

const PLANNED: [&str; 2] = ["epaxos", "zab"];

/// Returns whether `word` names a supported protocol. Reports an error if not.
pub(crate) fn check(word: &Ident, errors: &mut Errors) -> bool {
    let name = word.to_string();
    if variant(&name).is_some() {
        return true;
    }
    let supported = SUPPORTED.map(|(name, _)| name);
    if PLANNED.contains(&&*name) {
        let known = supported.join(" or ");
        errors.at(word, format_args!("protocol `{name}` is not supported yet; use {known}"));
    } else {
        errors.at(word, options::unknown("protocol", word, &supported));
    }
    false
}

/// Returns the variant of `Protocol` with this name.
pub(crate) fn variant(name: &str) -> Option<&'static str> {
    SUPPORTED.iter().find(|(supported, _)| *supported == name).map(|(_, variant)| *variant)
}
