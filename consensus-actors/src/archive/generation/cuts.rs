//! Has the cluster find a cut, and stores it as a point once the archive has all that it needs.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use consensus_core::GroupId;
use tokio::time::{Instant, sleep};

use super::{Collector, Setback, State, Upload, next_part, unexpected_answer};
use crate::{
    archive::{
        archiver::{Archiver, POLL_EVERY, Parts},
        objects::{data_path, is_loss},
        points::{FORMAT, Point},
    },
    base::{
        error::{Code, Error, Result},
        known_bugs::ArchiveBug,
        timestamp::format_time,
    },
    node::{
        data_directory::seed::format::Part,
        operations::backup::{
            copies::Mark,
            follow::{CutSearch, Wanted},
            save::hash_of_decision,
        },
        peer_questions::Stored,
    },
};

/// If no node supplies a missing entry for so long, its group needs a new base.
const GAP_PATIENCE: Duration = Duration::from_secs(5);

/// The groups that are copied for each point may take so many bytes a second in the long run.
const WHOLE_COPY_RATE: u64 = 256 << 10;

/// Listing a large generation takes long, so the next listing waits so many times as long.
const AUDIT_FACTOR: u32 = 20;

/// If the next generation is so late, the points of this one no longer count for monitoring.
const RENEWAL_DELAY_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The stored objects of a cut.
struct Cut {
    time: u64,
    hashes: Vec<String>,
    /// The size of the groups that can have no base.
    whole_bytes: u64,
}

impl Collector<'_> {
    pub(super) async fn store_point(&mut self) -> Result<(), Setback> {
        let generation = self.generation;
        let archiver = generation.archiver;
        if !generation.has_point() {
            archiver.check_last_point().await?;
        }
        let began = Instant::now();
        generation.state.borrow_mut().awaits_bases = false;
        let followed = generation.state.borrow().followed();
        let wanted = Wanted::Cut {
            followed: followed.iter().map(|group| GroupId::named(group)).collect(),
            known_decisions: self.known_decisions.clone(),
            pause_max: archiver.schedule.pause_max,
        };
        let (CutSearch { paused, marks }, parts) = generation.ask(self.turn, wanted).await?;
        self.postpone(archiver.pay_for_pause(paused), "writes would be paused too often");
        let marks = marks.map_err(|reason| Error::new(Code::Backup, reason))?;
        let cut = self.store_cut(&marks, parts).await?;
        self.postpone(
            Duration::from_secs(cut.whole_bytes / WHOLE_COPY_RATE),
            "groups under EPaxos and eventual groups are copied for each one",
        );
        if !ArchiveBug::PointBeforeEntries.is_back() {
            self.fetch_up_to(&marks).await?;
        }

        let logs = self.log.finish().await;
        let point = generation.state.borrow_mut().next_point(&followed, &marks, archiver.now_ms());
        let point = Point { cut: cut.hashes, logs, ..point };
        self.audit(&point).await?;
        let folder = generation.name.clone();
        let name =
            archiver.insist(move |archive| archive.put_point(&folder, cut.time, &point)).await;
        generation.state.borrow_mut().needed.insert(name.path());
        generation.state.borrow_mut().last_point = Some(name);

        self.next_point_at = self.next_point_at.max(began + archiver.schedule.every);
        self.announce(cut.time, paused, self.next_point_at - began);
        Ok(())
    }

    /// Tells the operator and the cluster of a stored point.
    fn announce(&self, time_ms: u64, paused: Duration, interval: Duration) {
        let Archiver { contacts, schedule, .. } = self.generation.archiver;
        let time = format_time(time_ms);
        let paused_ms = paused.as_millis();
        contacts
            .log(format_args!("stored the point of {time}; writes were paused for {paused_ms} ms"));
        if self.generation.age() > schedule.full_every + RENEWAL_DELAY_MAX {
            contacts.log(format_args!(
                "warning: the full copy is a day late, so backups count as overdue"
            ));
        } else {
            contacts.report(
                self.turn,
                Stored { time_ms, interval_ms: Some(interval.as_millis() as u64) },
            );
        }
    }

    /// Lets the next attempt at a point wait, also if this one fails.
    fn postpone(&mut self, delay: Duration, reason: &str) {
        let archiver = self.generation.archiver;
        self.next_point_at = self.next_point_at.max(Instant::now() + delay);
        if delay > archiver.schedule.every {
            archiver.contacts.log(format_args!(
                "warning: the next point waits for {} s, because {reason}",
                delay.as_secs()
            ));
        }
    }

    async fn store_cut(&mut self, marks: &[Mark], mut parts: Parts) -> Result<Cut> {
        let Some(Part::Header(header)) = next_part(&mut parts).await? else {
            return Err(unexpected_answer());
        };
        for warning in &header.warnings {
            self.generation.archiver.contacts.log(format_args!("warning: {warning}"));
        }
        let time = header.time;
        let mut upload = Upload::new(self.generation);
        upload.add(Part::Header(header)).await;
        upload.add(Part::preface(&marks)).await;
        let mut whole_bytes = 0;
        while let Some(part) = next_part(&mut parts).await? {
            if let Part::Group { name, bytes, .. } = &part
                && self.generation.state.borrow().whole.contains(name)
            {
                whole_bytes += bytes;
            }
            if let Part::Decision(name, _) = &part {
                self.known_decisions.insert(hash_of_decision(name));
                self.log.add(part).await;
            } else {
                upload.add(part).await;
            }
        }
        Ok(Cut { time, hashes: upload.finish().await, whole_bytes })
    }

    /// Fetches entries until each group has reached its mark. Gives up the groups that do not.
    async fn fetch_up_to(&mut self, marks: &[Mark]) -> Result<(), Setback> {
        let state = &self.generation.state;
        let mut lacking = state.borrow().lacking(marks)?;
        let mut progressed_at = Instant::now();
        while !lacking.is_empty() {
            let is_last_try = progressed_at.elapsed() >= GAP_PATIENCE;
            self.fetch(&|group| lacking.contains_key(group)).await?;
            let before = std::mem::replace(&mut lacking, state.borrow().lacking(marks)?);
            if lacking != before {
                progressed_at = Instant::now();
            } else if is_last_try {
                state.borrow_mut().give_up(&|group, _| lacking.contains_key(group));
                let message = format!(
                    "no node has the next entries of {} groups, so these are copied again; raise \
                     `backup_spool` if that happens often",
                    lacking.len()
                );
                return Err(Error::new(Code::Backup, message).into());
            } else {
                sleep(POLL_EVERY).await;
            }
        }
        Ok(())
    }

    /// Checks that no person and no rule of the bucket has deleted what a new point needs.
    async fn audit(&mut self, point: &Point) -> Result<(), Setback> {
        let generation = self.generation;
        let folder = generation.name.clone();
        let hashes = point.bases.values().flatten().chain(&point.logs);
        generation.state.borrow_mut().needed.extend(hashes.map(|hash| data_path(&folder, hash)));
        if Instant::now() < self.next_audit_at {
            return Ok(());
        }
        let mut needed = generation.state.borrow().needed.clone();
        needed.extend(point.cut.iter().map(|hash| data_path(&folder, hash)));
        let audited = generation.archiver.insist(move |archive| {
            let began = Instant::now();
            match archive.check_present(&folder, needed.clone()) {
                Err(error) if is_loss(&error) => Ok(Err(Setback::Final(error.to_string()))),
                checked => checked.map(|()| Ok(began.elapsed())),
            }
        });
        let took = audited.await?;
        self.next_audit_at = Instant::now() + AUDIT_FACTOR * took;
        Ok(())
    }
}

impl State {
    /// Returns the groups that a cut need not copy.
    fn followed(&self) -> BTreeSet<String> {
        self.tracks.keys().filter(|group| self.has_base(group)).cloned().collect()
    }

    /// Returns the groups that are short of their marks, each with its last index.
    fn lacking(&self, marks: &[Mark]) -> Result<BTreeMap<String, u64>> {
        let mut lacking = BTreeMap::new();
        for Mark { name, index, .. } in marks {
            let track = self
                .tracks
                .get(name)
                .filter(|track| self.has_base(name) && track.base_index <= *index);
            let track = track.ok_or_else(|| {
                Error::new(Code::Backup, format!("the base of {name:?} was given up"))
            })?;
            if track.last_index < *index {
                lacking.insert(name.clone(), track.last_index);
            }
        }
        Ok(lacking)
    }

    /// Returns the next point, without its cut and its log.
    fn next_point(&mut self, followed: &BTreeSet<String>, marks: &[Mark], now_ms: u64) -> Point {
        let marked = BTreeSet::from_iter(marks.iter().map(|mark| &mark.name));
        // A followed group without a mark has been deleted.
        self.tracks.retain(|group, _| marked.contains(group) || !followed.contains(group));
        let mut tracks = self.tracks.clone();
        tracks.retain(|group, _| marked.contains(group));
        self.summary.completed_at.get_or_insert(now_ms);
        Point {
            format: FORMAT,
            parent: self.last_point.clone(),
            summary: self.summary.clone(),
            tracks,
            bases: std::mem::take(&mut self.new_bases),
            ..Point::default()
        }
    }
}
