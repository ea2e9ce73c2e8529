//! Follows a cluster: begins one generation after the other, and deletes the old ones.

use std::{
    cell::{Cell, RefCell},
    fmt::Arguments,
    future::pending,
    io,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use consensus_core::internal::Backoff;
use futures_util::{FutureExt, future::LocalBoxFuture};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::{
    generation::Generation,
    objects::{Archive, is_loss},
    points::{Point, Summary, generation_name, number_of_generation},
    retention,
};
use crate::{
    base::error::{Code, Error, Result},
    group::write_pause::INTERVAL_FACTOR,
    node::{
        data_directory::seed::format::Part, operations::backup::follow::Request,
        peer_questions::Stored,
    },
    surroundings::Surroundings,
};

/// How often a task checks whether another has made work for it.
pub(super) const POLL_EVERY: Duration = Duration::from_millis(200);

const FIRST_RETRY_AFTER: Duration = Duration::from_millis(500);
pub(super) const RETRY_PAUSES: Backoff = Backoff::new(FIRST_RETRY_AFTER, Duration::from_secs(15));

/// In the long run, the points pause writes for at most 1/200 of the time.
const PAUSE_FACTOR: u32 = 200;

/// So much pause is allowed beyond that, so that a failed search does not delay the next one.
const PAUSE_BURST: Duration = Duration::from_secs(5);

const EXPIRE_EVERY: Duration = Duration::from_secs(3_600);

/// The parts of a node's answer. A whole one ends with [`Part::End`].
pub(crate) type Parts = mpsc::Receiver<Result<Part>>;

/// The cluster and the operator, as the archiver sees them. `turn` chooses the node: a caller counts
/// it up after a failure.
pub(crate) trait Contacts {
    /// Sends a request. The answer ends early if the node hangs.
    fn ask(&self, turn: usize, request: Request) -> Parts;

    /// Tells the cluster of a stored point, without waiting.
    fn report(&self, turn: usize, stored: Stored);

    fn log(&self, line: Arguments<'_>);
}

#[derive(Clone, Copy)]
pub(crate) struct Schedule {
    /// The interval between two points.
    pub(crate) every: Duration,
    /// The interval between two generations.
    pub(crate) full_every: Duration,
    /// Whether to begin a generation even if the last one could go on.
    pub(crate) is_full_due: bool,
    pub(crate) keep: Option<Duration>,
    pub(crate) pause_max: Duration,
}

pub(crate) struct Archiver {
    pub(super) archive: Arc<Archive>,
    pub(super) contacts: Box<dyn Contacts>,
    pub(super) surroundings: Surroundings,
    pub(super) schedule: Schedule,
    /// The fingerprints of the cluster to which the archive belongs. Empty for a new archive.
    owner: RefCell<Vec<String>>,
    /// Whether some node of that cluster has answered.
    has_contact: Cell<bool>,
    /// The number of the last generation that this archiver has begun.
    last_generation: Cell<u64>,
    /// When the pauses so far will have become their allowed share of the time.
    pauses_paid_at: Cell<Instant>,
}

impl Archiver {
    pub(crate) fn new(
        archive: Archive,
        contacts: Box<dyn Contacts>,
        surroundings: Surroundings,
        schedule: Schedule,
    ) -> Self {
        Self {
            archive: Arc::new(archive),
            contacts,
            surroundings,
            schedule,
            owner: RefCell::default(),
            has_contact: Cell::new(false),
            last_generation: Cell::new(0),
            pauses_paid_at: Cell::new(Instant::now()),
        }
    }

    /// Ends only if the archiver is set up wrongly. It waits out all other failures.
    pub(crate) async fn run(&self) -> Result<!> {
        let resumed = self.resume().await?;
        tokio::select! {
            biased;
            ended = self.run_generations(resumed) => ended,
            never = self.keep_expiring() => Ok(never),
        }
    }

    /// Returns the last generation, if it can go on.
    async fn resume(&self) -> Result<Option<Generation<'_>>> {
        let unusable =
            |error| Error::new(Code::Backup, format!("the archive cannot be read: {error}"));
        let Some((name, Point { summary, .. })) =
            self.with_archive(Archive::last_readable).await.map_err(unusable)?
        else {
            return Ok(None);
        };
        let Summary { fingerprints, recipients, .. } = summary;
        self.owner.replace(fingerprints);
        if let Some(key) = recipients.first().filter(|_| self.archive.recipients.is_empty()) {
            let message =
                format!("the archive is encrypted; add --encrypt-to {key}, or name a new folder");
            return Err(Error::new(Code::Config, message));
        }
        if recipients != self.archive.recipients || self.schedule.is_full_due {
            return Ok(None);
        }
        match self.with_archive(move |archive| archive.resolve(&name, &mut |_| {})).await {
            Ok(resolved) => {
                self.contacts.log(format_args!("generation {} goes on", resolved.name.generation));
                Ok(Some(Generation::resume(self, resolved)))
            }
            Err(error) if is_loss(&error) => {
                self.contacts.log(format_args!("warning: {error}"));
                Ok(None)
            }
            Err(error) => Err(unusable(error)),
        }
    }

    /// A generation gets points until the next one has its first.
    async fn run_generations(&self, mut resumed: Option<Generation<'_>>) -> Result<!> {
        let mut previous = None;
        loop {
            let generation = match resumed.take() {
                Some(generation) => Rc::new(generation),
                None => Rc::new(self.begin_generation().await?),
            };
            let mut running = Rc::clone(&generation).run().boxed_local();
            let renewal = async {
                self.run_until_replaced(&mut previous, &generation).await;
                wait_for(|| generation.reason_for_renewal()).await
            };
            tokio::select! {
                biased;
                ended = &mut running => {
                    let reason = ended?;
                    self.contacts.log(format_args!("warning: a full copy is needed: {reason}"));
                    sleep(FIRST_RETRY_AFTER).await;
                }
                reason = renewal => {
                    self.contacts.log(format_args!("a full copy is due: {reason}"));
                    previous = Some(running);
                }
            }
        }
    }

    /// Lets the previous generation, if there is one, run until the next one has a point.
    async fn run_until_replaced(
        &self,
        previous: &mut Option<LocalBoxFuture<'_, Result<String>>>,
        next: &Generation<'_>,
    ) {
        let first_point = || wait_for(|| next.has_point().then_some(()));
        if let Some(running) = previous {
            tokio::select! {
                biased;
                () = first_point() => {}
                ended = running => {
                    let reason = ended.unwrap_or_else(|error| error.to_string());
                    self.contacts.log(format_args!("warning: points await the full copy: {reason}"));
                }
            }
        }
        *previous = None;
        first_point().await;
    }

    async fn begin_generation(&self) -> Result<Generation<'_>> {
        let folders = self.insist(|archive| archive.store.list("")).await;
        let numbers = folders.iter().filter_map(|name| number_of_generation(name));
        // The listing may lack the generation that has just ended.
        let number = numbers.fold(self.last_generation.get(), u64::max) + 1;
        self.last_generation.set(number);
        let name = generation_name(number, self.surroundings.platform.random()?);
        self.contacts.log(format_args!("generation {name} begins"));
        Ok(Generation::new(self, name))
    }

    async fn keep_expiring(&self) -> ! {
        let Some(keep) = self.schedule.keep else { pending().await };
        // An archiver that was given the archive of another cluster must delete nothing.
        wait_for(|| self.has_contact.get().then_some(())).await;
        loop {
            let every = self.schedule.every;
            let is_own = self.check_last_point().await.is_ok();
            let expire = move |archive: &Archive| {
                if is_own { retention::expire(archive, keep, every) } else { Ok(Vec::new()) }
            };
            match self.with_archive(expire).await {
                Ok(deleted) if deleted.is_empty() => {}
                Ok(deleted) => self.contacts.log(format_args!("deleted {}", deleted.join(", "))),
                Err(error) => self
                    .contacts
                    .log(format_args!("warning: old generations cannot be deleted: {error}")),
            }
            sleep(EXPIRE_EVERY.min(keep / 4)).await;
        }
    }

    /// Refuses a node that is not of the archive's cluster. Its points would push the real ones out.
    pub(super) fn admit(&self, fingerprints: &[String]) -> Result {
        self.check_owner(fingerprints)?;
        self.owner.replace(fingerprints.to_vec());
        self.has_contact.set(true);
        Ok(())
    }

    /// Refuses an archive that the archiver of another cluster has begun to fill meanwhile.
    pub(super) async fn check_last_point(&self) -> Result {
        let last = self.insist(Archive::last_readable).await;
        last.map_or(Ok(()), |(_, point)| self.check_owner(&point.summary.fingerprints))
    }

    fn check_owner(&self, fingerprints: &[String]) -> Result {
        let owner = self.owner.borrow();
        let is_same = owner.is_empty() || fingerprints.iter().any(|known| owner.contains(known));
        if is_same {
            return Ok(());
        }
        let message = "the archive has the backups of another cluster, or of this one before it was \
                       restored or created anew; check --addr, or name a new folder";
        Err(Error::new(Code::OtherCluster, message))
    }

    /// Returns whether an error shows at the start that the archiver was given wrong options.
    pub(super) fn is_mistake(&self, error: &Error) -> bool {
        let is_refusal =
            matches!(error.code(), Code::OtherCluster | Code::Unauthenticated | Code::Forbidden);
        is_refusal && !self.has_contact.get()
    }

    /// Counts a pause of writes. Returns how long the next one must wait.
    pub(super) fn pay_for_pause(&self, paused: Duration) -> Duration {
        let now = Instant::now();
        let paid_at = self.pauses_paid_at.get().max(now) + paused * PAUSE_FACTOR;
        self.pauses_paid_at.set(paid_at);
        let until_paid = (paid_at - now).saturating_sub(PAUSE_BURST * PAUSE_FACTOR);
        // The nodes have a limit of their own, and would not pause any sooner.
        until_paid.max(paused * INTERVAL_FACTOR)
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.surroundings.clocks.wall().0
    }

    async fn with_archive<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Archive) -> T + Send + 'static,
    ) -> T {
        let archive = Arc::clone(&self.archive);
        self.surroundings.platform.unblock(move || job(&archive)).await
    }

    /// Repeats a job until the archive allows it. Its caller asks nothing of the cluster meanwhile.
    pub(super) async fn insist<T: Send + 'static>(
        &self,
        job: impl Fn(&Archive) -> io::Result<T> + Send + Sync + 'static,
    ) -> T {
        let job = Arc::new(job);
        let mut pauses = RETRY_PAUSES.pauses();
        loop {
            let job = Arc::clone(&job);
            match self.with_archive(move |archive| job(archive)).await {
                Ok(value) => return value,
                Err(error) => self
                    .contacts
                    .log(format_args!("warning: the archive fails, and is tried again: {error}")),
            }
            sleep(pauses.next_pause()).await;
        }
    }
}

pub(super) async fn wait_for<T>(value: impl Fn() -> Option<T>) -> T {
    loop {
        if let Some(value) = value() {
            return value;
        }
        sleep(POLL_EVERY).await;
    }
}
