//! Moments for clients from `connect`. A node opens the moment, and passes each read on to its pin.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{Outcome, ReadLevel, client::Ask, spans::Routes};

use super::{
    MomentId, OPENING_TIME, ask_opener,
    cut::Description,
    reader::{PinSink, READING_TIME, Reader, query_in},
    unknown,
};
use crate::{
    base::{
        error::{Error, Result},
        runtime::spawn_on,
    },
    group::calls::{
        call::Call,
        node_request::{NodeRequest, compact},
        pending_call::{CallSink, PendingCall},
    },
    node::Shared,
};

/// A client waits so much longer than its node, so that it learns why that has given up.
const MARGIN: Duration = Duration::from_secs(1);

/// Takes the reads of one group in a remote client.
struct RemotePinSink {
    connection: Arc<dyn CallSink>,
    moment: String,
    group: String,
}

/// Has the node of a remote client open a moment.
pub(super) async fn open(
    connection: &Arc<dyn CallSink>,
    families: Vec<String>,
    time_limit: Option<Duration>,
) -> Result<Reader> {
    let time_limit = time_limit.unwrap_or(OPENING_TIME);
    let request = NodeRequest::OpenMoment { families, time_limit };
    let call = request.call::<(String, Arc<Description>)>(Arc::clone(connection));
    let (moment, description) = call.deadline(time_limit.saturating_add(MARGIN)).await?;
    let id = moment.parse()?;
    let addresses = connection.remote().map(|remote| remote.addresses.clone());
    let runtime = connection.runtime().ok_or_else(|| Error::stopping(Outcome::NotApplied))?;
    let _routers_use = runtime.enter();
    let connection = Arc::clone(connection);
    Ok(Reader::with_sinks(id, &description, addresses, move |group| {
        let connection = Arc::clone(&connection);
        Some(Arc::new(RemotePinSink { connection, moment: moment.clone(), group: group.into() })
            as _)
    }))
}

/// Tells the node that a remote client has dropped a moment. Otherwise it ends by itself.
pub(super) fn close(connection: &Arc<dyn CallSink>, id: MomentId) {
    if let Some(runtime) = connection.runtime() {
        let call = NodeRequest::CloseMoment(id.to_string()).call::<()>(Arc::clone(connection));
        spawn_on(runtime, async move { drop(call.await) });
    }
}

impl CallSink for RemotePinSink {
    fn accept(self: Arc<Self>, call: PendingCall) {
        let query = match query_in(&call.ask) {
            Ok(query) => query,
            Err(error) => return call.refuse(error),
        };
        let request = NodeRequest::ReadMoment {
            moment: self.moment.clone(),
            group: self.group.clone(),
            query,
        };
        let deadline = Some(call.deadline.unwrap_or(READING_TIME + MARGIN));
        Arc::clone(&self.connection).accept(PendingCall {
            ask: request.to_ask(),
            after: None,
            deadline,
            ..call
        });
    }

    fn name(&self) -> &str {
        &self.group
    }
}

impl Reader {
    /// Returns the routes of the cut, by the names of their roots.
    pub(in crate::node) fn routes(&self) -> impl Iterator<Item = (&str, &Routes)> {
        self.description
            .roots
            .iter()
            .filter_map(|(root, routes)| Some((&**root, routes.as_deref()?)))
    }

    /// Returns the answer to [`NodeRequest::OpenMoment`].
    pub(in crate::node) fn for_remote_client(&self) -> Bytes {
        compact(&(self.id.to_string(), &self.description))
    }
}

/// Answers [`NodeRequest::ReadMoment`], whose query the caller may make.
pub(in crate::node) async fn read(
    node: &Arc<Shared>,
    id: MomentId,
    caller: Option<String>,
    group: &str,
    query: Bytes,
) -> Result<Bytes> {
    let description = ask_opener(node, id, caller, false).await?;
    let sink = PinSink::new(Arc::downgrade(node), id, &description, group).ok_or_else(unknown)?;
    let ask = Ask::Query { query, level: ReadLevel::Linearizable };
    Ok(Call::<()>::new(Arc::new(sink), Ok(ask)).encoded_answer().await?.reply)
}
