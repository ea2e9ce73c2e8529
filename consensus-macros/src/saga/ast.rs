//! The parsed form of a `#[saga]` block: the saga, its steps and their arguments.

use proc_macro2::TokenStream;
use syn::{Ident, ImplItemFn, ReturnType, Type};

/// A saga, as read from its impl block.
pub(crate) struct Saga<'a> {
    /// The saga's type, as written in the block.
    pub(crate) ty: &'a Type,
    /// The last segment of the type's path.
    pub(crate) ident: &'a Ident,
    /// The steps, in order.
    pub(crate) steps: Vec<Step<'a>>,
}

/// A step of a saga.
pub(crate) struct Step<'a> {
    /// The step's method.
    pub(crate) function: &'a ImplItemFn,
    /// The step's name in the graph.
    pub(crate) name: String,
    /// What happens to the step when the saga fails.
    pub(crate) class: Class<'a>,
    /// The indices of the steps that this step waits for, in ascending order.
    pub(crate) after: Vec<usize>,
    /// How long an attempt may take.
    pub(crate) timeout_ms: u64,
    /// How many calls of the step may run at once.
    pub(crate) concurrency: Option<u32>,
    /// The number of attempts and the pauses between them.
    pub(crate) retry: Retry,
    /// The arguments of the method, in order.
    pub(crate) inputs: Vec<Input<'a>>,
}

/// What happens to a step when the saga fails.
pub(crate) enum Class<'a> {
    /// `no_effect`
    NoEffect,
    /// `undo = release`
    Compensatable {
        /// The method that undoes the step.
        undo: &'a ImplItemFn,
        /// The arguments of that method, in order.
        inputs: Vec<Input<'a>>,
    },
    /// `pivot`
    Pivot,
    /// `retriable`
    Retriable,
}

/// `retry(max = 5, backoff = "100ms..10s")`. Parts that are not given have their defaults.
#[derive(Default)]
pub(crate) struct Retry {
    /// The maximum number of attempts.
    pub(crate) max: Option<u32>,
    /// The first and the longest pause, in milliseconds.
    pub(crate) backoff_ms: Option<(u64, u64)>,
}

/// An argument of a method, other than `&self`, which is the input of the saga.
#[derive(Clone, Copy)]
pub(crate) enum Input<'a> {
    /// `cx: &SagaCx`
    Cx,
    /// `reserve: &Hold`. In the method that undoes `reserve`: `reserve: Option<&Hold>`.
    Output {
        /// The index of the step that returns this output.
        step: usize,
        /// The parameter's type.
        ty: &'a Type,
    },
}

/// Returns the declared return type of a method, if it has one.
pub(crate) fn returned(function: &ImplItemFn) -> Option<&Type> {
    match &function.sig.output {
        ReturnType::Default => None,
        ReturnType::Type(_, ty) => Some(ty),
    }
}

/// Returns the `Hold` of `StepOutcome<Hold, StockError>`, if the return type has this form.
pub(crate) fn output_type(function: &ImplItemFn) -> Option<TokenStream> {
    let Type::Path(path) = returned(function)? else { return None };
    let last = path.path.segments.last()?;
    let syn::PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
    arguments.args.first().map(quote::ToTokens::to_token_stream)
}
