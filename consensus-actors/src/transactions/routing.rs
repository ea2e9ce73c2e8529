//! Divides the branches of a transaction among the regions that have their keys.
//!
//! Limits and idempotency keys depend only on the plan by roots. So a transaction that works before
//! a split or a merge also works after it.

use std::sync::Arc;

use consensus_core::{
    replica::with_key_of,
    transaction::{Call, REGIONS_MAX},
};

use super::branch::{
    Branch, HomeGroup, Plan, Target, add_call, chosen_home, group_info, group_sink,
};
use crate::{
    base::error::{Code, Error, Result},
    group::calls::{pending_call::HostedGroupInfo, router::Router},
};

/// Returns the router of a root that was split.
fn router_of(group: &HostedGroupInfo) -> Option<Arc<Router>> {
    if !group.status.is_region {
        return None;
    }
    group.services().router(group.id).filter(|router| router.is_split())
}

impl Plan {
    /// Returns the plan for the present routes.
    pub(super) fn routed(self: &Arc<Self>) -> Result<Arc<Self>> {
        if !self.has_split_root() {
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
        let key_home = self.routed_key_home()?;
        Ok(Arc::new(Self {
            branches,
            home,
            key_home,
            scoped_key: self.scoped_key.clone(),
            fence: self.fence.clone(),
            ..**self
        }))
    }

    /// Returns whether any root that the transaction uses has several regions.
    fn has_split_root(&self) -> bool {
        self.groups().any(|root| router_of(root).is_some())
    }

    /// Returns the home of the idempotency key. In a split root, that is the key's present owner.
    fn routed_key_home(&self) -> Result<Option<HomeGroup>> {
        let mut key_home = self.key_home.clone();
        if let Some(HomeGroup { info, sink, key: Some(key) }) = &mut key_home
            && let Some(router) = router_of(info)
        {
            *sink = router.owner(key.claimed().unwrap_or_default())?;
            *info = group_info(&**sink)?;
        }
        Ok(key_home)
    }

    /// Returns the branches of services as they are, followed by one branch for each group or
    /// region that gets calls, in the order of their ids.
    fn routed_branches(&self) -> Result<Vec<Branch>> {
        let mut branches = Vec::new();
        for branch in &self.branches {
            let Target::Group { info, sink: root } = &branch.target else {
                branches.push(branch.clone());
                continue;
            };
            let router = router_of(info);
            for (call, position) in branch.calls.iter().zip(&branch.positions) {
                let (Call::Command(operation) | Call::Query(operation)) = call;
                let owner = match &router {
                    Some(router) => with_key_of(operation, |key| router.owner(key)).transpose()?,
                    None => None,
                };
                // The root gets the call if it is not split, or if the call names no key.
                let sink = owner.unwrap_or_else(|| Arc::clone(root));
                let info = group_info(&*sink)?;
                add_call(&mut branches, info, sink, call.clone(), *position);
            }
        }
        Ok(branches)
    }
}
