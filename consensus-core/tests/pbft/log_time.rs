//! The time for which replicas vouch while the log is ahead of the clocks.

use std::time::Duration;

use consensus_core::{
    Effect, Input, Time, WallTime,
    client::{self, Attempt, Attempted},
    codec::{Decode, Encode},
    internal::{log_time_of, report_log_time},
    pbft::{Batch, Control, Message, REQUEST_LIFETIME, RemoteClient, Request},
    replica::{Envelope, GroupCommand},
    transaction::TransactionId,
};

use crate::{
    group::{CLIENT, NOW, batch_of, command, config, id, keyed, request, request_with, signer},
    replica::Replica,
};

fn vouch(replica: &mut Replica, from: u64, time: WallTime) {
    replica.decide(batch_of(request_with(from, |body| {
        body.client.instance = u64::MAX;
        body.time = time;
    })));
}

/// Returns the time that a new command of `client` sees, if it is executed.
fn time_of_command(replica: &mut Replica, client: u64, name: &str) -> Option<WallTime> {
    replica.decide(batch_of(request(client, name)));
    replica.effects.iter().find_map(|effect| {
        let Effect::Apply(entries) = effect else { return None };
        Some(Envelope::decode_all(entries[0].command.clone()?).unwrap().at)
    })
}

// Goal: a faulty replica and a client move the time only as far as a correct replica vouches for.
// The requests of replicas expire by that time, and those of remote clients do not.
#[test]
fn time_moves_only_as_far_as_it_is_vouched_for() {
    let mut replica = Replica::new(2);
    vouch(&mut replica, 4, WallTime(u64::MAX));
    vouch(&mut replica, CLIENT, WallTime(u64::MAX));
    assert_eq!(time_of_command(&mut replica, CLIENT, "first"), Some(NOW));
    let later = NOW + 2 * REQUEST_LIFETIME;
    vouch(&mut replica, 3, later);
    assert_eq!(time_of_command(&mut replica, CLIENT, "second"), Some(later));
    assert_eq!(time_of_command(&mut replica, 1, "withheld"), None);
}

fn next_request(client: &mut RemoteClient) -> Request {
    client.push(Attempted { attempt: Attempt(1), request: client::Request::Propose(command("a")) });
    client.poll(Time::ZERO, NOW, &mut Vec::new()).expect("no request is in flight").clone()
}

// Goal: a remote client dates its requests by a time that a correct replica has reported. They are
// then executed once, and expire by the time in the log.
#[test]
fn remote_client_follows_the_time_in_the_log() {
    let ahead = NOW + 10 * REQUEST_LIFETIME;
    let mut replica = Replica::new(2);
    replica.decide(Batch { time: ahead, requests: vec![request(1, "early")] });
    let mut client = RemoteClient::new(signer(CLIENT), 1);
    let expired = next_request(&mut client);
    assert_eq!(replica.decide(batch_of(expired.clone())), []);

    for (from, time) in [(4, WallTime(u64::MAX)), (2, log_time_of(replica.process.state()))] {
        assert!(!client.is_idle());
        let report = report_log_time(&expired.body, time).expect("the log is ahead");
        client.on_reply(&config(from).sign(report), &mut Vec::new());
    }
    let dated = next_request(&mut client);
    assert_eq!(dated.body.time, ahead);

    let mut withholding = replica.clone();
    assert_eq!(replica.decide(batch_of(dated.clone())).len(), 1);
    assert_eq!(replica.decide(batch_of(dated.clone())), []);
    for from in [3, 4] {
        vouch(&mut withholding, from, ahead + 2 * REQUEST_LIFETIME);
    }
    assert_eq!(withholding.decide(batch_of(dated)), []);
}

/// Lets some seconds pass, and decides the requests with which the replica vouches.
fn let_vouch(replica: &mut Replica, seconds: u64) {
    for _ in 0..seconds {
        replica.wait(Duration::from_secs(1));
        replica.input(Input::Control(Control::Clock(NOW)));
        for (message, _) in replica.sent() {
            if let Message::Request(request) = message {
                replica.decide(batch_of(request));
            }
        }
    }
}

// Goal: a faulty replica can neither make the time jump, nor make it pass faster.
// Method: one correct replica vouches alone for a while. The faulty one then vouches for all time.
#[test]
fn vouched_time_keeps_its_pace() {
    let ahead = NOW + Duration::from_secs(3_600);
    let mut replica = Replica::new(2);
    for peer in [1, 3, 4] {
        replica.input(Input::Control(Control::Presence(id(peer), true)));
    }
    replica.input(Input::Control(Control::Pace(ahead, 50)));
    let_vouch(&mut replica, 10);
    vouch(&mut replica, 4, WallTime(u64::MAX));
    assert_eq!(time_of_command(&mut replica, CLIENT, "a"), Some(ahead + Duration::from_secs(1)));
    let_vouch(&mut replica, 2);
    assert_eq!(time_of_command(&mut replica, CLIENT, "b"), Some(ahead + Duration::from_secs(2)));
}

// Goal: only replicas may demand a decision, and only once no member would refuse that.
#[test]
fn demands_wait_for_the_update() {
    let demand =
        keyed(GroupCommand::DemandDecision { id: TransactionId(1), expires: NOW }.encoded());
    for (from, is_updated, votes) in [(4, false, false), (4, true, true), (CLIENT, true, false)] {
        let mut backup = Replica::new(2);
        if is_updated {
            backup.input(Input::Control(Control::Pace(NOW, 50)));
        }
        backup.propose(&batch_of(request_with(from, |body| body.commands.push(demand.clone()))));
        assert_eq!(backup.has_voted(), votes);
    }
}
