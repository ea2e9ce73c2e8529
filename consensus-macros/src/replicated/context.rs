//! Names and types that all parts of the generated code use.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote};
use syn::{Generics, Ident, ext::IdentExt, parse_quote};

use super::{
    ast::{Block, Kind, Operation},
    attr::Options,
};
use crate::{crate_path, names, tokens::Relocation};

/// A block, and its types as they are written in the generated module.
pub(crate) struct Context<'a> {
    /// The parsed block.
    pub(crate) block: &'a Block<'a>,
    /// The name of the module.
    pub(crate) module: Ident,
    /// The name of the client.
    pub(crate) client: Ident,
    /// The path of the hidden module of `consensus-actors`, as written in the generated module.
    pub(crate) private: TokenStream,
    /// The state's type, as written in the generated module.
    pub(crate) state: TokenStream,
    /// The block's generics, as written in the generated module.
    pub(crate) generics: Generics,
    /// `generics` with the bound that a generic state is `Replicated`.
    pub(crate) replicated: Generics,
    /// `generics` with the bound that the type parameters in a generic state's fields are
    /// `Deterministic`.
    pub(crate) deterministic: Generics,
    /// Whether only the program itself may use the type.
    pub(crate) program_only: bool,
    relocation: Relocation,
}

impl<'a> Context<'a> {
    /// Collects the names and types for a block.
    pub(crate) fn new(block: &'a Block<'a>, options: &Options) -> Self {
        let relocation = Relocation { hidden: hidden(block) };
        let private = relocation.apply(crate_path::private(options.krate.as_ref()));
        let state = relocation.apply(block.state);
        let generics = relocated(block.generics, &relocation);
        let mut replicated = generics.clone();
        let mut deterministic = generics.clone();
        if !generics.params.is_empty() {
            // The bound must name the associated types too. With this bound, the compiler no longer
            // takes them from the implementation.
            let [command, query] = ["Command", "Query"].map(|of| enumeration(block, of));
            let (_, types, _) = generics.split_for_impl();
            replicated.make_where_clause().predicates.push(parse_quote! {
                #state: #private::Replicated<Command = #command #types, Query = #query #types>
            });
            deterministic
                .make_where_clause()
                .predicates
                .push(parse_quote!(#state: #private::DeterministicParameters));
        }
        Self {
            block,
            module: options.messages.clone().unwrap_or_else(|| module(block.ident)),
            client: format_ident!("{}Client", block.ident.unraw(), span = block.ident.span()),
            private,
            state,
            generics,
            replicated,
            deterministic,
            program_only: options.program_only,
            relocation,
        }
    }

    /// Returns the name of the enum of all commands, replies, queries or answers.
    pub(crate) fn enumeration(&self, of: &str) -> Ident {
        enumeration(self.block, of)
    }

    /// Returns a type as it is written in the generated module.
    pub(crate) fn moved(&self, kind: impl ToTokens) -> TokenStream {
        self.relocation.apply(kind)
    }

    /// Returns the doc attributes of an operation, or `otherwise` if it has none.
    pub(crate) fn docs(&self, operation: &Operation<'_>, otherwise: &str) -> TokenStream {
        let docs = operation.docs();
        if docs.is_empty() { quote!(#[doc = #otherwise]) } else { quote!(#(#docs)*) }
    }

    /// Returns the call of an operation's method with the fields of `message`.
    pub(crate) fn call(&self, operation: &Operation<'_>) -> TokenStream {
        let Some(since) = &operation.mark.atomic_since else {
            return self.call_on(&quote!(self), operation);
        };
        let private = &self.private;
        let call = self.call_on(&quote!(__state), operation);
        let cx = if operation.takes_cx { quote!(cx) } else { quote!(_) };
        quote!(cx.atomically(self, #since, |__state, #cx| #call, #private::is_error_of_result))
    }

    fn call_on(&self, receiver: &TokenStream, operation: &Operation<'_>) -> TokenStream {
        let state = &self.state;
        let method = operation.method();
        let fields = operation.arguments.iter().map(|argument| argument.ident);
        let mut arguments = Vec::from_iter(fields.map(|field| quote!(message.#field)));
        if let Some(replies) = &operation.replies {
            arguments.insert(replies.position, quote!(__replies));
        }
        let cx = operation.takes_cx.then(|| quote!(cx));
        let mut call = quote!(<#state>::#method(#receiver, #(#arguments,)* #cx));
        if operation.has_effects() {
            call = quote!(cx.typed::<#state, _>(|cx| #call));
        }
        if operation.replies.is_some() {
            call = quote!({ let __replies = cx.replies(); #call });
        }
        call
    }

    /// Returns the type of a marker field that uses the type parameters, if there are any.
    pub(crate) fn marker(&self) -> Option<TokenStream> {
        let parameters: Vec<&Ident> =
            self.generics.type_params().map(|parameter| &parameter.ident).collect();
        (!parameters.is_empty())
            .then(|| quote!(::core::marker::PhantomData<fn() -> (#(#parameters,)*)>))
    }
}

/// Returns the name of the trait of an operation's message. The name of the enum ends with it, too.
pub(crate) fn role(kind: Kind) -> Ident {
    let role = match kind {
        Kind::Command => "Command",
        Kind::Query => "Query",
    };
    Ident::new(role, Span::call_site())
}

fn enumeration(block: &Block<'_>, of: &str) -> Ident {
    format_ident!("{}{of}", block.ident.unraw(), span = block.ident.span())
}

/// Returns the default name of the module.
fn module(state: &Ident) -> Ident {
    let name = names::snake_case(&state.unraw().to_string());
    names::identifier(&name, state).unwrap_or_else(|| format_ident!("{name}_", span = state.span()))
}

/// Returns the names that the generated module defines. They hide the same names of the parent
/// module.
fn hidden(block: &Block<'_>) -> Vec<Ident> {
    let messages = block.operations.iter().map(|operation| operation.message.clone());
    let others = ["Command", "Reply", "Query", "Answer", "Client"].map(|of| enumeration(block, of));
    let is_parameter = |name: &Ident| {
        block.generics.type_params().any(|parameter| parameter.ident == *name)
            || block.generics.const_params().any(|parameter| parameter.ident == *name)
    };
    messages.chain(others).filter(|name| !is_parameter(name)).collect()
}

fn relocated(generics: &Generics, relocation: &Relocation) -> Generics {
    let clause = relocation.apply(&generics.where_clause);
    let mut moved: Generics = syn::parse2(relocation.apply(generics)).unwrap_or_default();
    moved.where_clause = syn::parse2(clause).unwrap_or_default();
    moved
}
