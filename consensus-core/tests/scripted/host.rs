//! The host for the scripts of Zab and EPaxos. Its state machine is the list of applied commands.
//!
//! Records and snapshots are written at once, and the whole state is cheap to copy. So a search can
//! try all orders of the messages.

use std::{collections::BTreeMap, hash::DefaultHasher, rc::Rc};

use bytes::Bytes;
use consensus_core::{
    Address, Effect, GroupId, Index, Input, LogConfig, LogProtocol, Members, NodeId,
    mutants::Bug,
    sim::Broken,
    snapshot::{Order, Report, Saved, SnapshotId},
};

use crate::{
    runner::{self, Arguments, Cluster, Ending, Event, Host, ScriptResult, id, only},
    verbs,
};

pub(crate) type ListCluster<P> = Cluster<ListHost<P>>;

/// What differs between the protocols of this host.
pub(crate) trait ListProtocol:
    LogProtocol<Judge: Clone, Message: PartialEq, Record: PartialEq>
{
    fn hash_state(&self, out: &mut DefaultHasher);

    /// Returns the entry for a command's text. It ends with a space and that text.
    fn entry(text: &str) -> Bytes {
        format!(" {text}").into()
    }

    /// Returns the input for a verb that only this protocol has.
    fn input(verb: &str, _: &mut Arguments<'_>) -> ScriptResult<Input<Self>> {
        Err(format!("{verb} is no verb").into())
    }
}

#[derive(Clone)]
pub(crate) struct ListHost<P: ListProtocol> {
    voter_count: u64,
    bug: Option<Bug>,
    pub(crate) nodes: BTreeMap<NodeId, Rc<ListNode>>,
    /// The snapshots of all nodes. A transfer carries no bytes, so its receiver finds them here.
    snapshots: BTreeMap<SnapshotId, Rc<Snapshot>>,
    judge: P::Judge,
}

#[derive(Clone, Default)]
pub(crate) struct ListNode {
    /// The state machine: all commands that were applied.
    pub(crate) applied: Vec<String>,
    /// The state that the last read has seen.
    pub(crate) seen: Option<String>,
    /// Whether records wait for the verb `sync`.
    pub(crate) is_slow: bool,
    /// Whether its snapshots fail.
    pub(crate) cannot_save: bool,
    /// Whether the node has had its old snapshots deleted.
    pub(crate) has_pruned: bool,
    snapshots: Vec<Saved>,
}

struct Snapshot {
    saved: Saved,
    applied: Vec<String>,
}

impl<P: ListProtocol> Host for ListHost<P> {
    type Process = P;

    const TRACES_DETAILS: bool = false;

    fn start(options: &mut Arguments<'_>, bug: Option<Bug>) -> ScriptResult<Cluster<Self>> {
        let voter_count: u64 = options.take_optional()?.unwrap_or(3);
        let node_count = voter_count + options.option::<u64>("spares")?.unwrap_or(0);
        let nodes = (1..=node_count).map(|node| (id(node), Rc::default())).collect();
        let judge = P::Judge::default();
        let host = Self { voter_count, bug, nodes, snapshots: BTreeMap::new(), judge };
        Ok(Cluster::new(host, node_count))
    }

    fn run(cluster: &mut Cluster<Self>, verb: &str, arguments: &mut Arguments<'_>) -> ScriptResult {
        verbs::run(cluster, verb, arguments)
    }

    fn config(&self, role: Address) -> P::Config {
        let config = config(role.node.number(), self.voter_count, self.bug);
        P::configure(&config).expect("test configurations are valid")
    }

    fn step(cluster: &mut Cluster<Self>, role: Address, input: Input<P>) {
        let id = role.node;
        let mut reports = Vec::new();
        for effect in cluster.effects_of(role, input).drain() {
            match effect {
                Effect::Persist { token, record } => cluster.store(role, token, &record),
                Effect::Compact { before } => cluster.compact(role, before),
                Effect::Send { to, message, after } => cluster.send(role, to, &message, after),
                Effect::Apply(entries) => {
                    for command in entries.into_iter().filter_map(|entry| entry.command) {
                        cluster.apply(id, &command);
                    }
                }
                Effect::ReadReady { .. } => {
                    let node = cluster.list_node(id);
                    node.seen = Some(node.applied.join(" "));
                }
                Effect::Answer { error, .. } => cluster.note(format!("{id} answers: {error}")),
                Effect::Done { .. } => cluster.note(format!("{id} answers: done")),
                Effect::Route { leader } => cluster.note(format!("{id} routes to {leader:?}")),
                Effect::Snapshot(order) => reports.extend(cluster.carry_out_order(id, order)),
            }
        }
        if !cluster.host.nodes[&id].is_slow {
            cluster.sync(id);
        }
        for report in reports {
            cluster.step(id, Input::Snapshot(report));
        }
    }

    fn check(
        cluster: &mut Cluster<Self>,
        role: Address,
        event: &Event<'_, P>,
    ) -> Result<(), Broken> {
        let process = &cluster.nodes[&role.node].role(role.seat).process;
        event.show_to(&mut cluster.host.judge, role.node, process)
    }

    fn on_crash(cluster: &mut Cluster<Self>, id: NodeId) {
        let node = cluster.list_node(id);
        node.applied.clear();
        node.is_slow = false;
    }

    fn on_restart(cluster: &mut Cluster<Self>, id: NodeId) {
        cluster.recover(only(id));
        let log_start = cluster.process(id).snapshot().map_or(Index::ZERO, |cut| cut.index);
        let snapshots = cluster.host.nodes[&id].snapshots.clone();
        for saved in snapshots.into_iter().filter(|saved| saved.id.index >= log_start) {
            if saved.id.index == log_start {
                cluster.carry_out_order(id, Order::Restore(saved.id));
            }
            cluster.step(id, Input::Snapshot(Report::Saved(saved)));
        }
    }

    fn format_message(message: &P::Message) -> String {
        P::describe_message(message)
    }

    fn format_record(record: &P::Record) -> String {
        P::describe_record(record)
    }
}

impl<P: ListProtocol> ListCluster<P> {
    pub(crate) fn list_node(&mut self, node: NodeId) -> &mut ListNode {
        // The fingerprint of a node includes this state.
        self.node_mut(node).fingerprint.take();
        Rc::make_mut(self.host.nodes.get_mut(&node).expect("the test names a node of the cluster"))
    }

    /// Makes all records of a node durable in one write.
    pub(crate) fn sync(&mut self, node: NodeId) {
        if let Some(upto) = self.write(only(node), usize::MAX) {
            self.step(node, Input::Persisted { upto });
        }
    }

    fn apply(&mut self, node: NodeId, entry: &[u8]) {
        let entry = String::from_utf8_lossy(entry);
        let text = entry.rsplit(' ').next().unwrap_or_default();
        self.note(format!("{node} applies {text}"));
        self.list_node(node).applied.push(text.to_owned());
    }

    fn carry_out_order(&mut self, node: NodeId, order: Order) -> Option<Report> {
        match order {
            Order::Take(_) if self.host.nodes[&node].cannot_save => return Some(Report::Failed),
            Order::Take(cut) => {
                let id = SnapshotId { index: cut.index, term: cut.term, digest: node.number() };
                let saved = Saved { id, cut, parts: 1, length: 0 };
                let applied = self.host.nodes[&node].applied.clone();
                self.host.snapshots.insert(id, Rc::new(Snapshot { saved: saved.clone(), applied }));
                self.list_node(node).snapshots.push(saved.clone());
                return Some(Report::Saved(saved));
            }
            Order::Fetch { to, snapshot, part } => {
                return Some(Report::Fetched { to, snapshot, part, bytes: Some(Bytes::new()) });
            }
            Order::Store { from, snapshot, .. } => {
                let saved = self.host.snapshots[&snapshot].saved.clone();
                self.list_node(node).snapshots.push(saved.clone());
                return Some(Report::Stored { from, snapshot, next: 1, whole: Some(saved) });
            }
            Order::Restore(snapshot) => {
                self.note(format!("{node} restores {snapshot}"));
                self.list_node(node).applied = self.host.snapshots[&snapshot].applied.clone();
            }
            Order::Prune { .. } => self.list_node(node).has_pruned = true,
            Order::Decline => {}
        }
        None
    }
}

/// Each message has one command, and no entry stays behind a snapshot.
pub(crate) fn config(node: u64, voters: u64, bug: Option<Bug>) -> LogConfig {
    let members = Members::new((1..=voters).map(id)).filter(|_| node <= voters);
    let mut config = LogConfig::new(id(node), GroupId(1), members.unwrap_or_default());
    config.append_bytes_max = 1;
    config.tail_entries = 0;
    config.rests = false;
    config.bug = bug;
    config
}

/// Checks that each bug breaks an invariant or an expectation of its script. Another trace is not
/// enough.
pub(crate) fn find_bugs<P: ListProtocol>(folder: &str) {
    for bug in P::bugs().into_iter().filter(|bug| bug.pinned_by().ends_with(".txt")) {
        let script = bug.pinned_by();
        let ending = runner::run_with_bug::<ListHost<P>>(folder, script, bug);
        assert_eq!(ending, Ending::Panic, "{script} does not find {bug}");
    }
}
