//! Reads the pages of an export from a running cluster.

use std::time::{Duration, Instant};

use consensus_core::Outcome;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{json, value::RawValue};
use ureq::{Body, RequestBuilder, http::Response, typestate::WithBody};

use super::{Export, Lines};
use crate::{
    answers::OpenedMoment,
    api::cli::{endpoint::Endpoint, http, json::unknown_answer, progress::Ticker},
    base::error::{Code, Error, Result},
    node::operations::backup::export::Moment,
};

/// For so long a request is repeated, for example during an election.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(500);

/// The node from which an export reads.
pub(super) struct Cluster<'a> {
    options: &'a Export,
    node: Endpoint,
}

#[derive(Deserialize)]
struct StatePage {
    states: Vec<Box<RawValue>>,
    next: Option<String>,
    moment: Option<OpenedMoment>,
}

impl<'a> Cluster<'a> {
    /// A wrong address is noticed here, without any patience.
    pub(super) fn reach(options: &'a Export) -> Result<Self> {
        let node = options.target.address()?;
        http::get(&node, "/v1/groups", &[])?;
        Ok(Self { options, node })
    }

    /// Calls `read` with the id of a new moment of these families.
    pub(super) fn in_moment<T>(
        &self,
        families: &[&str],
        read: impl FnOnce(&str) -> Result<T>,
    ) -> Result<T> {
        let body = json!({ "groups": families });
        let OpenedMoment { id, .. } =
            self.post("/v1/moments", |request| request.send_json(&body))?;
        let result = read(&id);
        // Otherwise the moment ends by itself.
        http::delete(&self.node, &http::path(&["v1", "moments", &id]), &[], &[]).ok();
        result
    }

    /// Writes all pages. Without `moment_id`, the node opens a moment for them.
    pub(super) fn read(
        &self,
        family: &str,
        moment_id: Option<&str>,
        lines: &mut Lines<'_>,
    ) -> Result<Option<Moment>> {
        let path = http::path(&["v1", "groups", family, "export"]);
        let Export { key, prefix, start, end, .. } = self.options;
        let mut after = None;
        loop {
            let form = http::parameters(&[
                ("key", key.clone()),
                ("prefix", prefix.clone()),
                ("start", start.clone()),
                ("end", end.clone()),
                ("after", after),
            ]);
            let StatePage { states, next, moment } = self.post(&path, |mut request| {
                if let Some(id) = moment_id {
                    request = request.header("Consensus-Moment", id);
                }
                request.send_form(form.iter().cloned())
            })?;
            for state in &states {
                lines.write(state.get())?;
            }
            after = next;
            if after.is_none() || key.is_some() {
                return Ok(moment.map(|moment| Moment {
                    time: Some(moment.time_ms),
                    messages: moment.messages,
                }));
            }
        }
    }

    /// Sends a request, and repeats it while its failure may pass.
    fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        send: impl Fn(RequestBuilder<WithBody>) -> Result<Response<Body>, ureq::Error>,
    ) -> Result<T> {
        let url = self.node.url(path);
        let began = Instant::now();
        let mut ticker = Ticker::new();
        loop {
            let sent = send(self.node.agent(http::TIME_LIMIT).post(&url));
            let (error, is_passing) = match http::read_text(sent) {
                Ok((200, body)) => {
                    return serde_json::from_str(&body).map_err(|error| unknown_answer(&error));
                }
                Ok((status, body)) => {
                    (http::problem_of(status, &body).into(), http::is_passing(status))
                }
                Err(error) => (http::no_node_error(&self.node, &error), true),
            };
            if error.code() == Code::UnknownPath {
                let message = "the node's release has no export; update it, or use --from-backup";
                return Err(Error::new(Code::NotYet, message));
            }
            if !is_passing || began.elapsed() >= PATIENCE {
                return Err(error.having(Outcome::NotApplied));
            }
            ticker.show(format_args!("trying again after: {error}"));
            std::thread::sleep(PAUSE);
        }
    }
}
