//! The machine on which archivers run, and the checks of their points.

use std::{
    cell::RefCell, collections::BTreeMap, fmt::Arguments, io, rc::Rc, sync::Arc, time::Duration,
};

use consensus_core::scan::KeyRange;
use serde_json::{Value, from_value};
use tokio::{
    sync::mpsc,
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::{
    archive::{
        archiver::{Archiver, Contacts, Parts, Schedule},
        objects::Archive,
        points::PointName,
        restore::{Choices, PointReader},
        store::Directory,
    },
    base::error::Result,
    group::hosted::HostedType,
    node::{
        data_directory::seed::format::Part,
        operations::backup::{
            export::BackupExport, follow, follow::Request, last_backup::record_everywhere,
        },
        peer_questions::Stored,
    },
    replicated::lookup::key_order::NumberRange,
    surroundings::Surroundings,
    testing::virtual_time::{
        disk::TestDisk,
        faults::Cluster,
        machines::{DATA, client_machine},
        platform::spawn,
        search::{
            exports::KIND,
            model::{Lengths, Statements},
            new_cluster::{new_workstation, start_successor},
            plan::Plan,
            program::{ARRIVED, FAMILIES, FIRED},
            rest::eventually,
            service::{Host, Service},
        },
    },
};

pub(in super::super) const SCHEDULE: Schedule = Schedule {
    every: Duration::from_secs(1),
    full_every: Duration::from_secs(3_600),
    is_full_due: false,
    keep: None,
    pause_max: Duration::from_secs(1),
};

/// The number of the client on whose machine the archive is.
const STATION: u64 = 8;

pub(super) const ARCHIVE: &str = "/archive";

const SILENCE_MAX: Duration = Duration::from_secs(15);

/// What the callers knew at some moment.
#[derive(Clone)]
struct Knowledge {
    /// All later operations have higher ids.
    last_id: u64,
    lengths: Lengths,
    decisions: BTreeMap<String, u64>,
}

#[derive(Default)]
struct History {
    samples: Vec<Knowledge>,
    /// For the time of each cut: the knowledge before its request, and the last id after its answer.
    cuts: BTreeMap<u64, (Knowledge, u64)>,
}

#[derive(Clone)]
pub(in super::super) struct Station {
    pub(super) service: Rc<Service>,
    pub(super) machine: Surroundings,
    history: Rc<RefCell<History>>,
}

/// An archiver, which is killed when this is dropped.
pub(in super::super) struct Running(JoinHandle<()>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Station {
    pub(in super::super) fn new(service: &Rc<Service>) -> Self {
        service.machines.add(client_machine(STATION));
        let mut machine = service.machines.surroundings(client_machine(STATION));
        // So bases have several objects, and an export builds some groups on disk.
        machine.limits.chunk_bytes = 512;
        Self { service: Rc::clone(service), machine, history: Rc::default() }
    }

    pub(super) fn disk(&self) -> TestDisk {
        self.service.machines.disk(client_machine(STATION))
    }

    pub(super) fn directory(&self, path: &str) -> Directory {
        Directory::new(self.machine.path(path), Arc::clone(&self.machine.platform))
    }

    pub(super) fn archive(&self) -> Archive {
        Archive::new(self.directory(ARCHIVE))
    }

    pub(super) fn archiver(&self, schedule: Schedule) -> Archiver {
        Archiver::new(self.archive(), Box::new(self.clone()), self.machine.clone(), schedule)
    }

    pub(in super::super) fn start(&self, schedule: Schedule) -> Running {
        let archiver = self.archiver(schedule);
        let station = self.clone();
        let keep_sampling = async move {
            loop {
                station.history.borrow_mut().samples.push(station.knowledge());
                sleep(Duration::from_millis(20)).await;
            }
        };
        Running(spawn(async move {
            tokio::select! {
                biased;
                ended = archiver.run() => panic!("the archiver ends: {ended:?}"),
                () = keep_sampling => {}
            }
        }))
    }

    pub(super) fn points(&self) -> Vec<PointName> {
        self.archive().list().unwrap().into_iter().flat_map(|listed| listed.points).collect()
    }

    /// Waits for a point that was requested after this call.
    pub(in super::super) async fn await_point(&self) -> PointName {
        let now = self.knowledge().last_id;
        let is_new = |point: &PointName| self.history.borrow().cuts[&point.time].0.last_id > now;
        eventually("a point", async || {
            self.points().into_iter().rfind(is_new).ok_or_else(|| "there is none".to_owned())
        })
        .await
    }

    /// Restores a point, replays the accounts with this type, and returns them.
    pub(super) fn read(
        &self,
        point: &PointName,
        choices: &Choices,
        kind: &'static HostedType,
    ) -> io::Result<Statements> {
        let data = self.machine.path(DATA);
        data.remove_if_present()?;
        PointReader::open(&self.archive(), point, &mut |_| {})?.restore(
            choices,
            &self.machine,
            &data,
        )?;
        let mut statements = Statements::new();
        for (family, name) in FAMILIES.into_iter().enumerate() {
            let write_line = &mut |line: &str| {
                let mut line: Value = serde_json::from_str(line)?;
                let key = Service::key_of(family, line["key"].as_str().unwrap());
                let statement = (
                    from_value(line["state"]["notes"].take())?,
                    from_value(line["state"]["cents"].take())?,
                );
                assert!(statements.insert(key, statement).is_none(), "a point has {key:?} twice");
                Ok(())
            };
            let export = BackupExport {
                name,
                kind,
                keys: &KeyRange::default(),
                numbers: &NumberRange::ALL,
                write_line,
            };
            export.run_on_seed(&data, &data.join("scratch"), &self.machine)?;
        }
        Ok(statements)
    }

    /// Checks that a point is one moment of the history, between its request and its answer.
    pub(super) fn check(&self, point: &PointName) {
        let statements =
            self.read(point, &Choices::default(), KIND).expect("a point cannot be restored");
        let history = self.history.borrow();
        let (before, last_id_after) = &history.cuts[&point.time];
        let ids =
            statements.values().flat_map(|(notes, _)| notes).map(|note| note & !(ARRIVED | FIRED));
        let newest_id = ids.max().unwrap_or(0);
        assert!(
            newest_id <= *last_id_after,
            "a point is no moment: it has the later operation {newest_id}"
        );
        let before_newest = history.samples.iter().rfind(|sample| sample.last_id < newest_id);
        for (key, length) in
            before_newest.into_iter().chain([before]).flat_map(|known| &known.lengths)
        {
            let found = statements.get(key).map_or(0, |(notes, _)| notes.len() as u64);
            assert!(
                found >= *length || key.family >= FAMILIES.len(),
                "a point is no moment: it lacks a change of {key:?}"
            );
        }
        let cents: i64 = statements.values().map(|(_, cents)| cents).sum();
        assert_eq!(cents, 0, "a point is no moment: it has a part of a transaction");
        for (key, (notes, _)) in &statements {
            self.service.model.borrow().check_list(*key, notes);
        }
        self.service.machines.count("point checked");
    }

    /// Gives the cluster up, and founds a new one from a point.
    pub(super) fn restore(&self, point: &PointName) -> Rc<Service> {
        tracing::info!(target: "phase", "the point {} is restored", point.path());
        let old = &self.service;
        old.nodes().into_iter().for_each(|node| old.give_up(node));
        let workstation = new_workstation(old);
        let restored =
            PointReader::open(&self.archive(), point, &mut |_| {}).and_then(|mut reader| {
                reader.restore(&Choices::default(), &workstation, &workstation.path(DATA))
            });
        let contents = restored.expect("a point cannot be restored").contents;
        let (Knowledge { lengths, mut decisions, .. }, _) =
            self.history.borrow().cuts[&point.time].clone();
        if !contents.header.warnings.is_empty() {
            decisions.clear();
        }
        old.model.borrow_mut().begin_new_cluster(&lengths, decisions, true);
        start_successor(old, Plan::clone(&old.plan), &workstation)
    }

    fn knowledge(&self) -> Knowledge {
        let mut model = self.service.model.borrow_mut();
        Knowledge {
            last_id: model.new_id(),
            lengths: model.lengths(),
            decisions: model.decisions(),
        }
    }

    fn host_at(&self, turn: usize) -> Option<Host> {
        let nodes = self.service.nodes();
        self.service.host(nodes[turn.checked_rem(nodes.len())?])
    }

    /// Passes a request to a node, and its answer back. Returns `None` if either end goes away.
    async fn relay(
        self,
        turn: usize,
        request: Request,
        out: mpsc::Sender<Result<Part>>,
    ) -> Option<()> {
        let before = self.knowledge();
        let host = self.host_at(turn)?;
        let shared = host.shared();
        let prepared = host.process.run(async move { follow::prepare(&shared, request).await });
        let answer = match timeout(SILENCE_MAX, prepared).await.ok()?? {
            Ok(answer) => answer,
            Err(error) => return out.send(Err(error)).await.ok(),
        };
        let last_id_after = self.knowledge().last_id;
        let (sender, mut parts) = mpsc::channel(1);
        spawn(host.process.run(answer.write(sender)));
        loop {
            let part = timeout(SILENCE_MAX, parts.recv()).await.ok()??;
            if let Part::Header(header) = &part {
                // Two cuts may have the same time, and then share the wider bounds.
                let cuts = &mut self.history.borrow_mut().cuts;
                cuts.entry(header.time).or_insert_with(|| (before.clone(), 0)).1 = last_id_after;
            }
            out.send(Ok(part)).await.ok()?;
        }
    }
}

impl Contacts for Station {
    fn ask(&self, turn: usize, request: Request) -> Parts {
        let (out, parts) = mpsc::channel(1);
        spawn(self.clone().relay(turn, request, out));
        parts
    }

    fn report(&self, turn: usize, stored: Stored) {
        self.service.machines.count("point stored");
        if let Some(host) = self.host_at(turn) {
            let shared = host.shared();
            spawn(host.process.run(async move { record_everywhere(&shared, stored).await }));
        }
    }

    fn log(&self, line: Arguments<'_>) {
        tracing::info!(target: "operator", "the archiver says: {line}");
    }
}
