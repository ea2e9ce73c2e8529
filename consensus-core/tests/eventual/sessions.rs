//! Session tokens across keys, in situations that random runs seldom reach or do not judge.

use std::time::Duration;

use consensus_core::{
    GroupId,
    effects::EffectQuery,
    eventual::{Action, Context, Failure, Input, Level, Machine, Request, SessionToken},
    scan::KeyRange,
};

use crate::{
    cluster::{Cart, Cluster, Command::*, command, id, request},
    rounds::ALL_ROUNDS,
};

fn put(cluster: &mut Cluster, node: u64, key: &str, after: Option<&Context>) -> Context {
    let put = request(command(Put(1)), Level::One);
    let put = Request { key: key.to_owned(), after: after.cloned(), ..put };
    cluster.call(node, put).unwrap().context
}

/// Returns whether a key has an item, and the token of that answer.
fn read(
    cluster: &mut Cluster,
    node: u64,
    key: &str,
    after: Option<&Context>,
) -> Result<(bool, Context), Failure> {
    let query = request(Action::Query(vec![0xc0].into()), Level::One);
    let answered =
        cluster.call(node, Request { key: key.into(), after: after.cloned(), ..query })?;
    let cart: Cart = rmp_serde::from_slice(&answered.reply).unwrap();
    Ok((cart.items.contains(&1), answered.context))
}

/// Delivers the messages from one isolated node to another, and drops all others.
fn deliver(cluster: &mut Cluster, from: u64, to: u64) {
    let mut lost = std::mem::take(&mut cluster.lost);
    lost.retain(|(receiver, input)| {
        *receiver == to && matches!(input, Input::Receive(sender, _) if *sender == id(from))
    });
    assert!(!lost.is_empty());
    cluster.inputs.extend(lost);
    cluster.settle();
}

// Goal: the reader of a reply never misses the post. Its call fails before the deadline instead.
// Method: node 3 gets the reply from node 2, but not the post from node 1.
#[test]
fn reader_of_a_reply_sees_the_post() {
    let mut cluster = Cluster::with_rounds();
    cluster.cut_link = [1, 3].into();
    let post = put(&mut cluster, 1, "post", None);
    put(&mut cluster, 2, "reply", Some(&post));
    cluster.isolated = [3].into();
    let (has_reply, token) = read(&mut cluster, 3, "reply", None).unwrap();
    assert!(has_reply && !read(&mut cluster, 3, "post", None).unwrap().0);
    assert_eq!(cluster.elapsed, Duration::ZERO, "calls without a token do not wait");
    assert_eq!(read(&mut cluster, 3, "post", Some(&token)), Err(Failure::Behind));
    assert!(cluster.elapsed < Duration::from_secs(1));

    // Node 1 is still out of reach, but node 2 can answer for it.
    cluster.isolated = [1].into();
    assert!(read(&mut cluster, 3, "post", Some(&token)).unwrap().0);
    assert!(!read(&mut cluster, 3, "other", Some(&token)).unwrap().0);
}

// Goal: a node that restarts alone still serves the tokens of its own writes and of those that it
// has received, for all keys.
#[test]
fn restarted_node_knows_what_it_has() {
    let mut cluster = Cluster::with_rounds();
    cluster.isolated = [3].into();
    let token = put(&mut cluster, 2, "first", None);
    cluster.isolated = [1].into();
    let token = put(&mut cluster, 1, "second", Some(&token));
    for _ in 0..2 {
        cluster.start(1, Machine::of::<Cart>());
        assert!(!read(&mut cluster, 1, "other", Some(&token)).unwrap().0);
    }
}

// Goal: after a lost batch, a replica becomes complete although its pull is outdated when it ends.
#[test]
fn batches_behind_a_gap_count_after_a_pull() {
    let mut cluster = Cluster::with_rounds();
    cluster.isolated = [1, 2, 3].into();
    put(&mut cluster, 1, "lost", None);
    cluster.run(1);
    deliver(&mut cluster, 2, 1);
    let token = put(&mut cluster, 1, "later", None);
    deliver(&mut cluster, 1, 2);
    deliver(&mut cluster, 2, 1);
    deliver(&mut cluster, 1, 2);
    assert!(!read(&mut cluster, 2, "other", Some(&token)).unwrap().0);
}

// Goal: two nodes that have all batches of a dead one between them serve its token.
#[test]
fn replicas_combine_their_batches() {
    let mut cluster = Cluster::with_rounds();
    let mut token = Context::default();
    for (key, cut_off) in [("a", 2), ("b", 3), ("c", 2), ("d", 3)] {
        cluster.cut_link = [1, cut_off].into();
        token = put(&mut cluster, 1, key, Some(&token));
    }
    cluster.isolated = [1].into();
    assert!(read(&mut cluster, 3, "b", Some(&token)).unwrap().0);
}

// Goal: a token grows neither with the keys that its session uses, nor with the restarts of nodes.
#[test]
fn tokens_stay_short() {
    let mut cluster = Cluster::with_rounds();
    let mut token = Context::default();
    for number in 0..300 {
        let node = number % 3 + 1;
        if number % 20 == 0 {
            cluster.start(node, Machine::of::<Cart>());
        }
        token = put(&mut cluster, node, &number.to_string(), Some(&token));
    }
    cluster.run(ALL_ROUNDS);
    let token = put(&mut cluster, 1, "last", Some(&token));
    let text = SessionToken::new(GroupId(7), "last", token).to_string();
    assert_eq!(text.matches('.').count(), 4, "{text} has the group and three writers");
}

// Goal: a token that names changes to come fails its own call, and does not remove them later.
#[test]
fn invented_token_does_no_harm() {
    let mut cluster = Cluster::with_rounds();
    let real = SessionToken::new(GroupId(7), "post", put(&mut cluster, 1, "first", None));
    let invented: SessionToken = real.to_string().replacen('.', ".ff", 1).parse().unwrap();
    let after = invented.context_for(GroupId(7), "post").cloned();
    let write = Request { key: "post".into(), after, ..request(command(Put(2)), Level::One) };
    assert_eq!(cluster.call(2, write), Err(Failure::Behind));
    put(&mut cluster, 1, "post", None);
    cluster.heal();
    assert!(read(&mut cluster, 2, "post", None).unwrap().0);
}

// Goal: a replica does not believe a peer's first answer if the peer restarts during the pull.
// Method: the peer comes back without its last write.
#[test]
fn pull_needs_one_process() {
    let mut cluster = Cluster::with_rounds();
    let disk = cluster.disks[&1].clone();
    cluster.isolated = [1, 2, 3].into();
    let token = put(&mut cluster, 1, "post", None);
    cluster.run(1);
    deliver(&mut cluster, 2, 1);
    deliver(&mut cluster, 1, 2);
    cluster.disks.insert(1, disk);
    cluster.start(1, Machine::of::<Cart>());
    deliver(&mut cluster, 2, 1);
    deliver(&mut cluster, 1, 2);
    assert_eq!(read(&mut cluster, 2, "post", Some(&token)), Err(Failure::Behind));
}

// Goal: a node does not take a change of its earlier process that a peer has sent back for one that
// it has journaled itself.
// Method: a node loses two writes, gets the second one from a peer, and restarts again.
#[test]
fn start_names_its_process() {
    let mut cluster = Cluster::with_rounds();
    let disk = cluster.disks[&1].clone();
    cluster.isolated = [1].into();
    let token = put(&mut cluster, 1, "post", None);
    cluster.isolated.clear();
    cluster.write(1, Put(1));
    cluster.disks.insert(1, disk);
    cluster.start(1, Machine::of::<Cart>());
    assert!(cluster.read(1, Level::All).items.contains(&1));
    cluster.isolated = [1].into();
    cluster.start(1, Machine::of::<Cart>());
    assert_eq!(read(&mut cluster, 1, "post", Some(&token)), Err(Failure::Behind));
}

// Goal: a scan in a session does not list a reply without its post. One without a token does.
#[test]
fn scan_has_the_causes_of_its_page() {
    let mut cluster = Cluster::with_rounds();
    cluster.cut_link = [1, 3].into();
    let post = put(&mut cluster, 1, "post", None);
    put(&mut cluster, 2, "reply", Some(&post));
    cluster.isolated = [3].into();
    let all_keys = EffectQuery::Scan(KeyRange { limit: 10, ..KeyRange::default() });
    let scan = request(Action::Query(all_keys.to_request()), Level::One);
    assert!(cluster.call(3, scan.clone()).is_ok());
    let in_session = Request { after: Some(Context::default()), ..scan };
    assert_eq!(cluster.call(3, in_session.clone()), Err(Failure::Behind));
    cluster.isolated = [1].into();
    assert!(cluster.call(3, in_session).is_ok());
}

// Goal: after the stored reply of a command that has changed nothing, a caller sees no older state
// than that command did.
// Method: hints bring the idempotency key to node 3. Large states fill their first batch.
#[test]
fn repeat_has_the_token_of_its_reply() {
    let mut cluster = Cluster::with_rounds();
    cluster.isolated = [1, 2, 3].into();
    cluster.inputs.push_back((2, Input::Presence(id(3), false)));
    for key in ["a", "b"] {
        let fill = request(command(Exchange(0, 10_000)), Level::One);
        cluster.call(2, Request { key: key.into(), ..fill }).unwrap();
    }
    put(&mut cluster, 2, "post", None);
    let take = request(command(Take(9)), Level::One);
    let take = Request { key: "post".into(), idempotency_key: Some("k".into()), ..take };
    cluster.call(2, take.clone()).unwrap();
    cluster.inputs.push_back((2, Input::Presence(id(3), true)));
    cluster.settle();
    deliver(&mut cluster, 2, 3);
    let token = cluster.call(3, take).unwrap().context;
    assert_eq!(read(&mut cluster, 3, "post", Some(&token)), Err(Failure::Behind));
}

// Goal: a restored cluster serves the tokens that name later rounds and writers than its backup,
// and answers with tokens that need no search.
// Method: a token of a cluster that has run for longer.
#[test]
fn token_from_after_a_backup_is_served() {
    let mut old = Cluster::with_rounds();
    let mut token = Context::default();
    for _ in 0..3 {
        old.run(ALL_ROUNDS);
        old.start(1, Machine::of::<Cart>());
        token = put(&mut old, 1, "post", Some(&token));
    }
    let mut restored = Cluster::with_rounds();
    assert_eq!(read(&mut restored, 1, "post", Some(&token)), Err(Failure::Behind));
    restored.run(ALL_ROUNDS);
    let last_round = restored.replicas[&1].status().round;
    assert!(last_round + 2 < old.replicas[&1].status().round, "the search has ended");
    let (has_post, token) = read(&mut restored, 1, "post", Some(&token)).unwrap();
    assert!(!has_post);
    restored.isolated = [2].into();
    assert!(read(&mut restored, 2, "post", Some(&token)).is_ok());
}
