//! A group whose nodes are far apart, to measure how long the callers at each site wait.

use std::time::Duration;

use super::{
    runner::draw_script,
    script::{PlannedCall, RequestedLevel, Script},
    world::World,
};
use crate::{
    base::time::Time,
    contract::{membership::voters::NodeId, read::ReadLevel},
    protocols::{log_protocol::LogProtocol, sim_hooks::fault::Faults},
    sim::{
        Change, Ended, Plan, StoreFamily, Workload, common::group::Group,
        node::journal_disk::CrashKind, workloads::workload::Body,
    },
    state::keyed::ForKey,
};

/// The time for the election, the sessions and the group's version, before the first put.
const START: Duration = Duration::from_secs(10);

/// One node at each site, with a family of [`Store`](crate::sim::Store). Timeouts are the defaults
/// of a node, and a sync takes 0.5 ms.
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
        let end = START * 2 + self.puts.iter().map(|(at, ..)| *at).max().unwrap_or_default();
        let plan = Plan::builder().nodes(self.delays.len() as u64).faults(Faults::NONE);
        let plan = plan.duration(end).build().map_err(|error| error.to_string())?;
        let workload: &dyn Workload<_> = &StoreFamily;
        let mut script = draw_script::<P>(&plan, &workload)?;
        self.adjust(&mut script);
        let bodies = Vec::from_iter(script.calls.iter().map(|call| call.body.clone()));
        let mut world = World::<P>::new(&plan, script, &workload, Default::default())
            .map_err(|failure| failure.what)?;
        let mut crash = self.crash;
        while !world.engine.mended && world.advance().map_err(|failure| failure.what)? {
            let due = crash.take_if(|(at, _)| world.engine.now >= Time::ZERO + START + *at);
            if let Some(node) = due.and_then(|(_, site)| NodeId::new(site as u64 + 1)) {
                world.crash(node, CrashKind::Power).map_err(|failure| failure.what)?;
                world.host(node).machine.generation += 1;
            }
        }
        world.check_log().map_err(|failure| failure.what)?;
        let took =
            world.engine.operations.all().iter().filter_map(|operation| match operation.returned {
                Some((_, at, Ended::Ok(_))) => {
                    Some((operation.body.bytes(), at.since(operation.invoked_at)))
                }
                Some(_) | None => None,
            });
        let took = std::collections::BTreeMap::from_iter(took);
        Ok(bodies
            .iter()
            .take(self.puts.len())
            .map(|body| took.get(body.bytes()).copied())
            .collect())
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn adjust(&self, script: &mut Script) {
        let environment = &mut script.environment;
        let sites = 0..self.delays.len();
        let exactly = |microseconds| {
            (Duration::from_micros(microseconds), Duration::from_micros(microseconds))
        };
        environment.election_timeout = Duration::from_secs(1);
        environment.heartbeat = Duration::from_millis(100);
        environment.transit = exactly(1);
        environment.sync = exactly(500);
        environment.apply = exactly(10);
        environment.append_bytes_max = 1 << 16;
        environment.append_window = 1 << 10;
        environment.append_window_bytes = 1 << 24;
        environment.segment_bytes = 1 << 20;
        environment.snapshots.entries = 100_000;
        environment.snapshots.bytes = 64 << 20;
        environment.pre_vote = true;
        environment.check_quorum = true;
        environment.first_candidate = self.leader as u64 + 1;
        environment.delays.clone_from(&self.delays);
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
