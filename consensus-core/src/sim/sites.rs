//! A group whose nodes are far apart, to measure how long the callers at each site wait.

use std::time::Duration;

use super::{
    Change, Ended, Plan, StoreFamily, Workload,
    group::Group,
    journal_disk::CrashKind,
    runner::draw_script,
    script::{PlannedCall, RequestedLevel, Script},
    workload::Body,
    world::World,
};
use crate::{
    base::time::Time,
    contract::{membership::voters::NodeId, read::ReadLevel},
    protocols::{log_protocol::LogProtocol, sim_hooks::fault::Faults},
    state::keyed::ForKey,
};

/// The time for the election, the sessions and the group's version, before the first put.
const START: Duration = Duration::from_secs(10);

/// One node at each site, with a family of [`Store`](super::Store). Timeouts are the defaults of a
/// node, and a sync takes 0.5 ms.
#[derive(Clone, Debug, Default)]
pub struct Sites {
    /// The delay of each link in one direction, by sender and receiver.
    pub delays: Vec<Vec<Duration>>,
    /// The site that leads, if the protocol has a leader.
    pub leader: usize,
    /// The time, the site and the key of each put.
    pub puts: Vec<(Duration, usize, String)>,
    /// When which site crashes for good. Its peers notice only its silence.
    pub crash: Option<(Duration, usize)>,
    /// Whether all commands interfere, if the protocol has no leader.
    pub all_interfere: bool,
}

impl Sites {
    /// Returns how long each put took; `None` for one without a reply.
    ///
    /// # Errors
    /// The invariant that does not hold, or why there cannot be so many sites.
    pub fn run<P: LogProtocol>(&self) -> Result<Vec<Option<Duration>>, String> {
        let end = START * 2 + self.puts.iter().map(|it| it.0).max().unwrap_or_default();
        let plan = Plan::builder().nodes(self.delays.len() as u64).faults(Faults::NONE);
        let plan = plan.duration(end).build().map_err(|it| it.to_string())?;
        let workload: &dyn Workload<_> = &StoreFamily;
        let mut script = draw_script::<P>(&plan, &workload)?;
        self.adjust(&mut script);
        let bodies = Vec::from_iter(script.calls.iter().map(|it| it.body.clone()));
        let mut world =
            World::<P>::new(&plan, script, &workload, Default::default()).map_err(|it| it.what)?;
        let mut crash = self.crash;
        while !world.engine.mended && world.advance().map_err(|it| it.what)? {
            let due = crash.take_if(|(at, _)| world.engine.now >= Time::ZERO + START + *at);
            if let Some(node) = due.and_then(|(_, site)| NodeId::new(site as u64 + 1)) {
                world.crash(node, CrashKind::Power).map_err(|it| it.what)?;
                world.host(node).machine.generation += 1;
            }
        }
        world.check_log().map_err(|it| it.what)?;
        let took = world.engine.operations.all().iter().filter_map(|it| match it.returned {
            Some((_, at, Ended::Ok(_))) => Some((it.body.bytes(), at.since(it.invoked_at))),
            Some(_) | None => None,
        });
        let took = std::collections::BTreeMap::from_iter(took);
        Ok(bodies.iter().take(self.puts.len()).map(|it| took.get(it.bytes()).copied()).collect())
    }

    fn adjust(&self, script: &mut Script) {
        let (it, sites) = (&mut script.environment, 0..self.delays.len());
        let exactly = |microseconds| {
            (Duration::from_micros(microseconds), Duration::from_micros(microseconds))
        };
        (it.election_timeout, it.heartbeat) = (Duration::from_secs(1), Duration::from_millis(100));
        (it.transit, it.sync, it.apply) = (exactly(1), exactly(500), exactly(10));
        (it.append_bytes_max, it.append_window, it.append_window_bytes) =
            (1 << 16, 1 << 10, 1 << 24);
        (it.segment_bytes, it.snapshots.entries, it.snapshots.bytes) = (1 << 20, 100_000, 64 << 20);
        (it.pre_vote, it.check_quorum, it.first_candidate) = (true, true, self.leader as u64 + 1);
        it.delays.clone_from(&self.delays);
        script.serving.all_interfere = self.all_interfere;
        let first = sites.map(|site| (START / 2, site, String::new()));
        let puts = self.puts.iter().map(|(at, site, key)| (START + *at, *site, key.clone()));
        let call = |(number, (at, site, key)): (usize, (Duration, usize, String))| {
            let put = ForKey(key, Change::Put { key: String::new(), value: number.to_string() });
            // A call picks among the nodes that are up.
            let moves = self.crash.is_some_and(|(since, down)| at > START + since && site > down);
            PlannedCall {
                at: Time::ZERO + at,
                body: Body::Command(
                    rmp_serde::to_vec_named(&put).expect("it is plain data").into(),
                ),
                pick: site as u64 - u64::from(moves),
                key: None,
                time_limit: START,
                read_level: RequestedLevel::Level(ReadLevel::Linearizable),
            }
        };
        script.calls = puts.chain(first).enumerate().map(call).collect();
    }
}
