//! The limit on open files. Connections use some of them, and the node must still be able to open
//! its own files.

use std::{
    fs::File,
    io,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    process::{Resource, Rlimit, getrlimit, setrlimit},
};

use crate::base::sync::lock;

/// Files that are kept open only to be closed when the node cannot open one of its own files.
static RESERVE: Mutex<Vec<File>> = Mutex::new(Vec::new());
const RESERVE_FILES: usize = 8;

/// How long the node waits to open one of its own files when the reserve is used up, and how often
/// it tries again.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The maximum number of HTTP connections from clients, even if more files may be open.
const CONNECTIONS_MAX: u64 = 20_000;

/// Raises the limit on open files to the maximum that the system allows, and opens the reserved
/// files. Returns the maximum number of HTTP connections for each of so many listeners. They
/// share half of the limit, and each has at most [`CONNECTIONS_MAX`].
pub(crate) fn prepare(listeners: u64) -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let limit = if raised.is_ok() { maximum } else { current };
    refill();
    let connections =
        limit.map_or(CONNECTIONS_MAX, |limit| (limit / 2 / listeners).clamp(1, CONNECTIONS_MAX));
    usize::try_from(connections).unwrap_or(usize::MAX)
}

/// Opens one of the node's own files. If too many files are open, this function closes a reserved
/// file, or waits until another file is closed.
pub(crate) fn open<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let began = Instant::now();
    let mut has_warned = false;
    loop {
        let opened = open();
        let has_failed = opened.as_ref().err().is_some_and(is_limit_error);
        if !has_failed {
            refill();
            return opened;
        }
        let reserved = lock(&RESERVE).pop();
        if reserved.is_none() {
            if began.elapsed() >= OPEN_TIMEOUT {
                return opened;
            }
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    "too many files are open, so writes wait; raise the limit, for example with \
                     `ulimit -n`"
                );
            }
            thread::sleep(RETRY_PAUSE);
        }
    }
}

fn is_limit_error(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Opens reserved files until the reserve is full or the limit on open files is reached.
fn refill() {
    let mut reserve = lock(&RESERVE);
    while reserve.len() < RESERVE_FILES
        && let Ok(file) = File::open("/dev/null")
    {
        reserve.push(file);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: if too many files are open, a reserved file is closed, and the reserve is filled again
    // afterwards; other errors are returned at once.
    #[test]
    fn reserved_file_is_closed_for_an_own_file() {
        prepare(1);
        let mut refusals = 3;
        let opened = open(|| {
            if refusals == 0 {
                return Ok(RESERVE.lock().unwrap().len());
            }
            refusals -= 1;
            Err::<usize, _>(Errno::MFILE.into())
        });
        // Other tests open files at the same time and fill the reserve.
        assert!(opened.is_ok_and(|left| left >= RESERVE_FILES - 3));
        assert_eq!(lock(&RESERVE).len(), RESERVE_FILES);
        let missing = open(|| File::open("/no such file")).unwrap_err();
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
    }
}
