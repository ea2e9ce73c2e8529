//! Records the panics of a run, instead of printing them or ending the process.

use std::{cell::RefCell, fmt, sync::Once};

use crate::base::abort::{self, Contained};

thread_local! {
    static PANICS: RefCell<Vec<Panic>> = const { RefCell::new(Vec::new()) };
}

#[derive(Clone, Default)]
pub(crate) struct Panic {
    pub(crate) message: String,
    /// The file, line and column.
    pub(crate) place: String,
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n(at {})", self.message, self.place)
    }
}

/// Forgets the earlier panics of this thread, and records new ones until the result is dropped.
pub(crate) fn record() -> Contained {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !abort::are_panics_contained() {
                return usual_hook(panic);
            }
            let message = panic.payload_as_str().unwrap_or("a panic").to_owned();
            let place = panic.location().map(ToString::to_string).unwrap_or_default();
            PANICS.with_borrow_mut(|panics| panics.push(Panic { message, place }));
        }));
    });
    PANICS.take();
    abort::contain_panics()
}

pub(crate) fn first() -> Option<Panic> {
    PANICS.with_borrow(|panics| panics.first().cloned())
}

pub(crate) fn last() -> Option<Panic> {
    PANICS.with_borrow(|panics| panics.last().cloned())
}
