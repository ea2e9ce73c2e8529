//! How people and programs reach a node: the builder, HTTP and the command line.

pub(crate) mod builder;
pub(crate) mod cli;
pub(crate) mod findings;
pub(crate) mod http;
