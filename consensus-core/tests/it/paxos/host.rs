//! The host for the scripts of Basic Paxos and Fast Paxos, which choose one value.
//!
//! Each node has a proposer, an acceptor and a learner. The messages between them wait on a link
//! like all others. Scripts have the verbs in `runner/verbs.rs`, and these:
//!
//! | verb | what it does |
//! | --- | --- |
//! | `cluster [nodes=] [learners=]` | starts acceptors, and further nodes that do not accept |
//! | `cluster [prepare= accept=] [fast=]` | sets the sizes of the quorums |
//! | `propose NODE VALUE`, `read NODE` | submits a value; asks for the chosen one |
//! | `status` | shows the state of all roles |

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus_core::{
    Address, Decided, Effect, Index, Input, Members, NodeId, RoleId, Submission, Ticket,
    mutants::Bug,
    paxos::{CHOSEN, Quorums},
    sim::{Broken, Deciding, DecisionJudge},
};

use super::trace;
use crate::runner::{Arguments, Cluster, Event, Host, ScriptResult, id};

/// What differs between the protocols of this host.
pub(crate) trait DecisionProtocol: Deciding<Message: PartialEq, Record: PartialEq> {
    fn configure(role: Address, options: &Options) -> Self::Config;

    fn format_message(message: &Self::Message) -> String;

    fn format_record(record: &Self::Record) -> String;

    fn format_state(&self) -> String;
}

/// The options of a cluster.
pub(crate) struct Options {
    pub(crate) acceptors: Members,
    pub(crate) learners: Members,
    /// The quorums of the two phases. Majorities by default.
    pub(crate) quorums: Option<Quorums>,
    /// The size of a fast quorum, if the protocol has them. The smallest valid size by default.
    pub(crate) fast: Option<usize>,
    pub(crate) bug: Option<Bug>,
}

pub(crate) struct DecisionHost<P: DecisionProtocol> {
    options: Options,
    judge: P::Judge,
    /// The chosen value, for each node that has learned it since its start.
    pub(crate) learned: BTreeMap<NodeId, Bytes>,
    /// Callers that wait until their node knows the value.
    waiting: BTreeMap<NodeId, Vec<Ticket>>,
}

impl<P: DecisionProtocol> Host for DecisionHost<P> {
    type Process = P;

    const SEATS: &'static [RoleId] = P::SEATS;

    fn start(options: &mut Arguments<'_>, bug: Option<Bug>) -> ScriptResult<Cluster<Self>> {
        let acceptor_count: u64 = options.option("nodes")?.unwrap_or(3);
        let node_count = acceptor_count + options.option::<u64>("learners")?.unwrap_or(0);
        let first_nodes = |count| Members::new((1..=count).map(id)).ok_or("a cluster needs nodes");
        let acceptors = first_nodes(acceptor_count)?;
        let learners = first_nodes(node_count)?;
        let quorums = match options.option("prepare")? {
            Some(prepare) => Some(Quorums::new(&acceptors, prepare, options.required("accept")?)?),
            None => None,
        };
        let host = Self {
            options: Options { acceptors, learners, quorums, fast: options.option("fast")?, bug },
            judge: P::Judge::default(),
            learned: BTreeMap::new(),
            waiting: BTreeMap::new(),
        };
        Ok(Cluster::new(host, node_count))
    }

    fn run(cluster: &mut Cluster<Self>, verb: &str, arguments: &mut Arguments<'_>) -> ScriptResult {
        match verb {
            "propose" => cluster.propose(arguments.take()?, arguments.word()?),
            "read" => {
                let node = arguments.take()?;
                let ticket = cluster.open_ticket(node);
                Self::step(cluster, Address { node, seat: P::ASKED }, P::read(ticket));
            }
            "status" => cluster.show_all(Cluster::status),
            _ => cluster.run_shared_verb(verb, arguments)?,
        }
        Ok(())
    }

    fn config(&self, role: Address) -> P::Config {
        P::configure(role, &self.options)
    }

    fn step(cluster: &mut Cluster<Self>, role: Address, input: Input<P>) {
        cluster.host.judge.asked(role.node, &input);
        let name = Self::format_role(role);
        for effect in cluster.effects_of(role, input).drain() {
            match effect {
                Effect::Persist { token, record } => cluster.store(role, token, &record),
                Effect::Compact { before } => cluster.compact(role, before),
                Effect::Send { to, message, after } => cluster.send(role, to, &message, after),
                Effect::Apply(decided) => {
                    decided.into_iter().for_each(|entry| cluster.learn(role, entry))
                }
                Effect::ReadReady { ticket, at: Index::ZERO } => {
                    cluster.close_ticket(role.node, ticket);
                    cluster.note(format!("{name} answers t{}: nothing", ticket.0));
                }
                Effect::ReadReady { ticket, .. } => {
                    cluster.host.waiting.entry(role.node).or_default().push(ticket);
                    cluster.answer_callers(role.node);
                }
                Effect::Answer { ticket, error } => {
                    cluster.close_ticket(role.node, ticket);
                    cluster.note(format!("{name} refuses t{}: {error}", ticket.0));
                }
                Effect::Done { .. } | Effect::Route { .. } | Effect::Snapshot(_) => {
                    panic!("no role of Paxos asks for that")
                }
            }
        }
    }

    fn check(
        cluster: &mut Cluster<Self>,
        role: Address,
        event: &Event<'_, P>,
    ) -> Result<(), Broken> {
        let process = &cluster.nodes[&role.node].role(role.seat).process;
        let judge = &mut cluster.host.judge;
        match *event {
            Event::Recovered => judge.recovered(process),
            Event::Stepped { effects } => judge.stepped(process, effects),
            Event::Durable { upto } => judge.durable(role.node, role.seat, upto),
            Event::Sent { message, .. } => judge.sent(role.node, message),
        }
    }

    fn on_crash(cluster: &mut Cluster<Self>, node: NodeId) {
        cluster.host.learned.remove(&node);
        cluster.host.waiting.remove(&node);
    }

    fn on_restart(cluster: &mut Cluster<Self>, node: NodeId) {
        for role in Cluster::<Self>::roles_of(node) {
            cluster.recover(role);
            let state = cluster.role(role).process.format_state();
            cluster.note(format!("{} restarts: {state}", Self::format_role(role)));
        }
    }

    fn format_role(role: Address) -> String {
        trace::role(role)
    }

    fn format_message(message: &P::Message) -> String {
        P::format_message(message)
    }

    fn format_record(record: &P::Record) -> String {
        P::format_record(record)
    }
}

impl<P: DecisionProtocol> Cluster<DecisionHost<P>> {
    /// Submits a value to a node's proposer.
    pub(crate) fn propose(&mut self, node: NodeId, value: &str) {
        let ticket = self.open_ticket(node);
        let command = Bytes::copy_from_slice(value.as_bytes());
        let input = Input::Submit(vec![Submission { ticket, command }]);
        DecisionHost::step(self, Address { node, seat: P::ASKED }, input);
    }

    fn learn(&mut self, role: Address, entry: Decided) {
        assert_eq!(entry.index, CHOSEN, "a group decides once");
        let value = entry.command.expect("a value is chosen");
        self.note(format!("{} learns {}", trace::role(role), trace::value(&value)));
        let before = self.host.learned.insert(role.node, value);
        assert_eq!(before, None, "a node learns it once after each start");
        self.answer_callers(role.node);
    }

    /// Answers the waiting callers of a node, if it knows the value.
    fn answer_callers(&mut self, node: NodeId) {
        let Some(value) = self.host.learned.get(&node).map(trace::value) else { return };
        for ticket in self.host.waiting.remove(&node).unwrap_or_default() {
            self.close_ticket(node, ticket);
            self.note(format!("{node} answers t{}: {value}", ticket.0));
        }
    }

    fn status(&self, node: NodeId) -> String {
        let down = if self.nodes[&node].is_up { "" } else { "down " };
        let value = self.host.learned.get(&node).map_or_else(|| "nothing".into(), trace::value);
        let mut line = format!("{down}holds {value}");
        for role in Self::roles_of(node) {
            line += &format!(" | {} {}", trace::role(role), self.role(role).process.format_state());
        }
        line
    }
}
