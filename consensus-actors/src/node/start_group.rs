//! Starts the actors of a group from its records in the journal, and makes the group available to
//! its callers.

use std::sync::Arc;

use actix::{Actor, Arbiter, ArbiterHandle};
use consensus_core::{
    GroupId, LogConfig, LogProtocol, Membership, RecoverError, Token,
    client::{Attempt, Patience},
    codec::Decode,
    multi_paxos::MultiPaxos,
    pbft::Signer,
    replica::Replica as CoreReplica,
    snapshot::Cut,
};

use super::{
    directory::WaitingInput,
    host::{NodeActor, RunningGroup},
    seeding,
};
use crate::{
    Protocol,
    archive::Open,
    client::Client,
    clock,
    config::table::{
        DEADLINE, DIGEST_EVERY, ELECTION_TIMEOUT, HEARTBEAT, HEURISTIC_AFTER, HEURISTIC_DECISION,
        IDEMPOTENCY_KEYS_MAX, OWN_THREAD, PROTOCOL, SNAPSHOT_KEEP, SNAPSHOT_STANDBY, THREADS,
        VERSION_MAX,
    },
    error::{Code, Error, Result},
    group::{
        files,
        placement::{Part, Placement},
        replica::{
            ByzantineContext, DigestFn, ProtocolHandle, Replica, ReplicaContext, SnapshotServices,
        },
        role::{Hosted, HostedLog, Labels, RoleContext},
        role_slot::{InputSink, RoleSlot},
        split_roles::{RecoveredParts, SplitRoles},
        status::GroupStatus,
        threads::start_on,
        wiring::{Channels, GroupEffectSink, GroupInput, StatusPublisher},
    },
    lock::state_schema,
    replicated::Replicated,
    transaction::HostedGroupInfo,
    transport::{Arena, GroupReceiver, directory_id},
};

/// The group's name, and its number.
pub(crate) type GroupName = (String, GroupId);

/// What the start of a group returns: its client and its status.
pub(crate) type Started<S> = (Client<S>, Arc<GroupStatus>);

/// Starts this node's part of a group, for each protocol.
pub(crate) trait StartGroup: HostedLog {
    /// Starts the group. If the roles of the protocol can run separately, `placement` says where
    /// they run.
    fn start_group<S: Replicated>(
        node: &mut NodeActor,
        config: LogConfig,
        placement: Placement,
        name: GroupName,
        arbiter: Option<ArbiterHandle>,
    ) -> Result<Started<S>> {
        let _ = placement;
        node.start_on_one_slot::<S, Self>(config, name, arbiter)
    }
}

/// Returns the highest version of the program that the group may be raised to.
pub(super) fn version_max(set: Option<u64>) -> u32 {
    set.map_or(u32::MAX, |version| u32::try_from(version).unwrap_or(u32::MAX))
}

/// Returns `None` for a state that takes no part in comparisons, so that it is not copied.
fn digest_function<S: Replicated>() -> Option<DigestFn<S>> {
    std::panic::catch_unwind(|| S::default().state_digest()).ok()??;
    Some(|state| Some((state_schema::<S>(), state.state_digest()?)))
}

/// Returns the error for a group whose records in the journal are damaged.
pub(super) fn damaged_journal_error(group: &str, reason: impl std::fmt::Display) -> Error {
    let message = format!(
        "the journal's records of group {group:?} are damaged: {reason}; keep the data directory, \
         and replace this node with a new one"
    );
    Error::new(Code::JournalCorrupt, message)
}

/// Returns the error for a group whose data does not belong to its protocol.
pub(super) fn other_protocol_error(name: &str, protocol: Protocol) -> Error {
    let message = format!(
        "the data of group {name:?} was written by another protocol than {}; set `protocol` to its \
         previous value, since a group with data keeps its protocol, or host the state under \
         another name",
        protocol.name()
    );
    Error::new(Code::Config, message)
}

fn configure<P: LogProtocol>(config: &LogConfig, name: &str) -> Result<P::Config> {
    P::configure(config)
        .map_err(|error| Error::new(Code::Config, format!("group {name:?}: {error}")))
}

/// Returns the configuration of a group that has waited for its first members, if it has. If the
/// settings do not fit these members, the node starts without a membership, and never leads.
fn configure_late<P: LogProtocol>(
    mut config: LogConfig,
    first: Option<Membership>,
    name: &str,
) -> Option<P::Config> {
    config.membership = first?;
    let config = configure::<P>(&config, name);
    config.inspect_err(|error| tracing::error!(%error, "correct the settings, and restart")).ok()
}

/// Starts the roles of a group. It gets the first members, if the group has waited for them.
type StartRoles = Box<dyn FnOnce(Option<Membership>) + Send>;

fn recover_error(group: &str, error: &RecoverError) -> Error {
    if *error != RecoverError::OtherKeys {
        return damaged_journal_error(group, error);
    }
    let message = format!(
        "group {group:?}: {error}; restore the previous public.json, since a group keeps its nodes \
         and its epoch (docs/protocols/pbft.md)"
    );
    Error::new(Code::Config, message)
}

impl NodeActor {
    /// Checks that the group's records in the journal were written by this protocol.
    fn check_protocol<P: HostedLog>(&self, name: &str, group: GroupId) -> Result {
        // One record is enough: all records of a group are of one protocol, since this check
        // refuses any other.
        let first = self.recovered.records.get(&group).and_then(|records| records.first());
        if first.is_some_and(|(_, bytes)| !P::has_written(bytes)) {
            return Err(other_protocol_error(name, self.settings.group(name).get(&PROTOCOL)));
        }
        Ok(())
    }

    /// Returns the records of a group in the journal.
    fn read_records<P: Hosted>(
        &self,
        name: &str,
        group: GroupId,
    ) -> Result<Vec<(Token, P::Record)>> {
        let found = self.recovered.records.get(&group);
        let read = |(token, bytes): &(Token, bytes::Bytes)| {
            let record = P::Record::decode_all(bytes.clone());
            Ok((*token, record.map_err(|error| damaged_journal_error(name, error))?))
        };
        found.into_iter().flatten().map(read).collect()
    }

    /// Rebuilds a group's process from its records in the journal. Also returns the token of the
    /// last one.
    pub(super) fn recover<P: Hosted>(
        &mut self,
        config: P::Config,
        name: &str,
        group: GroupId,
    ) -> Result<(P, Token)> {
        let records = self.read_records::<P>(name, group)?;
        let durable = records.last().map(|(token, _)| *token).unwrap_or_default();
        let process = P::recover(config, self.time.now(), records);
        let process = process.map_err(|error| recover_error(name, &error))?;
        self.recovered.records.remove(&group);
        Ok((process, durable))
    }

    /// Starts a group whose roles share one slot.
    pub(crate) fn start_on_one_slot<S: Replicated, P: HostedLog>(
        &mut self,
        log_config: LogConfig,
        (name, group): GroupName,
        arbiter: Option<ArbiterHandle>,
    ) -> Result<Started<S>> {
        let config = configure::<P>(&log_config, &name)?;
        self.check_protocol::<P>(&name, group)?;
        let signer = P::signer(&config);
        #[cfg(feature = "mutants")]
        let faulty_config = config.clone();
        let (process, durable) = self.recover::<P>(config, &name, group)?;
        let slot = Arc::new(RoleSlot::<P>::empty());
        let cut = process.snapshot();
        let (records, clock) = (self.records.clone(), self.time.clone());
        self.connect(
            Arc::clone(&slot),
            (name, group),
            (arbiter, cut, signer),
            move |first, channels, publisher, labels| {
                let late = configure_late::<P>(log_config, first, &labels.group);
                let late = late.and_then(|config| P::recover(config, clock.now(), Vec::new()).ok());
                let process = late.unwrap_or(process);
                records.register(group, Arc::clone(&slot) as _);
                let arena = Arena::default();
                let sink = Box::new(GroupEffectSink { channels, records, publisher, arena });
                #[cfg(feature = "mutants")]
                let sink = crate::group::faulty::wrap_sink::<P>(labels.node, &faulty_config, sink);
                RoleContext::start(process, slot, clock, durable, sink, labels);
            },
        )
    }

    /// Starts a group of Multi-Paxos whose roles have several slots on this node.
    pub(crate) fn start_on_several_slots<S: Replicated>(
        &mut self,
        (log_config, parts): (LogConfig, &'static [Part]),
        (name, group): GroupName,
        arbiter: Option<ArbiterHandle>,
    ) -> Result<Started<S>> {
        let config = configure::<MultiPaxos>(&log_config, &name)?;
        self.check_protocol::<MultiPaxos>(&name, group)?;
        let records = self.read_records::<MultiPaxos>(&name, group)?;
        let rebuilt = RecoveredParts::recover(&config, parts, &self.time, records);
        let rebuilt = rebuilt.map_err(|error| damaged_journal_error(&name, error))?;
        self.recovered.records.remove(&group);
        let slots = Arc::new(SplitRoles::new(self.settings.id, parts));
        let cut = rebuilt.processes().find_map(LogProtocol::snapshot);
        let (records, clock) = (self.records.clone(), self.time.clone());
        self.connect(
            Arc::clone(&slots),
            (name, group),
            (arbiter, cut, None),
            move |first, channels, publisher, labels| {
                let late = configure_late::<MultiPaxos>(log_config, first, &labels.group);
                let late = late
                    .and_then(|it| RecoveredParts::recover(&it, parts, &clock, Vec::new()).ok());
                let rebuilt = late.unwrap_or(rebuilt);
                slots.start(rebuilt, (channels, records, publisher), &clock, &labels);
            },
        )
    }

    fn byzantine_context(&self, signer: Signer, status: &GroupStatus) -> ByzantineContext {
        status.set_verifier(signer.verifier().clone());
        ByzantineContext { signer, cluster: self.settings.cluster.clone() }
    }

    /// Prepares the files of a group. Returns its first state, if the host must provide it.
    fn prepare_files<S: Replicated>(
        &self,
        name: &str,
        group: GroupId,
        cut: Option<&Cut>,
    ) -> Result<Option<CoreReplica<S>>> {
        let Some(data) = &self.data else { return Ok(None) };
        // A node must start on a full disk, and the name is only for `recover` to show.
        files::add_name(data, name).ok();
        let Some(seed) = self.seed.as_ref().filter(|seed| seed.groups.contains(&group)) else {
            return Ok(None);
        };
        seeding::first_state(seed, data, group, cut).map_err(|error| {
            let file = seed.file_of(group);
            Error::new(
                Code::Backup,
                format!("{name:?} cannot be restored from {}: {error}", file.display()),
            )
        })
    }

    fn replica_context<S: Replicated>(
        &mut self,
        (name, group): (&str, GroupId),
        protocol: Arc<dyn ProtocolHandle>,
        signer: Option<Signer>,
    ) -> Result<ReplicaContext> {
        let first_attempt = Attempt(self.draw()? >> 2);
        let group_status = Arc::new(GroupStatus::new(self.time.clone()));
        let settings = self.settings.group(name);
        let timeout = settings.get(&ELECTION_TIMEOUT);
        Ok(ReplicaContext {
            node: self.settings.id,
            group,
            name: name.into(),
            protocol,
            links: self.links.clone(),
            features: self.features.clone(),
            failure_detector: self.failure_detector.clone(),
            network: Arc::clone(&self.network),
            peer_table: self.peer_table.clone(),
            machine: S::NAME,
            clock: self.time.clone(),
            reports: self.reports.clone(),
            group_status: Arc::clone(&group_status),
            first_attempt,
            patience: Patience { retry_after: timeout, pause: timeout / 10 },
            deadline: settings.get(&DEADLINE),
            snapshot_services: SnapshotServices {
                archive: self.archive.clone(),
                workers: Arc::clone(&self.workers),
            },
            has_standby: settings.get(&SNAPSHOT_STANDBY),
            version_max: version_max(settings.find(&VERSION_MAX)),
            keys_max: usize::try_from(settings.get(&IDEMPOTENCY_KEYS_MAX)).unwrap_or(usize::MAX),
            heartbeat: settings.get(&HEARTBEAT),
            transactions: Arc::clone(&self.transactions),
            heuristic: settings.get(&HEURISTIC_DECISION).after(settings.get(&HEURISTIC_AFTER)),
            is_apart: false,
            data: self.data.clone(),
            write_pause: Arc::clone(&self.write_pause),
            digest_every: settings.get(&DIGEST_EVERY),
            metrics: self.metrics.of_group(name),
            byzantine: signer.map(|signer| self.byzantine_context(signer, &group_status)),
        })
    }

    /// Records the protocol of a program's group, and returns its thread.
    fn place(&mut self, name: &str, group: GroupId) -> Option<ArbiterHandle> {
        if group == directory_id() {
            return None;
        }
        self.peer_table.record_protocol(group, self.settings.group(name).get(&PROTOCOL).name());
        self.threads.assign(self.settings.get(&THREADS) as usize)
    }

    /// Starts the roles of a group, now or when its first members are known.
    fn start_or_wait(
        &self,
        name: &str,
        status: &Arc<GroupStatus>,
        receiver: Arc<dyn GroupReceiver>,
        start: StartRoles,
    ) {
        let (group, status) = (GroupId::named(name), Arc::clone(status));
        let first = self.first_members(group);
        if first.is_none()
            || !self.earlier_groups.is_empty() && !self.earlier_groups.contains(&group)
        {
            status.set_added_later();
        }
        let (dispatch, detector) = (self.dispatch.clone(), self.failure_detector.clone());
        let connect = move |receiver: Arc<dyn GroupReceiver>| {
            dispatch.add(group, Arc::clone(&receiver));
            detector.report_silent_peers(&*receiver);
        };
        let Some(directory) = self.directory.as_ref().filter(|_| first.is_none()) else {
            status.set_first_members(first.unwrap_or_default());
            start(None);
            return connect(receiver);
        };
        self.peer_table.update_membership(group, &Membership::default());
        let has_witnesses = self.settings.group(name).get(&PROTOCOL) != Protocol::MultiPaxos;
        let first = directory.wait(group, has_witnesses);
        let directory = Arc::downgrade(directory);
        connect(Arc::new(WaitingInput { directory, receiver: Arc::clone(&receiver) }));
        crate::runtime::spawn(async move {
            let Ok(first) = first.await else { return };
            status.set_first_members(first.clone());
            start(Some(first));
            connect(receiver);
        });
    }

    /// Starts a group's replica, and then its roles with `start`. Connects them to the links, the
    /// clock and the peer port.
    fn connect<S: Replicated, C: InputSink<Process: HostedLog>>(
        &mut self,
        slot: Arc<C>,
        (name, group): GroupName,
        (arbiter, cut, signer): (Option<ArbiterHandle>, Option<Cut>, Option<Signer>),
        start: impl FnOnce(Option<Membership>, Channels, StatusPublisher, Labels) + Send + 'static,
    ) -> Result<Started<S>> {
        let first_state = self.prepare_files::<S>(&name, group, cut.as_ref())?;
        let context = self.replica_context::<S>((&name, group), Arc::clone(&slot) as _, signer)?;
        let (group_status, label) = (Arc::clone(&context.group_status), Arc::clone(&context.name));
        let settings = self.settings.group(&name);
        let own_thread = settings.get(&OWN_THREAD) && arbiter.is_none();
        let arbiter = match own_thread {
            true => Some(Arbiter::new().handle()),
            false => arbiter,
        };
        let context = ReplicaContext { is_apart: arbiter.is_some(), ..context };
        let (hosted_name, deadline) = (Arc::clone(&label), settings.get(&DEADLINE));
        let (keep, restoring) = (settings.get(&SNAPSHOT_KEEP), cut.is_some());
        let mut replica = Replica::<S>::new(context, restoring, digest_function());
        if let Some(state) = first_state {
            group_status.set_applied(state.applied());
            replica.replica = state;
        }
        let thread = self.place(&name, group);
        let arbiter = arbiter.or_else(|| thread.clone());
        let replica = match &arbiter {
            Some(arbiter) => Replica::start_in_arbiter(arbiter, move |_| replica),
            None => replica.start(),
        };

        let channels = Channels {
            group,
            archive: self.archive.clone(),
            links: self.links.clone(),
            replica: replica.clone().recipient(),
        };
        let (shown_status, peer_table) = (Arc::clone(&group_status), self.peer_table.clone());
        let publisher =
            StatusPublisher { group, group_status: shown_status, peer_table, membership: None };
        let labels = Labels { node: self.settings.id, group: label };
        let receiver = Arc::new(GroupInput {
            slot: Arc::clone(&slot),
            clock: self.time.clone(),
            replica: replica.clone(),
            group_status: Arc::clone(&group_status),
        });
        let start =
            move |first| start_on(thread, move || start(first, channels, publisher, labels));
        self.start_or_wait(&name, &group_status, Arc::clone(&receiver) as _, Box::new(start));

        self.archive.do_send(Open {
            group,
            name: name.as_str().into(),
            keep: usize::try_from(keep).unwrap_or(usize::MAX),
            reports: Arc::clone(&slot) as _,
            listener: Arc::clone(&group_status) as _,
            cut,
            on_restored: Replica::restore_callback(replica.clone()),
        });
        self.clock.do_send(clock::Register(receiver));
        let end_actors = Box::new(move || slot.end_actors());
        self.hosted.push(RunningGroup { id: group, name, end_actors });
        let info = HostedGroupInfo {
            id: group,
            name: hosted_name,
            has_keys: S::HAS_KEYS,
            arbiter: arbiter.or_else(Arbiter::try_current),
            status: Arc::clone(&group_status),
            deadline,
            services: Arc::clone(&self.transactions),
        };
        let client = Client::of_group(replica, info.clone());
        self.transactions.add_group(group, info.name, &client.sink());
        Ok((client, group_status))
    }
}
