//! `#[derive(Replicated)]`, `#[derive(Deterministic)]` and `#[derive(Mergeable)]`.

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
    let item: DeriveInput = match syn::parse2(item) {
        Ok(item) => item,
        Err(error) => return error.into_compile_error(),
    };
    let mut errors = Errors::default();
    let code = Input::read(&item, &mut errors).map(|input| merge::mergeable(&input, &mut errors));
    let errors = errors.into_tokens();
    quote!(#code #errors)
}

fn derive(item: TokenStream, derive: Derive) -> TokenStream {
    let item: DeriveInput = match syn::parse2(item) {
        Ok(item) => item,
        Err(error) => return error.into_compile_error(),
    };
    let mut errors = Errors::default();
    let code = Input::read(&item, &mut errors).map(|input| {
        let checked = valid::check(&input, derive, &mut errors);
        // Code is generated even if there are errors, so that uses of the type cause no further
        // errors.
        let code = match derive {
            Derive::Replicated => expand::replicated(&input, &checked),
            Derive::Deterministic => expand::deterministic(&input, &checked),
        };
        let warnings = expand::warnings(&input);
        let is_merged = derive == Derive::Replicated && input.options.is_mergeable();
        let merge = is_merged.then(|| merge::state(&input, &mut errors));
        quote!(#code #merge #warnings)
    });
    let errors = errors.into_tokens();
    quote!(#code #errors)
}
