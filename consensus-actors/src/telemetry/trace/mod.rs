//! One OpenTelemetry trace for a call: `call` on the node that takes it, `propose` on the leader,
//! and `apply` on each replica.
//!
//! The log has no trace contexts. The node that takes a sampled call sends its context to the
//! members, ahead of the command. If that message is lost, spans are missing and nothing else.

mod exporter;

use std::collections::BTreeMap;

use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use consensus_core::{
    Decided, NodeId, Ticket,
    client::{Ask, CallError, CallId},
    msgpack::read_value,
    operation_name,
    replica::{Body, Envelope},
};
use opentelemetry::{
    Context, KeyValue,
    global::{self, BoxedSpan},
    propagation::TextMapPropagator,
    trace::{FutureExt, Span, SpanKind, Status, TraceContextExt, Tracer},
};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use twox_hash::XxHash3_64;

pub(crate) use self::exporter::with_exporter;

/// The greatest number of contexts, and of open proposals, that a replica keeps.
const CONTEXTS_MAX: usize = 8_192;

/// The greatest length of a context from a peer. A `tracestate` has up to 512 bytes.
const CONTEXT_BYTES_MAX: usize = 1_024;

const SCOPE: &str = env!("CARGO_PKG_NAME");

type Headers = std::collections::HashMap<String, String>;

/// The caller's span, if it is sampled, and the name of the called operation.
#[derive(Default)]
pub(crate) struct Parent(Option<Box<(Context, String)>>);

impl Parent {
    pub(crate) fn current() -> Self {
        Self(Context::map_current(|current| {
            let is_sampled = current.span().span_context().is_sampled();
            is_sampled.then(|| Box::new((current.clone(), String::new())))
        }))
    }

    /// Returns whether the call is part of a sampled trace.
    pub(crate) fn is_traced(&self) -> bool {
        self.0.is_some()
    }

    #[inline]
    pub(crate) fn named_after(mut self, ask: &Ask) -> Self {
        if let Some((_, name)) = self.0.as_deref_mut()
            && let Ask::Command(bytes)
            | Ask::Keyed { command: bytes, .. }
            | Ask::Query { query: bytes, .. } = ask
        {
            operation_name(bytes).unwrap_or_default().clone_into(name);
        }
        self
    }
}

/// The open spans of a replica.
pub(crate) struct Spans {
    attributes: [KeyValue; 2],
    calls: BTreeMap<CallId, Context>,
    proposals: BTreeMap<Ticket, BoxedSpan>,
    /// The contexts of commands that are not applied yet.
    contexts: BTreeMap<u64, Context>,
}

/// Returns a number for a command that is the same before and after the leader stamps it.
fn command_id(entry: &Bytes) -> Option<u64> {
    match Envelope::of_entry(entry.clone()).ok()?.body {
        Body::InSession { session, request, .. } => {
            Some(XxHash3_64::oneshot_with_seed(session.0, &request.0.to_le_bytes()))
        }
        Body::Keyed { key, .. } => Some(XxHash3_64::oneshot(&key)),
        Body::Open => None,
    }
}

impl Spans {
    pub(crate) fn new(node: NodeId, group: &str) -> Self {
        let attributes = [
            KeyValue::new("consensus.node", node.number().cast_signed()),
            KeyValue::new("consensus.group", group.to_owned()),
        ];
        Self {
            attributes,
            calls: BTreeMap::new(),
            proposals: BTreeMap::new(),
            contexts: BTreeMap::new(),
        }
    }

    fn start(&self, name: &'static str, parent: &Context) -> BoxedSpan {
        let mut span = global::tracer(SCOPE).start_with_context(name, parent);
        span.set_attributes(self.attributes.clone());
        span
    }

    #[inline]
    pub(crate) fn on_call(&mut self, call: CallId, parent: Parent) {
        let Some((parent, operation)) = parent.0.map(|boxed| *boxed) else { return };
        let mut span = self.start("call", &parent);
        span.set_attribute(KeyValue::new("consensus.operation", operation));
        self.calls.insert(call, parent.with_span(span));
    }

    /// Returns the message for the other members, if the request is traced.
    #[inline]
    pub(crate) fn on_request(&mut self, call: CallId, entry: &Bytes) -> Option<Bytes> {
        let context = self.calls.get(&call)?;
        let mut headers = Headers::new();
        TraceContextPropagator::new().inject_context(context, &mut headers);
        let message = rmp_serde::to_vec(&(command_id(entry)?, headers)).ok()?;
        self.on_context(&message);
        Some(message.into())
    }

    pub(crate) fn on_context(&mut self, message: &[u8]) {
        if message.len() > CONTEXT_BYTES_MAX {
            return;
        }
        let Ok((command, headers)) = read_value::<(u64, Headers)>(message) else {
            return;
        };
        if self.contexts.len().max(self.proposals.len()) >= CONTEXTS_MAX {
            self.contexts.clear();
            self.proposals.clear();
        }
        self.contexts.insert(command, TraceContextPropagator::new().extract(&headers));
    }

    #[inline]
    pub(crate) fn on_propose(&mut self, ticket: Ticket, entry: &Bytes) {
        if !self.contexts.is_empty()
            && let Some(parent) = command_id(entry).and_then(|id| self.contexts.get(&id))
        {
            self.proposals.insert(ticket, self.start("propose", parent));
        }
    }

    /// Returns whether a traced command waits to be applied.
    pub(crate) fn has_contexts(&self) -> bool {
        !self.contexts.is_empty()
    }

    pub(crate) fn in_apply<T>(&mut self, entry: Option<&Decided>, apply: impl FnOnce() -> T) -> T {
        let Some(entry) = entry else { return apply() };
        let id = entry.command.as_ref().and_then(command_id);
        let _entered = id.and_then(|id| self.contexts.remove(&id)).map(|parent| {
            let mut span = self.start("apply", &parent);
            span.set_attribute(KeyValue::new("consensus.index", entry.index.0.cast_signed()));
            parent.with_span(span).attach()
        });
        apply()
    }

    #[inline]
    pub(crate) fn on_answer(&mut self, ticket: Ticket) {
        self.proposals.remove(&ticket);
    }

    #[inline]
    pub(crate) fn on_finish(&mut self, call: CallId, error: Option<&CallError>) {
        if let (Some(context), Some(error)) = (self.calls.remove(&call), error) {
            context.span().set_status(Status::error(error.to_string()));
        }
    }
}

/// Runs an HTTP request in a span, which continues the trace in the header `traceparent`.
pub(crate) fn in_span<F: Future<Output = HttpResponse>>(
    route: &str,
    request: &HttpRequest,
    response: F,
) -> impl Future<Output = HttpResponse> + use<F> {
    let header = |name: &str| {
        Some((name.to_owned(), request.headers().get(name)?.to_str().ok()?.to_owned()))
    };
    let headers: Headers = ["traceparent", "tracestate"].into_iter().filter_map(header).collect();
    let parent = TraceContextPropagator::new().extract(&headers);
    let tracer = global::tracer(SCOPE);
    let span =
        tracer.span_builder(format!("{} {route}", request.method())).with_kind(SpanKind::Server);
    let context = parent.with_span(span.start_with_context(&tracer, &parent));
    async move {
        let response = response.with_context(context.clone()).await;
        context.span().set_attribute(KeyValue::new(
            "http.response.status_code",
            i64::from(response.status().as_u16()),
        ));
        response
    }
}
