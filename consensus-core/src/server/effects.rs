//! When the leader fires timers, sends messages and tidies logs.

use std::time::Duration;

use super::{Effects, Now, Server};
use crate::{
    base::{
        msgpack::read_value,
        time::{Time, WallTime},
    },
    client::{Answered, Ask, CallId, Terms},
    state::effects::EffectCommand,
};

impl<C, R> Server<C, R> {
    /// Fires timers and sends messages, if this node leads.
    #[inline]
    pub(super) fn drive_effects(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        let tables = self.replica.effects();
        let has_work = tables.timer_count() > 0
            || !tables.outbox().is_empty()
            || self.outbox.storms.has_excess()
            || self.replica.untidy_from().is_some();
        self.wake_at = if has_work { self.start_effects(now, out) } else { None };
    }

    /// Handles the end of a call that the server has started itself. `answered` is `None` if it
    /// failed.
    pub(super) fn on_own_call_finished(
        &mut self,
        now: Now<'_>,
        call: CallId,
        answered: Option<Answered>,
        out: &mut Effects<C, R>,
    ) {
        let reply = answered.and_then(|answered| read_value(&answered.reply).ok());
        self.timers.on_finished(now.time, call, reply);
        self.tidying.on_finished(now.time, call, reply);
        self.outbox.on_finished(now.time, call, reply);
        self.drive_effects(now, out);
    }

    /// Fires the timers that the node on duty has left due for long. Its links may be congested.
    fn stand_in_for_timers(&mut self, now: Now<'_>, out: &mut Effects<C, R>) {
        if now.node.is_paused() || self.replica.effects().timer_count() == 0 {
            return;
        }
        let stamp = self.stamp(now, out);
        let Self { client, config, replica, timers, .. } = self;
        timers.stand_in(now.time, stamp, replica, &mut |command| {
            let ask = Ask::Command(command.to_request());
            client.call(ask, None, Terms::new(stamp, now.time + config.deadline)).ok()
        });
    }

    /// Starts the timers, deliveries and acknowledgements that are due. Returns when to look again.
    fn start_effects(&mut self, now: Now<'_>, out: &mut Effects<C, R>) -> Option<Time> {
        let leads = self.leads() && self.reads.has_caught_up();
        if !leads || self.is_stopped() || !self.has_state() {
            self.timers.forget_neglected();
            return None;
        }
        if !self.is_on_duty(now) {
            // Another node does this work. If this one takes over, it begins as a new leader does.
            self.outbox.step_down();
            self.timers.on_election(now.time);
            self.stand_in_for_timers(now, out);
            return Some(now.time + self.config.heartbeat);
        }
        if now.node.is_paused() {
            return Some(now.time);
        }
        let stamp = self.stamp(now, out);
        let fire_upto = WallTime(stamp.0.saturating_sub(self.timer_delay_ms(now)));
        let unlogged = if self.trusts_peers() || self.is_time_vouched(now.time) {
            self.stamps.unlogged(self.replica.now())
        } else {
            Duration::ZERO
        };
        let Self { client, config, replica, timers, tidying, outbox, .. } = self;
        let propose = &mut |command: EffectCommand| {
            let ask = Ask::Command(command.to_request());
            client.call(ask, None, Terms::new(stamp, now.time + config.deadline)).ok()
        };
        timers.log_passed_time(now.time, stamp, unlogged, replica, propose);
        let next_firing = timers.drive(now.time, fire_upto, replica, propose);
        // All regions of a family send in the name of their root.
        let sender = config.root.map_or(config.group, |(root, _)| root);
        let next_delivery = outbox.deliver(now, sender, replica, out);
        let next_acknowledgement = outbox.acknowledge(now, replica, propose);
        let next_brake = outbox.storms.drive(now.time, replica, propose);
        let next_tidying = tidying.drive(now.time, fire_upto, replica, propose);
        let all = [next_firing, next_delivery, next_acknowledgement, next_brake, next_tidying];
        all.into_iter().flatten().min()
    }
}
