//! Decisions: values that a cluster agrees upon once, by name.

use std::{future::IntoFuture, marker::PhantomData, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Members, Outcome,
    decisions::{Decisions, NAME_BYTES_MAX, is_name},
    fast_paxos, paxos,
};
use serde::{Serialize, de::DeserializeOwned};

use super::{Node, Shared, host::NodeActor};
use crate::{
    client::encoding::{decode, encode},
    clock,
    config::table::{DECISIONS_PROTOCOL, ELECTION_TIMEOUT, HEARTBEAT},
    decisions::{
        Chosen, DecisionEffectSink, DecisionInput, DecisionProtocol, DecisionRole, DecisionWaiters,
        OtherProtocolInput,
    },
    duration::IntoDuration,
    error::{Code, Error, Result},
    group::{
        role::{Labels, RoleContext},
        role_slot::RoleSlot,
    },
    transport::{Arena, GroupReceiver},
};

impl Node {
    /// Has the cluster decide on a value, once and for all. Returns the value that is chosen under
    /// `name`, which may be one that was proposed before this one. It is chosen by [Basic
    /// Paxos](consensus_core::paxos), or by [Fast Paxos](consensus_core::fast_paxos) if the setting
    /// `decisions.protocol` says so.
    ///
    /// Every caller on every node gets the same value, whatever fails in the meantime, as long as a
    /// majority of the founders of the cluster is up. A decision is final: it cannot be changed,
    /// and its name cannot be deleted. There may be 65,536 names. Repeating a call is always safe.
    ///
    /// ```no_run
    /// # use consensus_actors::prelude::*;
    /// # async fn example(node: Node) -> consensus_actors::Result {
    /// let shards: u32 = node.decide("shards", &16).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Code::Deadline`] when no majority answers in time: the value may still be chosen.
    /// [`Code::NoPart`] on a node that has not founded the cluster, and [`Code::Undecodable`] if
    /// the chosen value is of another type.
    pub fn decide<T: Serialize + DeserializeOwned>(
        &self,
        name: impl AsRef<str>,
        value: &T,
    ) -> Deciding<T> {
        let name = check_decision_name(name.as_ref());
        let request = name.and_then(|name| Ok((name, Some(encode(value)?))));
        Deciding::new(self, request)
    }

    /// Returns the value that was chosen under `name`, linearizably. Returns `None` if none had
    /// been chosen when the call began.
    ///
    /// # Errors
    /// As [`Node::decide`]. The call changes nothing.
    pub fn decided<T: DeserializeOwned>(&self, name: impl AsRef<str>) -> Decided<T> {
        Decided(Deciding::new(self, check_decision_name(name.as_ref()).map(|name| (name, None))))
    }
}

/// A decision that has not been requested yet: `.await` requests it and returns the chosen value.
#[must_use = "nothing is decided until this is awaited"]
pub struct Deciding<T> {
    shared: Arc<Shared>,
    request: Result<(Arc<str>, Option<Bytes>)>,
    deadline: Option<Result<Duration>>,
    value: PhantomData<fn() -> T>,
}

/// A read of a decision that has not begun yet: `.await` returns the chosen value, if there is one.
#[must_use = "nothing is asked until this is awaited"]
pub struct Decided<T>(Deciding<T>);

impl<T> Deciding<T> {
    fn new(node: &Node, request: Result<(Arc<str>, Option<Bytes>)>) -> Self {
        let shared = Arc::clone(&node.shared);
        Self { shared, request, deadline: None, value: PhantomData }
    }

    /// Sets how long to wait, instead of the time in the setting `deadline`.
    pub fn deadline(mut self, deadline: impl IntoDuration) -> Self {
        self.deadline = Some(deadline.into_duration());
        self
    }

    async fn encoded(self) -> Result<Option<Bytes>> {
        let deadline = self.deadline.transpose()?;
        let (name, value) = self.request?;
        self.shared.decide(name, value, deadline).await
    }
}

impl<T> Decided<T> {
    /// Sets how long to wait, instead of the time in the setting `deadline`.
    pub fn deadline(self, deadline: impl IntoDuration) -> Self {
        Self(self.0.deadline(deadline))
    }
}

impl<T> std::fmt::Debug for Deciding<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Deciding").field("request", &self.request).finish_non_exhaustive()
    }
}

impl<T> std::fmt::Debug for Decided<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Decided").field(&self.0).finish()
    }
}

impl<T: DeserializeOwned + 'static> IntoFuture for Deciding<T> {
    type Output = Result<T>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<T>> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let encoded = self.encoded();
        Box::pin(async move {
            let chosen = encoded.await?.expect("a proposer receives the chosen value");
            decode(&chosen)
        })
    }
}

impl<T: DeserializeOwned + 'static> IntoFuture for Decided<T> {
    type Output = Result<Option<T>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<Option<T>>> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let encoded = self.0.encoded();
        Box::pin(async move { encoded.await?.map(|chosen| decode(&chosen)).transpose() })
    }
}

/// Checks the name of a decision.
pub(crate) fn check_decision_name(name: &str) -> Result<Arc<str>> {
    if is_name(name) {
        return Ok(name.into());
    }
    let message = format!(
        "{name:?} is not a valid name for a decision; use 1 to {NAME_BYTES_MAX} bytes without \
         control characters"
    );
    Err(Error::new(Code::InvalidArgument, message))
}

impl Shared {
    /// Proposes `value` if there is one, and returns the chosen value. Without `value`, only asks
    /// for it.
    pub(crate) async fn decide(
        &self,
        name: Arc<str>,
        value: Option<Bytes>,
        deadline: Option<Duration>,
    ) -> Result<Option<Bytes>> {
        if let Some(restored) = self.seed.as_ref().and_then(|seed| seed.decisions.get(&*name)) {
            return Ok(Some(restored.clone()));
        }
        let Some(waiters) = &self.decision_waiters else {
            let message = format!(
                "node {} cannot make decisions, because it joined its cluster later; call one of \
                 the nodes that founded the cluster",
                self.id.number()
            );
            return Err(Error::new(Code::NoPart, message));
        };
        self.check_membership()?;
        let proposes = value.is_some();
        let outcome = if proposes { Outcome::Unknown } else { Outcome::NotApplied };
        let mut waiter = match value {
            Some(value) => waiters.decide(Arc::clone(&name), value),
            None => waiters.read(Arc::clone(&name)),
        };
        let deadline = deadline.unwrap_or_else(|| self.deadline());
        let answered: std::result::Result<Chosen, _> =
            match tokio::time::timeout(deadline, &mut waiter.answer).await {
                Ok(answered) => answered,
                Err(_) => {
                    let then = if proposes {
                        "the value may still be chosen; it is safe to call again"
                    } else {
                        "call again"
                    };
                    let message = format!(
                        "fewer than a majority of the nodes that founded the cluster answered \
                         about the decision {name:?} within {deadline:?}; {then}"
                    );
                    let message = match waiters.protocol_mismatch() {
                        Some(mismatch) => format!("{message}. Also, {mismatch}"),
                        None => message,
                    };
                    return Err(Error::new(Code::Deadline, message).with_outcome(outcome));
                }
            };
        match answered {
            Ok(Ok(chosen)) => Ok(chosen),
            Ok(Err(error)) => {
                let message = format!("the node cannot accept the decision {name:?} now: {error}");
                Err(Error::new(Code::Busy, message))
            }
            Err(_) => Err(Error::stopping(outcome)),
        }
    }
}

impl NodeActor {
    /// Starts this node's part in decisions, if it has one.
    pub(super) fn start_decisions(&mut self) -> Result<Option<Arc<DecisionWaiters>>> {
        let founders = Members::new(self.founders.keys().copied());
        let founders = founders.filter(|founders| founders.is_voter(self.settings.id));
        let Some(founders) = founders else { return Ok(None) };
        let waiters = match self.settings.get(&DECISIONS_PROTOCOL) {
            DecisionProtocol::Paxos => self.start_decisions_by::<paxos::Role>(founders),
            DecisionProtocol::FastPaxos => self.start_decisions_by::<fast_paxos::Role>(founders),
        }?;
        self.decision_waiters = Some(Arc::clone(&waiters));
        Ok(Some(waiters))
    }

    fn start_decisions_by<R: DecisionRole>(
        &mut self,
        founders: Members,
    ) -> Result<Arc<DecisionWaiters>> {
        let (group, other) = (R::PROTOCOL.group(), R::PROTOCOL.other());
        let other_records = self.recovered.records.get(&other.group());
        if other_records.is_some_and(|records| !records.is_empty()) {
            let message = format!(
                "this data directory has decisions that were made with {0}, but the node is \
                 configured for {1}; set `decisions.protocol` to {0}: it cannot change while there \
                 are decisions",
                other.name(),
                R::PROTOCOL.name()
            );
            return Err(Error::new(Code::Config, message));
        }
        let retry = self.settings.get(&HEARTBEAT) * 2;
        let pause_max = self.settings.get(&ELECTION_TIMEOUT) * 4;
        let config = R::configure(self.settings.id, founders, retry, pause_max);
        let (process, durable) = self.recover::<Decisions<R>>(config, "decisions", group)?;
        let slot = Arc::new(RoleSlot::empty());
        let waiters = Arc::new(DecisionWaiters::new(&slot));
        waiters.add_names(process.names().map(|(name, _)| name));
        self.records.register(group, Arc::clone(&slot) as _);
        let sink = Box::new(DecisionEffectSink {
            records: self.records.clone(),
            links: self.links.clone(),
            waiters: Arc::clone(&waiters),
            arena: Arena::default(),
        });
        let labels = Labels { node: self.settings.id, group: "decisions".into() };
        RoleContext::start(process, Arc::clone(&slot), self.time.clone(), durable, sink, labels);
        let receiver = Arc::new(DecisionInput { slot, waiters: Arc::clone(&waiters) });
        self.dispatch.add(group, Arc::clone(&receiver) as Arc<dyn GroupReceiver>);
        let other_protocol_input =
            OtherProtocolInput { waiters: Arc::clone(&waiters), links: self.links.clone() };
        self.dispatch.add(other.group(), Arc::new(other_protocol_input));
        self.clock.do_send(clock::Register(receiver));
        Ok(waiters)
    }
}
