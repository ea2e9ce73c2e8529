//! Membership changes, in all groups of the cluster or in one.

use std::{sync::Arc, time::Duration};

use actix_web::{HttpRequest, HttpResponse, web};
use consensus_core::{Capability, NodeId, client::Admin, replica::Versions};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use super::{Request, deadline, ok};
use crate::{
    answers::{Change, GroupChange, GroupMember, to_json},
    base::error::{ACCEPTORS_LOST, Code, Error, Result},
    config::constants::DIRECTORY,
    group::hosted::Group,
    net::transport::{Feature, NodeInfo, PeerRejection, Standing, query_address},
    node::{Effect, MemberRole, MembershipRequest, Shared, members, regions::sharding_id},
};

/// How long a request waits for a change. After that, the answer says that the change continues.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a promotion is requested again while the learner catches up.
const CATCH_UP_POLL: Duration = Duration::from_millis(50);

/// How long a change waits for a directory that is about to be founded.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(5);

/// The arguments of a request, in the URL or the body.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangeArguments {
    /// The new node.
    id: Option<NodeId>,
    /// The new node's address for peers. Default: the address that this node knows.
    address: Option<String>,
    r#as: Option<MemberRole>,
    /// The only group whose membership changes.
    group: Option<String>,
    /// Whether to return only the effect of the change, without making it.
    preview: Option<bool>,
}

impl ChangeArguments {
    fn read(request: &HttpRequest, body: &[u8]) -> Result<Self> {
        let refused = |code, error: String| {
            let message = format!(
                "the request does not describe a membership change: {error}; send {{\"id\":4,\
                 \"address\":\"127.0.0.1:4804\"}}, or add ?preview=true to see only the effect"
            );
            Error::new(code, message)
        };
        let url = web::Query::<Self>::from_query(request.query_string());
        let url = url.map_err(|error| refused(Code::InvalidArgument, error.to_string()))?;
        if body.is_empty() {
            return Ok(url.into_inner());
        }
        let body: Self = crate::base::json::read(body)
            .map_err(|error| refused(Code::MalformedBody, error.to_string()))?;
        let url = url.into_inner();
        let in_both = [
            ("id", body.id.is_some() && url.id.is_some()),
            ("address", body.address.is_some() && url.address.is_some()),
            ("as", body.r#as.is_some() && url.r#as.is_some()),
            ("group", body.group.is_some() && url.group.is_some()),
            ("preview", body.preview.is_some() && url.preview.is_some()),
        ];
        if let Some((name, _)) = in_both.iter().find(|(_, is_in_both)| *is_in_both) {
            return Err(refused(Code::InvalidArgument, format!("`{name}` is named twice")));
        }
        Ok(Self {
            id: body.id.or(url.id),
            address: body.address.or(url.address),
            r#as: body.r#as.or(url.r#as),
            group: body.group.or(url.group),
            preview: body.preview.or(url.preview),
        })
    }

    /// Returns the id and address of the new node. A node that waits to be added has reported its
    /// address.
    fn new_node(&self, node: &Shared) -> Result<(NodeId, String)> {
        let id = self.id.ok_or_else(|| {
            let message = "the id of the new node is missing; choose one that was never used";
            Error::new(Code::InvalidArgument, message)
        })?;
        let known = || node.identity.addresses().remove(&id);
        let address =
            self.address.clone().or_else(|| node.identity.peer_table.waiting().remove(&id));
        let address = address.or_else(known).ok_or_else(|| {
            let message = format!(
                "the address of {id} is unknown; give the address, or start the node first, with \
                 --join"
            );
            Error::new(Code::InvalidArgument, message)
        })?;
        Ok((id, address))
    }
}

/// Parses the id of a member in a path.
pub(super) fn parse_member_id(text: &str) -> Result<NodeId> {
    text.parse().map_err(|error| {
        Error::new(Code::InvalidArgument, format!("{text:?} is not the id of a member: {error}"))
    })
}

/// Adds a member.
pub(super) async fn add(request: Request) -> Result<HttpResponse> {
    let Request { node, http, body, .. } = request;
    let arguments = ChangeArguments::read(&http, &body)?;
    let (id, address) = arguments.new_node(&node)?;
    let role = arguments.r#as.unwrap_or_default();
    let change_request = MembershipRequest::Add { node: id, address, role };
    carry_out(&node, change_request, arguments, &http).await
}

pub(super) async fn promote(request: Request) -> Result<HttpResponse> {
    change_member(request, |node| MembershipRequest::Promote { node }).await
}

pub(super) async fn demote(request: Request) -> Result<HttpResponse> {
    change_member(request, |node| MembershipRequest::Demote { node }).await
}

pub(super) async fn remove(request: Request) -> Result<HttpResponse> {
    change_member(request, |node| MembershipRequest::Remove { node }).await
}

async fn change_member(
    request: Request,
    change: fn(NodeId) -> MembershipRequest,
) -> Result<HttpResponse> {
    let Request { node, http, path: [id, ..], body, .. } = &request;
    let arguments = ChangeArguments::read(http, body)?;
    carry_out(node, change(parse_member_id(id)?), arguments, http).await
}

/// Replaces a member with another node.
pub(super) async fn replace(request: Request) -> Result<HttpResponse> {
    let Request { node, http, path: [dead, ..], body, .. } = request;
    let arguments = ChangeArguments::read(&http, &body)?;
    let (new, address) = arguments.new_node(&node)?;
    carry_out(
        &node,
        MembershipRequest::Replace { dead: parse_member_id(&dead)?, new, address },
        arguments,
        &http,
    )
    .await
}

/// Replaces the acceptors, although too few of them are left.
pub(super) async fn accept_loss(request: Request) -> Result<HttpResponse> {
    let Request { node, http, .. } = request;
    node.check_membership()?;
    let is_preview = ChangeArguments::read(&http, &[])?.preview == Some(true);
    node.await_directory(Instant::now() + FOUNDING_TIMEOUT).await;
    let Some(set) = node.lost_acceptors() else {
        return ok(&Change {
            done: true,
            effect: "no acceptors are known to be lost".into(),
            groups: None,
        });
    };
    if !is_preview {
        node.accept_loss(set).await?;
    }
    let effect = format!(
        "{ACCEPTORS_LOST}; its name can then get another value, and an open transaction may end \
         differently at its participants"
    );
    ok(&Change { done: !is_preview, effect, groups: None })
}

/// A group whose membership is to be changed.
struct AffectedGroup {
    name: String,
    /// `None` for the directory, which is changed after all groups.
    group: Option<Arc<Group>>,
    /// The effect on the group's quorum. `None` if the change has already been made.
    effect: Option<Effect>,
}

/// Checks a change in all groups before it starts in any of them. Then makes the change, unless
/// only its effect was requested.
async fn carry_out(
    node: &Shared,
    change_request: MembershipRequest,
    arguments: ChangeArguments,
    request: &HttpRequest,
) -> Result<HttpResponse> {
    if change_request.removed_member() == Some(node.id)
        && node.identity.peer_table.standing() == Standing::Removed
    {
        let effect = describe(&change_request, &[]);
        return ok(&Change { done: true, effect, groups: Some(Vec::new()) });
    }
    node.check_membership()?;
    if node.identity.auth.is_some() {
        let message = "the members of a cluster with keys are those in its public.json, and cannot \
                       change; see docs/protocols/pbft.md";
        return Err(Error::new(Code::BadChange, message));
    }
    node.await_directory(Instant::now() + FOUNDING_TIMEOUT).await;
    let affected = check_change(node, &change_request, arguments.group.as_deref()).await?;
    let mut effect =
        describe(&change_request, &affected) + &warn_of_loss(&change_request, &affected);
    let leaving = change_request.removed_member().filter(|_| node.has_placed_family());
    if arguments.preview == Some(true) {
        if let Some(leaving) = leaving.filter(|_| change_request.new_node().is_none())
            && let Change { done: false, effect: drain, .. } =
                node.drain(leaving, true, true).await?
        {
            effect = format!("{effect}; first, {drain}");
        }
        let done = affected.iter().all(|it| it.effect.is_none());
        return ok(&Change { done, effect, groups: None });
    }

    let timeout = deadline(request)?.unwrap_or(CHANGE_TIMEOUT);
    if let Some(leaving) = leaving {
        // A removed node is cut off, so its successor joins and its replicas leave before that.
        if let Some((new, address)) = change_request.new_node() {
            let is_learner = node
                .directory
                .as_ref()
                .and_then(|it| it.state())
                .is_some_and(|it| it.members().is_learner(leaving));
            let add = MembershipRequest::Add {
                node: new,
                address: address.into(),
                role: if is_learner { MemberRole::Learner } else { MemberRole::Voter },
            };
            let affected = check_change(node, &add, None).await?;
            let added = change_groups(node, &add, affected, true, timeout).await?;
            if !added.done {
                return Ok(progress(&Change { effect, ..added }));
            }
        }
        let drained = node.drain(leaving, true, false).await?;
        if !drained.done {
            return Ok(progress(&drained));
        }
    }
    let is_whole = arguments.group.is_none() || node.groups.all().len() == 1;
    Ok(progress(&Change {
        effect,
        ..change_groups(node, &change_request, affected, is_whole, timeout).await?
    }))
}

/// Answers with 200 if a change is done, and otherwise with 202.
pub(super) fn progress(change: &Change) -> HttpResponse {
    if change.done { HttpResponse::Ok() } else { HttpResponse::Accepted() }.json(to_json(change))
}

/// Makes a change in these groups, and with `is_whole` then in the directory.
async fn change_groups(
    node: &Shared,
    change_request: &MembershipRequest,
    affected: Vec<AffectedGroup>,
    is_whole: bool,
    timeout: Duration,
) -> Result<Change> {
    let until = Instant::now() + crate::base::duration::bounded(timeout);
    let begin = |it: AffectedGroup| {
        Some((it.name.clone(), actix_web::rt::spawn(it.change(change_request, timeout)?)))
    };
    let begun: Vec<_> = affected.into_iter().filter_map(begin).collect();
    let (mut parts, mut refused, mut all_done) = (Vec::new(), None, true);
    for (name, answer) in begun {
        let done = match answer.await.map_err(Error::application)? {
            Ok(_) => true,
            // The change is in progress, or waits for another change.
            Err(error) if error.code() == Code::Deadline => false,
            Err(error) => {
                let place = format!("in group {name:?}: ");
                refused = refused.or_else(|| Some(error.with_prefix(&place)));
                false
            }
        };
        all_done &= done;
        parts.push(GroupChange { group: name, done });
    }
    if let Some(error) = refused {
        return Err(error);
    }
    if all_done && is_whole {
        all_done = node.change_directory(&change_request.change(), until).await;
        // A group may have begun meanwhile, with the former members. The next request changes it.
        let groups = affected_groups(node, change_request, None)?;
        all_done &= groups.iter().all(|(name, _)| parts.iter().any(|it| it.group == **name));
    }
    Ok(Change { done: all_done, effect: String::new(), groups: Some(parts) })
}

impl AffectedGroup {
    /// Makes the change in the group.
    fn change(
        self,
        change_request: &MembershipRequest,
        timeout: Duration,
    ) -> Option<impl Future<Output = Result<Value>> + use<>> {
        let (group, effect) = (self.group?, self.effect);
        let (leader, outgoing_member) = (group.status().1.leader, change_request.outgoing_member());
        let hands_over = effect.is_some() && leader.is_some() && leader == outgoing_member;
        let change = Admin::Change(change_request.change());
        Some(async move {
            // If the leader is to be removed, it first transfers leadership. Otherwise its
            // followers would have to detect that it is gone, and calls would fail. If no node can
            // take over, the leader steps down when the change is committed.
            if hands_over {
                group.admin(Admin::Transfer { to: None }, Some(timeout)).await.ok();
            }
            // A change that this node has applied may not be committed yet, so it is requested in
            // any case.
            let until = Instant::now() + crate::base::duration::bounded(timeout);
            loop {
                match group.admin(change.clone(), Some(timeout)).await {
                    Err(error) if error.code() == Code::CatchingUp && Instant::now() < until => {
                        tokio::time::sleep(CATCH_UP_POLL).await;
                    }
                    answer => return Ok(answer?.reply),
                }
            }
        })
    }
}

/// Returns the groups that a change concerns, with its effect on each.
async fn check_change(
    node: &Shared,
    change_request: &MembershipRequest,
    only: Option<&str>,
) -> Result<Vec<AffectedGroup>> {
    if matches!(change_request, MembershipRequest::Add { role: MemberRole::Witness, .. })
        && !node.sharded_families().is_empty()
    {
        return Err(Error::new(
            Code::BadChange,
            "a cluster with a sharded family has no witnesses; add the node as a voter, and \
             `drain` it",
        ));
    }
    let mut groups = Vec::new();
    for (name, group) in affected_groups(node, change_request, only)? {
        let witnesses = change_request.change().makes_witness().then_some(Capability::Witnesses);
        for capability in [Capability::MemberChanges].into_iter().chain(witnesses) {
            group.protocol.check(capability).map_err(|reason| {
                Error::new(Code::BadChange, format!("in group {name:?}: {reason}"))
            })?;
        }
        groups.push((name, group.status().1.membership, Some(group)));
    }
    if groups.is_empty() {
        let state = node.directory.as_ref().and_then(|directory| directory.state());
        let state = state.filter(|it| !it.members().is_empty() && !node.is_starting());
        let message = "this node runs no group yet, so there are no members to change; call again";
        let unfounded = "the cluster begins when all nodes in --peers have run once; start them, \
                         or found it anew with other --peers and empty data directories";
        let is_unfounded = !node.is_starting()
            && !node.sharded_families().is_empty()
            && node.directory.as_ref().is_some_and(|it| !it.is_founded());
        let message = if is_unfounded { unfounded } else { message };
        let state = state.ok_or_else(|| Error::new(Code::Starting, message))?;
        groups.push((DIRECTORY.to_owned(), state.members().clone(), None));
    }
    if let Some((new_node, address)) = change_request.new_node()
        && groups.iter().any(|(_, members, _)| !members.is_member(new_node))
    {
        check_new_node(node, new_node, address).await?;
    }
    let is_up = |id: NodeId| node.identity.is_up(id);
    let affect = |(name, members, group): (String, _, Option<Arc<Group>>)| {
        let (effect, place) =
            (change_request.effect(&members, is_up), format!("{change_request}: "));
        let effect = effect.map_err(|error| Error::of_change(&error, &name).with_prefix(&place))?;
        if let Some(data) = group.as_ref().and_then(|group| group.eventual())
            && let Some(removed) = change_request.removed_member().filter(|_| effect.is_some())
            && data.status().voters == [removed]
        {
            let message = format!(
                "{place}it is the only voter with the data of {name:?}; `add` or `promote` another \
                 node, wait until that is ready, and then `remove` this one"
            );
            return Err(Error::new(Code::CatchingUp, message));
        }
        Ok(AffectedGroup { name, group, effect })
    };
    groups.into_iter().map(affect).collect()
}

/// Returns the groups whose membership is to be changed.
fn affected_groups(
    node: &Shared,
    change_request: &MembershipRequest,
    only: Option<&str>,
) -> Result<Vec<(String, Arc<Group>)>> {
    let mut all = Vec::from_iter(node.groups.on_all_nodes());
    // A group that waits for its first members will begin with the changed ones.
    all.retain(|(name, _)| !node.is_waiting(name));
    let removed = change_request.removed_member();
    let has_removed = |group: &Arc<Group>| {
        removed.is_some_and(|node| group.status().1.membership.is_member(node))
    };
    let Some(only) = only else {
        // A node that was added to some groups only can still be removed.
        let knows = |group: &Arc<Group>| {
            has_removed(group)
                || removed.is_some_and(|it| group.status().1.membership.is_retired(it))
        };
        if change_request.new_node().is_none() && all.iter().any(|(_, group)| knows(group)) {
            all.retain(|(_, group)| knows(group));
        }
        return Ok(all);
    };
    if node.group_or_family(only)?.is_placed() || removed.is_some() && node.has_placed_family() {
        return Err(Error::new(
            Code::BadChange,
            "the placement driver chooses the members of regions; leave out --group, or use \
             `regions move`",
        ));
    }
    let group = node.group(only)?;
    if all.iter().any(|(name, group)| name != only && has_removed(group)) {
        let message = format!(
            "{change_request} in {only:?} alone would leave a node that cannot serve this group; \
             leave out --group, or take its vote with `demote --group`"
        );
        return Err(Error::new(Code::BadChange, message));
    }
    Ok(vec![(only.to_owned(), group)])
}

/// Describes the effect of a change, in one sentence if it is the same in all groups.
fn describe(change_request: &MembershipRequest, affected: &[AffectedGroup]) -> String {
    let mut effects: Vec<(Effect, Vec<&str>)> = Vec::new();
    for AffectedGroup { name, effect, .. } in affected {
        let Some(effect) = effect else { continue };
        match effects.iter_mut().find(|(known, _)| known == effect) {
            Some((_, names)) => names.push(name),
            None => effects.push((*effect, vec![name])),
        }
    }
    match &effects[..] {
        [] => format!("{change_request} is already done"),
        [(effect, _)] => format!("{change_request} {effect}"),
        _ => {
            let each = effects.iter();
            let each = each.map(|(effect, names)| format!("{effect} (in {})", names.join(", ")));
            format!("{change_request} {}", each.collect::<Vec<_>>().join("; "))
        }
    }
}

/// Says which data a member that leaves may take with it.
fn warn_of_loss(change_request: &MembershipRequest, affected: &[AffectedGroup]) -> String {
    let Some(node) = change_request.removed_member() else { return String::new() };
    let is_eventual = |it: &AffectedGroup| it.group.as_ref().is_some_and(|it| it.is_eventual());
    let eventual = affected.iter().filter(|it| it.effect.is_some() && is_eventual(it));
    match &eventual.map(|it| it.name.as_str()).collect::<Vec<_>>()[..] {
        [] => String::new(),
        names => format!(
            "; changes to {} that only {node} has stored are lost, because a removed node never \
             merges again",
            names.join(", ")
        ),
    }
}

/// Checks that the new node can be reached, has the expected id, waits to be added, and hosts the
/// groups that it is to join. A member that does not work would weaken the quorum.
async fn check_new_node(node: &Shared, id: NodeId, address: &str) -> Result {
    let number = id.number();
    let refused = |reason: String| Err(Error::new(Code::CannotJoin, reason));
    let info = match query_new_node(node, address).await {
        Ok(NodeInfo { node, .. }) if node != id => {
            return refused(format!(
                "{node} listens at {address}, not {id}; use the id {node}, or the address of {id}"
            ));
        }
        Ok(info) => info,
        Err(error) => {
            return refused(format!(
                "{id} cannot be reached at {address} ({error}); start it first, with --id \
                 {number}, --join and --listen {address}"
            ));
        }
    };
    let is_ours = node.identity.addresses().contains_key(&id);
    if info.is_member && !is_ours {
        return refused(format!(
            "{id} at {address} is already a member of another cluster with this name, because it \
             was not started with --join; start it with --join and an empty data directory"
        ));
    }
    let is_beyond_first = |group: &Arc<Group>| {
        group.log.status.release().versions.framework > Versions::FIRST.framework
    };
    let has_directory = node.directory.as_ref().is_some_and(|it| it.is_founded());
    if info.is_of_first_release()
        && (has_directory || node.groups.all().values().any(is_beyond_first))
    {
        return refused(format!(
            "{id} at {address} runs the first release of this framework, which does not know the \
             rules that this cluster uses; start a later release there, then call again"
        ));
    }
    if !info.has(Feature::Directory) && has_directory {
        return refused(format!(
            "{id} at {address} runs an earlier release of this framework than all members; start \
             their release there, then call again"
        ));
    }
    check_sharding(node, &info)?;
    let missing = node.identity.peer_table.groups().difference(&info.groups).count();
    // A program may host its groups after a decision, which only a member can read.
    if missing > 0
        && !(info.awaits_decision && has_directory)
        && node.identity.peer_table.standing() == Standing::Member
    {
        return refused(format!(
            "{id} at {address} does not host {missing} of the groups of this node; start the same \
             program there, with the same `groups`, then call again"
        ));
    }
    let ours = node.identity.peer_table.protocols();
    let mut both = info.protocols.iter().filter_map(|(id, theirs)| Some((ours.get(id)?, theirs)));
    if let Some((ours, theirs)) = both.find(|(ours, theirs)| ours != theirs) {
        return refused(format!(
            "{id} at {address} uses the protocol {theirs} for a group that uses {ours} here; start \
             it with --protocol {ours} and an empty data directory, then call again"
        ));
    }
    Ok(())
}

fn check_sharding(node: &Shared, info: &NodeInfo) -> Result {
    let mut placed = node.sharded_families().into_iter().filter(|it| it.is_placed());
    let lacks = |name: &str, layout: &str| {
        info.protocols.get(&sharding_id(name)).map_or(!info.awaits_decision, |it| it != layout)
    };
    let Some(family) = placed.find(|it| lacks(&it.name, &it.report.layout)) else { return Ok(()) };
    let message = format!(
        "{} does not host {:?} as the members do; start the same program there with an empty data \
         directory and {}",
        info.node, family.name, family.report.layout
    );
    Err(Error::new(Code::CannotJoin, message))
}

/// Returns why `add` would refuse the nodes that wait to be added, by their ids.
pub(super) async fn unfit_to_join(node: &Shared) -> consensus_core::sorted::SortedMap<u64, String> {
    let checks = node.identity.peer_table.waiting().into_iter().map(|(id, address)| async move {
        let error = check_new_node(node, id, &address).await.err()?;
        Some((id.number(), error.message().into()))
    });
    crate::base::runtime::join_all(checks).await.into_iter().flatten().collect()
}

/// Returns the role of each member in a group.
pub(super) fn member_roles(group: &Group) -> Vec<GroupMember> {
    let (_, status, _) = group.status();
    let part = |member: NodeId| {
        let role = members::role(&status.membership, member);
        GroupMember { id: member.number(), role: role.into(), leads: status.leader == Some(member) }
    };
    status.membership.members().map(part).collect()
}

/// Asks which node listens on `address`. A node that has just started refuses a restored cluster,
/// until it has asked the member that it joins.
async fn query_new_node(node: &Shared, address: &str) -> std::io::Result<NodeInfo> {
    const ATTEMPTS: u32 = 30;
    let query = || query_address(&node.network, &node.identity, address);
    let attempts = if node.identity.seed_id.get().is_some() { ATTEMPTS } else { 1 };
    for _ in 1..attempts {
        match query().await {
            Err(error) if PeerRejection::find(&error).is_some() => {}
            answer => return answer,
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    query().await
}
