//! The effects of a command that is running.

use twox_hash::XxHash3_64;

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
    /// Whether that key begins with the name of a table, which the command must not see.
    pub(crate) is_in_keyspace: bool,
    /// Whether that key had no state.
    pub(crate) is_new_key: bool,
    /// Whether the command has asked to delete its state.
    pub(crate) deletes: bool,
    /// Whether a command has taken a `Cx<Self>`.
    pub(crate) is_used: bool,
    /// A new field to which a command of a transaction has written before the group uses it.
    pub(crate) discarded_field: Option<&'static str>,
    pub(crate) trigger: Option<Trigger>,
    /// See [`Versions::has_former_run_rules`](crate::replica::Versions::has_former_run_rules).
    pub(crate) has_former_run_rules: bool,
    /// Whether the command has failed only because its state has no room for it now.
    pub(crate) is_busy: bool,
}

/// What has brought a command, if a restored cluster can meet it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trigger {
    /// A hash that is the same in the old and in the restored cluster.
    pub id: u64,
    /// What it is.
    pub kind: TriggerKind,
}

/// The kinds of [`Trigger`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TriggerKind {
    /// A call with an idempotency key, a timer, or the reply of a sink.
    Other,
    /// A message.
    Message,
    /// A message that was sent at this time, to a group that is restored and not resumed yet.
    MessageBeforeResume(WallTime),
}

impl Trigger {
    /// Returns the trigger that stands for a message or a timer. Unrelated clusters use the same
    /// revisions, but at other times.
    pub(crate) fn of_item(item: &Item, kind: TriggerKind) -> Self {
        let id = XxHash3_64::oneshot_with_seed(item.revision(), &item.time().0.to_le_bytes());
        Self { id, kind }
    }

    /// Returns the trigger of a call with an idempotency key.
    pub(crate) fn of_call(key: &[u8], digest: u128) -> Self {
        Self { id: XxHash3_64::oneshot_with_seed(digest as u64, key), kind: TriggerKind::Other }
    }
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

    /// Returns whether an item was appended to the log of the state whose command runs.
    pub(crate) fn has_appended(&self) -> bool {
        self.items
            .iter()
            .any(|item| item.kind() == Kind::Append && item.key() == self.key.as_bytes())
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
            "a timer, event, message or item may have {VALUE_BYTES_MAX} bytes, but this one has {bytes}"
        );
        let mut item = Item::new(kind, time, self.key.as_bytes(), name.as_bytes(), value);
        if let Some(period) = period {
            item = item.with_period(period);
        }
        self.items.push(item);
    }
}
