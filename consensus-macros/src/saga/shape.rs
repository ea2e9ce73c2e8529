//! Checks of a method's signature: modifiers, receiver, parameters and return type.

use syn::{
    FnArg, GenericArgument, GenericParam, Ident, ImplItemFn, Pat, PatType, PathArguments, Receiver,
    ReceiverKind, Type, ext::IdentExt,
};

use super::{
    ast::{self, Input},
    order,
    valid::Marked,
};
use crate::{error::Errors, tokens};

/// Checks the signature of a step, except for its parameters.
pub(crate) fn check_step(function: &ImplItemFn, errors: &mut Errors) {
    check_modifiers(function, "step", errors);
    match ast::returned(function) {
        None => {
            let help = "write `-> StepOutcome<T, E>`, or `-> StepOutcome<(), E>` for a step \
                        without output";
            errors.at_with_help(&function.sig.ident, "a step must return its outcome", help);
        }
        Some(ty) if is_result(ty) => {
            let message = "a `Result` does not say whether an error means that nothing was changed";
            let help = "return `StepOutcome<T, E>`; `StepOutcome::from(result)` turns errors \
                        into rejections";
            errors.at_with_help(ty, message, help);
        }
        Some(_) => {}
    }
    for cfg in function.attrs.iter().filter(|attribute| attribute.path().is_ident("cfg")) {
        let help = "put the condition into its body";
        let message = "a step cannot be conditional: all nodes must know the same steps";
        errors.at_with_help(cfg, message, help);
    }
}

fn is_result(ty: &Type) -> bool {
    matches!(ty, Type::Path(path)
        if path.path.segments.last().is_some_and(|last| last.ident == "Result"))
}

fn check_modifiers(function: &ImplItemFn, what: &str, errors: &mut Errors) {
    let signature = &function.sig;
    if signature.asyncness.is_none() {
        let help = format!("write `async fn {}`", signature.ident);
        errors.at_with_help(signature.fn_token, &format!("a {what} is `async`"), &help);
    }
    for parameter in &signature.generics.params {
        if !matches!(parameter, GenericParam::Lifetime(_)) {
            let message = format!("a {what} cannot have type parameters");
            errors.at_with_help(parameter, &message, "name the type");
        }
    }
    match signature.inputs.first() {
        Some(FnArg::Receiver(Receiver { kind: ReceiverKind::Reference(_, _, None), .. })) => {}
        Some(FnArg::Receiver(receiver)) => {
            let message = "a saga cannot change its input, which all steps share";
            errors.at_with_help(receiver, message, "take `&self`");
        }
        Some(FnArg::Typed(_)) | None => {
            let message = format!("a {what} takes `&self`, the input of its saga");
            errors.at(&signature.ident, message);
        }
    }
}

/// Reads the parameters of the step at index `at`, or of its compensation. For a compensation,
/// `undone` is the name of that step.
pub(crate) fn read_inputs<'a>(
    function: &'a ImplItemFn,
    marked: &[Marked<'_>],
    at: usize,
    undone: Option<&str>,
    errors: &mut Errors,
) -> Vec<Input<'a>> {
    let mut inputs = Vec::new();
    for parameter in typed(function) {
        if is_context(&parameter.ty) {
            inputs.extend(context(parameter, errors));
            continue;
        }
        let Some(name) = name(parameter, errors) else { continue };
        if let Some(own) = undone
            && name.unraw() == own
        {
            inputs.extend(own_output(parameter, at, own, errors));
        } else if let Some(step) = order::find_earlier_step(marked, at, &name, errors) {
            inputs.extend(output(parameter, step, errors));
        }
    }
    inputs
}

/// Checks the signature of the method that undoes the step at index `at`, and reads its parameters.
pub(crate) fn check_undo<'a>(
    function: &'a ImplItemFn,
    marked: &[Marked<'_>],
    at: usize,
    errors: &mut Errors,
) -> Vec<Input<'a>> {
    check_modifiers(function, "compensation", errors);
    if ast::returned(function).is_none() {
        let message = "a compensation must return its outcome";
        errors.at_with_help(&function.sig.ident, message, "write `-> Undo`");
    }
    let undone = marked.get(at).map(Marked::method);
    read_inputs(function, marked, at, undone.as_deref(), errors)
}

/// Returns the indices of the steps whose outputs are among `inputs`.
pub(crate) fn steps_of_outputs(inputs: &[Input<'_>]) -> impl Iterator<Item = usize> {
    inputs.iter().filter_map(|input| match input {
        Input::Cx => None,
        Input::Output { step, .. } => Some(*step),
    })
}

/// Returns a help text that shows the signature of the method that undoes a step.
pub(crate) fn undo_form(name: &Ident, step: &Marked<'_>) -> String {
    let method = step.method();
    let output = ast::output_type(step.function).map_or_else(|| "..".to_owned(), tokens::text);
    format!("write `async fn {name}(&self, cx: &SagaCx, {method}: Option<&{output}>) -> Undo`")
}

fn typed(function: &ImplItemFn) -> impl Iterator<Item = &PatType> {
    function.sig.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(parameter) => Some(parameter),
        FnArg::Receiver(_) => None,
    })
}

/// Returns whether `ty` is `SagaCx` or a reference to it.
fn is_context(ty: &Type) -> bool {
    match ty {
        Type::Reference(reference) => is_context(&reference.elem),
        Type::Path(path) => path.path.segments.last().is_some_and(|last| last.ident == "SagaCx"),
        _ => false,
    }
}

fn context<'a>(parameter: &'a PatType, errors: &mut Errors) -> Option<Input<'a>> {
    if is_shared(&parameter.ty) {
        return Some(Input::Cx);
    }
    errors.at(&parameter.ty, "the context is passed by reference: `cx: &SagaCx`");
    None
}

fn is_shared(ty: &Type) -> bool {
    matches!(ty, Type::Reference(reference) if reference.mutability.is_none())
}

fn name(parameter: &PatType, errors: &mut Errors) -> Option<Ident> {
    match &*parameter.pat {
        Pat::Ident(pattern) if pattern.subpat.is_none() => Some(pattern.ident.clone()),
        pattern => {
            let message = "a parameter needs the name of the step whose output it takes";
            errors.at_with_help(pattern, message, "write the step's name, as in `reserve: &Hold`");
            None
        }
    }
}

/// Reads a parameter that takes the output of the earlier step at index `step`. That step has
/// completed by then, so the parameter is not an `Option`.
fn output<'a>(parameter: &'a PatType, step: usize, errors: &mut Errors) -> Option<Input<'a>> {
    let ty = &*parameter.ty;
    if is_shared(ty) {
        return Some(Input::Output { step, ty });
    }
    let of = tokens::text(bare(ty));
    let message = match inner(ty) {
        Some(_) => "the output of an earlier step is always known, so it is no `Option`",
        None => "the output of a step is passed by reference",
    };
    errors.at_with_help(ty, message, &format!("write `&{of}`"));
    None
}

/// Reads the parameter that takes the output of the step to be undone. It is an `Option`, because
/// the output may be unknown.
fn own_output<'a>(
    parameter: &'a PatType,
    step: usize,
    name: &str,
    errors: &mut Errors,
) -> Option<Input<'a>> {
    let ty = &*parameter.ty;
    if inner(ty).is_some_and(is_shared) {
        return Some(Input::Output { step, ty });
    }
    let message = match inner(ty) {
        Some(_) => "the output of a step is passed by reference".to_owned(),
        None => format!("the output of `{name}` may be unknown when the step is undone"),
    };
    let help = format!("write `{name}: Option<&{}>`", tokens::text(bare(ty)));
    errors.at_with_help(ty, &message, &help);
    None
}

/// Returns the `T` of `T`, `&T`, `Option<T>` and `Option<&T>`.
fn bare(ty: &Type) -> &Type {
    match inner(ty).unwrap_or(ty) {
        Type::Reference(reference) => &reference.elem,
        ty => ty,
    }
}

/// Returns the `T` of `Option<T>`.
fn inner(ty: &Type) -> Option<&Type> {
    let Type::Path(path) = ty else { return None };
    let last = path.path.segments.last().filter(|last| last.ident == "Option")?;
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
    match arguments.args.first()? {
        GenericArgument::Type(ty) => Some(ty),
        _ => None,
    }
}
