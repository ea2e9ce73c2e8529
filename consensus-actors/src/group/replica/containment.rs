//! What a replica does for the [containment](crate::group::containment) of its calls, and what the
//! watchdog does in its place while it hangs.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use consensus_core::{
    NodeId, Outcome, client::Admin, internal::UNAWAITED_TICKET, server::ProtocolInput,
};

use super::{Mail, ProtocolHandle, ReplicaHost, turns::Turns};
use crate::{
    base::clock::NodeClock,
    group::{
        calls::open_calls::OpenCalls,
        containment::{Look, Progress, Watchable, Watchdog, Watched},
        status::error_of_hang,
    },
};

impl ReplicaHost {
    /// Gives a new replica its slot in the file `progress`, before it gets any entry.
    pub(crate) fn set_progress(&mut self, progress: Progress) {
        self.server.set_hold(progress.hold());
        self.tracker.set_progress(progress);
    }

    pub(super) fn on_caught_up(&self, has_caught_up: bool) {
        self.context.group_status.set_caught_up(has_caught_up);
        if has_caught_up && !self.server.is_stopped() {
            self.tracker.on_caught_up(self.replica().applied());
        }
    }

    /// Lets another program try a held call, if the group cannot fail it.
    pub(super) fn review_promise(&self) {
        if self.replica().held_at().is_some() && self.server.failable_place().is_none() {
            self.tracker.withdraw_promise();
        }
    }

    /// Prepares for an entry that is applied without one of its calls.
    pub(super) fn on_call_fails(&mut self) {
        // The standby copy has not seen the decision, and would run the call.
        self.discard_standby();
        // With a snapshot, neither a restart nor a new member meets the entry again.
        self.ask_for_snapshot();
    }
}

/// What is needed to act for a host that hangs, and so cannot be reached.
pub(super) struct Deputy {
    pub(super) watched: Watched,
    clock: NodeClock,
    open_calls: Arc<OpenCalls>,
    deadline: Duration,
}

impl Deputy {
    pub(super) fn new(host: &mut ReplicaHost, watchdog: Watchdog) -> Self {
        let watched = Watched {
            watchdog,
            tracker: Arc::clone(&host.tracker),
            node: host.context.node,
            group: host.context.group,
            name: Arc::clone(&host.context.name),
            links: host.context.links.clone(),
            platform: Arc::clone(&host.context.surroundings.platform),
            status: Arc::clone(&host.context.group_status),
            election_timeout: host.server.config().timeouts.retry_after,
            call_time_max: host.context.call_time_max,
            is_on_disk: host.context.disk.is_some(),
        };
        Self {
            watched,
            clock: host.context.clock.clone(),
            open_calls: Arc::clone(host.open_calls.insert(Arc::default())),
            deadline: host.server.config().deadline,
        }
    }

    /// Has the roles take no more entries, and give the leadership to a replica that can use it.
    fn step_aside(&self, protocol: &dyn ProtocolHandle) {
        let Watched { node, status: group_status, .. } = &self.watched;
        protocol.pass(ProtocolInput::Behind(true));
        let (status, _) = group_status.read();
        let is_free = |voter: NodeId| voter != *node && !group_status.notices.is_busy(voter);
        let has_successor = status.membership.voters().voters().any(is_free);
        if status.leader == Some(*node) && status.transfer.is_none() && has_successor {
            protocol.pass(ProtocolInput::Admin(UNAWAITED_TICKET, Admin::Transfer { to: None }));
        }
    }

    fn turn_callers_away(&self, turns: &Turns) {
        let Watched { name, status, .. } = &self.watched;
        let error = error_of_hang(name, status).having(Outcome::NotApplied);
        // Peers and remote clients repeat a request that gets no answer.
        let piles_up =
            |mail: &Mail| matches!(mail, Mail::Wake(_) | Mail::Requests(..) | Mail::Tick);
        let mut new_calls = Vec::new();
        for mail in turns.take_mail(piles_up) {
            if let Mail::Wake(wake) = mail {
                wake.take_calls(&mut new_calls);
            }
        }
        for call in new_calls {
            call.refuse(error.clone());
        }
    }
}

impl Watchable for Turns {
    fn watched(&self) -> Option<&Watched> {
        self.deputy.as_ref().map(|deputy| &deputy.watched)
    }

    fn look(&self) -> Look {
        if self.watched().is_some_and(|watched| watched.tracker.take_progress()) {
            Look::Moving
        } else if self.end_watch_if_idle() {
            Look::Idle
        } else if self.is_turn_on_node_thread.load(Relaxed) {
            // The watchdog runs on that thread too, so the turn is only queued. To hand over the
            // leadership of each such replica would keep a busy node from ever catching up.
            Look::Moving
        } else {
            Look::Stalled
        }
    }

    fn on_hang(&self, length: Duration, is_in_call: bool) {
        let Some((deputy, protocol)) = self.deputy.as_ref().zip(self.protocol()) else { return };
        deputy.step_aside(&*protocol);
        // A slow call may still end in time for the callers behind it.
        if !is_in_call || length >= deputy.deadline {
            deputy.turn_callers_away(self);
        }
        let Watched { name, status, .. } = &deputy.watched;
        let error = error_of_hang(name, status).having(Outcome::Unknown);
        deputy.open_calls.fail_overdue(deputy.clock.now(), &error);
    }

    fn on_end_of_hang(self: Arc<Self>) {
        self.post(Mail::Run(Box::new(|host| {
            host.context.protocol.pass(ProtocolInput::Behind(host.is_behind));
        })));
    }
}
