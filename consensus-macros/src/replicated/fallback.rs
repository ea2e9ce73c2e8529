//! The output for items that cannot be parsed or used, so that they cause no further errors.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, Item};

/// Returns `tokens` unchanged, followed by the error that they are not an impl block.
pub(crate) fn no_block(tokens: TokenStream, error: Error) -> TokenStream {
    let error = match syn::parse2::<Item>(tokens.clone()) {
        Ok(Item::Struct(_) | Item::Enum(_)) => Error::new_spanned(
            proc_macro2::Ident::new("replicated", proc_macro2::Span::call_site()),
            "`#[replicated]` goes on the impl block with the commands\n\
             help: the type itself takes `#[derive(Replicated)]`",
        ),
        Ok(_) => Error::new(
            proc_macro2::Span::call_site(),
            "`#[replicated]` goes on an impl block: `impl Counter { .. }`",
        ),
        Err(_) => error,
    };
    let error = error.into_compile_error();
    quote!(#tokens #error)
}
