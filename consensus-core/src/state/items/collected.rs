//! The effects of a command that is running.

use super::{Item, Kind, NAME_BYTES_MAX};
use crate::{base::time::WallTime, state::request::STATE_KEY_BYTES_MAX};

/// The maximum length of the value of an effect: that of a command.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// The effects of a command, or of the commands of a transaction, before they are stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Collected {
    /// The group's counter; `None` before the group has effects.
    pub(crate) counter: Option<u64>,
    pub(crate) items: Vec<Item>,
    /// The key of the state whose command runs.
    pub(crate) key: String,
    /// Whether that key had no state.
    pub(crate) is_new_key: bool,
    /// Whether the command has asked to delete its state.
    pub(crate) deletes: bool,
    /// Whether a command has taken a `Cx<Self>`.
    pub(crate) is_used: bool,
    /// A new field to which a command of a transaction has written before the group uses it.
    pub(crate) discarded_field: Option<&'static str>,
    pub(crate) arrival: Option<Arrival>,
}

/// The message that has brought a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// Its revision at the sender.
    pub revision: u64,
    /// When it was sent.
    pub sent_at: WallTime,
    /// Whether the receiver was restored, and is not resumed yet.
    pub is_before_resume: bool,
}

impl Collected {
    /// Clears a command's request to delete its state, and returns whether the caller must delete
    /// it. If so, it collects a `Deletion`, which later cancels the state's timers and tells the
    /// subscribers. The request is ignored until all members of the group support effects.
    pub(crate) fn take_deletion(&mut self, now: WallTime) -> bool {
        let was_requested = std::mem::take(&mut self.deletes);
        let group_has_effects = self.counter.is_some();
        let deletes = was_requested && group_has_effects;
        if deletes {
            self.add(Kind::Deletion, now, "", &[], None);
        }
        deletes
    }

    /// Collects an effect of the running command, which the replica stores when the command ends or
    /// its transaction commits. `time` is when a timer is due, and the present time for other
    /// kinds. `period` is a repeating timer's, in milliseconds.
    #[track_caller]
    pub(crate) fn add(
        &mut self,
        kind: Kind,
        time: WallTime,
        name: &str,
        value: &[u8],
        period: Option<u64>,
    ) {
        assert!(
            name.len() <= NAME_BYTES_MAX,
            "a name may have {NAME_BYTES_MAX} bytes, but this one has {}",
            name.len()
        );
        // An existing state may have a key above the limit. Only the excess counts here.
        let bytes = value.len() + self.key.len().saturating_sub(STATE_KEY_BYTES_MAX);
        assert!(
            bytes <= VALUE_BYTES_MAX,
            "a timer, event or message may have {VALUE_BYTES_MAX} bytes, but this one has {bytes}"
        );
        let mut item = Item::new(kind, time, self.key.as_bytes(), name.as_bytes(), value);
        if let Some(period) = period {
            item = item.with_period(period);
        }
        self.items.push(item);
    }
}
