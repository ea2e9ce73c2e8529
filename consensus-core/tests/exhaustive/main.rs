//! Explores every state that a small cluster of real replicas can reach, and checks each of them.
//!
//! Three replicas are run through [`Process::step`] and [`Process::recover`], as a host does. The
//! model checker `stateright` enumerates the possible next events, and remembers visited states by
//! a hash of 64 bits.
//!
//! These events can happen in any order: a timer fires, a message arrives, a client submits a
//! command to a leader, a disk makes its oldest record durable, a node crashes and restarts. The
//! network reorders and loses messages, but does not duplicate them. A lost message is one that
//! never arrives.
//!
//! The limits are in [`Bounds`]. Besides:
//! * When a disk has written a record, the replica is informed at once. A crash between the two is
//!   the same as a crash after both, except that the replica has sent fewer messages.
//! * A crash and its restart are one event: messages that arrive while a node is down count as
//!   lost.
//! * At most one Append is in flight to each follower. Reads have their own search (`reads.rs`).
//!
//! These differences are ignored, because they do not matter:
//! * The time of an event. Timers only determine that they may fire, so the time and the random
//!   generator of timers are not part of a state.
//! * The ids of the nodes (`symmetry.rs`).
//! * The order in which disks write, unless a crash may interrupt it. The one node that may crash
//!   is chosen at the start. Its disk may write late, and so may the disk of a leader, because a
//!   leader's durable entries count for commitment. All other disks write at once: a late write has
//!   the same effect as a late message.
//! * The time at which a request arrives whose answer can no longer change. It changes nothing at
//!   the receiver, and a late request has the same effect as a late answer.
//! * Messages that can no longer have any effect.
//!
//! Two terms are not enough for figure 8. A golden script tests that entries of earlier terms are
//! not committed by counting replicas (5.4.2).
//!
//! [`Process::step`]: consensus_core::Process::step
//! [`Process::recover`]: consensus_core::Process::recover

mod host;
mod model;
mod properties;
mod reads;
mod symmetry;
mod world;

use model::Cluster;
use stateright::{Checker, HasDiscoveries, Model};

/// The number of nodes.
const NODES: usize = 3;
/// The maximum of [`Bounds::terms`].
const TERMS_MAX: usize = 2;

/// The limits of the exploration.
#[derive(Clone, Debug)]
struct Bounds {
    /// The last term in which a node may start an election.
    terms: u8,
    /// The number of commands, besides the no-op that each leader appends.
    commands: u8,
    heartbeats: u8,
    crashes: u8,
}

/// The limits with `LONG_SEARCHES=1`, which take minutes in a release build.
const FULL: Bounds = Bounds { terms: 2, commands: 2, heartbeats: 0, crashes: 1 };
/// The usual limits, which take seconds: two terms without a crash, and one term with a
/// crash.
const QUICK: [Bounds; 2] = [
    Bounds { terms: 2, commands: 1, heartbeats: 0, crashes: 0 },
    Bounds { terms: 1, commands: 2, heartbeats: 0, crashes: 1 },
];

/// The number of threads that search.
const THREADS: usize = 2;

// Goal: within the limits, no order of events violates a property of figure 3, loses an
// acknowledged command or fails an assertion. The limits are wide enough to reach the situations
// that the properties are about.
// Method: explore all orders breadth first, so that a violation is reported with few steps.
#[test]
fn no_order_of_events_breaks_a_property() {
    if option_env!("LONG_SEARCHES").is_none() {
        QUICK.into_iter().for_each(explore);
    } else {
        explore(FULL);
    }
}

#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "how long the search takes is told, and decides nothing"
)]
fn explore(bounds: Bounds) {
    let started = std::time::Instant::now();
    let builder = Cluster::new(bounds.clone()).checker().threads(THREADS);
    let checker = builder.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let (nodes, messages) = checker.model().sizes();
    eprintln!(
        "{bounds:?}: {} states, {} generated, depth {}, {:.1} s; {nodes} states of nodes, \
         {messages} messages",
        checker.unique_state_count(),
        checker.state_count(),
        checker.max_depth(),
        started.elapsed().as_secs_f64(),
    );
    for (name, path) in checker.discoveries() {
        if checker.model().property(name).expectation.discovery_is_failure() {
            let state = path.last_state().clone();
            let actions = path.into_actions();
            eprintln!("{name} is broken in {} steps: {actions:#?}\n{state:?}", actions.len());
        } else {
            eprintln!("{name}: in {} steps", path.into_actions().len());
        }
    }
    checker.assert_properties();
}
