//! The typed client: a method for each command and query.

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::{FnArg, ImplItemFn, ReturnType, Type};

use super::{
    ast::{self, Kind, Operation},
    context::Context,
    state, transactions, valid,
};
use crate::tokens::{self, located};

/// Returns the client.
pub(crate) fn expand(context: &Context<'_>) -> TokenStream {
    let Context { block, private, state, client, .. } = context;
    let methods = block
        .operations
        .iter()
        .filter(|operation| !operation.mark.internal)
        .map(|operation| method(operation, context));
    let stubs = block.broken.iter().filter_map(|function| stub(function, context));
    let doc = format!(
        "A client of a replicated [`{}`]: a method for each command and query.",
        block.ident
    );
    let (plain, types, plain_clause) = context.generics.split_for_impl();
    let (generics, _, clause) = context.replicated.split_for_impl();
    let untyped = untyped(context);
    // The compiler does not check a bound with `for` until the implementation is used.
    let delete = context.generics.params.is_empty().then(|| {
        quote! {
            #[automatically_derived]
            impl #private::Delete for #client where for<'a> #state: #private::Deletable {
                fn delete(&self) -> #private::Call<()> {
                    self.0.delete()
                }
            }
        }
    });
    quote_spanned! {located(block.ident.span())=>
        #[doc = #doc]
        pub struct #client #plain (#private::Client<#state>) #plain_clause;

        #[automatically_derived]
        impl #plain ::core::clone::Clone for #client #types #plain_clause {
            fn clone(&self) -> Self {
                Self(::core::clone::Clone::clone(&self.0))
            }
        }

        #[automatically_derived]
        impl #plain ::core::convert::From<#private::Client<#state>> for #client #types
        #plain_clause
        {
            fn from(client: #private::Client<#state>) -> Self {
                Self(client)
            }
        }

        #[automatically_derived]
        impl #generics #client #types #clause {
            /// Finds the group `name` from a program that is no member, at any of `addresses`,
            /// which are peer ports of its nodes. `.await` what it returns.
            pub fn connect(
                addresses: impl ::core::iter::IntoIterator<
                    Item = impl ::core::convert::Into<::std::string::String>,
                >,
                name: impl ::core::convert::Into<::std::string::String>,
            ) -> #private::Connecting<#state> {
                <#private::Client<#state>>::connect(addresses, name)
            }

            /// Returns the client without the typed methods.
            pub fn client(&self) -> &#private::Client<#state> {
                &self.0
            }

            /// Returns the address of the actor, which takes the messages themselves.
            pub fn addr(&self) -> #private::actix::Addr<#private::Replica<#state>> {
                self.0.addr()
            }

            #(#methods)*
            #(#stubs)*
        }

        #delete
        #untyped
    }
}

/// Returns the implementation that gives the client the method `events`, and singletons.
fn untyped(context: &Context<'_>) -> TokenStream {
    let Context { private, state, client, .. } = context;
    let (generics, types, clause) = context.generics.split_for_impl();
    quote! {
        #[automatically_derived]
        impl #generics #private::TypedClient<#state> for #client #types #clause {
            fn untyped(client: &Self) -> &#private::Client<#state> {
                &client.0
            }
        }
    }
}

fn method(operation: &Operation<'_>, context: &Context<'_>) -> TokenStream {
    let Operation { kind, message, name, arguments, .. } = operation;
    let private = &context.private;
    let docs = context.docs(operation, &format!("Sends the {} `{name}`.", kind.noun()));
    let cfgs = operation.cfgs();
    let method = operation.method();
    let names: Vec<_> = arguments.iter().map(|argument| argument.ident).collect();
    let mut kinds = vec![];
    let mut parameters = vec![];
    let mut bounds = vec![];
    let mut conversions = vec![];
    // The client of a mergeable state takes `&str` for `String`. Its commands all need a `Cx`.
    let may_merge = context.generics.params.is_empty()
        && context
            .block
            .operations
            .iter()
            .any(|sibling| sibling.takes_cx && !sibling.has_effects());
    for (place, argument) in arguments.iter().enumerate() {
        let name = argument.ident;
        let kind = context.moved(&argument.kind);
        if !may_merge || kind.to_string() != "String" {
            kinds.push(kind);
            continue;
        }
        let parameter = format_ident!("Text{place}");
        let declared = state::declared(context);
        let accepts = quote!(#private::Accepts<#parameter, #kind>);
        bounds.push(quote!(#declared::Texts: #accepts));
        conversions.push(quote!(let #name = <#declared::Texts as #accepts>::convert(#name);));
        kinds.push(parameter.to_token_stream());
        parameters.push(parameter);
    }
    let reply = context.moved(&operation.reply);
    let message = match context.marker() {
        Some(_) => {
            let (_, types, _) = context.generics.split_for_impl();
            let types = types.as_turbofish();
            quote!(#message #types::new(#(#names),*))
        }
        None => quote!(#message { #(#names),* }),
    };
    let (send, call) = match kind {
        Kind::Command if operation.mark.transactional => {
            let marker = transactions::marker(operation, private);
            (quote!(transactional), quote!(#private::Call<#reply, #marker>))
        }
        Kind::Command => (quote!(command), quote!(#private::Call<#reply>)),
        Kind::Query => (quote!(query), quote!(#private::Call<#reply, #private::Reads>)),
    };
    quote_spanned! {located(method.span())=>
        #docs
        #(#cfgs)*
        pub fn #method<#(#parameters),*>(&self, #(#names: #kinds),*) -> #call where #(#bounds),* {
            #(#conversions)*
            self.0.#send(#message)
        }
    }
}

/// Returns a placeholder method for an invalid operation, so that its callers cause no further
/// errors.
fn stub(function: &ImplItemFn, context: &Context<'_>) -> Option<TokenStream> {
    let Context { private, state, .. } = context;
    let signature = &function.sig;
    if valid::CLIENT_METHODS.iter().any(|taken| signature.ident == taken) {
        return None;
    }
    if let ReturnType::Type(_, ty) = &signature.output
        && matches!(ast::peel(ty), Type::ImplTrait(_))
    {
        return None;
    }
    let moved = |tokens: TokenStream| tokens::without_self(&context.moved(tokens), state);
    let inputs = signature.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(argument) if !ast::is_context(&argument.ty) => {
            let pat = &argument.pat;
            let ty = moved(argument.ty.to_token_stream());
            Some(quote!(#pat: #ty))
        }
        FnArg::Typed(_) | FnArg::Receiver(_) => None,
    });
    let ident = &signature.ident;
    let generics = moved(signature.generics.to_token_stream());
    let clause = moved(signature.generics.where_clause.to_token_stream());
    let reply = moved(ast::output(function));
    Some(quote! {
        /// A placeholder for an invalid operation.
        pub fn #ident #generics (&self, #(#inputs),*) -> #private::Call<#reply> #clause {
            ::core::panic!("this operation is in error")
        }
    })
}
