//! What other parts of the node ask of the directory, and how they wait for it.

use std::{sync::Arc, time::Duration};

use consensus_core::{
    Change, ChangeError, Membership, Outcome,
    directory::{Command, Directory},
};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    base::{
        error::{Code, Error, Result},
        sync::lock,
    },
    node::{
        Shared,
        directory::{LocalDirectory, members::known_members},
    },
    replicated::client::Client,
};

/// The pause between two looks at the directory while something is awaited.
pub(in crate::node) const BUSY_PAUSE: Duration = Duration::from_millis(50);

/// How long the directory may take to answer, before the request is made anew.
pub(in crate::node) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a read of the directory waits for this node to have what the answering node had.
const CATCH_UP_TIME_LIMIT: Duration = Duration::from_secs(5);

impl LocalDirectory {
    pub(in crate::node) async fn send(&self, command: &Command) -> Result {
        let log = self.log.get().ok_or_else(|| Error::stopping(Outcome::NotApplied))?;
        Client::<Directory>::of_inbox(Arc::clone(&log.inbox))
            .apply(command)
            .deadline(ANSWER_TIMEOUT)
            .await
    }

    /// Begins to replace a set of acceptors.
    pub(in crate::node) async fn close_acceptors(&self, set: u64) -> Result {
        self.send(&Command::CloseAcceptors(set)).await
    }

    /// Returns a state with all that was committed before the call.
    pub(crate) async fn current_state(&self) -> Result<Directory> {
        let message = "the cluster has no directory group yet; start all nodes with this release";
        let log = self.log.get().ok_or_else(|| Error::new(Code::Starting, message))?;
        let client = Client::<Directory>::of_inbox(Arc::clone(&log.inbox));
        let (_, token) = client.answer(&()).token().await?;

        // Another node may have answered, for example because this one has just joined.
        let began = Instant::now();
        while began.elapsed() < CATCH_UP_TIME_LIMIT {
            let (_, applied) = log.status.read();
            if applied >= token.index() {
                let copy = log.replica().copy_state::<Directory>().await;
                let (_, state) = copy.map_err(|_| Error::stopping(Outcome::NotApplied))?;
                return Ok(state);
            }
            // A replica with a full disk does not catch up, but its node gets a copy from a peer.
            if let Some((index, state)) = self.newest()
                && index >= token.index().0
            {
                return Ok(Directory::clone(&state));
            }
            sleep(BUSY_PAUSE).await;
        }
        let message =
            "this node has not caught up with the directory; try again, or call another node";
        Err(Error::new(Code::Starting, message))
    }

    /// Returns the status of this node's replica, if it has one.
    pub(crate) fn status(&self) -> Option<consensus_core::Status> {
        Some(self.log.get()?.status.read().0)
    }
}

/// Waits until the directory has all nodes enrolled, if all are up.
/// A member that leaves before that would take its votes as an acceptor with it.
pub(crate) async fn await_directory(node: &Shared, until: Instant) {
    let Some(directory) = &node.directory else { return };
    while Instant::now() < until
        && !directory.state().is_some_and(|state| state.is_complete())
        && known_members(node).members().all(|member| node.identity.is_up(member))
    {
        sleep(BUSY_PAUSE).await;
    }
}

/// Applies an operator's change of the members to the directory, after the groups have made it, and
/// retries until the deadline `until`.
///
/// Returns true once the directory's log and the acceptors have followed, and this node has started
/// its groups that have an origin, or if there is no directory. After false, the operator is told
/// that the change is not done yet.
pub(crate) async fn change_directory(node: &Shared, change: &Change, until: Instant) -> bool {
    let Some(directory) = &node.directory else { return true };
    if !directory.is_founded() {
        return true;
    }
    while Instant::now() < until {
        if let Some(state) = directory.state()
            && !state.members().is_empty()
            && let Some(status) = directory.status()
        {
            match state.change(change) {
                Ok(Some(command)) => {
                    directory.send(&command).await.ok();
                }
                // Nothing is left to change in the state.
                Ok(None) | Err(ChangeError::NotAMember { .. } | ChangeError::Retired { .. }) => {
                    if has_followed(node, directory, &state, &status.membership) {
                        return true;
                    }
                }
                Err(_) => {}
            }
        }
        sleep(BUSY_PAUSE).await;
    }
    false
}

/// Returns whether a change of the members that `state` includes can be reported as done. For that,
/// the directory's own Raft group (`log_members`) needs no further change, no group waits here
/// although it has an origin, and each outgoing acceptor that is up has reported its votes.
fn has_followed(
    node: &Shared,
    directory: &LocalDirectory,
    state: &Directory,
    log_members: &Membership,
) -> bool {
    if log_members.is_joint() {
        return false;
    }
    let has_unstarted_group =
        lock(&directory.waiting).keys().any(|group| state.origin(*group).is_some());
    if has_unstarted_group || state.next_change(log_members).is_some() {
        return false;
    }
    let awaits_acceptor = state.acceptors().is_closed() && hears_awaited_acceptor(node, state);
    !awaits_acceptor
}

fn hears_awaited_acceptor(node: &Shared, state: &Directory) -> bool {
    state.acceptors().awaited().any(|acceptor| node.identity.is_up(acceptor))
}

/// Returns the number of the set of acceptors, if too few of them are left to replace it.
pub(crate) fn lost_acceptors(node: &Shared) -> Option<u64> {
    let state = node.directory.as_ref()?.state()?;
    let is_lost = state.lacks_acceptors() && !hears_awaited_acceptor(node, &state);
    is_lost.then(|| state.acceptors().number())
}

/// Returns whether calls must fail because too few acceptors are left.
///
/// A replica that is behind passes through states in which an acceptor that has left since has
/// not reported yet. So the loss is confirmed with the directory's current state.
pub(crate) async fn confirm_lost_acceptors(node: &Shared) -> bool {
    let Some(directory) = &node.directory else { return false };
    if lost_acceptors(node).is_none() {
        return false;
    }
    let current = timeout(ANSWER_TIMEOUT, directory.current_state()).await;
    matches!(current, Ok(Ok(state)) if state.lacks_acceptors())
}

/// Replaces the set of acceptors with the number `set` at an operator's request, although too few
/// of them are left to report. Results that only the missing acceptors knew are lost.
pub(crate) async fn accept_loss(node: &Shared, set: u64) -> Result {
    let Some(directory) = &node.directory else { return Ok(()) };
    directory.send(&Command::AcceptLoss(set)).await?;
    tracing::warn!(node = %node.id, set, "an operator has accepted the loss of acceptors");
    // Wait briefly for the local state to follow, so that this node no longer reports the loss.
    let until = Instant::now() + ANSWER_TIMEOUT;
    while lost_acceptors(node) == Some(set) && Instant::now() < until {
        sleep(BUSY_PAUSE).await;
    }
    Ok(())
}
