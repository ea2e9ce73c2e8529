//! The blocking HTTP client of the simulated customers. Steps use `services.rs` instead.

use std::time::Duration;

/// An answer: its status and body.
pub(crate) type Answer = (u16, Vec<u8>);

/// Creates a client that keeps its connections open.
pub(crate) fn agent(timeout: Duration) -> ureq::Agent {
    let config = ureq::Agent::config_builder().http_status_as_error(false).proxy(None);
    config.max_redirects(0).timeout_global(Some(timeout)).build().into()
}

/// Posts JSON and returns the response with any status. Blocks the thread.
pub(crate) fn post(agent: &ureq::Agent, url: &str, body: &[u8]) -> Result<Answer, ureq::Error> {
    let request = agent.post(url).header("content-type", "application/json");
    read(request.send(body)?)
}

/// Requests a URL and returns the response with any status. Blocks the thread.
pub(crate) fn get(agent: &ureq::Agent, url: &str) -> Result<Answer, ureq::Error> {
    read(agent.get(url).call()?)
}

/// The maximum size of a response. The client's default is too small for a book.
const BODY_BYTES_MAX: u64 = 64 << 20;

fn read(mut response: ureq::http::Response<ureq::Body>) -> Result<Answer, ureq::Error> {
    let status = response.status().as_u16();
    let body = response.body_mut().with_config().limit(BODY_BYTES_MAX).read_to_vec()?;
    Ok((status, body))
}
