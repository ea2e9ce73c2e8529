//! `#[simulate]` on a test.

use proc_macro2::TokenStream;
use syn::ItemFn;

use crate::{error::Errors, options::Entry};

mod attr;
mod expand;
mod service;
mod valid;

pub(crate) use expand::test_of_state;

/// Expands the attribute with `options` on `item`.
pub(crate) fn expand(options: TokenStream, item: TokenStream) -> TokenStream {
    let mut errors = Errors::default();
    let entries = Entry::parse_all(options, &mut errors);
    let test = match syn::parse2::<ItemFn>(item) {
        Ok(function) if service::is_meant(&entries, &function) => {
            service::expand(&entries, function, &mut errors)
        }
        Ok(function) => {
            let options = attr::Options::parse(entries, &mut errors);
            let test = valid::test(function, &mut errors);
            test.map(|test| expand::test(&test, &options)).unwrap_or_default()
        }
        Err(error) => {
            let help = "write `#[simulate] fn counter_is_linearizable(sim: Sim<Counter>) {}`";
            let message = "`#[simulate]` goes on a function, which becomes a test";
            errors.push(syn::Error::new(error.span(), format_args!("{message}\nhelp: {help}")));
            TokenStream::new()
        }
    };
    // An invalid test is left out. No other code depends on it.
    if errors.count() == 0 { test } else { errors.into_tokens() }
}
