//! Decisions: values that a cluster agrees upon once, by name.

use std::{future::IntoFuture, marker::PhantomData, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Members, Outcome, SubmitError,
    decisions::{DECISIONS_MAX, Decisions, NAME_BYTES_MAX, Name, is_name},
    fast_paxos, paxos,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::{sleep, timeout};

use super::{
    acceptor_sets::{AcceptorSets, Route, id_in_set},
    roles::{DecisionResults, DecisionRole, DecisionWaiters, OtherProtocolInput, OwnProtocolInput},
};
use crate::{
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
    },
    config::{
        choices::DecisionProtocol,
        table::{DECISIONS_PROTOCOL, ELECTION_TIMEOUT, HEARTBEAT},
    },
    group::{
        calls::encoding::{decode, encode},
        role_slot::RoleSlot,
    },
    node::{
        Node, Shared, directory::requests::confirm_lost_acceptors, hosting::node_actor::NodeActor,
        peer_questions::Question,
    },
};

/// How long a peer may work on a decision for this node, and the pause before the peers are asked
/// again.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(2);
const FORWARD_PAUSE: Duration = Duration::from_millis(50);

/// The answer to a decision that a peer has passed on.
#[derive(Serialize, Deserialize)]
pub(in crate::node) enum Forwarded {
    Chosen(Option<Bytes>),
    Busy(String),
    /// The node is no acceptor, or has no answer yet.
    Unanswered,
}

impl Node {
    /// Has the cluster decide on a value, once and for all. Returns the value that is chosen under
    /// `name`, which may be one that was proposed before this one. It is chosen by [Basic
    /// Paxos](consensus_core::paxos), or by [Fast Paxos](consensus_core::fast_paxos) if the setting
    /// `decisions.protocol` says so.
    ///
    /// Every caller on every node gets the same value, whatever fails in the meantime, as long as a
    /// majority of the voters of the cluster is up. A decision is final: it cannot be changed,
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
    /// [`Code::NoPart`] on a node that is not a member, and [`Code::Undecodable`] if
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
        decide(&self.shared, name, value, deadline).await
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
    Err(Error::invalid(message))
}

/// Proposes `value` if there is one, and returns the chosen value. Without `value`, only asks
/// for it.
pub(crate) async fn decide(
    node: &Shared,
    name: Arc<str>,
    value: Option<Bytes>,
    deadline: Option<Duration>,
) -> Result<Option<Bytes>> {
    if let Route::Decided(value) = node.acceptors.route(&name) {
        return Ok(Some(value));
    }
    node.check_membership().inspect_err(|_| node.identity.peer_table.set_awaits_decision())?;
    let deadline = deadline.unwrap_or_else(|| node.settings.deadline());
    let mut outcome = Outcome::NotApplied;
    let decide = async {
        loop {
            let changed = node.acceptors.changed.notified();
            if confirm_lost_acceptors(node).await
                && !matches!(node.acceptors.route(&name), Route::Decided(_))
            {
                return Err(Error::acceptors_lost().having(outcome));
            }
            outcome = if value.is_some() { Outcome::Unknown } else { outcome };
            let answer = tokio::select! {
                biased;
                answer = decide_anywhere(node, &name, &value) => answer,
                () = changed => continue,
            };
            match answer {
                Forwarded::Chosen(chosen) => return Ok(chosen),
                Forwarded::Busy(message) => return Err(Error::new(Code::Busy, message)),
                Forwarded::Unanswered if !node.actor.connected() => {
                    return Err(Error::stopping(outcome));
                }
                Forwarded::Unanswered => sleep(FORWARD_PAUSE).await,
            }
        }
    };
    if let Ok(answer) = timeout(deadline, decide).await {
        return answer;
    }
    let then = match value {
        Some(_) => "the value may still be chosen; it is safe to call again",
        None => "call again",
    };
    let mut message = format!(
        "fewer than a majority of the acceptors answered about the decision {name:?} within \
         {deadline:?}; {then}"
    );
    if let Route::Here(waiters) = node.acceptors.route(&name)
        && let Some(mismatch) = waiters.protocol_mismatch()
    {
        message = format!("{message}. Also, {mismatch}");
    }
    Err(Error::new(Code::Deadline, message).having(outcome))
}

/// Makes one attempt with this node's roles, or else with those of each peer.
async fn decide_anywhere(node: &Shared, name: &Name, value: &Option<Bytes>) -> Forwarded {
    let mut answer = node.acceptors.decide_here(Arc::clone(name), value.clone()).await;
    if !matches!(answer, Forwarded::Unanswered) {
        return answer;
    }
    let question = Question::Decide { name: Arc::clone(name), value: value.clone() };
    for peer in node.identity.present_peers() {
        let asked = node.questions.ask_within(peer, &question, FORWARD_TIMEOUT).await;
        answer = asked.unwrap_or(Forwarded::Unanswered);
        if !matches!(answer, Forwarded::Unanswered) {
            break;
        }
    }
    answer
}

impl AcceptorSets {
    pub(in crate::node) async fn decide_for_peer(
        &self,
        name: Name,
        value: Option<Bytes>,
    ) -> Forwarded {
        tokio::select! {
            biased;
            () = self.changed.notified() => Forwarded::Unanswered,
            answer = self.decide_here(name, value) => answer,
            () = sleep(FORWARD_TIMEOUT) => Forwarded::Unanswered,
        }
    }

    async fn decide_here(&self, name: Name, value: Option<Bytes>) -> Forwarded {
        let busy = |error: SubmitError| {
            Forwarded::Busy(format!("the node cannot accept the decision {name:?} now: {error}"))
        };
        let mut waiter = match (self.route(&name), value) {
            (Route::Decided(value), _) => return Forwarded::Chosen(Some(value)),
            (Route::Elsewhere, _) => return Forwarded::Unanswered,
            (Route::Here(_), _) if !self.has_room_for(&name) => {
                return busy(SubmitError::Busy { limit: DECISIONS_MAX });
            }
            (Route::Here(waiters), Some(value)) => waiters.decide(Arc::clone(&name), value),
            (Route::Here(waiters), None) => waiters.read(Arc::clone(&name)),
        };
        let answer = (&mut waiter.answer).await;
        answer.map_or(Forwarded::Unanswered, |chosen| chosen.map_or_else(busy, Forwarded::Chosen))
    }
}

impl NodeActor {
    /// Checks that a set of acceptors has no records of the other protocol.
    pub(super) fn check_decision_protocol(&self, set: u64) -> Result {
        let own = self.settings.get(&DECISIONS_PROTOCOL);
        let records = self.recovered.records.get(&id_in_set(own.other().group(), set));
        if records.is_none_or(Vec::is_empty) {
            return Ok(());
        }
        let message = format!(
            "this data directory has decisions that were made with {0}, but the node is configured \
             for {1}; set `decisions.protocol` to {0}: it cannot change while there are decisions",
            own.other().name(),
            own.name()
        );
        Err(Error::new(Code::Config, message))
    }

    /// Starts this node's roles for decisions in a set of acceptors.
    pub(super) fn start_decisions(
        &mut self,
        sets: &Arc<AcceptorSets>,
        set: u64,
        acceptors: &Members,
    ) -> Result<Arc<DecisionWaiters>> {
        match self.settings.get(&DECISIONS_PROTOCOL) {
            DecisionProtocol::Paxos => self.start_decisions_by::<paxos::Role>(sets, set, acceptors),
            DecisionProtocol::FastPaxos => {
                self.start_decisions_by::<fast_paxos::Role>(sets, set, acceptors)
            }
        }
    }

    fn start_decisions_by<R: DecisionRole>(
        &mut self,
        sets: &Arc<AcceptorSets>,
        set: u64,
        acceptors: &Members,
    ) -> Result<Arc<DecisionWaiters>> {
        let [group, other] =
            [R::PROTOCOL, R::PROTOCOL.other()].map(|protocol| id_in_set(protocol.group(), set));
        let retry = self.settings.get(&HEARTBEAT) * 2;
        let pause_max = self.settings.get(&ELECTION_TIMEOUT) * 4;
        let config = R::configure(self.settings.id, acceptors.clone(), retry, pause_max);
        let (process, durable) = self.recover::<Decisions<R>>(config, "decisions", group)?;
        let slot = Arc::new(RoleSlot::empty());
        let waiters = Arc::new(DecisionWaiters::new(&slot, group));
        sets.add_names(process.names().map(|(name, _)| Arc::clone(name)));
        let results = DecisionResults {
            waiters: Arc::clone(&waiters),
            sets: Arc::clone(sets),
            sizes: Default::default(),
        };
        let roles = self.start_standalone(group, process, durable, &slot, Box::new(results));
        let own_protocol_input = OwnProtocolInput { roles, waiters: Arc::clone(&waiters) };
        self.dispatch.add(group, Arc::new(own_protocol_input));
        let other_protocol_input =
            OtherProtocolInput { waiters: Arc::clone(&waiters), links: self.links.clone() };
        self.dispatch.add(other, Arc::new(other_protocol_input));
        Ok(waiters)
    }
}
