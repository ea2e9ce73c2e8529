//! The actor that stands between the roles of a protocol for atomic commit and the services of its
//! node. It votes for prepared branches, and carries out the decisions.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Weak},
    time::Duration,
};

use actix::{Actor, AsyncContext, Context, Handler, Message, WrapFuture};
use consensus_core::{
    Ticket,
    atomic_commit::{HostControl, Report, Transaction, Vote},
    msgpack::read_value,
    transaction::{Decision, TransactionId},
};
use tokio::{sync::oneshot, time::sleep};

use super::roles::RoleRequests;
use crate::{
    base::{abort::AbortOnPanic, clock::NodeClock, known_bugs::KnownBug, runtime},
    transactions::{participant::BranchInfo, services::TransactionServices},
};

/// The pause before a decision is carried out again.
const PAUSE: Duration = Duration::from_millis(200);

/// How many transactions found in doubt are remembered. Each matters only until its timeout.
const FOUND_IN_DOUBT_MAX: usize = 4_096;

/// Votes for the branches of a node. There is one for each protocol.
pub(crate) struct BranchHost {
    clock: NodeClock,
    roles: Arc<dyn RoleRequests>,
    services: Weak<TransactionServices>,
    /// The services that have prepared a branch, and for which the node has not voted.
    prepared: BTreeMap<TransactionId, BTreeSet<String>>,
    /// The latest transactions with a branch that was found in doubt, the newest first. That branch
    /// may have been aborted, so the node casts no new vote to commit them.
    found_in_doubt: VecDeque<TransactionId>,
    /// The callers that wait for an answer of the roles.
    waiting: BTreeMap<Ticket, oneshot::Sender<Option<Decision>>>,
    /// The callers that wait until this node has ended its branches.
    awaiting_end: BTreeMap<TransactionId, oneshot::Sender<()>>,
    last_ticket: u64,
}

/// A service of this node has prepared a branch.
pub(crate) struct Prepared {
    pub(crate) id: TransactionId,
    pub(crate) service: String,
}

/// The transaction will not begin.
pub(crate) struct Forget(pub(crate) TransactionId);

/// Starts the protocol for a transaction whose branches are prepared. Answered with the decision,
/// or with `None` if the node has too many transactions.
pub(crate) struct Begin {
    pub(crate) id: TransactionId,
    pub(crate) transaction: Transaction,
    pub(crate) answer: oneshot::Sender<Option<Decision>>,
    /// It is dropped when this node has ended its branches, if it has any.
    pub(crate) carried_out: oneshot::Sender<()>,
}

/// Asks for the decision about a branch in doubt. Answered with `None` if there is none yet.
pub(crate) struct Resolve {
    pub(crate) branch: BranchInfo,
    /// Whether no node runs the transaction any more.
    pub(crate) is_abandoned: bool,
    pub(crate) answer: oneshot::Sender<Option<Decision>>,
}

/// A report of the roles.
pub(crate) struct Reported(pub(crate) Report);

macro_rules! messages {
    ($($message:ty),+) => {
        $(impl Message for $message {
            type Result = ();
        })+
    };
}

messages!(Prepared, Forget, Begin, Resolve, Reported);

impl Actor for BranchHost {
    type Context = Context<Self>;
}

impl BranchHost {
    pub(crate) fn new(
        clock: NodeClock,
        roles: Arc<dyn RoleRequests>,
        services: Weak<TransactionServices>,
    ) -> Self {
        Self {
            clock,
            roles,
            services,
            prepared: BTreeMap::new(),
            found_in_doubt: VecDeque::new(),
            waiting: BTreeMap::new(),
            awaiting_end: BTreeMap::new(),
            last_ticket: 0,
        }
    }

    /// Returns the ticket under which the roles will answer this caller.
    fn add_waiter(&mut self, answer: oneshot::Sender<Option<Decision>>) -> Ticket {
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        self.waiting.insert(ticket, answer);
        ticket
    }

    /// Casts this node's vote. The roles store a *note* with it, and return that with the decision.
    /// The note names the prepared services, so that the node still knows them after a restart.
    fn on_vote_requested(&mut self, id: TransactionId) {
        let (vote, service_names) = match self.prepared.remove(&id) {
            Some(service_names) => (Vote::Prepared, service_names),
            // The node has given the branches up, or has restarted and no longer knows whether all
            // of them were prepared.
            None => (Vote::Aborted, BTreeSet::new()),
        };
        let note = rmp_serde::to_vec(&service_names).expect("names can be encoded");
        self.roles.request(HostControl::Vote { id, vote, note: note.into() });
    }

    /// Ends the branches of this node in the background.
    fn on_decided(
        &mut self,
        id: TransactionId,
        decision: Decision,
        note: &[u8],
        ctx: &mut Context<Self>,
    ) {
        let service_names = match self.prepared.remove(&id) {
            // The transaction was decided before this node voted, so there is no note.
            Some(service_names) => service_names,
            None => read_value(note).unwrap_or_default(),
        };
        let roles = Arc::clone(&self.roles);
        let services = Weak::clone(&self.services);
        let caller = self.awaiting_end.remove(&id);
        let carry_out = async move {
            for name in service_names {
                end_branch(&services, &name, id, decision).await;
            }
            drop(caller);
            // Only now may the roles forget the decision.
            roles.request(HostControl::CarriedOut { id });
        };
        ctx.spawn(runtime::guarded(carry_out).into_actor(self));
    }

    fn on_answer(&mut self, ticket: Ticket, decision: Option<Decision>) {
        if let Some(waiter) = self.waiting.remove(&ticket) {
            waiter.send(decision).ok();
        }
    }
}

impl Handler<Prepared> for BranchHost {
    type Result = ();

    fn handle(&mut self, Prepared { id, service }: Prepared, _: &mut Self::Context) {
        // A slow service lists a branch as prepared before it answers the request to prepare it.
        if !self.found_in_doubt.contains(&id) || KnownBug::AbortedBranchVotesYes.is_back() {
            self.prepared.entry(id).or_default().insert(service);
        }
    }
}

impl Handler<Forget> for BranchHost {
    type Result = ();

    fn handle(&mut self, Forget(id): Forget, _: &mut Self::Context) {
        self.prepared.remove(&id);
        self.awaiting_end.remove(&id);
    }
}

impl Handler<Begin> for BranchHost {
    type Result = ();

    fn handle(&mut self, begin: Begin, _: &mut Self::Context) {
        let Begin { id, transaction, answer, carried_out } = begin;
        if self.prepared.contains_key(&id) {
            self.awaiting_end.insert(id, carried_out);
        }
        let ticket = self.add_waiter(answer);
        self.roles.request(HostControl::Begin { id, ticket, transaction });
    }
}

impl Handler<Resolve> for BranchHost {
    type Result = ();

    fn handle(&mut self, Resolve { branch, is_abandoned, answer }: Resolve, _: &mut Self::Context) {
        let may_still_begin = !is_abandoned && self.clock.wall() <= branch.expires;
        if self.prepared.contains_key(&branch.id) && may_still_begin {
            answer.send(None).ok();
            return;
        }
        // From now on the node votes to abort.
        self.prepared.remove(&branch.id);
        if !self.found_in_doubt.contains(&branch.id) {
            self.found_in_doubt.truncate(FOUND_IN_DOUBT_MAX - 1);
            self.found_in_doubt.push_front(branch.id);
        }
        let ticket = self.add_waiter(answer);
        self.roles.request(HostControl::Resolve { id: branch.id, ticket });
    }
}

impl Handler<Reported> for BranchHost {
    type Result = ();

    fn handle(&mut self, Reported(report): Reported, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("branch host");
        match report {
            Report::VoteRequested(id) => self.on_vote_requested(id),
            Report::Decided(id, decision, note) => self.on_decided(id, decision, &note, ctx),
            Report::Answer(ticket, decision) => self.on_answer(ticket, decision),
        }
    }
}

/// Commits or aborts a branch, until that succeeds. After a restart, the program may add the
/// service later.
async fn end_branch(
    services: &Weak<TransactionServices>,
    name: &str,
    id: TransactionId,
    decision: Decision,
) {
    while let Some(services) = services.upgrade() {
        if let Some(service) = services.service(name) {
            let ended = match decision {
                Decision::Commit => service.commit(id).await,
                Decision::Abort => service.abort(id).await,
            };
            let Err(error) = ended else { return };
            tracing::debug!(participant = %name, transaction = %id, %error, "not ended yet");
        }
        sleep(PAUSE).await;
    }
}
