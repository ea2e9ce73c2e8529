//! Fills one generation of an archive.
//!
//! Two tasks run side by side. One copies a base of each group that lacks one (`bases.rs`). The other
//! fetches entries (`entries.rs`), and stores a point from time to time (`cuts.rs`).

mod bases;
mod cuts;
mod entries;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use consensus_core::msgpack::read_value;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::{
    archiver::{Archiver, POLL_EVERY, Parts, RETRY_PAUSES},
    points::{PointName, Resolved, Summary, Track},
};
use crate::{
    base::error::{Code, Error, Result},
    node::{
        data_directory::seed::format::Part,
        operations::backup::follow::{Request, Wanted},
    },
};

const FETCH_EVERY: Duration = Duration::from_secs(2);

/// An object is stored once it has as much as so many chunks of a snapshot.
const OBJECT_CHUNKS: usize = 4;

/// A replay takes too long if the entries exceed both this and the bases.
const LOG_BYTES_MAX: u64 = 1 << 30;

pub(super) struct Generation<'a> {
    archiver: &'a Archiver,
    name: String,
    state: RefCell<State>,
}

/// What the two tasks share.
#[derive(Default)]
struct State {
    summary: Summary,
    last_point: Option<PointName>,
    /// The groups that should have a base, and those that are copied for each point.
    incremental: Vec<String>,
    whole: Vec<String>,
    /// The groups whose entries are fetched. Some entries may still be in the [`Collector`].
    tracks: BTreeMap<String, Track>,
    /// The group whose base is not complete yet.
    copying: Option<String>,
    /// Whether the next point waits until each group has a base. Otherwise only new groups lack one.
    /// A cut copies those, so that a series of splits does not hold the points up.
    awaits_bases: bool,
    /// The objects of the bases that no point names yet.
    new_bases: BTreeMap<String, Vec<String>>,
    /// The paths of the objects that further points will need.
    needed: BTreeSet<String>,
}

/// The state of the task that fetches entries and stores points.
struct Collector<'a> {
    generation: &'a Generation<'a>,
    turn: usize,
    /// The entries and decisions since the last point.
    log: Upload<'a>,
    known_decisions: BTreeSet<u64>,
    next_point_at: Instant,
    next_audit_at: Instant,
}

/// Why a step has failed.
enum Setback {
    /// It is tried again, with the next node.
    Passing(Error),
    /// The generation can get no further points.
    Final(String),
}

impl From<Error> for Setback {
    fn from(error: Error) -> Self {
        Self::Passing(error)
    }
}

impl<'a> Generation<'a> {
    pub(super) fn new(archiver: &'a Archiver, name: String) -> Self {
        let summary =
            Summary { recipients: archiver.archive.recipients.clone(), ..Summary::default() };
        Self {
            archiver,
            name,
            state: State { summary, awaits_bases: true, ..State::default() }.into(),
        }
    }

    pub(super) fn resume(archiver: &'a Archiver, last: Resolved) -> Self {
        let state = State {
            summary: last.point.summary,
            last_point: Some(last.name.clone()),
            tracks: last.point.tracks,
            needed: last.inherited.into_keys().collect(),
            ..State::default()
        };
        Self { archiver, name: last.name.generation, state: state.into() }
    }

    /// Returns why the generation cannot go on. An error ends the archiver.
    pub(super) async fn run(self: Rc<Self>) -> Result<String> {
        let collector = Collector {
            generation: &self,
            turn: 0,
            log: Upload::new(&self),
            known_decisions: BTreeSet::new(),
            next_point_at: Instant::now(),
            next_audit_at: Instant::now(),
        };
        tokio::select! {
            biased;
            ended = collector.run() => ended,
            never = self.keep_copying() => match never {},
        }
    }

    pub(super) fn has_point(&self) -> bool {
        self.state.borrow().last_point.is_some()
    }

    pub(super) fn reason_for_renewal(&self) -> Option<&'static str> {
        let summary = &self.state.borrow().summary;
        let is_running =
            |build: &String| summary.processes.values().any(|process| process.build == *build);
        let has_new_program =
            summary.builds.is_empty() || !summary.base_builds.iter().all(is_running);
        if has_new_program {
            Some("the program has changed")
        } else if summary.log_bytes > summary.base_bytes.max(LOG_BYTES_MAX) {
            Some("a restore would have to apply too many entries")
        } else {
            (self.age() >= self.archiver.schedule.full_every).then_some("--full-every has passed")
        }
    }

    /// Returns the time since the first point.
    fn age(&self) -> Duration {
        let completed_at = self.state.borrow().summary.completed_at;
        Duration::from_millis(completed_at.map_or(0, |time| time.abs_diff(self.archiver.now_ms())))
    }

    /// Returns the preface of a node's answer, and the rest.
    async fn ask<T: DeserializeOwned>(&self, turn: usize, wanted: Wanted) -> Result<(T, Parts)> {
        let processes = match wanted {
            // This answer shows by itself where it comes from.
            Wanted::Entries(_) => Vec::new(),
            Wanted::Base(_) | Wanted::Cut { .. } => {
                self.state.borrow().summary.processes.values().map(|process| process.id).collect()
            }
        };
        let mut parts = self.archiver.contacts.ask(turn, Request { processes, wanted });
        let Some(Part::Preface(preface)) = next_part(&mut parts).await? else {
            return Err(unexpected_answer());
        };
        Ok((read_value(&preface).map_err(|_| unexpected_answer())?, parts))
    }
}

impl State {
    fn without_base(&self) -> impl Iterator<Item = &String> {
        self.incremental.iter().filter(|group| !self.has_base(group))
    }

    /// Lets some groups get new bases.
    fn give_up(&mut self, is_lost: &dyn Fn(&String, &Track) -> bool) {
        let count_before = self.tracks.len();
        self.tracks.retain(|group, track| !is_lost(group, track));
        self.awaits_bases |= self.tracks.len() < count_before;
    }

    fn has_base(&self, group: &String) -> bool {
        self.tracks.contains_key(group) && self.copying.as_ref() != Some(group)
    }
}

impl Collector<'_> {
    async fn run(mut self) -> Result<String> {
        let archiver = self.generation.archiver;
        let mut pauses = RETRY_PAUSES.pauses();
        loop {
            match self.step().await {
                Ok(()) => pauses = RETRY_PAUSES.pauses(),
                Err(Setback::Final(reason)) => return Ok(reason),
                Err(Setback::Passing(error)) if archiver.is_mistake(&error) => return Err(error),
                Err(Setback::Passing(error)) => {
                    archiver.contacts.log(format_args!("warning: trying again after: {error}"));
                    self.turn += 1;
                    sleep(pauses.next_pause()).await;
                }
            }
        }
    }

    async fn step(&mut self) -> Result<(), Setback> {
        let has_more = self.fetch(&|_| true).await?;
        if self.is_point_due() {
            return self.store_point().await;
        }
        let next_fetch_at = Instant::now() + FETCH_EVERY;
        while !has_more && !self.is_point_due() && Instant::now() < next_fetch_at {
            sleep(POLL_EVERY).await;
        }
        Ok(())
    }

    fn is_point_due(&self) -> bool {
        let state = self.generation.state.borrow();
        let must_wait = state.awaits_bases && state.without_base().next().is_some();
        Instant::now() >= self.next_point_at && !must_wait
    }
}

/// Stores a series of parts as objects.
struct Upload<'a> {
    generation: &'a Generation<'a>,
    waiting: Vec<Part>,
    waiting_bytes: usize,
    hashes: Vec<String>,
}

impl<'a> Upload<'a> {
    fn new(generation: &'a Generation<'a>) -> Self {
        Self { generation, waiting: Vec::new(), waiting_bytes: 0, hashes: Vec::new() }
    }

    async fn add(&mut self, part: Part) {
        self.waiting_bytes += part.content_bytes();
        self.waiting.push(part);
        if self.waiting_bytes
            >= OBJECT_CHUNKS * self.generation.archiver.surroundings.limits.chunk_bytes
        {
            self.store_waiting().await;
        }
    }

    /// Stores the rest. Returns the hashes of the objects since the last call.
    async fn finish(&mut self) -> Vec<String> {
        if !self.waiting.is_empty() {
            self.store_waiting().await;
        }
        std::mem::take(&mut self.hashes)
    }

    async fn store_waiting(&mut self) {
        let name = self.generation.name.clone();
        let parts = std::mem::take(&mut self.waiting);
        self.waiting_bytes = 0;
        let hash =
            self.generation.archiver.insist(move |archive| archive.put_parts(&name, &parts)).await;
        self.hashes.push(hash);
    }
}

/// Returns `None` at the end of a whole answer.
async fn next_part(parts: &mut Parts) -> Result<Option<Part>> {
    let ended_early = || Error::new(Code::Unreachable, "the answer of a node has ended early");
    match parts.recv().await.ok_or_else(ended_early)?? {
        Part::End => Ok(None),
        Part::Failed(reason) => Err(Error::new(Code::Backup, reason)),
        part => Ok(Some(part)),
    }
}

fn unexpected_answer() -> Error {
    Error::new(
        Code::OtherVersion,
        "the answer of a node cannot be read; use `consensus` of its release",
    )
}
