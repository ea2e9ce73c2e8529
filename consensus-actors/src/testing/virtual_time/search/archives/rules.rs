//! A fixed sequence for each rule of archives, and the bug that it must find.

use std::{rc::Rc, time::Duration};

use consensus_core::divergence::StateDigest;
use tokio::time::{sleep, timeout};

use super::station::{SCHEDULE, Station};
use crate::{
    archive::{
        archiver::Schedule,
        points::PointName,
        restore::{Choices, nearest_intact},
        retention,
    },
    base::{error::Code, known_bugs::ArchiveBug},
    config::protocols::Protocol,
    group::hosted::HostedType,
    testing::virtual_time::{
        disk::TestDisk,
        faults::Cluster,
        machines::DATA,
        random::Random,
        search::{
            callers::{Callers, Work, account, transfer, write},
            divergence,
            exports::KIND,
            known_bugs::found_bugs,
            meters::METERS,
            model::{Effect, Key},
            plan::Plan,
            program::FAMILIES,
            rest::{await_service, check_doctor, eventually},
            scenarios::run,
            service::{Host, Service},
        },
    },
};

const KEY: Key = Key { family: 0, number: 0 };

pub(super) fn calm(nodes: u64) -> Plan {
    Plan { keys: 2, snapshot_every: 10_000, ..Plan::calm(nodes) }
}

/// Runs a scenario once an archiver has stored two points, with a change in between, and has ended.
pub(super) fn play(plan: Plan, scenario: impl AsyncFnOnce(Rc<Service>, Station) + 'static) {
    run(plan, async |service, _| {
        let station = Station::new(&service);
        let archiver = station.start(SCHEDULE);
        station.await_point().await;
        change_and_await_point(&station).await;
        drop(archiver);
        scenario(service, station).await;
    });
}

pub(super) async fn change(service: &Rc<Service>) {
    let account = account(service, &service.hosts()[0].handles.families, KEY);
    write(service, KEY, Effect::None, move |id| account.touch(id)).await.unwrap();
}

pub(super) async fn change_and_await_point(station: &Station) -> PointName {
    change(&station.service).await;
    station.await_point().await
}

/// Returns the last point of a new generation.
pub(super) async fn add_generation(station: &Station) -> PointName {
    let _archiver = station.start(Schedule { is_full_due: true, ..SCHEDULE });
    station.await_point().await;
    change_and_await_point(station).await
}

/// Removes the last object with entries that a point needs.
fn remove_last_log(station: &Station, point: &PointName) {
    let hash = station.archive().resolve(point, &mut |_| {}).unwrap().point.logs.pop().unwrap();
    station.archive().store.remove(&format!("{}/data/{hash}", point.generation)).unwrap();
}

pub(super) async fn update_program(service: &Rc<Service>) {
    for node in service.nodes() {
        service.machines.install(node, "second");
        service.reconfigure(node, |_| {}).await;
        await_service(service).await;
        sleep(Duration::from_secs(3)).await;
    }
}

// Goal: each point is one moment, also if two archivers write to one archive.
// Method: the archive is slow, so many entries follow a cut before its point is stored.
#[test]
fn points_are_moments() {
    play(
        Plan { work: vec![Work::Transfer, Work::Note], keys: 4, ..calm(3) },
        async |service, station| {
            let _callers = Callers::start(&service, Random::new(1));
            station.disk().set_congested(true);
            let _archivers = [station.start(SCHEDULE), station.start(SCHEDULE)];
            station.await_point().await;
            station.await_point().await;
            station.points().iter().for_each(|point| station.check(point));
        },
    );
}

// Goal: no point has half of a transaction.
// Method: a coordinator that leads no group crashes while its decision is being stored.
#[test]
fn point_waits_for_transactions() {
    play(calm(5), async |service, station| {
        let _archiver = station.start(Schedule { every: Duration::from_millis(200), ..SCHEDULE });
        let hosts = service.hosts();
        let leads_nothing = |host: &&Host| {
            host.shared()
                .groups
                .all()
                .values()
                .all(|group| group.status().leader != Some(host.shared().id))
        };
        // Without the node that it reads from, the archiver would pause until the doubt is over.
        let point = station.archive().read_point(&station.await_point().await).unwrap();
        let is_source =
            |host: &Host| point.tracks.values().any(|track| track.source.number() == host.id);
        let coordinator =
            hosts.iter().filter(leads_nothing).rfind(|host| !is_source(host)).unwrap();
        let pay =
            async || transfer(&service, &coordinator.handles.families, &mut Random::new(1)).await;
        // This opens the sessions, so that the next entries are those of a transaction.
        pay().await.unwrap();
        sleep(Duration::from_secs(2)).await;

        let last_index = |family| {
            hosts
                .iter()
                .map(|host| host.shared().catalog.group_or_family(family).unwrap().status().last)
                .max()
        };
        let before = FAMILIES.map(|family| (family, last_index(family)));
        for node in service.nodes() {
            service.machines.disk(node).set_sync_delay(Duration::from_millis(10));
        }
        let decision_sent = async {
            while before.iter().any(|(family, index)| last_index(family) == *index) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            biased;
            () = decision_sent => service.machines.crash(coordinator.id, false),
            paid = pay() => panic!("the transaction has ended: {paid:?}"),
        }
        sleep(Duration::from_millis(50)).await;
        station.await_point().await;
        station.points().iter().for_each(|point| station.check(point));
    });
}

// Goal: a cluster starts from a point under each protocol, and can be updated right afterwards.
#[test]
fn restored_cluster_can_be_updated() {
    let on_disk = Plan { storage_memory: Some(30_000), has_eventual_family: true, ..calm(1) };
    let others =
        [(Protocol::MultiPaxos, 1), (Protocol::Zab, 1), (Protocol::EPaxos, 3), (Protocol::Pbft, 4)];
    for plan in others
        .map(|(protocol, nodes)| Plan { protocol, ..calm(nodes) })
        .into_iter()
        .chain([on_disk])
    {
        play(plan, async |_, station| {
            let successor = station.restore(&station.points().pop().unwrap());
            await_service(&successor).await;
            update_program(&successor).await;
        });
    }
}

// Goal: a restarted archiver goes on in its generation, also if no node has the missed entries.
#[test]
fn gap_leads_to_a_new_base() {
    play(calm(1), async |service, station| {
        change(&service).await;
        sleep(Duration::from_secs(12)).await;
        let data = service.machines.surroundings(1).path(DATA);
        data.join("spool").remove().unwrap();
        let _archiver = station.start(SCHEDULE);
        let point = station.await_point().await;
        station.check(&point);
        assert_eq!(station.archive().list().unwrap().len(), 1);
        let renewed = station.archive().read_point(&point).unwrap().bases;
        let has_new_base = |family| renewed.keys().any(|group| group.starts_with(family));
        assert_eq!(FAMILIES.map(has_new_base), [true, false]);
    });
}

// Goal: a restore fails if an object is missing, and the nearest intact point is found.
#[test]
fn missing_object_fails_a_restore() {
    play(calm(1), async |_, station| {
        let last = station.points().pop().unwrap();
        remove_last_log(&station, &last);
        let error = station
            .read(&last, &Choices::default(), KIND)
            .expect_err("a damaged point is restored");
        assert!(error.to_string().contains("is missing"), "{error}");
        let archive = station.archive();
        let intact = nearest_intact(&archive, &archive.list().unwrap(), &last, &mut |_| {});
        station.check(&intact.unwrap().unwrap());
    });
}

// Goal: an archiver notices that an object was deleted or cut short, and makes a new full copy.
#[test]
fn archiver_replaces_a_damaged_generation() {
    play(calm(1), async |_, station| {
        let _archiver = station.start(SCHEDULE);
        remove_last_log(&station, &station.await_point().await);
        let point = station.await_point().await;
        station.check(&point);
        station.archive().store.put(&point.path(), b"").unwrap();
        station.check(&station.await_point().await);
    });
}

// Goal: whatever the clock says, a generation is deleted only once a later one can take its place.
#[test]
fn retention_keeps_a_point() {
    play(calm(1), async |_, station| {
        let deleted =
            |keep| retention::expire(&station.archive(), keep, Duration::ZERO).unwrap().len();
        assert_eq!(deleted(Duration::ZERO), 0);
        remove_last_log(&station, &add_generation(&station).await);
        assert_eq!(deleted(Duration::ZERO), 0, "the last intact generation is deleted");
        let last = add_generation(&station).await;
        assert_eq!(deleted(Duration::from_secs(3_600)), 0);
        assert_eq!(deleted(Duration::ZERO), 2);
        station.check(&last);
    });
}

// Goal: an archive does not mix two histories. Method: the cluster starts from an image of its disk.
#[test]
fn image_of_a_disk_ends_the_generation() {
    play(calm(1), async |service, station| {
        let _archiver = station.start(SCHEDULE);
        let image = TestDisk::new(Random::new(1));
        image.copy_from(&service.machines.disk(1));
        let lengths = service.model.borrow().lengths();
        for _ in 0..10 {
            change(&service).await;
        }
        station.await_point().await;

        service.machines.crash(1, true);
        service.machines.disk(1).copy_from(&image);
        service.model.borrow_mut().begin_new_cluster(&lengths, [].into(), true);
        service.restart(1);
        await_service(&service).await;
        station.check(&change_and_await_point(&station).await);
    });
}

// Goal: a restored cluster, which may be a trial, cannot write to the archive of the old one.
#[test]
fn archive_belongs_to_one_cluster() {
    play(calm(1), async |_, mut station| {
        station.service = station.restore(&station.points()[0]);
        await_service(&station.service).await;
        let ended = timeout(Duration::from_secs(5), station.archiver(SCHEDULE).run()).await;
        assert_eq!(
            ended.expect("another cluster is accepted").unwrap_err().code(),
            Code::OtherCluster
        );
    });
}

// Goal: only the program that has applied the entries replays them, also after an update.
#[test]
fn replay_needs_the_same_program() {
    play(calm(3), async |service, station| {
        let _archiver = station.start(SCHEDULE);
        update_program(&service).await;
        station.await_point().await;
        let point = change_and_await_point(&station).await;
        let error =
            station.read(&point, &Choices::default(), KIND).expect_err("another program replays");
        assert!(error.to_string().contains("SHA-256 second"), "no program may replay: {error}");
        station
            .read(&point, &Choices { allows_any_build: true, ..Choices::default() }, KIND)
            .unwrap();
        station.check(&station.points()[1]);
    });
}

// Goal: a replay fails if it does not reach the state on which the replicas had agreed.
#[test]
fn replay_must_match_the_digest() {
    play(calm(3), async |_, station| {
        sleep(Duration::from_secs(22)).await;
        let _archiver = station.start(SCHEDULE);
        let point = station.await_point().await;
        station.check(&point);
        let changed =
            Box::leak(Box::new(HostedType { digest: |_| StateDigest::of(&0), ..KIND.clone() }));
        let error = station
            .read(&point, &Choices::default(), changed)
            .expect_err("another state is accepted");
        assert!(error.to_string().contains("--ignore-digests"), "{error}");
        station
            .read(&point, &Choices { ignores_digests: true, ..Choices::default() }, changed)
            .unwrap();
    });
}

// Goal: no point uses the base of a replica that has diverged.
#[test]
fn diverged_replica_supplies_no_base() {
    run(Plan::with_meters(3), async |service, _| {
        divergence::update(&service, 1).await;
        sleep(Duration::from_secs(10)).await;
        let station = Station::new(&service);
        let _archiver = station.start(SCHEDULE);
        let point = station.archive().read_point(&station.await_point().await).unwrap();
        let (name, track) = point.tracks.iter().find(|(name, _)| name.starts_with(METERS)).unwrap();
        let source = service.await_host(track.source.number()).await.shared();
        assert!(!source.groups.find(name).unwrap().log.status.is_stopped(), "a base has diverged");
    });
}

// Goal: `doctor` notices that backups have stopped, also after a restart, and that they go on.
#[test]
fn doctor_notices_old_backups() {
    play(calm(3), async |service, station| {
        sleep(Duration::from_secs(1)).await;
        update_program(&service).await;
        let doctor = async || check_doctor(&service, &service.hosts()[2]).await;
        assert_eq!(doctor().await, Ok(()));
        service.machines.skip(Duration::from_secs(660));
        sleep(Duration::from_secs(3)).await;
        assert!(doctor().await.unwrap_err().starts_with("the last backup is 11m"));
        let _archiver = station.start(SCHEDULE);
        eventually("a new backup", doctor).await;
    });
}

found_bugs! {
    OfArchive(ArchiveBug);
    half_transaction_is_found: DoubtIgnored in point_waits_for_transactions, "a point is no moment";
    later_entries_are_found: ReplayPassesPoint in points_are_moments, "a point is no moment";
    early_point_is_found: PointBeforeEntries in gap_leads_to_a_new_base, "is incomplete";
}
