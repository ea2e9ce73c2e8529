//! Faults in the user's code: a call that ends its node, and one that never returns.
//!
//! A test sets a [`Trap`] for an id, and its program calls [`strike`] with the id of each call. All
//! nodes share one thread, so the call itself has to return. But its turn is then unwound at the
//! tracker's next step, before the tracker forgets the call and before any result leaves. The turn
//! keeps its replica until the process ends.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::pending,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use super::{
    machines::is_client,
    platform::{current_node, end_current_process, spawn_on_current_thread},
};
use crate::surroundings::Job;

/// What a call does to the node that runs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Harm {
    /// The process ends at once, as after a stack overflow.
    EndsNode,
    NeverReturns,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Trap {
    pub(crate) harm: Harm,
    /// The only node that is harmed; `None` if all are.
    pub(crate) only_on: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    Running,
    Struck,
}

/// The payload with which a turn is unwound.
struct Unwound;

thread_local! {
    static TRAPS: RefCell<BTreeMap<u64, Trap>> = const { RefCell::new(BTreeMap::new()) };
    /// The node of each strike so far.
    static VICTIMS: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) };
    /// `None` between turns.
    static TURN: Cell<Option<Turn>> = const { Cell::new(None) };
}

pub(crate) fn set_trap(id: u64, trap: Trap) {
    tracing::info!(target: "fault", "call {id} has {trap:?}");
    TRAPS.with_borrow_mut(|traps| traps.insert(id, trap));
}

/// Removes all traps, and forgets their strikes.
pub(crate) fn remove_traps() {
    TRAPS.take();
    VICTIMS.take();
}

/// Returns how often a trap has struck a node.
pub(crate) fn strike_count(node: u64) -> usize {
    VICTIMS.with_borrow(|victims| victims.iter().filter(|victim| **victim == node).count())
}

/// Harms the running node, if there is a trap for it in the call with this id.
pub(crate) fn strike(id: u64) {
    if !is_turn_struck() && spring_trap(id).is_some() {
        assert!(TURN.get().is_some(), "a node runs call {id} outside of a replica's turn");
        TURN.set(Some(Turn::Struck));
    }
}

/// Does the same for a sink or a step. It can only end a node, since all nodes share one thread.
pub(crate) async fn strike_task(id: u64) {
    if let Some(harm) = spring_trap(id) {
        assert_eq!(harm, Harm::EndsNode);
        pending::<()>().await;
    }
}

fn spring_trap(id: u64) -> Option<Harm> {
    let trap = TRAPS.with_borrow(|traps| traps.get(&id).copied())?;
    let node = current_node().filter(|machine| !is_client(*machine))?;
    if trap.only_on.is_some_and(|victim| victim != node) {
        return None;
    }
    tracing::info!(target: "fault", "call {id} strikes: {:?}", trap.harm);
    VICTIMS.with_borrow_mut(|victims| victims.push(node));
    if trap.harm == Harm::EndsNode {
        end_current_process();
    }
    Some(trap.harm)
}

/// Runs the turn of a replica.
pub(super) fn run_turn(turn: Job) {
    TURN.set(Some(Turn::Running));
    let ended = catch_unwind(AssertUnwindSafe(turn));
    let was_struck = TURN.take() == Some(Turn::Struck);
    match ended {
        Ok(()) => assert!(!was_struck, "a replica runs a call of which its tracker does not know"),
        Err(payload) if payload.is::<Unwound>() => {}
        Err(payload) => resume_unwind(payload),
    }
}

pub(crate) fn is_turn_struck() -> bool {
    TURN.get() == Some(Turn::Struck)
}

pub(crate) fn unwind_struck_turn() {
    if is_turn_struck() {
        // Unlike `panic!`, this skips the hook that turns a panic into the failure of a run.
        resume_unwind(Box::new(Unwound));
    }
}

/// Keeps what an unwound turn owns, as the stack of a blocked thread would.
pub(crate) fn keep_until_process_ends(owned: impl Sized + 'static) {
    spawn_on_current_thread(async move {
        let _owned = owned;
        pending::<()>().await;
    });
}
