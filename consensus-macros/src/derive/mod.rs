//! The derive macros: `Replicated`, `Partition`, `Deterministic` and `Mergeable`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::DeriveInput;

use self::ast::Input;
use crate::error::Errors;

mod ast;
mod attr;
mod effects;
mod expand;
mod fields;
mod merge;
mod partition;
mod state;
mod trust;
mod valid;
mod versions;

/// One of the derive macros that check fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Derive {
    /// `#[derive(Replicated)]`
    Replicated,
    /// `#[derive(Deterministic)]`
    Deterministic,
}

/// Derives `Replicated`.
pub(crate) fn replicated(item: TokenStream) -> TokenStream {
    derive(item, Derive::Replicated)
}

/// Derives `Deterministic`.
pub(crate) fn deterministic(item: TokenStream) -> TokenStream {
    derive(item, Derive::Deterministic)
}

/// Derives `Mergeable`.
pub(crate) fn mergeable(item: TokenStream) -> TokenStream {
    with_errors(item, |item, errors| Some(merge::mergeable(&Input::read(item, errors)?, errors)))
}

/// Derives `Partition`.
pub(crate) fn partition(item: TokenStream) -> TokenStream {
    with_errors(item, partition::expand)
}

/// Returns the code that `expand` generates for a type, followed by the errors that it reports.
fn with_errors(
    item: TokenStream,
    expand: impl FnOnce(&DeriveInput, &mut Errors) -> Option<TokenStream>,
) -> TokenStream {
    let item: DeriveInput = match syn::parse2(item) {
        Ok(item) => item,
        Err(error) => return error.into_compile_error(),
    };
    let mut errors = Errors::default();
    let code = expand(&item, &mut errors);
    let errors = errors.into_tokens();
    quote!(#code #errors)
}

fn derive(item: TokenStream, derive: Derive) -> TokenStream {
    with_errors(item, |item, errors| {
        let input = Input::read(item, errors)?;
        let checked = valid::check(&input, derive, errors);
        // Code is generated even if there are errors, so that uses of the type cause no further
        // errors.
        let code = match derive {
            Derive::Replicated => expand::replicated(&input, &checked),
            Derive::Deterministic => expand::deterministic(&input, &checked),
        };
        let warnings = expand::warnings(&input);
        let is_merged = derive == Derive::Replicated && input.options.is_mergeable();
        let merge = is_merged.then(|| merge::state(&input, errors));
        Some(quote!(#code #merge #warnings))
    })
}
