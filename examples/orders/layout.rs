//! The processes of the shop, and their addresses.

use std::{
    env, fmt,
    net::{Ipv4Addr, SocketAddr, TcpListener},
};

use clap::ValueEnum;
use consensus_actors::Protocol;

/// A service. It has one process, or several that replicate its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Service {
    /// Takes orders and runs the sagas.
    Orders,
    /// Charges customers.
    Payment,
    /// Manages the goods.
    Stock,
    /// Sends parcels.
    Shipping,
}

impl Service {
    pub(crate) const ALL: [Self; 4] = [Self::Orders, Self::Payment, Self::Stock, Self::Shipping];

    /// Returns the service's name. Its cluster and its group have the same name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Orders => "orders",
            Self::Payment => "payment",
            Self::Stock => "stock",
            Self::Shipping => "shipping",
        }
    }

    /// Returns the service's processes.
    pub(crate) fn members(self) -> impl Iterator<Item = Member> {
        (1..=self.nodes()).map(move |node| Member { service: self, node })
    }

    fn nodes(self) -> u16 {
        if uses_pbft() {
            return 4;
        }
        match self {
            Self::Orders | Self::Payment | Self::Stock => 3,
            Self::Shipping => 1,
        }
    }

    /// Returns the number of processes of all services before this one.
    fn processes_before(self) -> u16 {
        Self::ALL.into_iter().filter(|service| *service < self).map(Self::nodes).sum()
    }
}

/// Returns whether the environment chooses PBFT. Each service then needs four nodes, and keys.
pub(crate) fn uses_pbft() -> bool {
    env::var("CONSENSUS_PROTOCOL").is_ok_and(|name| name.parse() == Ok(Protocol::Pbft))
}

/// A process: a node of a service. The nodes are numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    pub(crate) service: Service,
    pub(crate) node: u16,
}

impl Member {
    /// Returns all processes.
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        Service::ALL.into_iter().flat_map(Service::members)
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.service.name(), self.node)
    }
}

/// The addresses of all processes, on loopback. A real shop would use DNS names instead.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    base_port: u16,
}

impl Layout {
    pub(crate) fn new(base_port: u16) -> Self {
        Self { base_port }
    }

    /// Finds a free range of ports, or returns `None` if all are in use. The search starts at a
    /// range that depends on the process id, so that concurrent runs are unlikely to choose the
    /// same one.
    pub(crate) fn free() -> Option<Self> {
        const BLOCKS: u32 = 50;
        const PORTS_PER_BLOCK: u32 = 200;
        // These ports are below the range for outgoing connections. Otherwise such a connection
        // could take the port of a process that is down.
        const FIRST_PORT: u32 = 12_000;

        let first_block = std::process::id().wrapping_mul(7_919) % BLOCKS;
        let blocks = (first_block..BLOCKS).chain(0..first_block);
        let bases = blocks.map(|block| FIRST_PORT + block * PORTS_PER_BLOCK);
        let mut layouts = bases.filter_map(|base| u16::try_from(base).ok()).map(Self::new);
        layouts.find(|layout| layout.taken().is_none())
    }

    /// Returns an address that is already in use, if there is one.
    pub(crate) fn taken(self) -> Option<SocketAddr> {
        let ports = |member| [self.admin(member), self.http(member), self.peer(member)];
        Member::all().flat_map(ports).find(|address| TcpListener::bind(address).is_err())
    }

    pub(crate) fn base_port(self) -> u16 {
        self.base_port
    }

    /// Returns the address of a node's interface for operators.
    pub(crate) fn admin(self, member: Member) -> SocketAddr {
        self.address(member, 0)
    }

    /// Returns the address at which a service answers customers and other services.
    pub(crate) fn http(self, member: Member) -> SocketAddr {
        self.address(member, 50)
    }

    /// Returns the address at which a node listens for the other nodes of its service.
    pub(crate) fn peer(self, member: Member) -> SocketAddr {
        self.address(member, 100)
    }

    fn address(self, Member { service, node }: Member, offset: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base_port + offset + service.processes_before() + node).into()
    }
}
