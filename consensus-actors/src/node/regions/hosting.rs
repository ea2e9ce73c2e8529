//! Hosts the regions of a family, and starts and ends the actors of their replicas.

use std::sync::{Arc, Mutex};

use consensus_core::{
    GroupId, Membership,
    codec::Encode,
    regions::{HostedFamily, ReplicaId},
    releases::Release,
    replica::AnyReplica,
    spans::Layout,
};

use super::{HostedRegion, Regions, routing};
use crate::{
    base::{
        error::{Code, Error, Result},
        sync::lock,
    },
    config::{
        Choice, Layers,
        choices::Storage,
        sharding::{Sharding, family_of, first_groups, is_split_off},
        table::{IDEMPOTENCY_KEY_LIFETIME, PROTOCOL, REGIONS_REPLICAS, SHARDING, STORAGE},
    },
    group::{
        hosted::Group,
        region::{RegionReplica, ShardedFamily},
        replica::{ProtocolHandle, ReplicaHost},
    },
    node::{
        Shared,
        data_directory::{
            family_file::read_families,
            region_file::{RegionFile, Splits},
        },
        directory::members::known_members,
        group_config,
        hosting::{
            group::HostingPlan,
            node_actor::{NodeActor, on_actor},
            start_group::NewGroup,
            start_region::RegionHost,
        },
    },
    storage::snapshots::Close,
    surroundings::Thread,
};

/// How many entries and bytes of the log stay in memory after a snapshot. A node has many regions,
/// and their snapshots are quickly sent.
const TAIL_ENTRIES: u64 = 32;
const TAIL_BYTES: usize = 8 << 10;

/// Returns the id under which a node lists the layout of a sharded family among its protocols.
pub(crate) fn sharding_id(family: &str) -> GroupId {
    GroupId::named(&format!("/sharding/{family}"))
}

fn refusal(family: &str, reason: &str) -> Error {
    Error::new(
        Code::Config,
        format!("family {family:?} cannot be sharded: {reason}, or leave out `sharding`"),
    )
}

/// Returns the sharding of a family that is about to be hosted. `in_code` is the sharding that the
/// program has set, if any. `Fixed` means unsharded. Once a family is placed, which means sharded
/// for good, the sharding in `regions.json` applies, and a setting that contradicts it is an error.
pub(in crate::node) fn sharding_of(
    node: &Shared,
    name: &str,
    in_code: Option<Sharding>,
    plan: &HostingPlan,
) -> Result<Sharding> {
    if let Some(sharding) = in_code {
        let mut layers = Layers::default();
        layers.set_for_group(name, &SHARDING, sharding)?;
        node.settings.configure(name, layers)?;
    }
    let node_settings = plan.settings()?;
    let settings = node_settings.group(name);
    let placed = placed_sharding(node, name);
    let sharding = match (settings.get(&SHARDING), placed) {
        (Sharding::Fixed, None) => return Ok(Sharding::Fixed),
        (Sharding::Range, None) if was_founded_unsharded(node, name) => {
            return Err(refusal(name, "only a new family can use range; set `sharding` to hash"));
        }
        (configured, Some(placed)) if configured != placed && !settings.is_default(&SHARDING) => {
            let message = format!(
                "family {name:?} is sharded, which cannot be undone or changed; set `sharding` \
                 to {}",
                placed.name()
            );
            return Err(Error::new(Code::Config, message));
        }
        (_, Some(placed)) => placed,
        (configured, None) => configured,
    };
    // A cluster in memory always has keys, in case that a group uses PBFT.
    let has_keys = node.identity.auth.is_some() && !node.is_in_memory();
    group_config::check_sharding(&node_settings, name, has_keys)
        .map_err(|reason| refusal(name, reason))?;
    Ok(sharding)
}

/// Returns the sharding that `regions.json` has for a family.
fn placed_sharding(node: &Shared, family: &str) -> Option<Sharding> {
    let file = node.regions.as_ref()?.file();
    match file.families.get(family)? {
        Layout::Range => Some(Sharding::Range),
        Layout::Hash | Layout::Partition => Some(Sharding::Hash),
    }
}

fn was_founded_unsharded(node: &Shared, family: &str) -> bool {
    let Some(regions) = &node.regions else { return false };
    let Ok(group_counts) = read_families(&regions.data) else {
        return false;
    };
    group_counts.get(family).is_some_and(|count| has_begun(node, family, *count as usize))
}

/// Returns what the regions of a family share, including the description that this node reports to
/// its peers. Returns `None` if the family is not sharded, or if the cluster is in memory and so
/// has no regions.
pub(in crate::node) fn sharded_family(
    node: &Shared,
    name: &str,
    sharding: Sharding,
    groups: usize,
    plan: &HostingPlan,
) -> Result<Option<Arc<ShardedFamily>>> {
    let Some(regions) = &node.regions else { return Ok(None) };
    if sharding == Sharding::Fixed {
        return Ok(None);
    }
    let node_settings = plan.settings()?;
    let settings = node_settings.group(name);
    let state = plan.kind.state;
    let release = Release::of_type(state, state.program)
        .with_key_lifetime(settings.get(&IDEMPOTENCY_KEY_LIFETIME))
        .with_build(Some(node.surroundings.platform.build()?), state)
        .with_framework(node.surroundings.limits.framework_version);
    // The family is sharded for good only once all members report the same `layout`.
    let report = HostedFamily {
        layout: format!(
            "--sharding {} --groups {groups} --protocol {}",
            sharding.name(),
            settings.get(&PROTOCOL).name()
        ),
        replicas: settings.get(&REGIONS_REPLICAS) as usize,
        versions: release.versions(),
        release: release.encoded().into(),
    };
    let is_placed = regions.file().families.contains_key(name).into();
    let layout = if sharding == Sharding::Range { Layout::Range } else { Layout::first_of(state) };
    let is_on_disk = settings.get(&STORAGE) == Storage::Disk;
    Ok(Some(Arc::new(ShardedFamily {
        name: name.to_owned(),
        report,
        layout,
        is_placed,
        is_on_disk,
    })))
}

/// Hosts a group as a region of `family`, and starts its replica if this node has one.
pub(in crate::node) async fn host_region(
    node: &Shared,
    plan: HostingPlan,
    family: &Arc<ShardedFamily>,
) -> Result<Arc<Group>> {
    let started = plan.start(Some(Arc::clone(family))).await?;
    add_region(node, &started.group, Arc::clone(family), started.thread.clone()).await?;
    Ok(started.publish(node))
}

async fn add_region(
    node: &Shared,
    group: &Arc<Group>,
    family: Arc<ShardedFamily>,
    thread: Option<Thread>,
) -> Result {
    let Some(regions) = &node.regions else { return Ok(()) };
    let id = GroupId::named(&group.name);
    if !is_split_off(&group.name) {
        // Lists the root among the hosted groups, even if it has no replica here. This comes first,
        // since the table ignores updates after `PeerTable::add_region`.
        node.identity.peer_table.update_membership(id, &Membership::default());
    }
    if family.is_placed() {
        // The driver chooses the members, so they say nothing about who is in the cluster.
        node.identity.peer_table.add_region(id);
    }
    let region = Arc::new(HostedRegion {
        id,
        group: Arc::clone(group),
        family,
        thread,
        changes: regions.changes.clone(),
        state: Mutex::default(),
    });
    lock(&regions.hosted).insert(id, Arc::clone(&region));
    let regions = Arc::clone(regions);
    on_actor(node, move |actor| actor.update_replica(&regions, &region)).await
}

/// Hosts the regions that were split off in a family, as `splits` lists them. A node hosts every
/// region, even without a replica of it, so that it can forward the region's calls.
pub(super) async fn host_new_regions(
    node: &Shared,
    regions: &Regions,
    family: &Arc<ShardedFamily>,
    splits: &Splits,
) -> Result {
    for name in splits.regions.keys() {
        let is_new = family_of(name) == Some(&family.name)
            && node.groups.name(GroupId::named(name)).is_none();
        if !is_new {
            continue;
        }
        let plan =
            lock(&regions.plans).get(&family.name).map(|plan_group| plan_group(name.clone()));
        if let Some(plan) = plan {
            host_region(node, plan, family).await?;
        }
    }
    Ok(())
}

/// Completes the hosting of a family whose roots, the regions with which it began, are hosted. It
/// hosts the regions that were split off, and keeps `plan` to host those of later splits. From then
/// on, this node's reports list the family.
pub(in crate::node) async fn add_sharded_family(
    node: &Shared,
    family: Arc<ShardedFamily>,
    plan: super::PlanGroup,
) -> Result {
    let members = known_members(node);
    if let Some(witness) = members.members().find(|member| members.is_witness(*member))
        && !family.is_placed()
    {
        return Err(refusal(
            &family.name,
            &format!("{witness} is a witness, which holds no replicas; remove it first"),
        ));
    }
    // Before the cluster adds a node, it compares this record with its own layout.
    node.identity.peer_table.record_protocol(sharding_id(&family.name), &family.report.layout);
    if let Some(regions) = &node.regions {
        lock(&regions.plans).insert(family.name.clone(), plan);
        host_new_regions(node, regions, &family, &regions.file().splits).await?;
        lock(&regions.families).push(family);
        regions.wake();
    }
    Ok(())
}

/// The replica of a region that must run on this node.
pub(super) struct WantedReplica {
    pub(super) generation: u32,
    first_members: Membership,
}

impl HostedRegion {
    pub(super) fn replica(&self) -> Option<Arc<RegionReplica>> {
        lock(&self.state).replica.clone()
    }

    /// Returns the replica that must run on this node, if any.
    pub(super) fn wanted_replica(&self, regions: &Regions) -> Option<WantedReplica> {
        let unsharded_members = regions.directory.known_first_members(self.id);
        let stored = regions.file().replicas.running(self.id, unsharded_members.is_some())?;
        // A replica of generation 0 is from before its family was sharded.
        let first_members =
            if stored.generation == 0 { unsharded_members? } else { stored.first_members() };
        Some(WantedReplica { generation: stored.generation, first_members })
    }
}

impl RegionHost for HostedRegion {
    fn group(&self) -> &Group {
        &self.group
    }

    fn thread(&self) -> Option<Thread> {
        self.thread.clone()
    }

    fn attach(
        &self,
        id: ReplicaId,
        protocol: Arc<dyn ProtocolHandle>,
        state: Box<AnyReplica>,
        is_restoring: bool,
    ) -> Arc<RegionReplica> {
        let replica = Arc::new(RegionReplica::new(id, protocol, self.changes.clone()));
        let actor = self.group.log.replica();
        let started = Arc::clone(&replica);
        // This address drops mail once the replica has ended, so none reaches a later replica.
        let address = actor.of_replica(&replica);
        actor.run(move |host| host.start_replica(started, address, state, is_restoring));
        lock(&self.state).replica = Some(Arc::clone(&replica));
        replica
    }
}

impl NodeActor {
    /// Connects a starting node to the exchange of reports with its peers. Also frees the journal
    /// records and files of deleted replicas: a deletion is stored in `regions.json` first, so the
    /// previous process may have ended before it freed them.
    pub(in crate::node) fn prepare_regions(&mut self, regions: &Arc<Regions>) {
        regions.links.set(self.links.clone()).ok();
        let report_input = routing::ReportInput(Arc::downgrade(regions));
        self.dispatch.add(routing::address(), Arc::new(report_input));
        let file = regions.file();
        self.groups.set_deleted(file.splits.deleted.clone());
        file.remove_deleted(&regions.data);
        self.release_deleted_records(&file);
    }

    /// Frees the journal records of the deleted replicas that this process has never started.
    pub(super) fn release_deleted_records(&mut self, file: &RegionFile) {
        for storage in self.recovered.records.keys() {
            if file.is_deleted(*storage) {
                self.records.delete(*storage);
            }
        }
        self.recovered.records.retain(|storage, _| !file.is_deleted(*storage));
    }

    /// Ends and starts the replica of a region, as `regions.json` says. If the region has left this
    /// node and returned, it does both: a replica of another generation is a different member, and
    /// must not use the old one's log or state.
    pub(super) fn update_replica(
        &mut self,
        regions: &Regions,
        region: &Arc<HostedRegion>,
    ) -> Result {
        let is_hosted = self.groups.name(region.id).is_some();
        if !is_hosted {
            return Ok(());
        }
        let Group { name, kind, log, .. } = &*region.group;
        let wanted = region.wanted_replica(regions);
        let wanted_generation = wanted.as_ref().map(|wanted| wanted.generation);

        let unwanted = lock(&region.state)
            .replica
            .take_if(|running| Some(running.id.generation) != wanted_generation);
        if let Some(unwanted) = unwanted {
            unwanted.end();
            self.run_without_roles(name, log);
            log.replica().run(ReplicaHost::delete_replica);
            let storage = unwanted.id.storage(region.id);
            self.records.delete(storage);
            self.archive.do_send(Close(storage));
        }
        if let Some(wanted) = wanted
            && region.replica().is_none()
        {
            let id = ReplicaId { node: self.settings.id, generation: wanted.generation };
            let mut config = self.log_config(name, id.member(), wanted.first_members)?;
            config.tail_entries = TAIL_ENTRIES;
            config.tail_bytes = TAIL_BYTES;
            let new = NewGroup {
                region: Some((Arc::clone(region) as _, id)),
                ..NewGroup::new(name, kind)
            };
            self.start_log(config, new)?;
        }
        regions.wake();
        Ok(())
    }
}

/// Returns whether a family is sharded for good, or one of its `groups` was founded. Until then,
/// its number of groups can still be corrected. Without a directory, it always counts as begun.
pub(in crate::node) fn has_begun(node: &Shared, family: &str, groups: usize) -> bool {
    let mut ids = first_groups(family, groups).map(|name| GroupId::named(&name));
    node.regions.as_ref().is_none_or(|regions| {
        regions.file().families.contains_key(family)
            || ids.any(|id| regions.directory.known_first_members(id).is_some())
    })
}
