//! Requests between nodes: a node reaches the participants that only other nodes have.
//!
//! A request may be lost, and its answer too. Requests to prepare a branch are sent once: the
//! transaction is aborted if there is no answer. All others have the same effect if they are
//! repeated, so they are also sent to the next node that may have the participant.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use actix::{Actor, Addr, AsyncContext, Context, Handler, Message, WrapFuture};
use bytes::Bytes;
use consensus_core::{
    GroupId, NodeId, Outcome, WallTime,
    codec::{Decode, DecodeError, Encode},
    internal::KeyTask,
    sorted::{self, SortedMap},
    transaction::{self, TransactionCommand, TransactionId},
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{
    atomic_commit::{CommitProtocol, Forget, Prepared, with_voter, without_voter},
    participant::{BranchInfo, Vote},
    services::{TransactionServices, send},
};
use crate::{
    base::{
        abort::AbortOnPanic,
        clock::NodeClock,
        error::{Code, Error, Result},
        runtime,
        sync::lock,
    },
    net::transport::{FailureDetector, Greeted, GroupReceiver, Item, Links, ReplyTo, Requests},
};

/// How long a peer may take to answer.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// How long a peer may take to return the number of groups of a family.
const COUNT_TIME_LIMIT: Duration = Duration::from_millis(500);

/// How long a peer may take to say that an attempt makes progress.
const PROGRESS_TIME_LIMIT: Duration = Duration::from_secs(1);

/// How often a node that has just started looks for its first connection, and the pause between.
const CONNECTION_TRIES: u32 = 20;
const CONNECTION_PAUSE: Duration = Duration::from_millis(50);

/// The id under which nodes send these items. No group has a name with this id.
pub(crate) fn address() -> GroupId {
    GroupId::named("/participants")
}

/// A request to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Prepare a branch of a service.
    Prepare {
        service: String,
        id: TransactionId,
        home: GroupId,
        expires: WallTime,
        request: Bytes,
        /// Whether the transaction has no home group, so that the peer must vote for the branch.
        /// Earlier releases neither send nor read this.
        #[serde(default, skip_serializing_if = "consensus_core::is_default")]
        needs_vote: bool,
    },
    /// Commit a branch of a service.
    Commit { service: String, id: TransactionId },
    /// Abort a branch of a service.
    Abort { service: String, id: TransactionId },
    /// Pass an encoded entry of a transaction to a group.
    Entry {
        group: GroupId,
        entry: Bytes,
        /// Whether a question for the decision also demands one. Earlier releases neither send nor
        /// read this.
        #[serde(default, skip_serializing_if = "consensus_core::is_default")]
        is_demand: bool,
    },
    /// Return the number of groups of a family.
    CountGroups { family: String },
    /// Answer `Done` if the node runs this attempt, and it makes progress.
    MakesProgress(TransactionId),
}

/// The answer to a [`Request`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    /// The branch is prepared, with this reply.
    Prepared(Bytes),
    /// The same, if the request had `needs_vote`. `process` differs after each restart of the node.
    PreparedToVote { reply: Bytes, process: u64 },
    /// The service refuses the branch, for this reason.
    Refused(String),
    /// Another transaction is in the way.
    Conflict,
    /// The request is carried out.
    Done,
    /// The encoded answer of the group.
    Group(Bytes),
    /// The number of groups.
    Groups(u64),
    /// The node has no such participant.
    NotHere,
    /// The request failed, for this reason. Its outcome is unknown.
    Failed(String),
}

/// Where a branch of a transaction without a home group was prepared.
#[derive(Clone, Copy)]
pub(super) struct Location {
    pub(super) node: NodeId,
    /// The process of that node, if it is a peer that tells.
    pub(super) process: Option<u64>,
}

/// Sends requests to peers, and receives theirs.
pub(crate) struct PeerRequests {
    node: NodeId,
    /// A number that no other process of this node has had.
    process: u64,
    clock: NodeClock,
    requests: Requests,
    greeted: Greeted,
    failure_detector: FailureDetector,
    responder: Addr<Responder>,
    /// The node that had each participant last.
    locations: Mutex<SortedMap<String, NodeId>>,
    /// The nodes that have prepared branches of transactions without a home group.
    prepared_at: Mutex<BTreeMap<(TransactionId, String), Location>>,
}

impl PeerRequests {
    /// Starts the part of `node` on this thread. `first_number` must differ from the numbers of the
    /// node's former processes.
    pub(crate) fn launch(
        node: NodeId,
        clock: NodeClock,
        services: &Arc<TransactionServices>,
        links: Links,
        greeted: Greeted,
        failure_detector: FailureDetector,
        first_number: u64,
    ) -> Arc<Self> {
        let responder = Responder { services: Arc::downgrade(services) };
        let peers = Arc::new(Self {
            node,
            process: first_number,
            clock,
            requests: Requests::new(address(), links, first_number),
            greeted,
            failure_detector,
            responder: runtime::start_actor(responder),
            locations: Mutex::default(),
            prepared_at: Mutex::default(),
        });
        services.set_peers(Arc::clone(&peers));
        peers
    }

    /// Returns this node.
    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    /// Reads this node's wall clock.
    pub(crate) fn wall_time(&self) -> WallTime {
        self.clock.wall()
    }

    /// Returns which peer has prepared a branch; `None` if this node has.
    pub(super) fn take_location(&self, id: TransactionId, service: &str) -> Option<Location> {
        lock(&self.prepared_at).remove(&(id, service.to_owned()))
    }

    /// Asks a peer to prepare a branch. Remembers which one has, if that peer must vote for it.
    pub(super) async fn prepare(
        &self,
        services: &TransactionServices,
        service: &str,
        BranchInfo { id, home, expires }: BranchInfo,
        request: Bytes,
    ) -> Result<Answer> {
        // Without a home group, the branch has this node's mark. The peer puts its own instead.
        let unmarked = without_voter(home, self.node);
        let needs_vote = services.branch_host(unmarked).is_some();
        let home = if needs_vote { unmarked } else { home };
        let name = service.to_owned();
        let request =
            Request::Prepare { service: name.clone(), id, home, expires, request, needs_vote };
        let (reply, process) = match self.send(service, &request).await? {
            Answer::Prepared(reply) => (reply, None),
            Answer::PreparedToVote { reply, process } => (reply, Some(process)),
            refusal => return Ok(refusal),
        };
        if let Some(node) = lock(&self.locations).get(service).copied()
            && needs_vote
        {
            lock(&self.prepared_at).insert((id, name), Location { node, process });
        }
        Ok(Answer::Prepared(reply))
    }

    /// Returns the peers that may have a participant: the one that had it last, then the others.
    fn candidates(&self, participant: &str) -> Vec<NodeId> {
        let last = lock(&self.locations).get(participant).copied();
        let mut peers: Vec<NodeId> = self.greeted.peers().collect();
        peers.retain(|peer| self.can_ask(*peer));
        sorted::sort_by_key(&mut peers, |peer| Some(*peer) != last);
        peers
    }

    fn can_ask(&self, peer: NodeId) -> bool {
        peer != self.node && !self.failure_detector.is_silent(peer)
    }

    /// Sends a request to the peers that may have `participant`, one after the other, until one of
    /// them answers.
    ///
    /// # Errors
    /// If no peer has carried out the request, as far as this node knows.
    pub(super) async fn send(&self, participant: &str, request: &Request) -> Result<Answer> {
        let is_repeatable = !matches!(request, Request::Prepare { .. });
        let mut silent = None;
        for peer in self.candidates(participant) {
            match self.ask(peer, request).await {
                Some(Answer::NotHere) => {}
                Some(Answer::Failed(reason)) => {
                    let message = format!("{participant:?} on {peer}: {reason}");
                    return Err(Error::new(Code::Application, message).having(Outcome::Unknown));
                }
                Some(answer) => {
                    lock(&self.locations).insert(participant.to_owned(), peer);
                    return Ok(answer);
                }
                None if is_repeatable => silent = Some(peer),
                None => return Err(unanswered(participant, peer)),
            }
        }
        Err(match silent {
            Some(peer) => unanswered(participant, peer),
            None => {
                let message = format!(
                    "no node that can be reached has the participant {participant:?}; start the \
                     node that adds it, then call again"
                );
                Error::new(Code::Unreachable, message)
            }
        })
    }

    /// Sends a request to one peer. Returns `None` if it does not answer.
    async fn ask(&self, peer: NodeId, request: &Request) -> Option<Answer> {
        timeout(TIME_LIMIT, self.requests.ask(peer, request)).await.ok()?
    }
}

fn unanswered(participant: &str, peer: NodeId) -> Error {
    let message = format!("{peer} did not answer for the participant {participant:?}; call again");
    Error::new(Code::Deadline, message).having(Outcome::Unknown)
}

/// Returns the error for an answer that does not fit the request.
pub(super) fn unexpected_answer() -> Error {
    let message = "a node gave an unexpected answer; update all nodes to one release";
    Error::new(Code::Undecodable, message).having(Outcome::Unknown)
}

impl GroupReceiver for PeerRequests {
    fn deliver(&self, from: NodeId, items: Vec<Item>) -> std::result::Result<(), DecodeError> {
        for item in items {
            if let Some((request, reply_to)) = self.requests.receive(from, item)? {
                self.responder.do_send(Requested { request, reply_to });
            }
        }
        Ok(())
    }

    fn set_presence(&self, _: NodeId, _: bool) {}
}

/// The actor that carries out the requests of other nodes.
struct Responder {
    services: Weak<TransactionServices>,
}

struct Requested {
    reply_to: ReplyTo,
    request: Request,
}

impl Message for Requested {
    type Result = ();
}

impl Actor for Responder {
    type Context = Context<Self>;
}

impl Handler<Requested> for Responder {
    type Result = ();

    fn handle(&mut self, Requested { request, reply_to }: Requested, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("responder");
        let Some(services) = self.services.upgrade() else { return };
        let respond = async move { reply_to.send(&carry_out(&services, request).await) };
        ctx.spawn(runtime::guarded(respond).into_actor(self));
    }
}

async fn carry_out(services: &TransactionServices, request: Request) -> Answer {
    let result = match request {
        Request::Prepare { service: name, id, home, expires, request, needs_vote } => {
            let Some(service) = services.service(&name) else { return Answer::NotHere };
            let host = services.branch_host(home);
            if host.is_none() && (needs_vote || CommitProtocol::is_home(home)) {
                return Answer::Failed("it does not know the acceptors yet; call again".to_owned());
            }
            let home = match services.peers() {
                Some(peers) if host.is_some() => with_voter(home, peers.node()),
                Some(_) | None => home,
            };
            match service.prepare(BranchInfo { id, home, expires }, request).await {
                Ok(Vote::Yes(reply)) => {
                    if let Some(host) = host {
                        host.send(Prepared { id, service: name }).await.ok();
                    }
                    Ok(match services.peers() {
                        Some(peers) if needs_vote => {
                            Answer::PreparedToVote { reply, process: peers.process }
                        }
                        Some(_) | None => Answer::Prepared(reply),
                    })
                }
                Ok(Vote::No(reason)) => Ok(Answer::Refused(reason)),
                Ok(Vote::Conflict) => Ok(Answer::Conflict),
                Err(error) => Err(error),
            }
        }
        Request::Commit { service, id } => {
            let Some(service) = services.service(&service) else { return Answer::NotHere };
            service.commit(id).await.map(|()| Answer::Done)
        }
        Request::Abort { service, id } => {
            let Some(service) = services.service(&service) else { return Answer::NotHere };
            for host in services.branch_hosts() {
                host.send(Forget(id)).await.ok();
            }
            service.abort(id).await.map(|()| Answer::Done)
        }
        Request::MakesProgress(id) if services.keyed_attempts.makes_progress(id) => {
            Ok(Answer::Done)
        }
        Request::MakesProgress(_) => Ok(Answer::NotHere),
        Request::CountGroups { family } => {
            let groups = services.groups_of_family(&family);
            Ok(groups.map_or(Answer::NotHere, |groups| Answer::Groups(groups as u64)))
        }
        Request::Entry { group, entry, is_demand } => {
            let Ok((command, task)) = read_entry(entry) else {
                return Answer::Failed("the entry cannot be read; update this node".to_owned());
            };
            let answer = match (services.answer_of_deleted(group, &command), services.group(group))
            {
                (Some(answer), _) => Ok(answer),
                (None, Some(sink)) => match command {
                    TransactionCommand::Resolve { id, expires } if is_demand => {
                        services.demand_decision(group, id, expires).await
                    }
                    other => send(sink, &other, task.as_ref(), None).await,
                },
                (None, None) => return Answer::NotHere,
            };
            answer.map(|answer| Answer::Group(answer.encoded().into()))
        }
    };
    result.unwrap_or_else(|error| Answer::Failed(error.message().to_owned()))
}

fn read_entry(mut entry: Bytes) -> Result<(TransactionCommand, Option<KeyTask>), DecodeError> {
    let command = TransactionCommand::decode(&mut entry)?;
    let task = (!entry.is_empty()).then(|| KeyTask::decode_all(entry)).transpose()?;
    Ok((command, task))
}

impl PeerRequests {
    /// Returns a peer that hosts a family, and the number of its groups there. A node that has just
    /// started waits a little for its first connection, if it `has_peers`. Peers that do not answer
    /// soon are passed over.
    pub(crate) async fn find_family(&self, family: &str, has_peers: bool) -> Option<(NodeId, u64)> {
        let mut tries = if has_peers { CONNECTION_TRIES } else { 0 };
        while tries > 0 && self.greeted.peers().next().is_none() {
            sleep(CONNECTION_PAUSE).await;
            tries -= 1;
        }
        for peer in self.candidates(family) {
            let request = Request::CountGroups { family: family.to_owned() };
            let answer = timeout(COUNT_TIME_LIMIT, self.ask(peer, &request)).await;
            if let Ok(Some(Answer::Groups(groups))) = answer {
                return Some((peer, groups));
            }
        }
        None
    }

    /// Returns whether some peer says that it runs an attempt which makes progress.
    pub(super) async fn makes_progress(&self, id: TransactionId) -> bool {
        let request = Request::MakesProgress(id);
        let peers = self.greeted.peers().filter(|peer| self.can_ask(*peer));
        let answers = FuturesUnordered::from_iter(peers.map(|peer| self.ask(peer, &request)));
        let is_confirmed = answers.any(async |answer| matches!(answer, Some(Answer::Done)));
        timeout(PROGRESS_TIME_LIMIT, is_confirmed).await.unwrap_or(false)
    }

    /// Passes an entry of a transaction to a group that only other nodes host.
    pub(super) async fn send_to_group(
        &self,
        group: GroupId,
        command: &TransactionCommand,
        task: Option<&KeyTask>,
        is_demand: bool,
    ) -> Result<transaction::Answer> {
        let mut entry = command.encoded();
        entry.extend(task.map(KeyTask::encoded).unwrap_or_default());
        let request = Request::Entry { group, entry: entry.into(), is_demand };
        match self.send(&format!("{group:?}"), &request).await? {
            Answer::Group(answer) => {
                transaction::Answer::decode_all(answer).map_err(|_| unexpected_answer())
            }
            _ => Err(unexpected_answer()),
        }
    }
}
