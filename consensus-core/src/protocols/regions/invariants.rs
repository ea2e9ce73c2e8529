//! The invariants of the map of regions, and of what the driver plans in one round.

use std::collections::BTreeMap;

use super::{Action, Command, Driver, Reason, Region, RegionMap, root_of};
use crate::{
    base::{
        invariant::{Checked, require},
        sorted::{self, SortedMap, SortedSet},
    },
    contract::{
        membership::{Membership, voters::NodeId},
        process::GroupId,
    },
    state::spans::{Plan, Span},
};

/// Checks the map after a command.
///
/// # Errors
/// The invariant that does not hold.
pub fn check_map(map: &RegionMap) -> Checked {
    let mut spans_by_root = BTreeMap::<(&str, &str), Vec<&Span>>::new();
    for (group, region) in &map.regions {
        require(!map.deleted.contains(group), "a deleted region does not return", region)?;
        require(region.keys.epoch <= map.last_id, "a new hand-over gets a new epoch", region)?;
        check_replicas(region)?;
        if let Some(plan) = &region.hand_over {
            check_plan(map, plan)?;
        }
        let (root, _) = root_of(&region.name);
        spans_by_root.entry((&region.family, root)).or_default().extend(&region.keys.span);
    }
    for ((family, root), mut spans) in spans_by_root {
        sorted::sort(&mut spans);
        // The regions of a restored family may enter the map with several commands.
        let is_restored =
            map.nodes.keys().any(|node| map.registration(*node, family) == Some(true));
        check_spans(root, &spans, is_restored)?;
    }
    Ok(())
}

fn check_replicas(region: &Region) -> Checked {
    require(!region.replicas.is_empty(), "a region has a replica", region)?;
    for replica in &region.replicas {
        let on_same_node = region.replicas.iter().filter(|other| other.node == replica.node);
        require(on_same_node.count() == 1, "a node has one replica of a region", region)?;
        require(replica.generation <= region.generation, "a new replica gets a new id", region)?;
    }
    // A cancellation may come after the region has removed the replica to which it would return.
    if let Some(change) = region.moving
        && change.reason != Reason::Cancel
        && let Some(to) = change.to
    {
        require(region.replica_on(to).is_some(), "the target of a move is listed", region)?;
    }
    Ok(())
}

fn check_plan(map: &RegionMap, plan: &Plan) -> Checked {
    let target = GroupId::named(&plan.target);
    for group in [plan.source, target] {
        let stored = map.regions.get(&group).and_then(|region| region.hand_over.as_ref());
        require(stored == Some(plan), "both regions of a hand-over have its plan", plan)?;
    }
    let span_of = |group| map.regions.get(&group)?.keys.span.as_ref();
    let is_upper_part = span_of(plan.source).is_some_and(|span| span.ends_with(&plan.span));
    require(is_upper_part, "a source gives the upper part of its span", plan)?;

    let fits_target = match span_of(target) {
        Some(span) => plan.is_merge && span.is_just_below(&plan.span),
        None => !plan.is_merge,
    };
    require(fits_target, "a target is new, or lies just below its source", plan)
}

/// Checks the sorted spans of a root and of the regions that were split from it.
fn check_spans(root: &str, spans: &[&Span], may_have_gaps: bool) -> Checked {
    let subject = &(root, spans);
    let mut has_gap = false;
    // This is `None` once the spans have reached the end of all positions.
    let mut first_unowned = Some("");
    for span in spans {
        let is_unowned = first_unowned.is_some_and(|first| first <= span.start.as_str());
        require(is_unowned, "no position has two owners", subject)?;
        has_gap |= first_unowned != Some(&span.start);
        first_unowned = span.end.as_deref();
    }
    has_gap |= first_unowned.is_some();
    require(may_have_gaps || !has_gap, "each position has an owner", subject)
}

/// Checks the actions that a driver has planned for this map and these members.
///
/// # Errors
/// The invariant that does not hold.
pub fn check_round(
    driver: &Driver,
    map: &RegionMap,
    members: &Membership,
    actions: &[Action],
) -> Checked {
    let mut changed = SortedSet::new();
    let mut copy_counts = SortedMap::<NodeId, usize>::new();
    for action in actions {
        let is_cancellation = matches!(action, Action::Send(Command::Cancel(..)));
        require(!map.is_paused || is_cancellation, "a paused driver only cancels", action)?;
        for group in groups_changed_by(action, map) {
            require(changed.insert(group), "a round changes a group once", action)?;
        }
        if let Action::Send(Command::Move(group, generation, change)) = action {
            let region = map.regions.get(group).filter(|region| region.generation == *generation);
            let is_valid =
                region.is_some_and(|region| map.check_move(region, *change, members).is_ok());
            require(is_valid, "a planned move fits the map", action)?;
            if let Some(to) = change.to {
                *copy_counts.entry(to).or_default() += 1;
            }
        }
        if let Action::Transfer(group, to) = action
            && let Some(region) = map.regions.get(group)
        {
            let is_steady = region.moving.is_none() && region.hand_over.is_none();
            let has_replica = region.replica_on(*to).is_some();
            require(is_steady && has_replica, "leaders move only within steady regions", action)?;
        }
    }
    let is_within_limit = copy_counts.values().all(|count| *count <= driver.limits.copies_max);
    require(is_within_limit, "a node gets at most `copies_max` copies", &copy_counts)
}

/// Returns the groups whose replicas, keys or leader an action changes.
fn groups_changed_by(action: &Action, map: &RegionMap) -> Vec<GroupId> {
    let command = match action {
        Action::Transfer(group, _) => return vec![*group],
        Action::Send(command) => command,
    };
    match command {
        Command::Move(group, ..)
        | Command::Cancel(group, _)
        | Command::Split { source: (group, _), .. } => vec![*group],
        Command::Merge(source, _) => {
            let below = map.regions.get(source).and_then(|region| map.below(region));
            let target = below.map(|region| GroupId::named(&region.name));
            target.into_iter().chain([*source]).collect()
        }
        Command::Register(..)
        | Command::AddFamily { .. }
        | Command::AddRegions { .. }
        | Command::Committed { .. }
        | Command::Ended(..)
        | Command::Delete(_)
        | Command::Inherit(..)
        | Command::Drain(..)
        | Command::Pause(_) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::invariant::assert_each_is_found,
        contract::membership::voters::Members,
        protocols::regions::{Limits, Move, NodeRecord, RegionKeys, ReplicaId},
    };

    fn node(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    fn members() -> Membership {
        Members::from_iter([node(1), node(2)]).into()
    }

    /// Returns a map whose roots "a" and "b" are on the first node. "a" is being split.
    fn map() -> RegionMap {
        let mut map = RegionMap::default();
        let mut record = NodeRecord::default();
        record.families.insert("f".into(), false);
        map.nodes.insert(node(2), record);
        for name in ["a", "b"] {
            let region = Region {
                name: name.into(),
                family: "f".into(),
                replicas: vec![ReplicaId { node: node(1), generation: 1 }],
                generation: 1,
                keys: RegionKeys::all(),
                ..Region::default()
            };
            map.regions.insert(GroupId::named(name), region);
        }
        map.on_split((GroupId::named("a"), 0), "m", &[node(1)], false, &members());
        map
    }

    fn region<'a>(map: &'a mut RegionMap, name: &str) -> &'a mut Region {
        map.regions.get_mut(&GroupId::named(name)).unwrap()
    }

    fn addition() -> Move {
        Move { from: None, to: Some(node(2)), reason: Reason::Repair }
    }

    fn add_replica(name: &str) -> Action {
        Action::Send(Command::Move(GroupId::named(name), 1, addition()))
    }

    // Goal: each rule of the map fails for a map that breaks it.
    #[test]
    fn broken_map_is_found() {
        assert_each_is_found(
            map,
            check_map,
            &[
                ("does not return", |map| _ = map.deleted.insert(GroupId::named("b"))),
                ("new epoch", |map| region(map, "b").keys.epoch = 2),
                ("has a replica", |map| region(map, "b").replicas.clear()),
                ("has one replica", |map| region(map, "b").replicas.extend_from_within(..)),
                ("new id", |map| region(map, "b").generation = 0),
                ("is listed", |map| region(map, "b").moving = Some(addition())),
                ("both regions", |map| region(map, "a.r1").hand_over = None),
                ("upper part", |map| region(map, "a").keys.span = Span::default().below("z")),
                ("target is new", |map| region(map, "a.r1").keys = RegionKeys::all()),
                ("two owners", |map| region(map, "b").name = "a.r2".into()),
                ("has an owner", |map| region(map, "b").keys.span = Span::default().below("z")),
                ("has an owner", |map| region(map, "b").keys.span = Span::default().from("c")),
            ],
        );
    }

    // Goal: each rule of the driver fails for a round that breaks it.
    #[test]
    fn broken_round_is_found() {
        let driver = Driver::new(Limits { copies_max: 1, ..Limits::USUAL });
        assert_each_is_found::<(RegionMap, Vec<Action>)>(
            || (map(), vec![add_replica("b")]),
            |(map, actions)| check_round(&driver, map, &members(), actions),
            &[
                ("only cancels", |(map, _)| map.is_paused = true),
                ("a group once", |(_, actions)| actions.push(add_replica("b"))),
                ("fits the map", |(map, _)| map.draining.push(node(2))),
                ("steady regions", |(_, actions)| {
                    actions.push(Action::Transfer(GroupId::named("a"), node(1)))
                }),
                ("copies_max", |(_, actions)| actions.push(add_replica("a"))),
            ],
        );
    }
}
