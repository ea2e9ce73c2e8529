//! The resources used by processes, as counted by the operating system.

use std::{
    fs, io,
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};

/// Returns the processor time of this process, including threads that have ended.
pub(crate) fn own_processor_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    let seconds = u64::try_from(time.tv_sec);
    let nanos = u32::try_from(time.tv_nsec);
    Duration::new(seconds.unwrap_or_default(), nanos.unwrap_or_default())
}

/// Returns the processor time of another process, without threads that have ended.
///
/// # Errors
/// If there is no such process.
pub(crate) fn processor_time(process: u32) -> io::Result<Duration> {
    let mut nanos = 0;
    for thread in fs::read_dir(format!("/proc/{process}/task"))? {
        let counted = fs::read_to_string(thread?.path().join("schedstat"))?;
        let first = counted.split_whitespace().next().and_then(|first| first.parse::<u64>().ok());
        nanos += first.ok_or(io::ErrorKind::InvalidData)?;
    }
    Ok(Duration::from_nanos(nanos))
}

/// Returns the resident memory of a process, in bytes.
///
/// # Errors
/// If there is no such process.
pub(crate) fn resident_bytes(process: u32) -> io::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kibibytes =
        line.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
    Ok(kibibytes.ok_or(io::ErrorKind::InvalidData)? << 10)
}

/// Returns the share of a processor that a process uses during `span`.
///
/// # Errors
/// If the process ends.
pub(crate) fn processor_share(process: u32, span: Duration) -> io::Result<f64> {
    let began = Instant::now();
    let before = processor_time(process)?;
    std::thread::sleep(span);
    let used = processor_time(process)?.saturating_sub(before);
    Ok(used.as_secs_f64() / began.elapsed().as_secs_f64())
}
