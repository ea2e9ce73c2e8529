//! Finds the cut of a moment, and has its groups pinned.
//!
//! The node reads the index of each group linearizably, and then does so again. If no index has
//! changed, all groups were at these indexes between the two rounds. Each replica then checks that it
//! is at its index, serves the keys that the routes give it, and has no branch in doubt. A committed
//! transaction has prepared all its branches, so each group has then carried out its part.
//!
//! These checks alone make a cut correct. The pause of the families only lets them succeed under load.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use consensus_core::{
    GroupId, NodeId, Outcome, WallTime,
    sorted::SortedMap,
    spans::{Routes, Span},
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};

use super::pins::{self, Obstacle};
use crate::{
    base::{
        error::{Code, Error, Result},
        runtime::join_all,
    },
    config::sharding::family_or_own_name,
    group::{hosted::Group, replica::Mail, write_pause::PAUSE_DEFAULT},
    node::{
        Shared,
        peer_questions::{GroupAtCut, MomentRequest, Question, ask_while_up},
    },
};

/// The limit of the first pause. It doubles while transactions are slow to end.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// The time between two attempts whose groups could not be pinned.
const RETRY_AFTER: Duration = Duration::from_millis(2);

/// How long a peer may take to make its pins.
const PINNING_TIME: Duration = Duration::from_secs(1);

/// The families of a moment. A table stands for its whole keyspace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Selection(BTreeSet<String>);

/// A cut whose groups are pinned until this is dropped.
pub(super) struct Cut {
    pub(super) description: Arc<Description>,
    /// The cut has all that was committed before this time.
    pub(super) not_before: Instant,
    claim: Claim,
}

/// What a node needs to read a cut.
#[derive(Serialize, Deserialize)]
pub(super) struct Description {
    pub(super) cut: u64,
    pub(super) time: WallTime,
    /// The number of messages that the groups had sent, and that were not yet acknowledged.
    pub(super) messages: u64,
    /// The routes of each group with which a family was founded; `None` if it has no regions.
    pub(super) roots: SortedMap<String, Option<Arc<Routes>>>,
    /// The node that has the pin of each group.
    pub(super) holders: SortedMap<String, NodeId>,
}

/// The pins that a node has asked for. They are released when this is dropped.
struct Claim {
    node: Weak<Shared>,
    cut: u64,
    holders: BTreeSet<NodeId>,
}

/// What one round of reads has found.
#[derive(PartialEq)]
struct Round {
    roots: SortedMap<String, Option<Arc<Routes>>>,
    groups: Vec<GroupAtCut>,
}

/// A pause of the families on all nodes. It ends when this is dropped.
struct Pause<'a> {
    node: &'a Shared,
    id: u64,
    families: Vec<String>,
}

/// One caller's search for a cut.
struct Search<'a> {
    node: &'a Arc<Shared>,
    selection: &'a Selection,
    roots: Vec<Arc<Group>>,
    /// What the caller is told if its time ends now.
    failure: Error,
}

impl Selection {
    pub(super) fn of(node: &Shared, names: &[String]) -> Result<Self> {
        if names.is_empty() {
            return Err(Error::invalid("name at least one family for the moment"));
        }
        let mut families = BTreeSet::new();
        for name in names {
            let group = node.catalog.group_or_family(name)?;
            if group.is_eventual() {
                let message =
                    format!("{name:?} is eventual, so it has no moments; scan it instead");
                return Err(Error::new(Code::WrongProtocol, message));
            }
            if !node.catalog.is_family(name) {
                let message = format!("{name:?} is no family; a moment has families and keyspaces");
                return Err(Error::invalid(message));
            }
            families.insert(family_or_own_name(&group.name).to_owned());
        }
        Ok(Self(families))
    }
}

impl Cut {
    pub(super) fn renew(&self, node: &Shared) {
        let Claim { cut, holders, .. } = &self.claim;
        pins::renew(node, *cut);
        tell(node, holders.iter().copied(), MomentRequest::Renew { cut: *cut });
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let Some(node) = self.node.upgrade() else { return };
        let cut = self.cut;
        let holders = std::mem::take(&mut self.holders);
        // A program may drop its moment on any thread.
        node.thread.clone().spawn(async move {
            pins::release(&node, cut);
            tell(&node, holders, MomentRequest::Release { cut });
        });
    }
}

impl<'a> Pause<'a> {
    fn begin(node: &'a Shared, selection: &Selection, limit: Duration) -> Result<Self> {
        let id = node.surroundings.platform.random()?;
        let families = Vec::from_iter(selection.0.iter().cloned());
        pause_here(node, id, &families, limit);
        let request = MomentRequest::Pause { id, families: families.clone(), limit };
        tell(node, node.identity.present_peers(), request);
        Ok(Self { node, id, families })
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        resume_here(self.node, self.id, &self.families);
        let families = std::mem::take(&mut self.families);
        let request = MomentRequest::Resume { id: self.id, families };
        tell(self.node, self.node.identity.present_peers(), request);
    }
}

/// Sends a request that needs no answer to those of `nodes` that are peers, and can read it.
fn tell(node: &Shared, nodes: impl IntoIterator<Item = NodeId>, request: MomentRequest) {
    let question = Question::Moment(request);
    for peer in nodes {
        if peer != node.id && node.identity.greeted.knows_moments(peer) {
            node.questions.tell(peer, &question);
        }
    }
}

pub(super) fn pause_here(node: &Shared, id: u64, families: &[String], limit: Duration) {
    for family in families.iter().filter(|family| node.catalog.is_family(family)) {
        node.write_pause.begin_for_moment(id, family, limit.min(PAUSE_DEFAULT));
    }
}

pub(super) fn resume_here(node: &Shared, id: u64, families: &[String]) {
    node.write_pause.end_for_moment(id);
    // Otherwise the commands that the leaders hold would wait for the next tick.
    for (name, group) in node.groups.all() {
        let was_paused = families.iter().any(|family| family == family_or_own_name(&name));
        if was_paused && group.status().leader.is_none_or(|leader| leader == node.id) {
            group.log.replica().post(Mail::Tick);
        }
    }
}

pub(super) fn too_busy() -> Error {
    let message = "the families have not come to rest before the deadline, in the share of time \
                   for which moments may pause them; call again later, allow more time, or check with \
                   `status` that their groups have leaders";
    Error::new(Code::Busy, message)
}

/// Finds a cut of the selected families, and pins it.
pub(super) async fn find(
    node: &Arc<Shared>,
    selection: &Selection,
    deadline: Instant,
) -> Result<Cut> {
    let mut roots = Vec::new();
    for family in &selection.0 {
        roots.extend(node.catalog.roots(family)?);
    }
    let mut search = Search { node, selection, roots, failure: too_busy() };
    let found = timeout_at(deadline, search.run()).await;
    found.unwrap_or(Err(search.failure)).map_err(|error| error.having(Outcome::NotApplied))
}

impl Search<'_> {
    async fn run(&mut self) -> Result<Cut> {
        let mut limit = FIRST_PAUSE;
        loop {
            self.check_releases()?;
            // Families at rest need no pause. If a group has no leader, no write is delayed.
            let mut last_round = self.read_round().await?;
            if let Some(cut) = self.try_to_cut(&mut last_round).await? {
                return Ok(cut);
            }
            if let Some(wait) = self.wait_before_pause() {
                sleep(wait).await;
                continue;
            }
            let end = Instant::now() + limit;
            let _pause = Pause::begin(self.node, self.selection, limit)?;
            while Instant::now() < end {
                if let Some(cut) = self.try_to_cut(&mut last_round).await? {
                    return Ok(cut);
                }
                sleep(RETRY_AFTER).await;
            }
            limit = PAUSE_DEFAULT.min(2 * limit);
        }
    }

    fn check_releases(&self) -> Result {
        let identity = &self.node.identity;
        let peers = identity.present_peers();
        let Some(peer) = peers.iter().find(|peer| !identity.greeted.knows_moments(**peer)) else {
            return Ok(());
        };
        let message = format!(
            "{peer} runs a release without moments; finish the update, or export from a backup"
        );
        Err(Error::new(Code::NotYet, message))
    }

    /// Returns for how long to wait, unless a pause is allowed and can help.
    fn wait_before_pause(&mut self) -> Option<Duration> {
        let groups = self.node.groups.all();
        let has_old_branch = |group: &&Arc<Group>| {
            self.selection.0.contains(family_or_own_name(&group.name))
                && group.transaction_status().1.is_some_and(|age| age > PAUSE_DEFAULT)
        };
        if let Some(group) = groups.values().find(has_old_branch) {
            self.failure = in_doubt(&group.name);
            return Some(FIRST_PAUSE);
        }
        let pause = &self.node.write_pause;
        let wait = self.selection.0.iter().map(|family| pause.wait_for_moment(family)).max();
        // The families may come to rest by themselves meanwhile.
        wait.filter(|wait| !wait.is_zero()).map(|wait| wait.min(FIRST_PAUSE))
    }

    /// Reads another round, and pins the groups if it agrees with the last one.
    async fn try_to_cut(&mut self, last_round: &mut Option<Round>) -> Result<Option<Cut>> {
        let not_before = Instant::now();
        let time = self.node.surroundings.clocks.wall();
        let earlier_round = std::mem::replace(last_round, self.read_round().await?);
        let Some(round) = last_round.as_ref().filter(|_| earlier_round == *last_round) else {
            return Ok(None);
        };
        let holders =
            round.groups.iter().map(|group| Some((group.name.clone(), self.holder_of(group)?)));
        let Some(holders) = holders.collect::<Option<SortedMap<_, _>>>() else { return Ok(None) };
        let claim = Claim {
            node: Arc::downgrade(self.node),
            cut: self.node.surroundings.platform.random()?,
            holders: holders.values().copied().collect(),
        };
        let requests = claim.holders.iter().map(|holder| {
            let groups =
                round.groups.iter().filter(|group| holders.get(&group.name) == Some(holder));
            pin_on(self.node, *holder, claim.cut, groups.cloned().collect())
        });
        let mut messages = 0;
        for pinned in join_all(requests).await {
            match pinned {
                Ok(count) => messages += count,
                Err(obstacle) => return self.note_obstacle(obstacle).await.map(|()| None),
            }
        }
        let roots = round.roots.clone();
        let description = Arc::new(Description { cut: claim.cut, time, messages, roots, holders });
        Ok(Some(Cut { description, not_before, claim }))
    }

    /// Reads the index of each group that has keys by this node's routes. Returns `None` if these
    /// name a region that is gone, or that the node does not know yet.
    async fn read_round(&self) -> Result<Option<Round>> {
        let mut roots = SortedMap::new();
        let mut spans_by_group = SortedMap::<String, Vec<Span>>::new();
        for root in &self.roots {
            let routes = root.router.as_ref().map(|router| router.routes());
            match &routes {
                Some(routes) => routes.owners.parts().for_each(|(span, owner)| {
                    spans_by_group.entry(owner.name.clone()).or_default().push(span);
                }),
                None => drop(spans_by_group.insert(root.name.clone(), vec![Span::default()])),
            }
            roots.insert(root.name.clone(), routes);
        }
        let groups = &self.node.groups;
        let reads = spans_by_group.into_iter().map(async |(name, spans)| {
            let Some(group) = groups.find(&name) else { return Ok(None) };
            match group.read_index().await {
                Ok(index) => Ok(Some(GroupAtCut { name, index, spans })),
                Err(_) if groups.is_deleted(GroupId::named(&name)) => Ok(None),
                Err(error) => Err(error),
            }
        });
        let groups: Result<Option<_>> = join_all(reads).await.into_iter().collect();
        Ok(groups?.map(|groups| Round { roots, groups }))
    }

    /// Returns the node whose replica is to keep a pin. This node may have no state of the group.
    fn holder_of(&self, at_cut: &GroupAtCut) -> Option<NodeId> {
        let group = self.node.groups.find(&at_cut.name)?;
        let status = group.status();
        let lacks_state =
            status.membership.is_witness(self.node.id) || group.log.status.is_stopped();
        if group.is_placed() || lacks_state { status.leader } else { Some(self.node.id) }
    }

    /// Remembers why the groups were not pinned, and prepares the next attempt.
    async fn note_obstacle(&mut self, obstacle: Obstacle) -> Result {
        match obstacle {
            Obstacle::Changed => self.failure = too_busy(),
            Obstacle::InDoubt(group) => self.failure = in_doubt(&group),
            Obstacle::Moved(region) => {
                let router = self.node.groups.find(&region).and_then(|group| group.router.clone());
                if let Some(router) = router {
                    router.refresh(Some(&region), 0).await;
                }
            }
            Obstacle::TooManyCuts(holder) => {
                let message = format!(
                    "{holder} keeps {} moments already; close each moment after its reads",
                    pins::CUTS_MAX
                );
                return Err(Error::new(Code::Busy, message));
            }
        }
        Ok(())
    }
}

fn in_doubt(group: &str) -> Error {
    let message = format!(
        "a transaction has stayed in doubt in {group:?} until the deadline; call again, or see \
         `tx list`"
    );
    Error::new(Code::Locked, message)
}

async fn pin_on(
    node: &Arc<Shared>,
    holder: NodeId,
    cut: u64,
    groups: Vec<GroupAtCut>,
) -> Result<u64, Obstacle> {
    if holder == node.id {
        return pins::pin(node, cut, groups).await;
    }
    if !node.identity.greeted.knows_moments(holder) {
        return Err(Obstacle::Changed);
    }
    let question = Question::Moment(MomentRequest::Pin { cut, groups });
    ask_while_up(node, holder, &question, PINNING_TIME).await.unwrap_or(Err(Obstacle::Changed))
}
