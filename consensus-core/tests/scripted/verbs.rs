//! The verbs of Zab and EPaxos. A verb without nodes is for all nodes.
//!
//! | verb | what it does |
//! | --- | --- |
//! | `cluster N [spares=N]` | starts N voters, and nodes that are not members |
//! | `tick MS NODES`, `run MS NODES` | lets time pass, without or with messages |
//! | `settle NODES`, `deliver FROM TO [N]` | delivers messages; with `until=TEXT`, not that one |
//! | `drop [FROM TO [N]]`, `repeat FROM TO` | loses messages; sends the first one again, last |
//! | `slow NODES`, `sync NODES`, `restart NODES` | delays records, makes them durable, loses them |
//! | `put NODE TEXTS`, `read NODE`, `snapshot NODES` | requests of callers |
//! | `transfer NODE TO`, `replace NODE OLD NEW`, `observer NODE NEW` | requests of operators |
//! | `remove NODE OLD` | also an operator's request |
//! | `unsaveable NODES`, `saveable NODES` | lets snapshots fail, or succeed again |
//! | `silent NODE PEERS` | reports that peers do not answer |
//! | `expect NODES [applied=] [role=] [leader=] [members=] [seen=] [pruned=]` | checks all that |
//! | `search STEPS` | tries the steps at all points of all orders of messages |
//!
//! Unlike the verbs in `runner/verbs.rs`, these let the links take turns message by message, and
//! accept that a message is missing. So a run with a bug goes on to the expectation that it breaks.

use std::time::Duration;

use consensus_core::{Change, Input, NodeId, Read, ReadLevel, Submission, Ticket, client::Admin};

use crate::{
    host::{ListCluster, ListProtocol},
    runner::{Arguments, ScriptResult, links::Link, or_none, verbs::BEAT},
    search::search,
};

/// After this many turns of the links, messages are taken to cause each other without end.
const TURNS_MAX: usize = 10_000;

pub(crate) fn run<P: ListProtocol>(
    cluster: &mut ListCluster<P>,
    verb: &str,
    arguments: &mut Arguments<'_>,
) -> ScriptResult {
    let until = arguments.text_option("until");
    match verb {
        "tick" => {
            let passed = Duration::from_millis(arguments.take()?);
            cluster.tick(&cluster.named_nodes(arguments)?, passed);
        }
        "run" => {
            let passed = Duration::from_millis(arguments.take()?);
            cluster.run_apart(&cluster.named_nodes(arguments)?, passed, until);
        }
        "settle" => cluster.settle(&cluster.named_nodes(arguments)?, until),
        "drop" if !arguments.has_words() => cluster.links.clear(|_| true),
        "deliver" | "drop" => {
            let link = arguments.link()?;
            let count = arguments.take_optional()?.unwrap_or(usize::MAX);
            for _ in 0..count.min(cluster.links.count(link)) {
                if verb == "drop" {
                    cluster.lose(link, 0);
                } else {
                    cluster.deliver_first(link, until);
                }
            }
        }
        "repeat" => {
            cluster.links.duplicate(arguments.link()?, 0);
        }
        "slow" | "sync" | "restart" | "snapshot" | "unsaveable" | "saveable" | "expect" => {
            for node in cluster.named_nodes(arguments)? {
                cluster.run_on_node(verb, node, arguments);
            }
        }
        "silent" => {
            let node = arguments.take()?;
            for peer in arguments.take_all()? {
                cluster.step(node, P::presence(peer, false));
            }
        }
        "search" => cluster.note(search(cluster, &arguments.words())),
        _ => cluster.step(arguments.take()?, request(verb, arguments)?),
    }
    Ok(())
}

/// Returns the input for the request of a caller or an operator.
fn request<P: ListProtocol>(verb: &str, arguments: &mut Arguments<'_>) -> ScriptResult<Input<P>> {
    let ticket = Ticket(1);
    let contact = "address".to_owned();
    let change = |change| P::admin(ticket, Admin::Change(change));
    Ok(match verb {
        "put" => {
            let submit = |text| Submission { ticket, command: P::entry(text) };
            Input::Submit(arguments.words().into_iter().map(submit).collect())
        }
        "read" => P::read(vec![Read { ticket, level: ReadLevel::Linearizable }]),
        "transfer" => P::admin(ticket, Admin::Transfer { to: Some(arguments.take()?) }),
        "replace" => {
            change(Change::Replace { old: arguments.take()?, new: arguments.take()?, contact })
        }
        "remove" => change(Change::Remove { node: arguments.take()? }),
        "observer" => change(Change::AddLearner { node: arguments.take()?, contact }),
        _ => P::input(verb, arguments)?,
    })
}

impl<P: ListProtocol> ListCluster<P> {
    fn run_on_node(&mut self, verb: &str, node: NodeId, arguments: &mut Arguments<'_>) {
        match verb {
            "slow" => self.list_node(node).is_slow = true,
            "sync" => self.sync(node),
            "restart" => {
                self.crash(node, 0);
                self.restart(node, self.nodes[&node].now);
            }
            "snapshot" => self.step(node, P::take_snapshot()),
            "unsaveable" => self.list_node(node).cannot_save = true,
            "saveable" => self.list_node(node).cannot_save = false,
            "expect" => self.expect(node, arguments),
            _ => unreachable!("{verb} takes no list of nodes"),
        }
    }

    fn expect(&self, id: NodeId, expectations: &mut Arguments<'_>) {
        let node = &self.host.nodes[&id];
        let status = self.process(id).status();
        let facts = [
            ("applied", node.applied.join(" ")),
            ("seen", or_none(node.seen.as_ref())),
            ("pruned", node.has_pruned.to_string()),
            ("members", status.membership.describe()),
            ("role", status.role.to_owned()),
            ("leader", or_none(status.leader.map(NodeId::number))),
        ];
        for (name, actual) in facts {
            if let Some(expected) = expectations.text_option(name) {
                assert_eq!(actual, expected, "{name} of {id}");
            }
        }
    }

    /// Delivers the first message of a link, unless its description contains `until`. Returns
    /// whether a message was delivered.
    pub(crate) fn deliver_first(&mut self, link: Link, until: Option<&str>) -> bool {
        let Some(packet) = self.links.peek(link, 0) else { return false };
        // A search needs no descriptions, and they would slow it down.
        if until.is_some() || self.trace.is_some() {
            let description = P::describe_message(&packet.message());
            if until.is_some_and(|text| description.contains(text)) {
                return false;
            }
            self.note(format!("{} -> {} {description}", link.from, link.to));
        }
        self.deliver(link, 0);
        true
    }

    /// Delivers messages between these nodes until none is left.
    fn settle(&mut self, nodes: &[NodeId], until: Option<&str>) {
        for _ in 0..TURNS_MAX {
            let mut has_delivered = false;
            for &from in nodes {
                for &to in nodes {
                    has_delivered |= self.deliver_first(Link { from, to }, until);
                }
            }
            if !has_delivered {
                return;
            }
        }
        panic!("messages cause each other without end");
    }

    /// Lets time pass for these nodes. Their messages to other nodes are lost.
    fn run_apart(&mut self, nodes: &[NodeId], passed: Duration, until: Option<&str>) {
        for _ in 0..passed.as_millis() / BEAT.as_millis() {
            self.tick(nodes, BEAT);
            self.settle(nodes, until);
        }
        self.links.clear(|link| nodes.contains(&link.from) && !nodes.contains(&link.to));
    }
}
