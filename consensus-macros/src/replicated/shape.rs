//! Checks of a method's signature: modifiers, receiver and arguments.

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::{
    FnArg, GenericParam, Ident, ImplItemFn, Pat, PatType, Receiver, ReceiverKind, Safety, Type,
};

use super::{
    ast::{self, Argument, Kind, Replies},
    attr::{self, ArgumentOptions, Mark},
    types,
};
use crate::{error::Errors, tokens};

/// Checks the method's modifiers and generics.
pub(crate) fn modifiers(function: &ImplItemFn, kind: Kind, errors: &mut Errors) {
    let signature = &function.sig;
    if let Some(asyncness) = &signature.asyncness {
        match kind {
            Kind::Command => errors.at_with_help(
                asyncness,
                "a command must not be `async`: \
                    it runs on every replica, at a moment only the log decides",
                "do the waiting before the call; keep only the state change here",
            ),
            Kind::Query => errors.at_with_help(
                asyncness,
                "a query must not be `async`: \
                    it reads the state as it is at one position of the log",
                "return what you need, and wait after the call",
            ),
        }
    }
    let noun = kind.noun();
    if let Safety::Unsafe(unsafety) = &signature.safety {
        errors.at(unsafety, format_args!("a {noun} must not be `unsafe`: any client can call it"));
    }
    if let Some(abi) = &signature.abi {
        errors.at(abi, format_args!("a {noun} is a plain Rust method, not `extern`"));
    }
    if let Some(variadic) = &signature.variadic {
        errors.at(variadic, format_args!("a {noun} has a fixed list of arguments"));
    }
    for parameter in &signature.generics.params {
        let (what, help) = match parameter {
            GenericParam::Lifetime(_) => {
                ("lifetimes", "use owned types, such as `String` for `&str`")
            }
            GenericParam::Type(_) | GenericParam::Const(_) => {
                ("type parameters", "put them on the `impl`, or name the type")
            }
        };
        let message =
            format!("a {noun} has no {what} of its own: its message is one type in the log");
        errors.at_with_help(parameter, &message, help);
    }
}

/// Checks the method's receiver.
pub(crate) fn receiver(function: &ImplItemFn, kind: Kind, errors: &mut Errors) {
    let receiver = match function.sig.inputs.first() {
        Some(FnArg::Receiver(receiver)) => receiver,
        Some(FnArg::Typed(_)) | None => {
            let wanted = if kind == Kind::Command { "&mut self" } else { "&self" };
            let message = format_args!("a {} takes `{wanted}` first", kind.noun());
            return errors.at(&function.sig.ident, message);
        }
    };
    match (kind, shape(receiver)) {
        (Kind::Command, Shape::Exclusive) | (Kind::Query, Shape::Shared) => {}
        (Kind::Command, Shape::Shared) => {
            errors.at(receiver, "a command takes `&mut self`; make it `#[query]` if it only reads");
        }
        (Kind::Command, Shape::Other) => {
            errors.at(receiver, "a command takes `&mut self`, because the replica keeps the state");
        }
        (Kind::Query, Shape::Exclusive) => errors.at_with_help(
            receiver,
            "a query takes `&self`; this one could change state without going through the log",
            "make it `#[command]`, or take `&self`",
        ),
        (Kind::Query, Shape::Other) => {
            errors.at(receiver, "a query takes `&self`, because the replica keeps the state");
        }
    }
}

/// The form of a receiver.
enum Shape {
    /// `&self`
    Shared,
    /// `&mut self`
    Exclusive,
    /// Anything else.
    Other,
}

fn shape(receiver: &Receiver) -> Shape {
    let mutable = match &receiver.kind {
        ReceiverKind::Reference(_, _, mutable) => mutable.is_some(),
        ReceiverKind::Typed(_, ty) => match ast::peel(ty) {
            Type::Reference(reference) if tokens::text(&reference.elem) == "Self" => {
                reference.mutability.is_some()
            }
            _ => return Shape::Other,
        },
        _ => return Shape::Other,
    };
    if mutable { Shape::Exclusive } else { Shape::Shared }
}

/// The parameters of a method after its receiver.
#[derive(Default)]
pub(crate) struct Parameters<'a> {
    /// Those that callers give.
    pub(crate) arguments: Vec<Argument<'a>>,
    /// The parameter marked `#[arg(replies)]`, if there is one.
    pub(crate) replies: Option<Replies<'a>>,
    /// Whether the last parameter is `cx`.
    pub(crate) takes_cx: bool,
}

/// Reads and checks the parameters.
pub(crate) fn parameters<'a>(
    function: &'a ImplItemFn,
    mark: &Mark<'_>,
    state: &TokenStream,
    errors: &mut Errors,
) -> Parameters<'a> {
    let typed = function.sig.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(argument) => Some(argument),
        FnArg::Receiver(_) => None,
    });
    let typed: Vec<&PatType> = typed.collect();
    let mut parameters = Parameters::default();
    for (at, argument) in typed.iter().enumerate() {
        if ast::is_context(&argument.ty) {
            context(argument, mark, at + 1 == typed.len(), errors);
            parameters.takes_cx = true;
            continue;
        }
        let ident = plain_name(&argument.pat, errors);
        if ident.is_some_and(|ident| ident == "cx") {
            let help = "write `cx: &mut Cx`, or call the argument something else";
            errors.at_with_help(&argument.ty, "`cx` is the context of the command", help);
            continue;
        }
        types::argument(&argument.ty, errors);
        let ArgumentOptions { default, replies } = attr::argument_options(&argument.attrs, errors);
        if replies {
            let found = Replies { position: parameters.arguments.len(), written: &argument.ty };
            if parameters.replies.replace(found).is_some() || !mark.is_procedure {
                errors.at(&argument.pat, "`#[arg(replies)]` goes on one argument of a procedure");
            }
        } else if let Some(ident) = ident {
            let kind = tokens::without_self(&argument.ty.to_token_stream(), state);
            parameters.arguments.push(Argument { ident, written: &argument.ty, kind, default });
        }
    }
    parameters
}

fn context(argument: &PatType, mark: &Mark<'_>, last: bool, errors: &mut Errors) {
    let by_mut = match ast::peel(&argument.ty) {
        Type::Reference(reference) => reference.mutability.is_some(),
        _ => false,
    };
    if mark.kind == Kind::Query {
        let help = "pass the time or the random number as an argument, or make it `#[command]`";
        errors.at_with_help(argument, "a query has no `cx`: it has no entry in the log", help);
    } else if mark.is_procedure && !tokens::text(&argument.ty).contains('<') {
        errors.at(&argument.ty, "a procedure takes its context as `cx: &mut Cx<Self>`");
    } else if !by_mut {
        errors.at(&argument.ty, "the context is passed as `cx: &mut Cx`");
    } else if !last {
        errors
            .at(argument, "`cx: &mut Cx` is the last parameter: it is no argument of the message");
    }
}

/// Returns the name in a pattern that is only a name. Reports an error for other patterns.
fn plain_name<'a>(pat: &'a Pat, errors: &mut Errors) -> Option<&'a Ident> {
    match pat {
        Pat::Ident(name) if name.by_ref.is_none() && name.subpat.is_none() => Some(&name.ident),
        Pat::Wild(wild) => {
            let help = "give it a name; start it with `_` if the method does not use it";
            errors.at_with_help(
                wild,
                "an argument needs a name: it is a field of the message",
                help,
            );
            None
        }
        _ => {
            let help = "give it a name and take it apart in the body";
            errors.at_with_help(
                pat,
                "an argument is a plain name: it is a field of the message",
                help,
            );
            None
        }
    }
}
