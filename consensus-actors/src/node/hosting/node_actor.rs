//! The actor that starts and ends the actors of groups on the node's thread.

use std::{collections::BTreeMap, sync::Arc};

use actix::{Actor, Addr, Context, Handler, Message};
use consensus_core::{
    GroupId, Index, LogConfig, LogProtocol, Members, Membership, NodeId,
    internal::{Builds, Entropy, withhold_approval},
    journal::Recovered,
    pbft::ByzantineConfig,
};
use tokio::sync::oneshot;

use super::{quorums::QuorumReports, start_group::NewGroup};
use crate::{
    base::{
        abort::AbortOnPanic,
        clock::{Clock, NodeClock},
        error::{Code, Error, Result},
    },
    config::{
        Layers, Settings,
        constants::DIRECTORY,
        protocols::{Protocol, with_protocol},
        table::{CLOCK_ERROR_MAX, IDEMPOTENCY_KEY_LIFETIME, PLACEMENT, PROTOCOL},
    },
    group::{
        calls::pending_call::HostingNode,
        containment::{ProgressFile, Watchdog},
        eventual::inbox::Inbox,
        hosted::{HostedType, Log},
        registry::Groups,
        replica::DiskResources,
        spool::Spool,
        threads::GroupThreads,
        write_pause::WritePause,
    },
    net::transport::{Dispatch, Identity, Links, PeerAuth, Standing},
    node::{
        Shared,
        data_directory::seed::Seed,
        directory::{LocalDirectory, members::first_membership},
        group_config,
    },
    storage::{journal::Records, snapshots::Archive},
    surroundings::{DiskPath, Surroundings, Thread, Workers},
    telemetry::recorder::Metrics,
    transactions::{TransactionServices, atomic_commit::RoleRequests},
};

/// The actor that starts the actors of groups and connects them.
pub(crate) struct NodeActor {
    pub(in crate::node) settings: Settings,
    pub(in crate::node) founders: BTreeMap<NodeId, String>,
    pub(in crate::node) identity: Arc<Identity>,
    pub(in crate::node) seed: Option<Arc<Seed>>,
    pub(in crate::node) data: Option<DiskPath>,
    pub(in crate::node) surroundings: Surroundings,
    pub(in crate::node) write_pause: Arc<WritePause>,
    pub(in crate::node) node: HostingNode,
    pub(in crate::node) spool: Arc<Spool>,
    pub(in crate::node) metrics: Metrics,
    pub(in crate::node) recovered: Recovered,
    pub(in crate::node) records: Records,
    pub(in crate::node) archive: Addr<Archive>,
    pub(in crate::node) workers: Workers,
    pub(in crate::node) standby_workers: Workers,
    pub(in crate::node) disk: DiskResources,
    pub(in crate::node) clock: Addr<Clock>,
    pub(in crate::node) time: NodeClock,
    pub(in crate::node) links: Links,
    pub(in crate::node) dispatch: Dispatch,
    pub(in crate::node) thread: Thread,
    pub(in crate::node) threads: GroupThreads,
    /// `None` in a cluster in memory, all of whose nodes run on one thread.
    pub(in crate::node) watchdog: Option<Watchdog>,
    pub(in crate::node) progress: Option<Arc<ProgressFile>>,
    pub(in crate::node) groups: Arc<Groups>,
    pub(in crate::node) quorums: Arc<QuorumReports>,
    pub(in crate::node) directory: Option<Arc<LocalDirectory>>,
    /// The groups of which the node had records when it started.
    pub(in crate::node) earlier_groups: Vec<GroupId>,
    pub(in crate::node) transactions: Arc<TransactionServices>,
    /// The roles for transactions whose decisions are stored outside of groups.
    pub(in crate::node) commit_roles: Vec<Arc<dyn RoleRequests>>,
}

/// Starts the actors of a group.
pub(super) struct Host {
    pub(super) new: NewGroup,
    pub(super) layers: Layers,
}

/// A group that has started.
pub(in crate::node) struct Started {
    pub(in crate::node) protocol: Protocol,
    pub(in crate::node) log: Log,
    /// The thread for the roles of a region.
    pub(in crate::node) thread: Option<Thread>,
    /// The data of an eventual group. The receiver is ready when it has what a restored cluster
    /// begins with.
    pub(in crate::node) eventual: Option<(Arc<Inbox>, oneshot::Receiver<()>)>,
}

impl Message for Host {
    type Result = Result<Started>;
}

/// Work that starts or ends actors of the framework itself.
struct Run(Work);

type Work = Box<dyn FnOnce(&mut NodeActor) -> Result + Send>;

impl Message for Run {
    type Result = Result;
}

impl Handler<Run> for NodeActor {
    type Result = Result;

    fn handle(&mut self, Run(work): Run, _: &mut Self::Context) -> Result {
        let _guard = AbortOnPanic("node");
        work(self)
    }
}

/// Runs `work` on the node's actor, and returns its result.
pub(in crate::node) async fn on_actor(
    node: &Shared,
    work: impl FnOnce(&mut NodeActor) -> Result + Send + 'static,
) -> Result {
    let done = node.actor.send(Run(Box::new(work))).await;
    done.map_err(|_| Error::stopping(consensus_core::Outcome::NotApplied))?
}

impl Actor for NodeActor {
    type Context = Context<Self>;
}

impl Handler<Host> for NodeActor {
    type Result = Result<Started>;

    fn handle(&mut self, Host { new, layers }: Host, _: &mut Self::Context) -> Self::Result {
        let _guard = AbortOnPanic("node");
        self.groups.excuse_next_tick();
        let name = new.name.clone();
        let group = GroupId::named(&new.name);
        self.groups.check_free(&name)?;
        self.settings.add(&name, layers)?;
        self.check_storage(&new)?;
        if new.family.is_some() {
            return self.start_region(new);
        }
        self.postpone_if_unfit(&name, group);
        let mut config = self.log_config(
            &name,
            self.settings.id,
            self.first_members(&name).unwrap_or_default(),
        )?;
        let invalid =
            |reason: String| Error::new(Code::Config, format!("group {name:?}: {reason}"));
        config.byzantine = self.byzantine_config(new.kind, &name, group).map_err(invalid)?;
        let protocol = self.settings.group(&name).get(&PROTOCOL);
        let machine = protocol.machine_of(new.kind.name, new.kind.merge).map_err(invalid)?;
        protocol.check_effects(new.kind.state.effects).map_err(invalid)?;
        self.check_eventual_data(&name, group, protocol)?;
        if let Some(machine) = machine {
            return self.start_eventual(machine, config, new);
        }
        Ok(Started { protocol, log: self.start_log(config, new)?, eventual: None, thread: None })
    }
}

impl NodeActor {
    /// Starts a replica and the roles of its protocol.
    pub(in crate::node) fn start_log(
        &mut self,
        mut config: LogConfig,
        new: NewGroup,
    ) -> Result<Log> {
        self.groups.excuse_next_tick();
        let settings = self.settings.group(&new.name);
        let placement = settings.get(&PLACEMENT);
        let protocol = settings.get(&PROTOCOL);
        with_protocol!(protocol, P => self.begin_at_seed::<P>(&mut config, &new)).map_err(
            |reason| Error::new(Code::Config, format!("group {:?}: {reason}", new.name)),
        )?;
        match placement.parts() {
            parts @ [_, ..] if protocol == Protocol::MultiPaxos => {
                self.start_on_several_slots(config, parts, new)
            }
            _ => with_protocol!(protocol, P => self.start_on_one_slot::<P>(config, new)),
        }
    }

    /// Lets a group wait if it has never run here, and its settings do not fit the first members that
    /// the directory has chosen. An error would keep the node's other groups from starting.
    fn postpone_if_unfit(&self, name: &str, group: GroupId) {
        if let Some(directory) = &self.directory
            && !self.recovered.records.contains_key(&group)
        {
            directory.forget_origin_if(group, |first| {
                group_config::check_members(&self.settings, name, self.settings.id, first).is_err()
            });
        }
    }

    /// Returns the membership with which this node starts a group; `None` if it must wait for it.
    pub(in crate::node) fn first_members(&self, name: &str) -> Option<Membership> {
        let is_under_pbft =
            name != DIRECTORY && self.settings.group(name).get(&PROTOCOL).is_byzantine();
        match (&self.directory, &self.identity.auth) {
            (_, Some(auth)) if is_under_pbft => Some(self.first_members_under_pbft(auth)),
            (Some(directory), _) => directory.first_members(GroupId::named(name)),
            (None, _) => Some(first_membership(&self.founders)),
        }
    }

    /// Under PBFT, the keys say who the members are. The protocol only checks them against the
    /// founders. A node that waits to be added has none, until its peers prove the change.
    fn first_members_under_pbft(&self, auth: &PeerAuth) -> Membership {
        if self.founders.is_empty() && self.identity.peer_table.standing() == Standing::Member {
            return Members::from_iter(auth.keys().keyring.replicas()).into();
        }
        first_membership(&self.founders)
    }

    /// Returns the configuration of this node's part of a group.
    pub(in crate::node) fn log_config(
        &mut self,
        name: &str,
        member: NodeId,
        first: Membership,
    ) -> Result<LogConfig> {
        let mut config = group_config::log_config(&self.settings, name, member, first);
        config.reads_from = self.draw()? >> 1;
        config.tail_bytes = self.surroundings.limits.tail_bytes;
        Ok(config)
    }

    /// Returns the keys and checks of a group, if its protocol needs them.
    fn byzantine_config(
        &self,
        kind: &HostedType,
        name: &str,
        group: GroupId,
    ) -> Result<Option<ByzantineConfig>, String> {
        let settings = self.settings.group(name);
        let protocol = settings.get(&PROTOCOL);
        if !protocol.is_byzantine() {
            return Ok(None);
        }
        let auth = self.identity.auth.as_ref().ok_or(group_config::KEYS_MISSING)?;
        let keys = auth.keys();
        protocol.check_group(keys.keyring.replicas().len() as u64, kind.trusted_field)?;
        let mut config =
            ByzantineConfig::of_type(kind.state, keys.signer(&self.settings.cluster, group));
        config.history = keys.history;
        if auth.has_unchecked_keys() {
            withhold_approval(&mut config);
        }
        config.epoch_in_force = self.epoch_of_new_groups(auth);
        config.clock_error_max = settings.get(&CLOCK_ERROR_MAX);
        config.key_lifetime = settings.get(&IDEMPOTENCY_KEY_LIFETIME);
        Ok(Some(config))
    }

    /// Returns the epoch in which a group begins if it has no records; `None` for the latest listed
    /// one. The owner may have listed changes that are not made yet, and a replica never goes back.
    fn epoch_of_new_groups(&self, auth: &PeerAuth) -> Option<u64> {
        if auth.has_run_pbft() {
            return Some(auth.keyring_in_force().epoch());
        }
        let of_members = auth.keyring_with(&self.identity.peer_table.peer_ids());
        let keyring = if self.founders.is_empty() {
            let is_member = self.identity.peer_table.standing() == Standing::Member;
            of_members.filter(|_| is_member).unwrap_or_else(|| auth.joining_keyring())
        } else {
            of_members?
        };
        // The file of a restored cluster may still list the epochs of the old one.
        let is_restored = self.seed.as_ref().is_some_and(|seed| seed.key_epoch.is_some());
        (!is_restored).then(|| keyring.epoch())
    }

    pub(in crate::node) fn draw(&self) -> Result<u64> {
        self.surroundings.platform.random().map_err(|error| {
            Error::new(Code::Disk, format!("cannot draw a random number: {error}"))
        })
    }

    pub(super) fn draw_entropy(&self) -> Result<Entropy> {
        let mut bytes = [0; 32];
        for part in bytes.chunks_mut(size_of::<u64>()) {
            part.copy_from_slice(&self.draw()?.to_le_bytes());
        }
        Ok(Entropy(bytes))
    }

    /// Returns this node's build; `None` in memory, where no other can follow.
    pub(in crate::node) fn builds(&self) -> Result<Option<Builds>> {
        if self.data.is_none() {
            return Ok(None);
        }
        let own = self.surroundings.platform.build()?;
        Ok(Some(Builds { own, replayed: self.settings.replayed_builds() }))
    }

    /// Lets the log of a restored group begin at its seed.
    pub(super) fn begin_at_seed<P: LogProtocol>(
        &mut self,
        config: &mut LogConfig,
        new: &NewGroup,
    ) -> Result<(), String> {
        let Some(seed) = &self.seed else { return Ok(()) };
        if P::BYZANTINE
            && let Some((auth, renewal)) = self.identity.auth.as_ref().zip(seed.key_renewal())
        {
            // A group that the seed lacks may have been deployed long after the restore.
            let has_run = auth.has_run_pbft()
                || self.recovered.records.contains_key(&new.storage())
                || self.seed_of(new).is_none();
            if renewal.is_needed(&auth.keys().history, has_run) {
                return Err(format!(
                    "signatures of another cluster would still be valid in this epoch; run `keys \
                     renew DIR --data {}`, and give its public.json to all nodes and clients",
                    self.settings.data.display()
                ));
            }
        }
        if self.seed_of(new).is_some() {
            config.restored_index = Index(seed.first_index);
            seed.prepend_records::<P>(
                config.membership.clone(),
                self.recovered.records.entry(new.storage()).or_default(),
            );
        }
        Ok(())
    }
}
