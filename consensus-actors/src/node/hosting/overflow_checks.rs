//! Refuses a program whose arithmetic wraps.
//!
//! By default, a release build computes 2^62 + 1 times 100 cents as 100 cents. A library can neither
//! set the profile of its user nor ask for it. So the derive compiles an addition that overflows
//! into the user's crate, and hosting runs it.

use std::{
    hint::black_box,
    panic::{self, catch_unwind},
    sync::{Arc, Mutex},
    thread,
};

use crate::base::{
    error::{Code, Error, Result},
    sync::lock,
};

#[cfg(panic = "abort")]
compile_error!(
    "remove `panic = \"abort\"` from the profile in your Cargo.toml: a command that panics or \
     overflows would end every node, and would end it again at each start"
);

/// Checks that `overflow`, the addition in the crate of the group's state, panics.
pub(super) fn check(group: &str, overflow: fn(u8) -> u8) -> Result {
    if panics_quietly(overflow) {
        return Ok(());
    }
    let message = format!(
        "the state of {group:?} is compiled without overflow checks, so a command could compute a \
         wrong number; add these lines to the Cargo.toml of your workspace:\n\n\
         [profile.release]\noverflow-checks = true"
    );
    Err(Error::new(Code::Config, message))
}

/// Returns whether the addition panics, without printing or reporting that panic.
fn panics_quietly(overflow: fn(u8) -> u8) -> bool {
    /// The additions that have panicked. Its lock also keeps two threads from swapping the hook.
    static CHECKED: Mutex<Vec<usize>> = Mutex::new(Vec::new());
    let mut checked = lock(&CHECKED);
    if checked.contains(&(overflow as usize)) {
        return true;
    }
    let usual_hook = Arc::new(panic::take_hook());
    let hook_of_others = Arc::clone(&usual_hook);
    let this_thread = thread::current().id();
    panic::set_hook(Box::new(move |panic| {
        if thread::current().id() != this_thread {
            hook_of_others(panic);
        }
    }));
    let has_panicked = catch_unwind(|| overflow(black_box(u8::MAX))).is_err();
    panic::set_hook(Box::new(move |panic| usual_hook(panic)));
    if has_panicked {
        checked.push(overflow as usize);
    }
    has_panicked
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: only a state whose arithmetic wraps is refused, with the lines that mend it.
    #[test]
    fn wrapping_arithmetic_is_refused() {
        check("bank", |number| number + 1).unwrap();
        let refusal = check("bank", |number| number.wrapping_add(1)).unwrap_err();
        assert!(refusal.message().ends_with("[profile.release]\noverflow-checks = true"));
    }
}
