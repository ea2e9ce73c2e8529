//! Connects roles that run outside of groups to the journal, the peers and the clock.
//!
//! Named decisions and atomic commit both have such roles. They have no leader, no replica and no
//! snapshots, and differ only in who gets their results.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    vec::Drain,
};

use consensus_core::{
    Address, Decided, GroupId, Input, NodeId, Status, SubmitError, Ticket, Token,
    codec::DecodeError, server::ProtocolOutput, snapshot::Order,
};

use crate::{
    base::clock::{self, TickReceiver},
    group::{
        role::{EffectSink, Hosted, Labels, RoleContext},
        role_slot::{InputSink, RoleSlot},
    },
    net::transport::{Arena, GroupReceiver, Item, Links, send_all},
    node::{data_directory::open_journal::journal_config, hosting::node_actor::NodeActor},
    storage::journal::{Durability, Records},
};

/// The roles of a protocol that runs outside of groups.
pub(super) trait Standalone: Hosted {
    /// What the log calls these roles.
    const NAME: &str;

    /// Returns the request to write the needed records again, so that old files can be removed.
    fn make_room() -> Self::Control;
}

/// Gets the results of such roles.
pub(super) trait ResultSink<P: Standalone>: 'static {
    fn on_decided(&mut self, decided: Decided);

    fn on_refused(&mut self, ticket: Ticket, error: SubmitError);

    /// Sees a record before it is written. Returns how many more bytes the journal must keep for good.
    fn on_record(&mut self, _: &P::Record) -> usize {
        0
    }
}

impl NodeActor {
    /// Starts recovered roles in `slot`. Messages and the journal know them as `id`, and their records
    /// are durable up to `durable`. Returns the receiver for the messages of peers.
    pub(super) fn start_standalone<P: Standalone>(
        &self,
        id: GroupId,
        process: P,
        durable: Token,
        slot: &Arc<RoleSlot<P>>,
        results: Box<dyn ResultSink<P>>,
    ) -> Arc<dyn GroupReceiver> {
        let inputs = Arc::new(Inputs {
            slot: Arc::clone(slot),
            kept_bytes: Arc::default(),
            segment_bytes: journal_config(&self.settings).segment_bytes(),
        });
        self.records.register(id, Arc::clone(&inputs) as _);
        let effects = Box::new(Effects {
            id,
            records: self.records.clone(),
            kept_bytes: Arc::clone(&inputs.kept_bytes),
            links: self.links.clone(),
            arena: Arena::default(),
            results,
        });
        let labels = Labels { node: self.settings.id, group: P::NAME.into() };
        RoleContext::start(process, Arc::clone(slot), self.time.clone(), durable, effects, labels);
        self.clock.do_send(clock::Register(Arc::clone(&inputs) as _));
        inputs
    }
}

/// Delivers messages, ticks and the journal's notifications to the roles.
struct Inputs<P: Standalone> {
    slot: Arc<RoleSlot<P>>,
    kept_bytes: Arc<AtomicUsize>,
    segment_bytes: usize,
}

impl<P: Standalone> GroupReceiver for Inputs<P> {
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> Result<(), DecodeError> {
        let mut inputs = Vec::with_capacity(items.len());
        for item in items {
            inputs.push(Input::Receive { from, message: item.into_message()? });
        }
        self.slot.send(inputs);
        Ok(())
    }

    fn set_presence(&self, _: NodeId, _: bool) {}
}

impl<P: Standalone> TickReceiver for Inputs<P> {
    fn tick(&self) {
        if !self.slot.is_at_rest() {
            self.slot.send([Input::Tick]);
        }
    }
}

impl<P: Standalone> Durability for Inputs<P> {
    fn persisted(&self, upto: Token) {
        self.slot.send([Input::Persisted { upto }]);
    }

    /// Does nothing: records wait until there is space.
    fn storage_full(&self, _: bool) {}

    fn make_room(&self) {
        self.slot.send([Input::Control(P::make_room())]);
    }

    fn segments_kept(&self) -> usize {
        self.kept_bytes.load(Relaxed) / self.segment_bytes
    }
}

/// Carries out the effects of the roles.
struct Effects<P: Standalone> {
    id: GroupId,
    records: Records,
    kept_bytes: Arc<AtomicUsize>,
    links: Links,
    arena: Arena,
    results: Box<dyn ResultSink<P>>,
}

impl<P: Standalone> EffectSink<P> for Effects<P> {
    fn persist(&mut self, records: &[(Token, P::Record)]) -> Option<Token> {
        for (_, record) in records {
            let more_bytes = self.results.on_record(record);
            self.kept_bytes.fetch_add(more_bytes, Relaxed);
        }
        self.records.append(self.id, records)
    }

    fn send(&mut self, messages: Drain<'_, (Address, P::Message)>) {
        send_all(&self.links, &mut self.arena, self.id, messages);
    }

    fn deliver(&mut self, outputs: Vec<ProtocolOutput>) {
        for output in outputs {
            match output {
                ProtocolOutput::Apply(entries) => {
                    for decided in entries {
                        self.results.on_decided(decided);
                    }
                }
                ProtocolOutput::Answer { ticket, error } => self.results.on_refused(ticket, error),
                // Only groups have leaders, reads at an index, and snapshots.
                ProtocolOutput::ReadReady { .. }
                | ProtocolOutput::Done { .. }
                | ProtocolOutput::TakeSnapshot(_)
                | ProtocolOutput::DeclineSnapshot
                | ProtocolOutput::Notice(_)
                | ProtocolOutput::RestoreSnapshot(_)
                | ProtocolOutput::Route { .. } => {}
            }
        }
    }

    fn order(&mut self, _: Order) {}

    fn compact(&mut self, before: Token) {
        self.records.compact(self.id, before);
    }

    fn publish(&mut self, _: Status) {}
}
