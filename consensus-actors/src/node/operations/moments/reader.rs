//! Sends the reads of a moment to the pins of its cut.
//!
//! A family as of a moment is an ordinary family with other receivers, and with the routes of the cut.
//! So queries, scans, lookups and exports need no code of their own.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    NodeId, Outcome, WallTime, client::Ask, internal::is_read_of_moment, sorted::SortedMap,
};
use tokio::time::{sleep, timeout};

use super::{
    MomentId,
    cut::Description,
    ended, no_answer, note_read,
    pins::{self, ReadFailure},
    unknown,
};
use crate::{
    base::error::{Code, Error, Result},
    config::sharding::family_or_own_name,
    group::calls::{
        call::Answer,
        pending_call::{CallSink, PendingCall},
        router::Router,
        table_sink::TableSink,
    },
    node::{
        Shared,
        peer_questions::{MomentRequest, Question, ask_while_up},
    },
};

/// The deadline of a read that has none of its own.
pub(super) const READING_TIME: Duration = Duration::from_secs(10);

/// After so long without an answer, a read is sent to its peer again.
const REPEAT_AFTER: Duration = Duration::from_secs(3);

/// The pause before a read is repeated whose connection was replaced.
const REPEAT_PAUSE: Duration = Duration::from_millis(20);

/// A moment, as one node or one remote client reads it.
pub(crate) struct Reader {
    pub(crate) id: MomentId,
    pub(super) description: Arc<Description>,
    /// The receiver for each group with which a family was founded.
    roots: SortedMap<String, Arc<dyn CallSink>>,
    /// In a remote client: the addresses of its cluster.
    addresses: Option<Vec<String>>,
}

/// Takes the reads of one group.
pub(super) struct PinSink {
    node: Weak<Shared>,
    cut: u64,
    group: String,
    holder: NodeId,
    moment: MomentId,
}

/// Takes the reads of a family that is not part of a moment.
struct OutsideSink(String);

impl Reader {
    /// Must be called on a thread with a runtime, which the routers use.
    pub(super) fn new(node: &Arc<Shared>, id: MomentId, description: &Arc<Description>) -> Self {
        let node = Arc::downgrade(node);
        let of_cut = Arc::clone(description);
        let sink_of = move |group: &str| {
            let sink = PinSink::new(node.clone(), id, &of_cut, group)?;
            Some(Arc::new(sink) as Arc<dyn CallSink>)
        };
        Self::with_sinks(id, description, None, sink_of)
    }

    /// Does the same with any receivers for the groups of the cut.
    pub(super) fn with_sinks(
        id: MomentId,
        description: &Arc<Description>,
        addresses: Option<Vec<String>>,
        sink_of: impl Fn(&str) -> Option<Arc<dyn CallSink>> + Clone + Send + Sync + 'static,
    ) -> Self {
        let mut roots = SortedMap::new();
        for (name, routes) in &description.roots {
            // A root that has given all its keys away gets no reads.
            let mut root = sink_of(name).unwrap_or_else(|| Arc::new(OutsideSink(name.clone())));
            if let Some(routes) = routes {
                let router =
                    Router::new(root, routes.layout, READING_TIME, Box::new(sink_of.clone()));
                for (span, owner) in routes.owners.parts() {
                    router.learn(&span, &owner.name, owner.epoch);
                }
                root = router;
            }
            roots.insert(name.clone(), root);
        }
        Self { id, description: Arc::clone(description), roots, addresses }
    }

    pub(crate) fn time(&self) -> WallTime {
        self.description.time
    }

    /// Returns the number of messages that were not yet acknowledged.
    pub(crate) fn messages(&self) -> u64 {
        self.description.messages
    }

    /// Returns the receiver that answers in this moment what `present` answers now.
    pub(crate) fn sink_for(&self, present: &dyn CallSink) -> Arc<dyn CallSink> {
        let name = present.name();
        let outside = || Arc::new(OutsideSink(name.to_owned())) as Arc<dyn CallSink>;
        // The family of a remote client may be that of another cluster.
        let root = self.roots.get(name).filter(|_| {
            present.remote().map(|remote| &remote.addresses) == self.addresses.as_ref()
        });
        let group = root.cloned().unwrap_or_else(outside);
        match present.table() {
            Some(table) => Arc::new(TableSink { group, table }),
            None => group,
        }
    }
}

impl CallSink for PinSink {
    fn accept(self: Arc<Self>, call: PendingCall) {
        let Some(node) = self.node.upgrade() else {
            return call.refuse(Error::stopping(Outcome::NotApplied));
        };
        let query = match query_in(&call.ask) {
            Ok(query) => query,
            Err(error) => return call.refuse(error),
        };
        let time_limit = call.deadline.unwrap_or(READING_TIME);
        node.thread.clone().start_task(move || async move {
            let read = timeout(time_limit, self.read(&node, query)).await;
            let reply = read.unwrap_or_else(|_| Err(no_answer(self.holder)));
            call.answer.send(reply.map(|reply| Answer { reply, token: None, session: None }));
        });
    }

    fn name(&self) -> &str {
        &self.group
    }
}

/// Returns the query of a call, unless a moment cannot answer it.
pub(super) fn query_in(ask: &Ask) -> Result<Bytes> {
    match ask {
        Ask::Query { query, .. } if is_read_of_moment(query) => Ok(query.clone()),
        Ask::Query { .. } | Ask::Command(_) | Ask::Keyed { .. } | Ask::Admin(_) => {
            let message = "a moment only reads states, logs and totals; call the family itself";
            Err(Error::invalid(message))
        }
    }
}

impl PinSink {
    pub(super) fn new(
        node: Weak<Shared>,
        moment: MomentId,
        of_cut: &Description,
        group: &str,
    ) -> Option<Self> {
        let holder = *of_cut.holders.get(group)?;
        Some(Self { node, cut: of_cut.cut, group: group.into(), holder, moment })
    }

    async fn read(&self, node: &Shared, query: Bytes) -> Result<Bytes> {
        let Self { cut, holder, moment, .. } = *self;
        // Another moment may share the cut, and keep its pins after this one has ended.
        if moment.opener == node.id && !note_read(node, moment) {
            return Err(unknown());
        }
        let _permit = node.moments.reads.acquire().await;
        if holder == node.id {
            return pins::read(node, cut, &self.group, query).await.map_err(|failure| failure.0);
        }
        let question =
            Question::Moment(MomentRequest::Read { cut, group: self.group.clone(), query });
        while node.identity.is_up(holder) && node.identity.greeted.knows_moments(holder) {
            match ask_while_up(node, holder, &question, REPEAT_AFTER).await {
                Some(Ok(answer)) => return Ok(answer),
                Some(Err(ReadFailure(error))) => return Err(error),
                None => sleep(REPEAT_PAUSE).await,
            }
        }
        Err(ended(format_args!("{holder}, which keeps a part of it, is down")))
    }
}

impl CallSink for OutsideSink {
    fn accept(self: Arc<Self>, call: PendingCall) {
        let family = family_or_own_name(&self.0);
        let message = format!("{family:?} is not part of the moment; name it when you open one");
        call.refuse(Error::new(Code::UnknownGroup, message));
    }

    fn name(&self) -> &str {
        &self.0
    }
}
