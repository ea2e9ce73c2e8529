//! The calls of a transaction, by participant.

use std::{pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    GroupId, WallTime,
    client::Ask,
    internal::{repeats_until_done, scoped_key},
    operation_name,
    replica::with_key_of,
    sorted::SortedMap,
    transaction::{
        CALLS_MAX, Call, PARTICIPANTS_MAX, Participant as ParticipantId, Role, TransactionKey,
    },
};

use super::{
    key::{CallersKey, unchanged_scope},
    participant::{BranchInfo, Participant, Vote},
    procedure::is_procedure,
};
use crate::{
    base::error::{Code, Error, Result},
    config::sharding::{group_name, group_of},
    group::calls::{
        encoding::check_size,
        fence::Fence,
        pending_call::{CallSink, HostedGroupInfo},
    },
};

/// Prepares a branch of a service. The future runs on the thread of the coordinator.
pub(crate) type Prepare =
    Arc<dyn Fn(BranchInfo) -> Pin<Box<dyn Future<Output = Result<Vote>>>> + Send + Sync>;

/// A call of a transaction, before it begins.
#[derive(Clone)]
pub(crate) enum PlannedCall {
    /// A call to a group.
    Group { sink: Arc<dyn CallSink>, ask: Ask },
    /// A branch of a service. A closure has no request.
    Service { name: String, service: Arc<dyn Participant>, prepare: Prepare, request: Bytes },
}

impl PlannedCall {
    pub(crate) fn is_command(&self) -> bool {
        matches!(self, Self::Group { ask: Ask::Command(_) | Ask::Keyed { .. }, .. })
    }
}

/// The receiver of a branch.
#[derive(Clone)]
pub(super) enum Target {
    Group { info: HostedGroupInfo, sink: Arc<dyn CallSink> },
    Service { name: String, service: Arc<dyn Participant>, prepare: Prepare },
}

/// The calls of a transaction to one participant.
#[derive(Clone)]
pub(super) struct Branch {
    pub(super) target: Target,
    /// The calls, empty for a service.
    pub(super) calls: Vec<Call>,
    /// The position of each call in the transaction.
    pub(super) positions: Vec<usize>,
    /// Whether its only call is a procedure. Other calls to the same group have another branch.
    pub(super) is_procedure: bool,
}

impl Branch {
    /// Returns whether a call may read the time, in a group that can take another one's. Under PBFT,
    /// no single node may move a group's time.
    pub(super) fn can_share_time(&self) -> bool {
        let Some(group) = self.group().filter(|_| !self.is_procedure) else { return false };
        let reads_time = |call: &Call| match call {
            Call::Command(command) => {
                operation_name(command).is_none_or(group.state.of_call(command).reads_time)
            }
            Call::Query(_) => false,
        };
        self.calls.iter().any(reads_time)
            && group.status.versions().retimes_branches()
            && group.status.epoch_keys().is_none()
    }

    /// Returns the name of the participant.
    pub(super) fn name(&self) -> &str {
        match &self.target {
            Target::Group { info, .. } => &info.name,
            Target::Service { name, .. } => name,
        }
    }

    /// Returns the id under which the home knows the participant.
    pub(super) fn participant(&self) -> ParticipantId {
        match &self.target {
            Target::Group { info, .. } => ParticipantId::Group(info.id),
            Target::Service { name, .. } => ParticipantId::Service(name.clone()),
        }
    }

    pub(super) fn group(&self) -> Option<&HostedGroupInfo> {
        match &self.target {
            Target::Group { info, .. } => Some(info),
            Target::Service { .. } => None,
        }
    }

    /// Returns the size of the calls.
    pub(super) fn bytes(&self) -> usize {
        self.calls.iter().map(|(Call::Command(bytes) | Call::Query(bytes))| bytes.len()).sum()
    }

    fn only_reads(&self) -> bool {
        matches!(self.target, Target::Group { .. })
            && self.calls.iter().all(|call| matches!(call, Call::Query(_)))
    }
}

/// A group that can store the decision of a transaction.
#[derive(Clone)]
pub(super) struct HomeGroup {
    pub(super) info: HostedGroupInfo,
    pub(super) sink: Arc<dyn CallSink>,
    /// The idempotency key, as this group stores it.
    pub(super) key: Option<TransactionKey>,
}

/// An idempotency key that belongs to the state of one call.
#[derive(Clone)]
pub(super) struct ScopedKey {
    position: usize,
    key: TransactionKey,
}

impl ScopedKey {
    fn new(calls: &[PlannedCall], position: usize, text: &[u8], digest: u128) -> Result<Self> {
        let Some(PlannedCall::Group { sink, ask }) = calls.get(position) else {
            return Err(unchanged_scope());
        };
        let Some(Call::Command(command)) = addressed(&**sink, ask.clone()) else {
            return Err(unchanged_scope());
        };
        let key_of = |state: &[u8]| scoped_key(state, text, digest);
        let key = with_key_of(&command, key_of).unwrap_or_else(|| key_of(&[]));
        Ok(Self { position, key })
    }
}

/// A transaction that is ready to run.
#[derive(Clone)]
pub(crate) struct Plan {
    /// The branches, in the order in which they are locked: services by name, then groups by id. A
    /// procedure comes last.
    pub(super) branches: Vec<Branch>,
    /// The home that the calls choose. With an idempotency key, it is the former home.
    pub(super) home: HomeGroup,
    /// The home that the idempotency key chooses, if that belongs to a family or a group.
    pub(super) key_home: Option<HomeGroup>,
    pub(super) scoped_key: Option<ScopedKey>,
    /// The number of calls.
    pub(super) calls: usize,
    /// Whether it has few enough participants to lock those that are only read.
    pub(super) may_lock_reads: bool,
    /// Whether a refusal is stored under the idempotency key.
    pub(super) is_refusal_final: bool,
    /// The run of a singleton that must still be the latest when the transaction commits.
    pub(super) fence: Option<Arc<Fence>>,
}

impl Plan {
    pub(super) fn has_services(&self) -> bool {
        self.branches.iter().any(|branch| matches!(branch.target, Target::Service { .. }))
    }

    /// Sorts the calls by participant. `default_home` stores the decision if there is no other
    /// group.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] if a call cannot be part of a transaction, and
    /// [`Code::TooLarge`].
    pub(crate) fn new(
        calls: Vec<PlannedCall>,
        key: Option<CallersKey>,
        default_home: Arc<dyn CallSink>,
    ) -> Result<Self> {
        let count = calls.len();
        let is_refusal_final = key.as_ref().is_none_or(|key| !repeats_until_done(&key.text));
        let fence = Fence::current().or_else(|| fence_of_clients(&*default_home, &calls));
        let key = key.map(|key| (key, digest(&calls, true)));
        let scoped_key = match &key {
            Some((CallersKey { text, scope: Some(scope) }, claimed)) => {
                Some(ScopedKey::new(&calls, scope.call, text, *claimed)?)
            }
            Some(_) | None => None,
        };
        let key = key.filter(|(key, _)| key.belongs_to_family());
        let key = key.map(|(key, claimed)| (key.text, claimed, digest(&calls, false)));
        let mut branches = Vec::with_capacity(count.min(PARTICIPANTS_MAX));
        let mut services: SortedMap<String, Branch> = SortedMap::new();
        for (position, call) in calls.into_iter().enumerate() {
            match call {
                PlannedCall::Group { sink, ask } => {
                    let info = group_info(&*sink)?;
                    let call = addressed(&*sink, ask).ok_or_else(foreign_call)?;
                    let sink = group_sink(&info)?;
                    add_call(&mut branches, info, sink, call, position);
                }
                PlannedCall::Service { name, service, prepare, .. } => {
                    let target = Target::Service { name: name.clone(), service, prepare };
                    let branch = Branch {
                        target,
                        calls: Vec::new(),
                        positions: vec![position],
                        is_procedure: false,
                    };
                    if services.insert(name.clone(), branch).is_some() {
                        return Err(Error::two_branches(&name));
                    }
                }
            }
        }
        branches.splice(..0, services.into_values());
        let info = match chosen_home(&branches) {
            Some(info) => info.clone(),
            None => group_info(&*default_home)?,
        };
        check_limits(&branches)?;
        let mut home = HomeGroup { sink: group_sink(&info)?, info, key: None };
        let mut key_home = None;
        // A transaction that changes nothing can be repeated, and needs no fence.
        let changes = !branches.iter().all(Branch::only_reads);
        if let Some((key, digest, former)) = key
            && changes
        {
            let named = branches.iter().filter_map(Branch::group);
            let first = named.min_by_key(|info| family_or_name(info)).unwrap_or(&home.info);
            key_home = Some(home_of_key(first, TransactionKey::claim(&key, digest))?);
            home.key = Some(TransactionKey { key, digest: former });
        }
        Ok(Self {
            may_lock_reads: branches.len() <= PARTICIPANTS_MAX,
            is_refusal_final,
            fence: fence.filter(|_| changes),
            branches,
            home,
            key_home,
            scoped_key,
            calls: count,
        })
    }

    /// Returns what each branch does if `home` stores the decision. If `locks_reads`, groups that
    /// are only read are locked, too.
    pub(super) fn roles(&self, home: GroupId, is_home_busy: bool, locks_reads: bool) -> Vec<Role> {
        let has_procedure = self.procedure_branch().is_some();
        // Reads are otherwise checked while the home is prepared, which a procedure never is.
        let locks_reads = locks_reads && self.may_lock_reads || has_procedure;
        // A home that comes before another locked group is locked in its place, unless it is busy.
        let is_last = (home == self.home.info.id || is_home_busy) && !locks_reads;
        let role = |branch: &Branch| match branch.group() {
            None => Role::Service,
            Some(_) if branch.is_procedure => Role::Procedure,
            Some(_) if branch.only_reads() && !locks_reads => Role::Reader,
            Some(info) if info.id == home && is_last => Role::Home,
            Some(_) => Role::Group,
        };
        self.branches.iter().map(role).collect()
    }

    /// Shortens a timeout to the lifetime of the idempotency key. Another call with that key may
    /// commit meanwhile, and a later attempt of this one would no longer find that out.
    pub(super) fn limit_to_key_lifetime(&self, timeout: Duration) -> Duration {
        let of_scope = self.scope().and_then(|(at, _)| self.branches.get(at)?.group());
        let keepers = self.key_home.iter().map(|home| &home.info).chain(of_scope);
        keepers.map(|group| group.status.key_lifetime()).fold(timeout, Duration::min)
    }

    /// Returns the groups that the transaction calls, and then the home of its key.
    pub(super) fn groups(&self) -> impl Iterator<Item = &HostedGroupInfo> {
        let key_home = self.key_home.as_ref().map(|home| &home.info);
        self.branches.iter().filter_map(Branch::group).chain(key_home)
    }

    pub(super) fn has_key(&self) -> bool {
        self.key_home.is_some() || self.scoped_key.is_some()
    }

    /// Returns the number of the branch that has the scope of the idempotency key, and that key.
    pub(super) fn scope(&self) -> Option<(usize, &TransactionKey)> {
        let ScopedKey { position, key } = self.scoped_key.as_ref()?;
        let at = self.branches.iter().position(|branch| branch.positions.contains(position))?;
        Some((at, key))
    }

    /// Returns the group at which a key with a scope is claimed.
    pub(super) fn group_of_scope(&self) -> Option<HomeGroup> {
        let (at, key) = self.scope()?;
        let group = self.home_at(self.branches.get(at)?.group()?.id)?;
        Some(HomeGroup { key: Some(key.clone()), ..group })
    }

    /// Returns whether some group is only read.
    pub(super) fn has_readers(&self) -> bool {
        self.branches.iter().any(Branch::only_reads)
    }

    /// Returns a group with calls as the home of a transaction whose key does not choose one.
    pub(super) fn home_at(&self, group: GroupId) -> Option<HomeGroup> {
        let Target::Group { info, sink } = &self.branches.get(self.branch_of(group)?)?.target
        else {
            return None;
        };
        Some(HomeGroup { info: info.clone(), sink: Arc::clone(sink), key: None })
    }

    /// Returns the number of a group's branch, if it has calls.
    pub(super) fn branch_of(&self, group: GroupId) -> Option<usize> {
        self.branches.iter().position(|branch| branch.group().is_some_and(|info| info.id == group))
    }

    /// Returns the latest time of `home` and the groups with calls. Each of them refuses a
    /// transaction that has expired by its own time.
    pub(super) fn time(&self, home: &HostedGroupInfo) -> WallTime {
        let times =
            self.branches.iter().filter_map(Branch::group).map(|info| info.status.voter_time());
        times.fold(home.status.voter_time(), WallTime::max)
    }
}

/// Returns the run of a singleton whose client takes part in a transaction.
fn fence_of_clients(home: &dyn CallSink, calls: &[PlannedCall]) -> Option<Arc<Fence>> {
    let of_call = calls.iter().find_map(|call| match call {
        PlannedCall::Group { sink, .. } => sink.fence(),
        PlannedCall::Service { .. } => None,
    });
    home.fence().or(of_call).cloned().map(Arc::new)
}

/// Adds a call to the branch of its group. The branches stay in the order in which they are locked.
pub(super) fn add_call(
    branches: &mut Vec<Branch>,
    info: HostedGroupInfo,
    sink: Arc<dyn CallSink>,
    call: Call,
    position: usize,
) {
    let is_procedure = is_procedure(&info, &call);
    // A service has no id, and so comes before all groups.
    let place_of = |branch: &Branch| (branch.is_procedure, branch.group().map(|group| group.id));
    match branches.binary_search_by_key(&(is_procedure, Some(info.id)), place_of) {
        Ok(at) => {
            branches[at].calls.push(call);
            branches[at].positions.push(position);
        }
        Err(at) => {
            let target = Target::Group { info, sink };
            let branch =
                Branch { target, calls: vec![call], positions: vec![position], is_procedure };
            branches.insert(at, branch);
        }
    }
}

/// The home is the last group that changes, because locks are taken in the order of the groups, and
/// those of the home last.
pub(super) fn chosen_home(branches: &[Branch]) -> Option<&HostedGroupInfo> {
    let last = |reads: bool| branches.iter().rfind(|branch| branch.only_reads() == reads)?.group();
    last(false).or_else(|| last(true))
}

fn check_limits(branches: &[Branch]) -> Result {
    let too_many = |what: &str, count: usize, limit: usize| {
        let message = format!(
            "the transaction has {count} {what}, but the limit is {limit}; split it into several"
        );
        Err(Error::new(Code::TooLarge, message))
    };
    let locks_reads = branches.last().is_some_and(|branch| branch.is_procedure);
    let changing = branches.iter().filter(|branch| locks_reads || !branch.only_reads()).count();
    if changing > PARTICIPANTS_MAX {
        return too_many("participants that change", changing, PARTICIPANTS_MAX);
    }
    branches.iter().try_for_each(|branch| {
        let calls = || format!("calls to {:?}", branch.name());
        if branch.calls.len() > CALLS_MAX {
            return too_many(&calls(), branch.calls.len(), CALLS_MAX);
        }
        check_size(branch.bytes())
            .map_err(|error| error.with_prefix(&format!("in the {}, ", calls())))
    })
}

fn family_or_name(group: &HostedGroupInfo) -> &str {
    group.family().map_or(&group.name, |(family, _)| family)
}

/// Returns the home of an idempotency key: the group `first`, or the group of its family that
/// would have a state with this key.
fn home_of_key(first: &HostedGroupInfo, claim: TransactionKey) -> Result<HomeGroup> {
    let key = String::from_utf8_lossy(claim.claimed().unwrap_or_default());
    let name = first.family().map(|(family, all)| group_name(family, group_of(&key, all), all));
    let id = name.map_or(first.id, |name| GroupId::named(&name));
    // If the first group is gone too, the node has stopped.
    group_sink(first)?;
    let sink = first.services().group(id).ok_or_else(|| {
        Error::new(
            Code::Starting,
            "this node does not host all groups of the family yet; call again",
        )
    })?;
    Ok(HomeGroup { info: group_info(&*sink)?, sink, key: Some(claim) })
}

/// Returns the call that the group receives; `None` if it cannot be part of a transaction.
fn addressed(sink: &dyn CallSink, ask: Ask) -> Option<Call> {
    match sink.address(ask) {
        Ask::Command(command) | Ask::Keyed { command, .. } => Some(Call::Command(command)),
        Ask::Query { query, .. } => Some(Call::Query(query)),
        Ask::Admin(_) => None,
    }
}

pub(super) fn group_info(sink: &dyn CallSink) -> Result<HostedGroupInfo> {
    sink.group().cloned().ok_or_else(foreign_call)
}

/// Returns the receiver of entries of a group. The receiver of a call may add a key to them.
pub(super) fn group_sink(info: &HostedGroupInfo) -> Result<Arc<dyn CallSink>> {
    let sink = info.services().group(info.id);
    sink.ok_or_else(|| Error::stopping(consensus_core::Outcome::NotApplied))
}

pub(super) fn foreign_call() -> Error {
    let message = "a transaction needs calls to groups that are not eventual; their clients must \
                   all come from `node.host` or `node.family`, or all from `connect` with the same \
                   addresses";
    Error::invalid(message)
}

/// Returns a hash of the calls of a transaction. Its idempotency key is valid for them only.
///
/// The hash in a claim names families, and has the requests to services. That at the former home
/// names groups, and lacks these requests.
fn digest(calls: &[PlannedCall], is_claim: bool) -> u128 {
    /// Has room for a short call, with the name of its group.
    const USUAL_CALL_BYTES: usize = 128;
    let mut bytes = Vec::with_capacity(calls.len() * USUAL_CALL_BYTES);
    for call in calls {
        let (name, call) = match call {
            PlannedCall::Group { sink, ask } => {
                let call = match addressed(&**sink, ask.clone()) {
                    Some(Call::Command(bytes) | Call::Query(bytes)) => bytes,
                    None => Bytes::new(),
                };
                let name = sink
                    .group()
                    .map(|info| if is_claim { family_or_name(info) } else { &info.name });
                (name.unwrap_or_default(), call)
            }
            PlannedCall::Service { name, request, .. } => {
                (&**name, if is_claim { request.clone() } else { Bytes::new() })
            }
        };
        for part in [name.as_bytes(), &call] {
            bytes.extend_from_slice(&(part.len() as u64).to_le_bytes());
            bytes.extend_from_slice(part);
        }
    }
    twox_hash::XxHash3_128::oneshot(&bytes)
}
