//! One node with its disk, and as many groups as the machine has cores. It runs them on one thread,
//! and then on one thread each. Three nodes would use the cores in both cases.

use std::{fs, sync::Arc, thread};

use consensus_actors::{Node, Result};

use crate::{
    cluster::{RunningNode, Setup, run_clients},
    load::{self, Load},
    map::{self, Map},
    report::Report,
};

/// Measures puts. Each group has its own clients, which run on the group's thread.
pub(crate) fn measure(setup: &Setup<'_>, report: &mut Report) -> Result {
    let cores = thread::available_parallelism()?.get();
    let runtime = actix_rt::System::new();
    let value = "v".repeat(load::VALUE_BYTES);
    fs::create_dir_all(setup.data)?;
    for threads in [1, cores] {
        let data = tempfile::tempdir_in(setup.data)?;
        let node = Node::builder()
            .found_if_empty()
            .id(1)
            .cluster("bench")
            .data(data.path())
            .threads(threads as u64);
        let node = RunningNode(setup.replication.configure(node).start()?);
        let host = async |group| {
            let clients = [node.host::<Map>(format!("map{group}")).await?];
            setup.replication.client_of_leader(&clients).await
        };
        let maps: Vec<_> =
            (0..cores).map(|group| runtime.block_on(host(group))).collect::<Result<_>>()?;
        let load = Load::begin(setup.span.warm_up, setup.span.measured);
        let tally = run_clients(setup.clients * cores, |number| {
            let map = &maps[number as usize % cores];
            let arbiter = map.client().arbiter().expect("this process hosts the group");
            (arbiter, Arc::clone(&load).client(number, map::puts(map, &value)))
        });
        report.add(setup.row(&format!("threads-{threads}"), &load, &tally));
    }
    Ok(())
}
