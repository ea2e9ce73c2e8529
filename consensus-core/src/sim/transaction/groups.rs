//! The groups of a run: a log, a replica, and the leader with its locks and its recovery.
//!
//! A log is a queue here: how groups agree on it is simulated elsewhere.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;

use super::{
    super::{
        failure::{Failure, Flaw},
        fault::Fault,
    },
    accounts::{Account, Accounts, Command},
    calls::{ACCOUNTS, Act, GROUPS, SERVICE, Step, name},
    requests::{Content, Message, Waiter},
    world::{COORDINATORS, REVIEW, SimEvent, World},
};
use crate::{
    codec::{Decode, Encode},
    log::{Decided, Index},
    mutation::Bugs,
    process::{GroupId, Submission, Ticket},
    replica::{Envelope, GroupCommand, Rejection, Replica, Reply, Versions},
    sorted::{SortedMap, SortedSet},
    state_machine::{Key, StateMachine},
    time::Time,
    transaction::{
        Action, Admission, Answer, Decision, LockQueue, Mutant, Participant, Parts, Recovery,
        TransactionCommand, TransactionId,
    },
};

/// How long a request waits for a lock before the leader refuses it. Then its client repeats it.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A group, or the service, which works like one.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) replica: Replica<Accounts>,
    /// The entries that are not committed, and when they will be.
    log: VecDeque<(Time, Submission)>,
    /// The requests to the present leader.
    requests: SortedMap<Ticket, u64>,
    last_ticket: u64,
    queue: LockQueue,
    recovery: Recovery,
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

impl Group {
    pub(super) fn new(group: usize, bugs: Bugs<Mutant>) -> Self {
        let replica = Replica::new(id_of(group)).with_versions(Versions::known(Account::VERSION));
        let part = |account| Parts::of_key(Some(Key::new(name(account))));
        Self {
            replica: replica.with_transaction_bugs(bugs),
            log: VecDeque::new(),
            requests: SortedMap::new(),
            last_ticket: 0,
            queue: LockQueue::default(),
            recovery: Recovery::default(),
            finishing: BTreeMap::new(),
            term: 0,
            fails_soon: false,
            leads_from: Time::ZERO,
            ahead: 0,
            parts: (0..ACCOUNTS).map(part).collect(),
        }
    }

    /// Tells whether nothing of a transaction is stored, locked or on its way into the log.
    pub(super) fn is_finished(&self) -> bool {
        self.replica.has_finished_all()
            && !self.replica.has_locks()
            && self.queue.is_empty()
            && self.log.is_empty()
    }

    /// Applies an entry that follows the last one.
    pub(super) fn apply(&mut self, entry: &Bytes) -> Option<Reply> {
        let index = self.replica.applied().next();
        self.replica.apply(&Decided { index, command: Some(entry.clone()), ticket: None })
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
            let (group, account) = (at / ACCOUNTS, at % ACCOUNTS);
            let step = Step { account, act: Act::Change(Command::Credit { amount }) };
            let to = (COORDINATORS + group, group);
            self.request(to, Content::Command(step.encoded()), Waiter::Nobody, Time::MAX);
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
        let entry = match message {
            Message::Entry(entry) => entry,
            Message::Query(query) => {
                let (reply, index) = (group.replica.query(&query), group.replica.applied());
                self.check_query(to, &query, &reply)?;
                self.transmit(SimEvent::Answer { request, reply, index });
                return Ok(());
            }
        };
        let command = match group.replica.check(&entry) {
            Ok(command) => command,
            Err(reason) => {
                let what = format!("group {to} refuses a valid request: {reason}");
                return Err(self.failure(Flaw::Invariant, what));
            }
        };
        let ahead = group.ahead;
        let entry = Envelope::stamped(entry, self.wall(ahead));
        let Some(group) = self.groups.get_mut(to) else { return Ok(()) };
        group.last_ticket += 1;
        let ticket = Ticket(group.last_ticket);
        group.requests.insert(ticket, request);
        let submission = Submission { ticket, command: entry.clone() };
        match group.queue.admit(&group.replica, command.as_ref(), submission, now) {
            Admission::Propose(submission) => self.propose(to, submission),
            Admission::Waits => self.check_waiting(to, &entry)?,
            Admission::Answered(ticket, answer) => {
                self.answer(to, ticket, Ok(answer.encoded().into()));
            }
            Admission::Refused(ticket) => self.answer(to, ticket, Err(Rejection::Locked)),
        }
        Ok(())
    }

    fn answer(&mut self, group: usize, ticket: Ticket, reply: Reply) {
        let Some(group) = self.groups.get_mut(group) else { return };
        let index = group.replica.applied();
        if let Some(request) = group.requests.remove(&ticket) {
            self.transmit(SimEvent::Answer { request, reply, index });
        }
    }

    /// Puts an entry into the log. It is committed a little later.
    fn propose(&mut self, at: usize, submission: Submission) {
        let most = if self.has_faults() { 4_000 } else { 200 };
        let delay = self.random.between(Duration::from_micros(100), Duration::from_micros(most));
        let now = self.now;
        let Some(group) = self.groups.get_mut(at) else { return };
        let last = group.log.back().map_or(now, |(at, _)| *at);
        let committed = last.max(now + delay);
        group.log.push_back((committed, submission));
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
            && let Some((_, entry)) = group.log.pop_front_if(|(committed, _)| *committed <= now)
        {
            let reply = group.apply(&entry.command);
            group.queue.on_finished(entry.ticket);
            self.tally.entries += 1;
            self.check_entry(at, &entry.command, reply.as_ref())?;
            if let Some(reply) = reply {
                self.answer(at, entry.ticket, reply);
            }
        }
        let Some(group) = self.groups.get_mut(at) else { return Ok(()) };
        let ready = group.queue.take_ready(&group.replica);
        ready.into_iter().for_each(|submission| self.propose(at, submission));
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
        let (leads_from, ahead) = (self.now + pause, self.draw_ahead());
        let committed =
            leads_from + self.random.between(Duration::ZERO, Duration::from_millis(100));
        let kept = self.groups.get(at).map_or(0, |group| group.log.len() + 1);
        let kept = self.random.place(kept);
        let Some(group) = self.groups.get_mut(at) else { return };
        group.log.truncate(kept);
        group.log.iter_mut().for_each(|(at, _)| *at = committed);
        group.queue.clear();
        group.recovery.clear();
        group.requests.clear();
        group.finishing.clear();
        group.term += 1;
        (group.leads_from, group.ahead) = (leads_from, ahead);
        self.schedule(committed, SimEvent::Apply { group: at });
        self.forget_requests(|waiter| matches!(waiter, Waiter::Leader(duty) if duty.group == at));
    }

    /// Replaces a group's replica with one that is restored from its snapshot.
    pub(super) fn restore(&mut self, at: usize) -> Result<(), Failure> {
        let bugs = self.bugs;
        let Some(group) = self.groups.get_mut(at) else { return Ok(()) };
        let mut saved = Vec::new();
        let result = group.replica.save(&mut saved).map_err(|error| error.to_string());
        let restored = result.and_then(|()| {
            let restored = Replica::restore(id_of(at), &mut saved.as_slice());
            restored.map_err(|error| error.to_string())
        });
        match restored {
            Ok(restored) => {
                group.replica = restored.with_transaction_bugs(bugs);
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
    pub(super) fn on_review(&mut self, at: usize) {
        self.schedule(self.now + REVIEW, SimEvent::Review { group: at });
        let now = self.now;
        let Some(group) = self.groups.get_mut(at).filter(|group| now >= group.leads_from) else {
            return;
        };
        let expired = group.queue.take_expired(now, WAIT_MAX);
        let actions = group.recovery.due_actions(now, group.replica.unfinished());
        expired.into_iter().for_each(|ticket| self.answer(at, ticket, Err(Rejection::Locked)));
        actions.into_iter().for_each(|action| self.recover(at, action));
    }

    fn recover(&mut self, at: usize, action: Action) {
        let Some(group) = self.groups.get_mut(at) else { return };
        let (term, client) = (group.term, COORDINATORS + at);
        let until = self.now + Duration::from_secs(1);
        let (id, requests) = match action {
            Action::Resolve { id, home, expires } => {
                let home = place_of(&Participant::Group(home));
                (id, vec![(None, home, TransactionCommand::Resolve { id, expires })])
            }
            Action::Override { id, decision } => {
                (id, vec![(None, at, TransactionCommand::Override { id, decision })])
            }
            Action::Finish { id, participants } => {
                let places: SortedSet<usize> = participants.iter().map(place_of).collect();
                let command = TransactionCommand::Finish { id, decision: Decision::Commit };
                group.finishing.insert(id, places.clone());
                (id, places.into_iter().map(|it| (Some(it), it, command.clone())).collect())
            }
        };
        for (participant, to, command) in requests {
            let waiter = Waiter::Leader(Duty { group: at, term, id, participant });
            self.request((client, to), content_of(command), waiter, until);
        }
    }

    pub(super) fn on_leaders_answer(&mut self, duty: Duty, reply: Option<(Reply, Index)>) {
        let Duty { group: at, term, id, participant } = duty;
        let Some(group) = self.groups.get_mut(at).filter(|group| group.term == term) else {
            return;
        };
        let answer = reply.and_then(|(reply, _)| Answer::decode_all(reply.ok()?).ok());
        let command = match (participant, answer) {
            (None, Some(Answer::Decided(Some(decision)))) => {
                TransactionCommand::Finish { id, decision }
            }
            (Some(participant), Some(Answer::Finished { .. })) => {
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
        let to = (COORDINATORS + at, at);
        self.request(to, content_of(command), Waiter::Nobody, self.now + Duration::from_secs(1));
    }
}

/// Returns an entry of a transaction as the content of a request.
pub(super) fn content_of(command: TransactionCommand) -> Content {
    Content::Command(GroupCommand::Transaction(command).encoded().into())
}
