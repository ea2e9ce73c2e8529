//! The generated code for `#[command(tx)]`: which commands can be part of a transaction, and which
//! replies refuse it.

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::{ToTokens, quote, quote_spanned};
use syn::{FnArg, Pat, ReturnType, spanned::Spanned};

use super::{
    ast::{self, Kind, Operation},
    context::Context,
};
use crate::tokens::{self, located};

/// Returns the methods of `StateMachine` about transactions, if there is a `#[command(tx)]`.
pub(crate) fn methods(context: &Context<'_>) -> Option<TokenStream> {
    let private = &context.private;
    let commands = context.block.of(Kind::Command).filter(|operation| operation.mark.transactional);
    let arms =
        commands.map(|operation| (operation.conditional_name(), refusal(operation, context)));
    let (names, refusals): (Vec<TokenStream>, Vec<TokenStream>) = arms.unzip();
    if names.is_empty() {
        return None;
    }
    let timed = context.block.of(Kind::Command).filter(|operation| may_read_time(operation));
    let timed = timed.map(Operation::conditional_name);
    let check_replies = check_replies(context);
    Some(quote! {
        #check_replies

        fn is_transactional(command: &str) -> bool {
            match command {
                #(#names => true,)*
                _ => false,
            }
        }

        fn reads_time(command: &str) -> bool {
            match command {
                #(#timed => true,)*
                _ => false,
            }
        }

        fn refuses(reply: &Self::Reply) -> bool {
            use #private::RefusesIfError as _;
            match reply {
                #(#refusals)*
                _ => false,
            }
        }
    })
}

/// Returns the method that checks the replies for each `#[arg(replies)]`, if there is one.
fn check_replies(context: &Context<'_>) -> Option<TokenStream> {
    let Context { private, state, .. } = context;
    let arms = Vec::from_iter(context.block.operations.iter().filter_map(|operation| {
        let name = operation.conditional_name();
        let list = context.moved(operation.replies.as_ref()?.written);
        let list = tokens::without_self(&list, state);
        Some(quote!(#name => #private::read_wholly::<#list>(replies).map(::core::mem::drop),))
    }));
    (!arms.is_empty()).then(|| {
        quote! {
            fn check_replies(
                procedure: &str,
                replies: &[u8],
            ) -> ::core::result::Result<(), ::std::string::String> {
                match procedure {
                    #(#arms)*
                    _ => ::core::result::Result::Ok(()),
                }
            }
        }
    })
}

/// The methods of `Cx` whose results do not depend on the time.
const TIMELESS: [&str; 11] = [
    "append", "cancel", "delete", "emit", "index", "key", "number", "rng", "send", "trim_log",
    "version",
];

/// Returns whether a command does anything with its context but call these methods.
fn may_read_time(operation: &Operation<'_>) -> bool {
    let Some(FnArg::Typed(last)) = operation.function.sig.inputs.last() else { return false };
    match &*last.pat {
        _ if !operation.takes_cx => false,
        Pat::Ident(cx) => has_other_use(operation.function.block.to_token_stream(), &cx.ident),
        Pat::Wild(_) => false,
        _ => true,
    }
}

fn has_other_use(code: TokenStream, cx: &Ident) -> bool {
    let tokens = Vec::from_iter(code);
    tokens.iter().enumerate().any(|(place, token)| match token {
        TokenTree::Group(group) => has_other_use(group.stream(), cx),
        TokenTree::Ident(name) if name == cx => {
            let is_timeless = |method: &Ident| TIMELESS.iter().any(|name| method == name);
            match tokens.get(place + 1..place + 3) {
                Some([TokenTree::Punct(dot), TokenTree::Ident(method)]) => {
                    dot.as_char() != '.' || !is_timeless(method)
                }
                _ => true,
            }
        }
        TokenTree::Ident(_) | TokenTree::Punct(_) | TokenTree::Literal(_) => false,
    })
}

/// Returns the match arm that decides whether a reply of a command refuses the transaction.
fn refusal(operation: &Operation<'_>, context: &Context<'_>) -> TokenStream {
    let private = &context.private;
    let replies = context.enumeration("Reply");
    let cfgs = operation.cfgs();
    let message = &operation.message;
    // The compiler reports a wrong type at the type of the reply.
    let span = located(operation.reply.span());
    let refuses = if returns_result(operation) {
        quote_spanned!(span=> ::core::result::Result::is_err(reply))
    } else {
        quote_spanned!(span=> #private::ReplyOfOtherType(reply).refuses())
    };
    quote!(#(#cfgs)* #replies::#message(reply) => #refuses,)
}

/// Returns the marker of the call of a `#[command(tx)]` or a procedure.
pub(crate) fn marker(operation: &Operation<'_>, private: &TokenStream) -> TokenStream {
    let marker = match returns_result(operation) {
        true => quote!(#private::MayRefuse),
        false => quote!(#private::Transacts),
    };
    if operation.mark.is_procedure { quote!(#private::Procedure<#marker>) } else { marker }
}

/// Returns whether the type of the reply is written as `Result`.
fn returns_result(operation: &Operation<'_>) -> bool {
    let ReturnType::Type(_, ty) = &operation.function.sig.output else { return false };
    ast::is_named(ty, "Result")
}
