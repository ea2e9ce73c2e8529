//! The version of a state, and the functions that convert states of earlier versions.

use syn::{
    Error, ExprPath, LitInt, Result, Token,
    parse::{Parse, ParseStream, Parser},
    punctuated::Punctuated,
};

use crate::{error::Errors, options::Entry, tokens};

/// The version of a state, and its conversions.
pub(crate) struct Versions {
    /// The current version; 1 by default.
    pub(crate) version: u32,
    /// The conversions, in the order of their versions.
    pub(crate) upcasts: Vec<Upcast>,
}

/// A function that converts a state from an earlier encoding.
pub(crate) struct Upcast {
    /// The first version with the encoding that the function returns.
    pub(crate) since: u32,
    /// The function.
    pub(crate) function: ExprPath,
}

impl Default for Versions {
    fn default() -> Self {
        Self { version: 1, upcasts: Vec::new() }
    }
}

impl Versions {
    /// Returns the first version with the current encoding.
    pub(crate) fn form(&self) -> u32 {
        self.upcasts.last().map_or(1, |last| last.since)
    }

    /// Reads `version` and `upcast` among the options.
    pub(crate) fn read(entries: &[Entry], errors: &mut Errors) -> Self {
        let named = |name: &str| entries.iter().find(|entry| entry.key == name);
        let version = match named("version") {
            Some(entry) => errors.take(entry.version()),
            None => Some(1),
        };
        // If `version` is invalid, `upcast` cannot be checked.
        let (Some(version), Some(entry)) = (version, named("upcast")) else {
            return Self { version: version.unwrap_or(1), upcasts: Vec::new() };
        };
        let upcasts = if entry.is_list() {
            entry.list().and_then(|list| {
                let listed = Punctuated::<Listed, Token![,]>::parse_terminated.parse2(list)?;
                check_order(listed.into_iter().collect(), version)
            })
        } else {
            entry.function().and_then(|function| single_upcast(entry, function, version))
        };
        Self { version, upcasts: errors.take(upcasts).unwrap_or_default() }
    }
}

/// Accepts `upcast = path` if only one version is possible.
fn single_upcast(entry: &Entry, function: ExprPath, version: u32) -> Result<Vec<Upcast>> {
    let path = tokens::text(&function);
    match version {
        1 => Err(Error::new_spanned(
            entry,
            "there is no version before 1 whose state could be converted\n\
             help: raise the version: `version = 2`",
        )),
        2 => Ok(vec![Upcast { since: 2, function }]),
        _ => Err(Error::new_spanned(
            entry,
            format_args!(
                "`upcast` does not say which version introduced the present encoding\n\
                 help: write `upcast({version} = {path})` if it was version {version}, or else the \
                 earlier version"
            ),
        )),
    }
}

/// `2 = KvV1::into_v2`.
struct Listed {
    since: LitInt,
    function: ExprPath,
}

impl Parse for Listed {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let form = "`upcast` lists versions with a function each: `upcast(2 = KvV1::into_v2)`";
        let parse = || {
            let since = input.parse()?;
            input.parse::<Token![=]>()?;
            Ok(Self { since, function: input.parse()? })
        };
        parse().map_err(|error: Error| Error::new(error.span(), form))
    }
}

/// Checks that the versions are in order, and that each is a version that can have changed the
/// encoding.
fn check_order(listed: Vec<Listed>, version: u32) -> Result<Vec<Upcast>> {
    let mut upcasts: Vec<Upcast> = Vec::new();
    for Listed { since: literal, function } in listed {
        let since: u32 = literal.base10_parse()?;
        let refuse = |why: String| Err(Error::new(literal.span(), why));
        if since < 2 {
            return refuse(
                "`upcast` starts at version 2, the first version that can have a new encoding"
                    .to_owned(),
            );
        }
        if since > version {
            return refuse(format!(
                "the state has only version {version}\nhelp: raise it: `version = {since}`"
            ));
        }
        if upcasts.last().is_some_and(|last| last.since >= since) {
            return refuse("list each version once, in ascending order".to_owned());
        }
        upcasts.push(Upcast { since, function });
    }
    Ok(upcasts)
}
