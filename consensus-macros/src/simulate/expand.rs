//! The tests generated for simulations.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::{Ident, ext::IdentExt};

use super::{attr::Options, valid::Test};
use crate::{crate_path, names};

/// Returns the test generated for a function.
pub(crate) fn test(test: &Test, options: &Options) -> TokenStream {
    let Test { attributes, name, pattern, simulation, body } = test;
    let private = crate_path::private(options.krate.as_ref());
    let title = name.unraw().to_string();
    let options = calls(options, &private);
    // With an empty body, operations are generated from their types, and the argument is unused.
    let unused = body.stmts.is_empty().then(|| quote!(#[allow(unused_variables)]));
    quote_spanned! {name.span()=>
        #(#attributes)*
        #[::core::prelude::v1::test]
        fn #name() {
            #unused
            fn __simulation(#pattern: &mut #simulation) #body
            let mut __sim = <#simulation>::new();
            __sim.name(#title)#options;
            __simulation(&mut __sim);
            __sim.check();
        }
    }
}

/// Returns the method calls that apply the options to a simulation.
fn calls(options: &Options, private: &TokenStream) -> TokenStream {
    let Options { numbers, protocols, faults, profile, krate: _ } = options;
    let numbers = numbers.iter().map(|(name, number)| quote!(.#name(#number)));
    let protocols = (!protocols.is_empty()).then(|| {
        let names = protocols.iter().map(Ident::to_string);
        quote!(.protocols([#(#private::protocol(#names)),*]))
    });
    let faults = faults.as_ref().map(|faults| {
        let words = faults.iter().map(Ident::to_string);
        quote!(.faults(&[#(#words),*]))
    });
    let profile = profile.as_ref().map(Ident::to_string).map(|name| quote!(.profile(#name)));
    quote!(#(#numbers)* #protocols #faults #profile)
}

/// Returns the test for a state with the option `simulate`.
pub(crate) fn test_of_state(
    state: &Ident,
    is_eventual: bool,
    private: &TokenStream,
) -> TokenStream {
    let snake = names::snake_case(&state.unraw().to_string());
    let module = format_ident!("{snake}_simulation");
    let name =
        format_ident!("{snake}_{}", if is_eventual { "converges" } else { "is_linearizable" });
    let title = name.to_string();
    let doc = format!("The simulation of [`{state}`].");
    quote! {
        #[doc = #doc]
        #[cfg(test)]
        mod #module {
            #[allow(unused_imports)]
            use super::*;

            #[::core::prelude::v1::test]
            fn #name() {
                #private::Sim::<#state>::new().name(#title).check();
            }
        }
    }
}
