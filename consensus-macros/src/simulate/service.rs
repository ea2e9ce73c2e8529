//! `#[simulate(service = ..)]`: the test of a whole service.

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::{ExprPath, FnArg, Ident, ItemFn, Type, ext::IdentExt, spanned::Spanned};

use super::attr::protocols;
use crate::{
    crate_path,
    error::Errors,
    names,
    options::{self, Entry},
};

const KNOWN: [&str; 15] = [
    "service",
    "update_to",
    "configure",
    "seeds",
    "nodes",
    "protocols",
    "keys",
    "faults",
    "with",
    "without",
    "allow",
    "seconds_max",
    "shrink_seconds",
    "no_shrink",
    "crate",
];

/// The variants of `Fault` and `Allowed` in `consensus-actors`, and a word for an empty list.
const FAULTS: [&str; 17] = [
    "crash",
    "partition",
    "slow_link",
    "pause",
    "election",
    "split",
    "merge",
    "snapshot",
    "late_message",
    "late_reply",
    "lost_reply",
    "repeated_sink",
    "full_outbox",
    "disk_full",
    "slow_disk",
    "clock_jump",
    "none",
];
const ALLOWED: [&str; 4] = ["dead_letters", "panics", "stuck_runs", "stuck_sagas"];

#[derive(Default)]
struct Options {
    service: Option<ExprPath>,
    update_to: Option<ExprPath>,
    /// The statements that change the default options.
    changes: Vec<TokenStream>,
}

/// Returns whether a function is meant as the test of a service.
pub(super) fn is_meant(entries: &[Entry], function: &ItemFn) -> bool {
    let mut tokens = function.sig.inputs.to_token_stream().into_iter();
    let takes_service = tokens.any(|token| token.to_string() == "ServiceSim");
    takes_service || entries.iter().any(|entry| entry.key == "service")
}

/// Returns the test for a function, or nothing if it adds to `errors`.
pub(super) fn expand(entries: &[Entry], mut function: ItemFn, errors: &mut Errors) -> TokenStream {
    let krate = entries.iter().find(|entry| entry.key == "crate");
    let private = crate_path::private(krate.and_then(|entry| errors.take(entry.path())).as_ref());
    let Options { service, update_to, changes } = parse(entries, &private, errors);
    let types = fake_types(&function, errors);
    if !entries.iter().any(|entry| entry.key == "service") {
        let help = "write `#[simulate(service = start)]`, with `async fn start(node: &Node)`";
        errors.at_with_help(&function.sig.ident, "this test needs a start function", help);
    }
    let Some(service) = service else { return TokenStream::new() };

    let attributes = std::mem::take(&mut function.attrs);
    let name = std::mem::replace(&mut function.sig.ident, format_ident!("__test"));
    let title = name.unraw().to_string();
    let values = Vec::from_iter((0..types.len()).map(|number| format_ident!("__outside{number}")));
    let node = format_ident!("__node");
    let call = |start: &ExprPath| quote_spanned!(start.span()=> #start(#node, #(<#types as Clone>::clone(&#values)),*).await);
    let first_start = call(&service);
    let start = match update_to.as_ref().map(call) {
        Some(second_start) => quote!(if __is_updated { #second_start } else { #first_start }),
        None => first_start,
    };
    quote! {
        #private::if_simulation! {
            #(#attributes)*
            #[::core::prelude::v1::test]
            fn #name() {
                #function
                #[allow(unused_mut)]
                let mut __options = #private::service::Options::new(
                    ::core::concat!(::core::module_path!(), "::", #title),
                );
                #(#changes)*
                __options.check(|| {
                    #(let #values = <#types as ::core::default::Default>::default();)*
                    #private::service::Script::new(
                        {
                            #(let #values = <#types as Clone>::clone(&#values);)*
                            async move |__sim| __test(__sim, #(#values),*).await
                        },
                        async move |#node, __is_updated| #start,
                    )
                });
            }
        }
    }
}

fn parse(entries: &[Entry], private: &TokenStream, errors: &mut Errors) -> Options {
    let mut options = Options::default();
    for entry in entries {
        let key = &entry.key;
        let mut faults = || {
            let variants = variants(entry, "fault", &FAULTS, errors);
            quote!(::std::vec::Vec::<#private::service::Fault>::from([
                #(#private::service::Fault::#variants),*
            ]))
        };
        let change = match &*key.to_string() {
            "service" => {
                options.service = errors.take(start_function(entry));
                None
            }
            "update_to" => {
                options.update_to = errors.take(start_function(entry));
                Some(quote!(__options.has_update = true;))
            }
            "configure" => {
                errors.take(entry.function()).map(|path| quote!(__options.#key = #path;))
            }
            "seeds" | "nodes" | "seconds_max" | "shrink_seconds" => {
                errors.take(entry.number()).map(|number| quote!(__options.#key = #number;))
            }
            "no_shrink" => errors.take(entry.flag()).map(|_| quote!(__options.shrink_seconds = 0;)),
            "keys" => errors.take(entry.flag()).map(|_| quote!(__options.has_keys = true;)),
            "protocols" => {
                let names = protocols(entry, errors).into_iter().map(|name| name.to_string());
                Some(quote!(#(__options.protocols.push(#private::protocol(#names));)*))
            }
            "faults" => {
                // `with` and `without` change this list, even if they are written before it.
                let faults = faults();
                options.changes.insert(0, quote!(__options.faults = #faults;));
                None
            }
            "with" => {
                let faults = faults();
                Some(quote!(__options.faults.extend(#faults);))
            }
            "without" => {
                let faults = faults();
                Some(quote!(__options.faults.retain(|fault| !#faults.contains(fault));))
            }
            "allow" => {
                let variants = variants(entry, "word", &ALLOWED, errors);
                Some(quote!(#(__options.allowed.push(#private::service::Allowed::#variants);)*))
            }
            "crate" => None,
            _ => {
                errors.push(entry.unknown(&KNOWN));
                None
            }
        };
        options.changes.extend(change);
    }
    options
}

fn start_function(entry: &Entry) -> syn::Result<ExprPath> {
    let message = format!("`{0}` takes the name of a start function: `{0} = house`", entry.key);
    entry.function().map_err(|_| syn::Error::new_spanned(entry, message))
}

/// Turns the words of a list such as `faults(crash, lost_reply)` into the names of variants.
fn variants(entry: &Entry, what: &str, known: &[&str], errors: &mut Errors) -> Vec<Ident> {
    let mut variants = Vec::new();
    for word in entry.nested(errors) {
        let name = word.key.to_string();
        if !known.contains(&&*name) {
            errors.at(&word.key, options::unknown(what, &word.key, known));
        } else if errors.take(word.flag()).is_some() && name != "none" {
            variants.push(Ident::new(&names::camel_case(&name), word.key.span()));
        }
    }
    variants
}

/// Checks the function, and returns the types of its parameters after the first.
fn fake_types(function: &ItemFn, errors: &mut Errors) -> Vec<Type> {
    let signature = &function.sig;
    let form = format!("write `async fn {}(sim: ServiceSim<House>) -> Result`", signature.ident);
    if let Some(test) = function
        .attrs
        .iter()
        .find(|attribute| attribute.path().segments.last().is_some_and(|last| last.ident == "test"))
    {
        errors.at_with_help(test, "`#[simulate]` makes the function a test already", "remove this");
    }
    if signature.asyncness.is_none()
        || signature.inputs.is_empty()
        || !signature.generics.params.is_empty()
    {
        let message = "the test of a service is `async`, is not generic, and takes the simulation";
        errors.at_with_help(&signature.ident, message, &form);
    }
    let typed = signature.inputs.iter().skip(1).filter_map(|parameter| match parameter {
        FnArg::Typed(typed) => Some(Type::clone(&typed.ty)),
        FnArg::Receiver(_) => None,
    });
    typed.collect()
}
