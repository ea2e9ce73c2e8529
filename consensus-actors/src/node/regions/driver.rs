//! The task that runs the placement driver while this node leads the directory.

use std::sync::Arc;

use consensus_core::{
    Time,
    client::Admin,
    directory::Directory,
    internal::check_round,
    regions::{Action, Command, Driver, Limits},
};

use super::{IDLE_PAUSE, Regions};
use crate::{
    base::{invariants::assert_if_simulated, runtime},
    config::table::{
        REGIONS_COPIES_MAX, REGIONS_COPY_RATE, REGIONS_DEAD_AFTER, REGIONS_LINGER,
        REGIONS_MERGE_AFTER, REGIONS_SPLIT_CALLS,
    },
    node::Shared,
};

/// Plans the placement of regions round by round, and carries the plans out. The task runs on every
/// node, but acts only on the directory's leader.
pub(super) async fn run(node: Arc<Shared>, regions: Arc<Regions>) {
    let settings = node.settings.current();
    let mut limits = Limits {
        dead_after: settings.get(&REGIONS_DEAD_AFTER),
        copies_max: settings.get(&REGIONS_COPIES_MAX) as usize,
        copy_rate: settings.get(&REGIONS_COPY_RATE).0,
        split_bytes: regions.split_bytes(&settings),
        split_calls: settings.get(&REGIONS_SPLIT_CALLS),
        merge_after: settings.get(&REGIONS_MERGE_AFTER),
        linger: settings.get(&REGIONS_LINGER),
    };
    let mut changes = regions.changes.subscribe();
    let mut driver = Driver::new(limits);
    let mut has_sent = false;
    loop {
        regions.pause(&mut changes, IDLE_PAUSE).await;
        // Nothing is planned while a backup looks for a consistent cut of all groups.
        node.write_pause.wait_for_end().await;
        // The default depends on the families, which the program hosts one by one.
        let split_bytes = regions.split_bytes(&settings);
        if split_bytes != limits.split_bytes {
            limits.split_bytes = split_bytes;
            driver = Driver::new(limits);
        }
        let leads_directory =
            regions.directory.status().is_some_and(|status| status.leader == Some(node.id));
        if !leads_directory {
            // The driver's timers would be outdated by the time that this node leads again.
            driver = Driver::new(limits);
            continue;
        }
        // The local copy of the state may still lack the commands of the last round.
        let state = if has_sent {
            regions.directory.current_state().await.ok().map(Arc::new)
        } else {
            regions.directory.state()
        };
        let Some(state) = state else { continue };
        let now = Time::ZERO + node.catalog.uptime();
        let reports = regions.reports(&node);
        let actions = driver.plan(now, state.regions(), state.members(), &reports);
        assert_if_simulated(&node.id, || {
            check_round(&driver, state.regions(), state.members(), &actions)
        });
        let mut commands = Vec::new();
        for action in actions {
            if let Some(command) = carry_out(&node, &state, action) {
                commands.push(command);
            }
        }
        has_sent = !commands.is_empty();
        // After a failure, a later round plans the same.
        regions.change_regions(commands).await.ok();
    }
}

/// Starts a leadership transfer in the background and returns `None`, since that does not change
/// the map. For any other action it returns the command, so that the caller can send those of a
/// round to the directory together.
fn carry_out(node: &Shared, state: &Directory, action: Action) -> Option<Command> {
    let name = |group| state.regions().regions.get(group).map_or("", |region| &*region.name);
    match action {
        Action::Transfer(group, to) => {
            let group = node.groups.find(&node.groups.name(group)?)?;
            runtime::spawn(group.admin(Admin::Transfer { to: Some(to) }, None));
            None
        }
        Action::Send(command) => {
            if let Command::Move(group, _, change) = &command {
                tracing::info!(region = name(group), ?change, "a replica moves");
            } else if let Command::Cancel(group, _) = &command {
                tracing::warn!(
                    region = name(group),
                    "a region move took too long, and is cancelled"
                );
            }
            Some(command)
        }
    }
}
