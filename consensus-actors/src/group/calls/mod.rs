//! A call on its way to a group.

pub(crate) mod call;
pub(crate) mod call_gate;
pub(crate) mod encoding;
pub(crate) mod fence;
pub(crate) mod hangup;
pub(crate) mod key_sink;
pub(crate) mod node_request;
pub(crate) mod open_calls;
pub(crate) mod pending_call;
mod route_order;
pub(crate) mod router;
pub(crate) mod session;
#[cfg(feature = "simulation")]
pub(crate) mod simulated;
pub(crate) mod source;
pub(crate) mod step_keys;
pub(crate) mod table_sink;
pub(crate) mod task_gate;
