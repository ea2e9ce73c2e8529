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
    base::{abort::AbortOnPanic, clock::NodeClock, known_bugs::KnownBug},
    transactions::{participant::BranchInfo, services::TransactionServices},
};

/// The pause before a decision is carried out again.
const PAUSE: Duration = Duration::from_millis(200);

/// How many transactions found in doubt are remembered. Each matters only until its timeout.
const FOUND_IN_DOUBT_MAX: usize = 4_096;

/// Votes for the branches of a node. There is one for each protocol.
pub(crate) struct BranchHost {
    pub(crate) clock: NodeClock,
    pub(crate) roles: Arc<dyn RoleRequests>,
    pub(crate) services: Weak<TransactionServices>,
    /// The services that have prepared a branch, and for which the node has not voted.
    pub(crate) prepared: BTreeMap<TransactionId, BTreeSet<String>>,
    /// The latest transactions with a branch that was found in doubt, the newest first. That branch
    /// may have been aborted, so the node casts no new vote to commit them.
    pub(crate) found_in_doubt: VecDeque<TransactionId>,
    pub(crate) waiting: BTreeMap<Ticket, oneshot::Sender<Option<Decision>>>,
    pub(crate) last_ticket: u64,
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
    fn wait(&mut self, answer: oneshot::Sender<Option<Decision>>) -> Ticket {
        self.last_ticket += 1;
        self.waiting.insert(Ticket(self.last_ticket), answer);
        Ticket(self.last_ticket)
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
    }
}

impl Handler<Begin> for BranchHost {
    type Result = ();

    fn handle(&mut self, Begin { id, transaction, answer }: Begin, _: &mut Self::Context) {
        let ticket = self.wait(answer);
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
        let ticket = self.wait(answer);
        self.roles.request(HostControl::Resolve { id: branch.id, ticket });
    }
}

impl Handler<Reported> for BranchHost {
    type Result = ();

    fn handle(&mut self, Reported(report): Reported, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("branch host");
        match report {
            Report::VoteRequested(id) => {
                let services = self.prepared.remove(&id);
                // After a restart the node does not know whether all branches were prepared.
                let vote = if services.is_some() { Vote::Prepared } else { Vote::Aborted };
                let note = rmp_serde::to_vec(&services.unwrap_or_default());
                let note = note.expect("names can be encoded").into();
                self.roles.request(HostControl::Vote { id, vote, note });
            }
            Report::Decided(id, decision, note) => {
                let noted = read_value(&note).unwrap_or_default();
                let services = self.prepared.remove(&id).unwrap_or(noted);
                let roles = Arc::clone(&self.roles);
                let node = self.services.clone();
                let carry_out = async move {
                    for service in services {
                        end(&node, &service, id, decision).await;
                    }
                    roles.request(HostControl::CarriedOut { id });
                };
                ctx.spawn(crate::base::runtime::guarded(carry_out).into_actor(self));
            }
            Report::Answer(ticket, decision) => {
                if let Some(answer) = self.waiting.remove(&ticket) {
                    answer.send(decision).ok();
                }
            }
        }
    }
}

/// Commits or aborts a branch, until that succeeds. After a restart, the program may add the
/// service later.
async fn end(
    services: &Weak<TransactionServices>,
    name: &str,
    id: TransactionId,
    decision: Decision,
) {
    while let Some(services) = services.upgrade() {
        let ended = match (services.service(name), decision) {
            (Some(service), Decision::Commit) => service.commit(id).await,
            (Some(service), Decision::Abort) => service.abort(id).await,
            (None, _) => {
                sleep(PAUSE).await;
                continue;
            }
        };
        match ended {
            Ok(()) => return,
            Err(error) => {
                tracing::debug!(participant = %name, transaction = %id, %error, "not ended yet");
                sleep(PAUSE).await;
            }
        }
    }
}
