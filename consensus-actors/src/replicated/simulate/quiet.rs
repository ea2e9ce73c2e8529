//! Panics in simulated runs are findings or a part of the run. They are recorded and not printed.

use std::{
    cell::{Cell, RefCell},
    panic,
    sync::Once,
    thread,
};

thread_local! {
    /// Whether this thread is in a simulated run.
    static SIMULATES: Cell<bool> = const { Cell::new(false) };
    /// The location and the message of the last panic of the run.
    static LAST: RefCell<Option<(String, String)>> = const { RefCell::new(None) };
}

static HOOK: Once = Once::new();

/// Installs a hook that records panics in simulated runs and does not print them. All other panics
/// go to the hook that was there before.
fn install_hook() {
    let others = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        if SIMULATES.get() {
            let place = panic.location().map_or_else(|| "?".to_owned(), ToString::to_string);
            LAST.set(Some((place, panic.to_string())));
        } else {
            others(panic);
        }
    }));
}

/// Ends the recording of a thread's panics when it is dropped. If a panic escapes from the run,
/// that one is printed.
struct PanicRecording;

impl Drop for PanicRecording {
    fn drop(&mut self) {
        SIMULATES.set(false);
        if thread::panicking()
            && let Some((_, text)) = LAST.take()
        {
            eprintln!("the simulator itself failed: {text}");
        }
    }
}

/// Runs `work` and records its panics. Returns the location of the last one.
pub(super) fn without_panic_output<T>(work: impl FnOnce() -> T) -> (T, Option<String>) {
    HOOK.call_once(install_hook);
    LAST.set(None);
    SIMULATES.set(true);
    let recording = PanicRecording;
    let done = work();
    drop(recording);
    (done, LAST.take().map(|(place, _)| place))
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    // Goal: the location of a panic in a run is known, whatever the run returns.
    #[test]
    fn panics_within_runs_are_noted() {
        let panics = || catch_unwind(|| panic!("on purpose")).is_err();
        let (caught, place) = without_panic_output(panics);
        assert!(caught && place.is_some_and(|place| place.contains("quiet.rs")));
        assert_eq!(without_panic_output(|| 1), (1, None));
        assert!(!SIMULATES.get(), "panics print again");
    }
}
