//! The groups of a run: a log, and the server of the leader.
//!
//! A log is a queue here: how groups agree on it is simulated elsewhere.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;

use super::{
    accounts::{Account, Accounts, Command},
    calls::{ACCOUNTS, Act, GROUPS, SERVICE, Step, name},
    requests::{Content, Message, Waiter},
    world::{COORDINATORS, REVIEW, START, SimEvent, World},
};
use crate::{
    base::{
        bug_switch::Bugs,
        codec::{Decode, Encode},
        sorted::SortedSet,
        time::{Time, WallTime},
    },
    client::{self, Attempt, Attempted, Request, Response},
    contract::{
        log::{Decided, Index},
        membership::{Membership, voters::NodeId},
        process::{GroupId, Submission, Ticket},
        read::ReadLevel,
    },
    protocols::sim_hooks::fault::Fault,
    server::{self, Effect, Event, Input, NodeView, Now, ProtocolInput, ProtocolOutput},
    sim::{
        common::failure::{Failure, Flaw},
        node::host::{Server, ServerInput},
    },
    state::{
        parts::Key,
        replica::{
            AnyReplica, Body, ClockReading, Envelope, Reply, StateType, Versions,
            invariants::Checks,
        },
        state_machine::StateMachine,
        transaction::{
            Action, Answer, Mutant, Participant, Parts, TransactionCommand, TransactionId,
            scope::KeyTask,
        },
    },
};

/// The election timeout. A request waits half as long for a lock. Then its client repeats it.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The node of each server, and the sender of each request.
const NODE: NodeId = NodeId::new(1).expect("1 is an id");

/// The view of a leader that knows only its own wall clock.
struct OwnClock(WallTime);

impl NodeView for OwnClock {
    fn find_group(&self, _: &str, _: Option<&str>) -> Option<GroupId> {
        None
    }

    fn clocks(&self, _: Time) -> ClockReading {
        ClockReading { wall: self.0, steady: self.0 }
    }

    fn peer_clocks(&self) -> Vec<(NodeId, ClockReading, Time)> {
        Vec::new()
    }

    fn membership(&self) -> Membership {
        Membership::default()
    }

    fn is_present(&self, _: NodeId) -> bool {
        true
    }

    fn is_paused(&self) -> bool {
        false
    }
}

/// A group, or the service, which works like one.
pub(super) struct Group {
    pub(super) server: Server,
    /// The entries that are not committed: when they will be, and the present leader's tickets.
    log: VecDeque<(Time, Bytes, Option<Ticket>)>,
    /// The requests to the present leader by attempt: the client's number, and the query if any.
    requests: BTreeMap<Attempt, (u64, Option<Bytes>)>,
    /// The transactions that the leader finishes, and the participants that have not answered.
    finishing: BTreeMap<TransactionId, SortedSet<usize>>,
    /// How often the leader has changed.
    pub(super) term: u64,
    /// Whether the leader fails as soon as it has put an entry into the log.
    fails_soon: bool,
    /// When the present leader begins to lead.
    leads_from: Time,
    /// How many milliseconds the leader's wall clock is ahead.
    pub(super) ahead: i64,
    /// The parts of the state, one for each account.
    pub(super) parts: Vec<Parts>,
}

/// A request of a leader that finishes a transaction.
#[derive(Clone, Copy, Debug)]
pub(super) struct Duty {
    group: usize,
    term: u64,
    id: TransactionId,
    /// The participant that is told to commit. `None` if the home is asked for the decision.
    participant: Option<usize>,
}

pub(super) fn id_of(group: usize) -> GroupId {
    GroupId(group as u64 + 1)
}

pub(super) fn participant(group: usize) -> Participant {
    match group {
        SERVICE => Participant::Service("bank".to_owned()),
        _ => Participant::Group(id_of(group)),
    }
}

fn place_of(participant: &Participant) -> usize {
    match participant {
        Participant::Group(id) => id.0.saturating_sub(1) as usize,
        Participant::Service(_) => SERVICE,
    }
}

impl<const LAZY: bool> World<LAZY> {
    /// Makes a group whose first entries have opened a session for each client.
    pub(super) fn new_group(group: usize, checks_invariants: bool, bugs: Bugs<Mutant>) -> Group {
        let mut replica = StateType::of::<Accounts>().replica(id_of(group));
        replica.set_versions(Versions::known(Account::VERSION));
        replica.set_transaction_bugs(bugs);
        let open = Bytes::from(Envelope { at: WallTime(START), body: Body::Open }.encoded());
        for _ in 0..COORDINATORS + GROUPS + 1 {
            replica.apply(&Decided {
                index: replica.applied().next(),
                command: Some(open.clone()),
                ticket: None,
            });
        }
        let part = |account| Parts::of_key(Some(Key::new(name(account))));
        let mut config = server::Config::new(NODE, id_of(group), TIMEOUT);
        config.checks = checks_invariants.then_some(Checks::CorrectProgram);
        Group {
            server: Self::new_leader(config, replica),
            log: VecDeque::new(),
            requests: BTreeMap::new(),
            finishing: BTreeMap::new(),
            term: 0,
            fails_soon: false,
            leads_from: Time::ZERO,
            ahead: 0,
            parts: (0..ACCOUNTS).map(part).collect(),
        }
    }

    fn new_leader(config: server::Config, replica: Box<AnyReplica>) -> Server {
        let now = Now { time: Time::ZERO, node: &OwnClock(WallTime(START)) };
        let out = &mut Vec::new();
        let mut server = Server::new(config, replica, out);
        server.step(now, Input::Protocol(vec![ProtocolOutput::Route { leader: Some(NODE) }]), out);
        server.step(now, Input::Work { commands: 1 }, out);
        server
    }
}

impl Group {
    /// Tells whether nothing of a transaction is stored, locked or on its way into the log.
    pub(super) fn is_finished(&self) -> bool {
        self.server.replica().has_finished_all()
            && !self.server.replica().has_locks()
            && self.server.waiting_for_locks().is_none()
            && self.log.is_empty()
    }
}

impl<const LAZY: bool> World<LAZY> {
    /// Opens the clients' sessions, and pays an amount into each account.
    pub(super) fn fund(&mut self, amount: u64) {
        for group in 0..=GROUPS {
            let ahead = self.draw_ahead();
            if let Some(group) = self.groups.get_mut(group) {
                group.ahead = ahead;
            }
        }
        self.open_sessions();
        for at in 0..(GROUPS + 1) * ACCOUNTS {
            let group = at / ACCOUNTS;
            let account = at % ACCOUNTS;
            let step = Step { account, act: Act::Change(Command::Credit { amount }) };
            self.request(
                COORDINATORS + group,
                group,
                Content::Command(step.encoded()),
                Waiter::Nobody,
                Time::MAX,
            );
        }
    }

    /// Lets a message arrive at a group's leader.
    pub(super) fn on_arrive(
        &mut self,
        to: usize,
        request: u64,
        message: Message,
    ) -> Result<(), Failure> {
        let now = self.now;
        let Some(group) = self.groups.get_mut(to).filter(|group| now >= group.leads_from) else {
            return Ok(());
        };
        let (asked, query) = match message.clone() {
            Message::Entry(entry) => (Request::Propose(entry), None),
            Message::Query(query) => (
                Request::Query { query: query.clone(), level: ReadLevel::Linearizable },
                Some(query),
            ),
        };
        let attempt = Attempt(group.requests.last_key_value().map_or(0, |(last, _)| last.0 + 1));
        group.requests.insert(attempt, (request, query));
        let waiting = |group: &Group| group.server.waiting_for_locks().unwrap_or(0);
        let before = Some(waiting(group));
        self.serve(to, Input::Request(NODE, Attempted { attempt, request: asked }))?;
        match message {
            Message::Entry(entry) if self.groups.get(to).map(waiting) > before => {
                self.check_waiting(to, &entry)
            }
            Message::Entry(_) | Message::Query(_) => Ok(()),
        }
    }

    /// Passes an input to the server of a group's leader, and carries out the effects.
    fn serve(&mut self, at: usize, input: ServerInput) -> Result<(), Failure> {
        let clock = OwnClock(self.wall(self.groups.get(at).map_or(0, |group| group.ahead)));
        let now = Now { time: self.now, node: &clock };
        let mut out = Vec::new();
        let Some(group) = self.groups.get_mut(at) else { return Ok(()) };
        for input in [input, Input::Work { commands: 1 }, Input::Flush] {
            group.server.step(now, input, &mut out);
        }
        let index = group.server.replica().applied();
        for effect in out {
            match effect {
                Effect::Protocol(ProtocolInput::Submit(all)) => {
                    for proposal in all {
                        self.propose(at, proposal);
                    }
                }
                Effect::Protocol(ProtocolInput::Read(reads)) => {
                    let ready = reads
                        .iter()
                        .map(|read| ProtocolOutput::ReadReady { ticket: read.ticket, at: index });
                    self.serve(at, Input::Protocol(ready.collect()))?;
                }
                Effect::Respond(_, response) => self.respond(at, response, index)?,
                Effect::Recover(action) => self.recover(at, *action),
                Effect::Note(Event::Applied { entry, reply, .. }) => {
                    self.tally.entries += 1;
                    self.check_entry(at, &entry.command.unwrap_or_default(), reply.as_ref())?;
                }
                Effect::Note(Event::Unreadable(reason) | Event::Stopped(Some(reason))) => {
                    let what = format!("group {at} refuses a valid request: {reason}");
                    return Err(self.failure(Flaw::Invariant, what));
                }
                // The other effects are for peers, local callers, disks and operators.
                _ => {}
            }
        }
        Ok(())
    }

    fn respond(&mut self, at: usize, response: Response, index: Index) -> Result<(), Failure> {
        let asked =
            self.groups.get_mut(at).and_then(|group| group.requests.remove(&response.attempt));
        let Some((request, query)) = asked else { return Ok(()) };
        let reply = match response.result {
            Ok(answered) => Ok(answered.reply),
            Err(client::Failure::Rejected(rejection)) => Err(rejection),
            // The client sends the request again.
            Err(client::Failure::Refused(_)) => return Ok(()),
        };
        if let Some(query) = query {
            self.check_query(at, &query, &reply)?;
        }
        self.transmit(SimEvent::Answer { request, reply, index });
        Ok(())
    }

    /// Puts an entry into the log. It is committed a little later.
    fn propose(&mut self, at: usize, submission: Submission) {
        let most = if self.has_faults() { 4_000 } else { 200 };
        let delay = self.random.between(Duration::from_micros(100), Duration::from_micros(most));
        let now = self.now;
        let Some(group) = self.groups.get_mut(at) else { return };
        let last = group.log.back().map_or(now, |(at, ..)| *at);
        let committed = last.max(now + delay);
        group.log.push_back((committed, submission.command, Some(submission.ticket)));
        let fails = std::mem::take(&mut group.fails_soon);
        self.schedule(committed, SimEvent::Apply { group: at });
        if fails {
            self.schedule(now, SimEvent::ChangeLeader { group: at });
        }
    }

    /// Applies the entries that are committed by now.
    pub(super) fn on_apply(&mut self, at: usize) -> Result<(), Failure> {
        let now = self.now;
        while let Some(group) = self.groups.get_mut(at)
            && let Some((_, entry, ticket)) =
                group.log.pop_front_if(|(committed, ..)| *committed <= now)
        {
            let entry = Decided {
                index: group.server.replica().applied().next(),
                command: Some(entry),
                ticket,
            };
            self.serve(at, Input::Protocol(vec![ProtocolOutput::Apply(vec![entry].into_iter())]))?;
        }
        Ok(())
    }

    /// Makes another node the leader, once there are entries that are not committed. The new leader
    /// has some of them, and commits them while it accepts requests already.
    pub(super) fn change_leader(&mut self, at: usize) {
        if let Some(group) = self.groups.get_mut(at).filter(|group| group.log.is_empty()) {
            group.fails_soon = true;
            return;
        }
        self.note_fault(Fault::CrashBefore, at);
        let pause = self.random.between(Duration::ZERO, Duration::from_millis(600));
        let leads_from = self.now + pause;
        let ahead = self.draw_ahead();
        // Until then, the leader does not know the locks of these entries, and admits commands that
        // only the replica can hold back. Few commands would arrive within a shorter time.
        let committed = leads_from + self.random.between(Duration::ZERO, TIMEOUT / 2);
        let kept = self.groups.get(at).map_or(0, |group| group.log.len() + 1);
        let kept = self.random.place(kept);
        let Some(group) = self.groups.get_mut(at) else { return };
        group.log.truncate(kept);
        for (at, _, ticket) in &mut group.log {
            *at = committed;
            *ticket = None;
        }
        group.server = Self::new_leader(group.server.config().clone(), group.server.lend());
        group.requests.clear();
        group.finishing.clear();
        group.term += 1;
        group.leads_from = leads_from;
        group.ahead = ahead;
        self.schedule(committed, SimEvent::Apply { group: at });
        self.forget_requests(|waiter| matches!(waiter, Waiter::Leader(duty) if duty.group == at));
    }

    /// Replaces a group's replica with one that is restored from its snapshot.
    pub(super) fn restore(&mut self, at: usize) -> Result<(), Failure> {
        let bugs = self.bugs;
        let Some(group) = self.groups.get_mut(at) else { return Ok(()) };
        let mut saved = Vec::new();
        let mut restored = StateType::of::<Accounts>().replica(id_of(at));
        let result = group.server.replica().save(&mut saved).map_err(|error| error.to_string());
        match result
            .and_then(|()| restored.load(&mut saved.as_slice()).map_err(|error| error.to_string()))
        {
            Ok(()) => {
                restored.set_transaction_bugs(bugs);
                self.serve(at, Input::Restored(Ok(restored)))?;
                self.check_state(at)
            }
            Err(error) => {
                let what = format!("group {at} cannot be restored from its snapshot: {error}");
                Err(self.failure(Flaw::Durability, what))
            }
        }
    }

    // Recovery.

    /// Lets a leader do what is due at regular intervals.
    pub(super) fn on_review(&mut self, at: usize) -> Result<(), Failure> {
        self.schedule(self.now + REVIEW, SimEvent::Review { group: at });
        let is_due = |group: &Group| self.now >= group.leads_from && group.server.needs_ticks();
        if self.groups.get(at).is_some_and(is_due) { self.serve(at, Input::Tick) } else { Ok(()) }
    }

    fn recover(&mut self, at: usize, action: Action) {
        let Some(group) = self.groups.get_mut(at) else { return };
        let (id, to, command) = match action {
            Action::Resolve { id, home, expires } => {
                let home = place_of(&Participant::Group(home));
                (id, home, TransactionCommand::Resolve { id, expires })
            }
            Action::Override { id, decision } => {
                (id, at, TransactionCommand::Override { id, decision })
            }
            // The home first reads the replies that its decision may keep.
            Action::Finish { id, participants } => {
                group.finishing.insert(id, participants.iter().map(place_of).collect());
                (id, at, TransactionCommand::Resolve { id, expires: WallTime(u64::MAX) })
            }
        };
        let waiter = Waiter::Leader(Duty { group: at, term: group.term, id, participant: None });
        self.request_as_leader(at, to, content_of(&command, None), waiter);
    }

    fn request_as_leader(&mut self, at: usize, to: usize, content: Content, waiter: Waiter) {
        self.request(COORDINATORS + at, to, content, waiter, self.now + Duration::from_secs(1));
    }

    pub(super) fn on_leaders_answer(&mut self, duty: Duty, reply: Option<(Reply, Index)>) {
        let Duty { group: at, term, id, participant } = duty;
        let Some(group) = self.groups.get_mut(at).filter(|group| group.term == term) else {
            return;
        };
        let answer = reply.and_then(|(reply, _)| Answer::decode_all(reply.ok()?).ok());
        let Some((answer, task)) = answer.map(Answer::split_off_replies) else { return };
        let command = match (participant, answer) {
            (None, Answer::Decided(Some(decision))) => {
                let finish = TransactionCommand::Finish { id, decision };
                if let Some(open) = group.finishing.get(&id).cloned() {
                    for place in open {
                        let waiter = Waiter::Leader(Duty { participant: Some(place), ..duty });
                        self.request_as_leader(
                            at,
                            place,
                            content_of(&finish, task.as_ref()),
                            waiter,
                        );
                    }
                    return;
                }
                finish
            }
            (Some(participant), Answer::Finished { .. }) => {
                let Some(open) = group.finishing.get_mut(&id) else { return };
                open.remove(&participant);
                if !open.is_empty() {
                    return;
                }
                group.finishing.remove(&id);
                TransactionCommand::Forget { ids: vec![id] }
            }
            (_, _) => return,
        };
        self.tally.recovered += 1;
        self.request_as_leader(at, at, content_of(&command, task.as_ref()), Waiter::Nobody);
    }
}

/// Returns an entry of a transaction as the content of a request.
pub(super) fn content_of(command: &TransactionCommand, task: Option<&KeyTask>) -> Content {
    Content::Command(command.to_request_with(task))
}
