//! Hosts a keyspace. To the node it is one family, with rules of its own.

use super::HostingFamily;
use crate::{
    base::error::{Code, Error, Result},
    config::{protocols::Protocol, sharding::Sharding},
    group::tables::{HostedTable, family_of_table},
    node::{Node, Shared, data_directory::family_file, hosting::group::HostingPlan},
    replicated::keyspace::{Keyspace, Partition},
};

impl Node {
    /// Hosts a keyspace: the tables of `P` in common groups, so that procedures can change several
    /// states of a partition in one step.
    ///
    /// ```no_run
    /// # use consensus_actors::prelude::*;
    /// # #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
    /// # #[replica(keyed = String)]
    /// # struct Account { cents: u64 }
    /// # #[replicated]
    /// # impl Account {
    /// #     #[query]
    /// #     fn balance(&self) -> u64 { self.cents }
    /// # }
    /// #[derive(Partition)]
    /// struct Ledger {
    ///     accounts: Table<Account>,
    /// }
    ///
    /// #[replicated]
    /// impl Ledger {
    ///     #[procedure]
    ///     fn transfer(&mut self, from: String, to: String, cents: u64) -> Result<(), String> {
    ///         let payer = self.accounts.get_mut(from);
    ///         payer.cents = payer.cents.checked_sub(cents).ok_or("too little money")?;
    ///         self.accounts.get_mut(to).cents += cents;
    ///         Ok(())
    ///     }
    /// }
    /// # fn main() {}
    /// # async fn example(node: Node) -> consensus_actors::Result {
    ///
    /// let ledger = node.keyspace::<Ledger>("ledger").await?;
    /// let result = ledger.at("acme").transfer("ada".into(), "bob".into(), 30).await?;
    /// let balance = ledger.accounts.at("acme/bob").balance().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// It has the settings of a [family](Node::family), which apply to all tables.
    ///
    /// # Errors
    /// Those of [`Node::family`]. Also [`Code::Config`] for sharding by range, and for a protocol
    /// other than Raft, Multi-Paxos or Zab.
    pub fn keyspace<P: Partition>(&self, name: impl Into<String>) -> HostingFamily<P, Keyspace<P>> {
        HostingFamily::new(self, name.into(), &P::hosted().kind, Keyspace::of_groups)
    }
}

/// Checks the settings of a keyspace, and the names of its tables.
pub(super) fn check(node: &Shared, name: &str, plan: &HostingPlan, sharding: Sharding) -> Result {
    let refusal = |reason: &str| Error::new(Code::Config, format!("keyspace {name:?}: {reason}"));
    let protocol = plan.chosen_protocol()?;
    if protocol.is_byzantine() || protocol.is_leaderless() || protocol == Protocol::Eventual {
        return Err(refusal("set `protocol` to raft, multi_paxos or zab"));
    }
    if sharding == Sharding::Range {
        return Err(refusal("partitions are placed by their hashes; set `sharding` to hash"));
    }
    let settings = plan.settings()?;
    let data = node.surroundings.path(&settings.data);
    for HostedTable { name: table, kind } in plan.kind.tables {
        let family = family_of_table(name, table);
        if family == name {
            continue;
        }
        let has_data = !node.is_in_memory() && family_file::read(&data, &family)?.is_some();
        let is_hosted = node.catalog.group_or_family(&family).is_ok();
        if has_data || is_hosted && node.groups.family_size(name).is_none() {
            return Err(refusal(&format!(
                "its table `{table}` would hide the states of {family:?}; use another name"
            )));
        }
        if settings.named_groups().contains(&family) {
            return Err(refusal(&format!(
                "all tables share their groups, so move the settings of {family:?} to {name:?}"
            )));
        }
        if let Some((setting, _)) =
            kind.settings.iter().find(|own| !plan.kind.settings.contains(own))
        {
            return Err(refusal(&format!(
                "the type of the table `{table}` sets `{setting}`; set the same on the partition"
            )));
        }
    }
    Ok(())
}
