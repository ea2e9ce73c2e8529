//! Golden scripts for Fast Paxos. Each file in `tests/scripts/fast_paxos` shows one property.
//!
//! They have the format of Basic Paxos's scripts. In traces `1.2f` is the fast round of ballot
//! `1.2`, `1.2c` is the classic one, and `1.2f:x` is a value in the fast round.

mod delays;
mod hostile;
mod trace;
mod validation;

use consensus_core::fast_paxos::Role;
use test_each_file::test_each_path;

use crate::{paxos::host::DecisionHost, runner};

test_each_path! {
    in "./consensus-core/tests/scripts/fast_paxos" as scripts => runner::run::<DecisionHost<Role>>
}
