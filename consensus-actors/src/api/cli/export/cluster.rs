//! Reads the pages of an export from a running cluster.

use serde::Deserialize;
use serde_json::{json, value::RawValue};

use super::{Export, Lines};
use crate::{
    answers::OpenedMoment,
    api::cli::{endpoint::Endpoint, http},
    base::error::Result,
    node::operations::backup::export::Moment,
};

/// The node from which an export reads.
pub(super) struct Cluster<'a> {
    options: &'a Export,
    node: Endpoint,
}

#[derive(Deserialize)]
struct StatePage {
    #[serde(alias = "items")]
    states: Vec<Box<RawValue>>,
    next: Option<String>,
    moment: Option<OpenedMoment>,
}

impl<'a> Cluster<'a> {
    pub(super) fn reach(options: &'a Export) -> Result<Self> {
        Ok(Self { options, node: options.target.reach()? })
    }

    /// Calls `read` with the id of a new moment of these families.
    pub(super) fn in_moment<T>(
        &self,
        families: &[&str],
        read: impl FnOnce(&str) -> Result<T>,
    ) -> Result<T> {
        let body = json!({ "groups": families });
        let OpenedMoment { id, .. } =
            http::post_patiently(&self.node, "/v1/moments", |request| request.send_json(&body))?;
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
        let Export { key, prefix, start, end, log, .. } = self.options;
        let path = http::path(&["v1", "groups", family, "export"]) + if *log { "/log" } else { "" };
        let mut after = None;
        loop {
            let form = http::parameters(&[
                ("key", key.clone()),
                ("prefix", prefix.clone()),
                ("start", start.clone()),
                ("end", end.clone()),
                ("after", after),
            ]);
            let StatePage { states, next, moment } =
                http::post_patiently(&self.node, &path, |mut request| {
                    if let Some(id) = moment_id {
                        request = request.header("Consensus-Moment", id);
                    }
                    request.send_form(form.iter().cloned())
                })?;
            for state in &states {
                lines.write(state.get())?;
            }
            after = next;
            if after.is_none() || (key.is_some() && !log) {
                return Ok(moment.map(|moment| Moment {
                    time: Some(moment.time_ms),
                    messages: moment.messages,
                }));
            }
        }
    }
}
