//! Golden scripts for Basic Paxos. `host.rs` has their verbs, and `trace.rs` their notation.

pub(crate) mod host;
mod hostile;
mod sim;
pub(crate) mod trace;
mod validation;

use consensus_core::paxos::Role;
use test_each_file::test_each_path;

use self::host::DecisionHost;
use crate::runner;

test_each_path! {
    in "./consensus-core/tests/scripts/paxos" as scripts => runner::run::<DecisionHost<Role>>
}
