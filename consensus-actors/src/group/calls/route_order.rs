//! Keeps the commands to one key in order while that key moves to another region.
//!
//! Each region's client orders the commands that it has. So a command may be passed on if all
//! unanswered ones for its key are older, and have gone to the same region. Otherwise it waits
//! here. Commands that come back with `Moved` wait too, and leave in the order of their calls.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex},
};

use tokio::sync::Notify;
use twox_hash::XxHash3_64;

use super::{pending_call::CallSink, source::Source};
use crate::base::sync::lock;

type Sink = Arc<dyn CallSink>;

/// The unanswered commands of a router, by the hash of their key and their source. The gate of a
/// region keeps no order between sources.
#[derive(Default)]
pub(super) struct Lines(Mutex<HashMap<u64, Line>>);

#[derive(Default)]
struct Line {
    /// The commands are numbered from 1, in the order of their calls.
    last_number: u64,
    /// How many commands a region has, that region's address, and the newest of these commands.
    running: usize,
    region: usize,
    last_sent: u64,
    /// The newest command that has taken effect.
    last_applied: u64,
    waiting: BTreeMap<u64, Arc<Notify>>,
    /// Whether a command that has waited is being passed to its region.
    is_sending: bool,
}

impl Line {
    /// Counts a command as running at `region`, unless it would overtake another or be overtaken.
    fn try_start(&mut self, number: u64, region: Option<&Sink>) -> bool {
        // A command keeps its region alive, so no other has that address meanwhile.
        let region = region.map_or(0, |sink| Arc::as_ptr(sink).addr());
        let is_first = self.waiting.keys().next().is_none_or(|first| *first == number);
        let follows_running =
            self.running == 0 || (region == self.region && number > self.last_sent);
        if self.is_sending || !is_first || !follows_running {
            return false;
        }
        self.waiting.remove(&number);
        self.running += 1;
        self.region = region;
        self.last_sent = number;
        true
    }
}

impl Lines {
    /// Adds a new command. It may go to `region` at once if its turn [runs](Turn::is_running).
    pub(super) fn join(
        self: &Arc<Self>,
        key: &[u8],
        source: Source,
        region: Option<&Sink>,
    ) -> Turn {
        let key_hash = XxHash3_64::oneshot(key) ^ source as u64;
        let mut lines = lock(&self.0);
        let line = lines.entry(key_hash).or_default();
        line.last_number += 1;
        let number = line.last_number;
        let is_running = line.try_start(number, region);
        if !is_running {
            line.waiting.insert(number, Arc::default());
        }
        Turn { lines: Arc::clone(self), key_hash, number, is_running }
    }

    /// Changes a line, and lets its first waiting command look again.
    fn change(&self, key_hash: u64, change: impl FnOnce(&mut Line)) {
        let mut lines = lock(&self.0);
        let line = lines.get_mut(&key_hash).expect("a line lasts while it has a command");
        change(line);
        match line.waiting.values().next() {
            Some(first) => first.notify_one(),
            None if line.running == 0 && !line.is_sending => drop(lines.remove(&key_hash)),
            None => {}
        }
    }
}

/// The place of a command in its line. A command that ends while it runs has taken effect.
pub(super) struct Turn {
    lines: Arc<Lines>,
    key_hash: u64,
    number: u64,
    is_running: bool,
}

/// Holds the later commands back until it is dropped.
pub(super) struct Sending {
    lines: Arc<Lines>,
    key_hash: u64,
}

impl Turn {
    pub(super) fn is_running(&self) -> bool {
        self.is_running
    }

    /// Notes that the command has come back, and is not known to have taken effect.
    pub(super) fn step_back(&mut self) {
        if std::mem::take(&mut self.is_running) {
            self.lines.change(self.key_hash, |line| {
                line.running -= 1;
                line.waiting.insert(self.number, Arc::default());
            });
        }
    }

    /// Waits until the command may go to the region that `owner` names, and returns that region.
    ///
    /// Returns `None` if a later command has taken effect. That happens only if the key has
    /// returned to the former region in between.
    pub(super) async fn wait(
        &mut self,
        owner: impl Fn() -> Option<Sink>,
    ) -> Option<(Option<Sink>, Sending)> {
        loop {
            let region = owner();
            let changed = {
                let mut lines = lock(&self.lines.0);
                let line = lines.get_mut(&self.key_hash).expect("the line has this command");
                if line.last_applied > self.number {
                    return None;
                }
                if line.try_start(self.number, region.as_ref()) {
                    line.is_sending = true;
                    self.is_running = true;
                    let lines = Arc::clone(&self.lines);
                    return Some((region, Sending { lines, key_hash: self.key_hash }));
                }
                Arc::clone(&line.waiting[&self.number])
            };
            changed.notified().await;
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.lines.change(self.key_hash, |line| {
            if self.is_running {
                line.running -= 1;
                line.last_applied = line.last_applied.max(self.number);
            } else {
                line.waiting.remove(&self.number);
            }
        });
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.lines.change(self.key_hash, |line| line.is_sending = false);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::group::calls::pending_call::PendingCall;

    struct Region;

    impl CallSink for Region {
        fn accept(self: Arc<Self>, _: PendingCall) {}
    }

    /// Returns whether a command may go now; `None` if it must wait.
    fn may_go(turn: &mut Turn, region: &Sink) -> Option<bool> {
        turn.wait(|| Some(Arc::clone(region))).now_or_never().map(|granted| granted.is_some())
    }

    // Goal: commands go to the new region in the order of their calls, in whichever order they come
    // back from the old one. Other keys do not wait, and an empty line is removed.
    #[test]
    fn commands_follow_their_key_in_order() {
        let [old, new]: [Sink; 2] = [Arc::new(Region), Arc::new(Region)];
        let lines = Arc::new(Lines::default());
        let [mut first, mut second] =
            [(); 2].map(|()| lines.join(b"a", Source::Caller, Some(&old)));
        let mut third = lines.join(b"a", Source::Caller, Some(&new));
        assert_eq!([&first, &second, &third].map(Turn::is_running), [true, true, false]);
        assert!(lines.join(b"b", Source::Caller, Some(&new)).is_running());

        second.step_back();
        assert_eq!(may_go(&mut second, &new), None);
        first.step_back();
        assert_eq!([may_go(&mut third, &new), may_go(&mut second, &new)], [None, None]);
        for turn in [&mut first, &mut second, &mut third] {
            assert_eq!(may_go(turn, &new), Some(true));
        }
        assert!(lines.join(b"a", Source::Caller, Some(&new)).is_running());
        drop([first, second, third]);
        assert!(lock(&lines.0).is_empty());
    }

    // Goal: if the key returns and a later command takes effect, the earlier one is not sent again.
    #[test]
    fn overtaken_command_is_given_up() {
        let region: Sink = Arc::new(Region);
        let lines = Arc::new(Lines::default());
        let [mut first, second] = [(); 2].map(|()| lines.join(b"a", Source::Caller, Some(&region)));
        first.step_back();
        assert_eq!(may_go(&mut first, &region), None);
        drop(second);
        assert_eq!(may_go(&mut first, &region), Some(false));
    }
}
