//! Acts for a replica whose thread hangs in a read of its file.
//!
//! Its roles run on another thread and still send heartbeats, so no peer would notice. The watchdog
//! hands the leadership over, makes the node unready, answers the callers, and keeps mail from
//! piling up. The replica goes on where it was when the read returns.

use std::{
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use consensus_core::{
    NodeId, Outcome, client::Admin, internal::UNAWAITED_TICKET, server::ProtocolInput,
};
use tokio::time::sleep;

use super::turns::Turns;
use crate::{
    base::clock::NodeClock,
    group::{
        calls::open_calls::OpenCalls,
        replica::{Mail, ProtocolHandle, ReplicaHost},
        status::{GroupStatus, HANGS, error_of_hang},
    },
};

/// A host hangs if it has made no progress at so many checks in a row. Counting checks, and not
/// time, keeps a pause of the whole process from passing for a hang.
const CHECKS_OF_HANG: u32 = 3;

/// The time between two checks while the host hangs. Before that, it is an election timeout.
const PAUSE_DURING_HANG: Duration = Duration::from_millis(200);

pub(super) struct Watchdog {
    node: NodeId,
    name: Arc<str>,
    clock: NodeClock,
    status: Arc<GroupStatus>,
    open_calls: Arc<OpenCalls>,
}

impl Watchdog {
    pub(super) fn start(host: &mut ReplicaHost, turns: Weak<Turns>) {
        let watchdog = Self {
            node: host.context.node,
            name: Arc::clone(&host.context.name),
            clock: host.context.clock.clone(),
            status: Arc::clone(&host.context.group_status),
            open_calls: Arc::clone(host.open_calls.insert(Arc::default())),
        };
        let election_timeout = host.server.config().timeouts.retry_after;
        host.context.spawn(move || watchdog.run(turns, election_timeout));
    }

    async fn run(self, turns: Weak<Turns>, election_timeout: Duration) {
        let Self { node, name: group, .. } = &self;
        let mut stalled_checks: u32 = 0;
        loop {
            let was_hanging = stalled_checks >= CHECKS_OF_HANG;
            sleep(if was_hanging { PAUSE_DURING_HANG } else { election_timeout }).await;
            let Some(turns) = turns.upgrade() else { return };
            let protocol = turns.protocol_if_stalled();
            stalled_checks = if protocol.is_some() { stalled_checks.saturating_add(1) } else { 0 };
            let is_hanging = stalled_checks >= CHECKS_OF_HANG;
            self.status.is_hanging.store(is_hanging, Relaxed);

            if let Some(protocol) = protocol.filter(|_| is_hanging) {
                if !was_hanging {
                    tracing::error!(%node, %group, "{HANGS}");
                }
                self.step_aside(&*protocol);
                self.turn_callers_away(&turns);
            } else if was_hanging {
                tracing::info!(%node, %group, "the replica no longer hangs");
                turns.post(Mail::Run(Box::new(|host| {
                    host.context.protocol.pass(ProtocolInput::Behind(host.is_behind));
                })));
            }
        }
    }

    /// Has the roles take no more entries, and give up the leadership.
    fn step_aside(&self, protocol: &dyn ProtocolHandle) {
        protocol.pass(ProtocolInput::Behind(true));
        let (status, _) = self.status.read();
        if status.leader == Some(self.node) && status.transfer.is_none() {
            protocol.pass(ProtocolInput::Admin(UNAWAITED_TICKET, Admin::Transfer { to: None }));
        }
    }

    fn turn_callers_away(&self, turns: &Turns) {
        let error = error_of_hang(&self.name);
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
            call.refuse(error.clone().having(Outcome::NotApplied));
        }
        self.open_calls.fail_overdue(self.clock.now(), &error.having(Outcome::Unknown));
    }
}
