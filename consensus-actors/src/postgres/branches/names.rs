//! The names of prepared branches in a database.
//!
//! `consensus:SCOPE:ID:HOME:EXPIRES` has all that recovery needs: the transaction, the group that
//! stores the decision, and the time after which this group commits no more.

use consensus_core::{GroupId, WallTime, transaction::TransactionId};

use crate::transactions::participant::BranchInfo;

/// The beginning of all names.
const PREFIX: &str = "consensus";

/// The names of the branches of one participant. Their scope keeps them apart from those of other
/// clusters and of other participants in the same database.
#[derive(Clone, Copy, Debug)]
pub(super) struct Names {
    scope: u64,
}

impl Names {
    /// Returns the names for a participant of a cluster. `schema` has the participant's table.
    pub(super) fn new(cluster: &str, participant: &str, schema: &str) -> Self {
        let scope = format!("{cluster}\0{participant}\0{schema}");
        Self { scope: twox_hash::XxHash3_64::oneshot(scope.as_bytes()) }
    }

    /// Returns the number of the participant in its table.
    pub(super) fn number(self) -> i64 {
        self.scope.cast_signed()
    }

    /// Returns the number of the rows that say which cluster owns the participant.
    pub(super) fn owner_number(self) -> i64 {
        self.number().rotate_left(32)
    }

    /// Returns the beginning of all names.
    pub(super) fn prefix(self) -> String {
        format!("{PREFIX}:{:016x}:", self.scope)
    }

    /// Returns the beginning of the name of a transaction's branch.
    pub(super) fn prefix_of(self, id: TransactionId) -> String {
        format!("{}{id}:", self.prefix())
    }

    /// Returns the name of a branch. PostgreSQL allows 199 bytes.
    pub(super) fn name(self, BranchInfo { id, home, expires }: BranchInfo) -> String {
        format!("{}{:016x}:{}", self.prefix_of(id), home.0, expires.0)
    }

    /// Returns the branch with this name; `None` if it is not the name of one.
    pub(super) fn parse(self, name: &str) -> Option<BranchInfo> {
        let mut parts = name.strip_prefix(&self.prefix())?.split(':');
        let id: TransactionId = parts.next()?.parse().ok()?;
        let home = GroupId(u64::from_str_radix(parts.next()?, 16).ok()?);
        let expires = WallTime(parts.next()?.parse().ok()?);
        let branch = BranchInfo { id, home, expires };
        // Numbers can be written in several ways, but only one of them is ours.
        (self.name(branch) == name).then_some(branch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a name has everything that recovery needs, and is not too long for PostgreSQL.
    #[test]
    fn names_are_read_back() {
        let names = Names::new("dev", "ledger", "public");
        for number in [0, 1, u64::MAX] {
            let branch = BranchInfo {
                id: TransactionId(u128::from(number) << 64),
                home: GroupId(number),
                expires: WallTime(number),
            };
            let name = names.name(branch);
            assert!(name.len() < 200, "{name}");
            assert_eq!(names.parse(&name), Some(branch));
            assert!(name.starts_with(&names.prefix_of(branch.id)), "{name}");
        }
    }

    // Goal: branches of other clusters, participants and schemas, and damaged names, are not read.
    #[test]
    fn foreign_names_are_refused() {
        let names = Names::new("dev", "ledger", "public");
        let branch = BranchInfo { id: TransactionId(7), home: GroupId(8), expires: WallTime(9) };
        for (cluster, participant, schema) in
            [("test", "ledger", "public"), ("dev", "stock", "public"), ("dev", "ledger", "other")]
        {
            let other = Names::new(cluster, participant, schema);
            assert_eq!(names.parse(&other.name(branch)), None);
        }
        let name = names.name(branch);
        let damaged = [
            String::new(),
            names.prefix(),
            names.prefix_of(branch.id),
            format!("{name}0x"),
            format!("{name}:"),
            name.replace(":9", ":+9"),
            name.replace(":9", ":18446744073709551616"),
        ];
        for name in damaged {
            assert_eq!(names.parse(&name), None, "{name}");
        }
    }
}
