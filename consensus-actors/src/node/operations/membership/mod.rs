//! Lists the cluster's members, and checks and makes an operator's changes to them.

pub(crate) mod approvals;
mod approved_changes;
pub(crate) mod changes;
mod completion;
mod description;
mod eventual;
pub(crate) mod list;
pub(crate) mod margin;
pub(crate) mod new_node;
pub(crate) mod request;
pub(crate) mod survey;
pub(in crate::node) mod turns;
