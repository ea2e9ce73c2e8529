//! What is wrong with a cluster, and how to mend it: for `doctor` and for the console.

mod backups;
mod certificates;
pub(crate) mod cluster;
mod quarantine;
mod regions;
mod runs;
mod services;
mod settings;
mod sinks;
mod storms;
mod updates;

use serde::Serialize;

#[derive(Default, Serialize)]
pub(crate) struct Findings(pub(crate) Vec<Finding>);

#[derive(PartialEq, Serialize)]
pub(crate) struct Finding {
    pub(crate) problem: String,
    pub(crate) fix: String,
    /// The group and the id, if it is about a saga.
    #[serde(skip_serializing_if = "Option::is_none")]
    saga: Option<[String; 2]>,
}

impl Findings {
    pub(crate) fn add(&mut self, problem: impl Into<String>, fix: impl Into<String>) {
        // Parts of both come from other nodes, and must not control the terminal.
        let [problem, fix] =
            [problem.into(), fix.into()].map(|text| text.replace(char::is_control, " "));
        if self.0.iter().all(|known| known.problem != problem) {
            self.0.push(Finding { problem, fix, saga: None });
        }
    }

    pub(crate) fn add_stuck_saga(&mut self, group: &str, id: &str) {
        self.add(
            format!("saga {id} of {group} is stuck"),
            format!("`saga show {group} {id}`, then `saga retry`, `cancel` or `abandon`"),
        );
        if let Some(finding) = self.0.last_mut() {
            finding.saga = Some([group, id].map(Into::into));
        }
    }
}
