//! Compares the types of a group with their sections of a lock file. A keyspace has several: its
//! partition's type under its own name, and each table under a name such as `shop.stock`.
//!
//! A group has one version of the program. So in a keyspace, the highest version among these types
//! counts for all of them.

use super::{
    changes::{Change, Program, find_changes},
    file::{Section, Sections},
    shape::restore_type_names,
};

/// The types of a group.
#[derive(Clone)]
pub(super) struct Types {
    pub(super) own: Program,
    /// The tables by name, if the group belongs to a keyspace.
    pub(super) tables: Vec<(&'static str, Program)>,
}

impl From<Program> for Types {
    fn from(own: Program) -> Self {
        Self { own, tables: Vec::new() }
    }
}

fn table_of_section<'a>(section: &'a str, name: &str) -> Option<&'a str> {
    section.strip_prefix(name)?.strip_prefix('.')
}

/// Returns the version that the group of the type `name` has in a file.
pub(super) fn locked_version(sections: &Sections, name: &str) -> Option<u32> {
    let tables = sections.iter().filter(|(section, _)| table_of_section(section, name).is_some());
    Some(tables.map(|(_, table)| table.version).fold(sections.get(name)?.version, u32::max))
}

impl Types {
    /// Returns each type with the name of its section.
    pub(super) fn by_section(&mut self, name: &str) -> Vec<(String, &mut Program)> {
        let tables = self.tables.iter_mut();
        let tables = tables.map(|(table, program)| (format!("{name}.{table}"), program));
        std::iter::once((name.to_owned(), &mut self.own)).chain(tables).collect()
    }

    /// Returns all changes, unsafe ones first. Renamed types get their former names back.
    pub(super) fn find_changes(&mut self, name: &str, sections: &Sections) -> Vec<Change> {
        let Some(group_version) = locked_version(sections, name) else { return Vec::new() };
        let mut changes = self.find_changed_tables(name, sections, group_version);
        for (section, program) in self.by_section(name) {
            let Some(locked) = sections.get(&section) else { continue };
            let lines = std::mem::take(&mut program.lines);
            program.lines = restore_type_names(lines, &locked.current_lines());
            let table = table_of_section(&section, name);
            let found = find_changes_in_group(locked, program, group_version).into_iter();
            changes.extend(found.map(|change| change.in_table(table)));
        }
        changes.sort();
        changes
    }

    fn find_changed_tables(&self, name: &str, sections: &Sections, version: u32) -> Vec<Change> {
        let locked = Vec::from_iter(sections.keys().filter_map(|key| table_of_section(key, name)));
        if locked.is_empty() != self.tables.is_empty() {
            let why = "the keys of a family and those of a keyspace have different forms: host the \
                       new type under another name, and move the states";
            return vec![Change::refused(
                "only one of the two types has tables".into(),
                why.into(),
            )];
        }
        let mut changes = Vec::new();
        for gone in locked.iter().filter(|table| self.tables.iter().all(|(own, _)| own != *table)) {
            let why = "its states could no longer be read: keep the field under this name";
            changes.push(Change::refused(format!("table `{gone}` is gone"), why.into()));
        }
        let versions = self.tables.iter().map(|(_, table)| table.version);
        let own_version = versions.fold(self.own.version, u32::max);
        for (new, _) in self.tables.iter().filter(|(table, _)| !locked.contains(table)) {
            let what = format!("new table `{new}`");
            changes.push(if own_version > version {
                Change::safe(
                    what,
                    format!("it takes states once the group uses version {own_version}"),
                )
            } else {
                let why = format!(
                    "nodes of an earlier release could not read its states: raise the version of \
                     the partition, `#[replica(version = {})]`",
                    version + 1
                );
                Change::refused(what, why)
            });
        }
        changes
    }

    /// Replaces the sections of the type `name`, and keeps their history.
    pub(super) fn store(mut self, name: &str, sections: &mut Sections) {
        let is_kept = |table: &str| self.tables.iter().any(|(own, _)| *own == table);
        sections.retain(|section, _| table_of_section(section, name).is_none_or(is_kept));
        for (section, program) in self.by_section(name) {
            let lines = std::mem::take(&mut program.lines);
            sections.entry(section).or_default().update(program.version, lines);
        }
    }
}

/// Compares one type of a group whose version may be above that of the type.
fn find_changes_in_group(locked: &Section, program: &Program, group_version: u32) -> Vec<Change> {
    if locked.version == group_version || program.version < locked.version {
        return find_changes(locked, program);
    }
    if (locked.version + 1..=group_version).contains(&program.version) {
        let what = format!("the version was {} and is {}", locked.version, program.version);
        let why = format!(
            "the keyspace has version {group_version} already, so the change would begin on each \
             node as that is updated: write `#[replica(version = {})]`",
            group_version + 1
        );
        return vec![Change::refused(what, why)];
    }
    let locked = Section { version: group_version, ..locked.clone() };
    find_changes(
        &locked,
        &Program { version: program.version.max(group_version), ..program.clone() },
    )
}
