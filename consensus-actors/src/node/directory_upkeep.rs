//! The tasks that found the directory, follow its state, and send this node's commands to it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    GroupId, LogConfig, Membership, NodeId,
    client::{Admin, Ask},
    directory::{Command, Directory, Founding, Origin, members_of_groups, without_witnesses},
    raft::Raft,
    sorted::SortedMap,
};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::{
    base::{
        error::{Code, Error, Result},
        sync::lock,
    },
    config::{
        constants::{DIRECTORY, directory_id},
        table::{ELECTION_TIMEOUT, HEARTBEAT, REST},
    },
    group::{
        calls::call::Call,
        hosted::{HostedType, Log},
    },
    node::{
        Shared,
        decisions::acceptor_sets::{self, follow_acceptors},
        directory::{
            LocalDirectory,
            members::known_members,
            requests::{ANSWER_TIMEOUT, BUSY_PAUSE},
        },
        hosting::{
            node_actor::{NodeActor, on_actor},
            start_group::NewGroup,
        },
        peer_questions::{Question, ask_peers},
    },
};

/// The pause between two rounds while nothing is left to do.
const IDLE_PAUSE: Duration = Duration::from_secs(1);

/// A node's answer to the question for origins.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Origins {
    known: Vec<(GroupId, Origin)>,
    /// The groups for whose origins the node waits too.
    waiting: Vec<GroupId>,
    /// The members that the node knows, if it has no directory and may found one.
    view: Option<Membership>,
}

/// The groups that wait for their origins on each peer.
type WaitingOnPeers = SortedMap<NodeId, Vec<GroupId>>;

/// Repeats this node's work for the directory until the node ends, more often while some is left.
pub(super) async fn run(node: Arc<Shared>, directory: Arc<LocalDirectory>) {
    let mut last_error = None;
    loop {
        let round = run_round(&node, &directory).await;
        let is_idle = round.as_ref().is_ok_and(|has_work_left| !has_work_left);
        let pause = if is_idle { IDLE_PAUSE } else { BUSY_PAUSE };
        // A failed round is soon repeated, so an error is logged only when its code changes.
        match &round {
            Err(error) if last_error == Some(error.code()) => {}
            Err(error) if matches!(error.code(), Code::Disk | Code::JournalCorrupt) => {
                tracing::error!(node = %node.id, %error, "this node cannot follow the directory");
            }
            Err(error) => tracing::debug!(node = %node.id, %error, "the directory is asked again"),
            Ok(_) => {}
        }
        last_error = round.err().map(|error| error.code());
        timeout(pause, directory.has_work.notified()).await.ok();
    }
}

/// Does one round of this node's work for the directory: finds the origins (first members) of
/// waiting groups, starts the local replica, and sends the commands that are due. Returns whether
/// more is left to do, in which case the next round follows sooner.
async fn run_round(node: &Arc<Shared>, directory: &LocalDirectory) -> Result<bool> {
    let waiting_on_peers = find_origins(node, directory).await?;
    if directory.log.get().is_none() && directory.is_founded() {
        on_actor(node, NodeActor::start_directory).await?;
    }
    // The rest needs a local replica that has caught up.
    let Some(log) = directory.log.get() else { return Ok(true) };
    let Some(state) = directory.state() else { return Ok(true) };
    // Start or seal this node's acceptors for decisions and Paxos Commit, as the state demands.
    follow_acceptors(node, directory, &state).await?;
    let mut commands = due_commands(node, directory, &state).await?;
    // Ask the directory to name the first members of the waiting groups that a majority hosts.
    let mut new_groups = Vec::new();
    for (id, group) in lock(&directory.waiting).iter_mut() {
        if state.origin(*id).is_none() && group.can_start_everywhere(state.members()) {
            new_groups.push((*id, group.has_witnesses()));
        }
    }
    let is_hosted = |group, host| {
        host == node.id || waiting_on_peers.get(&host).is_some_and(|groups| groups.contains(&group))
    };
    commands.extend(state.add_groups(new_groups, is_hosted));
    for command in &commands {
        directory.send(command).await?;
    }

    // The leader makes the members of the directory's own log follow those of the cluster.
    let (status, _) = log.status.read();
    let is_leader = status.leader == Some(node.id);
    if is_leader && let Some(successor) = next_leader(node, &state, &status.membership) {
        let call: Call<Bytes> = log.start(Ask::Admin(Admin::Transfer { to: Some(successor) }));
        if call.deadline(ANSWER_TIMEOUT).encoded_answer().await.is_ok() {
            return Ok(true);
        }
    }
    let change = if is_leader { state.next_change(&status.membership) } else { None };
    let has_work = !commands.is_empty() || change.is_some();
    if let Some(change) = change {
        let call: Call<Bytes> = log.start(Ask::Admin(Admin::Change(change)));
        call.deadline(ANSWER_TIMEOUT).encoded_answer().await?;
    }
    Ok(has_work || !lock(&directory.waiting).is_empty())
}

/// Returns the node to which this one must hand over the directory, because it was removed from the
/// cluster. A new node may refuse connections from a removed member, and such a leader could never
/// add it to the directory.
fn next_leader(node: &Shared, state: &Directory, log_members: &Membership) -> Option<NodeId> {
    if !state.members().is_retired(node.id) {
        return None;
    }
    let can_lead = |member: &NodeId| log_members.is_voter(*member) && node.identity.is_up(*member);
    state.members().members().find(can_lead)
}

/// Finds the origins (first members) of the waiting groups, and starts those that have one. It
/// looks in the local replica first, and asks the peers for the rest. A node that knows of no
/// directory also asks for the directory's own origin, and may found it.
///
/// Returns the groups that wait on each peer, from which the caller sees whether a majority hosts a
/// new group.
async fn find_origins(node: &Arc<Shared>, directory: &LocalDirectory) -> Result<WaitingOnPeers> {
    let mut wanted: Vec<GroupId> = lock(&directory.waiting).keys().copied().collect();
    let mut found = SortedMap::new();
    if let Some(state) = directory.state().filter(|state| state.is_complete()) {
        for group in &wanted {
            if let Some(origin) = state.origin(*group) {
                found.insert(*group, origin.clone());
            }
        }
        wanted.retain(|group| !found.contains_key(group));
    }
    if !directory.is_founded() {
        wanted.push(directory_id());
    }
    let waiting_on_peers = if wanted.is_empty() {
        SortedMap::new()
    } else {
        ask_for_origins(node, directory, wanted, &mut found).await
    };
    directory.learn(found).map_err(|error| {
        Error::new(Code::Disk, format!("cannot store the first members of a group: {error}"))
    })?;
    Ok(waiting_on_peers)
}

/// Asks the peers for the origins (first members) of the `wanted` groups, and adds those that they
/// know to `found`. If the answers allow it, this node also chooses origins itself: the founders
/// for a new group while there is no directory, and the present members for the directory.
///
/// Returns the groups that each peer hosts but cannot start yet, for lack of an origin.
async fn ask_for_origins(
    node: &Arc<Shared>,
    directory: &LocalDirectory,
    wanted: Vec<GroupId>,
    found: &mut SortedMap<GroupId, Origin>,
) -> WaitingOnPeers {
    let limit = node.settings.lock().get(&ELECTION_TIMEOUT);
    let answers = ask_peers::<Origins>(node, &Question::Origins(wanted), limit).await;
    // Nothing is awaited until the caller has stored the origins, so this is the view with which
    // the node answers peers.
    let founding = Founding::new(node.id, known_members(node));
    let mut waiting_on_peers = SortedMap::new();
    let mut views = Vec::new();
    for (peer, Origins { known, waiting, view }) in answers {
        waiting_on_peers.insert(peer, waiting);
        // The origin of the directory itself is copied only from a member.
        let is_valid = |(id, _): &(_, _)| *id != directory_id() || founding.copies_from(peer);
        found.extend(known.into_iter().filter(is_valid));
        if let Some(view) = view {
            views.push((peer, view));
        }
    }
    if directory.may_use_founders() {
        // A group begins with the founders once a majority hosts it, counting this node.
        for group in lock(&directory.waiting).keys() {
            let peers = waiting_on_peers.values().filter(|groups| groups.contains(group)).count();
            if peers + 1 >= directory.founders.voters().majority() {
                found.entry(*group).or_insert(Origin::Founders);
            }
        }
    }
    if let Some(first) = founding.found(&views)
        && may_found(node, directory)
    {
        tracing::debug!(node = %node.id, members = first.describe(), "founds the directory");
        found.insert(directory_id(), Origin::Members(first));
    }
    waiting_on_peers
}

/// Returns what the directory still lacks from this node: its enrollment, the members as its groups
/// have them, and its votes as an acceptor.
async fn due_commands(
    node: &Shared,
    directory: &LocalDirectory,
    state: &Directory,
) -> Result<Vec<Command>> {
    let mut commands = Vec::new();
    if let Some(first) = directory.own_first_members()
        && state.awaits(node.id)
    {
        // Listing the groups that began with the founders keeps the directory from giving them
        // other first members.
        let origins = lock(&directory.origins);
        let of_founders = origins.iter().filter(|(_, origin)| **origin == Origin::Founders);
        let groups = of_founders.map(|(group, _)| *group).collect();
        let founders = directory.founders.voters().clone();
        commands.push(Command::Enroll { node: node.id, first, founders, groups });
    }
    // Only a leader's view is known to be recent.
    let leads =
        || node.groups.on_all_nodes().values().any(|group| group.status().leader == Some(node.id));
    if let Some(view) = members_of_groups(&node.identity.peer_table.memberships())
        && let Some(command) = state.follow(view)
        && leads()
    {
        commands.push(command);
    }
    // The acceptors are being replaced. The directory needs their votes to keep each result that
    // may already be chosen.
    if state.acceptors().awaited().any(|acceptor| acceptor == node.id) {
        let votes = acceptor_sets::votes(node, state.acceptors().number()).await?;
        commands.extend(state.acceptors().report(node.id, &votes));
    }
    Ok(commands)
}

/// Publishes a copy of the local replica's state whenever it changes, so that the rest of the node
/// can read it without waiting, and wakes the tasks that act on it. Nothing is published until the
/// replica has caught up, since it passes through outdated states after a start.
async fn follow_state(directory: Arc<LocalDirectory>, log: Log) {
    let status = &log.status;
    let mut applied = status.follow_applied();
    let mut members = status.follow();
    while !status.has_caught_up() {
        sleep(BUSY_PAUSE).await;
    }
    loop {
        let Ok((index, state)) = log.replica().copy_state().await else { return };
        let state = Arc::new(state);
        *lock(&directory.state) = Some(Arc::clone(&state));
        // The regions follow the newest state, which may also be a peer's. The index tells which.
        directory.offer_state(index.0, state);
        directory.has_work.notify_one();
        tokio::select! {
            biased;
            _ = applied.recv() => {}
            _ = members.recv() => {}
        }
    }
}

impl NodeActor {
    /// Starts this node's replica of the directory, if that was founded.
    pub(super) fn start_directory(&mut self) -> Result {
        let Some(directory) = self.directory.clone() else { return Ok(()) };
        let Some(first) = directory.own_first_members() else { return Ok(()) };
        // A witness needs the state too, to start its groups.
        let first = directory.membership_of(&Origin::Members(without_witnesses(&first)));
        let mut config = LogConfig::new(self.settings.id, directory_id(), first);
        // A random start keeps the numbers of read requests apart from those before a restart.
        config.reads_from = self.draw()? >> 1;
        config.election_timeout = self.settings.get(&ELECTION_TIMEOUT);
        config.heartbeat = self.settings.get(&HEARTBEAT);
        config.append_bytes_max = config.append_bytes_max.min(directory.command_bytes());
        config.rests = self.settings.get(&REST);
        let new = NewGroup::new(DIRECTORY, HostedType::of_internal::<Directory>());
        let log = self.start_on_one_slot::<Raft>(config, new)?;
        directory.log.set(log.clone()).ok();
        crate::base::runtime::spawn(follow_state(directory, log));
        Ok(())
    }
}

/// Returns whether this node may found the directory, or offer its view of the members to a peer
/// that would. That view becomes the directory's first members, so it must be current: the node is
/// a member, has hosted its groups, and none of them is still catching up.
fn may_found(node: &Shared, directory: &LocalDirectory) -> bool {
    // A replica that reads its log passes through old memberships.
    let is_current = |group: &Arc<crate::group::hosted::Group>| {
        let status = group.status();
        group.log.status.has_caught_up()
            || status.last.0 == 0
            || !status.membership.is_member(node.id)
    };
    let has_families = node.regions.as_ref().is_some_and(|regions| regions.has_families());
    // A program may call its sharded family before it has hosted all groups. That call needs the
    // directory's map of regions, so a new or restored node does not wait for the other groups.
    let is_needed_early = has_families && (directory.is_new || node.seed.is_some());
    !directory.is_founded()
        && (!node.catalog.is_starting() || is_needed_early)
        && node.check_membership().is_ok()
        && node.groups.on_all_nodes().values().all(is_current)
}

/// Answers a peer that asks for the origins (first members) of `groups`. The answer also lists the
/// groups that wait here, so that the peer can count their hosts, and the members that this node
/// knows, if it is ready for the directory to be founded.
pub(super) fn origins(node: &Shared, groups: &[GroupId]) -> Origins {
    let Some(directory) = &node.directory else { return Origins::default() };
    // The directory's own origin is passed on only if it is certain. A node that joined later may
    // have copied an obsolete one from a removed node, unless its replica has caught up.
    let is_first = directory.own_first_members().is_some_and(|first| first.is_member(node.id));
    let is_sure = is_first || directory.state().is_some();
    let mut known = Vec::new();
    for group in groups.iter().filter(|group| **group != directory_id() || is_sure) {
        if let Some(origin) = lock(&directory.origins).get(group) {
            known.push((*group, origin.clone()));
        }
    }
    let waiting = lock(&directory.waiting).keys().copied().collect();
    Origins { known, waiting, view: may_found(node, directory).then(|| known_members(node)) }
}
