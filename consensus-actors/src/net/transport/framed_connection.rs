//! A connection that one task both reads and writes: that of a client with a node.
//!
//! The task reads and writes as much as the socket allows, and keeps incomplete frames. So it can
//! be interrupted at any moment to do something else. Memory is allocated as data arrives, and not
//! for the length that a frame announces.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use bytes::{BufMut, Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt, AsyncWrite},
    time::Instant,
};

use super::{
    frame::{self, HEADER_BYTES, Header},
    stream::Stream,
};

/// How much of a frame is allocated before any of its body has arrived.
const CHUNK_BYTES: usize = 16 << 10;

/// How much memory for frames an idle connection keeps.
const KEPT_BYTES: usize = 64 << 10;

/// Both directions of a connection.
pub(crate) struct FramedConnection {
    stream: Stream,
    /// The greatest length of a body that is accepted.
    bytes_max: usize,
    header: BytesMut,
    /// The frame whose body is being read.
    body: Option<(Header, BytesMut)>,
    outgoing: Vec<u8>,
    written: usize,
    /// When the last frame came.
    last_received: Instant,
    /// When writing the last frame began.
    write_started: Instant,
    /// Whether the socket had no room at the last write.
    is_socket_full: bool,
    has_progress: bool,
}

/// An event of a connection.
pub(crate) enum Event {
    /// A frame with this body came.
    Received(Bytes),
    /// The last frame is completely written.
    Written,
    /// The other end has closed the connection between frames.
    Ended,
}

impl FramedConnection {
    /// Takes a connection after its handshake. A frame with more than `bytes_max` ends the
    /// connection.
    pub(crate) fn new(stream: Stream, bytes_max: usize) -> Self {
        let now = Instant::now();
        Self {
            stream,
            bytes_max,
            header: BytesMut::with_capacity(HEADER_BYTES),
            body: None,
            outgoing: Vec::new(),
            written: 0,
            last_received: now,
            write_started: now,
            is_socket_full: false,
            has_progress: false,
        }
    }

    /// Tells whether the last frame is still being written.
    pub(crate) fn is_writing(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns when the last frame came.
    pub(crate) fn last_received(&self) -> Instant {
        self.last_received
    }

    /// Returns when writing the last frame began.
    pub(crate) fn write_started(&self) -> Instant {
        self.write_started
    }

    /// Returns whether the other end has sent any bytes since the last call, or has made room in a
    /// full socket. Other writes prove nothing, since the socket also buffers them if that end hangs.
    pub(crate) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.has_progress)
    }

    /// Starts to write a frame, whose body `fill` appends.
    pub(crate) fn write_frame(&mut self, fill: impl FnOnce(&mut Vec<u8>)) {
        frame::begin(&mut self.outgoing);
        fill(&mut self.outgoing);
        frame::finish(&mut self.outgoing);
        self.write_started = Instant::now();
    }

    /// Continues to write and, if `is_reading`, to read, until there is an event. Dropping the
    /// returned future loses no data.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] with the reason if a received frame is invalid, and any error
    /// of the socket.
    pub(crate) async fn next(&mut self, is_reading: bool) -> io::Result<Event> {
        poll_fn(|cx| self.poll_next(cx, is_reading)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>, is_reading: bool) -> Poll<io::Result<Event>> {
        let is_written = self.is_writing() && self.poll_write(cx)?.is_ready();
        if is_reading && let Poll::Ready(read) = self.poll_read(cx) {
            return Poll::Ready(read.map(|body| body.map_or(Event::Ended, Event::Received)));
        }
        if is_written { Poll::Ready(Ok(Event::Written)) } else { Poll::Pending }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.outgoing.get(self.written..).filter(|rest| !rest.is_empty()) {
            let attempt = Pin::new(&mut self.stream.write).poll_write(cx, rest);
            self.has_progress |= self.is_socket_full && attempt.is_ready();
            self.is_socket_full = attempt.is_pending();
            let written = ready!(attempt)?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written += written;
        }
        ready!(Pin::new(&mut self.stream.write).poll_flush(cx))?;
        self.outgoing.clear();
        self.outgoing.shrink_to(KEPT_BYTES);
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    /// Reads the next frame. Returns `None` if the connection has ended.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        loop {
            let Self { stream, header, body, bytes_max, has_progress, .. } = self;
            let (buffer, wanted) = match body {
                None => (&mut *header, HEADER_BYTES),
                Some((announced, body)) => (body, announced.length),
            };
            while buffer.len() < wanted {
                if buffer.len() == buffer.capacity() {
                    buffer.reserve(buffer.len().max(CHUNK_BYTES).min(wanted - buffer.len()));
                }
                let missing = wanted - buffer.len();
                let mut rest = (&mut *buffer).limit(missing);
                if ready!(pin!(stream.read.read_buf(&mut rest)).poll(cx))? == 0 {
                    let between = body.is_none() && header.is_empty();
                    let cut = || Err(io::ErrorKind::UnexpectedEof.into());
                    return Poll::Ready(if between { Ok(None) } else { cut() });
                }
                *has_progress = true;
            }
            match body.take() {
                None => {
                    let announced = Header::read(header, *bytes_max)?;
                    header.clear();
                    let first = announced.length.min(CHUNK_BYTES);
                    *body = Some((announced, BytesMut::with_capacity(first)));
                }
                Some((announced, body)) => {
                    announced.check(&body)?;
                    self.last_received = Instant::now();
                    return Poll::Ready(Ok(Some(body.freeze())));
                }
            }
        }
    }
}
