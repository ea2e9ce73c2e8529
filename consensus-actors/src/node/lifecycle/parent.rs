//! What a node tells the `dev` process that has started it.
//!
//! The standard input of such a node is a socket. `dev` closes it to end the node. In the other
//! direction, a byte means that an end of the node is no longer a failure of its start. The exit
//! code could not say that, because the program may exit with any code.

use std::sync::atomic::{AtomicBool, Ordering};

static IS_LISTENING: AtomicBool = AtomicBool::new(false);

/// Records that `dev` holds the other end of the standard input.
pub(crate) fn set_listening() {
    IS_LISTENING.store(true, Ordering::Release);
}

/// Tells `dev` that the program has started, or that a user is ending the node.
pub(crate) fn allow_restart() {
    if IS_LISTENING.load(Ordering::Acquire) {
        // This fails only if `dev` has ended.
        rustix::io::write(std::io::stdin(), b"\n").ok();
    }
}
