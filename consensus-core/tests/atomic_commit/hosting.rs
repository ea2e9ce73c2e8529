//! The roles as other hosts use them: together in one process, with nonsense from the network, and
//! with invalid values.

use std::time::Duration;

use consensus_core::{
    Decided, Effect, Effects, Input, Process, Ticket, Time,
    atomic_commit::{
        ConfigError, Control, DECIDED, Decision, PARTICIPANTS_MAX, Transaction, TransactionId,
        VOTE_REQUESTED, Vote, paxos_commit, three_phase,
    },
    codec::{Decode, Encode},
    colocated_roles::ColocatedRoles,
    role::Seated,
};

use crate::{
    cluster::Cluster,
    protocol::{Protocol, Setup, id, members},
    random::{Random, Simulated},
    states::Letter,
};

/// Compiles if actors can host the process.
fn can_be_hosted<P: Seated<Message: Encode + Decode, Record: Encode + Decode>>() {}

/// Runs a transaction on a single node, in one process. Returns what the host is told.
fn commit_alone<P: Protocol>() -> Vec<Decided> {
    can_be_hosted::<ColocatedRoles<P>>();
    let participants = vec![1];
    let acceptors = vec![1];
    let setup = Setup::new(1, participants, acceptors);
    let common = P::common(id(1), &setup);
    let mut process = ColocatedRoles::<P>::recover(common, Time::ZERO, []).expect("it is new");
    let begin = Control::Begin { ticket: Ticket(7), transaction: setup.transaction() };
    let mut inputs = vec![Input::Control(begin)];
    let mut entries = Vec::new();
    while let Some(input) = inputs.pop() {
        let mut out = Effects::default();
        process.step(Time::ZERO, input, &mut out);
        for effect in out.drain() {
            match effect {
                Effect::Persist { token, .. } => inputs.push(Input::Persisted { upto: token }),
                Effect::Apply(applied) => {
                    if applied.iter().any(|entry| entry.index == VOTE_REQUESTED) {
                        inputs.push(Input::Control(Control::Vote(Vote::Prepared)));
                    }
                    entries.extend(applied);
                }
                Effect::Compact { .. } => {}
                other => panic!("there is no other node for {other:?}"),
            }
        }
    }
    entries
}

// Goal: the roles of a node can run as one process, as actors run them. The host is asked for the
// vote, and gets the decision for its caller and for its participant.
#[test]
fn roles_of_a_node_run_together() {
    let command = Some(Decision::Commit.encoded().into());
    let vote = Decided { index: VOTE_REQUESTED, command: None, ticket: None };
    let answer = Decided { index: DECIDED, command, ticket: Some(Ticket(7)) };
    let decision = Decided { ticket: None, ..answer.clone() };
    let expected = vec![vote, answer, decision];
    assert_eq!(commit_alone::<paxos_commit::Role>(), expected);
    assert_eq!(commit_alone::<three_phase::Role>(), expected);
}

/// Delivers messages in which some bytes are changed, to any role and from any node.
fn deliver_nonsense<P: Simulated>(seed: u64) {
    let mut random = Random::new(seed);
    let (setup, _) = P::random_setup(&mut random);
    let mut cluster = Cluster::<P>::new(setup);
    let nodes: Vec<_> = cluster.setup.nodes().collect();
    // The transaction need not be atomic if nodes lie.
    cluster.is_checked = false;
    cluster.begin();
    for _ in 0..300 {
        if cluster.letters.is_empty() || random.one_in(10) {
            cluster.now = cluster.now + Duration::from_secs(1);
            cluster.tick();
            continue;
        }
        let at = random.below(cluster.letters.len());
        let Letter { to, message, .. } = cluster.letters[at].clone();
        let mut bytes = message.encoded();
        for _ in 0..random.below(3) {
            let at = random.below(bytes.len());
            bytes[at] = [0, 1, 2, 3, 0xff][random.below(5)];
        }
        if let Ok(message) = P::Message::decode_all(bytes.into()) {
            let from = nodes[random.below(nodes.len())];
            cluster.deliver(Letter { from, to, message }, usize::MAX);
        }
    }
}

// Goal: no message makes a role panic, whatever it says and whoever sends it.
#[test]
fn nonsense_does_no_harm() {
    for seed in 0..500 {
        deliver_nonsense::<paxos_commit::Role>(seed);
        deliver_nonsense::<three_phase::Role>(seed);
    }
}

// Goal: a configuration and a transaction that exist are valid.
#[test]
fn invalid_values_are_refused() {
    let config = || paxos_commit::Config::builder(id(1), members(&[1]));
    let retry = Duration::from_secs(3);
    let timeout = Duration::from_secs(2);
    assert_eq!(config().retry(retry).build(), Err(ConfigError::Times { retry, timeout }));
    assert_eq!(config().leaders(Default::default()).build(), Err(ConfigError::NoLeaders));
    let none = paxos_commit::Config::builder(id(1), Default::default());
    assert_eq!(none.build(), Err(ConfigError::NoAcceptors));
    let config = three_phase::Config::builder(id(1)).retry(retry).build();
    assert_eq!(config, Err(ConfigError::Times { retry, timeout }));

    let too_many: Vec<u64> = (1..=PARTICIPANTS_MAX as u64 + 1).collect();
    assert_eq!(Transaction::new(id(1), Default::default()), None);
    assert_eq!(Transaction::new(id(1), members(&too_many)), None);
    assert!(Transaction::new(id(1), members(&too_many[1..])).is_some());
}

// Goal: the id of a transaction is read back as it was written.
#[test]
fn transaction_ids_are_encoded() {
    let id = TransactionId(0x0123_4567_89ab_cdef_0011_2233_4455_6677);
    assert_eq!(TransactionId::decode_all(id.encoded().into()), Ok(id));
}
