//! The verbs of the scripts. A verb without nodes is for all nodes.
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
//! | `expect NODES [applied=] [role=] [leader=] [members=] [seen=] [pruned=]` | fails unless all of it is true |
//! | `search STEPS` | tries the steps at all points of all orders of messages |

use std::{error::Error, panic::catch_unwind, path::Path};

use consensus_core::{
    Change, GroupId, Input, LogConfig, Members, Read, ReadLevel, Submission, Ticket, client::Admin,
    mutants::Bug,
};
use goldenscript::{Command, Context};

use crate::{
    cluster::{Cluster, Scripted, id},
    search,
};

struct Runner<P: Scripted> {
    cluster: Option<Cluster<P>>,
    bug: Option<Bug>,
}

pub(crate) fn run<P: Scripted>(path: &Path) {
    goldenscript::run(&mut Runner::<P> { cluster: None, bug: None }, path).unwrap();
}

/// Checks that each bug breaks an invariant or an expectation of its script. Another trace is not
/// enough.
pub(crate) fn find_bugs<P: Scripted>(folder: &str) {
    let is_missed = |bug: &Bug| {
        let path =
            format!("{}/tests/scripts/{folder}/{}", env!("CARGO_MANIFEST_DIR"), bug.pinned_by());
        let script = std::fs::read_to_string(path).unwrap();
        catch_unwind(|| {
            goldenscript::generate(&mut Runner::<P> { cluster: None, bug: Some(*bug) }, &script)
        })
        .is_ok()
    };
    let scripted = P::bugs().into_iter().filter(|bug| bug.pinned_by().ends_with(".txt"));
    assert_eq!(Vec::from_iter(scripted.filter(is_missed)), []);
}

impl<P: Scripted> goldenscript::Runner for Runner<P> {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut arguments = command.consume_args();
        let words = Vec::from_iter(std::iter::from_fn(|| arguments.next_pos()));
        if command.name == "cluster" {
            let voters: u64 = words[0].parse()?;
            let spares = arguments.take_key("spares").map_or(Ok(0), str::parse)?;
            self.cluster = Some(Cluster::new(
                (1..=voters + spares).map(|node| config(node, voters, self.bug)),
            ));
            return Ok(String::new());
        }
        let cluster = self.cluster.as_mut().ok_or("there is no cluster")?;
        match &*command.name {
            "search" => return Ok(search::search(cluster, &words)),
            "expect" => {
                while let Some(expectation) = arguments.next_key() {
                    expect(cluster, &words, expectation);
                }
            }
            verb => {
                cluster.trace = Some(Vec::new());
                carry_out(cluster, verb, &words, arguments.take_key("until"));
            }
        }
        arguments.reject_next()?;
        Ok(cluster.trace.take().unwrap_or_default().join("\n"))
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

fn nodes<P: Scripted>(cluster: &Cluster<P>, words: &[&str]) -> Vec<u64> {
    match words {
        [] => cluster.nodes.keys().copied().collect(),
        _ => words.iter().map(|word| word.parse().unwrap()).collect(),
    }
}

fn expect<P: Scripted>(cluster: &Cluster<P>, words: &[&str], (what, expected): (&str, &str)) {
    for number in nodes(cluster, words) {
        let node = &cluster.nodes[&number];
        let actual = match what {
            "applied" => Some(node.applied.join(" ")),
            "seen" => node.seen.clone(),
            "pruned" => Some(node.has_pruned.to_string()),
            "members" => Some(node.process.status().membership.describe()),
            "role" => Some(node.process.status().role.to_owned()),
            "leader" => node.process.status().leader.map(|leader| leader.number().to_string()),
            _ => panic!("{what} cannot be expected"),
        };
        assert_eq!(actual.as_deref().unwrap_or("none"), expected, "{what} of n{number}");
    }
}

pub(crate) fn carry_out<P: Scripted>(
    cluster: &mut Cluster<P>,
    verb: &str,
    words: &[&str],
    until: Option<&str>,
) {
    let number = |place: usize| words[place].parse::<u64>().unwrap();
    let link = || (number(0), number(1));
    let count = |cluster: &Cluster<P>| {
        words.get(2).map_or_else(
            || cluster.links.get(&link()).map_or(0, |queue| queue.len()),
            |count| count.parse().unwrap(),
        )
    };
    match verb {
        "tick" => {
            for node in nodes(cluster, &words[1..]) {
                cluster.tick(node, number(0));
            }
        }
        "run" => cluster.run(&nodes(cluster, &words[1..]), number(0), until),
        "settle" => cluster.settle(&nodes(cluster, words), until),
        "deliver" => (0..count(cluster)).for_each(|_| _ = cluster.deliver(link(), until)),
        "drop" if words.is_empty() => cluster.links.clear(),
        "drop" => (0..count(cluster))
            .for_each(|_| _ = cluster.links.entry(link()).or_default().pop_front()),
        "repeat" => {
            let link = cluster.links.entry(link()).or_default();
            link.extend(link.front().cloned());
        }
        "slow" => {
            for node in nodes(cluster, words) {
                cluster.node(node).is_slow = true;
            }
        }
        "unsaveable" | "saveable" => {
            for node in nodes(cluster, words) {
                cluster.node(node).cannot_save = verb == "unsaveable";
            }
        }
        "sync" => {
            for node in nodes(cluster, words) {
                cluster.sync(node);
            }
        }
        "restart" => {
            for node in nodes(cluster, words) {
                cluster.restart(node);
            }
        }
        "snapshot" => {
            for node in nodes(cluster, words) {
                cluster.step(node, P::take_snapshot());
            }
        }
        "silent" => {
            for place in 1..words.len() {
                cluster.step(number(0), P::presence(id(number(place)), false));
            }
        }
        _ => cluster.step(number(0), request(verb, &words[1..])),
    }
}

/// Returns the input for the request of a caller or an operator.
fn request<P: Scripted>(verb: &str, words: &[&str]) -> Input<P> {
    let node = |place: usize| id(words[place].parse().unwrap());
    let ticket = Ticket(1);
    let contact = "address".to_owned();
    let change = |change| P::admin(ticket, Admin::Change(change));
    match verb {
        "put" => {
            let submit = |word: &&str| Submission { ticket, command: P::entry(word) };
            Input::Submit(words.iter().map(submit).collect())
        }
        "read" => P::read(vec![Read { ticket, level: ReadLevel::Linearizable }]),
        "transfer" => P::admin(ticket, Admin::Transfer { to: Some(node(0)) }),
        "replace" => change(Change::Replace { old: node(0), new: node(1), contact }),
        "remove" => change(Change::Remove { node: node(0) }),
        "observer" => change(Change::AddLearner { node: node(0), contact }),
        _ => P::input(verb, words),
    }
}
