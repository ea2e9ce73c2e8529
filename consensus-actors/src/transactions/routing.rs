//! Divides the branches of a transaction among the regions that have their keys.
//!
//! Limits and idempotency keys depend only on the plan by roots. So a transaction that works before
//! a split or a merge also works after it.

use std::sync::Arc;

use consensus_core::{
    replica::with_key_of,
    sorted::SortedMap,
    transaction::{Call, REGIONS_MAX},
};

use super::branch::{Branch, HomeGroup, Plan, Target, chosen_home, group_info, group_sink};
use crate::{
    base::error::{Code, Error, Result},
    group::calls::{pending_call::HostedGroupInfo, router::Router},
};

/// Returns the router of a root that was split.
fn router_of(group: &HostedGroupInfo) -> Option<Arc<Router>> {
    group.status.is_region.then(|| group.services().router(group.id))?.filter(|it| it.is_split())
}

impl Plan {
    /// Returns the plan for the present routes.
    pub(super) fn routed(self: &Arc<Self>) -> Result<Arc<Self>> {
        let mut groups = self
            .branches
            .iter()
            .filter_map(Branch::group)
            .chain(self.key_home.iter().map(|it| &it.info));
        if groups.all(|it| router_of(it).is_none()) {
            return Ok(Arc::clone(self));
        }
        let branches = self.routed_branches()?;
        if branches.len() > REGIONS_MAX {
            let message = format!(
                "the transaction calls more than {REGIONS_MAX} regions; split it into several"
            );
            return Err(Error::new(Code::TooLarge, message));
        }
        let info = chosen_home(&branches).unwrap_or(&self.home.info).clone();
        let home = HomeGroup { sink: group_sink(&info)?, info, key: self.home.key.clone() };
        let mut key_home = self.key_home.clone();
        if let Some(HomeGroup { info, sink, key: Some(key) }) = &mut key_home
            && let Some(router) = router_of(info)
        {
            *sink = router.owner(key.claimed().unwrap_or_default())?;
            *info = group_info(&**sink)?;
        }
        Ok(Arc::new(Self { branches, home, key_home, ..**self }))
    }

    fn routed_branches(&self) -> Result<Vec<Branch>> {
        let (mut branches, mut groups) = (Vec::new(), SortedMap::new());
        for branch in &self.branches {
            let Target::Group { info, sink: root } = &branch.target else {
                branches.push(branch.clone());
                continue;
            };
            let router = router_of(info);
            for (call @ (Call::Command(bytes) | Call::Query(bytes)), position) in
                branch.calls.iter().zip(&branch.positions)
            {
                let owner = router.as_ref().and_then(|it| with_key_of(bytes, |key| it.owner(key)));
                let sink = owner.transpose()?.unwrap_or_else(|| Arc::clone(root));
                let info = group_info(&*sink)?;
                let routed = groups.entry(info.id).or_insert_with(|| Branch {
                    target: Target::Group { info, sink },
                    calls: Vec::new(),
                    positions: Vec::new(),
                });
                routed.calls.push(call.clone());
                routed.positions.push(*position);
            }
        }
        branches.extend(groups.into_values());
        Ok(branches)
    }
}
