//! The generated code that finds the fields under `trust`, also within other types. Replicas leave
//! them out when they compare their states.

use proc_macro2::TokenStream;
use quote::quote;

use super::ast::{Field, Input};

/// Returns an expression for whether a field has `trust`, or contains one that has.
fn may_differ(field: &Field<'_>, seen: &TokenStream, private: &TokenStream) -> TokenStream {
    let kind = field.kind;
    match field.options.trusted {
        true => quote!(true),
        false => quote!(<#private::TrustProbe<#kind>>::may_differ(#seen)),
    }
}

/// Returns the method of `Deterministic`.
pub(super) fn of_type(input: &Input<'_>, private: &TokenStream) -> TokenStream {
    let fields = input.fields.iter().map(|field| may_differ(field, &quote!(__seen), private));
    quote! {
        #[allow(deprecated, unused_imports, unused_qualifications, clippy::all)]
        fn may_differ(__seen: &mut #private::SeenTypes) -> ::core::primitive::bool {
            use #private::UnknownTrust as _;
            __seen.insert(::core::any::type_name::<Self>()) && [#(#fields),*].contains(&true)
        }
    }
}

/// Returns the method that lists a state's fields, each with whether it may differ.
pub(super) fn of_state(input: &Input<'_>, private: &TokenStream) -> TokenStream {
    let seen = quote!(&mut #private::SeenTypes::new());
    let fields = input.fields.iter().enumerate().filter_map(|(at, field)| {
        let name = match input.encoded.by_field.get(at) {
            Some(Some(name)) => quote!(::core::option::Option::Some(#name)),
            Some(None) => return None,
            None => quote!(::core::option::Option::None),
        };
        let may_differ = may_differ(field, &seen, private);
        Some(quote!((#name, #may_differ)))
    });
    quote! {
        #[allow(deprecated, unused_imports, unused_qualifications, clippy::all)]
        fn field_trust() -> #private::FieldTrust {
            use #private::UnknownTrust as _;
            ::std::vec![#(#fields),*]
        }
    }
}
