//! Checks trees of runs, and has fixed sequences for children.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    ask, await_status, calm_plan, check_held, check_run,
    program::{Diary, Move, Script},
    rules::{KEY, LONG_WAIT, await_attempts, nudge, set_hanging, start},
    theatre,
};
use crate::{
    base::sync::lock,
    testing::virtual_time::search::{
        new_cluster, operator::Operator, rest::await_service, scenarios::run, service::Service,
    },
    workflow::{Status, Workflow},
};

/// Checks that an ended run has heard of each run below it once, and of what that has really done.
pub(super) async fn check_tree(service: &Service, key: &str, diary: &Diary) {
    let prefix = format!("{key}-");
    let scan = async |theatre: super::Theatre| theatre.scripts.scan().prefix(&prefix).keys().await;
    let mut children = ask(service, scan).await.items;
    children.retain(|descendant| !descendant[prefix.len()..].contains('-'));
    let heard = Vec::from_iter(diary.children.iter().map(|(child, _)| child.clone()));
    assert_eq!(children, heard, "{key} has not heard of each child once");
    for (child, digest) in &diary.children {
        let Some(digest) = digest else {
            await_status(service, child, Status::Failed).await;
            continue;
        };
        let of_child = check_run(service, child, &[]).await;
        assert_eq!(of_child.digest(), *digest, "{key} has heard another output of {child}");
        Box::pin(check_tree(service, child, &of_child)).await;
        service.machines.count("child of a run");
    }
}

// Goal: a cancellation reaches the children, and the parent ends only after them.
#[test]
fn cancellation_reaches_the_children() {
    run(calm_plan(1), async |service, _| {
        let scripts = theatre(&service).scripts;
        start(&service, KEY, &[Move::Children, Move::Step]).await;
        await_status(&service, KEY, Status::Waiting).await;
        await_status(&service, "run-0.1", Status::Waiting).await;
        scripts.at(KEY).cancel().await.unwrap().unwrap();
        let diary = check_run(&service, KEY, &[]).await;
        assert!(diary.is_cancelled && diary.steps.is_empty());
        check_tree(&service, KEY, &diary).await;
        assert!(check_run(&service, "run-0.1", &[]).await.is_cancelled);
    });
}

// Goal: a family whose outbox has more starts than it would admit still takes those starts.
#[test]
fn starts_of_children_are_no_backlog() {
    run(calm_plan(1), async |service, _| {
        let keys = Vec::from_iter((0..2 * Script::BACKLOG_MAX).map(|number| format!("{number}/")));
        for key in &keys {
            start(&service, key, &[LONG_WAIT, Move::Children]).await;
            await_status(&service, key, Status::Waiting).await;
        }
        let scripts = theatre(&service).scripts;
        let nudges = keys.iter().map(|key| scripts.at(key).signal(super::NUDGE, 1).into_future());
        crate::base::runtime::join_all(nudges).await;
        for key in &keys {
            check_tree(&service, key, &check_run(&service, key, &[1]).await).await;
        }
    });
}

// Goal: a restored parent starts its children again, and their steps get the same keys.
#[test]
fn restored_parent_gives_its_children_the_same_keys() {
    run(calm_plan(1), async |service, mut random| {
        start(&service, KEY, &[LONG_WAIT, Move::Children]).await;
        await_status(&service, KEY, Status::Waiting).await;
        let backup = Operator::new(&service, random.fork()).last_backup().await;
        nudge(&service, KEY, 1).await;
        check_run(&service, KEY, &[1]).await;

        let restored = new_cluster::restore(&service, backup);
        await_service(&restored).await;
        check_held(&restored, &mut random).await;
        nudge(&restored, KEY, 1).await;
        theatre(&restored).scripts.release_all().await.unwrap();
        check_tree(&restored, KEY, &check_run(&restored, KEY, &[1]).await).await;
        assert_eq!(lock(&restored.outside).stage.attempts, 4);
    });
}

// Goal: a pause lets running attempts count, and lets no queued one and no timeout happen.
#[test]
fn paused_run_begins_nothing() {
    run(calm_plan(1), async |service, _| {
        let scripts = theatre(&service).scripts;
        set_hanging(&service, true);
        // Four of their six steps run at once.
        for key in ["first", "second"] {
            start(&service, key, &[Move::ConcurrentSteps, Move::OneChild]).await;
        }
        start(&service, KEY, &[Move::Select]).await;
        await_status(&service, KEY, Status::Waiting).await;
        await_attempts(&service, 4).await;
        assert_eq!(scripts.pause_all().await, Ok(3));
        set_hanging(&service, false);
        sleep(Duration::from_secs(3)).await;
        assert_eq!(scripts.scan().keys().await.unwrap().items, ["first", KEY, "second"]);
        assert_eq!(lock(&service.outside).stage.attempts, 4);
        nudge(&service, KEY, 1).await;

        assert_eq!(scripts.resume_all().await, Ok(3));
        assert_eq!(check_run(&service, KEY, &[1]).await.signals, [1]);
        for key in ["first", "second"] {
            check_tree(&service, key, &check_run(&service, key, &[]).await).await;
        }
        assert_eq!(lock(&service.outside).stage.attempts, 8);
    });
}
