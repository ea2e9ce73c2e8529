//! The path of `consensus-actors` in the user's crate. Generated code uses a hidden module of it.

use proc_macro_crate::FoundCrate;
use proc_macro2::{Span, TokenStream};
use quote::quote;
use syn::{Attribute, Ident, Path};

const FACADE: &str = "consensus-actors";

/// Returns the path of the hidden module of `consensus-actors`.
///
/// The crate's path is `chosen`, or else the name that the user's manifest gives the crate.
pub(crate) fn private(chosen: Option<&Path>) -> TokenStream {
    if let Some(path) = chosen {
        return quote!(#path::__private);
    }
    let name = name();
    quote!(::#name::__private)
}

/// Returns the name that `consensus-actors` has in the user's crate.
pub(crate) fn name() -> Ident {
    // `Err`: there is no cargo, or the manifest has an unusual form. The usual name is the best
    // guess. `Itself`: the tests and examples of `consensus-actors` use the usual name too.
    let name = match proc_macro_crate::crate_name(FACADE) {
        Ok(FoundCrate::Name(name)) => name,
        Ok(FoundCrate::Itself) | Err(_) => FACADE.replace('-', "_"),
    };
    syn::parse_str(&name).unwrap_or_else(|_| Ident::new("consensus_actors", Span::call_site()))
}

/// Returns the attribute's name without the crate's path: `command` for
/// `#[consensus_actors::command]`.
pub(crate) fn own_name(attribute: &Attribute) -> Option<String> {
    let path = attribute.path();
    if let Some(ident) = path.get_ident() {
        return Some(ident.to_string());
    }
    let mut segments = path.segments.iter().rev().map(|segment| &segment.ident);
    let last = segments.next()?;
    let parent = segments.next()?;
    let is_ours = *parent == "prelude" || *parent == "consensus_actors" || *parent == name();
    is_ours.then(|| last.to_string())
}
