//! The settings that a host adds for a protocol whose replicas may lie.

use std::time::Duration;

use bytes::Bytes;

use super::{key_history::KeyHistory, signing::Signer};
use crate::state::{replica::StateType, state_machine::StateMachine};

/// The keys and checks of a replica that does not trust the others.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ByzantineConfig {
    /// The replica's key.
    pub signer: Signer,
    /// The keys that the node's owner has given it. By default, they are those of `signer`.
    pub history: KeyHistory,
    /// The epoch that the node's other groups are known to use. A new group begins in it, because a
    /// later one may be approved on this node only. By default, it begins in the latest listed one.
    pub epoch_in_force: Option<u64>,
    /// How far the time of a proposal may be from a backup's clock.
    pub clock_error_max: Duration,
    /// The only lifetime of idempotency keys that this replica votes for.
    pub key_lifetime: Duration,
    /// After how many batches the watermarks move, from 1 to 16. All replicas use the same value.
    pub watermark_every: u64,
    /// Returns whether this program can read all these entries.
    pub can_read: fn(&[Bytes]) -> bool,
    /// Whether the replica's own secret key must be there. A tool that only reads needs none.
    pub(super) needs_secret: bool,
    /// Whether `history` counts as the owner's approval of the changes that it lists.
    pub(super) is_history_approved: bool,
}

/// Lets a replica use its keys without approving a change, until the host gives it keys again.
pub fn withhold_approval(config: &mut ByzantineConfig) {
    config.is_history_approved = false;
}

/// The default and maximum of `watermark_every`. It keeps a new view within one frame.
pub(super) const WATERMARK_EVERY: u64 = 16;

impl ByzantineConfig {
    /// Returns the defaults for a replica of the state machine `S`.
    pub fn new<S: StateMachine>(signer: Signer) -> Self {
        Self::of_type(StateType::of::<S>(), signer)
    }

    /// Returns the same as [`Self::new`], for any type.
    pub fn of_type(state: &StateType, signer: Signer) -> Self {
        Self { can_read: state.can_read, needs_secret: true, ..Self::accepting_all(signer) }
    }

    /// Returns the defaults for a tool that reads a log and votes for nothing.
    pub fn accepting_all(signer: Signer) -> Self {
        Self {
            history: signer.history(),
            epoch_in_force: None,
            signer,
            clock_error_max: Duration::from_secs(10),
            key_lifetime: crate::state::replica::KEY_LIFETIME,
            watermark_every: WATERMARK_EVERY,
            can_read: |_| true,
            needs_secret: false,
            is_history_approved: true,
        }
    }
}
