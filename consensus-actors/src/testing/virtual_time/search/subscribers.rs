//! Subscribers to the events of the first family. When a stream ends, its subscriber goes on from
//! its cursor on another node.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use consensus_actors::{Code, Result};
use tokio::{task::JoinHandle, time::sleep};

use super::{model::Key, program::Handles, service::Service};
use crate::{
    group::streams::short_places::unknown_bound,
    testing::virtual_time::{faults::Cluster, platform::spawn, random::Random},
};

/// The subscribers of a cluster. They end when this is dropped.
pub(super) struct Subscribers {
    all: Vec<Rc<RefCell<Subscriber>>>,
    tasks: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Subscriber {
    cursor: Option<String>,
    /// The sequence of the last event of each key.
    seen: BTreeMap<Key, u64>,
    stream: Option<OpenStream>,
}

/// A stream that has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OpenStream {
    pub(super) node: u64,
    /// When it was opened.
    moment: u64,
}

impl Subscribers {
    /// Starts one subscriber on each node.
    pub(super) fn start(service: &Rc<Service>, mut random: Random) -> Self {
        let mut subscribers = Self { all: Vec::new(), tasks: Vec::new() };
        for node in service.nodes() {
            let subscriber = Rc::<RefCell<Subscriber>>::default();
            let task = subscribe(Rc::clone(service), Rc::clone(&subscriber), node, random.fork());
            subscribers.tasks.push(spawn(task));
            subscribers.all.push(subscriber);
        }
        subscribers
    }

    pub(super) fn open_streams(&self) -> Vec<OpenStream> {
        self.all.iter().filter_map(|subscriber| subscriber.borrow().stream).collect()
    }

    /// Returns one of `streams` that is still open, and has not brought an event.
    pub(super) fn lacking(
        &self,
        streams: &[OpenStream],
        key: Key,
        sequence: u64,
    ) -> Option<OpenStream> {
        self.all.iter().find_map(|subscriber| {
            let subscriber = subscriber.borrow();
            let has_seen = subscriber.seen.get(&key).is_some_and(|seen| *seen >= sequence);
            subscriber.stream.filter(|stream| streams.contains(stream) && !has_seen)
        })
    }
}

impl Drop for Subscribers {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

async fn subscribe(
    service: Rc<Service>,
    subscriber: Rc<RefCell<Subscriber>>,
    first_node: u64,
    mut random: Random,
) {
    let mut next_host = service.host(first_node);
    loop {
        if let Some(host) = next_host {
            let stream =
                follow(Rc::clone(&service), host.handles, Rc::clone(&subscriber), random.fork());
            let ended = host.process.run(stream).await;
            tracing::debug!(target: "caller", "a stream on node {} ends: {ended:?}", host.id);
            subscriber.borrow_mut().stream = None;
            if ended == Some(Ok(())) {
                // The subscriber has left. Regions may split and merge before it is back.
                sleep(Duration::from_millis(random.between(0, 8_000))).await;
            }
            if let Some(Err(error)) = ended
                && error.code() == Code::CursorTooOld
            {
                assert_ne!(error, unknown_bound(), "a cursor has not survived a merge");
                service.machines.count("stream that fell too far behind");
                subscriber.take();
            }
        }
        sleep(Duration::from_millis(random.between(100, 1_000))).await;
        next_host = service.any_host(&mut random);
    }
}

/// Reads a stream to its end, or leaves it early. The events of each key must have no gap and no
/// repeat.
async fn follow(
    service: Rc<Service>,
    handles: Handles,
    subscriber: Rc<RefCell<Subscriber>>,
    mut random: Random,
) -> Result {
    let mut subscribing = handles.families[0].events();
    subscribing.0.held_bytes_max = random.pick(&[1, 2_000, 1 << 20]);
    let chance_to_leave = random.pick(&[0, 20]);
    let cursor = subscriber.borrow().cursor.clone();
    let mut events = match cursor {
        Some(cursor) => {
            let events = subscribing.after(cursor.parse().expect("it is a cursor")).await?;
            service.machines.count("stream resumed");
            if cursor.contains('_') {
                service.machines.count("short cursor");
            }
            events
        }
        None => subscribing.await?,
    };
    let stream = OpenStream { node: handles.node.id(), moment: service.machines.moment() };
    subscriber.borrow_mut().stream = Some(stream);
    loop {
        subscriber.borrow_mut().cursor = Some(events.cursor().to_string());
        if random.chance(chance_to_leave) {
            return Ok(());
        }
        let Some(event) = events.try_next().await? else { return Ok(()) };
        let key = Service::key_of(0, &event.key);
        let noted = event.value.expect("the program deletes no state");
        service.model.borrow_mut().on_entry(key, noted.position, noted.id);
        let previous = subscriber.borrow_mut().seen.insert(key, noted.sequence);
        assert!(
            previous.is_none_or(|previous| previous + 1 == noted.sequence),
            "{stream:?} brings event {} of {key:?} after {previous:?}",
            noted.sequence
        );
    }
}
