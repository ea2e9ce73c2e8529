//! Golden scripts for Multi-Paxos. They have the verbs in `kv_host/verbs.rs`, and these:
//!
//! | verb | what it does |
//! | --- | --- |
//! | `forge FROM TO KIND FIELDS` | delivers a message that no node sent |
//! | `campaign NODE ROUND` | starts a ballot with forged support; its Prepares are in flight |
//! | `status`, `members`, `journal NODES` | shows that of each node |
//!
//! After a forged message no invariants are checked, only the trace. The roles of a node are one
//! process, so the messages between them are part of a step.

mod forged;
mod hostile;
mod sim;
mod trace;

use consensus_core::{
    Index, LogConfig, NodeId, RoleId,
    colocated_roles::Addressed,
    multi_paxos::{ACCEPTOR, Ballot, Message, MultiPaxos, Role},
    paxos::Round,
    snapshot::Cut,
};
use test_each_file::test_each_path;

use crate::{
    kv_host::{
        KvCluster, KvHost, KvProtocol,
        trace::role_and_term,
        verbs::{self, ELECTION_TIMEOUT_MAX},
    },
    runner::{self, Arguments, ScriptResult, only, or_none},
};

test_each_path! {
    in "./consensus-core/tests/scripts/multi_paxos" as scripts => runner::run::<KvHost<MultiPaxos>>
}

impl KvProtocol for MultiPaxos {
    type Checks = ();

    const TRACES_REPLIES: bool = false;

    fn read_options(config: &mut LogConfig, options: &mut Arguments<'_>) -> ScriptResult {
        config.phase1 = options.option("prepare")?;
        config.phase2 = options.option("accept")?;
        Ok(())
    }

    fn run(
        cluster: &mut KvCluster<Self>,
        verb: &str,
        arguments: &mut Arguments<'_>,
    ) -> ScriptResult {
        match verb {
            "forge" => {
                let link = arguments.link()?;
                forge(cluster, link.from, link.to, forged::message(arguments)?);
            }
            "campaign" => campaign(cluster, arguments.take()?, arguments.take()?),
            "status" => cluster.show_all(status),
            "members" => cluster.show_all(members),
            "journal" => {
                for node in cluster.named_nodes(arguments)? {
                    for (token, record) in cluster.role(only(node)).disk.records() {
                        cluster.note(format!("{node} #{} {}", token.0, trace::record(&record)));
                    }
                }
            }
            _ => verbs::run(cluster, verb, arguments)?,
        }
        Ok(())
    }

    fn receiver(message: &Self::Message) -> RoleId {
        message.seat
    }

    fn format_message(message: &Self::Message) -> String {
        trace::message(message)
    }

    fn format_record(record: &Self::Record) -> String {
        trace::record(record)
    }

    fn format_cut(cut: &Cut) -> String {
        cut.index.to_string()
    }

    fn format_restart(&self) -> String {
        format!("restarts: {}", describe_roles(self))
    }
}

fn forge(cluster: &mut KvCluster<MultiPaxos>, from: NodeId, to: NodeId, message: Message) {
    cluster.host.is_honest = false;
    cluster.receive(only(from), only(to), Addressed { seat: message.seat(), message });
}

/// Makes a node start a ballot of this round. The node learns of the round before, times out, and
/// gets support from all other nodes.
fn campaign(cluster: &mut KvCluster<MultiPaxos>, node: NodeId, round: u64) {
    let ballot = |round| Ballot { era: Index::ZERO, round: Round(round), node };
    let others: Vec<_> = cluster.ids().into_iter().filter(|other| *other != node).collect();
    if round > 2
        && let Some(&other) = others.first()
    {
        let nack = Message::Nack { ballot: ballot(round - 2), promised: ballot(round - 1) };
        forge(cluster, other, node, nack);
    }
    cluster.tick(&[node], ELECTION_TIMEOUT_MAX);
    for other in others {
        let support = Message::Support { ballot: ballot(round), chosen: Index::ZERO };
        forge(cluster, other, node, support);
    }
    // First the proposer's round, and then the promise of the node's own acceptor.
    cluster.persist(only(node), usize::MAX);
    cluster.persist(only(node), usize::MAX);
}

fn status(cluster: &KvCluster<MultiPaxos>, node: NodeId) -> String {
    let down = if cluster.nodes[&node].is_up { "" } else { "down " };
    let roles = describe_roles(cluster.process(node));
    format!("{down}{roles} applied={}", cluster.replica(node).applied())
}

fn members(cluster: &KvCluster<MultiPaxos>, node: NodeId) -> String {
    let membership = cluster.process(node).status().membership;
    let members = if membership.is_empty() { "nobody".into() } else { membership.describe() };
    format!("goes by {members}")
}

fn describe_roles(process: &MultiPaxos) -> String {
    let status = process.status();
    let mut promised = None;
    let mut votes = Vec::new();
    if let Some(Role::Acceptor(acceptor)) = process.role(ACCEPTOR) {
        promised = acceptor.promised();
        for slot in (1..=status.last.0).map(Index) {
            if let Some(ballot) = acceptor.accepted(slot) {
                votes.push(format!("{slot}@{ballot}"));
            }
        }
    }
    format!(
        "{} leader={} promised={} chosen={} snapshot={} accepted=[{}]",
        role_and_term(process),
        or_none(status.leader),
        or_none(promised),
        status.committed,
        status.snapshot,
        votes.join(" ")
    )
}
