//! How much memory the process may still use, as Linux reports it.

use std::{fs, io, path::Path, sync::Mutex};

use consensus_core::msgpack::STATE_STACK_BYTES;
use rustix::process::{Resource, getrlimit};

use crate::base::sync::lock;

/// What resource limits count for the stacks and heaps of two workers, although little is used.
const WORKER_BYTES: u64 = 3 * STATE_STACK_BYTES as u64;

/// What a new stack must leave for the heap under a resource limit.
const HEAP_RESERVE_BYTES: u64 = 32 << 20;

/// A state is assumed to need up to this many bytes of memory for each byte of its encoding.
const EXPANSION: u64 = 16;

/// An encoding of this length is decoded however little memory is free.
const ENCODED_BYTES_MIN: u64 = 4 << 20;

/// The memory of this process, in bytes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Memory {
    used: u64,
    /// What the tightest limit leaves.
    free: u64,
}

impl Memory {
    /// Returns made-up figures.
    #[cfg(feature = "simulation")]
    pub(crate) fn new(used: u64, free: u64) -> Self {
        Self { used, free }
    }

    /// Reads the present figures. Without `/proc`, there is always room.
    pub(super) fn read() -> Self {
        Self::read_below(Path::new("/"))
    }

    fn read_below(root: &Path) -> Self {
        let machine = text(root, "proc/meminfo");
        let free = [
            free_in_resource_limits(root).map(|free| free.saturating_sub(WORKER_BYTES)),
            field(&machine, "MemAvailable:").map(|kibibytes| kibibytes << 10),
            text(root, "proc/self/cgroup")
                .lines()
                .filter_map(|line| free_in_cgroup(root, line))
                .min(),
        ];
        let free = free.into_iter().flatten().min().unwrap_or(u64::MAX);
        Self { used: used_below(root), free }
    }

    /// Reads only the bytes in use, which is quicker.
    pub(super) fn read_used() -> u64 {
        used_below(Path::new("/"))
    }

    /// Returns the bytes in use and those that are left, if the system reports them.
    pub(crate) fn used_and_free(self) -> Option<(u64, u64)> {
        (self.free < u64::MAX).then_some((self.used, self.free))
    }

    /// Returns whether any state can be copied. The size of a state in memory is unknown, but all
    /// states together are no larger than the process. A quarter is added for new commands.
    pub(crate) fn has_room_for_copy(self) -> bool {
        self.free >= self.used + self.used / 4
    }

    /// Returns whether a lasting copy of the state would leave room for a temporary one.
    pub(crate) fn has_room_for_two_copies(mut self) -> bool {
        self.free = self.free.saturating_sub(self.used);
        self.used *= 2;
        self.has_room_for_copy()
    }

    /// Returns whether the process should give up what it can do without.
    pub(crate) fn is_scarce(self) -> bool {
        self.free < self.used / 4
    }

    fn growth_since(self, earlier: Self) -> u64 {
        self.used.saturating_sub(earlier.used)
    }

    /// Returns the figures after as much growth again as there has been since `earlier`.
    pub(crate) fn after_growth_like_since(self, earlier: Self) -> Self {
        let growth = self.growth_since(earlier);
        Self { used: self.used + growth, free: self.free.saturating_sub(growth) }
    }

    /// Returns the length of the longest encoding of a state that may be decoded at once.
    pub(crate) fn encoded_bytes_max(self) -> u64 {
        if self.has_room_for_copy() {
            u64::MAX
        } else {
            (self.free / EXPANSION).max(ENCODED_BYTES_MIN)
        }
    }

    /// Leaves out memory that a copy of the state shares.
    pub(crate) fn without(self, shared: usize) -> Self {
        Self { used: self.used.saturating_sub(shared as u64), ..self }
    }

    pub(crate) fn free(self) -> u64 {
        self.free
    }
}

/// Starts a thread that encodes or decodes a state. `spawn` gets the size of its stack.
///
/// The stack must suffice for the most deeply nested state that can be read back. A resource limit
/// counts all of it, and may leave room only for a stack that suffices for usual states.
pub(super) fn with_state_stack<T>(spawn: impl Fn(usize) -> io::Result<T>) -> io::Result<T> {
    // Two threads must not count on the same room.
    static STARTING: Mutex<()> = Mutex::new(());
    let _turn = lock(&STARTING);
    // After a stack that only just fits, the next allocation would end the process.
    let needed = STATE_STACK_BYTES as u64 + HEAP_RESERVE_BYTES;
    let has_room = free_in_resource_limits(Path::new("/")).is_none_or(|free| free >= needed);
    if has_room && let Ok(thread) = spawn(STATE_STACK_BYTES) {
        return Ok(thread);
    }
    spawn(STATE_STACK_BYTES / 16)
}

fn used_below(root: &Path) -> u64 {
    let status = text(root, "proc/self/status");
    let bytes_of = |name| field(&status, name).unwrap_or(0) << 10;
    bytes_of("RssAnon:") + bytes_of("VmSwap:")
}

/// Returns what the limits of `ulimit` leave. Without any, it reads no file.
fn free_in_resource_limits(root: &Path) -> Option<u64> {
    let free = |(resource, name): (Resource, &str)| {
        let limit = getrlimit(resource).current?;
        let used_kibibytes = field(&text(root, "proc/self/status"), name).unwrap_or(0);
        Some(limit.saturating_sub(used_kibibytes << 10))
    };
    [(Resource::As, "VmSize:"), (Resource::Data, "VmData:")].into_iter().filter_map(free).min()
}

/// Returns what the cgroup in a line of `/proc/self/cgroup` and those above it leave.
fn free_in_cgroup(root: &Path, line: &str) -> Option<u64> {
    let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
    let (limits, usage, prefix): (&[&str], _, _) = match controllers {
        "" => (&["memory.max", "memory.high"], "memory.current", ""),
        _ if controllers.split(',').any(|controller| controller == "memory") => {
            (&["memory.limit_in_bytes"], "memory.usage_in_bytes", "total_")
        }
        _ => return None,
    };
    let free = |group: &Path| {
        let directory = root.join("sys/fs/cgroup").join(controllers).join(group);
        let number = |name: &str| text(&directory, name).trim().parse::<u64>().ok();
        // Version 1 writes "no limit" as a number near 2^63.
        let lowest = limits.iter().filter_map(|name| number(name)).min();
        let limit = lowest.filter(|bytes| *bytes < 1 << 62)?;
        // The kernel frees cached files before it ends a process.
        let stat = text(&directory, "memory.stat");
        let cached = |list| field(&stat, &format!("{prefix}{list}_file")).unwrap_or(0);
        let used = number(usage)?.saturating_sub(cached("active") + cached("inactive"));
        Some(limit.saturating_sub(used))
    };
    // In a container, the path may not exist: its own cgroup is then mounted as the root.
    Path::new(path.trim_start_matches('/')).ancestors().filter_map(free).min()
}

fn text(directory: &Path, name: &str) -> String {
    crate::base::descriptors::open(|| fs::read_to_string(directory.join(name))).unwrap_or_default()
}

/// Returns the number in the line that starts with `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn free_with(cgroup: &str, files: &[(&str, &str)]) -> u64 {
        let root = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &str| {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        };
        write("proc/self/cgroup", cgroup);
        write("proc/meminfo", "MemTotal:  9 kB\nMemAvailable:   4 kB\n");
        for (name, content) in files {
            write(&format!("sys/fs/cgroup/{name}"), content);
        }
        Memory::read_below(root.path()).free
    }

    // Goal: the tightest limit counts, in both versions of cgroups, and cached files are free.
    #[test]
    fn tightest_limit_counts() {
        assert_eq!(free_with("0::/\n", &[("memory.max", "max\n")]), 4_096);
        let second = [
            ("pod/node/memory.max", "2000\n"),
            ("pod/node/memory.current", "100\n"),
            ("pod/memory.max", "1000\n"),
            ("pod/memory.high", "max\n"),
            ("pod/memory.current", "900\n"),
            ("pod/memory.stat", "anon 600\ninactive_file 200\nactive_file 30\n"),
        ];
        assert_eq!(free_with("0::/pod/node\n", &second), 330);
        let first = [
            ("memory/memory.limit_in_bytes", "1000\n"),
            ("memory/memory.usage_in_bytes", "900\n"),
            ("memory/memory.stat", "inactive_file 1\ntotal_inactive_file 50\n"),
        ];
        assert_eq!(free_with("5:cpu:/\n4:memory:/container/17\n0::/\n", &first), 150);
    }
}
