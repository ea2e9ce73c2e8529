//! Sends spans to the collector in `OTEL_EXPORTER_OTLP_ENDPOINT`, by OTLP over plain HTTP.
//!
//! The library repeats an export after a network error and after 429, 502, 503 and 504.

use std::{
    env,
    sync::Mutex,
    time::{Duration, Instant, SystemTime},
};

use actix_web::http::header::HttpDate;
use bytes::Bytes;
use opentelemetry_http::{HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{SpanExporter, WithHttpConfig};
use opentelemetry_sdk::{Resource, trace::SdkTracerProvider};

use crate::base::{
    error::{Code, Error, Result},
    sync::lock,
};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The longest wait for `Retry-After`, so that a wrong date does not end all exports.
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// How often the warning about failed exports is repeated.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// It blocks, on the thread that the SDK has for exports.
#[derive(Debug)]
struct Client {
    agent: ureq::Agent,
    /// The end of `Retry-After`. The library forgets it when it gives up a batch.
    paused_until: Mutex<Option<Instant>>,
    warned: Mutex<Option<Instant>>,
}

#[async_trait::async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        if let Some(until) = lock(&self.paused_until).take() {
            std::thread::sleep(until.saturating_duration_since(Instant::now()));
        }
        let response = self.send(request).inspect_err(|error| self.warn(&error.to_string()))?;
        if !response.status().is_success() {
            self.warn(&format!("the collector answered {}", response.status()));
            *lock(&self.paused_until) =
                retry_after(&response).map(|pause| Instant::now() + pause.min(PAUSE_MAX));
        }
        Ok(response)
    }
}

impl Client {
    fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, ureq::Error> {
        let (head, mut body) = self.agent.run(request.map(Vec::from))?.into_parts();
        Ok(Response::from_parts(head, body.read_to_vec()?.into()))
    }

    fn warn(&self, reason: &str) {
        let mut warned = lock(&self.warned);
        if warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            *warned = Some(Instant::now());
            tracing::warn!(
                "cannot export traces, so spans may be lost: {reason}; check the collector and the \
                 OTEL_EXPORTER_OTLP_ variables"
            );
        }
    }
}

/// Reads `Retry-After`, which has seconds or a date.
fn retry_after(response: &Response<Bytes>) -> Option<Duration> {
    let text = response.headers().get("retry-after")?.to_str().ok()?;
    text.parse().ok().map(Duration::from_secs).or_else(|| {
        SystemTime::from(text.parse::<HttpDate>().ok()?).duration_since(SystemTime::now()).ok()
    })
}

/// Exports spans while `run` runs, if the environment names a collector.
pub(crate) fn with_exporter<T>(cluster: &str, run: impl FnOnce() -> Result<T>) -> Result<T> {
    let variables = ["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT"];
    let Some(endpoint) = variables
        .iter()
        .filter_map(|name| env::var(name).ok())
        .find(|endpoint| !endpoint.is_empty())
    else {
        return run();
    };
    if !endpoint.starts_with("http://") {
        tracing::warn!("the built-in exporter needs an http:// collector; set your own provider");
        return run();
    }
    let agent = ureq::Agent::config_builder()
        // The library takes every error for one of the network, and would repeat the request.
        .http_status_as_error(false)
        .timeout_global(Some(TIMEOUT))
        .proxy(None)
        .max_redirects(0)
        .build();
    let client =
        Client { agent: agent.into(), paused_until: Mutex::default(), warned: Mutex::default() };
    let exporter = SpanExporter::builder().with_http().with_http_client(client).build();
    let exporter = exporter
        .map_err(|error| Error::new(Code::Config, format!("cannot export traces: {error}")))?;
    let service = env::var("OTEL_SERVICE_NAME").unwrap_or_else(|_| cluster.to_owned());
    let resource = Resource::builder().with_service_name(service).build();
    let provider =
        SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource).build();
    opentelemetry::global::set_tracer_provider(provider.clone());
    let result = run();
    provider.shutdown().ok();
    result
}
