//! Carries the messages of a group's outbox to other groups and to the program's sinks.

use std::sync::Arc;

use consensus_core::{
    GroupId,
    client::Ask,
    effects::Item,
    server::{Delivery, Receiver},
};
use tokio::sync::{mpsc, oneshot};

use super::{calls::call::Call, registry::Groups};
use crate::base::{
    error::{Code, Error, Result},
    simulation,
};

/// The way to the handler of a sink. The server limits the messages in flight.
pub(crate) type SinkSender = mpsc::UnboundedSender<(GroupId, Item, oneshot::Sender<Result>)>;

/// Returns the id of a message or a dead letter. Its time tells it from one of another cluster.
pub(crate) fn item_id(group: GroupId, item: &Item) -> String {
    let hash = twox_hash::XxHash3_64::oneshot_with_seed(group.0, item.encoded());
    format!("{hash:016x}-{}", item.revision())
}

/// Sends a delivery, and returns up to which revision its receiver has the messages.
pub(super) async fn deliver(
    groups: Arc<Groups>,
    from: GroupId,
    delivery: &Delivery,
) -> Result<u64> {
    if let Some(simulation) = simulation::hooks() {
        simulation.hold_message(&delivery.last).await;
    }
    let missing =
        || Error::new(Code::UnknownGroup, "this node lacks the recipient; add it on all nodes");
    match &delivery.receiver {
        Receiver::Group(id, command) => {
            let group = groups.name(*id).and_then(|name| groups.find(&name)).ok_or_else(missing)?;
            if group.protocol.is_byzantine() {
                return Err(Error::new(
                    Code::WrongProtocol,
                    "a group under pbft takes no messages",
                ));
            }
            Call::<u64>::new(group.sink(), Ok(Ask::Command(command.clone()))).await
        }
        Receiver::Sink => {
            let (answer, answered) = oneshot::channel();
            let sink = groups.find_sink(&delivery.last.name_text()).ok_or_else(missing)?;
            // If the handler is gone, `answer` is dropped, which the next line reports.
            sink.send((from, delivery.last.clone(), answer)).ok();
            answered.await.map_err(|_| Error::application("the handler has panicked"))??;
            let is_repeated = simulation::hooks()
                .is_some_and(|simulation| simulation.repeats_sink_call(&delivery.last));
            Ok(if is_repeated { 0 } else { delivery.last.revision() })
        }
    }
}
