//! The first release of a family of purses, and several next ones. Most of these are careless.

use std::collections::BTreeMap;

use consensus_actors::{KeyedState, Result, Storage, prelude::*};

use super::super::{plan::Plan, program::Release};

pub(in super::super) const PURSES: &str = "purses";

/// What the next release changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Change {
    /// Only the type of a number.
    Harmless,
    /// A constant in a command.
    Fee,
    /// The name of an optional field of the state.
    RenamedField,
    /// The name of an optional field of a reply.
    RenamedReply,
    /// A new field, without a new version.
    UnversionedField,
    /// A new field with a new version. A command writes to it whatever version the group uses.
    EarlyField,
}

impl Change {
    pub(in super::super) const ALL: [Self; 6] = [
        Self::Harmless,
        Self::Fee,
        Self::RenamedField,
        Self::RenamedReply,
        Self::UnversionedField,
        Self::EarlyField,
    ];

    /// Returns whether a node must refuse to serve with this release.
    pub(super) fn is_unsafe(self) -> bool {
        matches!(self, Self::RenamedField | Self::RenamedReply | Self::UnversionedField)
    }
}

/// What a payment has brought, as callers read it from any release.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub(super) struct Seen {
    pub(super) cents: u64,
    pub(super) owner: Option<u32>,
    #[serde(default)]
    pub(super) points: u64,
}

/// Defines a release. With `$points`, it has a further field of that name.
macro_rules! release {
    (
        $module:ident, version $version:literal, fee $fee:literal, $cents:ty,
        stored as $stored:literal, replied as $replied:literal $(, $points:ident)?
    ) => {
        mod $module {
            use super::*;

            #[derive(Serialize, Deserialize)]
            pub(super) struct Paid {
                cents: $cents,
                #[serde(rename = $replied)]
                owner: Option<u32>,
                $(#[serde(default)] $points: u64,)?
            }

            #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
            #[replica(name = "Purse", keyed = String, version = $version)]
            pub(super) struct Purse {
                $(#[serde(default)] $points: BTreeMap<u32, u64>,)?
                payments: BTreeMap<u32, $cents>,
                #[serde(rename = $stored)]
                owner: Option<u32>,
            }

            #[replicated(pub(super))]
            impl Purse {
                #[command]
                fn open(&mut self, owner: u32) {
                    self.owner = Some(owner);
                }

                #[command]
                fn pay(&mut self, id: u32) -> Option<Paid> {
                    self.pay_quietly(id);
                    $(self.$points.insert(id, 90);)?
                    self.payment(id)
                }

                /// Only the state shows what this command has done.
                #[command]
                fn pay_quietly(&mut self, id: u32) {
                    self.payments.insert(id, 100 - $fee);
                }

                #[command]
                fn lose_all(&mut self, id: u32) -> Result<(), u32> {
                    self.payments.clear();
                    Err(id)
                }

                #[query]
                fn payment(&self, id: u32) -> Option<Paid> {
                    Some(Paid {
                        cents: *self.payments.get(&id)?,
                        owner: self.owner,
                        $($points: self.$points.get(&id).copied().unwrap_or(0),)?
                    })
                }
            }
        }
    };
}

release!(first, version 1, fee 3, u32, stored as "owner", replied as "owner");
release!(harmless, version 1, fee 3, u64, stored as "owner", replied as "owner");
release!(fee, version 1, fee 27, u32, stored as "owner", replied as "owner");
release!(renamed_field, version 1, fee 3, u32, stored as "holder", replied as "owner");
release!(renamed_reply, version 1, fee 3, u32, stored as "owner", replied as "holder");
release!(unversioned, version 1, fee 3, u32, stored as "owner", replied as "owner", points);
release!(early, version 2, fee 3, u32, stored as "owner", replied as "owner", points);

pub(in super::super) async fn host(node: &Node, plan: &Plan, release: Release) -> Result {
    async fn host_as<S: KeyedState>(node: &Node, plan: &Plan, storage: Storage) -> Result {
        let purses = node.family::<S>(PURSES).groups(1).sharding(plan.sharding);
        purses.each(move |group| group.storage(storage)).await.map(drop)
    }
    let storage = if release.is_on_disk { Storage::Disk } else { Storage::Memory };
    match release.change {
        None => host_as::<first::Purse>(node, plan, storage).await,
        Some(Change::Harmless) => host_as::<harmless::Purse>(node, plan, storage).await,
        Some(Change::Fee) => host_as::<fee::Purse>(node, plan, storage).await,
        Some(Change::RenamedField) => host_as::<renamed_field::Purse>(node, plan, storage).await,
        Some(Change::RenamedReply) => host_as::<renamed_reply::Purse>(node, plan, storage).await,
        Some(Change::UnversionedField) => host_as::<unversioned::Purse>(node, plan, storage).await,
        Some(Change::EarlyField) => host_as::<early::Purse>(node, plan, storage).await,
    }
}
