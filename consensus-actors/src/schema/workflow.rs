//! The types of a workflow in the lock file. Runs store values of all of them, and a function never
//! goes on without a field that it does not know.

use std::path::Path;

use super::{
    EventType, LockedType,
    changes::{Program, Verdict, is_wider},
    shape::{Key, OPTIONAL, describe_values},
};

/// The option that marks the section of a workflow.
pub(super) const MARK: &str = "workflow";

/// Compares a workflow with the file. Each value has the command that brings it, and its name there.
#[cfg_attr(not(feature = "workflows"), expect(dead_code))]
pub(crate) fn check(
    type_name: &str,
    version: u32,
    values: &[(&str, &str, EventType)],
    file: &Path,
) {
    let mut lines = describe_values(values);
    lines.insert(Key::Option(MARK.to_owned()), String::new());
    let program = Program { version, form: 1, since: |_| 1, fields: &[], lines };
    // Moving a type to another module is no change.
    let parts = type_name.split_inclusive(['<', ',']);
    let name = String::from_iter(parts.filter_map(|part| part.rsplit("::").next()));
    super::check(&format!("{MARK} {name}"), LockedType(program), Vec::new(), file);
}

/// Judges a line that differs.
pub(super) fn judge(key: &Key, old: Option<&str>, new: Option<&str>) -> (Verdict, String) {
    const UNTIL_UPDATED: &str =
        "a run that gets it is stuck while a node of the earlier release leads";
    const OMITTED: &str =
        "`#[serde(default, skip_serializing_if = \"consensus_actors::is_default\")]`";
    let plain = |text: &'_ str| text.strip_suffix(OPTIONAL).unwrap_or(text).to_owned();
    let (verdict, why) = match (key, old, new) {
        (Key::Field(..), None, Some(new)) if !new.ends_with(OPTIONAL) => {
            (Verdict::Unsafe, format!("stored runs do not have it: mark it {OMITTED}"))
        }
        (Key::Field(..), None, _) => {
                        (Verdict::SafeIf, format!("it has {OMITTED}; {UNTIL_UPDATED}"))
        }
        (Key::Argument(..), None, _) => {
            let why = "the function receives it only where `flow.version()` is new, or in a `select`";
            (Verdict::SafeIf, why.to_owned())
        }
        (_, None, _) => {
            (Verdict::SafeIf, format!("it is used only after all nodes are updated; {UNTIL_UPDATED}"))
        }
        (_, Some(old), Some(new)) if old.ends_with(OPTIONAL) && !new.ends_with(OPTIONAL) => {
            (Verdict::Unsafe, "stored runs may not have it: mark it `#[serde(default)]` again".to_owned())
        }
        (_, Some(old), Some(new)) if plain(old) == plain(new) || is_wider(&plain(old), &plain(new)) => {
            (Verdict::SafeIf, "values that the earlier release cannot read are used only after all nodes are updated".to_owned())
        }
        (_, Some(_), _) => {
            let why = "runs that have stored it would be stuck: keep it, with `#[serde(rename)]` if you \
                       have renamed it; once no such run is left, use `UPDATE_STATE_LOCK=force`";
            (Verdict::Unsafe, why.to_owned())
        }
    };
    (verdict, why)
}
