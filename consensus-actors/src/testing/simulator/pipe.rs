//! One direction of a connection: the frames in transit, each with the time at which it arrives.

use std::{
    collections::VecDeque,
    io,
    task::{Poll, Waker},
    time::Duration,
};

use tokio::{io::ReadBuf, time::Instant};

use super::{network::NodeRun, random::Random};

/// How many bytes may be in transit. Beyond that, a writer has to wait, as with a full socket.
const BYTES_MAX: usize = 64 << 10;

/// The same while a slow link is still sending, as with `TCP_NOTSENT_LOWAT` on a real socket.
const UNSENT_BYTES_MAX: usize = 8 << 10;

/// Bytes before a frame's body, of which the first four are its length.
pub(super) const HEADER_BYTES: usize = 12;

/// One direction of a connection.
#[derive(Debug)]
pub(super) struct Pipe {
    from: NodeRun,
    to: NodeRun,
    /// The end that has accepted the connection.
    callee: NodeRun,
    /// The bytes that were written of an incomplete frame.
    written: Vec<u8>,
    /// The frames in order, each with the time at which it arrives, or `None` if it is held.
    frames: VecDeque<(Option<Instant>, Vec<u8>)>,
    /// How much of the first frame was read.
    read: usize,
    bytes: usize,
    /// When a slow link has sent all frames so far.
    busy_until: Instant,
    state: State,
    reader: Option<Waker>,
    writer: Option<Waker>,
    halves: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    /// Nothing follows the frames in transit.
    Ended,
    Reset,
    /// One end has crashed, and the other does not know it.
    Silent,
}

/// The result of reading.
pub(super) enum Reading {
    Done(io::Result<()>),
    /// Nothing can be read before this time, if it is known.
    Wait(Option<Instant>),
}

impl Pipe {
    /// Creates the pipe of a new connection.
    pub(super) fn new(from: NodeRun, to: NodeRun, callee: NodeRun) -> Self {
        Self {
            from,
            to,
            callee,
            written: Vec::new(),
            frames: VecDeque::new(),
            read: 0,
            bytes: 0,
            busy_until: Instant::now(),
            state: State::Open,
            reader: None,
            writer: None,
            halves: 2,
        }
    }

    pub(super) fn nodes(&self) -> (u64, u64) {
        (self.from.node, self.to.node)
    }

    pub(super) fn is_between(&self, one: u64, other: u64) -> bool {
        self.nodes() == (one, other) || self.nodes() == (other, one)
    }

    fn wake(&mut self) {
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }

    /// Accepts the bytes, or some of them.
    pub(super) fn write(
        &mut self,
        bytes: &[u8],
        random: &mut Random,
        waker: &Waker,
    ) -> Poll<io::Result<usize>> {
        let bytes_max = if self.busy_until > Instant::now() { UNSENT_BYTES_MAX } else { BYTES_MAX };
        match self.state {
            State::Ended | State::Reset => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            State::Silent => Poll::Ready(Ok(bytes.len())),
            State::Open if self.bytes > bytes_max => {
                self.writer = Some(waker.clone());
                Poll::Pending
            }
            State::Open => {
                let taken = partial_length(bytes.len(), random);
                self.written.extend_from_slice(&bytes[..taken]);
                Poll::Ready(Ok(taken))
            }
        }
    }

    /// Returns the next frame that is complete.
    pub(super) fn next_written(&mut self) -> Option<Vec<u8>> {
        let length = self.written.first_chunk::<4>().copied().map(u32::from_le_bytes)?;
        let length = HEADER_BYTES + length as usize;
        if self.written.len() < length {
            return None;
        }
        let rest = self.written.split_off(length);
        Some(std::mem::replace(&mut self.written, rest))
    }

    /// Returns when a link with `rate` bytes a second has sent a frame after all earlier ones.
    pub(super) fn transmit(&mut self, bytes: usize, rate: u64, now: Instant) -> Instant {
        let duration = Duration::from_micros(bytes as u64 * 1_000_000 / rate);
        self.busy_until = self.busy_until.max(now) + duration;
        self.busy_until
    }

    /// Sends a frame, which arrives after those before it.
    pub(super) fn send(&mut self, frame: Vec<u8>, due: Option<Instant>) {
        let last = self.frames.back().map_or(due, |(last, _)| *last);
        // A held frame also holds those after it.
        let due = due.zip(last).map(|(due, last)| due.max(last));
        self.bytes += frame.len();
        self.frames.push_back((due, frame));
        if self.frames.len() == 1 {
            self.reader.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Lets all held frames arrive at `due`. Returns how many there are.
    pub(super) fn release(&mut self, due: Instant) -> u64 {
        let mut released = 0;
        for (held, _) in self.frames.iter_mut().filter(|(due, _)| due.is_none()) {
            *held = Some(due);
            released += 1;
        }
        if released > 0 {
            self.reader.take().into_iter().for_each(Waker::wake);
        }
        released
    }

    /// Reads the bytes that have arrived, or some of them.
    pub(super) fn read(
        &mut self,
        now: Instant,
        random: &mut Random,
        buffer: &mut ReadBuf<'_>,
        waker: &Waker,
    ) -> Reading {
        match (self.state, self.frames.front()) {
            (State::Reset, _) => Reading::Done(Err(io::ErrorKind::ConnectionReset.into())),
            (_, Some((Some(due), frame))) if *due <= now => {
                let rest = &frame[self.read..];
                let taken = partial_length(rest.len().min(buffer.remaining()), random);
                buffer.put_slice(&rest[..taken]);
                self.read += taken;
                if self.read == frame.len() {
                    self.bytes -= frame.len();
                    self.read = 0;
                    self.frames.pop_front();
                    self.writer.take().into_iter().for_each(Waker::wake);
                }
                Reading::Done(Ok(()))
            }
            (State::Ended, None) => Reading::Done(Ok(())),
            (State::Open | State::Ended | State::Silent, front) => {
                let due = front.and_then(|(due, _)| *due);
                self.reader = Some(waker.clone());
                Reading::Wait(due)
            }
        }
    }

    /// Resets the connection, which ends at once for both ends.
    pub(super) fn reset(&mut self) {
        self.state = State::Reset;
        self.frames.clear();
        self.wake();
    }

    /// Handles the crash of an end. What this end had sent still arrives. Then comes the end of the
    /// connection, or nothing if the crash is silent. What was sent to this end is lost.
    pub(super) fn on_crash(&mut self, crashed: NodeRun, silently: bool) {
        if (self.from != crashed && self.to != crashed) || self.state == State::Reset {
            return;
        }
        if self.to == crashed && !silently {
            return self.reset();
        }
        if self.to == crashed {
            self.frames.clear();
        }
        self.written.clear();
        self.state = if silently { State::Silent } else { State::Ended };
        self.wake();
    }

    /// Handles the restart of a machine. If a peer sends to it over a connection to its former run,
    /// the machine answers with a reset. The callee of a connection only listens. So a connection
    /// that the former run had made itself stays open, and the callee never notices.
    pub(super) fn on_restart(&mut self, node_run: NodeRun) {
        if self.callee.node == node_run.node && self.callee.generation < node_run.generation {
            self.reset();
        }
    }

    /// Ends the connection within the last frame. Only the first part of this frame arrives.
    pub(super) fn cut_within_frame(&mut self, random: &mut Random) {
        let unread = if self.frames.len() == 1 { self.read } else { 0 };
        if let Some((_, last)) = self.frames.back_mut() {
            let kept = random.between(unread as u64 + 1, last.len() as u64 - 1) as usize;
            self.bytes -= last.len() - kept;
            last.truncate(kept);
        }
        self.state = State::Ended;
        self.wake();
    }

    pub(super) fn on_reader_dropped(&mut self) {
        if self.state != State::Silent {
            self.reset();
        }
    }

    pub(super) fn on_writer_dropped(&mut self) {
        if self.state == State::Open {
            self.state = State::Ended;
            self.wake();
        }
    }

    /// Counts the halves that are dropped. Returns true for the last one.
    pub(super) fn is_dropped(&mut self) -> bool {
        self.halves -= 1;
        self.halves == 0
    }
}

/// Returns how many bytes to read or write. Now and then this is less than requested, as with a
/// socket.
fn partial_length(length: usize, random: &mut Random) -> usize {
    if length > 1 && random.chance(30) { random.between(1, length as u64) as usize } else { length }
}
