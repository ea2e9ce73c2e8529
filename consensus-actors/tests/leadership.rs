//! Chooses the leader for a test whose nodes have real disks.

use consensus_actors::{Call, Code};

/// The maximum number of transfers that are requested.
const ATTEMPTS_MAX: usize = 10;

/// Repeats `transfer` if it is aborted, as its error advises. On a busy disk, the syncs of a
/// transfer can take longer than the short election timeout of a test.
pub(crate) async fn transfer_with_retries(transfer: impl Fn() -> Call<Option<u64>>) {
    for attempt in 1..=ATTEMPTS_MAX {
        let Err(error) = transfer().deadline("30s").await else { return };
        assert!(error.code() == Code::TransferAborted && attempt < ATTEMPTS_MAX, "{error}");
        // A node whose disk stalls is refused at once.
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    }
}
