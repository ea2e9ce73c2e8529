//! Notices a release that renames a field, or changes its type.
//!
//! Records have no type. So a renamed field, or one of another kind, would seem empty, and a value
//! of another type would fail all calls to its key. A node therefore remembers the fields of the
//! releases that it has run, and compares the next release with them before that writes anything.

use std::cell::RefCell;

use serde::{Deserialize, Serialize};

use super::{call::Failure, record::Record, replica::Replica, store::STATE};
use crate::base::{
    msgpack::{first_value, read_value},
    sorted::SortedMap,
};

/// Stands for the keys of a map in the path of a field.
pub(super) const ANY_KEY: &str = "*";

/// A survey enters so many maps within each other, since a type may contain itself.
const NESTED_MAPS_MAX: usize = 3;

/// The fields of a state, by paths such as `lines.*.count`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldTypes(SortedMap<String, FieldType>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FieldType {
    /// How the field is stored, such as `Counter`.
    kind: String,
    /// The type's name in Rust. It also changes if the type is only renamed or moved.
    type_name: String,
    /// Whether the last release has the field. If not, records may still have its data.
    is_current: bool,
}

/// Collects the fields of a state while that is built from an empty record.
#[derive(Debug, Default)]
pub(super) struct Survey(RefCell<FieldTypes>);

impl Survey {
    pub(super) fn add(&self, path: &[u8], kind: &str, type_name: &str) {
        let field = FieldType { kind: kind.into(), type_name: type_name.into(), is_current: true };
        self.0.borrow_mut().0.insert(names_in(path).join("."), field);
    }

    pub(super) fn enters_map(path: &[u8]) -> bool {
        names_in(path).iter().filter(|name| *name == ANY_KEY).count() < NESTED_MAPS_MAX
    }
}

fn names_in(mut path: &[u8]) -> Vec<String> {
    let mut names = Vec::new();
    while let Some(segment) = first_value(path) {
        names.push(read_value::<String>(segment).unwrap_or_default());
        path = path.split_at(segment.len()).1;
    }
    names
}

/// Compares the fields of a replica's program with those of `earlier` releases. Returns the fields
/// that the next release is to be compared with.
///
/// # Errors
/// The change that is refused, and what to do instead.
pub fn check_field_types(replica: &Replica, earlier: &FieldTypes) -> Result<FieldTypes, String> {
    let survey = Survey::default();
    replica.config.machine.try_load(&Record::default(), Some(&survey)).ok();
    let mut present = survey.0.into_inner();
    let mut retyped_paths = Vec::new();
    for (path, field) in present.0.iter() {
        let Some(former) = earlier.0.get(path) else {
            check_not_renamed(path, field, earlier, &present)?;
            continue;
        };
        if former.kind != field.kind {
            return Err(format!(
                "the field `{path}` is stored as `{}`, and this release declares it as `{}`; \
                 restore its type, and add a field with a new name",
                former.kind, field.kind
            ));
        }
        if former.type_name != field.type_name {
            // Errors name a field without the keys of maps.
            retyped_paths.push(path.replace(&format!(".{ANY_KEY}"), ""));
        }
    }
    if !retyped_paths.is_empty() {
        check_readable(replica, &retyped_paths)?;
    }
    for (path, former) in earlier.0.iter() {
        present.0.entry(path.clone()).or_insert(FieldType { is_current: false, ..former.clone() });
    }
    Ok(present)
}

/// Refuses a new field if one of the same type has gone from its struct.
fn check_not_renamed(
    path: &str,
    field: &FieldType,
    earlier: &FieldTypes,
    present: &FieldTypes,
) -> Result<(), String> {
    let (parent, _) = split_path(path);
    for (former_path, former) in earlier.0.iter() {
        let (former_parent, former_name) = split_path(former_path);
        let has_gone = former.is_current && !present.0.contains_key(former_path);
        if has_gone && former_parent == parent && former.type_name == field.type_name {
            return Err(format!(
                "the field `{path}` takes the place of `{former_path}`, and would lack its data; \
                 mark it `#[serde(rename = \"{former_name}\")]`, or keep both fields for one \
                 release"
            ));
        }
    }
    Ok(())
}

/// Returns the path of the struct that has a field, and the field's name.
fn split_path(path: &str) -> (&str, &str) {
    path.rsplit_once('.').unwrap_or(("", path))
}

/// Checks that the program can read these fields in all records.
fn check_readable(replica: &Replica, paths: &[String]) -> Result<(), String> {
    let states = replica.store.after(None).filter(|((_, key), _)| key.first() == Some(&STATE));
    for ((_, key), _) in states {
        let loaded = replica.config.machine.try_load(&replica.store.record(key), None);
        if let Err(Failure::Unreadable { field, reason }) = loaded
            && paths.contains(&field)
        {
            return Err(format!(
                "the field `{field}` has another type in this release, which cannot read the \
                 stored values ({reason}); restore its type, and add a field with a new name"
            ));
        }
    }
    Ok(())
}
