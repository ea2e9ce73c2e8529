//! Starts the actors of a group from its records in the journal, and makes the group available to
//! its callers.

use std::{any::Any, sync::Arc, time::Duration};

use actix::Arbiter;
use consensus_core::{
    GroupId, Index, LogConfig, LogProtocol, Membership, RecoverError, Token, client::Attempt,
    codec::Decode, multi_paxos::MultiPaxos, pbft::Signer, regions::ReplicaId, server,
    snapshot::Cut, transaction::Action,
};

use super::{node_actor::NodeActor, protocol_filter::ProtocolFilter, start_region::RegionHost};
use crate::{
    base::error::{Code, Error, Result},
    config::{
        choices::Interference,
        constants::{DIRECTORY, directory_id},
        placement::Part,
        protocols::Protocol,
        sharding::{is_split_off, root_id},
        table::{
            CALL_TIME_MAX, CLOCK_SLEW, DEADLINE, DIGEST_EVERY, ELECTION_TIMEOUT, HEARTBEAT,
            HEURISTIC_AFTER, HEURISTIC_DECISION, IDEMPOTENCY_KEY_LIFETIME, IDEMPOTENCY_KEYS_MAX,
            INTERFERENCE, PROTOCOL, SNAPSHOT_KEEP, SNAPSHOT_STANDBY, THREADS, VERSION_MAX,
        },
    },
    group::{
        calls::{pending_call::HostedGroupInfo, task_gate::TaskGate},
        containment::{Progress, Watchdog},
        hosted::{HostedType, Log},
        region::{RegionReplica, ShardedFamily},
        registry::Running,
        replica::{
            ByzantineContext, Inbox, ProtocolHandle, ReplicaContext, ReplicaHandle, ReplicaHost,
            disk::file::SeedPart,
        },
        role::{Hosted, HostedLog, Labels, RoleContext},
        role_slot::{InputSink, RoleSlot},
        split_roles::{RecoveredParts, SplitRoles},
        status::{EpochKeys, GroupStatus},
        threads::start_on,
        wiring::{Channels, GroupEffectSink, GroupInput, StatusPublisher},
    },
    net::transport::{Arena, GroupReceiver},
    node::data_directory::seed::Seed,
    storage::snapshots::Open,
    surroundings::Thread,
    transactions::carry_out,
};

/// The default of `digest_every` on disk, where a digest reads the whole file. It is a multiple of
/// the usual default, so replicas in memory compute a digest at the same entry.
const DIGEST_ON_DISK_EVERY: Duration = Duration::from_secs(24 * 60 * 60);

/// A group that is about to start.
pub(in crate::node) struct NewGroup {
    pub(in crate::node) name: String,
    pub(in crate::node) kind: &'static HostedType,
    pub(in crate::node) family: Option<Arc<ShardedFamily>>,
    /// Set if the group is a hosted region, which now gets this replica.
    pub(in crate::node) region: Option<(Arc<dyn RegionHost>, ReplicaId)>,
}

impl NewGroup {
    pub(in crate::node) fn new(name: &str, kind: &'static HostedType) -> Self {
        Self { name: name.to_owned(), kind, family: None, region: None }
    }

    /// Returns the id of the records and snapshots.
    pub(in crate::node) fn storage(&self) -> GroupId {
        let group = GroupId::named(&self.name);
        self.region.as_ref().map_or(group, |(_, id)| id.storage(group))
    }
}

/// Returns the highest version of the program that the group may be raised to.
pub(super) fn version_max(set: Option<u64>) -> u32 {
    set.map_or(u32::MAX, |version| u32::try_from(version).unwrap_or(u32::MAX))
}

/// Returns whether a state takes part in comparisons. Otherwise it is not copied for them.
fn has_digest(kind: &HostedType) -> bool {
    std::panic::catch_unwind(|| (kind.digest)(kind.state.replica(GroupId(0)).machine()))
        .is_ok_and(|digest| digest.is_some())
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
pub(in crate::node) fn other_protocol_error(name: &str, protocol: Protocol) -> Error {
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

/// Returns the configuration of a group that has waited for its first members, if it has. The group
/// has waited until its settings fit these members.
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
        "group {group:?}: {error}; restore the previous public.json, and make the next one from it \
         with `keys change` (docs/pbft.md#members)"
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
    pub(in crate::node) fn recover<P: Hosted>(
        &mut self,
        config: P::Config,
        name: &str,
        group: GroupId,
    ) -> Result<(P, Token)> {
        let rebuilt = self.rebuild(config, name, group)?;
        self.recovered.records.remove(&group);
        Ok(rebuilt)
    }

    /// Does what [`Self::recover`] does, but keeps the records.
    fn rebuild<P: Hosted>(
        &self,
        config: P::Config,
        name: &str,
        group: GroupId,
    ) -> Result<(P, Token)> {
        let records = self.read_records::<P>(name, group)?;
        let durable = records.last().map(|(token, _)| *token).unwrap_or_default();
        let process = P::recover(config, self.time.now(), records);
        let process = process.map_err(|error| recover_error(name, &error))?;
        Ok((process, durable))
    }

    /// Starts a group whose roles share one slot.
    pub(in crate::node) fn start_on_one_slot<P: HostedLog>(
        &mut self,
        mut log_config: LogConfig,
        new: NewGroup,
    ) -> Result<Log> {
        let subscription =
            if P::FLEXIBLE_QUORUMS { self.prepare_quorums(&mut log_config, &new)? } else { None };
        let name = new.name.clone();
        let group = new.storage();
        let config = configure::<P>(&log_config, &name)?;
        self.check_protocol::<P>(&name, group)?;
        #[cfg(feature = "mutants")]
        let faulty_config = config.clone();
        let (process, durable) = self.rebuild::<P>(config, &name, group)?;
        let signer = process.signer().cloned();
        let slot = Arc::new(RoleSlot::<P>::empty());
        let cut = process.snapshot();
        let records = self.records.clone();
        let clock = self.time.clone();
        let proposer = (Arc::clone(&slot) as Arc<dyn Any + Send + Sync>).downcast();
        let log = self.connect(
            Arc::clone(&slot),
            new,
            cut,
            signer,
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
        )?;
        if let Some(subscription) = subscription {
            let proposer = proposer.expect("only Multi-Paxos has flexible quorums");
            self.follow_quorums(subscription, proposer, &log.status);
        }
        Ok(log)
    }

    /// Starts a group of Multi-Paxos whose roles have several slots on this node.
    pub(super) fn start_on_several_slots(
        &mut self,
        mut log_config: LogConfig,
        parts: &'static [Part],
        new: NewGroup,
    ) -> Result<Log> {
        let subscription = self.prepare_quorums(&mut log_config, &new)?;
        let name = new.name.clone();
        let group = new.storage();
        let config = configure::<MultiPaxos>(&log_config, &name)?;
        self.check_protocol::<MultiPaxos>(&name, group)?;
        let records = self.read_records::<MultiPaxos>(&name, group)?;
        let rebuilt = RecoveredParts::recover(&config, parts, &self.time, records);
        let rebuilt = rebuilt.map_err(|error| damaged_journal_error(&name, error))?;
        let slots = Arc::new(SplitRoles::new(log_config.id, parts, &self.threads)?);
        let cut = rebuilt.processes().find_map(LogProtocol::snapshot);
        let records = self.records.clone();
        let clock = self.time.clone();
        let proposer = slots.proposer();
        let log = self.connect(
            Arc::clone(&slots),
            new,
            cut,
            None,
            move |first, channels, publisher, labels| {
                let late = configure_late::<MultiPaxos>(log_config, first, &labels.group);
                let late = late.and_then(|config| {
                    RecoveredParts::recover(&config, parts, &clock, Vec::new()).ok()
                });
                let rebuilt = late.unwrap_or(rebuilt);
                slots.start(rebuilt, channels, records, publisher, &clock, &labels);
            },
        )?;
        if let Some(subscription) = subscription {
            self.follow_quorums(subscription, proposer, &log.status);
        }
        Ok(log)
    }

    fn byzantine_context(&self, signer: Signer, status: &GroupStatus) -> ByzantineContext {
        // The roles publish the rest as soon as they run.
        status.set_epoch_keys(EpochKeys { signer, proofs: Arc::default(), approved: None });
        ByzantineContext { cluster: self.settings.cluster.clone() }
    }

    /// Returns the seed, if the replica begins with its state.
    pub(super) fn seed_of(&self, new: &NewGroup) -> Option<&Arc<Seed>> {
        let is_founder =
            new.region.as_ref().map_or_else(|| new.family.is_none(), |(_, id)| id.generation <= 1);
        self.seed
            .as_ref()
            .filter(|seed| is_founder && seed.groups.contains(&GroupId::named(&new.name)))
    }

    fn server_config(&mut self, new: &NewGroup, signer: Option<&Signer>) -> Result<server::Config> {
        let first_attempt = Attempt(self.draw()? >> 2);
        let settings = self.settings.group(&new.name);
        let mut config = server::Config::new(
            self.settings.id,
            GroupId::named(&new.name),
            settings.get(&ELECTION_TIMEOUT),
        );
        config.first_attempt = first_attempt;
        config.builds = self.builds()?;
        config.entropy = Some(self.draw_entropy()?);
        config.command_bytes_max = self.surroundings.limits.command_bytes;
        config.framework_version = self.surroundings.limits.framework_version;
        #[cfg(test)]
        {
            config.bug = crate::base::known_bugs::KnownBug::of_core();
        }
        config.checks = crate::base::invariants::checks();
        config.observer = crate::base::simulation::hooks().map(|simulation| simulation.observer());
        config.root = new.family.as_ref().map(|family| (root_id(&new.name), family.layout));
        config.deadline = settings.get(&DEADLINE);
        config.heartbeat = settings.get(&HEARTBEAT);
        config.clock_slew = settings.get(&CLOCK_SLEW) as u8;
        config.version_max = version_max(settings.find(&VERSION_MAX));
        config.key_lifetime = settings.get(&IDEMPOTENCY_KEY_LIFETIME);
        if !new.kind.keeps_sagas || !settings.is_default(&IDEMPOTENCY_KEYS_MAX) {
            config.keys_max =
                usize::try_from(settings.get(&IDEMPOTENCY_KEYS_MAX)).unwrap_or(usize::MAX);
        }
        config.heuristic = settings.get(&HEURISTIC_DECISION).after(settings.get(&HEURISTIC_AFTER));
        // The directory runs under Raft, whatever the protocol of the other groups is.
        config.is_leaderless = new.name != DIRECTORY && settings.get(&PROTOCOL).is_leaderless();
        config.interferes_by_key = config.is_leaderless
            && new.kind.has_keys
            && settings.get(&INTERFERENCE) == Interference::Key;
        config.faulty_max = signer.map(|signer| signer.verifier().keyring().faulty_max());
        if has_digest(new.kind) {
            let is_rare = self.is_on_disk(new) && settings.is_default(&DIGEST_EVERY);
            config.digest_every =
                if is_rare { DIGEST_ON_DISK_EVERY } else { settings.get(&DIGEST_EVERY) };
        }
        Ok(config)
    }

    /// Starts the actor of a group's replica. Also returns the thread for the roles.
    pub(in crate::node) fn start_replica(
        &mut self,
        new: NewGroup,
        protocol: Arc<dyn ProtocolHandle>,
        cut: Option<&Cut>,
        signer: Option<Signer>,
    ) -> Result<(Log, Option<Thread>)> {
        let mut config = self.server_config(&new, signer.as_ref())?;
        let is_on_disk = self.is_on_disk(&new);
        let watchdog = self.watchdog_of(&new);
        config.is_restoring = cut.is_some() || is_on_disk;
        let state =
            self.prepare_files(&new, cut)?.unwrap_or_else(|| new.kind.state.replica(config.group));
        let name = Arc::<str>::from(new.name);
        let kind = new.kind;
        let group = config.group;
        let deadline = config.deadline;

        let thread = self.place(&name, group)?;
        let mut status = GroupStatus::new(self.time.clone());
        status.is_region = new.family.is_some();
        status.interferes_by_key = config.interferes_by_key;
        let settings = self.settings.group(&name);
        let status = Arc::new(status);
        let label = new.family.as_ref().map_or(&*name, |family| &family.name);
        let scan_gate = TaskGate::on_this_runtime(
            self.metrics.of_gate("scan", None),
            Some(self.identity.reports.clone()),
        );
        let context = ReplicaContext {
            node: self.settings.id,
            group,
            name: Arc::clone(&name),
            protocol: Arc::clone(&protocol),
            groups: Arc::downgrade(&self.groups),
            links: self.links.clone(),
            greeted: self.identity.greeted.clone(),
            failure_detector: self.identity.failure_detector.clone(),
            peer_table: self.identity.peer_table.clone(),
            seed_id: self.identity.seed_id.clone(),
            kind,
            clock: self.time.clone(),
            reports: self.identity.reports.clone(),
            group_status: Arc::clone(&status),
            archive: self.archive.clone(),
            workers: Arc::clone(&self.workers),
            standby_workers: (settings.get(&SNAPSHOT_STANDBY) && !is_on_disk)
                .then(|| Arc::clone(&self.standby_workers)),
            disk: is_on_disk.then(|| self.disk.clone()),
            recover: self.recovery_of(group),
            home: thread.clone().unwrap_or_else(|| self.thread.clone()),
            watchdog,
            call_time_max: settings.get(&CALL_TIME_MAX),
            data: self.data.clone(),
            surroundings: self.surroundings.clone(),
            write_pause: Arc::clone(&self.write_pause),
            spool: Arc::clone(&self.spool),
            metrics: self.metrics.of_group(label),
            family: new.family,
            storage: group,
            byzantine: signer.map(|signer| self.byzantine_context(signer, &status)),
        };
        let replica = ReplicaHost::boxed(context, config, state).launch(thread.as_ref())?;
        let info = HostedGroupInfo {
            id: group,
            name,
            state: kind.state,
            has_keys: kind.has_keys,
            #[cfg(feature = "workflows")]
            is_workflow: kind.is_workflow(),
            arbiter: thread.as_ref().map_or_else(Arbiter::try_current, Thread::arbiter),
            status: Arc::clone(&status),
            identity: Arc::clone(&self.identity),
            deadline,
            scan_gate,
            services: Arc::clone(&self.transactions) as _,
            node: Arc::clone(&self.node),
        };
        Ok((Log { inbox: Arc::new(Inbox::new(replica).of_group(info)), protocol, status }, thread))
    }

    /// Returns the watchdog, if the replica takes its turns on the runners. The framework's own
    /// states are small and quick, and save the hand-over.
    fn watchdog_of(&self, new: &NewGroup) -> Option<Watchdog> {
        self.watchdog.clone().filter(|_| self.is_on_disk(new) || !new.kind.state.is_internal)
    }

    /// Returns what finishes the transactions of failed coordinators in a group.
    fn recovery_of(&self, group: GroupId) -> Box<dyn Fn(Action) + Send> {
        let services = Arc::clone(&self.transactions);
        let thread = self.thread.clone();
        Box::new(move |action| {
            let services = Arc::clone(&services);
            thread.start_task(move || carry_out(services, group, action));
        })
    }

    /// Records the protocol of a program's group, and returns its thread.
    fn place(&mut self, name: &str, group: GroupId) -> Result<Option<Thread>> {
        if group == directory_id() {
            return Ok(None);
        }
        if !is_split_off(name) {
            let protocol = self.settings.group(name).get(&PROTOCOL);
            self.identity.peer_table.record_protocol(group, protocol.name());
        }
        Ok(self.threads.assign(self.settings.get(&THREADS) as usize)?)
    }

    /// Starts the roles of a group, now or when its first members are known.
    fn start_or_wait(
        &self,
        name: &str,
        status: &Arc<GroupStatus>,
        receiver: Arc<dyn GroupReceiver>,
        start: StartRoles,
    ) {
        let group = GroupId::named(name);
        let status = Arc::clone(status);
        let first =
            if status.is_region { Some(Membership::default()) } else { self.first_members(name) };
        if first.is_none()
            || !self.earlier_groups.is_empty() && !self.earlier_groups.contains(&group)
        {
            status.set_added_later();
        }

        let directory = match &self.directory {
            Some(directory) if first.is_none() => directory,
            Some(_) | None => {
                status.set_first_members(first.unwrap_or_default());
                start(None);
                return self.groups.connect(group, receiver);
            }
        };
        self.identity.peer_table.update_membership(group, &Membership::default());
        status.set_awaits_roles(true);
        let first = directory.wait(name, &self.settings);
        let groups = Arc::clone(&self.groups);
        groups.connect(group, receiver);
        crate::base::runtime::spawn(async move {
            let Ok(first) = first.await else { return };
            // The group may have been stopped meanwhile.
            if groups.name(group).is_some() {
                status.set_first_members(first.clone());
                start(Some(first));
                status.set_awaits_roles(false);
            }
        });
    }

    /// Starts a group's replica, and then its roles with `start`. Adds the group to the registry.
    fn connect<C: InputSink<Process: HostedLog>>(
        &mut self,
        slot: Arc<C>,
        new: NewGroup,
        cut: Option<Cut>,
        signer: Option<Signer>,
        start: impl FnOnce(Option<Membership>, Channels, StatusPublisher, Labels) + Send + 'static,
    ) -> Result<Log> {
        let name = Arc::<str>::from(&*new.name);
        let group = GroupId::named(&new.name);
        let state = new.kind.state;
        let storage = new.storage();
        let is_on_disk = self.is_on_disk(&new);
        let has_runner = self.watchdog_of(&new).is_some();
        let first_snapshot = self.move_into_memory(&new, cut.clone())?;
        let seed_part = self.seed_part(&new, cut.as_ref());
        let progress = self.progress_of(&new, cut.as_ref());
        let ((log, thread), region) = match &new.region {
            Some((hosted, id)) => {
                let first =
                    self.prepare_files(&new, cut.as_ref())?.unwrap_or_else(|| state.replica(group));
                let replica =
                    hosted.attach(*id, Arc::clone(&slot) as _, first, cut.is_some() || is_on_disk);
                ((hosted.group().log.clone(), hosted.thread()), Some(replica))
            }
            None => (self.start_replica(new, Arc::clone(&slot) as _, cut.as_ref(), signer)?, None),
        };
        let replica = region
            .as_ref()
            .map_or_else(|| log.replica().clone(), |region| log.replica().of_replica(region));
        let unrecorded = first_snapshot.as_ref().filter(|_| first_snapshot != cut);
        prepare_first_load(
            &replica,
            unrecorded.map(|snapshot| snapshot.index),
            seed_part,
            progress,
        );
        let status = || Arc::clone(&log.status);
        let channels = Channels {
            group,
            storage,
            region: region.clone(),
            archive: self.archive.clone(),
            links: self.links.clone(),
            replica: replica.clone(),
            has_runner,
        };
        let publisher = StatusPublisher {
            group,
            group_status: status(),
            peer_table: self.identity.peer_table.clone(),
            auth: self.identity.auth.clone(),
            membership: None,
            region: region.clone(),
        };
        let labels = Labels { node: self.settings.id, group: Arc::clone(&name) };
        let (input, running) = self.inputs(&name, &log, Arc::clone(&slot), region);
        let start =
            move |first| start_on(thread, move || start(first, channels, publisher, labels));
        let input = Arc::new(ProtocolFilter::new(input, self.identity.peer_table.clone()));
        self.start_or_wait(&name, &log.status, input, Box::new(start));
        let snapshots = Open {
            group: storage,
            state,
            name: Arc::clone(&name),
            keep: usize::try_from(self.settings.group(&name).get(&SNAPSHOT_KEEP))
                .unwrap_or(usize::MAX),
            reports: Arc::clone(&slot) as _,
            listener: status(),
            cut: first_snapshot,
            on_disk: is_on_disk.then(|| replica.clone().on_archive_event()),
            on_restored: replica.on_restored(),
        };
        self.groups.start(group, running, Some(snapshots));
        // A start that has failed is tried again, so the records are kept until here.
        self.recovered.records.remove(&storage);
        Ok(log)
    }

    /// Returns the slot in the file `progress` for a replica that runs the user's code.
    fn progress_of(&self, new: &NewGroup, cut: Option<&Cut>) -> Option<Progress> {
        let file = self.progress.as_ref().filter(|_| new.kind.state.runs_user_code())?;
        let records = self.recovered.records.get(&new.storage());
        let has_past = cut.is_some() || records.is_some_and(|records| !records.is_empty());
        file.slot_of(new.storage(), has_past, cut.map_or(Index::ZERO, |cut| cut.index))
    }

    /// Returns what passes the peers' items and the ticks to a group.
    pub(in crate::node) fn inputs<C: InputSink<Process: HostedLog>>(
        &self,
        name: &str,
        log: &Log,
        slot: Arc<C>,
        region: Option<Arc<RegionReplica>>,
    ) -> (Arc<dyn GroupReceiver>, Running) {
        let group = GroupId::named(name);
        let storage = region.as_ref().map_or(group, |region| region.id.storage(group));
        let input = Arc::new(GroupInput {
            slot: Arc::clone(&slot),
            region,
            clock: self.time.clone(),
            replica: log.replica().clone(),
            group_status: Arc::clone(&log.status),
            unreadable_peers: Default::default(),
            release_sent_at: self.time.now().into(),
        });
        let running = Running {
            name: name.into(),
            sink: Some(Arc::clone(&log.inbox) as _),
            ticks: Arc::clone(&input) as _,
            storage,
            replica: Some(log.replica().clone()),
            end_actors: Box::new(move || slot.end_actors()),
        };
        (input, running)
    }
}

/// Tells a new replica what its journal does not say. `unrecorded` is the index of a snapshot that
/// was made from a checkpoint which the journal lacks.
fn prepare_first_load(
    replica: &ReplicaHandle,
    unrecorded: Option<Index>,
    seed: Option<SeedPart>,
    progress: Option<Progress>,
) {
    if let Some(progress) = progress {
        replica.run(|host| host.set_progress(progress));
    }
    if let Some(index) = unrecorded {
        replica.run(move |host| host.server.set_loaded_checkpoint(index));
    }
    if let Some(seed) = seed {
        replica.run(|host| host.set_seed(seed));
    }
}
