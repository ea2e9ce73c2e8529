//! The HTTP client with which the saga's steps call the other services.
//!
//! It is asynchronous, so a request to a service that hangs occupies no thread. With a blocking
//! client, such requests would use up the threads that the steps for healthy services need.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use consensus_actors::{
    Error,
    saga::{Bytes, SagaCx, StepOutcome},
};
use reqwest::{Client, redirect::Policy};
use serde::{Serialize, de::DeserializeOwned};

use super::layout::{Layout, Service};

/// The timeout for one replica. All three replicas of a service can be tried within one attempt of
/// a step.
const REPLICA_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The client that steps use to call services.
pub(crate) struct Services {
    layout: Layout,
    client: Client,
    /// For each service, the index of the replica that answered last.
    last_index: [AtomicUsize; Service::ALL.len()],
}

impl Services {
    pub(crate) fn new(layout: Layout) -> consensus_actors::Result<Self> {
        let client = new_client(REPLICA_TIMEOUT).map_err(Error::application)?;
        Ok(Self { layout, client, last_index: Default::default() })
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
        let replicas: Vec<_> = service.members().map(|member| self.layout.http(member)).collect();
        let last_index = &self.last_index[service as usize];
        let first = last_index.load(Ordering::Relaxed);
        let mut outcome = StepOutcome::Unknown;
        for index in (first..replicas.len()).chain(0..first) {
            let replica = replicas[index];
            let url = format!("http://{replica}/orders/{order}/{action}");
            match post(&self.client, &url, &cx.headers(), body.clone()).await {
                Ok((status, answer)) => {
                    outcome = StepOutcome::from_service(service.name(), status, &answer);
                    // A replica that answers 5xx has no leader or is shutting down. Another one may
                    // be able to answer.
                    if status < 500 {
                        // The next request begins at this replica, and not at one that may be down.
                        last_index.store(index, Ordering::Relaxed);
                        break;
                    }
                }
                Err(error) => {
                    let cause = if error.is_timeout() { "timeout" } else { "no connection" };
                    let name = service.name();
                    outcome = StepOutcome::unknown(format_args!(
                        "{name}: {replica} did not answer: {cause}"
                    ));
                }
            }
        }
        outcome
    }
}

fn new_client(timeout: Duration) -> reqwest::Result<Client> {
    // A redirect would turn a POST into a GET, whose 200 would count as a step that is done.
    Client::builder().redirect(Policy::none()).no_proxy().timeout(timeout).build()
}

/// Posts JSON. Returns the response with any status.
async fn post(
    client: &Client,
    url: &str,
    headers: &[(&str, String)],
    body: Vec<u8>,
) -> reqwest::Result<(u16, Bytes)> {
    let mut request = client.post(url).header("content-type", "application/json");
    for (name, value) in headers {
        request = request.header(*name, value);
    }
    let response = request.body(body).send().await?;
    let status = response.status().as_u16();
    Ok((status, response.bytes().await?))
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
    #[tokio::test]
    async fn no_redirect_is_followed() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/refund", server.local_addr().unwrap());
        thread::spawn(move || -> io::Result<()> {
            let (mut stream, _) = server.accept()?;
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            stream.write_all(b"HTTP/1.1 302 Found\r\nLocation: /login\r\nContent-Length: 0\r\n\r\n")
        });
        let client = new_client(Duration::from_secs(20)).unwrap();
        assert_eq!(post(&client, &url, &[], Vec::new()).await.unwrap().0, 302);
    }
}
