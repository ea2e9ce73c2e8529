//! The HTTP client of the saga's steps and of the simulated customers.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use consensus_actors::saga::{SagaCx, StepOutcome};
use serde::{Serialize, de::DeserializeOwned};

use super::layout::{Layout, Service};

/// The timeout for one replica. All three replicas of a service can be tried within one attempt of
/// a step.
const REPLICA_TIMEOUT: Duration = Duration::from_millis(1_500);

/// An answer: its status and body.
pub(crate) type Answer = (u16, Vec<u8>);

/// Creates a client that keeps its connections open.
pub(crate) fn agent(timeout: Duration) -> ureq::Agent {
    let config = ureq::Agent::config_builder().http_status_as_error(false).proxy(None);
    // A redirect would turn a POST into a GET, whose 200 would count as a step that is done.
    config.max_redirects(0).timeout_global(Some(timeout)).build().into()
}

/// Posts JSON and returns the response with any status. Blocks the thread.
pub(crate) fn post(
    agent: &ureq::Agent,
    url: &str,
    headers: &[(&'static str, String)],
    body: &[u8],
) -> Result<Answer, ureq::Error> {
    let mut request = agent.post(url).header("content-type", "application/json");
    for (name, value) in headers {
        request = request.header(*name, value);
    }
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

/// The client that steps use to call services.
pub(crate) struct Services {
    layout: Layout,
    agent: ureq::Agent,
    /// For each service, the index of the replica that answered last.
    last_index: [AtomicUsize; Service::ALL.len()],
}

impl Services {
    pub(crate) fn new(layout: Layout) -> Self {
        Self { layout, agent: agent(REPLICA_TIMEOUT), last_index: Default::default() }
    }

    /// Sends the request `action` for an order to a service, as a step of a saga. Tries one replica
    /// after the other until one answers. It is safe to ask several replicas, because they share
    /// one state with one guard. The guard recognizes a repeated step by the saga's headers.
    /// Without an answer the outcome is unknown, and the saga retries the step.
    pub(crate) async fn request<T: DeserializeOwned>(
        &self,
        cx: &SagaCx,
        (service, action): (Service, &str),
        order: &str,
        body: &impl Serialize,
    ) -> StepOutcome<T> {
        let body = match serde_json::to_vec(body) {
            Ok(body) => body,
            Err(error) => return StepOutcome::unknown(error),
        };
        let request =
            StepRequest { path: format!("/orders/{order}/{action}"), headers: cx.headers(), body };
        let agent = self.agent.clone();
        let replicas: Vec<_> = service.members().map(|member| self.layout.http(member)).collect();
        let last_index = &self.last_index[service as usize];
        let first = last_index.load(Ordering::Relaxed);

        // The client blocks. On the node's own thread, it would delay the node's groups.
        let sending = tokio::task::spawn_blocking(move || request.send(&agent, &replicas, first));
        let result = sending.await.unwrap_or_else(|error| Err(error.to_string()));
        match result {
            Ok((index, (status, body))) => {
                // The next request begins at this replica, and not at one that may be down.
                last_index.store(index, Ordering::Relaxed);
                StepOutcome::from_service(service.name(), status, &body)
            }
            Err(error) => StepOutcome::unknown(format_args!("{}: {error}", service.name())),
        }
    }
}

/// The request of a step, which any replica of a service can answer.
struct StepRequest {
    path: String,
    headers: [(&'static str, String); 6],
    body: Vec<u8>,
}

impl StepRequest {
    /// Tries the replicas in turn, from the index `first` on, until one answers with a status below
    /// 500. Returns the answer of the last one that was tried, and its index, at which the next
    /// request begins. Blocks the thread.
    fn send(
        &self,
        agent: &ureq::Agent,
        replicas: &[SocketAddr],
        first: usize,
    ) -> Result<(usize, Answer), String> {
        let mut last_result = Err("it has no replica".to_owned());
        for index in (first..replicas.len()).chain(0..first) {
            let replica = replicas[index];
            let url = format!("http://{replica}{}", self.path);
            match post(agent, &url, &self.headers, &self.body) {
                Ok((status, body)) if status < 500 => return Ok((index, (status, body))),
                // A replica that answers 5xx has no leader or is shutting down. Another one may be
                // able to answer.
                Ok(answer) => last_result = Ok((index, answer)),
                Err(error) => last_result = Err(format!("{replica} did not answer: {error}")),
            }
        }
        last_result
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{self, BufRead, BufReader, Write},
        net::TcpListener,
        thread,
    };

    use super::*;

    // Goal: a step sees a redirect, and not the page that it leads to. Method: a server that
    // redirects one request.
    #[test]
    fn no_redirect_is_followed() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/refund", server.local_addr().unwrap());
        thread::spawn(move || -> io::Result<()> {
            let (mut stream, _) = server.accept()?;
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            stream.write_all(b"HTTP/1.1 302 Found\r\nLocation: /login\r\nContent-Length: 0\r\n\r\n")
        });
        assert_eq!(post(&agent(Duration::from_secs(20)), &url, &[], b"").unwrap().0, 302);
    }
}
