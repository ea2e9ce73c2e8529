//! Carries the messages of a group's outbox to other groups and to the program's sinks, and the
//! replies of sinks back to their senders.

use std::{any::Any, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    GroupId,
    client::Ask,
    effects::{EffectCommand, Item},
    internal::users_key,
    server::{Delivery, Limits, Receiver},
};
use tokio::sync::{mpsc, oneshot};

use super::{
    calls::{call::Call, key_sink::KeySink, source::Source},
    hosted::{Group, HostedType},
    registry::Groups,
};
use crate::base::{
    error::{Code, Error, Result},
    runtime::LocalFuture,
    simulation,
};

/// How far the clock of a node may lag, and its crashes still count against the right tickets.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(60);

/// The way to the handler of a sink.
#[derive(Clone)]
pub(crate) struct SinkHandle {
    /// Each sending group keeps its calls within `concurrency`.
    pub(crate) calls: mpsc::UnboundedSender<SinkCall>,
    pub(crate) concurrency: usize,
    /// If the sink replies: the name of the state machine whose command it returns.
    pub(crate) replies_to: Option<&'static str>,
}

/// The sinks of a workflow: one for each name of an operation. The names are known only once the
/// workflow's function has used them.
pub(crate) trait WorkflowSinks: Any + Send + Sync {
    fn limits(&self, name: &str) -> Limits;

    /// Passes a message to the sink of its name. Returns the encoded reply, if there is one.
    fn call(
        self: Arc<Self>,
        message: Item,
        may_have_crashed_node: bool,
    ) -> LocalFuture<Result<Option<Bytes>>>;
}

/// A message for the handler of a sink.
pub(crate) struct SinkCall {
    pub(crate) id: String,
    pub(crate) message: Item,
    /// The key of the sending state, as the program knows it.
    pub(crate) key: String,
    /// Gets the encoded command with which the sink replies, if it does.
    pub(crate) result: oneshot::Sender<Result<Option<Bytes>>>,
}

/// The group whose outbox has a delivery.
pub(super) struct Sender {
    pub(super) groups: Arc<Groups>,
    /// The group itself, or the root of a region.
    pub(super) root: GroupId,
    pub(super) kind: &'static HostedType,
    /// Another process may have begun to deliver the messages up to this revision.
    pub(super) inherited_up_to: u64,
}

/// The result of a delivery.
pub(super) enum Delivered {
    /// The receiver has the messages up to this revision.
    UpTo(u64),
    /// A sink has replied with this command. Its message must stay until that is applied.
    WithReply(Bytes),
}

/// Returns the id of a message or a dead letter. Its time tells it from one of another cluster.
pub(crate) fn item_id(group: GroupId, item: &Item) -> String {
    let hash = twox_hash::XxHash3_64::oneshot_with_seed(group.0, item.encoded());
    format!("{hash:016x}-{}", item.revision())
}

impl Sender {
    pub(super) async fn deliver(&self, delivery: &Delivery) -> Result<Delivered> {
        if let Some(simulation) = simulation::hooks() {
            simulation.hold_message(&delivery.last).await;
        }
        match &delivery.receiver {
            Receiver::Group(id, command) => self.call_group(*id, command.clone()).await,
            Receiver::Sink => self.call_sink(&delivery.last).await.inspect_err(|_| {
                if let Some(simulation) = simulation::hooks() {
                    simulation.on_failed_sink_call(&delivery.last);
                }
            }),
        }
    }

    async fn call_group(&self, id: GroupId, command: Bytes) -> Result<Delivered> {
        let group = self.find_group(id)?;
        if group.protocol.is_byzantine() {
            return Err(Error::new(Code::WrongProtocol, "a group under pbft takes no messages"));
        }
        let call = Call::<u64>::new(group.sink(), Ok(Ask::Command(command)));
        Source::Framework.scope(call).await.map(Delivered::UpTo)
    }

    async fn call_sink(&self, message: &Item) -> Result<Delivered> {
        let reply = if self.kind.is_workflow() {
            self.check_takes_replies_for(self.kind.name, message)?;
            let sinks = self.groups.find_workflow(self.root).ok_or_else(missing_workflow)?;
            sinks.call(message.clone(), self.may_have_crashed_node(message)).await?
        } else {
            self.call_handler(message).await?
        };
        if simulation::hooks().is_some_and(|simulation| simulation.repeats_sink_call(message)) {
            return Ok(Delivered::UpTo(0));
        }
        Ok(reply.map_or_else(|| Delivered::UpTo(message.revision()), Delivered::WithReply))
    }

    /// Returns whether the node has crashed, and may have been working on this ticket then.
    fn may_have_crashed_node(&self, ticket: &Item) -> bool {
        // The node's clock may be far ahead, so the time alone would also blame new tickets.
        let is_older = |start| ticket.time() <= start + CLOCK_ERROR_MAX;
        ticket.revision() <= self.inherited_up_to
            && self.groups.back_from_crash_at.is_some_and(is_older)
    }

    async fn call_handler(&self, message: &Item) -> Result<Option<Bytes>> {
        let sink = self.groups.find_sink(&message.name_text()).ok_or_else(unknown_recipient)?;
        if let Some(state) = sink.replies_to {
            self.check_takes_replies_for(state, message)?;
        }
        let (result, handled) = oneshot::channel();
        let key = users_key(&message.key_text(), self.kind.is_keyspace()).to_owned();
        let id = item_id(self.root, message);
        let call = SinkCall { id, message: message.clone(), key, result };
        // If the handler is gone, `result` is dropped, which the next statement reports.
        sink.calls.send(call).ok();
        handled.await.map_err(|_| Error::application("the handler's thread has ended"))?
    }

    /// Checks that a command of `state` can be this group's reply. It comes before the call, since
    /// the sink would otherwise do work of which the sender never learns.
    fn check_takes_replies_for(&self, state: &str, message: &Item) -> Result {
        let sender = self.kind.of_key(&message.key_text()).name;
        if state != sender {
            let message = format!(
                "the sink replies with a command of `{state}`, but the sender is a `{sender}`; \
                 reply with a command of the sender"
            );
            return Err(Error::new(Code::Config, message));
        }
        Ok(())
    }

    /// Commits the reply to a message, in the region that has the sending key now. It succeeds once
    /// the message has left the outbox, also if an earlier reply has removed it.
    pub(super) async fn commit_reply(&self, message: &Item, reply: Bytes) -> Result {
        let mut state = self.find_group(self.root)?.sink();
        if self.kind.has_keys {
            state = Arc::new(KeySink::new(state, &message.key_text()));
        }
        let revision = message.revision();
        let completion: Call<u64> = Call::<()>::new(state, Ok(Ask::Command(reply)))
            .wrapped(|command| EffectCommand::Complete { revision, command }.to_request());
        let reason = match completion.await {
            Ok(0) => "the sender has too many dead letters; see `dead-letters list`",
            Ok(_) => return Ok(()),
            Err(error) if error.code() == Code::InvalidArgument => {
                "not all members can apply the command in the reply; update all nodes"
            }
            Err(error) => return Err(error),
        };
        Err(Error::new(Code::NotYet, reason))
    }

    fn find_group(&self, id: GroupId) -> Result<Arc<Group>> {
        self.groups.name(id).and_then(|name| self.groups.find(&name)).ok_or_else(unknown_recipient)
    }
}

fn unknown_recipient() -> Error {
    Error::new(Code::UnknownGroup, "this node lacks the recipient; add it on all nodes")
}

pub(crate) fn missing_workflow() -> Error {
    let message = "this node hosts the runs of a workflow, but does not carry them out; call \
                   `node.workflow(&family, services)` on all nodes";
    Error::new(Code::Config, message)
}
