//! The subscribers of a simulated group, and the receivers of its messages.
//!
//! Subscribers move from node to node. Messages to the name "simulated" go to the group itself.
//! All other receivers only record their messages. Requests to them, and their answers, may be lost.

use std::time::Duration;

use super::{event::Event, world::World};
use crate::{
    base::time::{Time, WallTime},
    client::Ask,
    contract::{membership::voters::NodeId, read::ReadLevel},
    protocols::{log_protocol::LogProtocol, sim_hooks::random::Random},
    server::{Delivery, Receiver},
    sim::{node::host::Caller, workloads::workload::Body},
    state::{
        effects::{EffectCommand, EventPage, Item, Start},
        replica::GroupCommand,
    },
};

/// The stream of random numbers for effects. Other streams do not depend on it.
const EFFECTS: u64 = 0xeffec;

/// What was seen outside the group.
pub(crate) struct Observed {
    random: Random,
    /// The key and the cursor of each subscriber.
    subscribers: Vec<(Option<String>, u64)>,
    /// What subscribers have read.
    pub(crate) pages: Vec<(Option<String>, EventPage)>,
    /// The messages that have arrived elsewhere, with repeats.
    pub(crate) arrived: Vec<Item>,
    /// The counter and the time after the last call. All timers and messages up to them are owed.
    owed: Option<(u64, WallTime)>,
    /// Whether nothing is owed.
    pub(crate) is_settled: bool,
}

impl Observed {
    #[inline]
    pub(crate) fn new(seed: u64, has_effects: bool) -> Self {
        Self {
            random: Random::new(seed, EFFECTS),
            subscribers: vec![(None, 0)],
            pages: Vec::new(),
            arrived: Vec::new(),
            owed: None,
            is_settled: !has_effects,
        }
    }
}

/// Replaces some commands by the deletion of their states.
#[inline]
pub(crate) fn add_deletions(bodies: &mut [(Body, ReadLevel)], seed: u64) {
    let mut random = Random::new(seed, EFFECTS + 1);
    for (body, _) in bodies {
        if let Body::Command(command) = body
            && !GroupCommand::is_encoded_in(command)
            && random.below(20) == 0
        {
            *command = EffectCommand::deletion(command).to_request();
        }
    }
}

impl<P: LogProtocol> World<'_, P> {
    /// Lets subscribers read from a node, and finds out whether the run may end.
    pub(crate) fn observe_effects(&mut self, node: NodeId) {
        if self.observed.is_settled
            || self.observed.random.below(8) > 0
            || !self.must_have_state(node)
        {
            return;
        }
        let are_calls_over =
            self.engine.mended && self.engine.operations.all_ended() && self.serves_everywhere();
        let Some(replica) = self.hosts.get(&node).map(|host| host.server.replica()) else { return };
        let Observed { subscribers, pages, owed, is_settled, .. } = &mut self.observed;
        let tables = replica.effects();
        if let ([_], Some(event)) = (&subscribers[..], tables.events().first()) {
            subscribers.push((Some(event.key_text().into_owned()), 0));
        }
        for (key, cursor) in subscribers {
            let page = tables.read_events(key.as_deref(), Start::After(*cursor));
            if page.upto > *cursor {
                *cursor = page.upto;
                pages.push((key.clone(), page));
            }
        }
        if are_calls_over && replica.applied().0 == self.decided.len() as u64 {
            let (counter, time) = *owed.get_or_insert_with(|| (tables.counter(), replica.now()));
            *is_settled = tables
                .timers()
                .iter()
                .chain(tables.outbox().iter())
                .all(|pending| pending.revision() > counter || pending.time() > time);
            pages.push((None, tables.read_events(None, Start::After(0))));
            if *is_settled {
                // Timers that repeat would keep the replicas from reaching the same index.
                self.paused_until = Time::MAX;
            }
        }
    }

    pub(crate) fn deliver(&mut self, node: NodeId, Delivery { id, last, receiver }: Delivery) {
        let messages = match receiver {
            Receiver::Group(group, command) if group == self.group => {
                let deadline = self.script.environment.election_timeout * 4;
                return self.queue_call(
                    node,
                    Ask::Command(command),
                    Caller::Delivery(id),
                    deadline,
                );
            }
            Receiver::Group(_, command) => match EffectCommand::in_request(&command) {
                Some(EffectCommand::Deliver { messages, .. }) => messages,
                Some(_) | None => unreachable!("the server sends messages"),
            },
            Receiver::Sink => vec![last.clone()],
        };
        let loss = if self.engine.mended { 2 } else { self.observed.random.below(10) };
        let is_request_lost = loss == 0;
        let is_answered = loss > 1;
        if !is_request_lost {
            self.observed.arrived.extend(messages);
        }
        self.answer_delivery(node, id, if is_answered { last.revision() } else { 0 });
    }

    pub(crate) fn answer_delivery(&mut self, node: NodeId, id: u64, upto: u64) {
        let pause = self.observed.random.between(Duration::ZERO, Duration::from_millis(20));
        let generation = self.host(node).machine.generation;
        self.engine.schedule_in(pause, Event::Delivered { node, generation, id, upto });
    }
}
