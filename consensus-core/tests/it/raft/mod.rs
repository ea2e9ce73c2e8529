//! Golden scripts for Raft. They have the verbs in `kv_host/verbs.rs`, and these:
//!
//! | verb | what it does |
//! | --- | --- |
//! | `given NODE term= [vote=] [log=]` | restarts a node from a disk with these contents |
//! | `forge FROM TO term= prev=3@2 [log=] commit=` | delivers an Append that no node sent |
//! | `late NODE TOKEN` | reports once more that the records up to this one are durable |
//! | `silent NODE PEER`, `alive NODE PEER` | reports that a peer does not answer, or does again |
//! | `status`, `members`, `log NODES` | shows that of each node |
//!
//! `log="1 2 2+4"` has the terms of the entries. `2+4` is one of term 2 that adds member 4.

mod durability;
mod trace;

use consensus_core::{
    Index, Input, LogConfig, LogProtocol, Members, NodeId, RoleId, Time, Token, WallTime,
    raft::{Entry, Message, Payload, Raft, Record, Term},
    snapshot::Cut,
};
use test_each_file::test_each_path;

use self::durability::Durability;
use crate::{
    kv::{self, Command},
    kv_host::{KvCluster, KvHost, KvProtocol, trace::role_and_term, verbs},
    runner::{self, Arguments, Event, ScriptResult, disk::Disk, only, or_none},
};

test_each_path! {
    in "./consensus-core/tests/scripts/raft" as scripts => runner::run::<KvHost<Raft>>
}

impl KvProtocol for Raft {
    type Checks = Durability;

    const TRACES_REPLIES: bool = true;

    fn read_options(config: &mut LogConfig, options: &mut Arguments<'_>) -> ScriptResult {
        config.append_window_bytes = options.option("window_bytes")?.unwrap_or(1 << 20);
        config.proposals_bytes_max = options.option("proposals_bytes")?.unwrap_or(1 << 20);
        config.catch_up_slack = options.option("slack")?.unwrap_or(0);
        config.rests = options.option("rests")?.unwrap_or(false);
        // Traces are shorter without pre-vote.
        config.pre_vote = options.option("prevote")?.unwrap_or(false);
        // Leases require check-quorum.
        config.check_quorum = options.option("checkquorum")?.unwrap_or(config.lease);
        if options.option("without_check_quorum")? == Some(config.id) {
            config.check_quorum = false;
            config.lease = false;
        }
        let is_member = !config.membership.is_empty();
        if is_member && let Some(witness) = options.option("witness")? {
            config.membership = config.membership.clone().with_witness(witness);
        }
        // They are written in the order of the nodes: `priorities="100 100 200"`.
        let priorities = options.text_option("priorities").unwrap_or_default();
        let place = config.id.number() as usize - 1;
        if let Some(priority) = priorities.split_whitespace().nth(place) {
            config.priority = priority.parse()?;
        }
        Ok(())
    }

    fn run(
        cluster: &mut KvCluster<Self>,
        verb: &str,
        arguments: &mut Arguments<'_>,
    ) -> ScriptResult {
        match verb {
            "given" => given(cluster, arguments)?,
            "forge" => forge(cluster, arguments)?,
            "late" => {
                let node = arguments.take()?;
                let upto = Token(arguments.take()?);
                assert!(upto <= cluster.role(only(node)).disk.upto(), "a disk reports what it has");
                cluster.step(node, Input::Persisted { upto });
            }
            "silent" | "alive" => {
                let node = arguments.take()?;
                let peer = arguments.take()?;
                cluster.step(node, Self::presence(peer, verb == "alive"));
            }
            "status" => cluster.show_all(status),
            "members" => cluster.show_all(members),
            "log" => {
                for node in cluster.named_nodes(arguments)? {
                    cluster.note(log(cluster, node));
                }
            }
            _ => verbs::run(cluster, verb, arguments)?,
        }
        Ok(())
    }

    fn check(cluster: &mut KvCluster<Self>, node: NodeId, event: &Event<'_, Self>) {
        let role = cluster.nodes[&node].role(RoleId::ONLY);
        cluster.host.checks.check(node, &role.process, &role.disk, event);
    }

    fn format_message(message: &Message) -> String {
        trace::message(message)
    }

    fn format_record(record: &Record) -> String {
        trace::record(record)
    }

    fn format_cut(cut: &Cut) -> String {
        trace::position(cut.index, Term(cut.term))
    }

    fn format_restart(&self) -> String {
        format!("restarts as {}", role_and_term(self))
    }
}

fn given(cluster: &mut KvCluster<Raft>, arguments: &mut Arguments<'_>) -> ScriptResult {
    let node = arguments.take()?;
    let term = Term(arguments.required("term")?);
    let voted_for = arguments.option("vote")?;
    let entries = entries(Index::ZERO, arguments.text_option("log"))?;
    let mut disk = Disk::default();
    disk.push(Token(1), &Record::Vote { term, voted_for });
    if !entries.is_empty() {
        disk.push(Token(2), &Record::Append { after: Index::ZERO, entries });
    }
    disk.write(usize::MAX);

    cluster.crash(node, 0);
    cluster.host.judge.forget(node);
    cluster.host.checks.forget_disk(node);
    cluster.role_mut(only(node)).disk = disk;
    cluster.restart(node, Time::ZERO);
    Ok(())
}

/// Delivers an Append as if the leader had divided its entries differently. So the invariants must
/// still hold.
fn forge(cluster: &mut KvCluster<Raft>, arguments: &mut Arguments<'_>) -> ScriptResult {
    let link = arguments.link()?;
    let previous: String = arguments.required("prev")?;
    let (prev_index, prev_term) = previous.split_once('@').ok_or("a position is written 3@2")?;
    let prev_index = Index(prev_index.parse()?);
    let append = Message::Append {
        term: Term(arguments.required("term")?),
        prev_index,
        prev_term: Term(prev_term.parse()?),
        entries: entries(prev_index, arguments.text_option("log"))?,
        commit: Index(arguments.required("commit")?),
    };
    cluster.receive(only(link.from), only(link.to), append);
    Ok(())
}

fn status(cluster: &KvCluster<Raft>, node: NodeId) -> String {
    let is_up = cluster.nodes[&node].is_up;
    let state = cluster.process(node).state();
    let log = state.log();
    let role = if is_up { role_and_term(cluster.process(node)) } else { "down".into() };
    let rest = if is_up && state.is_at_rest() { " at rest" } else { "" };
    let mut line = format!(
        "{role}{rest} leader={} voted_for={} last={} stable={} committed={} applied={}",
        or_none(state.leader()),
        or_none(state.voted_for()),
        trace::position(log.last_index(), log.last_term()),
        state.stable(),
        state.committed(),
        cluster.replica(node).applied(),
    );
    if let Some(cut) = state.snapshot() {
        line += &format!(" snapshot={} first={}", Raft::format_cut(cut), log.base().next());
    }
    if state.is_lost() {
        line += " lost";
    }
    line
}

fn members(cluster: &KvCluster<Raft>, node: NodeId) -> String {
    let state = cluster.process(node).state();
    let latest = state.membership();
    let committed = state.membership_at(state.committed());
    let known = if latest == committed { "committed" } else { "not committed" };
    format!("[{}] {known}", latest.describe())
}

fn log(cluster: &KvCluster<Raft>, node: NodeId) -> String {
    let state = cluster.process(node).state();
    let first = state.log().base().next();
    let mut lines = Vec::new();
    for (index, entry) in (first.0..).map(Index).zip(state.log().from(first)) {
        let position = trace::position(index, entry.term);
        let payload = trace::payload(&entry.payload);
        let stable = if index <= state.stable() { " durable" } else { "" };
        let committed = if index <= state.committed() { " committed" } else { "" };
        lines.push(format!("{node} {position} {payload}{stable}{committed}"));
    }
    if lines.is_empty() { format!("{node} has no entries") } else { lines.join("\n") }
}

/// Makes entries of these terms. Entries with the same index and term are always equal.
fn entries(after: Index, terms: Option<&str>) -> ScriptResult<Vec<Entry>> {
    let terms = terms.into_iter().flat_map(|terms| terms.split(' '));
    let mut entries = Vec::new();
    for (index, term) in (after.0 + 1..).zip(terms) {
        if let Some((term, joins)) = term.split_once('+') {
            let joins: u64 = joins.parse()?;
            let members: Members = (1..joins).chain([joins]).filter_map(NodeId::new).collect();
            let term = Term(term.parse()?);
            let payload = Payload::Membership(members.into());
            entries.push(Entry { term, payload });
            continue;
        }
        let term = term.parse()?;
        let command = Command::Put { key: format!("x{index}"), value: term };
        let command = kv::keyed(&format!("{index}@{term}"), WallTime(0), &command);
        entries.push(Entry { term: Term(term), payload: Payload::Command(command) });
    }
    Ok(entries)
}
