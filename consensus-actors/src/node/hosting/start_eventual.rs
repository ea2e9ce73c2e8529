//! Starts an eventual group: the replica of its data, and the small Raft log beside it.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use consensus_core::{
    GroupId, Index, LogConfig, LogProtocol,
    codec::Decode,
    eventual::{Config, Effect, Input, JournalRecord, Machine, Members, Metadata, Replica, Writer},
    internal::{FieldTypes, check_field_types},
    raft::Raft,
};
use tokio::{sync::oneshot, time::sleep};

use super::{
    node_actor::{NodeActor, Started},
    start_group::{NewGroup, damaged_journal_error, other_protocol_error, version_max},
};
use crate::{
    base::{
        error::{Code, Error, Result},
        runtime,
    },
    config::{
        protocols::Protocol,
        table::{
            CALL_TIME_MAX, CLOCK_ERROR_MAX, DEADLINE, ELECTION_TIMEOUT, IDEMPOTENCY_KEY_LIFETIME,
            IDEMPOTENCY_KEYS_MAX, VERSION_MAX,
        },
    },
    group::{
        calls::pending_call::CallSink,
        containment::{CallTracker, Watchdog, Watched},
        eventual::{
            actor::{EventualReplica, Raise, Services, Stop},
            data_id,
            inbox::Inbox,
            request::Addressee,
        },
        hosted::{HostedType, Log},
        registry::Running,
    },
    node::data_directory::open_journal::journal_config,
    replicated::client::Client,
    storage::durable_file::replace_json,
    surroundings::Thread,
};

impl NodeActor {
    /// Checks that a group's data is that of an eventual group if, and only if, its protocol is.
    pub(super) fn check_eventual_data(
        &self,
        name: &str,
        group: GroupId,
        protocol: Protocol,
    ) -> Result {
        let has_records =
            |id| self.recovered.records.get(&id).is_some_and(|records| !records.is_empty());
        let is_other = match protocol {
            Protocol::Eventual => has_records(group) && !has_records(data_id(group)),
            _ => has_records(data_id(group)),
        };
        if is_other { Err(other_protocol_error(name, protocol)) } else { Ok(()) }
    }

    /// Starts an eventual group.
    pub(super) fn start_eventual(
        &mut self,
        machine: Machine,
        mut config: LogConfig,
        NewGroup { name, kind, .. }: NewGroup,
    ) -> Result<Started> {
        let id = config.group;
        let invalid =
            |reason: String| Error::new(Code::Config, format!("group {name:?}: {reason}"));
        self.begin_at_seed::<Raft>(&mut config, &NewGroup::new(&name, kind)).map_err(invalid)?;
        let seed_index = config.restored_index;
        Raft::configure(&config).map_err(|error| invalid(error.to_string()))?;
        // Its actor runs the user's code, which must not delay other groups.
        let thread = self.data.as_ref().map(|_| self.threads.start_for_state()).transpose()?;
        let recovered = self.recover_data(machine, &name, id)?;
        let (inbox, log_slot) = self.start_data(recovered, &name, id, kind.has_keys, thread);
        let new = NewGroup::new(&name, HostedType::of_internal::<Metadata>());
        let log =
            self.start_on_one_slot::<Raft>(config, new).inspect_err(|_| self.groups.stop(&name))?;
        log_slot.set(Arc::clone(&log.inbox) as _).ok();
        if let Some(watchdog) = self.watchdog.clone() {
            inbox.watch_calls(self.watched_data(watchdog, &name, &log));
        }
        let (has_seed, seeded) = oneshot::channel();
        runtime::spawn(follow_log(log.clone(), Arc::clone(&inbox), seed_index, has_seed));
        Ok(Started {
            thread: None,
            protocol: Protocol::Eventual,
            log,
            eventual: Some((inbox, seeded)),
        })
    }

    /// Describes the replica of the data to the watchdog. Its hangs and notices pass for the log's.
    fn watched_data(&self, watchdog: Watchdog, name: &str, log: &Log) -> Watched {
        let settings = self.settings.group(name);
        Watched {
            watchdog,
            tracker: Arc::new(CallTracker::new(Arc::clone(&log.status))),
            node: self.settings.id,
            group: GroupId::named(name),
            name: name.into(),
            links: self.links.clone(),
            platform: Arc::clone(&self.surroundings.platform),
            status: Arc::clone(&log.status),
            election_timeout: settings.get(&ELECTION_TIMEOUT),
            call_time_max: settings.get(&CALL_TIME_MAX),
            is_on_disk: false,
        }
    }

    /// Starts the replica of the data. Also returns the place for the client of its log.
    fn start_data(
        &mut self,
        (core, effects): (Replica, Vec<Effect>),
        name: &str,
        id: GroupId,
        has_keys: bool,
        thread: Option<Thread>,
    ) -> (Arc<Inbox>, Arc<OnceLock<Arc<dyn CallSink>>>) {
        let log = Arc::default();
        let settings = self.settings.group(name);
        let data = data_id(id);
        let deadline = settings.get(&DEADLINE);
        let group = Addressee { id, name: name.into(), has_keys, deadline };
        let services = Services {
            group: group.clone(),
            data,
            clock: self.time.clone(),
            records: self.records.clone(),
            links: self.links.clone(),
            peer_table: self.identity.peer_table.clone(),
            log: Arc::clone(&log),
        };
        let (actor, shared) = EventualReplica::new(core, services);
        let actor = match thread {
            Some(thread) => thread.start_actor(actor),
            None => runtime::start_actor(actor),
        };

        let clock = self.time.clone();
        let fragments = Default::default();
        let inbox =
            Arc::new(Inbox { group, actor: actor.clone().into(), shared, clock, fragments });
        self.records.register(data, Arc::clone(&inbox) as _);
        // The first record of the data precedes that of the log: see `check_eventual_data`.
        let first = effects.into_iter().map(|effect| match effect {
            Effect::Persist { token, record } => (token, record),
            _ => unreachable!("a recovery only writes"),
        });
        if let Some(durable) = self.records.append(data, &first.collect::<Vec<_>>()) {
            inbox.send(Input::Persisted(durable));
        }
        self.groups.connect(data, Arc::clone(&inbox) as _);
        let end_actors = Box::new(move || actor.do_send(Stop));
        let ticks = Arc::clone(&inbox) as _;
        self.groups.start(
            data,
            Running {
                name: name.into(),
                sink: None,
                ticks,
                storage: data,
                replica: None,
                end_actors,
            },
            None,
        );
        (inbox, log)
    }

    /// Rebuilds the replica from its records in the journal. Also returns its first effects.
    fn recover_data(
        &mut self,
        machine: Machine,
        name: &str,
        group: GroupId,
    ) -> Result<(Replica, Vec<Effect>)> {
        let mut config = Config::new(self.settings.id, group, Writer(self.draw()?), machine);
        let settings = self.settings.group(name);
        config.founders = Members::from(&self.first_members(name).unwrap_or_default()).voters;
        config.retry_after = settings.get(&ELECTION_TIMEOUT) / 4;
        config.sync_every = settings.get(&ELECTION_TIMEOUT);
        config.clock_error_max = settings.get(&CLOCK_ERROR_MAX);
        config.key_lifetime = settings.get(&IDEMPOTENCY_KEY_LIFETIME);
        if !settings.is_default(&IDEMPOTENCY_KEYS_MAX) {
            config.keys_max =
                usize::try_from(settings.get(&IDEMPOTENCY_KEYS_MAX)).unwrap_or(usize::MAX);
        }
        config.segment_bytes = journal_config(&self.settings).segment_bytes();
        config.version_max = version_max(settings.find(&VERSION_MAX));

        let data = data_id(group);
        let found = self.recovered.records.get(&data).into_iter().flatten();
        let records =
            found.map(|(token, bytes)| Ok((*token, JournalRecord::decode_all(bytes.clone())?)));
        let records = records.collect::<Result<_, consensus_core::codec::DecodeError>>();
        let records = records.map_err(|error| damaged_journal_error(name, error))?;
        let clocks = (self.time.now(), self.time.wall());
        let mut effects = Vec::new();
        let replica = Replica::recover(config, clocks, records, &mut effects);
        self.check_fields(&replica, name, group)?;
        self.recovered.records.remove(&data);
        Ok((replica, effects))
    }

    /// Refuses a program that has renamed or retyped a field since an earlier start of this node.
    fn check_fields(&self, replica: &Replica, name: &str, group: GroupId) -> Result {
        let Some(data) = &self.data else { return Ok(()) };
        let file = format!("fields-{:016x}.json", group.0);
        let text = data.join(&file).read_text().unwrap_or_default();
        let earlier: FieldTypes = serde_json::from_str(&text).unwrap_or_default();
        let fields = check_field_types(replica, &earlier).map_err(|reason| {
            let message = format!(
                "group {name:?}: {reason}; to go back to an earlier release, or if you do not need \
                 that data, delete {}",
                data.join(&file).display()
            );
            Error::new(Code::Config, message)
        })?;
        if fields == earlier {
            return Ok(());
        }
        // A node with a full disk must still start. Its next start stores the fields.
        if let Err(error) = replace_json(data, &file, &fields) {
            tracing::warn!(group = name, %error, "cannot store the types of the state's fields");
        }
        Ok(())
    }
}

/// Passes the state and the members of the group's log to the replica whenever they change. Drops
/// `has_seed` once it has passed the state at `seed_index`, or the log cannot be read.
async fn follow_log(log: Log, inbox: Arc<Inbox>, seed_index: Index, has_seed: oneshot::Sender<()>) {
    let status = &log.status;
    let mut applied = status.follow_applied();
    let mut members = status.follow();
    let mut has_seed = Some(has_seed);
    loop {
        let is_seeded = status.read().1 >= seed_index || status.release().stopped.is_some();
        let Ok((_, metadata)) = log.replica().copy_state::<Metadata>().await else { return };
        let first = status.first_members().map(Members::from).unwrap_or_default();
        let metadata = metadata.with_first_voters(&first.voters);
        inbox.actor.do_send(Raise(status.versions().framework));
        inbox.send(Input::Metadata(Box::new(metadata), (&status.membership()).into()));
        has_seed.take_if(|_| is_seeded);
        tokio::select! {
            biased;
            _ = applied.recv() => {}
            _ = members.recv() => {}
            () = sleep(Duration::from_millis(100)), if has_seed.is_some() => {}
        }
    }
}

#[diagnostic::do_not_recommend]
impl crate::replicated::Replicated for Metadata {
    type Client = Client<Self>;

    const NAME: &'static str = "eventual-metadata";
}
