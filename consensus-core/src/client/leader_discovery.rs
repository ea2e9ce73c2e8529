//! Leader discovery for clients that are not members: selects the address to connect to, and when
//! to try another one.
//!
//! A [`LeaderDiscovery`] keeps its host at one connection. Each member that accepts the client
//! reports the leader and the addresses of all members, and reports them again when they change
//! (dissertation 6.2). The client follows these reports, but limits the number of redirects in a
//! row. A report may be outdated. So if a leader cannot be reached, the client ignores reports that
//! name it until the others have had time to elect another one. It leaves a member that knows no
//! leader after a while, since an isolated member never learns of one.
//!
//! This module does not decide the outcome of calls. [`Client`](super::Client) does, and
//! [`Move::Route`] tells it where to send them.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use crate::{
    base::{
        backoff::Backoff,
        codec::{
            Decode, DecodeError, Encode, put_bytes, put_u32, put_u64, take_bytes, take_u32,
            take_u64,
        },
        time::Time,
    },
    contract::membership::voters::NodeId,
};

/// How long the client stays connected to a member that does not lead before it tries another one.
pub const WATCH: Duration = Duration::from_secs(1);

/// How long the client ignores reports that name a leader which it could not reach.
pub const FORGET: Duration = Duration::from_secs(1);

/// The random pause before a new connection. Each round through all addresses counts as a failure.
pub const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// How many redirects in a row the client follows before it stays at a member and waits for news.
const REDIRECTS_MAX: u32 = 3;

/// A member's report about its group to a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterInfo {
    /// The leader, as far as the member knows.
    pub leader: Option<NodeId>,
    /// The address for clients of each member. A member without an address accepts none.
    pub members: BTreeMap<NodeId, String>,
}

/// An action for the host of a [`LeaderDiscovery`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Move {
    /// Close the present connection, if there is one, and connect to this address.
    Call(String),
    /// Pass this to [`Client::route`](super::Client::route). A leader is only named while it is
    /// connected.
    Route(Option<NodeId>),
}

/// Finds the leader of a group, and finds the next one when it changes.
#[derive(Clone, Debug)]
pub struct LeaderDiscovery {
    /// The configured addresses.
    seeds: Vec<String>,
    members: BTreeMap<NodeId, String>,
    stage: Stage,
    /// The node to connect to first after the pause.
    retry_first: Option<NodeId>,
    /// A leader that could not be reached, and until when reports that name it are ignored.
    unreachable: Option<(NodeId, Time)>,
    /// The number of failed or lost connections since the leader was last found.
    failures: u32,
    /// The number of redirects since the client last selected an address itself.
    redirects: u32,
    /// The position of the next address.
    next_address: usize,
    jitter: ChaCha8Rng,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// No connection is made before this time.
    Paused { until: Time },
    /// A connection is being made. `leader` is set if the node is reported to lead.
    Connecting { leader: Option<NodeId> },
    /// A member that does not lead is connected. The client waits for news from it until this time.
    AtFollower { at: NodeId, until: Time },
    /// The leader is connected.
    AtLeader { at: NodeId },
}

impl LeaderDiscovery {
    /// Creates one that tries the addresses in `seeds` until a node answers. `seed` randomizes the
    /// pauses, so that clients that lost the same leader do not all reconnect at once.
    pub fn new(seeds: Vec<String>, seed: u64) -> Self {
        Self {
            seeds,
            members: BTreeMap::new(),
            stage: Stage::Paused { until: Time::ZERO },
            retry_first: None,
            unreachable: None,
            failures: 0,
            redirects: 0,
            next_address: 0,
            jitter: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Returns when to call [`Self::tick`] next, if needed.
    pub fn due(&self) -> Option<Time> {
        match self.stage {
            Stage::Paused { until } | Stage::AtFollower { until, .. } => Some(until),
            Stage::Connecting { .. } | Stage::AtLeader { .. } => None,
        }
    }

    /// Returns the connected member that does not lead, if there is one. It may answer queries
    /// ([`Client::reach`](super::Client::reach)).
    pub fn watched(&self) -> Option<NodeId> {
        match self.stage {
            Stage::AtFollower { at, .. } => Some(at),
            Stage::Paused { .. } | Stage::Connecting { .. } | Stage::AtLeader { .. } => None,
        }
    }

    /// Starts a connection if one is due.
    pub fn tick(&mut self, now: Time, out: &mut Vec<Move>) {
        if self.due().is_some_and(|due| now >= due) {
            self.redirects = 0;
            self.connect_next(now, out);
        }
    }

    /// Handles a report of the connected member `at`.
    pub fn told(&mut self, now: Time, at: NodeId, info: ClusterInfo, out: &mut Vec<Move>) {
        let ClusterInfo { leader, members } = info;
        if !members.is_empty() {
            self.members = members;
        }
        if leader == Some(at) {
            if self.stage != (Stage::AtLeader { at }) {
                self.stage = Stage::AtLeader { at };
                self.failures = 0;
                self.redirects = 0;
                self.unreachable = None;
                out.push(Move::Route(Some(at)));
            }
            return;
        }

        if matches!(self.stage, Stage::AtLeader { .. }) {
            out.push(Move::Route(None));
        }
        let reachable = leader.filter(|leader| !self.is_unreachable(*leader, now));
        let address = reachable.and_then(|leader| self.members.get(&leader).cloned());
        match address {
            Some(address) if self.redirects < REDIRECTS_MAX => {
                self.redirects += 1;
                self.stage = Stage::Connecting { leader };
                out.push(Move::Call(address));
            }
            Some(_) | None => {
                if !matches!(self.stage, Stage::AtFollower { .. }) {
                    self.stage = Stage::AtFollower { at, until: now + WATCH };
                }
            }
        }
    }

    /// Handles a connection that was lost, refused or never made.
    pub fn lost(&mut self, now: Time, out: &mut Vec<Move>) {
        match self.stage {
            // Perhaps only the connection broke, and the node still leads. It knows best itself, so
            // try it first.
            Stage::AtLeader { at } => {
                self.retry_first = Some(at);
                out.push(Move::Route(None));
            }
            Stage::Connecting { leader: Some(leader) } => {
                self.unreachable = Some((leader, now + FORGET));
            }
            Stage::Connecting { leader: None }
            | Stage::AtFollower { .. }
            | Stage::Paused { .. } => {}
        }
        let rounds = self.failures / u32::try_from(self.addresses(now).len().max(1)).unwrap_or(1);
        self.failures += 1;
        let pause = BACKOFF.jittered(rounds, self.jitter.next_u64());
        self.stage = Stage::Paused { until: now + pause };
    }

    /// Connects to the next address.
    fn connect_next(&mut self, now: Time, out: &mut Vec<Move>) {
        let first = self.retry_first.take();
        if let Some(address) = first.and_then(|leader| self.members.get(&leader).cloned()) {
            self.stage = Stage::Connecting { leader: first };
            out.push(Move::Call(address));
            return;
        }
        let addresses = self.addresses(now);
        if addresses.is_empty() {
            return;
        }
        let address = addresses.get(self.next_address % addresses.len()).cloned();
        self.next_address = self.next_address.wrapping_add(1);
        self.stage = Stage::Connecting { leader: None };
        out.extend(address.map(Move::Call));
    }

    /// Returns the addresses to try: those of the members, then the configured ones, which may be
    /// right after all members have moved.
    fn addresses(&self, now: Time) -> Vec<String> {
        let there = |(node, address): (&NodeId, &String)| {
            (!self.is_unreachable(*node, now)).then(|| address.clone())
        };
        let mut addresses: Vec<String> = self.members.iter().filter_map(there).collect();
        let known = |seed: &&String| !self.members.values().any(|address| address == *seed);
        addresses.extend(self.seeds.iter().filter(known).cloned());
        if addresses.is_empty() { self.seeds.clone() } else { addresses }
    }

    fn is_unreachable(&self, node: NodeId, now: Time) -> bool {
        self.unreachable.is_some_and(|(unreachable, until)| unreachable == node && now < until)
    }
}

impl Encode for ClusterInfo {
    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.leader.map_or(0, NodeId::number));
        put_u32(out, self.members.len() as u32);
        for (node, address) in &self.members {
            put_u64(out, node.number());
            put_bytes(out, address.as_bytes());
        }
    }
}

impl Decode for ClusterInfo {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let leader = NodeId::new(take_u64(input)?);
        let count = take_u32(input)?;
        let mut members = BTreeMap::new();
        for _ in 0..count {
            let node = NodeId::new(take_u64(input)?).ok_or(DecodeError::Invalid("node id"))?;
            let address = String::from_utf8(take_bytes(input)?.into());
            members.insert(node, address.map_err(|_| DecodeError::Invalid("address"))?);
        }
        Ok(Self { leader, members })
    }
}
