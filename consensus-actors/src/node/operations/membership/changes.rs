//! Checks and makes an operator's change of the members, in all groups of the cluster or in one.

use std::{sync::Arc, time::Duration};

use consensus_core::{
    Capability, ChangeError, GroupId, Membership, NodeId, Outcome, client::Admin,
};
use tokio::time::Instant;

use super::{
    approved_changes::{check_approved, request_in},
    completion::why_unfinished,
    description::describe,
    eventual::{self, Step},
    margin::{Effect, can_write},
    new_node::{START_TIMEOUT, check_new_node},
    request::{MemberRole, MembershipRequest},
    survey::{LackingGroup, Survey, probe_disks},
    turns::Turn,
};
use crate::{
    answers::{Change, GroupChange},
    base::{
        error::{ACCEPTORS_LOST, Code, Error, Result},
        known_bugs::KnownBug,
        runtime,
    },
    config::{constants::DIRECTORY, protocols::Protocol},
    group::hosted::Group,
    net::transport::Standing,
    node::{
        Shared,
        directory::{
            is_pending, is_waiting, requests,
            requests::{await_directory, change_directory, lost_acceptors},
            why_group_cannot_begin,
        },
        operations::polling::{self, Round},
        regions::{drain_and_move, drain_and_move::has_placed_family, sharded_families},
    },
};

/// How often a promotion is requested again while the learner catches up.
const CATCH_UP_POLL: Duration = Duration::from_millis(50);

/// How often other nodes are asked whether they have followed a change.
const PEER_POLL: Duration = Duration::from_millis(200);

/// How long a change waits for a directory that is about to be founded.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(5);

/// The groups in which a change is made.
#[derive(Clone, Copy)]
enum Scope<'a> {
    All,
    /// The groups whose protocols let a new node catch up before it votes.
    WithLearners,
    UnderPbft,
    Only(&'a str),
}

/// A group whose membership is to be changed.
pub(super) struct AffectedGroup {
    pub(super) name: String,
    /// `None` for the directory, which is changed after all groups.
    group: Option<Arc<Group>>,
    /// The effect on the group's quorum. `None` if the change has already been made.
    pub(super) effect: Option<Effect>,
}

/// Returns the effect of a change without making it. `only` names the one group to change.
pub(crate) async fn preview(
    node: &Shared,
    change_request: &MembershipRequest,
    only: Option<&str>,
) -> Result<Change> {
    let affected = if is_own_past_removal(node, change_request) {
        Vec::new()
    } else {
        check_request(node, change_request, only).await?
    };
    let mut effect = describe(node, change_request, &affected);
    if affected.iter().all(|group| group.effect.is_none()) {
        let reason = why_unfinished(node, change_request, only).await;
        let done = reason.is_none();
        return Ok(Change { done, effect: reason.unwrap_or(effect), groups: None });
    }
    if let Some(leaving) = member_to_drain(node, change_request)
        && change_request.new_node().is_none()
        && let Change { done: false, effect: drain, .. } =
            drain_and_move::drain(node, leaving, true, true).await?
    {
        effect = format!("{effect}; first, {drain}");
    }
    Ok(Change { done: false, effect, groups: None })
}

/// Checks a change in all groups before it starts in any of them, and then makes it. If it is not
/// done within `timeout`, the answer says so, and the request must be repeated.
pub(crate) async fn carry_out(
    node: &Shared,
    change_request: &MembershipRequest,
    only: Option<&str>,
    timeout: Duration,
) -> Result<Change> {
    let until = Instant::now() + crate::base::duration::bounded(timeout);
    let committed = match Turn::take(node, change_request, until).await {
        Ok(_turn) => commit(node, change_request, only, timeout).await?,
        Err(rival) => {
            let effect = format!("{change_request} waits for another request, {rival}");
            return Ok(Change { done: false, effect, groups: None });
        }
    };
    if !committed.done {
        return Ok(committed);
    }
    let finished = polling::until(until, PEER_POLL, async || {
        let reason = why_unfinished(node, change_request, only).await;
        Ok(reason.map_or(Round::Done(()), Round::Waiting))
    });
    Ok(match finished.await? {
        Round::Done(()) => committed,
        Round::Waiting(reason) => Change { done: false, effect: reason, ..committed },
    })
}

/// Has the groups and the directory commit a change. The answer says whether they all have.
async fn commit(
    node: &Shared,
    change_request: &MembershipRequest,
    only: Option<&str>,
    timeout: Duration,
) -> Result<Change> {
    if is_own_past_removal(node, change_request) {
        let effect = describe(node, change_request, &[]);
        return Ok(Change { done: true, effect, groups: Some(Vec::new()) });
    }
    let is_pbft_first = awaits_pbft(node, change_request);
    let affected = check_request(node, change_request, only).await?;
    let effect = describe(node, change_request, &affected);
    if is_pbft_first {
        // The next request goes on with the other groups and the directory.
        let signing = affected.into_iter().filter(AffectedGroup::is_under_pbft).collect();
        let parts = change_each(change_request, signing, timeout).await?;
        return Ok(Change { done: false, effect, groups: Some(parts) });
    }
    // A refusal of a later step does not undo the earlier ones.
    let has_several_steps = member_to_drain(node, change_request).is_some()
        || change_request.outgoing_member().is_some()
            && affected.iter().any(|group| group.unchanged_eventual().is_some());
    let of_later_step = |error: Error| {
        if has_several_steps { error.having(Outcome::Unknown) } else { error }
    };
    if let Some(leaving) = member_to_drain(node, change_request) {
        // A removed node is cut off, so its successor joins and its replicas leave before that.
        let state = node.directory_state();
        let has_left = state.as_ref().is_some_and(|state| state.members().is_retired(leaving));
        if let Some((new, address)) = change_request.new_node().filter(|_| !has_left) {
            let is_learner = state.is_some_and(|state| state.members().is_learner(leaving));
            let add = MembershipRequest::Add {
                node: new,
                address: address.into(),
                role: if is_learner { MemberRole::Learner } else { MemberRole::Voter },
            };
            // The other groups replace the member in one step below, so their quorums do not grow.
            let affected = check_change(node, &add, Scope::WithLearners).await?;
            let added = change_groups(node, &add, affected, Scope::WithLearners, timeout).await?;
            if !added.done {
                return Ok(Change { effect, ..added });
            }
        }
        let drained =
            drain_and_move::drain(node, leaving, true, false).await.map_err(of_later_step)?;
        if !drained.done {
            return Ok(drained);
        }
    }
    let handed_over = hand_over_data(node, change_request, &affected, timeout).await;
    if let Some(reason) = handed_over.map_err(of_later_step)? {
        return Ok(Change { done: false, effect: reason, groups: None });
    }
    let has_other_groups = node.groups.all().len() != 1;
    let scope = only.filter(|_| has_other_groups).map_or(Scope::All, Scope::Only);
    let changed = change_groups(node, change_request, affected, scope, timeout).await;
    let changed = changed.map_err(of_later_step)?;
    let awaits_directory = !changed.done && changed.groups.iter().flatten().all(|part| part.done);
    let effect = if awaits_directory {
        format!("{change_request} waits for the directory group")
    } else {
        effect
    };
    Ok(Change { effect, ..changed })
}

/// Takes the steps by which a member leaves its eventual groups. Returns why they are not over.
async fn hand_over_data(
    node: &Shared,
    change_request: &MembershipRequest,
    affected: &[AffectedGroup],
    timeout: Duration,
) -> Result<Option<String>> {
    let groups = Vec::from_iter(affected.iter().filter_map(AffectedGroup::unchanged_eventual));
    let Some(old) = change_request.outgoing_member().filter(|_| !groups.is_empty()) else {
        return Ok(None);
    };
    let until = Instant::now() + crate::base::duration::bounded(timeout);
    loop {
        let survey = Survey::take(node, change_request.removed_member()).await;
        let mut unfinished = Vec::new();
        let mut changes = Vec::new();
        for group in &groups {
            let Some(step) = eventual::next_step(node, change_request, group, &survey) else {
                continue;
            };
            unfinished.push(group.name.as_str());
            if let Step::Change(step) = step {
                changes.push(change_group(Arc::clone(group), &step, timeout));
            }
        }
        if unfinished.is_empty() {
            return Ok(None);
        }
        let answers = runtime::join_all(changes.into_iter()).await;
        let is_refusal =
            |error: &Error| !matches!(error.code(), Code::Deadline | Code::ChangeUnderWay);
        if let Some(refusal) = answers.into_iter().filter_map(Result::err).find(is_refusal) {
            return Err(refusal);
        }
        if Instant::now() >= until {
            return Ok(Some(format!(
                "{old} is handing over the data of {}; if it cannot, stop it, which loses the \
                 changes that only it has stored",
                unfinished.join(", ")
            )));
        }
        tokio::time::sleep(PEER_POLL).await;
    }
}

/// Returns whether a request removes this node, which was removed already.
fn is_own_past_removal(node: &Shared, change_request: &MembershipRequest) -> bool {
    change_request.removed_member() == Some(node.id)
        && node.identity.peer_table.standing() == Standing::Removed
}

/// Returns the member whose replicas of regions must move away before the change.
fn member_to_drain(node: &Shared, change_request: &MembershipRequest) -> Option<NodeId> {
    let removed = change_request.removed_member()?;
    has_placed_family(node).then_some(removed)
}

/// Checks that this node can change the members. Returns the groups that the change concerns.
async fn check_request(
    node: &Shared,
    change_request: &MembershipRequest,
    only: Option<&str>,
) -> Result<Vec<AffectedGroup>> {
    node.check_membership()?;
    if let Some(auth) = &node.identity.auth {
        check_approved(node, auth, change_request, only).await?;
    }
    await_directory(node, Instant::now() + FOUNDING_TIMEOUT).await;
    if change_request.removed_member().is_some() && !KnownBug::RemovalSkipsDrain.is_back() {
        check_regions_are_known(node).await?;
    }
    probe_disks(node).await;
    // The other groups trust all nodes. A faulty one must not be able to use them to prevent the
    // change, so they are not even checked before the groups under PBFT have made it.
    let scope = if awaits_pbft(node, change_request) { Scope::UnderPbft } else { Scope::All };
    check_change(node, change_request, only.map_or(scope, Scope::Only)).await
}

/// Returns whether a group under PBFT has yet to make a change.
fn awaits_pbft(node: &Shared, change_request: &MembershipRequest) -> bool {
    let change = change_request.change();
    let lacks_change = |group: &Arc<Group>| !change.is_done(&group.status().membership);
    node.groups.all().values().filter(|group| group.protocol.is_byzantine()).any(lacks_change)
}

/// Refuses a removal if the cluster may have regions of which this node has not learned yet, as on
/// a node that has just joined. It would remove the member without moving its replicas first.
async fn check_regions_are_known(node: &Shared) -> Result {
    let Some(directory) = &node.directory else { return Ok(()) };
    let families = sharded_families(node);
    let has_joined = directory.founders.is_empty();
    let may_have_regions = !families.is_empty() && (directory.is_founded() || has_joined);
    if has_placed_family(node) || !may_have_regions {
        return Ok(());
    }
    let state = directory.current_state().await.map_err(|_| members_unknown(&families[0].name))?;
    match families.iter().find(|family| state.regions().has_family(&family.name)) {
        Some(family) if !has_placed_family(node) => Err(members_unknown(&family.name)),
        Some(_) | None => Ok(()),
    }
}

/// Makes a change in these groups, and then in the directory, unless it is for only one group.
async fn change_groups(
    node: &Shared,
    change_request: &MembershipRequest,
    affected: Vec<AffectedGroup>,
    scope: Scope<'_>,
    timeout: Duration,
) -> Result<Change> {
    let until = Instant::now() + crate::base::duration::bounded(timeout);
    let parts = change_each(change_request, affected, timeout).await?;
    let mut all_done = parts.iter().all(|part| part.done);
    if all_done && !matches!(scope, Scope::Only(_)) {
        all_done = change_directory(node, &change_request.change(), until).await;
        // A group may have begun meanwhile, with the former members. The next request changes it.
        let groups = match affected_groups(node, change_request, scope) {
            Err(error) if error.code() == Code::Starting => {
                return Ok(Change { done: false, effect: String::new(), groups: Some(parts) });
            }
            groups => groups?,
        };
        all_done &= groups.iter().all(|(name, _)| parts.iter().any(|part| part.group == **name));
    }
    Ok(Change { done: all_done, effect: String::new(), groups: Some(parts) })
}

/// Makes a change in these groups at the same time. Returns for each whether it is done.
async fn change_each(
    change_request: &MembershipRequest,
    affected: Vec<AffectedGroup>,
    timeout: Duration,
) -> Result<Vec<GroupChange>> {
    let begin = |affected: AffectedGroup| {
        let answer = change_group(affected.group?, change_request, timeout);
        Some((affected.name, runtime::spawn(answer)))
    };
    let begun: Vec<_> = affected.into_iter().filter_map(begin).collect();
    let mut parts = Vec::new();
    let mut refused = None;
    let mut have_all_refused = true;
    for (name, answer) in begun {
        let answer = answer.await.map_err(Error::application)?;
        have_all_refused &=
            answer.as_ref().is_err_and(|error| error.outcome() == Outcome::NotApplied);
        let done = answer.unwrap_or_else(|error| {
            // After a deadline, the change is in progress, or waits for another change.
            if error.code() != Code::Deadline && refused.is_none() {
                refused = Some(error.with_prefix(&format!("in group {name:?}: ")));
            }
            false
        });
        parts.push(GroupChange { group: name, done });
    }
    match refused {
        Some(error) if have_all_refused => Err(error),
        Some(error) => Err(error.having(Outcome::Unknown)),
        None => Ok(parts),
    }
}

/// Makes a change in a group under PBFT. Returns whether it is done.
///
/// A replica that has lost its vote takes no more requests. But the members that a replica reports
/// are proven, so they show when the change is done.
async fn change_under_pbft(
    group: &Group,
    change: consensus_core::Change,
    timeout: Duration,
) -> Result<bool> {
    let until = Instant::now() + crate::base::duration::bounded(timeout);
    let has_switched = || change.is_done(&group.status().membership.after_joint());
    if !has_switched()
        && let Err(error) = group.admin(Admin::Change(change.clone()), Some(timeout)).await
        && !has_switched()
    {
        return Err(error);
    }
    let followed = polling::until(until, CATCH_UP_POLL, async || {
        let is_done = change.is_done(&group.status().membership);
        Ok(if is_done { Round::Done(()) } else { Round::Waiting(()) })
    });
    Ok(followed.await?.done().is_some())
}

impl AffectedGroup {
    fn is_under_pbft(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.protocol.is_byzantine())
    }

    pub(super) fn has_voter(&self, node: NodeId) -> bool {
        self.group.as_ref().is_some_and(|group| group.status().membership.is_voter(node))
    }

    /// Returns the group if it is an eventual one, and has yet to make the change.
    pub(super) fn unchanged_eventual(&self) -> Option<&Arc<Group>> {
        self.group.as_ref().filter(|group| group.is_eventual() && self.effect.is_some())
    }
}

/// Makes a change in a group. The future returns whether it is done.
fn change_group(
    group: Arc<Group>,
    change_request: &MembershipRequest,
    timeout: Duration,
) -> impl Future<Output = Result<bool>> + use<> {
    let status = group.status();
    let change = request_in(Some(&group), change_request).change();
    let hands_over = !change.is_done(&status.membership)
        && !group.protocol.is_leaderless()
        && status.leader.is_some()
        && status.leader == change_request.outgoing_member();
    let is_final = change_request.removed_member().is_some()
        && change.is_done(&status.membership)
        && !status.membership.is_joint()
        && status.membership_since <= status.committed;
    let knows_no_leader = status.leader.is_none() && !group.protocol.is_leaderless();
    async move {
        if group.protocol.is_byzantine() {
            return change_under_pbft(&group, change, timeout).await;
        }
        // A leader that has removed itself is not told of its successor, and so cannot ask it.
        if is_final && knows_no_leader {
            return Ok(true);
        }
        let change = Admin::Change(change);
        // If the leader is to be removed, it first transfers leadership. Otherwise its
        // followers would have to detect that it is gone, and calls would fail. If no node can
        // take over, the leader steps down when the change is committed.
        if hands_over {
            group.admin(Admin::Transfer { to: None }, Some(timeout)).await.ok();
        }
        // A change that this node has applied may not be committed yet, so it is requested in
        // any case.
        let until = Instant::now() + crate::base::duration::bounded(timeout);
        let changed = polling::until(until, CATCH_UP_POLL, async || {
            match group.admin(change.clone(), Some(timeout)).await {
                Err(error) if error.code() == Code::CatchingUp => Ok(Round::Waiting(error)),
                answer => answer.map(Round::Done),
            }
        });
        match changed.await? {
            Round::Done(_) => Ok(true),
            Round::Waiting(error) => Err(error),
        }
    }
}

/// Returns the groups that a change concerns, with its effect on each.
async fn check_change(
    node: &Shared,
    change_request: &MembershipRequest,
    scope: Scope<'_>,
) -> Result<Vec<AffectedGroup>> {
    if matches!(change_request, MembershipRequest::Add { role: MemberRole::Witness, .. })
        && !sharded_families(node).is_empty()
    {
        return Err(Error::new(
            Code::BadChange,
            "a cluster with a sharded family has no witnesses; add the node as a voter, and \
             `drain` it",
        ));
    }
    let survey = Survey::take(node, None).await;
    if matches!(scope, Scope::All) {
        check_hosts_all(node, change_request, &survey)?;
    }
    let mut groups = Vec::new();
    for (name, group) in affected_groups(node, change_request, scope)? {
        check_protocol(change_request, &group)?;
        groups.push((name, group.status().membership, Some(group)));
    }
    if groups.is_empty() {
        let state = node.directory_state();
        let state =
            state.filter(|state| !state.members().is_empty() && !node.catalog.is_starting());
        let message = "this node runs no group yet, so there are no members to change; call again";
        let unfounded = "the cluster begins when all nodes in --peers have run once; start them, \
                         or create a new cluster with other --peers and empty data directories";
        let is_unfounded = !node.catalog.is_starting()
            && !sharded_families(node).is_empty()
            && node.directory.as_ref().is_some_and(|directory| !directory.is_founded());
        let message = if is_unfounded { unfounded } else { message };
        let state = state.ok_or_else(|| Error::new(Code::Starting, message))?;
        groups.push((DIRECTORY.to_owned(), state.members().clone(), None));
    }
    if let Some((new_node, address)) = change_request.new_node()
        && groups.iter().any(|(_, members, _)| !members.is_member(new_node))
    {
        check_new_node(node, new_node, address, START_TIMEOUT).await?;
    }
    let mut affected = Vec::new();
    for (name, members, group) in groups {
        let change_request = &request_in(group.as_deref(), change_request);
        check_verb(change_request, &name, &members)?;
        check_only_successor(node, change_request, &members)?;
        let effect = change_request.effect(&members, |member| node.identity.is_up(member));
        let mut effect = effect.map_err(|error| refusal_of(change_request, &name, &error))?;
        if let Some(group) = group.as_ref().filter(|_| effect.is_some()) {
            eventual::check(node, change_request, group)?;
            effect = effect_in_force(node, change_request, group, &members, &survey)?;
        }
        affected.push(AffectedGroup { name, group, effect });
    }
    Ok(affected)
}

fn refusal_of(change_request: &MembershipRequest, group: &str, error: &ChangeError) -> Error {
    Error::of_change(error, group).with_prefix(&format!("{change_request}: "))
}

/// Refuses a change that would miss a group here, if another node can make all of it.
fn check_hosts_all(node: &Shared, change_request: &MembershipRequest, survey: &Survey) -> Result {
    if let Some(LackingGroup { name, host }) = survey.foreign_group(node, change_request)
        && node.groups.on_all_nodes().keys().all(|own| survey.hosts(host, own))
    {
        let message = format!(
            "{change_request}: this node does not host {name:?}; send the request to {host}"
        );
        return Err(Error::new(Code::BadChange, message));
    }
    Ok(())
}

/// Refuses a request that a group would accept, but with another result than its verb says.
fn check_verb(change_request: &MembershipRequest, group: &str, members: &Membership) -> Result {
    let reason = match change_request {
        // The new node would not take the place of a voter, and so stay a learner.
        MembershipRequest::Replace { dead, new, .. }
            if members.is_retired(*dead)
                && !members.is_member(*new)
                && !members.is_retired(*new) =>
        {
            format!(
                "{dead} has left {group:?} already; run `remove {}` if `members` still lists it, \
                 and then `add {}`",
                dead.number(),
                new.number()
            )
        }
        MembershipRequest::Add { node, role: MemberRole::Witness, .. }
            if members.is_voter(*node) && !members.is_witness(*node) =>
        {
            format!("{node} is a voter of {group:?}, and would drop its data; add a new node")
        }
        MembershipRequest::Add { .. }
        | MembershipRequest::Promote { .. }
        | MembershipRequest::Demote { .. }
        | MembershipRequest::Remove { .. }
        | MembershipRequest::Replace { .. } => return Ok(()),
    };
    Err(Error::new(Code::BadChange, format!("{change_request}: {reason}")))
}

/// Refuses a second successor for one member, since both would become voters.
fn check_only_successor(
    node: &Shared,
    change_request: &MembershipRequest,
    members: &Membership,
) -> Result {
    let MembershipRequest::Replace { dead, new, .. } = change_request else { return Ok(()) };
    for (successor, replaced) in members.joining() {
        if replaced == Some(*dead) && successor != *new && node.identity.is_up(successor) {
            let message = format!(
                "{change_request}: {successor} is replacing {dead} already; finish that, or run \
                 `remove {}`",
                successor.number()
            );
            return Err(Error::new(Code::ChangeUnderWay, message));
        }
    }
    Ok(())
}

/// Returns the effect of a change under the quorums of a group, counting only the members that can
/// take part in them. Refuses a change that would take the group's quorum away.
fn effect_in_force(
    node: &Shared,
    change_request: &MembershipRequest,
    group: &Group,
    members: &Membership,
    survey: &Survey,
) -> Result<Option<Effect>> {
    let is_byzantine = group.protocol.is_byzantine();
    let is_up = |member| node.identity.is_up(member);
    let takes_part = |member| {
        // The change is not done before the incoming member does.
        let is_incoming = change_request.incoming_member() == Some(member);
        is_up(member) && can_write(node, member) && (is_incoming || !survey.is_idle(member, group))
    };
    let effect_with = |is_up: &dyn Fn(NodeId) -> bool| {
        let effect = change_request.effect_on(Some(group), members, is_up);
        effect.map_err(|error| refusal_of(change_request, &group.name, &error))
    };
    if is_byzantine && let Some(Effect { after, .. }) = effect_with(&is_up)? {
        let refusal =
            |reason: String| Error::new(Code::BadChange, format!("{change_request}: {reason}"));
        Protocol::Pbft.check_group(after.voters as u64, None).map_err(refusal)?;
        if after.failures_tolerated().is_none() {
            let too_few = "too few of the new members would be up for a quorum of pbft; start the others first";
            return Err(refusal(too_few.into()));
        }
    }
    let effect = effect_with(&takes_part)?;
    // If the quorum is lost already, the change may be a step toward a new one.
    if let Some(Effect { before, after }) = effect
        && before.failures_tolerated().is_some()
        && after.failures_tolerated().is_none()
    {
        let error = ChangeError::NoMajority { voters: after.voters, heard: after.up };
        return Err(refusal_of(change_request, &group.name, &error));
    }
    Ok(effect)
}

/// Checks that a group's protocol allows a change. The group would refuse it too, but other groups
/// would have made it by then.
fn check_protocol(change_request: &MembershipRequest, group: &Group) -> Result {
    let name = &group.name;
    if let Some(capability) = change_request.needed_capability() {
        let refusal = |reason| Error::new(Code::BadChange, format!("in group {name:?}: {reason}"));
        group.protocol.check(capability).map_err(refusal)?;
    }
    let members = group.status().membership;
    let Ok(Some(effect)) = change_request.effect(&members, |_| true) else { return Ok(()) };
    let limit = group.protocol.voters_max();
    if effect.after.voters > limit {
        return Err(Error::of_change(&ChangeError::TooManyVoters { limit }, name));
    }
    Ok(())
}

/// Returns the groups whose membership is to be changed.
fn affected_groups(
    node: &Shared,
    change_request: &MembershipRequest,
    scope: Scope<'_>,
) -> Result<Vec<(String, Arc<Group>)>> {
    let mut all = Vec::from_iter(node.groups.on_all_nodes());
    // A group that waits for its first members will begin with the changed ones, unless it has
    // already begun on other nodes.
    let directory = node.directory_state();
    for (name, _) in all.iter().filter(|(name, _)| is_waiting(node, name)) {
        let origin = directory.as_ref().and_then(|state| state.origin(GroupId::named(name)));
        if origin.is_some() && why_group_cannot_begin(node, name).is_none() {
            return Err(members_unknown(name));
        }
    }
    all.retain(|(name, _)| !is_waiting(node, name));
    all.retain(|(_, group)| match scope {
        Scope::WithLearners => group.protocol.has(Capability::Learners),
        Scope::UnderPbft => group.protocol.is_byzantine(),
        Scope::All | Scope::Only(_) => true,
    });
    let removed = change_request.removed_member();
    let has_removed =
        |group: &Arc<Group>| removed.is_some_and(|node| group.status().membership.is_member(node));
    let Scope::Only(only) = scope else {
        // A node that was added to some groups only can still be removed.
        let knows = |group: &Arc<Group>| {
            has_removed(group)
                || removed.is_some_and(|member| group.status().membership.is_retired(member))
        };
        if change_request.new_node().is_none() && all.iter().any(|(_, group)| knows(group)) {
            // A replica that is behind may only seem not to know the node.
            let is_behind = |name: &str, group: &Group| {
                !group.log.status.has_caught_up() && !is_pending(node, name, group)
            };
            let unsure = all.iter().find(|(name, group)| !knows(group) && is_behind(name, group));
            if let Some((name, _)) = unsure {
                return Err(members_unknown(name));
            }
            all.retain(|(_, group)| knows(group));
        }
        return Ok(all);
    };
    if node.catalog.group_or_family(only)?.is_placed()
        || removed.is_some() && has_placed_family(node)
    {
        return Err(Error::new(
            Code::BadChange,
            "the placement driver chooses the members of regions; leave out --group, or use \
             `regions move`",
        ));
    }
    let group = node.catalog.group(only)?;
    if all.iter().any(|(name, group)| name != only && has_removed(group)) {
        let message = format!(
            "{change_request} in {only:?} alone would leave a node that cannot serve this group; \
             leave out --group, or take its vote with `demote --group`"
        );
        return Err(Error::new(Code::BadChange, message));
    }
    Ok(vec![(only.to_owned(), group)])
}

fn members_unknown(group: &str) -> Error {
    let message = format!(
        "this node does not know the present members of {group:?} yet; call again, or ask another \
         node"
    );
    Error::new(Code::Starting, message)
}

/// Replaces the acceptors, although too few of them are left.
pub(crate) async fn accept_loss(node: &Shared, is_preview: bool) -> Result<Change> {
    node.check_membership()?;
    await_directory(node, Instant::now() + FOUNDING_TIMEOUT).await;
    let Some(set) = lost_acceptors(node) else {
        return Ok(Change {
            done: true,
            effect: "no acceptors are known to be lost".into(),
            groups: None,
        });
    };
    if !is_preview {
        requests::accept_loss(node, set).await?;
    }
    let effect = format!(
        "{ACCEPTORS_LOST}; its name can then get another value, and an open transaction may end \
         differently at its participants"
    );
    Ok(Change { done: !is_preview, effect, groups: None })
}
