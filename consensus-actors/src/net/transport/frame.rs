//! Frames: a length that is checked before anything is allocated, a checksum, a body.

use std::io;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};
use twox_hash::XxHash3_64;

use crate::config::constants::FRAME_BYTES_MAX;

/// The length of the header, which contains the length and the checksum of the body.
pub(super) const HEADER_BYTES: usize = 12;

/// The header of a frame.
pub(super) struct Header {
    pub(super) length: usize,
    checksum: u64,
}

impl Header {
    /// Reads the header of a frame whose body has at most `bytes_max`.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] with the reason if the body is longer.
    pub(super) fn read(bytes: &[u8], bytes_max: usize) -> io::Result<Self> {
        let (length, checksum) = bytes.split_at_checked(4).unwrap_or_default();
        let length = u32::from_le_bytes(length.try_into().unwrap_or_default()) as usize;
        let checksum = u64::from_le_bytes(checksum.try_into().unwrap_or_default());
        if length > bytes_max {
            let reason = format!("a frame of {length} bytes, more than {bytes_max}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        Ok(Self { length, checksum })
    }

    /// Checks that `body` matches the header.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] with the reason if it does not.
    pub(super) fn check(&self, body: &[u8]) -> io::Result<()> {
        if XxHash3_64::oneshot(body) == self.checksum {
            return Ok(());
        }
        let reason = "the checksum of a frame does not match its body";
        Err(io::Error::new(io::ErrorKind::InvalidData, reason))
    }
}

/// Starts a frame in `out`, which must be empty; the body is appended after it.
pub(super) fn begin(out: &mut Vec<u8>) {
    assert!(out.is_empty(), "a frame starts an empty buffer");
    out.resize(HEADER_BYTES, 0);
}

/// Completes the frame that [`begin`] started.
pub(super) fn finish(out: &mut [u8]) {
    let (header, body) = out.split_at_mut(HEADER_BYTES);
    assert!(body.len() <= FRAME_BYTES_MAX, "the writer keeps frames within their bound");
    header[..4].copy_from_slice(&(body.len() as u32).to_le_bytes());
    header[4..].copy_from_slice(&XxHash3_64::oneshot(body).to_le_bytes());
}

/// Returns `body` as a frame.
pub(super) fn of(body: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(HEADER_BYTES + body.len());
    begin(&mut frame);
    frame.extend_from_slice(body);
    finish(&mut frame);
    frame
}

/// Reads one frame whose body has at most `bytes_max`. Returns `None` if the peer closed the
/// connection between frames.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] with the reason if the bytes are not a valid frame, and any error
/// of the socket.
pub(super) async fn read(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> io::Result<Option<Bytes>> {
    let mut header = [0; HEADER_BYTES];
    let first = stream.read(&mut header).await?;
    if first == 0 {
        return Ok(None);
    }
    stream.read_exact(&mut header[first..]).await?;
    let header = Header::read(&header, bytes_max)?;
    let mut body = BytesMut::with_capacity(header.length);
    while body.len() < header.length {
        let missing = header.length - body.len();
        if stream.read_buf(&mut (&mut body).limit(missing)).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    header.check(&body)?;
    Ok(Some(body.freeze()))
}
