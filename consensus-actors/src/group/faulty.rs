//! Makes a node lie, for tests. Only builds with the feature `mutants` have this.
//!
//! `FAULTY_NODE` in the environment has the id of the node. `FAULTY_LIES` may list the kinds of
//! lie, separated by commas; by default the node tells all.

use std::{env, vec::Drain};

use consensus_core::{
    Address, NodeId, Status, Token,
    client::{Attempt, Response},
    codec::Encode,
    pbft::Reply,
    server::ProtocolOutput,
    sim::{Faults, FaultyReplica},
    snapshot::Order,
};

use super::{
    role::{EffectSink, HostedLog},
    status::EpochKeys,
};

#[cfg(test)]
thread_local! {
    /// The simulated node that lies at present. All simulated nodes of a run share one thread.
    pub(crate) static SIMULATED_LIAR: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
}

fn is_faulty(node: NodeId) -> bool {
    #[cfg(test)]
    if SIMULATED_LIAR.get() == Some(node.number()) {
        return true;
    }
    env::var("FAULTY_NODE").is_ok_and(|id| id.parse() == Ok(node.number()))
}

/// Makes a sink change the node's messages, if the node is to lie.
pub(crate) fn wrap_sink<P: HostedLog>(
    node: NodeId,
    config: &P::Config,
    sink: Box<dyn EffectSink<P>>,
) -> Box<dyn EffectSink<P>> {
    let lies = || match env::var("FAULTY_LIES") {
        Ok(names) => names
            .split(',')
            .map(|name| name.parse().expect("FAULTY_LIES names kinds of lie"))
            .fold(Faults::NONE, Faults::with_incident),
        Err(_) => Faults::lies(),
    };
    let liar = is_faulty(node).then(|| P::faulty_replica(config, &[node], lies())).flatten();
    let Some(liar) = liar else { return sink };
    if !cfg!(test) {
        tracing::warn!(%node, "this node lies, because FAULTY_NODE is set");
    }
    Box::new(FaultySink { node, sink, liar })
}

/// Returns the reply that a faulty node sends before any other node can: each answer is -1.
pub(crate) fn false_reply(
    node: NodeId,
    request: &consensus_core::pbft::RequestBody,
) -> Option<Reply> {
    is_faulty(node).then(|| {
        let response =
            Response { attempt: Attempt(0), result: Ok(bytes::Bytes::from_static(b"\xff").into()) };
        let responses =
            vec![response.encoded().into(); request.commands.len() + request.queries.len()];
        Reply { request: request.digest(), responses }
    })
}

struct FaultySink<P: HostedLog> {
    node: NodeId,
    sink: Box<dyn EffectSink<P>>,
    liar: Box<dyn FaultyReplica<P::Message>>,
}

impl<P: HostedLog> EffectSink<P> for FaultySink<P> {
    fn send(&mut self, messages: Drain<'_, (Address, P::Message)>) {
        if !is_faulty(self.node) {
            return self.sink.send(messages);
        }
        for (Address { node, seat }, message) in messages {
            let mut told = Vec::new();
            self.liar.send(node, message, &mut told);
            let told = told.into_iter().map(|(node, message)| (Address { node, seat }, message));
            self.sink.send(told.collect::<Vec<_>>().drain(..));
        }
    }

    fn persist(&mut self, records: &[(Token, P::Record)]) -> Option<Token> {
        self.sink.persist(records)
    }

    fn deliver(&mut self, outputs: Vec<ProtocolOutput>) {
        self.sink.deliver(outputs);
    }

    fn order(&mut self, order: Order) {
        self.sink.order(order);
    }

    fn compact(&mut self, before: Token) {
        self.sink.compact(before);
    }

    fn publish(&mut self, status: Status) {
        self.sink.publish(status);
    }

    fn publish_keys(&mut self, keys: EpochKeys) {
        self.liar.sign_with(&keys.signer);
        self.sink.publish_keys(keys);
    }
}
