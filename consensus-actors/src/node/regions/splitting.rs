//! Operators' requests to split and merge regions.

use std::time::Duration;

use consensus_core::{
    GroupId, STATE_KEY_BYTES_MAX,
    ranges::{Layout, Span},
    regions::{Command, Region, RegionMap, leaders, root_of},
};
use tokio::time::{Instant, sleep};

use super::{BUSY_PAUSE, operations::refusal, unknown_region};
use crate::{answers::HandOverState, base::error::Result, node::Shared};

/// How long a request waits for the end.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Returns a region that can begin a hand-over, and its span.
fn free<'a>(map: &'a RegionMap, name: &str) -> Result<(&'a Region, &'a Span)> {
    let region = map.regions.get(&GroupId::named(name)).ok_or_else(|| unknown_region(name))?;
    match (&region.hand_over, &region.keys.span) {
        (Some(_), _) => Err(refusal(format!("{name} is being split or merged; call again later"))),
        (None, None) => Err(refusal(format!("{name} was merged; see `regions list`"))),
        (None, Some(span)) => Ok((region, span)),
    }
}

/// Returns the position that halves a span of hashes.
fn middle_hash(span: &Span) -> Option<String> {
    let number = |it: &str| u128::from_str_radix(&format!("{it:0<16}"), 16).ok();
    let middle = number(&span.start)?.midpoint(span.end.as_deref().map_or(Some(1 << 64), number)?);
    Some(format!("{middle:016x}").trim_end_matches('0').to_owned())
}

impl Shared {
    /// Returns the name of the region of a family that has a key.
    pub(crate) async fn region_of(&self, family: &str, key: &str) -> Result<String> {
        let root = self.group_of(family, Some(key))?;
        let Some(router) = &root.router else { return Ok(root.name.clone()) };
        router.refresh(Some(router.owner(key.as_bytes())?.name()), 0).await;
        Ok(router.owner(key.as_bytes())?.name().to_owned())
    }

    /// Splits a region in its middle or before a key. With a key, `name` may be the family.
    pub(crate) async fn split_region(
        &self,
        name: &str,
        key: Option<&str>,
    ) -> Result<HandOverState> {
        if key.is_some_and(|it| it.len() > STATE_KEY_BYTES_MAX) {
            return Err(refusal(format!("a key has {STATE_KEY_BYTES_MAX} bytes at most")));
        }
        let (directory, state) = self.current_map().await?;
        let name = match key.filter(|_| self.is_family(name)) {
            Some(key) => self.region_of(name, key).await?,
            None => name.to_owned(),
        };
        let (map, id, reports) =
            (state.regions(), GroupId::named(&name), directory.regions.reports(self));
        let (region, span) = free(map, &name)?;
        let layout = directory
            .regions
            .file()
            .families
            .get(&region.family)
            .copied()
            .ok_or_else(|| unknown_region(&name))?;
        let size = leaders(&reports)
            .get(&id)
            .map(|(_, it)| &it.size)
            .filter(|it| it.epoch == region.keys.epoch);
        let at = match (key, layout) {
            (Some(key), _) => Some(layout.position(key.as_bytes())),
            (None, Layout::Hash) => middle_hash(span),
            (None, Layout::Range) => size.and_then(|it| it.middle.clone()),
        };
        let at = at.ok_or_else(|| {
            refusal(format!("{name} has no known middle yet; name a key with `--at`"))
        })?;
        if at == span.start {
            return Ok(HandOverState {
                effect: format!("{name} begins at {at:?} already"),
                region: name,
                id: 0,
                done: true,
            });
        }
        if !span.contains(at.as_bytes()) {
            return Err(refusal(format!(
                "{name} has {span}, and not {at:?}; name the family {}",
                region.family
            )));
        }
        let nodes = Vec::from_iter(region.wanted().map(|it| it.node));
        if let Some(node) =
            nodes.iter().find(|it| map.draining.contains(it) || !state.members().is_voter(**it))
        {
            return Err(refusal(format!("{name} must first leave {node}; call again later")));
        }
        self.begin_hand_over(
            map,
            &[&name],
            Command::Split { source: (id, region.keys.epoch), at, nodes, is_pinned: true },
        )
        .await
    }

    /// Merges a region into the one before it.
    pub(crate) async fn merge_region(&self, name: &str) -> Result<HandOverState> {
        let (_, state) = self.current_map().await?;
        let (region, _) = free(state.regions(), name)?;
        let below = state.regions().below(region).ok_or_else(|| {
            refusal(format!(
                "{name} has founded the family, and stays; name a region that was split off"
            ))
        })?;
        free(state.regions(), &below.name)?;
        self.begin_hand_over(
            state.regions(),
            &[name, &below.name],
            Command::Merge(GroupId::named(name), region.keys.epoch),
        )
        .await
    }

    /// Sends a command about `regions`, of which the source is the first.
    async fn begin_hand_over(
        &self,
        before: &RegionMap,
        regions: &[&str],
        command: Command,
    ) -> Result<HandOverState> {
        let (directory, name) = (self.current_map().await?.0, regions[0]);
        for group in regions.iter().filter_map(|it| self.groups.find(it)) {
            group.read_index().await?;
        }
        directory.change_regions(vec![command.clone()]).await?;
        let after = directory.current_state().await?;
        let region = after
            .regions()
            .regions
            .get(&GroupId::named(name))
            .ok_or_else(|| unknown_region(name))?;
        // Another request or the driver may have come first. This one may also have ended already.
        let start = match &command {
            Command::Split { at, .. } => Some(at),
            _ => None,
        };
        let id = match (&region.hand_over, &region.failure) {
            (Some(it), _)
                if it.target != name && (!it.is_merge).then_some(&it.span.start) == start =>
            {
                it.id
            }
            (None, Some((id, _))) => *id,
            (None, None)
                if region.keys.span.as_ref().map(|it| it.end.as_ref()) == start.map(Some) =>
            {
                region.keys.epoch
            }
            _ => 0,
        };
        if id <= before.last_id {
            return Err(refusal(format!("{name} has just changed; call again")));
        }
        self.await_hand_over(name, id).await
    }

    /// Waits some time for the end of a region's hand-over.
    pub(crate) async fn await_hand_over(&self, name: &str, id: u64) -> Result<HandOverState> {
        let (until, group) = (Instant::now() + WAIT_MAX, GroupId::named(name));
        let answer = |done, effect| Ok(HandOverState { region: name.to_owned(), id, done, effect });
        loop {
            let (directory, state) = self.current_map().await?;
            let new = format!("{}.r{id}", root_of(name).0);
            let Some(region) = state.regions().regions.get(&group) else {
                return if state.regions().deleted.contains(&group) {
                    answer(true, format!("{name} is merged"))
                } else {
                    Err(unknown_region(name))
                };
            };
            // The next request to this node must see the result.
            let is_known_here = directory
                .state()
                .is_some_and(|it| it.regions().regions.get(&group) == Some(region));
            match (&region.hand_over, &region.failure) {
                (Some(it), _) if it.id == id && Instant::now() >= until => {
                    return answer(false, format!("{name} gives {} to {}", it.span, it.target));
                }
                (it, _)
                    if it.as_ref().is_some_and(|it| it.id == id)
                        || !is_known_here && Instant::now() < until =>
                {
                    sleep(BUSY_PAUSE).await
                }
                (_, Some((failed, reason))) if *failed == id => {
                    return Err(refusal(format!(
                        "{name} keeps its keys: {reason}; call again later"
                    )));
                }
                _ if (root_of(name).1 + 1..=region.keys.epoch).contains(&id)
                    && state.regions().regions.contains_key(&GroupId::named(&new)) =>
                {
                    return answer(true, format!("{name} is split; the new region is {new}"));
                }
                _ if region.keys.epoch == id && region.keys.span.is_none() => {
                    return answer(true, format!("{name} is merged"));
                }
                _ => {
                    return Err(refusal(format!(
                        "{name} has no split or merge {id}; see `regions show`"
                    )));
                }
            }
        }
    }
}
