//! Clients that add to the counter while nodes fail, and a check of the answers.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use crate::http::{GET, Http};

/// The maximum time for which a client repeats an add until it has a definite answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The time that a client waits before it tries the next node, if a node could not be reached.
const PAUSE: Duration = Duration::from_millis(20);

/// An add and its definite answer.
#[derive(Clone, Debug)]
pub(crate) struct Add {
    pub(crate) by: i64,
    pub(crate) total: i64,
    pub(crate) begun: Instant,
    pub(crate) ended: Instant,
    /// How often the request was sent.
    pub(crate) sent: u32,
}

/// A read and its answer.
#[derive(Clone, Debug)]
struct Read {
    value: i64,
    /// The largest total in the answers to all clients before the read started.
    known: i64,
}

/// The running clients.
#[derive(Debug)]
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    begun: Instant,
    adders: Vec<JoinHandle<Vec<Add>>>,
    reader: JoinHandle<Vec<Read>>,
}

/// The answers to all clients.
#[derive(Debug)]
pub(crate) struct History {
    adds: Vec<Add>,
    reads: Vec<Read>,
    begun: Instant,
    ended: Instant,
}

impl Load {
    /// Starts clients that add continuously, and one that reads. Each request goes to the next
    /// node.
    pub(crate) fn start(nodes: &[SocketAddr], clients: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let known = Arc::new(AtomicI64::new(0));
        let adder = |number: usize| {
            let nodes = nodes.to_owned();
            let stop = Arc::clone(&stop);
            let known = Arc::clone(&known);
            thread::spawn(move || Client::new(nodes, number).add_until(&stop, &known))
        };
        let adders = (0..clients).map(adder).collect();
        let reader = Client::new(nodes.to_owned(), clients);
        let stopped = Arc::clone(&stop);
        let reader = thread::spawn(move || reader.read_until(&stopped, &known));
        Self { stop, begun: Instant::now(), adders, reader }
    }

    /// Stops the clients after their current calls.
    pub(crate) fn finish(self) -> History {
        self.stop.store(true, Ordering::SeqCst);
        let ended = Instant::now();
        let join = |client: JoinHandle<Vec<Add>>| client.join().expect("a client fails");
        let mut adds: Vec<Add> = self.adders.into_iter().flat_map(join).collect();
        adds.sort_by_key(|add| add.total);
        let reads = self.reader.join().expect("the reader fails");
        History { adds, reads, begun: self.begun, ended }
    }
}

/// A client that sends each request to the next node.
struct Client {
    http: Http,
    nodes: Vec<SocketAddr>,
    number: usize,
    requests: usize,
}

impl Client {
    fn new(nodes: Vec<SocketAddr>, number: usize) -> Self {
        Self { http: Http::new(), nodes, number, requests: number }
    }

    fn next_node(&mut self) -> SocketAddr {
        self.requests += 1;
        self.nodes[self.requests % self.nodes.len()]
    }

    fn add_until(mut self, stop: &AtomicBool, known: &AtomicI64) -> Vec<Add> {
        let mut adds: Vec<Add> = Vec::new();
        // The test may have ended before this thread started.
        while adds.is_empty() || !stop.load(Ordering::SeqCst) {
            let by = (adds.len() % 9) as i64 + 1;
            let add = self.add(by, &format!("client-{}-add-{}", self.number, adds.len()));
            known.fetch_max(add.total, Ordering::SeqCst);
            adds.push(add);
        }
        adds
    }

    /// Adds, and repeats the request with the same key until the answer is definite.
    fn add(&mut self, by: i64, key: &str) -> Add {
        let begun = Instant::now();
        let mut sent = 0;
        loop {
            sent += 1;
            let node = self.next_node();
            match self.http.add(node, by, &[("Idempotency-Key", key)]) {
                Ok(answer) if answer.status == 200 => {
                    let total = answer.number();
                    let ended = Instant::now();
                    return Add { by, total, begun, ended, sent };
                }
                Ok(answer) => {
                    let problem = answer.problem();
                    let may_repeat = answer.status == 429 || answer.status >= 500;
                    assert!(may_repeat && problem.outcome != "applied", "{node}: {answer:?}");
                }
                // The node is down, or was killed during the request.
                Err(_) => thread::sleep(PAUSE),
            }
            let took = begun.elapsed();
            assert!(took < ANSWER_TIMEOUT, "{key} got no definite answer to {sent} requests");
        }
    }

    fn read_until(mut self, stop: &AtomicBool, known: &AtomicI64) -> Vec<Read> {
        let mut reads = Vec::new();
        while !stop.load(Ordering::SeqCst) {
            let known = known.load(Ordering::SeqCst);
            let node = self.next_node();
            match self.http.get(node, GET, &[]) {
                Ok(answer) if answer.status == 200 => {
                    reads.push(Read { value: answer.number(), known });
                }
                Ok(answer) => drop(answer.problem()),
                Err(_) => thread::sleep(PAUSE),
            }
        }
        reads
    }
}

impl History {
    /// Returns the history of clients that have only added, since `begun`.
    pub(crate) fn of_adds(mut adds: Vec<Add>, begun: Instant) -> Self {
        adds.sort_by_key(|add| add.total);
        Self { adds, reads: Vec::new(), begun, ended: Instant::now() }
    }

    /// Returns the expected value of the counter.
    pub(crate) fn sum(&self) -> i64 {
        self.adds.iter().map(|add| add.by).sum()
    }

    /// Returns the number of answered adds.
    pub(crate) fn len(&self) -> usize {
        self.adds.len()
    }

    /// Checks that the answers match a single counter that started at zero and applied each add
    /// once, at a moment between the call and its answer. Also checks that each read saw all adds
    /// that were answered before it.
    pub(crate) fn check(&self) {
        assert!(!self.adds.is_empty(), "no add was answered");
        let mut total = 0;
        let mut latest_begun = self.begun;
        for add in &self.adds {
            total += add.by;
            assert_eq!(add.total, total, "an add was applied twice or lost before {add:?}");
            assert!(add.ended >= latest_begun, "{add:?} ended before one that it follows began");
            latest_begun = latest_begun.max(add.begun);
        }
        for read in &self.reads {
            assert!(read.value >= read.known, "a stale read: {read:?}");
            let at = self.adds.binary_search_by_key(&read.value, |add| add.total);
            assert!(read.value == 0 || at.is_ok(), "the counter never had this value: {read:?}");
        }
    }

    /// Returns a text with the clients' statistics.
    pub(crate) fn summary(&self) -> String {
        let seconds = self.ended.duration_since(self.begun).as_secs_f64();
        let sent: u32 = self.adds.iter().map(|add| add.sent).sum();
        let slowest = self.adds.iter().map(|add| add.ended - add.begun).max().unwrap_or_default();
        format!(
            "{} adds and {} reads in {seconds:.1} s, {} requests repeated, longest gap between \
             answered adds {:?}, slowest add {slowest:?}",
            self.adds.len(),
            self.reads.len(),
            sent as usize - self.adds.len(),
            self.longest_gap(),
        )
    }

    /// Returns the longest time in which no add was answered.
    pub(crate) fn longest_gap(&self) -> Duration {
        let mut times: Vec<Instant> = self.adds.iter().map(|add| add.ended).collect();
        times.extend([self.begun, self.ended]);
        times.sort_unstable();
        let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
        gaps.max().unwrap_or_default()
    }
}
