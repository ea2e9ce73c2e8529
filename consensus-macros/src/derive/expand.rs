//! The generated code of the derive macros.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::{Generics, Type, ext::IdentExt, parse_quote, spanned::Spanned};

use super::{ast::Input, state, trust};
use crate::{crate_path, names, simulate, tokens, warning};

/// Returns the implementation of `Declared`. `#[replicated]` uses it to implement `Replicated`.
///
/// If one of the two macros is missing, the other one causes a single error about it.
pub(crate) fn replicated(input: &Input<'_>, checked: &[&Type]) -> TokenStream {
    let private = crate_path::private(input.options.krate.as_ref());
    let ident = &input.item.ident;
    let (_, types, _) = input.item.generics.split_for_impl();
    let state = quote!(#ident #types);
    // The bound has the span of the type's name, where the compiler then reports a missing block.
    // For a generic type the block may have more bounds, so the error is reported where the type is
    // used.
    let has_commands = input
        .item
        .generics
        .params
        .is_empty()
        .then(|| tokens::at(ident.span(), &quote!(#state: #private::Commands)));
    let checks = checks(input, checked, has_commands, &private);
    let declared = state::declared(input, &stable_name(input), &private);
    let effects = super::effects::traits(input, &private);
    let keyed = state::keyed(input, &private);
    let parameters = deterministic_parameters(input, checked, &private);
    let is_one_type = input.item.generics.params.is_empty();
    let simulation = (input.options.simulate.is_some() && is_one_type)
        .then(|| simulate::test_of_state(ident, input.options.is_eventual(), &private));
    let lock = if is_one_type { input.options.lock.as_ref() } else { None };
    let lock = lock.map(|file| state::lock(ident, file, &private));
    quote! {
        #declared
        #keyed
        #effects
        #parameters
        #checks
        #simulation
        #lock
    }
}

/// Returns the name under which groups know the type.
pub(super) fn stable_name(input: &Input<'_>) -> String {
    match &input.options.name {
        Some(name) => name.value(),
        None => names::snake_case(&input.item.ident.unraw().to_string()),
    }
}

/// Returns the implementation that marks a generic state as deterministic if the type parameters in
/// its fields are.
fn deterministic_parameters(
    input: &Input<'_>,
    checked: &[&Type],
    private: &TokenStream,
) -> Option<TokenStream> {
    if input.item.generics.params.is_empty() {
        return None;
    }
    let ident = &input.item.ident;
    let (_, types, _) = input.item.generics.split_for_impl();
    let generics = bounded(input, checked, private);
    let (generics, _, clause) = generics.split_for_impl();
    let field_trust = trust::of_state(input, private);
    Some(quote! {
        #[automatically_derived]
        impl #generics #private::DeterministicParameters for #ident #types #clause { #field_trust }
    })
}

/// Returns the implementation of `Deterministic`.
pub(crate) fn deterministic(input: &Input<'_>, checked: &[&Type]) -> TokenStream {
    let private = crate_path::private(input.options.krate.as_ref());
    let ident = &input.item.ident;
    let checks = checks(input, checked, None, &private);
    let may_differ = trust::of_type(input, &private);
    let generics = bounded(input, checked, &private);
    let (_, types, _) = input.item.generics.split_for_impl();
    let (generics, _, clause) = generics.split_for_impl();
    quote! {
        #[automatically_derived]
        impl #generics #private::Deterministic for #ident #types #clause { #may_differ }
        #checks
    }
}

/// Returns warnings for fields without `trust` whose types have values that cannot be stored.
pub(crate) fn warnings(input: &Input<'_>) -> TokenStream {
    let fields = input.fields.iter().filter(|field| !field.options.trusted);
    let warnings = fields.map(|field| {
        let around = [&input.item.attrs[..], field.attributes];
        warning::unstorable_warnings(std::iter::once(field.kind), &[], &around)
    });
    warnings.collect()
}

/// Returns the generics with the bound `Deterministic` on the parameters that checked fields use.
fn bounded(input: &Input<'_>, checked: &[&Type], private: &TokenStream) -> Generics {
    let mut generics = input.item.generics.clone();
    for parameter in generics.type_params_mut() {
        if checked.iter().any(|kind| input.parameters_of(kind).contains(&&parameter.ident)) {
            parameter.bounds.push(parse_quote!(#private::Deterministic));
        }
    }
    generics
}

/// Returns code that compiles only if every checked field is deterministic. Errors point at the
/// fields.
///
/// For types without parameters, bounds on an unused implementation are enough: the compiler
/// reports a violation once, at the bound. A bound with a type parameter is only checked where a
/// function with that bound is called.
fn checks(
    input: &Input<'_>,
    checked: &[&Type],
    more: Option<TokenStream>,
    private: &TokenStream,
) -> TokenStream {
    let (generic, plain): (Vec<&Type>, Vec<&Type>) =
        checked.iter().copied().partition(|kind| input.is_generic(kind));
    let plain = (!plain.is_empty() || more.is_some()).then(|| {
        let bounds = plain.iter().map(|kind| {
            let deterministic = tokens::at(tokens::end(kind), &quote!(: #private::Deterministic));
            quote!(#kind #deterministic)
        });
        let bounds = bounds.chain(more);
        quote! {
            trait EveryField {}
            impl EveryField for () where #(#bounds),* {}
        }
    });
    let generic = (!generic.is_empty()).then(|| {
        let calls =
            generic.iter().map(|kind| quote_spanned!(kind.span()=> every_field::<#kind>();));
        let generics = bounded(input, checked, private);
        let (generics, _, clause) = generics.split_for_impl();
        quote! {
            fn every_field<T: #private::Deterministic + ?Sized>() {}
            fn fields #generics () #clause {
                #(#calls)*
            }
        }
    });
    if plain.is_none() && generic.is_none() {
        return TokenStream::new();
    }
    quote! {
        #[allow(dead_code, trivial_bounds)]
        const _: () = {
            #plain
            #generic
        };
    }
}
