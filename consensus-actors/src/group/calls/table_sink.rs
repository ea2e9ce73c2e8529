//! Calls to one table of a keyspace.

use std::sync::Arc;

use consensus_core::internal::check_key;

use super::{
    pending_call::{CallSink, HostedGroupInfo, PendingCall, RemoteGroup},
    router::Router,
};
use crate::base::error::{Error, Result};

/// A group of a keyspace, as the users of one table see it. It passes calls on unchanged. Whatever
/// makes a key, a scan or a lookup for it asks for [`CallSink::table`].
pub(crate) struct TableSink {
    pub(crate) group: Arc<dyn CallSink>,
    pub(crate) table: &'static str,
}

/// Refuses a user's key that procedures could not reach.
pub(crate) fn check_key_in_table(
    group: Option<&HostedGroupInfo>,
    table: &str,
    key: &str,
) -> Result {
    // A remote client does not know the type of the partitions. The replica checks that too.
    let checked = match group.and_then(|hosted| hosted.state.keyspace) {
        Some(keyspace) => keyspace.check_key(table, key),
        None => check_key(table, key),
    };
    checked.map_err(Error::invalid)
}

impl CallSink for TableSink {
    fn accept(self: Arc<Self>, call: PendingCall) {
        Arc::clone(&self.group).accept(call);
    }

    fn group(&self) -> Option<&HostedGroupInfo> {
        self.group.group()
    }

    fn name(&self) -> &str {
        self.group.name()
    }

    fn router(&self) -> Option<Arc<Router>> {
        self.group.router()
    }

    fn remote(&self) -> Option<&RemoteGroup> {
        self.group.remote()
    }

    fn table(&self) -> Option<&'static str> {
        Some(self.table)
    }
}
