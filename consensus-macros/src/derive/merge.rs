//! The implementation of `Mergeable` for a struct, and the test of its rules for merging.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{Data, Fields, ext::IdentExt, parse_quote};

use super::ast::Input;
use crate::{crate_path, error::Errors, names};

/// Returns the code that makes a replicated state mergeable.
pub(crate) fn state(input: &Input<'_>, errors: &mut Errors) -> TokenStream {
    let ident = &input.item.ident;
    let private = crate_path::private(input.options.krate.as_ref());
    if !input.item.generics.params.is_empty() {
        errors.at_with_help(
            &input.item.generics,
            "a mergeable state cannot be generic",
            "derive `Mergeable` for this struct, and make it a field of a state that is not",
        );
        return TokenStream::new();
    }
    if let Some(upcast) = input.options.versions.upcasts.first() {
        errors.at_with_help(
            &upcast.function,
            "a mergeable state has no moment at which all replicas could convert it",
            "add a field with a new name: nodes pass on the fields that they do not know",
        );
    }
    let mergeable = mergeable(input, errors);
    let test =
        format_ident!("{}_merges_in_any_order", names::snake_case(&ident.unraw().to_string()));
    quote! {
        #mergeable

        #[cfg(test)]
        #[::core::prelude::v1::test]
        fn #test() {
            #private::check_merge_laws::<#ident>();
        }
    }
}

/// Returns the implementation of `Mergeable`. A field is stored under its encoded name.
pub(crate) fn mergeable(input: &Input<'_>, errors: &mut Errors) -> TokenStream {
    let ident = &input.item.ident;
    let private = crate_path::private(input.options.krate.as_ref());
    let is_named =
        matches!(&input.item.data, Data::Struct(data) if matches!(data.fields, Fields::Named(_)));
    if !is_named {
        errors.at_with_help(
            ident,
            "only a struct with named fields is merged field by field",
            "put this type into a `LastWrite` or a `Versions`, or write `impl Merge` for it",
        );
    }
    let [state, reader, writer, check] =
        ["state", "reader", "writer", "check"].map(|name| format_ident!("{name}"));
    let mut generics = input.item.generics.clone();
    let mut loads = Vec::new();
    let mut stores = Vec::new();
    let mut checks = Vec::new();
    let named_fields = if is_named { input.fields.as_slice() } else { &[] };
    for (place, field) in named_fields.iter().enumerate() {
        let Some(member) = field.ident else { continue };
        let kind = field.kind;
        let encoded = input.encoded.by_field.get(place).cloned().flatten();
        let name = encoded.unwrap_or_else(|| member.unraw().to_string());
        if input.is_generic(kind) {
            generics.make_where_clause().predicates.push(parse_quote!(#kind: #private::Mergeable));
        }
        let field = quote!(<#kind as #private::MergeableField>);
        loads.push(quote!(#state.#member = #field::read(#reader, #name)?;));
        stores.push(quote!(#field::write(&self.#member, #writer, #name)?;));
        checks.push(quote!(#field::check(#check);));
    }
    let (_, types, _) = input.item.generics.split_for_impl();
    if !generics.params.is_empty() {
        generics.make_where_clause().predicates.push(parse_quote!(Self: ::core::default::Default));
    }
    let (generics, _, clause) = generics.split_for_impl();
    let result = quote!(::core::result::Result);
    quote! {
        #[automatically_derived]
        #[allow(unused, clippy::all, clippy::pedantic)]
        impl #generics #private::Mergeable for #ident #types #clause {
            fn load(#reader: &#private::FieldReader<'_>) -> #result<Self, #private::FieldError> {
                let mut #state = <Self as ::core::default::Default>::default();
                #(#loads)*
                #result::Ok(#state)
            }

            fn store(
                &self,
                #writer: &mut #private::FieldWriter<'_>,
            ) -> #result<(), #private::FieldError> {
                #(#stores)*
                #result::Ok(())
            }

            fn check_laws(#check: &mut impl #private::LawCheck) {
                #(#checks)*
            }
        }
    }
}
