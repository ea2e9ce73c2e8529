//! A member is lost during an update that converts the state. The leader has restarted since then,
//! so only the follower knows the release of that member. Only the follower needs a snapshot.
//!
//! The tests run the servers of both nodes, and play their protocol and their network.

use std::{collections::VecDeque, time::Duration};

use consensus_core::{
    Decided, GroupId, Index, Submission, Ticket, Time,
    releases::Release,
    replica::{Program, Replica, Versions},
    server::{Config, Effect, Input, NodeView, Now, ProtocolInput, ProtocolOutput, Server},
    sim::Store,
    snapshot::Cut,
};

use crate::{
    kv,
    runner::id,
    server::{NOON, View},
};

const GROUP: GroupId = GroupId(1);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

const LEADER: u64 = 1;
const FOLLOWER: u64 = 2;
const LOST: u64 = 3;

const VIEW: View = View::with_present(&[LEADER, FOLLOWER]);

/// The leader and the follower.
struct Survivors {
    servers: [Server<(), ()>; 2],
    now: Time,
    committed: Index,
    inputs: VecDeque<(u64, Input<(), ()>)>,
}

/// Returns version 2 of the program, which encodes the state differently.
fn converting() -> Program {
    Program::of::<Store>().with_form(2)
}

impl Survivors {
    /// Starts both nodes in a group that still uses earlier versions of the program and the
    /// framework.
    fn new(lost_program: Program) -> Self {
        let servers = [LEADER, FOLLOWER].map(|node| {
            let config = Config::new(id(node), GROUP, ELECTION_TIMEOUT);

            let replica = Replica::<Store>::new(GROUP).with_program(converting());
            Server::new(config, Box::new(replica), &mut Vec::new())
        });
        let mut survivors =
            Self { servers, now: Time::ZERO, committed: Index::ZERO, inputs: VecDeque::new() };

        let mut to = Versions::known(1);
        to.framework -= 1;
        survivors.commit(&kv::entry("raise", NOON, kv::raise(to)), None);

        let release =
            |node, program| Input::PeerRelease(id(node), Release::of::<Store>(program).into());
        survivors.run(FOLLOWER, release(LOST, lost_program));
        for (node, peer) in [(LEADER, FOLLOWER), (FOLLOWER, LEADER)] {
            survivors.run(node, release(peer, converting()));
            let route = ProtocolOutput::Route { leader: Some(id(LEADER)) };
            survivors.run(node, Input::Protocol(vec![route]));
        }
        survivors
    }

    fn commit(&mut self, entry: &bytes::Bytes, ticket: Option<Ticket>) {
        self.committed = self.committed.next();
        for (node, ticket) in [(LEADER, ticket), (FOLLOWER, None)] {
            let decided = Decided { index: self.committed, command: Some(entry.clone()), ticket };
            let apply = ProtocolOutput::Apply(vec![decided].into_iter());
            self.inputs.push_back((node, Input::Protocol(vec![apply])));
        }
    }

    /// Passes on an input, and all inputs that follow from it.
    fn run(&mut self, node: u64, input: Input<(), ()>) {
        self.inputs.push_back((node, input));
        while let Some((node, input)) = self.inputs.pop_front() {
            let server = &mut self.servers[usize::from(node == FOLLOWER)];
            let mut effects = Vec::new();
            for input in [input, Input::Work { commands: usize::MAX }, Input::Flush] {
                server.step(Now { time: self.now, node: &VIEW }, input, &mut effects);
            }
            for effect in effects {
                self.carry_out(effect);
            }
        }
    }

    fn carry_out(&mut self, effect: Effect<(), ()>) {
        match effect {
            Effect::Request(to, request) => {
                self.inputs.push_back((to.number(), Input::Request((), request)));
            }
            Effect::Respond((), response) => {
                self.inputs.push_back((FOLLOWER, Input::Response(response)));
            }
            Effect::Protocol(ProtocolInput::Submit(submissions)) => {
                for Submission { ticket, command } in submissions {
                    self.commit(&command, Some(ticket));
                }
            }
            _ => {}
        }
    }

    /// Lets the follower's protocol ask for a snapshot once in each election timeout. Returns whether
    /// the follower can save one within so many of them.
    fn converts_within(&mut self, timeouts: u32) -> bool {
        for _ in 0..timeouts {
            self.now = self.now + ELECTION_TIMEOUT;
            let cut = Cut { index: self.committed, term: 1, membership: VIEW.membership() };
            self.run(FOLLOWER, Input::Protocol(vec![ProtocolOutput::TakeSnapshot(cut)]));
            self.run(LEADER, Input::Tick);
            self.run(FOLLOWER, Input::Tick);
        }
        self.servers.iter().all(|server| server.replica().is_saveable())
    }
}

/// Checks that the conversion ends after the leader's wait.
fn check_conversion(lost_program: Program) {
    let mut survivors = Survivors::new(lost_program);
    assert!(!survivors.converts_within(29), "the leader waits for 30 election timeouts");
    assert!(survivors.converts_within(5));
}

// Goal: the conversion ends although the follower itself sees no member that holds it back.
// Otherwise Multi-Paxos could never replace the lost member.
#[test]
fn updated_member_is_lost() {
    check_conversion(converting());
}

// Goal: the conversion ends although only the follower knows that all members have a later framework.
#[test]
fn outdated_member_is_lost() {
    check_conversion(Program::former(1, &[]));
}
