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

const UNTIL_UPDATED: &str = "a run that gets it is stuck while a node of the earlier release leads";

const OMITTED: &str = "`#[serde(default, skip_serializing_if = \"consensus_actors::is_default\")]`";

const NEW_SIGNAL: &str =
    "the function receives it only where `flow.version()` is new, or in a `select`";

const NOW_REQUIRED: &str = "stored runs may not have it: mark it `#[serde(default)]` again";

const WIDER: &str =
    "values that the earlier release cannot read are used only after all nodes are updated";

const UNREADABLE: &str = "runs that have stored it would be stuck: keep it, with `#[serde(rename)]` \
                          if you have renamed it; once no such run is left, use \
                          `UPDATE_STATE_LOCK=force`";

/// Judges a line that differs.
pub(super) fn judge(key: &Key, old: Option<&str>, new: Option<&str>) -> (Verdict, String) {
    let Some(old) = old else { return judge_added(key, new.unwrap_or_default()) };
    let (verdict, why) = match new {
        Some(new) if old.ends_with(OPTIONAL) && !new.ends_with(OPTIONAL) => {
            (Verdict::Unsafe, NOW_REQUIRED)
        }
        Some(new) if reads_all_values(old, new) => (Verdict::SafeIf, WIDER),
        Some(_) | None => (Verdict::Unsafe, UNREADABLE),
    };
    (verdict, why.to_owned())
}

fn judge_added(key: &Key, new: &str) -> (Verdict, String) {
    match key {
        Key::Field(..) if !new.ends_with(OPTIONAL) => {
            (Verdict::Unsafe, format!("stored runs do not have it: mark it {OMITTED}"))
        }
        Key::Field(..) => (Verdict::SafeIf, format!("it has {OMITTED}; {UNTIL_UPDATED}")),
        Key::Argument(..) => (Verdict::SafeIf, NEW_SIGNAL.to_owned()),
        _ => {
            let why = format!("it is used only after all nodes are updated; {UNTIL_UPDATED}");
            (Verdict::SafeIf, why)
        }
    }
}

/// Returns whether the type `new` can read each value of the type `old`.
fn reads_all_values(old: &str, new: &str) -> bool {
    let [old, new] = [old, new].map(|text| text.strip_suffix(OPTIONAL).unwrap_or(text));
    old == new || is_wider(old, new)
}
