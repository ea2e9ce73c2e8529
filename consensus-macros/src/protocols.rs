//! The protocols that attributes can name. To add one, add it to [`SUPPORTED`].

use syn::Ident;

use crate::{error::Errors, options};

/// The name of each protocol in attributes, its variant of `Protocol`, and whether it is built.
const SUPPORTED: &[(&str, &str, bool)] = &[
    ("raft", "Raft", true),
    ("multi_paxos", "MultiPaxos", true),
    ("pbft", "Pbft", true),
    ("eventual", "Eventual", true),
    ("zab", "Zab", cfg!(feature = "zab")),
    ("epaxos", "EPaxos", cfg!(feature = "epaxos")),
];

/// Returns whether `word` names a protocol of this build. Reports an error if not.
pub(crate) fn check(word: &Ident, errors: &mut Errors) -> bool {
    let message = match SUPPORTED.iter().find(|(name, ..)| word == name) {
        Some((.., true)) => return true,
        Some((name, ..)) => format!(
            "protocol `{name}` is a Cargo feature; add `features = [\"{name}\"]` to the line of \
             `consensus-actors` in Cargo.toml"
        ),
        None => options::unknown(
            "protocol",
            word,
            &Vec::from_iter(SUPPORTED.iter().map(|(name, ..)| *name)),
        ),
    };
    errors.at(word, message);
    false
}

/// Returns the variant of `Protocol` with this name.
pub(crate) fn variant(name: &str) -> Option<&'static str> {
    SUPPORTED.iter().find(|(supported, ..)| *supported == name).map(|(_, variant, _)| *variant)
}
