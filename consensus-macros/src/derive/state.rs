//! The generated description of a state: its name, settings, version, fields and lock file.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote};
use syn::{Generics, LitStr, ext::IdentExt, parse_quote};

use super::{
    ast::{Field, Input},
    fields::{Encoded, Missing, Optional},
    versions::{Upcast, Versions},
};
use crate::{names, protocols};

/// Returns the implementation of `Declared`.
pub(crate) fn declared(input: &Input<'_>, name: &str, private: &TokenStream) -> TokenStream {
    let ident = &input.item.ident;
    let named = input.options.protocol.as_ref().map(Ident::to_string);
    let protocol = named.as_deref().and_then(protocols::variant).unwrap_or("Raft");
    let protocol = format_ident!("{protocol}");
    let settings = input.options.settings.iter().map(|(name, text)| quote!((#name, #text)));
    let versions = &input.options.versions;
    let version = versions.version;
    let form = versions.form();
    let is_keyed = input.options.key.is_some();
    let integer_keys = input.options.key.as_ref().map(|key| {
        quote! {
            const HAS_INTEGER_KEYS: bool = {
                use #private::OtherKey as _;
                #private::KeyProbe::<#key>::IS_INTEGER
            };
        }
    });
    let is_partition = input.options.is_partition.then(|| {
        quote!(
            const IS_PARTITION: bool = true;
            const LOCKED_TABLES: &'static [#private::DeclaredTable] =
                <Self as #private::Partition>::TABLES;
        )
    });
    let trusted = input.fields.iter().enumerate().find(|(_, field)| field.options.trusted);
    let trusted = trusted.map(|(at, field)| {
        let name = field.ident.map_or_else(|| at.to_string(), Ident::to_string);
        let option = quote!(::core::option::Option);
        quote!(const TRUSTED_FIELD: #option<&'static str> = #option::Some(#name);)
    });
    let is_merged = input.options.is_mergeable() && input.item.generics.params.is_empty();
    let texts = format_ident!("{}", if is_merged { "AnyText" } else { "OnlyStrings" });
    let merge = is_merged.then(|| {
        let option = quote!(::core::option::Option);
        let machine = quote!(#private::Machine);
        quote!(const MERGE: #option<#machine> = #option::Some(#machine::of::<Self>());)
    });
    let effects = super::effects::constants(input, private);
    let former = former(versions, private);
    let field_trust = super::trust::of_state(input, private);
    let Encoded { names, optional, .. } = &input.encoded;
    let resets = optional.iter().map(|field| reset_new_field(field, private));
    let since = input.fields.iter().filter_map(|field| since(field, optional));
    let generics = with_defaults(input, optional);
    let (generics, _, clause) = generics.split_for_impl();
    let (_, types, _) = input.item.generics.split_for_impl();
    quote! {
        #[automatically_derived]
        #[allow(deprecated, private_bounds, unused_imports, unused_variables, clippy::all, clippy::pedantic)]
        #[diagnostic::do_not_recommend]
        impl #generics #private::Declared for #ident #types #clause {
            type Texts = #private::#texts;

            const NAME: &'static str = #name;
            const PROTOCOL: #private::Protocol = #private::Protocol::#protocol;
            const SETTINGS: &'static [(&'static str, &'static str)] = &[#(#settings),*];
            const VERSION: u32 = #version;
            const FORM: u32 = #form;
            const FIELDS: &'static [&'static str] = &[#(#names),*];
            const IS_KEYED: bool = #is_keyed;
            #is_partition
            #integer_keys
            #trusted
            #merge
            #effects

            #former

            #field_trust

            fn field_since(field: &str) -> u32 {
                match field {
                    #(#since)*
                    _ => 1,
                }
            }

            fn withhold(&mut self, known: &[::std::string::String])
            where
                Self: #private::serde::Serialize + ::core::default::Default,
            {
                #(#resets)*
            }
        }
    }
}

/// Returns the implementation of `KeyedState`, if the state has the option `keyed`.
pub(crate) fn keyed(input: &Input<'_>, private: &TokenStream) -> Option<TokenStream> {
    let ident = &input.item.ident;
    let key = input.options.key.as_ref()?;
    let mut generics = input.item.generics.clone();
    // Generic states need this bound because their block may have more bounds. For other states it
    // avoids a second error if there is no block: the compiler does not check a bound with `for`
    // until the implementation is used.
    let replicated = parse_quote!(for<'a> Self: #private::Replicated);
    generics.make_where_clause().predicates.push(replicated);
    let (generics, types, clause) = generics.split_for_impl();
    Some(quote! {
        #[automatically_derived]
        impl #generics #private::KeyedState for #ident #types #clause {
            type Key = #key;
        }
    })
}

/// Returns the method that reads states of earlier versions, if there are conversion functions.
fn former(versions: &Versions, private: &TokenStream) -> Option<TokenStream> {
    if versions.upcasts.is_empty() {
        return None;
    }
    let arms = versions.upcasts.iter().enumerate().map(|(at, Upcast { since, .. })| {
        let functions = versions.upcasts.iter().skip(at).map(|upcast| &upcast.function);
        let last = versions.upcasts.len() - at - 1;
        let read = functions.enumerate().fold(
            quote!(#private::read_state(state)),
            |former, (at, function)| {
                // If a function returns the wrong type, this makes the compiler report the error at
                // the function's name in the attribute.
                let made = if at == last { quote!(Self) } else { quote!(_) };
                quote!(#private::convert::<_, #made>(#former, #function))
            },
        );
        // Earlier arms match the older encodings, so this one needs no lower bound.
        quote!(..#since => #read,)
    });
    Some(quote! {
        fn former(
            form: u32,
            state: &mut impl ::std::io::Read,
        ) -> ::core::option::Option<::core::result::Result<Self, #private::StateError>> {
            ::core::option::Option::Some(match form {
                #(#arms)*
                _ => return ::core::option::Option::None,
            })
        }
    })
}

/// Returns the match arm from a field's name to the version that adds it, if a version is given.
fn since(field: &Field<'_>, optional: &[Optional<'_>]) -> Option<TokenStream> {
    let since = field.options.since.as_ref()?;
    let name = &optional.iter().find(|optional| Some(optional.ident) == field.ident)?.name;
    Some(quote!(#name => #since,))
}

/// Returns the code that resets a field to its default if replicas of an earlier version do not
/// have the field.
fn reset_new_field(field: &Optional<'_>, private: &TokenStream) -> TokenStream {
    let Optional { ident, name, default, .. } = field;
    let default = match default {
        Missing::OfField => quote!(::core::default::Default::default()),
        Missing::Returned(function) => quote!(#function()),
        Missing::OfState => quote!(<Self as ::core::default::Default>::default().#ident),
        Missing::OfReturned(function) => quote!(#function().#ident),
    };
    quote! {
        if #private::is_withheld(self, known, #name) {
            self.#ident = #default;
        }
    }
}

/// Returns the generics with the bound `Default` for each field type that serde requires it for.
fn with_defaults(input: &Input<'_>, optional: &[Optional<'_>]) -> Generics {
    let mut generics = input.item.generics.clone();
    let of_type = optional.iter().filter(|field| matches!(field.default, Missing::OfField));
    for Optional { kind, .. } in of_type.filter(|field| input.is_generic(field.kind)) {
        let clause = generics.make_where_clause();
        clause.predicates.push(parse_quote!(#kind: ::core::default::Default));
    }
    generics
}

/// Returns the test that compares a state with its lock file.
pub(crate) fn lock(state: &Ident, file: &LitStr, private: &TokenStream) -> TokenStream {
    let name = format_ident!("{}_is_locked", names::snake_case(&state.unraw().to_string()));
    quote! {
        #[cfg(test)]
        #[::core::prelude::v1::test]
        fn #name() {
            let folder = ::std::path::Path::new(::core::env!("CARGO_MANIFEST_DIR"));
            <#state as #private::Commands>::check_lock(folder.join(#file));
        }
    }
}
