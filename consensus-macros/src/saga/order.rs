//! Checks of the steps' classes, names and order.

use syn::{Ident, ImplItemFn, ext::IdentExt};

use super::{
    ast::{Input, Step},
    attr::GivenClass,
    valid::Marked,
};
use crate::{error::Errors, names};

/// Checks that each step has exactly one class, and that the class is allowed at the step's
/// position.
pub(crate) fn check_classes(marked: &[Marked<'_>], errors: &mut Errors) {
    let mut pivot: Option<String> = None;
    for step in marked {
        let method = step.method();
        let ident = &step.function.sig.ident;
        let (word, class) = match step.mark.classes.as_slice() {
            [] => {
                let message =
                    format!("step `{method}` does not say how the saga handles its failure");
                let help = "write `#[step(undo = ..)]` with the method that undoes it, `no_effect` \
                    if it changes nothing, `pivot` if nothing is undone once it is done, \
                    `retriable` if it comes after the pivot";
                errors.at_with_help(ident, &message, help);
                continue;
            }
            [one] => one,
            [(first, a), (second, b), ..] => {
                let message = match (a, b) {
                    (GivenClass::Undo(_), GivenClass::Pivot)
                    | (GivenClass::Pivot, GivenClass::Undo(_)) => {
                        "a pivot is never undone: after it, the saga always completes".to_owned()
                    }
                    _ => format!("a step cannot be both `{first}` and `{second}`"),
                };
                errors.at_with_help(second, &message, &format!("remove `{first}` or `{second}`"));
                if [a, b].contains(&&GivenClass::Pivot) {
                    pivot = pivot.or(Some(method));
                }
                continue;
            }
        };
        match (class, &pivot) {
            (GivenClass::Pivot, None) => pivot = Some(method),
            (GivenClass::Pivot, Some(first)) => {
                let message = format!("a saga has at most one pivot, and `{first}` is one already");
                let help = "mark what comes after it `retriable`, and what comes before it \
                    `undo = ..` or `no_effect`";
                errors.at_with_help(word, &message, help);
            }
            (GivenClass::Retriable, None) => {
                let message = format!("there is no pivot before the retriable step `{method}`");
                let help = "mark the step that decides `pivot`, or give this one an `undo`";
                errors.at_with_help(word, &message, help);
            }
            (GivenClass::Undo(_) | GivenClass::NoEffect, Some(pivot)) => {
                let message = format!(
                    "step `{method}` comes after the pivot `{pivot}`, where steps are retried and \
                        never undone"
                );
                let help = format!("mark it `retriable`, or move it before `{pivot}`");
                errors.at_with_help(word, &message, &help);
            }
            (GivenClass::Retriable, Some(_))
            | (GivenClass::Undo(_) | GivenClass::NoEffect, None) => {}
        }
    }
}

/// Checks that no two steps have the same name.
pub(crate) fn check_names(marked: &[Marked<'_>], errors: &mut Errors) {
    for (at, step) in marked.iter().enumerate() {
        let name = step.name();
        if marked.iter().take(at).any(|other| other.name() == name) {
            let message =
                format!("two steps are called `{name}`: the log could not tell them apart");
            let help = "rename one, or give it a name of its own: `#[step(name = \"..\")]`";
            errors.at_with_help(&step.function.sig.ident, &message, help);
        }
    }
}

/// Returns the index of the step called `name`, which the step at index `at` waits for. Reports an
/// error if no earlier step has this name.
pub(crate) fn find_earlier_step(
    marked: &[Marked<'_>],
    at: usize,
    name: &Ident,
    errors: &mut Errors,
) -> Option<usize> {
    let wanted = name.unraw().to_string();
    let waiting = marked.get(at).map(Marked::method).unwrap_or_default();
    match marked.iter().position(|step| step.method() == wanted) {
        Some(place) if place < at => return Some(place),
        Some(place) if place == at => {
            errors.at(name, format_args!("step `{waiting}` cannot wait for itself"));
        }
        Some(_) => {
            let message = format!("step `{waiting}` waits for `{wanted}`, which comes after it");
            let help = format!("move `{wanted}` before `{waiting}`");
            errors.at_with_help(name, &message, &help);
        }
        None => errors.at(name, missing_step_message(marked, at, &wanted)),
    }
    None
}

/// Returns the error message for a name that no step has.
fn missing_step_message(marked: &[Marked<'_>], at: usize, wanted: &str) -> String {
    let steps: Vec<String> = marked.iter().take(at).map(Marked::method).collect();
    let steps: Vec<&str> = steps.iter().map(String::as_str).collect();
    let meant = names::closest(wanted, &steps);
    let meant = meant.map(|meant| format!("; did you mean `{meant}`?")).unwrap_or_default();
    let waiting = marked.get(at).map(Marked::method).unwrap_or_default();
    let there = if steps.is_empty() {
        "it is the first".to_owned()
    } else {
        format!("steps before it: {}", steps.join(", "))
    };
    format!(
        "there is no step `{wanted}` before `{waiting}`{meant}   ({there})\n\
         help: a parameter takes the output of the step with its name; the input of the saga is \
         `self`"
    )
}

/// Checks that the step at index `at` waits, directly or through other steps, for all steps whose
/// outputs its compensation takes.
pub(crate) fn check_undo_inputs(
    undo: &ImplItemFn,
    inputs: &[Input<'_>],
    marked: &[Marked<'_>],
    at: usize,
    before: &[Step<'_>],
    after: &[usize],
    errors: &mut Errors,
) {
    // An earlier step is invalid and has been reported. The dependencies are incomplete without it.
    if before.len() != at {
        return;
    }
    let mut reached: Vec<usize> = after.to_vec();
    let mut open = reached.clone();
    while let Some(place) = open.pop() {
        for next in before.get(place).into_iter().flat_map(|step| &step.after) {
            if !reached.contains(next) {
                reached.push(*next);
                open.push(*next);
            }
        }
    }
    let name = |place: usize| marked.get(place).map(Marked::method).unwrap_or_default();
    for input in inputs {
        let Input::Output { step, ty, .. } = input else { continue };
        if *step != at && !reached.contains(step) {
            let step = name(*step);
            let undone = name(at);
            let undo = &undo.sig.ident;
            let message = format!(
                "`{undo}` takes the output of `{step}`, but the step that it undoes, `{undone}`, \
                    does not wait for `{step}`"
            );
            let help = format!("make `{undone}` wait for it: `after({step})`");
            errors.at_with_help(ty, &message, &help);
        }
    }
}
