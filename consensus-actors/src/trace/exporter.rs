//! Sends spans to the collector in `OTEL_EXPORTER_OTLP_ENDPOINT`, by OTLP over plain HTTP.

use std::{env, time::Duration};

use bytes::Bytes;
use opentelemetry_http::{HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{SpanExporter, WithHttpConfig};
use opentelemetry_sdk::{Resource, trace::SdkTracerProvider};

use crate::error::{Code, Error, Result};

const TIMEOUT: Duration = Duration::from_secs(5);

/// It blocks, on the thread that the SDK has for exports.
#[derive(Debug)]
struct Client(ureq::Agent);

#[async_trait::async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (head, mut body) = self.0.run(request.map(Vec::from))?.into_parts();
        Ok(Response::from_parts(head, body.read_to_vec()?.into()))
    }
}

/// Exports spans while `run` runs, if the environment names a collector.
pub(crate) fn with_exporter<T>(cluster: &str, run: impl FnOnce() -> Result<T>) -> Result<T> {
    let variables = ["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT"];
    let Some(endpoint) =
        variables.iter().filter_map(|name| env::var(name).ok()).find(|it| !it.is_empty())
    else {
        return run();
    };
    if !endpoint.starts_with("http://") {
        tracing::warn!("the built-in exporter needs an http:// collector; set your own provider");
        return run();
    }
    let agent = ureq::Agent::config_builder()
        .timeout_global(Some(TIMEOUT))
        .proxy(None)
        .max_redirects(0)
        .build();
    let exporter =
        SpanExporter::builder().with_http().with_http_client(Client(agent.into())).build();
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
