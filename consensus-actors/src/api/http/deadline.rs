//! Closes connections whose clients have stalled. actix-web limits only the time for the first head
//! of a connection.

use std::{
    cell::Cell,
    io,
    pin::Pin,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, Bytes};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep},
};

use super::bare_refusals;
use crate::group::calls::hangup::Hangup;

/// How long a client may send nothing while its request is incomplete.
pub(super) const READ_TIME_LIMIT: Duration = Duration::from_secs(10);

/// How far each byte moves the deadline. So a request must arrive with 1,000 bytes a second.
const TIME_PER_BYTE: Duration = Duration::from_millis(1);

/// How long a client may accept nothing of an answer. It may pass a backup on to a slow program.
const WRITE_TIME_LIMIT: Duration = Duration::from_secs(600);

/// The time at which a connection is closed, unless the node is working on an answer.
pub(super) struct ReadDeadline {
    time_limit: Duration,
    at: Cell<Instant>,
    answers: Cell<usize>,
    /// Whether the library may still hold bytes of an answer that a handler has made.
    has_unsent_answer: Cell<bool>,
}

impl ReadDeadline {
    fn renew(&self) {
        self.at.set(Instant::now() + self.time_limit);
    }

    fn on_read(&self, bytes: usize) {
        let earned = TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX);
        self.at.set((self.at.get() + earned).min(Instant::now() + self.time_limit));
    }
}

/// Suspends a deadline until it is dropped.
pub(super) struct Answering(Rc<ReadDeadline>);

impl Answering {
    pub(super) fn begin(deadline: &Rc<ReadDeadline>) -> Self {
        deadline.answers.update(|count| count + 1);
        deadline.has_unsent_answer.set(true);
        Self(Rc::clone(deadline))
    }
}

impl Drop for Answering {
    fn drop(&mut self) {
        self.0.answers.update(|count| count - 1);
        self.0.renew();
    }
}

/// A connection, with or without TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite {}

impl<T: AsyncRead + AsyncWrite> Stream for T {}

/// A connection whose reads and writes fail when the client has stalled.
pub(super) struct TimedStream {
    stream: Pin<Box<dyn Stream>>,
    pub(super) deadline: Rc<ReadDeadline>,
    has_ended: Arc<AtomicBool>,
    /// What requests know about the connection, until the server takes it.
    pub(super) data: Cell<actix_web::dev::Extensions>,
    /// Never later than the deadline. It is only moved when it fires.
    read_timer: Pin<Box<Sleep>>,
    /// `Some` while a write waits for the client.
    write_timer: Option<Pin<Box<Sleep>>>,
    /// The bytes that were read since the last write.
    request_bytes: usize,
    /// The rest of what is written in place of a [bare refusal](bare_refusals).
    explanation: Option<Bytes>,
}

impl TimedStream {
    pub(super) fn new(stream: Pin<Box<dyn Stream>>, time_limit: Duration) -> Self {
        let read_timer = Box::pin(sleep(time_limit));
        let at = Cell::new(read_timer.deadline());
        let deadline = Rc::new(ReadDeadline {
            time_limit,
            at,
            answers: Cell::new(0),
            has_unsent_answer: Cell::new(false),
        });
        Self {
            stream,
            deadline,
            has_ended: Arc::default(),
            data: Cell::default(),
            read_timer,
            write_timer: None,
            request_bytes: 0,
            explanation: None,
        }
    }

    pub(super) fn hangup(&self) -> Hangup {
        let has_ended = Arc::clone(&self.has_ended);
        Hangup::new(move || has_ended.load(Ordering::Relaxed))
    }

    fn write_or_explain(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let request_bytes = std::mem::take(&mut self.request_bytes);
        if !self.deadline.has_unsent_answer.get() && self.explanation.is_none() {
            self.explanation = bare_refusals::explain(bytes, request_bytes);
        }
        let Some(explanation) = &mut self.explanation else {
            let written = ready!(self.stream.as_mut().poll_write(cx, bytes))?;
            if written == bytes.len() && self.deadline.answers.get() == 0 {
                self.deadline.has_unsent_answer.set(false);
            }
            return Poll::Ready(Ok(written));
        };
        while !explanation.is_empty() {
            match ready!(self.stream.as_mut().poll_write(cx, explanation))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => explanation.advance(written),
            }
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn limit_write<T>(
        &mut self,
        written: Poll<io::Result<T>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            if self.write_timer.take().is_some() {
                self.deadline.renew();
            }
            return written;
        }
        let timer = self.write_timer.get_or_insert_with(|| Box::pin(sleep(WRITE_TIME_LIMIT)));
        timer.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for TimedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, deadline, has_ended, read_timer, write_timer, request_bytes, .. } =
            self.get_mut();
        let before = buffer.filled().len();
        if let Poll::Ready(read) = stream.as_mut().poll_read(cx, buffer) {
            let bytes = buffer.filled().len() - before;
            if bytes == 0 && buffer.remaining() > 0 {
                has_ended.store(true, Ordering::Relaxed);
            }
            *request_bytes += bytes;
            deadline.on_read(bytes);
            return Poll::Ready(read);
        }
        loop {
            ready!(read_timer.as_mut().poll(cx));
            if deadline.answers.get() > 0 || write_timer.is_some() {
                deadline.renew();
            }
            if deadline.at.get() <= Instant::now() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            read_timer.as_mut().reset(deadline.at.get());
        }
    }
}

impl AsyncWrite for TimedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.write_or_explain(cx, bytes);
        // A refusal before the body is an answer, too.
        self.deadline.renew();
        self.limit_write(written, cx)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.stream.as_mut().poll_flush(cx);
        self.limit_write(flushed, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ended = self.stream.as_mut().poll_shutdown(cx);
        self.limit_write(ended, cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    // Goal: a slow request is read to its end, but not one that arrives byte by byte.
    #[tokio::test(start_paused = true)]
    async fn request_needs_a_minimum_rate() {
        for (bytes_per_second, seconds) in [(1, 10), (1_000, 60)] {
            let (mut client, server) = duplex(4_096);
            tokio::spawn(async move {
                for _ in 0..60 {
                    client.write_all(&vec![0; bytes_per_second]).await.ok();
                    sleep(Duration::from_secs(1)).await;
                }
            });
            let mut stream = TimedStream::new(Box::pin(server), READ_TIME_LIMIT);
            let began = Instant::now();
            let read = stream.read_to_end(&mut Vec::new()).await;
            assert_eq!((read.is_ok(), began.elapsed().as_secs()), (seconds == 60, seconds));
        }
    }

    // Goal: the node may take any time to answer, but the client may not take any time to read.
    #[tokio::test(start_paused = true)]
    async fn only_the_client_has_deadlines() {
        let (_client, server) = duplex(1);
        let mut stream = TimedStream::new(Box::pin(server), READ_TIME_LIMIT);
        let _answering = Answering::begin(&stream.deadline);
        assert!(tokio::time::timeout(WRITE_TIME_LIMIT * 2, stream.read_u8()).await.is_err());
        assert_eq!(stream.write_all(b"answer").await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
