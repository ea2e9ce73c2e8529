//! When the faults of machines, links and regions strike.
//!
//! While callers work, three sequences of faults run side by side. One has outages, with calm times
//! between them so that most calls succeed. The second changes leaders and regions, and the third
//! fills the outboxes.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    time::Duration,
};

use consensus_core::client::Admin;
use tokio::{
    sync::Notify,
    task::JoinHandle,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{options::Fault, programs::TURN, story::Subject, world::World};
use crate::{
    base::{
        error::{Code, Error, Result},
        runtime::join_all,
    },
    config::sharding::{family_of, is_split_off},
    node::regions::{
        splitting::{merge_region, split_region},
        summary::describe_regions,
    },
    testing::simulator::{
        faults::{self, Cluster, Outage},
        machines::Machines,
        platform::spawn,
        random::Random,
    },
};

/// Crashes are the most likely to show a bug of a program, so they are listed twice.
const OUTAGES: [Fault; 8] = [
    Fault::Crash,
    Fault::Crash,
    Fault::Partition,
    Fault::SlowLink,
    Fault::Pause,
    Fault::DiskFull,
    Fault::SlowDisk,
    Fault::ClockJump,
];
const CHANGES: [Fault; 4] = [Fault::Snapshot, Fault::Election, Fault::Split, Fault::Merge];

/// How long a change of a leader or a region may take before the next one begins.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Storm {
    /// How many calls of `callers` and `run_for` are in progress.
    users: Cell<usize>,
    pub(super) has_been_on: Cell<bool>,
    /// The tasks with the outages, the changes and the full outboxes.
    sequences: RefCell<[Option<JoinHandle<()>>; 3]>,
    healed: Notify,
    /// When the last of the late replies arrives.
    pub(super) last_reply_at: Cell<Option<Instant>>,
    /// The groups, families and sinks whose messages the test holds back.
    pub(super) held_recipients: RefCell<BTreeSet<String>>,
}

/// New faults begin for as long as this exists.
pub(super) struct StormGuard<'a>(&'a Storm);

impl Drop for StormGuard<'_> {
    fn drop(&mut self) {
        self.0.users.update(|users| users - 1);
    }
}

impl Storm {
    pub(super) fn is_on(&self) -> bool {
        self.users.get() > 0
    }

    /// Waits for the end of a fault, which comes early if the test heals all faults.
    pub(super) async fn sleep_unless_healed(&self, duration: Duration) {
        if !duration.is_zero() {
            timeout(duration, self.healed.notified()).await.ok();
        }
    }
}

impl World {
    pub(super) fn fault(&self, kind: Fault, subject: &[u8], thousandths: u64) -> Option<Random> {
        self.choices.borrow_mut().fault(kind, subject, thousandths)
    }

    pub(super) fn begin_storm<'a>(self: &'a Rc<Self>) -> StormGuard<'a> {
        self.storm.users.update(|users| users + 1);
        self.storm.has_been_on.set(true);
        let mut sequences = self.storm.sequences.borrow_mut();
        for (task, kinds) in
            sequences.iter_mut().zip([&OUTAGES[..], &CHANGES, &[Fault::FullOutbox]])
        {
            if task.as_ref().is_none_or(JoinHandle::is_finished) {
                *task = Some(spawn(Rc::clone(self).cause_faults(kinds)));
            }
        }
        StormGuard(&self.storm)
    }

    /// Ends all faults, and starts the nodes that are down.
    pub(super) async fn heal(self: &Rc<Self>) {
        // A task that gets a late reply must still be able to act on it.
        if let Some(arrival) = self.storm.last_reply_at.take() {
            sleep_until(arrival + TURN).await;
        }
        self.storm.healed.notify_waiters();
        self.storm.held_recipients.take();
        self.outboxes.are_recipients_down.set(false);
        self.machines.network.heal();
        for host in self.nodes().into_iter().filter_map(|node| self.live_host(node)) {
            host.process.run_state.resume();
        }
        // A node may be in the middle of its update.
        let has_outage = || {
            let [outages, ..] = &*self.storm.sequences.borrow();
            outages.as_ref().is_some_and(|task| !task.is_finished())
        };
        while !self.storm.is_on() && has_outage() {
            sleep(TURN).await;
            self.storm.healed.notify_waiters();
        }
        for node in self.nodes() {
            self.restart_node(node).await;
        }
    }

    async fn cause_faults(self: Rc<Self>, sequence: &'static [Fault]) {
        let mut random = self.stream(&format!("{sequence:?}"));
        let mut kinds = sequence.to_vec();
        kinds.retain(|kind| self.choices.borrow().kinds.contains(kind));
        let mut calm_ms = random.between(50, 1_000);
        while self.storm.is_on() {
            self.storm.sleep_unless_healed(Duration::from_millis(calm_ms)).await;
            calm_ms = random.between(500, 2_500);
            if !self.storm.is_on() {
                return;
            }
            let is_update_due = sequence == OUTAGES && (kinds.is_empty() || random.chance(700));
            if (is_update_due && self.update_next_node().await) || kinds.is_empty() {
                continue;
            }
            let kind = random.pick(&kinds);
            if let Some(details) = self.fault(kind, &[], 1_000) {
                self.strike(kind, details).await;
            }
        }
    }

    /// Causes one fault, and ends it.
    async fn strike(self: &Rc<Self>, kind: Fault, mut random: Random) {
        let node = random.pick(&self.nodes());
        let duration = Duration::from_millis(random.between(200, 2_500));
        let fault = match kind {
            Fault::Crash => faults::Fault::BusyNodeCrash,
            Fault::Partition => faults::Fault::NodeCutOff,
            Fault::SlowLink => faults::Fault::LateFrames,
            Fault::Pause => faults::Fault::Pause,
            Fault::DiskFull => faults::Fault::OneFullDisk,
            Fault::SlowDisk => faults::Fault::SlowDisk,
            Fault::ClockJump => faults::Fault::SmallClockJump,
            Fault::Election | Fault::Split | Fault::Merge => {
                timeout(CHANGE_TIME_MAX, self.change_at_random(kind, random)).await.ok();
                return;
            }
            Fault::Snapshot => {
                self.record("fault", "all nodes take snapshots");
                join_all(self.hosts().iter().map(|host| host.take_snapshots())).await;
                return;
            }
            Fault::FullOutbox => return self.fill_outboxes(duration).await,
            Fault::LateMessage | Fault::LateReply | Fault::LostReply | Fault::RepeatedSink => {
                unreachable!("these strike single calls and messages")
            }
        };
        // A node that has crashed also needs time for its start.
        let duration = if kind == Fault::Crash { duration / 2 } else { duration };
        let outages = fault.draw(&**self, node, &mut random);
        outages.iter().for_each(|outage| outage.begin(&**self, duration));
        self.storm.sleep_unless_healed(duration).await;
        if kind == Fault::Partition {
            self.record("cluster", "all links work again");
        }
        outages.iter().for_each(|outage| outage.end(self));
    }

    /// Crashes a node, which stays down until the test starts it or heals all faults.
    pub(super) fn crash(&self, node: u64) {
        Outage::Crash { node, loses_power: false }.begin(self, Duration::MAX);
    }

    pub(super) fn isolate(&self, node: u64) {
        Outage::isolation(self, node).begin(self, Duration::MAX);
    }

    pub(super) fn pause(&self, node: u64, duration: Duration) {
        if self.live_host(node).is_some() {
            Outage::Pause { node }.begin(self, duration);
        }
    }

    /// Changes a leader or a region. Nothing happens if there is none, or if it refuses.
    async fn change_at_random(&self, kind: Fault, mut random: Random) -> Option<()> {
        let node = self.any_host(&mut random)?.shared();
        let mut groups = Vec::from_iter(node.groups.all().into_values());
        groups.retain(|group| !group.is_eventual() && group.is_routed());
        random.shuffle(&mut groups);
        if kind == Fault::Election {
            // Elections matter most where the leader runs the program's code.
            let runs_code = groups
                .iter()
                .find(|group| group.log.status.has_singletons() || group.kind.keeps_sagas);
            let group = runs_code.filter(|_| random.chance(700)).or_else(|| groups.first())?;
            return self.elect(&group.name).await.ok();
        }
        let split_off = groups.iter().find(|group| is_split_off(&group.name));
        if let Some(region) = split_off.filter(|_| kind == Fault::Merge) {
            return self.merge(&region.name).await.ok();
        }
        // Without a region to merge, a split prepares the next merge.
        if !self.plan.options.faults.contains(&Fault::Split) {
            return None;
        }
        let family = family_of(&groups.iter().find(|group| group.is_placed())?.name)?;
        let mut states = Vec::from_iter(self.story.subjects());
        random.shuffle(&mut states);
        let Subject { key, .. } = states.into_iter().find(|state| state.name == family)?;
        self.split(family, &key?).await.ok()
    }

    /// Gives another leader to the groups whose singletons a node runs.
    pub(super) async fn depose_singletons_of(self: Rc<Self>, node: u64) {
        let Some(host) = self.started_host(node) else { return };
        for (name, group) in host.shared().groups.all() {
            if group.log.status.has_singletons()
                && group.status().leader == Some(group.identity.node)
            {
                self.elect(&name).await.ok();
            }
        }
    }

    pub(super) async fn elect(&self, group: &str) -> Result {
        self.record("fault", format!("{group} is to get another leader"));
        let group = self.operator()?.shared().catalog.group(group)?;
        group.admin(Admin::Transfer { to: None }, None).await.map(drop)
    }

    pub(super) async fn split(&self, family: &str, key: &str) -> Result {
        self.record("fault", format!("{family} is to be split at {key:?}"));
        let host = self.operator()?;
        let node = host.shared();
        let family = family.to_owned();
        let key = key.to_owned();
        let split = host.process.run(async move { split_region(&node, &family, Some(&key)).await });
        split.await.ok_or_else(no_node)?.map(drop)
    }

    /// Merges a region of a family that was split off.
    pub(super) async fn merge_in(&self, family: &str) -> Result {
        let regions = describe_regions(&self.operator()?.shared(), None).regions;
        let region = regions.iter().find(|region| {
            region.serves && is_split_off(&region.name) && family_of(&region.name) == Some(family)
        });
        let message = format!("{family:?} has no region that was split off; split it first");
        self.merge(&region.ok_or_else(|| Error::new(Code::BadChange, message))?.name).await
    }

    async fn merge(&self, region: &str) -> Result {
        self.record("fault", format!("{region} is to be merged"));
        let host = self.operator()?;
        let node = host.shared();
        let region = region.to_owned();
        let merge = host.process.run(async move { merge_region(&node, &region).await });
        merge.await.ok_or_else(no_node)?.map(drop)
    }

    /// Returns the node that takes an operator's request.
    fn operator(&self) -> Result<Rc<super::world::Host>> {
        self.any_host(&mut self.stream("operator")).ok_or_else(no_node)
    }
}

impl Cluster for World {
    fn machines(&self) -> &Machines {
        &self.machines
    }

    fn nodes(&self) -> Vec<u64> {
        Self::nodes(self)
    }

    /// Returns the default. A program that changes the setting meets the same faults.
    fn election_timeout(&self) -> Duration {
        Duration::from_secs(1)
    }

    /// Returns a node on which a caller is in the middle of its work.
    fn busy_node(&self, random: &mut Random) -> Option<u64> {
        let mut hosts = self.hosts();
        random.shuffle(&mut hosts);
        hosts.iter().find(|host| host.busy_callers.get() > 0).map(|host| host.id)
    }

    fn restart(self: &Rc<Self>, node: u64) {
        self.start_node(node);
    }

    fn report_fault(&self, text: String) {
        self.record("fault", text);
    }
}

fn no_node() -> Error {
    Error::stopping(consensus_core::Outcome::Unknown)
}
