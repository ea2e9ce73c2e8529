//! Checks of the types that derive `Replicated` or `Deterministic`, as far as their syntax allows.

use syn::Type;

use super::{
    Derive,
    ast::{Field, Input},
    fields::{is_marker, skip_attribute},
};
use crate::{
    error::Errors,
    nondeterministic_types::{self, Place},
};

/// Checks a type. Returns the field types that the compiler must check for `Deterministic`.
///
/// Fields with an error are left out, so that each mistake causes one error.
pub(crate) fn check<'a>(input: &Input<'a>, derive: Derive, errors: &mut Errors) -> Vec<&'a Type> {
    if derive == Derive::Replicated {
        for lifetime in input.item.generics.lifetimes() {
            errors.at_with_help(
                lifetime,
                "a replicated state owns its data, so it has no lifetimes",
                "use owned types, such as `String` for `&str`",
            );
        }
    }
    if let (Some(simulate), false) =
        (&input.options.simulate, input.item.generics.params.is_empty())
    {
        errors.at_with_help(
            simulate,
            "a generic state cannot be simulated: a simulation needs a single type",
            "write a test for the type you use: `#[simulate] fn kv(sim: Sim<Kv<String, u64>>) {}`",
        );
    }
    if let (Some(lock), false) = (&input.options.lock, input.item.generics.params.is_empty()) {
        errors.at_with_help(
            lock,
            "a generic state cannot have a lock file: the file describes a single type",
            "write a test for the type you use: `Kv::<String, u64>::check_lock(\"state.lock\")`",
        );
    }
    if derive == Derive::Replicated {
        for field in &input.fields {
            new_field(input, field, errors);
        }
    }
    if input.options.protocol.as_ref().is_some_and(|protocol| protocol == "pbft") {
        for field in input.fields.iter().filter(|field| field.options.trusted) {
            errors.at_with_help(
                field.kind,
                "pbft compares the states of all nodes, and a field with `trust` may differ",
                "use a deterministic type such as `BTreeMap`, and remove `trust`",
            );
        }
    }
    let floats = input.options.floats;
    let mut unchecked = Vec::new();
    for field in input.fields.iter().filter(|field| !field.options.trusted) {
        skipped_field(field, errors);
        let violations = nondeterministic_types::violations(field.kind, Place::Field { floats });
        if violations.is_empty() && !(floats && nondeterministic_types::mentions_float(field.kind))
        {
            unchecked.push(field.kind);
        }
        for (kind, violation) in violations {
            let help = violation.help("the field `#[replica");
            errors.at_with_help(kind, &violation.problem, &help);
        }
    }
    unchecked
}

/// Checks a field marked `#[replica(since = ..)]`.
fn new_field(input: &Input<'_>, field: &Field<'_>, errors: &mut Errors) {
    let Some(since) = &field.options.since else { return };
    let version = input.options.versions.version;
    if since.base10_parse::<u32>().is_ok_and(|since| since > version) {
        let help = format!("raise it: `#[replica(version = {since})]`");
        errors.at_with_help(since, &format!("the state has only version {version}"), &help);
    }
    if !input.encoded.optional.iter().any(|optional| Some(optional.ident) == field.ident) {
        errors.at_with_help(
            since,
            "a new field must be optional in stored states, and have only one name",
            "mark it `#[serde(default)]`, or remove `since`; then it is never reset",
        );
    }
}

/// Refuses a field that is not stored.
fn skipped_field(field: &Field<'_>, errors: &mut Errors) {
    let Some(skip) = skip_attribute(field.attributes) else { return };
    if is_marker(field.kind) {
        return;
    }
    let message = format!(
        "a field with `{skip}` loses its value on a replica that loads a snapshot, and keeps it on \
         the others"
    );
    let help = "remove the attribute; or, for a cache that no reply depends on, mark the field \
                `#[replica(trust = \"why it cannot differ\")]`";
    errors.at_with_help(&skip, &message, help);
}
