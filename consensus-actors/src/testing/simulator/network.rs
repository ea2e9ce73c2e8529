//! A network in memory that knows frames. It loses, delays and holds them, cuts connections in the
//! middle of a frame, and separates nodes from each other.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::pending,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep, sleep_until},
};

use super::{
    pipe::{HEADER_BYTES, Pipe, Reading},
    random::{Random, Trace},
    tally::Tally,
};
use crate::{
    base::sync::lock,
    surroundings::network::{Connection, Dialing, Listener, Network},
};

/// One run of a node, from its start to its end. Two runs of a node never share a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeRun {
    pub(crate) node: u64,
    pub(crate) generation: u64,
}

/// What happens to frames between separated nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PartitionMode {
    /// They are lost.
    Lose,
    /// They arrive when the separation ends.
    Hold,
}

/// The probabilities of faults, in thousandths of the frames.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Odds {
    pub(crate) loss: u64,
    pub(crate) delay: u64,
    /// The longest delay, in milliseconds.
    pub(crate) delay_max: u64,
}

/// The network between all nodes.
#[derive(Clone)]
pub(crate) struct TestNetwork(Arc<Mutex<Inner>>);

struct Inner {
    began: Instant,
    random: Random,
    trace: Trace,
    tally: Tally,
    odds: Odds,
    partitioned: BTreeMap<(u64, u64), PartitionMode>,
    /// The bytes a second that the links of a node carry, if they are slow.
    rates: BTreeMap<u64, u64>,
    /// The directions in which the next frame is cut in its middle.
    cut_next_frame: BTreeSet<(u64, u64)>,
    ports: BTreeMap<u64, Port>,
    /// The nodes that have taken over the addresses of dead ones, by the ids of those.
    successors: BTreeMap<u64, u64>,
    pipes: BTreeMap<u64, Pipe>,
    next_pipe: u64,
}

struct Port {
    node_run: NodeRun,
    waiting: VecDeque<(Connection, SocketAddr)>,
    waker: Option<Waker>,
}

/// The result of a connection attempt.
enum Attempt {
    Connected(Connection),
    Refused,
    Unanswered,
}

/// Returns the address that `node` listens on.
pub(crate) fn address(node: u64) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 4_800 + node as u16))
}

impl TestNetwork {
    /// Creates a network without faults.
    pub(crate) fn new(random: Random) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            began: Instant::now(),
            random,
            trace: Trace::default(),
            tally: Tally::default(),
            odds: Odds::default(),
            partitioned: BTreeMap::new(),
            rates: BTreeMap::new(),
            cut_next_frame: BTreeSet::new(),
            ports: BTreeMap::new(),
            successors: BTreeMap::new(),
            pipes: BTreeMap::new(),
            next_pipe: 0,
        })))
    }

    /// Opens the port of `node_run`, and resets connections that a former run left open.
    pub(crate) fn listen(&self, node_run: NodeRun) -> TestListener {
        let port = Port { node_run, waiting: VecDeque::new(), waker: None };
        let mut inner = lock(&self.0);
        let former = inner.ports.insert(node_run.node, port);
        inner.pipes.values_mut().for_each(|pipe| pipe.on_restart(node_run));
        // Dropping a waiting connection locks the network, so the lock must be free.
        drop(inner);
        drop(former);
        TestListener { network: self.clone(), node_run }
    }

    /// Returns the network as `node_run` uses it to connect to others.
    pub(crate) fn of(&self, node_run: NodeRun) -> Arc<dyn Network> {
        Arc::new(NetworkOfRun { network: self.clone(), node_run })
    }

    /// Ends all connections of `node_run`. If `silently`, its peers do not notice this before the
    /// node is back.
    pub(crate) fn disconnect(&self, node_run: NodeRun, silently: bool) {
        let mut inner = lock(&self.0);
        let gone = match inner.ports.get(&node_run.node) {
            Some(port) if port.node_run == node_run => inner.ports.remove(&node_run.node),
            Some(_) | None => None,
        };
        inner.pipes.values_mut().for_each(|pipe| pipe.on_crash(node_run, silently));
        drop(inner);
        drop(gone);
    }

    /// Lets a new node answer at the address of a dead one too.
    pub(crate) fn pass_address_on(&self, dead: u64, new: u64) {
        lock(&self.0).successors.insert(dead, new);
    }

    /// Sets the faults that all frames can have.
    pub(crate) fn set_odds(&self, odds: Odds) {
        lock(&self.0).odds = odds;
    }

    /// Limits each connection of a node to so many bytes a second, or removes the limit.
    pub(crate) fn set_rate(&self, node: u64, rate: Option<u64>) {
        let mut inner = lock(&self.0);
        inner.rates.remove(&node);
        inner.rates.extend(rate.map(|rate| (node, rate)));
    }

    pub(crate) fn rate(&self, node: u64) -> Option<u64> {
        lock(&self.0).rates.get(&node).copied()
    }

    /// Returns whether frames pass between two nodes in both directions.
    pub(crate) fn connects(&self, one: u64, other: u64) -> bool {
        let partitioned = &lock(&self.0).partitioned;
        !partitioned.contains_key(&(one, other)) && !partitioned.contains_key(&(other, one))
    }

    /// Separates nodes, in the direction of each pair.
    pub(crate) fn partition(&self, pairs: &[(u64, u64)], mode: PartitionMode) {
        lock(&self.0).partitioned.extend(pairs.iter().map(|pair| (*pair, mode)));
    }

    /// Separates nodes in both directions if they are separated in one. TCP needs its
    /// acknowledgements, so no connection survives such a cut for long.
    pub(crate) fn cut_both_ways(&self) {
        let partitioned = &mut lock(&self.0).partitioned;
        for ((from, to), mode) in partitioned.clone() {
            partitioned.entry((to, from)).or_insert(mode);
        }
    }

    /// Ends the separation of all nodes.
    pub(crate) fn heal(&self) {
        let mut inner = lock(&self.0);
        inner.partitioned.clear();
        let due = Instant::now() + Duration::from_millis(1);
        let released: u64 = inner.pipes.values_mut().map(|pipe| pipe.release(due)).sum();
        inner.tally.add("frame held back and delivered", released);
    }

    /// Cuts all connections between two nodes.
    pub(crate) fn cut(&self, one: u64, other: u64) {
        let mut guard = lock(&self.0);
        let Inner { pipes, tally, .. } = &mut *guard;
        for pipe in pipes.values_mut().filter(|pipe| pipe.is_between(one, other)) {
            pipe.reset();
            tally.add("connection cut", 1);
        }
    }

    /// Cuts the connection from one node to another in the middle of the next frame.
    pub(crate) fn cut_within_frame(&self, from: u64, to: u64) {
        lock(&self.0).cut_next_frame.insert((from, to));
    }

    /// Returns the hash of everything that was sent, and the counts of events.
    pub(crate) fn seen(&self) -> (Trace, Tally) {
        let inner = lock(&self.0);
        (inner.trace, inner.tally.clone())
    }

    fn connect(&self, from: NodeRun, to: SocketAddr) -> Attempt {
        let mut guard = lock(&self.0);
        let inner = &mut *guard;
        let node = u64::from(to.port()) - 4_800;
        let node = inner.successors.get(&node).copied().unwrap_or(node);
        let partitioned = |one, other| inner.partitioned.contains_key(&(one, other));
        if partitioned(from.node, node) || partitioned(node, from.node) {
            let refused = inner.random.chance(500);
            inner.tally.add("connection attempt between parted nodes", 1);
            return if refused { Attempt::Refused } else { Attempt::Unanswered };
        }
        let Some(callee) = inner.ports.get(&node).map(|port| port.node_run) else {
            return Attempt::Refused;
        };
        let there = inner.next_pipe;
        let back = inner.next_pipe + 1;
        inner.next_pipe += 2;
        inner.pipes.insert(there, Pipe::new(from, callee, callee));
        inner.pipes.insert(back, Pipe::new(callee, from, callee));
        let half = |pipe| Half { network: self.clone(), pipe, timer: None };
        let stream = |read, write| Connection::new(ReadHalf(half(read)), WriteHalf(half(write)));
        if let Some(port) = inner.ports.get_mut(&node) {
            port.waiting.push_back((stream(there, back), address(from.node)));
            port.waker.take().into_iter().for_each(Waker::wake);
        }
        Attempt::Connected(stream(back, there))
    }
}

impl Inner {
    /// Decides what happens to the frames that were completed on `pipe`.
    fn dispatch(&mut self, pipe: u64) {
        let now = Instant::now();
        let moment = (now - self.began).as_millis() as u64;
        let Self { random, trace, tally, odds, partitioned, cut_next_frame, pipes, rates, .. } =
            self;
        let Some(pipe) = pipes.get_mut(&pipe) else { return };
        let (from, to) = pipe.nodes();
        let rate = [from, to].iter().filter_map(|node| rates.get(node)).min();
        while let Some(frame) = pipe.next_written() {
            // The header has the checksum of the rest.
            trace.note(&[from, to, moment], &frame[..HEADER_BYTES]);
            tally.add("frame", 1);
            match partitioned.get(&(from, to)) {
                Some(PartitionMode::Lose) => tally.add("frame lost between parted nodes", 1),
                Some(PartitionMode::Hold) => pipe.send(frame, None),
                None if random.chance(odds.loss) => tally.add("frame lost", 1),
                None => {
                    let mut latency = random.between(0, 4);
                    if random.chance(odds.delay) {
                        latency += random.between(1, odds.delay_max);
                        tally.add("frame delayed", 1);
                    }
                    let sent = rate.map_or(now, |rate| pipe.transmit(frame.len(), *rate, now));
                    pipe.send(frame, Some(sent + Duration::from_millis(latency)));
                    if cut_next_frame.remove(&(from, to)) {
                        pipe.cut_within_frame(random);
                        tally.add("frame torn", 1);
                    }
                }
            }
        }
    }
}

/// The network as one run of a node uses it to connect to others.
struct NetworkOfRun {
    network: TestNetwork,
    node_run: NodeRun,
}

impl Network for NetworkOfRun {
    fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(self.network.listen(self.node_run)))
    }

    fn dial(&self, address: &str) -> Dialing {
        let network = self.network.clone();
        let node_run = self.node_run;
        let address = address.parse();
        Box::pin(async move {
            sleep(Duration::from_millis(1)).await;
            match network.connect(node_run, address.expect("tests have addresses without names")) {
                Attempt::Connected(stream) => Ok(stream),
                Attempt::Refused => Err(io::ErrorKind::ConnectionRefused.into()),
                Attempt::Unanswered => pending().await,
            }
        })
    }
}

/// The port of one run of a node.
pub(crate) struct TestListener {
    network: TestNetwork,
    node_run: NodeRun,
}

impl Listener for TestListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connection, SocketAddr)>> {
        let mut inner = lock(&self.network.0);
        match inner.ports.get_mut(&self.node_run.node) {
            Some(port) if port.node_run == self.node_run => match port.waiting.pop_front() {
                Some(accepted) => Poll::Ready(Ok(accepted)),
                None => {
                    port.waker = Some(cx.waker().clone());
                    Poll::Pending
                }
            },
            Some(_) | None => Poll::Pending,
        }
    }
}

struct Half {
    network: TestNetwork,
    pipe: u64,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Drop for Half {
    fn drop(&mut self) {
        let mut inner = lock(&self.network.0);
        if let Some(pipe) = inner.pipes.get_mut(&self.pipe)
            && pipe.is_dropped()
        {
            inner.pipes.remove(&self.pipe);
        }
    }
}

struct ReadHalf(Half);

impl Drop for ReadHalf {
    fn drop(&mut self) {
        if let Some(pipe) = lock(&self.0.network.0).pipes.get_mut(&self.0.pipe) {
            pipe.on_reader_dropped();
        }
    }
}

impl AsyncRead for ReadHalf {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let reading = {
                let mut guard = lock(&self.0.network.0);
                let Inner { pipes, random, .. } = &mut *guard;
                let pipe = pipes.get_mut(&self.0.pipe).expect("a pipe outlives its halves");
                pipe.read(Instant::now(), random, buffer, cx.waker())
            };
            match reading {
                Reading::Done(result) => return Poll::Ready(result),
                Reading::Wait(None) => return Poll::Pending,
                Reading::Wait(Some(due)) => {
                    let timer = self.0.timer.get_or_insert_with(|| Box::pin(sleep_until(due)));
                    if timer.deadline() != due {
                        timer.as_mut().reset(due);
                    }
                    std::task::ready!(timer.as_mut().poll(cx));
                    self.0.timer = None;
                }
            }
        }
    }
}

struct WriteHalf(Half);

impl Drop for WriteHalf {
    fn drop(&mut self) {
        if let Some(pipe) = lock(&self.0.network.0).pipes.get_mut(&self.0.pipe) {
            pipe.on_writer_dropped();
        }
    }
}

impl AsyncWrite for WriteHalf {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut guard = lock(&self.0.network.0);
        let Inner { pipes, random, .. } = &mut *guard;
        let pipe = pipes.get_mut(&self.0.pipe).expect("a pipe outlives its halves");
        let written = std::task::ready!(pipe.write(bytes, random, cx.waker()));
        guard.dispatch(self.0.pipe);
        Poll::Ready(written)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
