//! What an operator is told about a change before it begins.

use super::{
    changes::AffectedGroup,
    eventual,
    margin::weakest_region,
    request::{MemberRole, MembershipRequest},
};
use crate::node::Shared;

/// Describes the effect of a change on the groups, on the regions, and on eventual data.
pub(super) fn describe(
    node: &Shared,
    change_request: &MembershipRequest,
    affected: &[AffectedGroup],
) -> String {
    let mut text = describe_groups(change_request, affected);
    let effects = affected.iter().filter_map(|group| group.effect);
    let margin = effects.map(|effect| effect.after.failures_tolerated()).min();
    if let Some(margin) = margin
        && let Some((region, quorum)) =
            weakest_region(node, change_request.outgoing_member(), change_request.incoming_member())
        && quorum.failures_tolerated() < margin
    {
        text += &format!("; but the region {region} has {quorum}");
    }
    text + &warn_of_loss(node, change_request, affected)
}

/// Describes the effect of a change, in one sentence if it is the same in all groups.
fn describe_groups(change_request: &MembershipRequest, affected: &[AffectedGroup]) -> String {
    let mut effects: Vec<(String, Vec<&str>)> = Vec::new();
    for AffectedGroup { name, effect, .. } in affected {
        let Some(effect) = effect.map(|effect| effect.to_string()) else { continue };
        match effects.iter_mut().find(|(known, _)| *known == effect) {
            Some((_, names)) => names.push(name),
            None => effects.push((effect, vec![name])),
        }
    }
    match &effects[..] {
        [] => describe_repeat(change_request, affected),
        [(effect, _)] => format!("{change_request} {effect}"),
        _ => {
            let each = effects.iter();
            let each = each.map(|(effect, names)| format!("{effect} (in {})", names.join(", ")));
            format!("{change_request} {}", each.collect::<Vec<_>>().join("; "))
        }
    }
}

/// Describes a request that changes nothing.
fn describe_repeat(change_request: &MembershipRequest, affected: &[AffectedGroup]) -> String {
    // This is not refused, because a script may repeat `add --learner` and `promote`.
    if let MembershipRequest::Add { node, role: MemberRole::Learner, .. } = change_request {
        let groups_with_vote = affected.iter().filter(|group| group.has_voter(*node));
        let names = Vec::from_iter(groups_with_vote.map(|group| group.name.as_str())).join(", ");
        if !names.is_empty() {
            return format!("{node} stays a voter of {names}; `demote` makes it a learner");
        }
    }
    format!("{change_request} is already done")
}

/// Says which data a member that leaves may take with it.
fn warn_of_loss(
    node: &Shared,
    change_request: &MembershipRequest,
    affected: &[AffectedGroup],
) -> String {
    let Some(old) = change_request.removed_member() else { return String::new() };
    let hands_over = eventual::can_hand_over(node, old);
    let groups = affected.iter().filter_map(AffectedGroup::unchanged_eventual);
    match &groups.map(|group| group.name.as_str()).collect::<Vec<_>>()[..] {
        [] => String::new(),
        names if hands_over => format!(
            "; if {old} fails before this is done, changes to {} that only {old} has stored are lost",
            names.join(", ")
        ),
        names => format!(
            "; changes to {} that only {old} has stored are lost, because a removed node never \
             merges again",
            names.join(", ")
        ),
    }
}
