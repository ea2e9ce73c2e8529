//! Finds the type of a group's states without a cluster.
//!
//! Only the program's `main` knows it. So `main` runs on an empty node without peers,
//! up to the point where it hosts that group.

use std::{path::Path, time::Duration};

use crate::{
    api::cli::serve::Program,
    base::error::{Code, Error, Result},
    config::{
        Address, Layers, Settings,
        protocols::Protocol,
        table::{CLUSTER, DATA, HTTP, ID, PROTOCOL},
    },
    group::hosted::HostedType,
    node::{Node, lifecycle::launch::launch},
    surroundings::Surroundings,
};

const TIME_LIMIT: Duration = Duration::from_secs(60);
const POLL_PAUSE: Duration = Duration::from_millis(50);

pub(super) fn find(program: Option<Program<'_>>, group: &str) -> Result<&'static HostedType> {
    let Some(program) = program else {
        let message = "only your own program knows the types in a backup; run `export` with it";
        return Err(Error::new(Code::Config, message));
    };
    let surroundings = Surroundings::of_this_machine();
    // With this name, the node takes no prepared transaction in a database for its own.
    let cluster = format!("export-{:016x}", surroundings.platform.random()?);
    let data = std::env::temp_dir().join(&cluster);
    let node = launch(settings(cluster, &data)?, surroundings, crate::api::http::serve);
    let found = node.and_then(|node| {
        let found = actix_rt::System::new().block_on(run_until_hosted(program, &node, group));
        node.stop();
        found
    });
    std::fs::remove_dir_all(&data).ok();
    found
}

/// The configuration and the environment are not read, since they may be those of a real node.
fn settings(cluster: String, data: &Path) -> Result<Settings> {
    let mut layers = Layers::default();
    layers.set(&ID, 1)?;
    layers.set(&CLUSTER, cluster)?;
    layers.set(&DATA, data.to_owned())?;
    // A program may ask for its address.
    layers.set(&HTTP, Address("127.0.0.1:0".to_owned()))?;
    // PBFT would need keys and further nodes.
    layers.set(&PROTOCOL, Protocol::Raft)?;
    let mut settings = Settings::new(layers)?;
    settings.founds_if_empty = true;
    Ok(settings)
}

async fn run_until_hosted(
    program: Program<'_>,
    node: &Node,
    group: &str,
) -> Result<&'static HostedType> {
    let catalog = &node.shared.catalog;
    let wanted = catalog.ask_for_type(group);
    let all_hosted = async {
        while !catalog.is_complete() && catalog.uptime() < TIME_LIMIT {
            tokio::time::sleep(POLL_PAUSE).await;
        }
    };
    tokio::select! {
        Ok(kind) = wanted => return Ok(kind),
        ended = program(node.clone()) => {
            ended.map_err(|error| error.with_prefix("`main` has failed before it hosted the group: "))?;
        }
        () = all_hosted => {}
    }
    let message =
        format!("the program has not hosted {group:?}; check the name with `backup check`");
    Err(Error::new(Code::UnknownGroup, message))
}
