//! This node's roles in the numbered sets of acceptors, for decisions and Paxos Commit. It starts,
//! seals and ends them as the [directory](consensus_core::directory) says.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use consensus_core::{
    GroupId, Input, Members, Outcome, Token,
    atomic_commit::{Transactions, paxos_commit},
    decisions::{DECISIONS_MAX, Name},
    directory::{DecisionVote, Directory, Rank, Votes},
};
use tokio::sync::Notify;

use super::roles::DecisionWaiters;
use crate::{
    base::{
        error::{Code, Error, Result},
        hidden::hidden,
        sync::lock,
    },
    config::{choices::DecisionProtocol, table::DECISIONS_PROTOCOL},
    group::role_slot::{InputSink, RoleSlot},
    node::{
        Shared,
        data_directory::seed::Seed,
        directory::{LocalDirectory, members::known_members, requests::confirm_lost_acceptors},
        hosting::node_actor::{NodeActor, on_actor},
    },
    transactions::CommitProtocol,
};

/// Returns the id that messages and the journal use for a protocol in a set of acceptors.
pub(crate) fn id_in_set(protocol: GroupId, set: u64) -> GroupId {
    if set == 0 { protocol } else { GroupId::named(&format!("{:016x}/{set}", protocol.0)) }
}

/// Returns the id under which a node lists `decisions.protocol` among the protocols of its groups.
pub(in crate::node) fn protocol_id() -> GroupId {
    GroupId::named("/decisions.protocol")
}

/// The sets of acceptors, as this node knows them.
pub(crate) struct AcceptorSets {
    seed: Option<Arc<Seed>>,
    sets: SharedSets,
    /// The decisions of all sets that this node knows of.
    names: Mutex<BTreeSet<Name>>,
    /// Notifies callers that [`AcceptorSets::route`] may have changed.
    pub(in crate::node) changed: Notify,
}

hidden!(SharedSets: Mutex<Sets>);

#[derive(Default)]
struct Sets {
    /// The roles by the number of their set.
    roles: Vec<Roles>,
    /// The roles of all earlier sets are sealed.
    first_open: u64,
    /// The state of the directory that the roles follow.
    state: Option<Arc<Directory>>,
}

#[derive(Clone)]
struct Roles {
    /// `None` unless this node is an acceptor of the set, and the set is the present one.
    decisions: Option<Arc<DecisionWaiters>>,
    /// Every node may have participants.
    commits: Arc<RoleSlot<Transactions<paxos_commit::Role>>>,
}

/// Where a decision is made.
pub(in crate::node) enum Route {
    Decided(Bytes),
    Here(Arc<DecisionWaiters>),
    /// This node is no acceptor of an open set.
    Elsewhere,
}

impl AcceptorSets {
    pub(in crate::node) fn new(seed: Option<Arc<Seed>>) -> Self {
        let restored = seed.iter().flat_map(|seed| seed.decisions.keys());
        let names = Mutex::new(restored.map(|name| name.as_str().into()).collect());
        Self { seed, sets: Mutex::new(Sets::default()).into(), names, changed: Notify::new() }
    }

    pub(in crate::node) fn route(&self, name: &str) -> Route {
        let sets = lock(&self.sets);
        let restored = self.seed.as_ref().and_then(|seed| seed.decisions.get(name));
        if let Some(value) =
            restored.or_else(|| sets.state.as_ref()?.acceptors().values().get(name))
        {
            return Route::Decided(value.clone());
        }
        let open =
            sets.roles.get(sets.first_open as usize).and_then(|roles| roles.decisions.clone());
        open.map_or(Route::Elsewhere, Route::Here)
    }

    pub(crate) fn add_names(&self, names: impl Iterator<Item = Name>) {
        lock(&self.names).extend(names);
    }

    /// Returns the names of the decisions; `None` if those of earlier sets are not known yet.
    pub(crate) fn names(&self) -> Option<Vec<Name>> {
        let sets = lock(&self.sets);
        (sets.first_open == 0 || sets.state.is_some())
            .then(|| lock(&self.names).iter().cloned().collect())
    }

    pub(super) fn has_room_for(&self, name: &str) -> bool {
        let names = lock(&self.names);
        names.len() < DECISIONS_MAX || names.contains(name)
    }

    /// Stops the roles for decisions.
    pub(in crate::node) fn close(&self) {
        let roles = std::mem::take(&mut lock(&self.sets).roles);
        for decisions in roles.into_iter().filter_map(|roles| roles.decisions) {
            decisions.close();
        }
    }
}

impl NodeActor {
    /// Starts a founder's roles in the first set, unless it is sealed. Other sets wait for the
    /// directory.
    pub(in crate::node) fn start_first_acceptors(&mut self, shared: &Arc<AcceptorSets>) -> Result {
        let protocol = self.settings.get(&DECISIONS_PROTOCOL);
        self.identity.peer_table.record_protocol(protocol_id(), protocol.name());
        let first_open =
            self.directory.as_ref().map_or(0, |directory| directory.store.read().first_open_set);
        lock(&shared.sets).first_open = first_open;
        self.check_decision_protocol(first_open)?;
        self.check_decision_protocol(first_open.saturating_sub(1))?;
        let founders: Members = self.founders.keys().copied().collect();
        if first_open == 0 && founders.is_voter(self.settings.id) {
            let roles = self.start_roles(shared, 0, &founders, false)?;
            lock(&shared.sets).roles.push(roles);
            self.transactions.set_paxos_commit_home(Some(CommitProtocol::PaxosCommit.home()));
        }
        Ok(())
    }

    /// `members` is empty if the set has ended or is unknown.
    fn start_roles(
        &mut self,
        shared: &Arc<AcceptorSets>,
        set: u64,
        members: &Members,
        is_sealed: bool,
    ) -> Result<Roles> {
        let node = self.settings.id;
        let decisions = members.is_voter(node).then(|| self.start_decisions(shared, set, members));
        let decisions = decisions.transpose()?;
        // Sealed roles do not use their acceptors, but a configuration needs one.
        let members = if is_sealed { [node].into_iter().collect() } else { members.clone() };
        let home = id_in_set(CommitProtocol::PaxosCommit.home(), set);
        let roles = Roles { decisions, commits: self.start_commit_roles(home, &members)? };
        if is_sealed {
            roles.seal();
        }
        Ok(roles)
    }

    /// Brings the roles into line with the directory. The seals must be durable already.
    fn update_acceptors(&mut self, shared: &Arc<AcceptorSets>, state: Arc<Directory>) -> Result {
        let wanted = state.acceptors();
        let mut sets = lock(&shared.sets);
        let before = sets.state.replace(Arc::clone(&state));
        let ended_before = before.map_or(0, |directory| directory.acceptors().number());
        shared.add_names(wanted.values().keys().map(|name| name.as_str().into()));
        let first_open = sets.first_open.max(wanted.first_open());
        let to_seal = sets.roles.iter().take(first_open as usize).skip(sets.first_open as usize);
        to_seal.for_each(Roles::seal);
        sets.first_open = first_open;

        let unknown = Members::default();
        let present = wanted.number();
        for set in sets.roles.len() as u64..=present {
            let members = if set == present { wanted.members() } else { &unknown };
            if set < first_open || !members.is_empty() {
                let roles = self.start_roles(shared, set, members, set < first_open)?;
                sets.roles.push(roles);
            }
        }
        for (set, roles) in (0..present).zip(&mut sets.roles).skip(ended_before as usize) {
            let state = Arc::clone(&state);
            drop(
                roles.commits.visit(move |commits| commits.conclude(state.acceptors().committed())),
            );
            roles.commits.send([Input::Tick]);
            if let Some(decisions) = roles.decisions.take() {
                decisions.close();
            }
            for id in DecisionProtocol::ALL.map(|protocol| id_in_set(protocol.group(), set)) {
                self.recovered.records.remove(&id);
                self.records.compact(id, Token(u64::MAX));
            }
        }
        let home = id_in_set(CommitProtocol::PaxosCommit.home(), first_open);
        let is_open = sets.roles.len() as u64 > first_open;
        self.transactions.set_paxos_commit_home(is_open.then_some(home));
        shared.changed.notify_waiters();
        Ok(())
    }
}

impl Roles {
    /// Seals the roles before they handle another input.
    fn seal(&self) {
        drop(self.decisions.as_ref().map(|decisions| decisions.seal()));
        drop(self.commits.visit(Transactions::seal));
    }
}

/// Returns the acceptors of the present set. Without a directory, they are taken to be the voters.
pub(in crate::node) fn present_acceptors(node: &Shared) -> Members {
    let state = node.directory_state();
    let named = state.map(|state| state.acceptors().members().clone());
    named
        .filter(|acceptors| !acceptors.is_empty())
        .unwrap_or_else(|| known_members(node).voters().clone())
}

/// Starts, seals and ends this node's roles, if the directory's acceptors have changed.
pub(in crate::node) async fn follow_acceptors(
    node: &Shared,
    directory: &LocalDirectory,
    state: &Arc<Directory>,
) -> Result {
    let are_lost = confirm_lost_acceptors(node).await;
    node.transactions.set_acceptors_lost(are_lost);
    let followed = lock(&node.acceptors.sets).state.clone();
    if followed.is_some_and(|followed| Arc::ptr_eq(&followed, state)) {
        return Ok(());
    }
    // The directory's records replace those of the ended sets, so they are written first.
    node.records.flush().await;
    let first_open = state.acceptors().first_open();
    if directory.store.read().first_open_set < first_open {
        let store = directory.store.clone();
        let write =
            move || store.change(|file| file.first_open_set = file.first_open_set.max(first_open));
        node.surroundings.platform.unblock(write).await.map_err(|error| {
            Error::new(Code::Disk, format!("cannot record the change of acceptors: {error}"))
        })?;
    }
    let state = Arc::clone(state);
    let acceptors = Arc::clone(&node.acceptors);
    on_actor(node, move |actor| actor.update_acceptors(&acceptors, state)).await
}

/// Returns the votes of this node in a set that it has sealed.
pub(in crate::node) async fn votes(node: &Shared, set: u64) -> Result<Votes> {
    let stopping = || Error::stopping(Outcome::NotApplied);
    let roles = lock(&node.acceptors.sets).roles.get(set as usize).cloned();
    let Some(Roles { decisions: Some(decisions), commits }) = roles else {
        return Err(stopping());
    };
    let mut decisions = decisions.seal().await.map_err(|_| stopping())?;
    // Only the founders have the seed.
    let seed = if set == 0 { node.seed.as_ref() } else { None };
    let restored = seed.into_iter().flat_map(|seed| seed.decisions.clone());
    decisions.extend(restored.map(|(name, value)| DecisionVote {
        name,
        rank: Rank::CHOSEN,
        value,
    }));
    let commits = commits.visit(Transactions::seal).await.map_err(|_| stopping())?;
    let is_fast = node.settings.lock().get(&DECISIONS_PROTOCOL) == DecisionProtocol::FastPaxos;
    Ok(Votes { is_fast, decisions, commits })
}
