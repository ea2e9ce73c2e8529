//! Calls to one state of a family.

use std::sync::Arc;

use bytes::Bytes;
use consensus_core::{client::Ask, internal::stored_key};

use super::{
    encoding::{check_size, operation},
    pending_call::{CallSink, HostedGroupInfo, PendingCall, RemoteGroup},
    table_sink::check_key_in_table,
};
use crate::base::error::Error;

/// Adds a key to the calls for one state.
pub(crate) struct KeySink {
    group: Arc<dyn CallSink>,
    /// The encoding that precedes each command and query.
    prefix: Vec<u8>,
    key_bytes: usize,
    /// Why no call may have this key.
    refusal: Option<Box<Error>>,
}

impl KeySink {
    pub(crate) fn new(group: Arc<dyn CallSink>, key: &str) -> Self {
        let Some(table) = group.table() else { return Self::of_stored_key(group, key) };
        let refusal = check_key_in_table(group.group(), table, key).err().map(Box::new);
        Self { refusal, ..Self::of_stored_key(group, &stored_key(table, key)) }
    }

    fn of_stored_key(group: Arc<dyn CallSink>, key: &str) -> Self {
        // A list of two items: the key, and the operation.
        let mut prefix = vec![0x92];
        rmp_serde::encode::write(&mut prefix, key).expect("a text can be encoded");
        Self { group, prefix, key_bytes: key.len(), refusal: None }
    }

    fn with_key(&self, operation: &[u8]) -> Bytes {
        [&self.prefix, operation].concat().into()
    }
}

impl CallSink for KeySink {
    fn accept(self: Arc<Self>, call: PendingCall) {
        if let Some(error) = &self.refusal {
            return call.refuse(Error::clone(error));
        }
        if let Err(error) = check_size(self.prefix.len() + operation(&call.ask).len()) {
            return call.refuse(error);
        }
        let ask = self.address(call.ask);
        Arc::clone(&self.group).accept(PendingCall { ask, ..call });
    }

    fn group(&self) -> Option<&HostedGroupInfo> {
        self.group.group()
    }

    fn name(&self) -> &str {
        self.group.name()
    }

    fn remote(&self) -> Option<&RemoteGroup> {
        self.group.remote()
    }

    fn is_eventual(&self) -> bool {
        self.group.is_eventual()
    }

    fn state(&self) -> Option<(&str, &Arc<dyn CallSink>)> {
        let key = self.prefix.get(self.prefix.len() - self.key_bytes..)?;
        Some((str::from_utf8(key).ok()?, &self.group))
    }

    fn address(&self, ask: Ask) -> Ask {
        match ask {
            Ask::Command(command) => Ask::Command(self.with_key(&command)),
            Ask::Keyed { key, command } => Ask::Keyed { key, command: self.with_key(&command) },
            Ask::Query { query, level } => Ask::Query { query: self.with_key(&query), level },
            Ask::Admin(admin) => Ask::Admin(admin),
        }
    }
}
