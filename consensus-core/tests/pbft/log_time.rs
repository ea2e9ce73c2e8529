//! The time for which replicas vouch while the log is ahead of the clocks.

use std::{panic::catch_unwind, time::Duration};

use consensus_core::{
    Effect, Input, WallTime,
    codec::{Decode, Encode},
    mutants::{Bug, NodeMutant},
    pbft::{Control, Message, REQUEST_LIFETIME},
    replica::{Envelope, GroupCommand},
    transaction::TransactionId,
};

use crate::{
    group::{CLIENT, NOW, batch_of, config_with_bug, id, keyed, request, request_with},
    replica::Replica,
};

fn vouch(replica: &mut Replica, signer: u64, time: WallTime) {
    replica.decide(batch_of(request_with(signer, |body| {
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

fn check_vouched_time(bug: Option<Bug>) {
    let mut replica = Replica::with_config(config_with_bug(2, bug));
    vouch(&mut replica, 4, WallTime(u64::MAX));
    vouch(&mut replica, CLIENT, WallTime(u64::MAX));
    assert_eq!(time_of_command(&mut replica, CLIENT, "first"), Some(NOW));
    let later = NOW + 2 * REQUEST_LIFETIME;
    vouch(&mut replica, 3, later);
    assert_eq!(time_of_command(&mut replica, CLIENT, "second"), Some(later));
    assert_eq!(time_of_command(&mut replica, 1, "withheld"), None);
}

// Goal: a faulty replica and a client move the time only as far as a correct replica vouches for.
// The requests of replicas expire by that time, and those of remote clients do not.
#[test]
fn vouched_time_finds_bugs() {
    check_vouched_time(None);
    for mutant in [NodeMutant::TimeOfOneReplica, NodeMutant::RequestOutlivesKey] {
        assert!(catch_unwind(|| check_vouched_time(Some(Bug::Node(mutant)))).is_err());
    }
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
    for (signer, is_updated, votes) in [(4, false, false), (4, true, true), (CLIENT, true, false)] {
        let mut backup = Replica::new(2);
        if is_updated {
            backup.input(Input::Control(Control::Pace(NOW, 50)));
        }
        backup.propose(&batch_of(request_with(signer, |body| body.commands.push(demand.clone()))));
        assert_eq!(backup.has_voted(), votes);
    }
}
