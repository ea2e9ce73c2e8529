//! Stands in for the tracing of calls in builds without the feature `opentelemetry`.

use actix_web::HttpRequest;
use bytes::Bytes;
use consensus_core::{
    Decided, NodeId, Ticket,
    client::{Ask, CallError, CallId},
};

#[derive(Default)]
pub(crate) struct Parent {}

impl Parent {
    pub(crate) fn current() -> Self {
        Self {}
    }

    pub(crate) fn is_traced(&self) -> bool {
        false
    }

    pub(crate) fn named_after(self, _: &Ask) -> Self {
        self
    }
}

pub(crate) struct Spans;

impl Spans {
    pub(crate) fn new(_: NodeId, _: &str) -> Self {
        Self
    }

    pub(crate) fn on_call(&mut self, _: CallId, _: Parent) {}

    pub(crate) fn on_request(&mut self, _: CallId, _: &Bytes) -> Option<Bytes> {
        None
    }

    pub(crate) fn on_context(&mut self, _: &[u8]) {}

    pub(crate) fn on_propose(&mut self, _: Ticket, _: &Bytes) {}

    pub(crate) fn has_contexts(&self) -> bool {
        false
    }

    pub(crate) fn in_apply<T>(&mut self, _: Option<&Decided>, apply: impl FnOnce() -> T) -> T {
        apply()
    }

    pub(crate) fn on_answer(&mut self, _: Ticket) {}

    pub(crate) fn on_finish(&mut self, _: CallId, _: Option<&CallError>) {}
}

pub(crate) fn in_span<F>(_: &str, _: &HttpRequest, response: F) -> F {
    response
}

pub(crate) fn with_exporter<T>(
    _: &str,
    run: impl FnOnce() -> crate::base::error::Result<T>,
) -> crate::base::error::Result<T> {
    run()
}
