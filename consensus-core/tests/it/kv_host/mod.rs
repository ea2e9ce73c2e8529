//! The host for the scripts of Raft and Multi-Paxos: real replicas of [`Kv`], with real snapshots.
//!
//! Beside the protocol's invariants, it checks that:
//! * all replicas decide the same entries and give the same replies;
//! * a linearizable read sees everything that was committed on any node before the read was
//!   submitted;
//! * no ticket is answered twice.

mod snapshots;
pub(crate) mod trace;
pub(crate) mod verbs;

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus_core::{
    Address, Decided, Effect, Index, Input, LogConfig, LogProtocol, NodeId, Read, ReadLevel,
    RoleId, Ticket,
    mutants::Bug,
    replica::{Replica, Reply},
    sim::Broken,
    snapshot::{Cut, Order, Report},
};

use self::snapshots::SnapshotHost;
use crate::{
    kv::{self, Kv},
    runner::{Arguments, Cluster, Event, Host, ScriptResult, only, or_none},
};

pub(crate) type KvCluster<P> = Cluster<KvHost<P>>;

/// What differs between the protocols of this host.
pub(crate) trait KvProtocol: LogProtocol<Message: PartialEq, Record: PartialEq> {
    /// What [`KvProtocol::check`] remembers.
    type Checks: Default;

    /// Whether the line for an applied command shows its reply.
    const TRACES_REPLIES: bool;

    /// Reads the protocol's own options of the verb `cluster`.
    fn read_options(config: &mut LogConfig, options: &mut Arguments<'_>) -> ScriptResult;

    /// Carries out the protocol's own verbs, and passes all others to [`verbs::run`].
    fn run(
        cluster: &mut KvCluster<Self>,
        verb: &str,
        arguments: &mut Arguments<'_>,
    ) -> ScriptResult;

    /// Makes checks in addition to those of the protocol's judge.
    fn check(_: &mut KvCluster<Self>, _: NodeId, _: &Event<'_, Self>) {}

    /// Returns the role that a message must be sent to.
    fn receiver(_: &Self::Message) -> RoleId {
        RoleId::ONLY
    }

    fn format_message(message: &Self::Message) -> String;

    fn format_record(record: &Self::Record) -> String;

    fn format_cut(cut: &Cut) -> String;

    fn format_restart(&self) -> String;
}

pub(crate) struct KvHost<P: KvProtocol> {
    nodes: BTreeMap<NodeId, KvNode>,
    pub(crate) judge: P::Judge,
    pub(crate) checks: P::Checks,
    /// Whether invariants must hold. They need not after a message that no node could have sent.
    pub(crate) is_honest: bool,
    /// The decided commands, each with the reply of the first replica that applied it.
    decided: Vec<(Option<Bytes>, Option<Reply>)>,
}

struct KvNode {
    config: LogConfig,
    replica: Replica<Kv>,
    snapshots: SnapshotHost,
    /// Reads that wait for the protocol.
    submitted_reads: BTreeMap<Ticket, OpenRead>,
    /// Reads that wait until the replica has applied their index.
    ready_reads: Vec<OpenRead>,
}

struct OpenRead {
    ticket: Ticket,
    /// The index that the answer must include.
    index: Index,
    query: Bytes,
}

impl<P: KvProtocol> Host for KvHost<P> {
    type Process = P;

    fn start(options: &mut Arguments<'_>, bug: Option<Bug>) -> ScriptResult<Cluster<Self>> {
        let chunk_bytes = options.option("chunk")?.unwrap_or(1 << 20);
        let kept_snapshots = options.option("keep")?.unwrap_or(2);
        let mut nodes = BTreeMap::new();
        for mut config in verbs::read_configs(options, bug)? {
            P::read_options(&mut config, options)?;
            let node = KvNode {
                replica: Replica::new(config.group),
                snapshots: SnapshotHost::new(config.group, chunk_bytes, kept_snapshots),
                submitted_reads: BTreeMap::new(),
                ready_reads: Vec::new(),
                config,
            };
            nodes.insert(node.config.id, node);
        }
        let node_count = nodes.len() as u64;
        let host = Self {
            nodes,
            judge: P::Judge::default(),
            checks: P::Checks::default(),
            is_honest: true,
            decided: Vec::new(),
        };
        let mut cluster = Cluster::new(host, node_count);
        if let Some(leader) = options.option("leader")? {
            verbs::elect(&mut cluster, leader)?;
        }
        Ok(cluster)
    }

    fn run(cluster: &mut Cluster<Self>, verb: &str, arguments: &mut Arguments<'_>) -> ScriptResult {
        P::run(cluster, verb, arguments)
    }

    fn config(&self, role: Address) -> P::Config {
        P::configure(&self.nodes[&role.node].config).expect("test configurations are valid")
    }

    fn step(cluster: &mut Cluster<Self>, role: Address, input: Input<P>) {
        let id = role.node;
        let before = trace::role_and_term(cluster.process(id));
        let mut effects = cluster.effects_of(role, input);
        let after = trace::role_and_term(cluster.process(id));
        if before != after {
            cluster.note(format!("{id} {before} becomes {after}"));
        }
        for effect in effects.drain() {
            cluster.carry_out(id, effect);
        }
        while let Some(report) = cluster.kv_node(id).snapshots.reports.pop_front() {
            cluster.step(id, Input::Snapshot(report));
        }
    }

    fn check(
        cluster: &mut Cluster<Self>,
        role: Address,
        event: &Event<'_, P>,
    ) -> Result<(), Broken> {
        if cluster.host.is_honest {
            let process = &cluster.nodes[&role.node].role(role.seat).process;
            event.show_to(&mut cluster.host.judge, role.node, process)?;
            P::check(cluster, role.node, event);
        }
        Ok(())
    }

    fn on_crash(cluster: &mut Cluster<Self>, id: NodeId) {
        let node = cluster.kv_node(id);
        node.replica = Replica::new(node.config.group);
        node.snapshots.crash();
        node.submitted_reads.clear();
        node.ready_reads.clear();
        // While the node is down, the state that its disk would restore is shown and checked.
        cluster.recover(only(id));
    }

    fn on_restart(cluster: &mut Cluster<Self>, id: NodeId) {
        // Each start numbers its requests from another offset.
        cluster.kv_node(id).config.reads_from += 100;
        cluster.recover(only(id));
        cluster.note(format!("{id} {}", cluster.process(id).format_restart()));
        cluster.find_snapshots(id);
    }

    fn save_snapshot(cluster: &mut Cluster<Self>, id: NodeId) -> bool {
        let Some(saved) = cluster.kv_node(id).snapshots.save() else { return false };
        cluster.note(format!("{id} saves snapshot {}", saved.id));
        cluster.step(id, Input::Snapshot(Report::Saved(saved)));
        true
    }

    fn format_message(message: &P::Message) -> String {
        P::format_message(message)
    }

    fn format_record(record: &P::Record) -> String {
        P::format_record(record)
    }
}

impl<P: KvProtocol> KvCluster<P> {
    pub(crate) fn replica(&self, id: NodeId) -> &Replica<Kv> {
        &self.host.nodes[&id].replica
    }

    pub(crate) fn leads(&self, id: NodeId) -> bool {
        self.nodes[&id].is_up && self.process(id).status().role == "leader"
    }

    fn kv_node(&mut self, id: NodeId) -> &mut KvNode {
        self.host.nodes.get_mut(&id).expect("the test names a node of the cluster")
    }

    fn read(&mut self, id: NodeId, query: Bytes, level: ReadLevel) {
        let index = match level {
            ReadLevel::Linearizable | ReadLevel::Lease => Index(self.host.decided.len() as u64),
            // How old the state of a stale read may be depends on clocks. Scripts test that.
            ReadLevel::Stale { .. } => Index::ZERO,
            ReadLevel::After { index } => index,
        };
        let ticket = self.open_ticket(id);
        self.kv_node(id).submitted_reads.insert(ticket, OpenRead { ticket, index, query });
        self.step(id, P::read(vec![Read { ticket, level }]));
    }

    /// Restores the snapshot that a node's log starts from, and reports all snapshots on its disk
    /// to the process.
    fn find_snapshots(&mut self, id: NodeId) {
        let mut found = self.kv_node(id).snapshots.open();
        if let Some(cut) = self.process(id).snapshot() {
            if let Some(saved) = found.iter().find(|saved| saved.cut == cut) {
                let node = self.kv_node(id);
                node.replica = node.snapshots.restore(saved.id);
            } else {
                self.note(format!("{id} has lost snapshot {}", P::format_cut(&cut)));
                self.step(id, Input::Snapshot(Report::Lost));
            }
            found.retain(|saved| saved.id.index >= cut.index);
        }
        for saved in found {
            self.note(format!("{id} finds snapshot {}", saved.id));
            self.step(id, Input::Snapshot(Report::Saved(saved)));
        }
    }

    fn carry_out(&mut self, id: NodeId, effect: Effect<P>) {
        match effect {
            Effect::Persist { token, record } => self.store(only(id), token, &record),
            Effect::Compact { before } => self.compact(only(id), before),
            Effect::Send { to, message, after } => {
                assert_eq!(to.seat, P::receiver(&message), "it goes where it is meant to");
                self.send(only(id), only(to.node), &message, after);
            }
            Effect::Apply(decided) => decided.iter().for_each(|entry| self.apply(id, entry)),
            Effect::ReadReady { ticket, at } => {
                let read = self.kv_node(id).submitted_reads.remove(&ticket);
                let read = read.expect("a read is ready once, if it was submitted");
                if self.host.is_honest {
                    assert!(at >= read.index, "{id} reads at {at}, before {}", read.index);
                }
                self.note(format!("{id} may answer t{} at {at}", ticket.0));
                self.kv_node(id).ready_reads.push(OpenRead { index: at, ..read });
                self.answer_reads(id);
            }
            Effect::Answer { ticket, error } => {
                self.end_request(id, ticket);
                self.note(format!("{id} refuses t{}: {}", ticket.0, trace::refusal(&error)));
            }
            Effect::Done { ticket } => {
                self.end_request(id, ticket);
                self.note(format!("{id} has done t{}", ticket.0));
            }
            Effect::Route { leader } => self.note(format!("{id} routes to {}", or_none(leader))),
            Effect::Snapshot(order) => self.carry_out_order(id, order),
        }
    }

    fn carry_out_order(&mut self, id: NodeId, order: Order) {
        match order {
            Order::Take(cut) => {
                self.note(format!("{id} takes snapshot {}", P::format_cut(&cut)));
                let node = self.kv_node(id);
                node.snapshots.taking.push_back((cut, node.replica.clone()));
            }
            Order::Decline => self.note(format!("{id} takes no snapshot")),
            Order::Restore(snapshot) => {
                self.note(format!("{id} restores snapshot {snapshot}"));
                let node = self.kv_node(id);
                node.replica = node.snapshots.restore(snapshot);
                self.answer_reads(id);
            }
            Order::Fetch { .. } | Order::Store { .. } | Order::Prune { .. } => {
                self.kv_node(id).snapshots.carry_out(order);
            }
        }
    }

    fn apply(&mut self, id: NodeId, decided: &Decided) {
        let reply = self.kv_node(id).replica.apply(decided);
        let index = decided.index.0 as usize;
        if self.host.is_honest {
            if index > self.host.decided.len() {
                self.host.decided.push((decided.command.clone(), reply.clone()));
            }
            let (first_command, first_reply) = &self.host.decided[index - 1];
            assert_eq!(first_command, &decided.command, "{id} applies another command at {index}");
            assert_eq!(first_reply, &reply, "{id} answers otherwise at {index}");
        }

        let command = decided.command.as_ref().map_or_else(|| "noop".into(), kv::describe);
        let shown_reply = match &reply {
            Some(reply) if P::TRACES_REPLIES => format!(": {}", trace::reply(reply)),
            _ => String::new(),
        };
        self.note(format!("{id} applies {index} {command}{shown_reply}"));
        if let (Some(ticket), Some(reply)) = (decided.ticket, reply) {
            self.end_request(id, ticket);
            self.note(format!("{id} answers t{}: {}", ticket.0, trace::reply(&reply)));
        }
        self.answer_reads(id);
    }

    fn answer_reads(&mut self, id: NodeId) {
        let node = self.kv_node(id);
        let applied = node.replica.applied();
        let due: Vec<_> = node.ready_reads.extract_if(.., |read| read.index <= applied).collect();
        for OpenRead { ticket, query, .. } in due {
            self.end_request(id, ticket);
            let answer = self.replica(id).query(&query);
            self.note(format!("{id} answers t{}: {}", ticket.0, trace::answer(&answer)));
        }
    }

    fn end_request(&mut self, id: NodeId, ticket: Ticket) {
        self.close_ticket(id, ticket);
        self.kv_node(id).submitted_reads.remove(&ticket);
    }
}
