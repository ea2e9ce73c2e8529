//! A cluster under virtual time, moved one event at a time.
//!
//! Messages wait on directed links, and records wait before disks, until a test moves them. Every
//! message and record is encoded and decoded, and the host checks its invariants after every event.
//!
//! In traces `#4` is a record, and `t1` is a ticket. `->` marks a message that is put on a link,
//! `-x` one that is lost, `..` one that waits for a record to be durable, and `<-` one that
//! arrives.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use consensus_core::{Address, Effects, Input, NodeId, Process, RoleId, Ticket, Time, Token};

use super::{
    disk::Disk,
    encode,
    host::{Event, Host, Message, Record},
    id,
    links::{Link, Links, Packet},
    only,
};

/// Nodes, their disks, and the links between them.
#[derive(Clone)]
pub(crate) struct Cluster<H: Host> {
    pub(crate) host: H,
    /// A search copies the cluster for each step. The copies share a node until it changes.
    pub(crate) nodes: BTreeMap<NodeId, Rc<Node<H::Process>>>,
    pub(crate) links: Links,
    /// The lines of the present command, if it is one of a script.
    pub(crate) trace: Option<Vec<String>>,
    ticket_count: u64,
}

#[derive(Clone)]
pub(crate) struct Node<P> {
    pub(crate) is_up: bool,
    /// The node's own clock.
    pub(crate) now: Time,
    /// A search keeps its hash of the node here, until the node changes.
    pub(crate) fingerprint: OnceCell<u64>,
    roles: Vec<Role<P>>,
    open_tickets: BTreeSet<Ticket>,
}

#[derive(Clone)]
pub(crate) struct Role<P> {
    pub(crate) process: P,
    pub(crate) disk: Disk,
    /// Messages that wait for a record to be durable.
    pub(crate) held: Vec<(Token, Packet)>,
}

impl<P> Node<P> {
    pub(crate) fn role(&self, seat: RoleId) -> &Role<P> {
        &self.roles[usize::from(seat.0)]
    }
}

impl<H: Host> Cluster<H> {
    /// Starts nodes whose disks are empty.
    pub(crate) fn new(host: H, node_count: u64) -> Self {
        let new_role = |role| {
            let process = H::Process::recover(host.config(role), Time::ZERO, Vec::new());
            let process = process.expect("an empty disk recovers");
            Role { process, disk: Disk::default(), held: Vec::new() }
        };
        let new_node = |node| Node {
            is_up: true,
            now: Time::ZERO,
            fingerprint: OnceCell::new(),
            roles: Self::roles_of(node).map(new_role).collect(),
            open_tickets: BTreeSet::new(),
        };
        let nodes = (1..=node_count).map(id).map(|node| (node, Rc::new(new_node(node)))).collect();
        let mut cluster =
            Self { host, nodes, links: Links::default(), trace: None, ticket_count: 0 };
        for role in cluster.ids().into_iter().flat_map(Self::roles_of) {
            cluster.check(role, &Event::Recovered);
        }
        cluster
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    pub(crate) fn roles_of(node: NodeId) -> impl Iterator<Item = Address> {
        H::SEATS.iter().map(move |&seat| Address { node, seat })
    }

    pub(crate) fn node_mut(&mut self, node: NodeId) -> &mut Node<H::Process> {
        let shared = self.nodes.get_mut(&node).expect("the test names a node of the cluster");
        let node = Rc::make_mut(shared);
        node.fingerprint.take();
        node
    }

    pub(crate) fn role(&self, role: Address) -> &Role<H::Process> {
        self.nodes[&role.node].role(role.seat)
    }

    pub(crate) fn role_mut(&mut self, role: Address) -> &mut Role<H::Process> {
        &mut self.node_mut(role.node).roles[usize::from(role.seat.0)]
    }

    /// Returns the process of a node that has only one.
    pub(crate) fn process(&self, node: NodeId) -> &H::Process {
        &self.role(only(node)).process
    }

    /// Adds a line to the trace.
    pub(crate) fn note(&mut self, line: String) {
        if let Some(trace) = &mut self.trace {
            trace.push(line);
        }
    }

    fn note_detail(&mut self, line: impl FnOnce() -> String) {
        if H::TRACES_DETAILS {
            self.note(line());
        }
    }

    fn check(&mut self, role: Address, event: &Event<'_, H::Process>) {
        if let Err(broken) = H::check(self, role, event) {
            panic!("{}: {:?}", broken.what, broken.evidence);
        }
    }

    // Inputs.

    /// Passes an input to the process of a node that has only one, and carries out the effects.
    pub(crate) fn step(&mut self, node: NodeId, input: Input<H::Process>) {
        H::step(self, only(node), input);
    }

    /// Passes an input to a role. The host must carry out the effects.
    pub(crate) fn effects_of(
        &mut self,
        role: Address,
        input: Input<H::Process>,
    ) -> Effects<H::Process> {
        let Node { is_up, now, .. } = *self.nodes[&role.node];
        assert!(is_up, "{} is down and steps no more", role.node);
        let mut out = Effects::default();
        self.role_mut(role).process.step(now, input, &mut out);
        self.check(role, &Event::Stepped { effects: out.as_slice() });
        out
    }

    /// Advances the clock of a node without a tick.
    pub(crate) fn pause(&mut self, node: NodeId, passed: Duration) {
        let node = self.node_mut(node);
        node.now = node.now + passed;
    }

    /// Advances the clocks of nodes, and sends a tick to those that run.
    pub(crate) fn tick(&mut self, nodes: &[NodeId], passed: Duration) {
        for &node in nodes {
            self.pause(node, passed);
            if self.nodes[&node].is_up {
                Self::roles_of(node).for_each(|role| H::step(self, role, Input::Tick));
            }
        }
    }

    /// Returns the ticket for a new request to a node.
    pub(crate) fn open_ticket(&mut self, node: NodeId) -> Ticket {
        self.ticket_count += 1;
        let ticket = Ticket(self.ticket_count);
        self.node_mut(node).open_tickets.insert(ticket);
        ticket
    }

    pub(crate) fn close_ticket(&mut self, node: NodeId, ticket: Ticket) {
        let was_open = self.node_mut(node).open_tickets.remove(&ticket);
        assert!(was_open, "t{} was asked of {node} and is answered once", ticket.0);
    }

    // The network.

    /// Puts a message on its link, or holds it until the record `after` is durable.
    pub(crate) fn send(
        &mut self,
        from: Address,
        to: Address,
        message: &Message<H>,
        after: Option<Token>,
    ) {
        let packet = Packet { from, to, bytes: encode(message) };
        match after {
            Some(token) if token > self.role(from).disk.upto() => {
                self.note_detail(|| {
                    format!("{} after #{}", Self::format_packet(&packet, ".."), token.0)
                });
                self.role_mut(from).held.push((token, packet));
            }
            _ => self.put_on_link(&packet, message),
        }
    }

    fn put_on_link(&mut self, packet: &Packet, message: &Message<H>) {
        self.check(packet.from, &Event::Sent { to: packet.to.node, message });
        let is_in_flight = self.links.put(packet);
        let arrow = if is_in_flight { "->" } else { "-x" };
        self.note_detail(|| Self::format_packet(packet, arrow));
    }

    /// Delivers the message at position `at` of a link.
    pub(crate) fn deliver(&mut self, link: Link, at: usize) {
        let packet = self.links.take(link, at);
        let message = packet.message();
        if self.nodes[&link.to].is_up {
            self.receive(packet.from, packet.to, message);
        } else {
            self.note_detail(|| {
                format!("{} is down: lost {}", link.to, H::format_message(&message))
            });
        }
    }

    /// Loses the message at position `at` of a link.
    pub(crate) fn lose(&mut self, link: Link, at: usize) {
        let packet = self.links.take(link, at);
        self.note_detail(|| Self::format_packet(&packet, "-x"));
    }

    /// Makes a role receive a message. It may be one that no node sent.
    pub(crate) fn receive(&mut self, from: Address, to: Address, message: Message<H>) {
        self.note_detail(|| {
            let message = H::format_message(&message);
            format!("{} <- {} {message}", H::format_role(to), H::format_role(from))
        });
        H::step(self, to, Input::Receive { from: from.node, message });
    }

    pub(super) fn format_packet(packet: &Packet, arrow: &str) -> String {
        let message = H::format_message(&packet.message());
        format!("{} {arrow} {} {message}", H::format_role(packet.from), H::format_role(packet.to))
    }

    // Disks, crashes and restarts.

    /// Lets a record wait before the disk of a role.
    pub(crate) fn store(&mut self, role: Address, token: Token, record: &Record<H>) {
        self.note_detail(|| {
            format!("{} persists #{} {}", H::format_role(role), token.0, H::format_record(record))
        });
        self.role_mut(role).disk.push(token, record);
    }

    pub(crate) fn compact(&mut self, role: Address, before: Token) {
        self.note_detail(|| format!("{} compacts before #{}", H::format_role(role), before.0));
        self.role_mut(role).disk.compact(before);
    }

    /// Makes up to `count` waiting records durable at once, and sends the messages that waited for
    /// them. Returns the newest of these records. The role is not told yet.
    pub(crate) fn write(&mut self, role: Address, count: usize) -> Option<Token> {
        let Role { disk, held, .. } = self.role_mut(role);
        if !disk.write(count) {
            return None;
        }
        let upto = disk.upto();
        let released: Vec<_> = held.extract_if(.., |(token, _)| *token <= upto).collect();
        self.check(role, &Event::Durable { upto });
        self.note_detail(|| format!("{} durable #{}", H::format_role(role), upto.0));
        for (_, packet) in released {
            self.put_on_link(&packet, &packet.message());
        }
        Some(upto)
    }

    /// Stops a node. The oldest `kept` waiting records of each role still become durable.
    pub(crate) fn crash(&mut self, id: NodeId, kept: usize) {
        self.note_detail(|| format!("{id} crashes"));
        let node = self.node_mut(id);
        node.is_up = false;
        node.open_tickets.clear();
        for role in &mut node.roles {
            role.disk.write(kept);
            role.disk.crash();
            role.held.clear();
        }
        H::on_crash(self, id);
    }

    /// Starts a node from its disks, with its clock at `now`.
    pub(crate) fn restart(&mut self, id: NodeId, now: Time) {
        let node = self.node_mut(id);
        assert!(!node.is_up, "{id} runs");
        node.is_up = true;
        node.now = now;
        H::on_restart(self, id);
    }

    /// Replaces the process of a role by the one that its disk restores.
    pub(crate) fn recover(&mut self, role: Address) {
        let now = self.nodes[&role.node].now;
        let records = self.role(role).disk.records();
        let process = H::Process::recover(self.host.config(role), now, records);
        self.role_mut(role).process = process.expect("a disk that lost nothing durable recovers");
        self.check(role, &Event::Recovered);
    }
}
