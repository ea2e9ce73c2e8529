//! Fixed sequences in which the store or a clock of an archive misleads its users.

use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::time::{sleep, timeout};

use super::{
    rules::{add_generation, calm, change_and_await_point, play, update_program},
    station::{ARCHIVE, SCHEDULE, Station},
};
use crate::{
    archive::{
        archiver::Archiver,
        choice::choose,
        objects::Archive,
        points::PointName,
        restore::PointReader,
        retention,
        store::{Directory, Store},
    },
    base::sync::lock,
    testing::virtual_time::search::{rest::check_doctor, scenarios::run},
};

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The request fails, as after a long throttling.
    Error,
    /// A listing is empty, and an object is not found.
    Denial,
    /// A listing lacks its last item, and an object its last byte.
    Lag,
}

/// A store that has a fault in some requests. It only notes what it should remove.
struct Unreliable {
    directory: Directory,
    /// Returns the fault of a request. It gets the number of the request, and whether that lists.
    fault_of: Box<dyn Fn(usize, bool) -> Option<Fault> + Send + Sync>,
    requests: Arc<AtomicUsize>,
    removed: Arc<Mutex<Vec<String>>>,
}

impl Unreliable {
    fn new(
        station: &Station,
        fault_of: impl Fn(usize, bool) -> Option<Fault> + Send + Sync + 'static,
    ) -> Self {
        Self {
            directory: station.directory(ARCHIVE),
            fault_of: Box::new(fault_of),
            requests: Arc::default(),
            removed: Arc::default(),
        }
    }

    fn spoil<T>(&self, is_listing: bool, mut answer: Vec<T>) -> io::Result<Vec<T>> {
        match (self.fault_of)(self.requests.fetch_add(1, Ordering::Relaxed), is_listing) {
            Some(Fault::Error) => return Err(io::Error::other("the store fails")),
            Some(Fault::Denial) if !is_listing => return Err(io::ErrorKind::NotFound.into()),
            Some(Fault::Denial) => answer.clear(),
            Some(Fault::Lag) => drop(answer.pop()),
            None => {}
        }
        Ok(answer)
    }
}

impl Store for Unreliable {
    fn put(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.directory.put(name, content)
    }

    fn get(&self, name: &str) -> io::Result<Vec<u8>> {
        self.spoil(false, self.directory.get(name)?)
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        self.spoil(true, self.directory.list(folder)?)
    }

    fn lengths(&self, folder: &str) -> io::Result<Vec<(String, u64)>> {
        self.spoil(true, self.directory.lengths(folder)?)
    }

    fn remove(&self, folder: &str) -> io::Result<()> {
        lock(&self.removed).push(folder.to_owned());
        Ok(())
    }
}

fn chosen(station: &Station, wanted_time: Option<u64>) -> io::Result<PointName> {
    let archive = station.archive();
    choose(&archive, &archive.list()?, wanted_time).cloned()
}

// Goal: whatever request has a fault, a restore is complete or fails, and only the generation that
// has expired is deleted. Method: the second of four generations covers the oldest wanted time.
#[test]
fn no_fault_of_a_request_loses_a_backup() {
    play(calm(1), async |service, station| {
        let expired = station.points()[0].generation.clone();
        add_generation(&station).await;
        for _ in 0..2 {
            service.machines.skip(24 * HOUR);
            add_generation(&station).await;
        }
        let last = station.points().pop().unwrap();
        let indexes_in = |archive: &Archive| {
            let states = PointReader::open(archive, &last, &mut |_| {})?.check()?.states;
            io::Result::Ok(Vec::from_iter(states.iter().map(|state| state.index)))
        };
        let complete = indexes_in(&station.archive()).unwrap();
        for fault in [Fault::Error, Fault::Denial, Fault::Lag] {
            for faulty in 0.. {
                let store =
                    Unreliable::new(&station, move |number, _| (number == faulty).then_some(fault));
                let requests = Arc::clone(&store.requests);
                let removed = Arc::clone(&store.removed);
                let archive = Archive::new(store);
                retention::expire(&archive, 10 * HOUR, 10 * HOUR).ok();
                let restored = indexes_in(&archive).ok();

                let removed = lock(&removed);
                let is_safe = removed.iter().all(|folder| folder.starts_with(&expired));
                assert!(is_safe, "{fault:?} in request {faulty} removes {removed:?}");
                assert!(restored.as_ref().is_none_or(|indexes| *indexes == complete));
                if requests.load(Ordering::Relaxed) <= faulty {
                    assert!(restored.is_some() && !removed.is_empty(), "a sound store is not used");
                    break;
                }
            }
        }
    });
}

// Goal: an archiver does not take its own objects for lost if the listings lack them.
#[test]
fn lagging_listings_cause_no_full_copies() {
    run(calm(1), async |service, _| {
        let station = Station::new(&service);
        let store = Unreliable::new(&station, |_, is_listing| is_listing.then_some(Fault::Lag));
        let contacts = Box::new(station.clone());
        let archiver =
            Archiver::new(Archive::new(store), contacts, station.machine.clone(), SCHEDULE);
        timeout(Duration::from_secs(8), archiver.run()).await.expect_err("the archiver goes on");
        assert_eq!(station.archive().list().unwrap().len(), 1);
        station.check(&station.points()[3]);
    });
}

// Goal: an archiver waits for its volume, and writes nothing into the empty mount point.
#[test]
fn archiver_waits_for_its_volume() {
    play(calm(1), async |_, station| {
        let _archiver = station.start(SCHEDULE);
        station.await_point().await;
        let [mount_point, volume] = [ARCHIVE, "/volume"].map(|path| station.machine.path(path));
        mount_point.rename_to(&volume).unwrap();
        mount_point.create_directory().unwrap();
        sleep(Duration::from_secs(10)).await;
        assert_eq!(mount_point.list().unwrap(), [""; 0]);

        mount_point.remove().unwrap();
        volume.rename_to(&mount_point).unwrap();
        station.check(&change_and_await_point(&station).await);
    });
}

// Goal: after a clock is set back, the latest point is the last one that was stored.
#[test]
fn restore_follows_the_order_of_points() {
    play(calm(1), async |service, station| {
        let before = station.points().pop().unwrap();
        service.machines.set_wall(1, -600_000);
        let archiver = station.start(SCHEDULE);
        change_and_await_point(&station).await;
        drop(archiver);
        assert_eq!(chosen(&station, None).ok(), station.points().pop());
        add_generation(&station).await;
        assert_eq!(chosen(&station, None).ok(), station.points().pop());

        assert_eq!(chosen(&station, Some(before.time)).unwrap(), before);
        // The points with the second time were stored later than `before`.
        for unclear_time in [before.time + 1, before.time - 300_000] {
            let error = chosen(&station, Some(unclear_time)).unwrap_err().to_string();
            assert!(error.contains("a clock may have been wrong"), "{error}");
        }
    });
}

// Goal: a clock that is behind, or that jumps ahead, makes no point old.
#[test]
fn wrong_clock_makes_no_point_old() {
    run(calm(1), async |service, _| {
        let station = Station::new(&service);
        for days in [0, 0, -30, -30, 30] {
            service.machines.set_wall(1, days * 86_400_000);
            add_generation(&station).await;
            let deleted = retention::expire(&station.archive(), HOUR, SCHEDULE.every).unwrap();
            assert_eq!(deleted, [""; 0]);
        }
    });
}

// Goal: `doctor` reports an archiver that has never stored a point, also after a restart.
#[test]
fn archiver_without_points_is_reported() {
    run(calm(1), async |service, _| {
        let station = Station::new(&service);
        station.disk().set_full(true);
        let archiver = station.start(SCHEDULE);
        sleep(Duration::from_secs(3)).await;
        drop(archiver);
        update_program(&service).await;
        let finding = check_doctor(&service, &service.hosts()[0]).await.unwrap_err();
        assert!(finding.starts_with("the cluster has no backup"), "{finding}");
    });
}
