//! A state that cannot be restored from a snapshot loses nothing, because the log is kept.

use std::collections::BTreeMap;

use consensus_actors::prelude::*;

use crate::nodes::start_with_http;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = raft)]
struct Jobs {
    /// The result of each job that has ended. `Some(None)` is decoded as `None`.
    #[allow(deprecated)]
    results: BTreeMap<u64, Option<Option<String>>>,
}

#[replicated]
impl Jobs {
    /// Begins a job.
    #[command]
    fn begin(&mut self, job: u64) {
        self.results.insert(job, None);
    }

    /// Ends a job, which may have no result.
    #[command]
    fn end(&mut self, job: u64, result: Option<String>) {
        self.results.insert(job, Some(result));
    }

    /// Replaces the result of a job. Its argument can have a value that is decoded as another one.
    #[command]
    #[allow(deprecated)]
    fn revise(&mut self, job: u64, result: Option<Option<String>>) {
        self.results.insert(job, result);
    }

    /// Returns the result of a job.
    #[query]
    fn result(&self, job: u64) -> Option<Option<String>> {
        self.results.get(&job).cloned().flatten()
    }

    /// Returns how many jobs have ended.
    #[query]
    fn ended(&self) -> u64 {
        self.results.values().filter(|result| result.is_some()).count() as u64
    }
}

/// Requests a snapshot, and returns the status of the response.
async fn take_snapshot(node: &Node) -> u16 {
    let at = node.http().expect("it serves HTTP");
    let asked = tokio::task::spawn_blocking(move || {
        let agent = ureq::Agent::config_builder().http_status_as_error(false).build();
        let request =
            ureq::Agent::from(agent).post(format!("http://{at}/v1/groups/jobs/snapshots"));
        request.send_empty().expect("the node answers").status().as_u16()
    });
    asked.await.expect("it ends")
}

// Goal: no job that has ended is lost, although no snapshot of the state can be taken. A snapshot
// can be taken again when the state has no more values that are decoded as other ones.
#[tokio::test(flavor = "multi_thread")]
async fn state_with_unstorable_values_is_not_lost() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let node = start_with_http(data.path());
    let jobs = node.host::<Jobs>("jobs").await.expect("it hosts");
    for job in 0..20 {
        jobs.begin(job).await.expect("begun");
        jobs.end(job, (job % 2 == 0).then(|| "paid".to_owned())).await.expect("ended");
    }
    assert_eq!(take_snapshot(&node).await, 500, "it is refused");
    node.stop();

    let node = start_with_http(data.path());
    let jobs = node.host::<Jobs>("jobs").await.expect("it hosts");
    assert_eq!(jobs.ended().await.expect("counted"), 20);
    for job in (1..20).step_by(2) {
        jobs.end(job, Some("free".to_owned())).await.expect("ended");
    }
    assert_eq!(take_snapshot(&node).await, 200, "it is taken");
    node.stop();

    let node = start_with_http(data.path());
    let jobs = node.host::<Jobs>("jobs").await.expect("it hosts");
    assert_eq!(jobs.ended().await.expect("counted"), 20);
    let result = jobs.result(3).await.expect("read");
    assert_eq!(result, Some(Some("free".to_owned())));
    node.stop();
}

// Goal: an argument that would be decoded as another value is refused before it is sent, with its
// name. An answer of this kind is refused too.
#[tokio::test(flavor = "multi_thread")]
async fn unstorable_arguments_and_answers_are_refused() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let node = start_with_http(data.path());
    let jobs = node.host::<Jobs>("jobs").await.expect("it hosts");
    let refused = jobs.revise(1, Some(None)).await.expect_err("it reads back as `None`");
    assert_eq!((refused.code(), refused.outcome()), (Code::InvalidArgument, Outcome::NotApplied));
    assert!(refused.message().contains("`revise.result`: `Some(None)`"), "{refused}");

    jobs.end(1, None).await.expect("ended");
    let refused = jobs.result(1).await.expect_err("it reads back as `None`");
    assert_eq!(refused.code(), Code::Panicked);
    assert_eq!(jobs.result(2).await.expect("read"), None);
    node.stop();
}
