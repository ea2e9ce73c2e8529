//! When the leader fires timers and sends messages.

use std::time::Duration;

use super::{Effects, Now, Server, State};
use crate::{
    base::time::{Time, WallTime},
    client::Ask,
    state::{effects::EffectCommand, replica::Mutant},
};

impl<C, R> Server<C, R> {
    /// Fires timers and sends messages, if this node leads.
    #[inline]
    pub(super) fn drive_effects(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        let tables = self.replica.effects();
        let has_work = !tables.timers().is_empty() || !tables.outbox().is_empty();
        self.wake_at = if has_work { self.start_effects(now, out) } else { None };
    }

    fn start_effects(&mut self, now: Now<'_>, out: &mut Effects<C, R>) -> Option<Time> {
        let leads =
            self.leads() && self.reads.has_caught_up() || self.has_bug(Mutant::FollowerCallsSink);
        if !leads || self.is_stopped() || !matches!(self.state, State::Present) {
            return None;
        }
        if !self.is_on_duty(now) {
            self.outbox.step_down();
            self.timers.on_election(now.time);
            return Some(now.time + self.config.heartbeat);
        }
        if now.node.is_paused() {
            return Some(now.time);
        }
        let (stamp, mut delay) = (self.stamp(now, out), 0);
        if !self.trusts_peers() {
            // Each replica fires timers, so that none can suppress them. They do so one after another.
            let rank =
                now.node.membership().members().take_while(|it| *it != self.config.node).count();
            delay = rank as u64 * self.config.heartbeat.as_millis() as u64;
        }
        // Under PBFT, the time in the log stands still until the clocks have reached it.
        let unlogged = if self.trusts_peers() {
            self.stamps.unlogged(self.replica.now())
        } else {
            Duration::ZERO
        };
        let Self { client, config, replica, timers, outbox, .. } = self;
        let propose = &mut |command: EffectCommand| {
            client
                .call(Ask::Command(command.to_request()), None, stamp, now.time + config.deadline)
                .ok()
        };
        timers.log_passed_time(now.time, stamp, unlogged, replica, propose);
        let times = [
            timers.drive(now.time, WallTime(stamp.0.saturating_sub(delay)), replica, propose),
            outbox.deliver(now, config.root.map_or(config.group, |it| it.0), replica, out),
            outbox.acknowledge(now, replica, propose),
        ];
        times.into_iter().flatten().min()
    }
}
