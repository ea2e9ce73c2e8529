//! `backup follow`: runs the archiver, and connects it to the nodes over HTTP.

use std::{
    cell::RefCell, fmt::Arguments, io::BufReader, process::ExitCode, sync::Arc, thread,
    time::Duration,
};

use consensus_core::sorted;
use tokio::{runtime::Handle, sync::mpsc};

use super::{
    TIME_LIMIT, archive_options::Follow, points::open_archive, report_stored, streams::Download,
};
use crate::{
    api::cli::{endpoint::Endpoint, http, options::Target, warn},
    archive::archiver::{Archiver, Contacts, Parts, Schedule},
    base::{
        error::{Code, Error, Result},
        runtime::spawn_on,
    },
    node::{
        data_directory::seed::format::{Part, Reader},
        operations::backup::follow::{Request, Wanted},
        peer_questions::Stored,
    },
    surroundings::Surroundings,
};

/// So many parts of an answer wait for the archiver.
const PARTS_MAX: usize = 2;

/// A node may send nothing for minutes while it encodes a state. So it is asked so often on another
/// connection whether it still runs, and may take so long for that.
const PROBE_EVERY: Duration = Duration::from_secs(3);
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The limit for an answer with entries, which has a few MiB.
const FETCH_TIME_LIMIT: Duration = Duration::from_secs(60);

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);

pub(super) fn follow(options: Follow, surroundings: &Surroundings) -> Result<ExitCode> {
    let schedule = schedule_of(&options).map_err(|reason| Error::new(Code::Config, reason))?;
    let mut archive = open_archive(&options.archive)?;
    archive.recipients.clone_from(&options.encrypt_to);
    sorted::sort(&mut archive.recipients);
    archive.encrypt(Vec::new()).map_err(|error| Error::new(Code::Config, error.to_string()))?;
    let nodes = Nodes { endpoints: endpoints_of(&options.target)?.into(), target: options.target };
    let archiver = Archiver::new(archive, Box::new(nodes), surroundings.clone(), schedule);
    // As the first process of a container, it would otherwise ignore SIGTERM.
    super::clean_up_on_signal()?;
    match tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?
        .block_on(archiver.run())? {}
}

fn schedule_of(options: &Follow) -> Result<Schedule, &'static str> {
    let Follow { every, full_every, full_now, keep, pause_max, .. } = *options;
    if every < INTERVAL_MIN || full_every < every || full_every > INTERVAL_MAX {
        return Err("--every must be 1s or more, and --full-every between that and a year");
    }
    if keep.is_some_and(|keep| keep < full_every) {
        return Err("--keep is shorter than --full-every; check its unit, where m means minutes");
    }
    Ok(Schedule { every, full_every, is_full_due: full_now, keep, pause_max })
}

struct Nodes {
    target: Target,
    endpoints: RefCell<Vec<Arc<Endpoint>>>,
}

fn endpoints_of(target: &Target) -> Result<Vec<Arc<Endpoint>>> {
    Ok(target.addresses()?.into_iter().map(Arc::new).collect())
}

impl Nodes {
    fn at(&self, turn: usize) -> Arc<Endpoint> {
        // An archiver outlives its certificates, so their files are read again.
        if let Ok(renewed) = endpoints_of(&self.target) {
            self.endpoints.replace(renewed);
        }
        let endpoints = self.endpoints.borrow();
        Arc::clone(&endpoints[turn % endpoints.len()])
    }
}

impl Contacts for Nodes {
    fn ask(&self, turn: usize, request: Request) -> Parts {
        let (sender, parts) = mpsc::channel(PARTS_MAX);
        let node = self.at(turn);
        spawn_on(&Handle::current(), watch(Arc::clone(&node), sender.clone()));
        thread::spawn(move || {
            let end = download(&node, &request, &sender).map(|()| Part::End);
            sender.blocking_send(end).ok();
        });
        parts
    }

    fn report(&self, turn: usize, stored: Stored) {
        let node = self.at(turn);
        thread::spawn(move || report_stored(&node, stored));
    }

    fn log(&self, line: Arguments<'_>) {
        warn(line);
    }
}

fn download(node: &Endpoint, request: &Request, out: &mpsc::Sender<Result<Part>>) -> Result {
    let unreachable = |error| http::no_node_error(node, &error);
    let time_limit =
        if matches!(request.wanted, Wanted::Entries(_)) { FETCH_TIME_LIMIT } else { TIME_LIMIT };
    let body = serde_json::to_vec(request).expect("it has plain values");
    let post =
        node.agent(time_limit).post(node.url("/v1/backup/follow")).content_type("application/json");
    let mut response = post.send(body).map_err(unreachable)?;
    if response.status() != 200 {
        let (status, body) = http::read_text(Ok(response)).map_err(unreachable)?;
        let error = Error::from(http::problem_of(status, &body));
        return Err(error.with_prefix(&format!("{node}: ")));
    }
    let mut answer = Download { body: response.body_mut().as_reader(), ended: None };
    let passed_on = Reader::new(BufReader::new(&mut answer)).and_then(|mut parts| {
        while let Some(part) = parts.next_part()? {
            out.blocking_send(Ok(part)).map_err(|_| std::io::ErrorKind::BrokenPipe)?;
        }
        Ok(())
    });
    passed_on.map_err(|error| {
        let reason = answer.ended.unwrap_or_else(|| error.to_string());
        Error::new(Code::Backup, format!("{node}: {reason}"))
    })
}

/// Ends an answer whose node has frozen or cannot be reached.
async fn watch(node: Arc<Endpoint>, out: mpsc::Sender<Result<Part>>) {
    while tokio::time::timeout(PROBE_EVERY, out.closed()).await.is_err() {
        let probe = node.agent(SILENCE_MAX).get(node.url("/livez"));
        if let Ok(Err(error)) = tokio::task::spawn_blocking(|| probe.call()).await {
            let message = format!("the node at {node} has stopped answering: {error}");
            out.send(Err(Error::new(Code::Unreachable, message))).await.ok();
        }
    }
}
