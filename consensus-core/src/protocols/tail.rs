//! Lets a host change how much of its log a running replica keeps for peers that lag.

use crate::contract::log::Index;

/// The most that stays in memory of the entries which a snapshot covers. The lower limit applies.
#[derive(Clone, Copy, Debug)]
pub struct Tail {
    /// The number of entries.
    pub entries: u64,
    /// The bytes of their commands.
    pub bytes: usize,
}

/// The state of a protocol whose tail can be changed.
pub trait HasTail {
    /// Sets the limits, which apply from the next snapshot on.
    fn set_tail(&mut self, tail: Tail);

    /// Drops the entries up to `last`, as far as a snapshot covers them, so that no peer gets them.
    fn drop_tail(&mut self, last: Index);
}
