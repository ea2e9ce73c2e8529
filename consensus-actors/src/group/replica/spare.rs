//! Keeps a second copy of each large state, from which a failed command is undone.
//!
//! A successful command is only queued here, and a worker runs it on the copy. After a failure, the
//! copy catches up, and is copied back. A single state for which the memory has no room is kept in
//! a file instead.

use std::{
    collections::VecDeque,
    io::{self, BufReader, BufWriter, Write},
    mem,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use consensus_core::{
    msgpack::Nils,
    replica::{AnyState, CommandStep, Spare, Steps},
};
use tokio::time::Instant;

use crate::{
    base::sync::lock,
    surroundings::{DiskPath, FileCursor, Memory, Platform, Workers, disk::Open},
};

/// A state that takes longer to copy gets a spare. In a family, each spare also costs memory, and a
/// slow state delays only a share of the commands.
const SINGLE_COPY_MAX: Duration = Duration::from_micros(1);
const FAMILY_COPY_MAX: Duration = Duration::from_micros(10);

/// A copy is timed so often, because the thread may have been interrupted.
const MEASUREMENTS: usize = 3;

/// The worker gets the steps when they span this time, or take this memory. A failure waits for all
/// that it has not run.
const BATCH_AGE_MAX: Duration = Duration::from_millis(5);
const BATCH_BYTES_MAX: usize = 1 << 20;

/// With more batches in the queue, the group waits for its worker.
const BATCHES_MAX: usize = 64;

/// The time between two looks at the free memory.
const MEMORY_CHECK_EVERY: Duration = Duration::from_secs(1);

/// A command that has taken so long may have made its state much larger.
const LONG_COMMAND: Duration = Duration::from_millis(10);

/// A state with an encoding of up to this length is copied however little memory is free.
const SMALL_BYTES: usize = 256 << 10;

/// The file is written again when the steps that follow it take so much memory.
const FILE_STEPS_BYTES_MAX: usize = 32 << 20;

/// A warning is logged when failures have taken so long, within a minute.
const COSTLY_UNDO: Duration = Duration::from_secs(3);

/// The spare copies of one replica.
pub(crate) struct SpareCopies {
    group: Arc<str>,
    platform: Arc<dyn Platform>,
    workers: Workers,
    /// The place for a state that has no room in memory; `None` if memory is not limited.
    scratch: Option<DiskPath>,
    is_single_state: bool,
    copies: Option<Arc<Copies>>,
    file: Option<FileCursor>,
    /// The steps that the worker has not got, or all that follow the file.
    steps: Steps,
    first_step_at: Instant,
    /// When a spare for a single state was last considered, which is before each of its commands.
    asked_at: Instant,
    /// When the memory was last looked at, and what it was.
    memory: Option<(Instant, Memory)>,
    /// Since when the time for failures is summed up, and the sum; `None` after the warning.
    undo_time: Option<(Instant, Duration)>,
}

/// The copies, and the steps that they have yet to run. The thread that runs steps holds `states`.
struct Copies {
    states: Mutex<Box<dyn AnyState>>,
    queue: Mutex<VecDeque<Steps>>,
}

impl Copies {
    fn catch_up(&self) -> MutexGuard<'_, Box<dyn AnyState>> {
        let mut states = lock(&self.states);
        let next = || lock(&self.queue).pop_front();
        while let Some(steps) = next() {
            steps.apply_to(&mut **states);
        }
        states
    }
}

impl SpareCopies {
    pub(crate) fn boxed(
        group: Arc<str>,
        platform: Arc<dyn Platform>,
        workers: Workers,
        scratch: Option<DiskPath>,
    ) -> Box<Self> {
        let now = Instant::now();
        Box::new(Self {
            group,
            platform,
            workers,
            scratch,
            is_single_state: false,
            copies: None,
            file: None,
            steps: Steps::default(),
            first_step_at: now,
            asked_at: now,
            memory: None,
            undo_time: Some((now, Duration::ZERO)),
        })
    }

    /// Queues the recent steps. Returns the copies, and the length of their queue.
    fn queue_steps(&mut self) -> Option<(Arc<Copies>, usize)> {
        let copies = Arc::clone(self.copies.as_ref()?);
        let mut queue = lock(&copies.queue);
        queue.push_back(mem::take(&mut self.steps));
        let length = queue.len();
        drop(queue);
        Some((copies, length))
    }

    /// Returns the memory of the process, unless it is not limited.
    fn memory(&mut self) -> Option<Memory> {
        self.scratch.as_ref()?;
        self.memory.take_if(|(read_at, _)| read_at.elapsed() >= MEMORY_CHECK_EVERY);
        Some(self.memory.get_or_insert_with(|| (Instant::now(), self.platform.memory())).1)
    }

    fn has_room(&mut self) -> bool {
        let Some(memory) = self.memory() else { return true };
        // The copies that exist are part of what is used.
        if self.copies.is_some() { !memory.is_scarce() } else { memory.has_room_for_copy() }
    }

    /// Returns whether the copies may run the recent steps. They will grow as the states have.
    fn has_room_for_steps(&mut self) -> bool {
        let earlier = self.memory.map(|(_, memory)| memory);
        if self.is_single_state && self.first_step_at.elapsed() >= LONG_COMMAND {
            self.memory = None;
        }
        let Some(memory) = self.memory() else { return true };
        !memory.after_growth_like_since(earlier.unwrap_or(memory)).is_scarce()
    }

    /// Returns a copy of a state, if that takes long to make.
    fn copy_if_slow(&self, states: &dyn AnyState, key: &str) -> Option<Box<dyn AnyState>> {
        let limit = if states.is_family() { FAMILY_COPY_MAX } else { SINGLE_COPY_MAX };
        for measurement in 1..=MEASUREMENTS {
            let began = Instant::now();
            let copy = states.copy_state(key);
            let took = self.platform.measured_since(began);
            if took <= limit {
                break;
            }
            if measurement == MEASUREMENTS || took > BATCH_AGE_MAX {
                return Some(copy);
            }
        }
        None
    }

    /// Returns whether the file has been written.
    fn keep_in_file(&mut self, state: &dyn AnyState) -> bool {
        self.file = self.scratch.as_ref().and_then(|path| Self::write_file(state, path).ok());
        self.file.is_some()
    }

    fn write_file(state: &dyn AnyState, path: &DiskPath) -> io::Result<FileCursor> {
        let file = path.open_cursor(Open::Create)?;
        // The open file stays readable, and no copy of the data remains if the process is killed.
        path.remove()?;
        let mut writer = BufWriter::new(file);
        state.write_to(&mut writer, Nils::Ignored).map_err(io::Error::other)?;
        writer.flush()?;
        Ok(writer.into_parts().0)
    }

    fn restore_from_file(&mut self, state: &mut dyn AnyState) {
        let Some(file) = &mut self.file else { return };
        file.rewind();
        match state.reload(&mut BufReader::new(file)) {
            Ok(()) => self.steps.apply_to(state),
            Err(error) => self.platform.end_process("the spare copy of a state", &error),
        }
    }

    fn free(&self, garbage: impl Send + 'static) {
        (self.workers)(Box::new(move || drop(garbage)));
    }

    fn note_undo(&mut self, command: &[u8], took: Duration) {
        let Some((since, sum)) = &mut self.undo_time else { return };
        if since.elapsed() > Duration::from_secs(60) {
            (*since, *sum) = (Instant::now(), Duration::ZERO);
        }
        *sum += took;
        if *sum > COSTLY_UNDO {
            self.undo_time = None;
            tracing::warn!(
                group = %self.group, command = consensus_core::operation_name(command), ?took,
                "failed commands delay this group, because each costs a copy of a large state; \
                 mark the command `checks_first` if it changes nothing before it returns an \
                 error, or split the state into a family"
            );
        }
    }
}

fn is_large_single_state(states: &dyn AnyState) -> bool {
    !states.is_family()
        && states.write_to(&mut vec![0; SMALL_BYTES].as_mut_slice(), Nils::Ignored).is_err()
}

impl Spare for SpareCopies {
    fn add_if_large(&mut self, states: &dyn AnyState, key: &str) -> bool {
        self.is_single_state = !states.is_family();
        // A single state is copied as a whole, so an outdated look at the memory could end the node.
        if self.is_single_state {
            let previous = mem::replace(&mut self.asked_at, Instant::now());
            self.memory.take_if(|_| self.asked_at - previous >= LONG_COMMAND);
        }
        // The spare of a single state must not take the room that its snapshots need.
        let is_tight = self.memory().is_some_and(|memory| !memory.has_room_for_two_copies());
        if is_tight && is_large_single_state(states) {
            return self.keep_in_file(states);
        }
        if !self.has_room() {
            return false;
        }
        let Some(mut copy) = self.copy_if_slow(states, key) else { return false };
        if self.is_single_state {
            // The state may have grown since the last look at the memory.
            self.memory = None;
            let is_tight = self.memory().is_some_and(|memory| !memory.has_room_for_copy());
            if is_tight && is_large_single_state(states) {
                drop(copy);
                return self.keep_in_file(states);
            }
        }
        match &self.copies {
            Some(copies) => lock(&copies.states).replace_state(key, &mut *copy),
            None => {
                let copies = Copies { states: Mutex::new(copy), queue: Mutex::default() };
                self.copies = Some(Arc::new(copies));
            }
        }
        true
    }

    #[inline]
    fn follow(&mut self, step: CommandStep<'_>) -> bool {
        self.steps.push(step);
        let count = self.steps.count();
        if self.file.is_some() {
            return self.steps.bytes() < FILE_STEPS_BYTES_MAX;
        }
        if count == 1 {
            self.first_step_at = Instant::now();
        }
        // Reading the clock would be a good part of a cheap command.
        let is_old = (count.is_power_of_two() || count.is_multiple_of(64))
            && self.first_step_at.elapsed() >= BATCH_AGE_MAX;
        if !is_old && self.steps.bytes() < BATCH_BYTES_MAX {
            return true;
        }
        if !self.has_room_for_steps() {
            return false;
        }
        match self.queue_steps() {
            // With a longer queue, a worker is under way already.
            Some((copies, 1)) => (self.workers)(Box::new(move || drop(copies.catch_up()))),
            Some((copies, BATCHES_MAX..)) => drop(copies.catch_up()),
            Some(_) | None => {}
        }
        true
    }

    fn restore(&mut self, states: &mut dyn AnyState, key: &str, command: &[u8]) {
        let began = Instant::now();
        match self.queue_steps() {
            Some((copies, _)) => {
                let mut copy = copies.catch_up().copy_state(key);
                states.replace_state(key, &mut *copy);
                self.free(copy);
            }
            None => self.restore_from_file(states),
        }
        self.note_undo(command, began.elapsed());
    }

    fn remove(&mut self, key: &str, is_last: bool) {
        if is_last {
            self.steps = Steps::default();
            self.file = None;
            if let Some(copies) = self.copies.take() {
                lock(&copies.queue).clear();
                self.free(copies);
            }
        } else if let Some((copies, _)) = self.queue_steps() {
            copies.catch_up().remove_state(key);
        }
    }
}
