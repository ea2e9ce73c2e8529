//! Groups with bank accounts, and a transaction whose coordinator runs step by step.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Cx, ForKey, GroupId, Index, Interface, Keyed, StateMachine, Time, WallTime,
    codec::{Decode, Encode},
    internal::{Checks, check_coordinator, check_replica},
    replica::{GroupCommand, Rejection, Replica, Reply, Versions},
    transaction::{
        Action, Answer, Call, Coordinator, Decision, Effect, Event, Participant, Recovery, Role,
        TransactionCommand, TransactionId, TransactionQuery, Verdict, Vote,
    },
};
use serde::{Deserialize, Serialize};

use crate::{bug, kv};

pub(crate) const NOON: WallTime = WallTime(43_200_000);
/// When the transactions of these tests expire.
pub(crate) const EXPIRES: WallTime = WallTime(43_210_000);
pub(crate) const LATER: WallTime = WallTime(43_210_001);
pub(crate) const MUCH_LATER: WallTime = WallTime(50_000_000);
pub(crate) const ID: TransactionId = TransactionId(7);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) balance: u64,
    /// The position in the log that the last command was told.
    pub(crate) changed_at: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Command {
    Deposit {
        amount: u64,
    },
    Withdraw {
        amount: u64,
    },
    /// Adds an amount. It cannot be part of a transaction.
    Credit {
        amount: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Query {
    Balance,
}

impl StateMachine for Account {
    type Command = Command;
    /// The new balance, or the balance that is too low.
    type Reply = Result<u64, u64>;
    type Query = Query;
    type Answer = u64;

    const INTERFACE: Interface = {
        const fn operation(name: &'static str) -> consensus_core::Operation {
            consensus_core::Operation { name, arguments: &[], doc: "" }
        }
        Interface {
            commands: &[operation("Deposit"), operation("Withdraw"), operation("Credit")],
            queries: &[],
        }
    };

    fn apply(&mut self, cx: &mut Cx, command: Command) -> Result<u64, u64> {
        self.changed_at = cx.index();
        let balance = match command {
            Command::Deposit { amount } | Command::Credit { amount } => self.balance + amount,
            Command::Withdraw { amount } => self.balance.checked_sub(amount).ok_or(self.balance)?,
        };
        self.balance = balance;
        Ok(balance)
    }

    fn answer(&self, Query::Balance: Query) -> u64 {
        self.balance
    }

    fn is_transactional(command: &str) -> bool {
        matches!(command, "Deposit" | "Withdraw")
    }

    fn refuses(reply: &Result<u64, u64>) -> bool {
        reply.is_err()
    }
}

pub(crate) fn encode<T: Serialize>(account: &str, operation: T) -> Bytes {
    kv::encode(&ForKey(account.to_owned(), operation))
}

pub(crate) fn deposit(account: &str, amount: u64) -> Call {
    Call::Command(encode(account, Command::Deposit { amount }))
}

pub(crate) fn withdraw(account: &str, amount: u64) -> Call {
    Call::Command(encode(account, Command::Withdraw { amount }))
}

pub(crate) fn query(account: &str) -> Bytes {
    encode(account, Query::Balance)
}

/// Returns replies to commands that have succeeded with these balances.
pub(crate) fn balances<const N: usize>(balances: [u64; N]) -> Vec<Bytes> {
    balances.map(|balance| kv::encode(&Ok::<u64, u64>(balance))).into()
}

/// A group with an account `a` that has 100, and an account `b` that has 0.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) replica: Replica<Keyed<Account>>,
    /// The time of the next entries.
    pub(crate) now: WallTime,
    /// The number of entries of transactions.
    pub(crate) entries: usize,
}

impl Group {
    pub(crate) fn new(id: u64) -> Self {
        Self::of_framework(id, Versions::known(1).framework)
    }

    /// Creates a group that uses this version of the framework.
    pub(crate) fn of_framework(id: u64, framework: u32) -> Self {
        let id = GroupId(id);
        let mut to = Versions::known(1);
        let replica = bug::replica(Replica::new(id));
        let mut group = Self { id, replica, now: NOON, entries: 0 };
        to.framework = framework;
        group.apply(kv::raise(to)).expect("raised");
        group.command("a", Command::Credit { amount: 100 }).expect("it is free");
        group
    }

    /// Lets the group use the versions of this build.
    pub(crate) fn raise(&mut self) {
        self.apply(kv::raise(Versions::known(1))).expect("it is raised");
    }

    /// Applies an entry, each under a new identity.
    pub(crate) fn apply(&mut self, command: Bytes) -> Reply {
        let reply = kv::apply_command(&mut self.replica, self.now, command);
        check_replica(&self.replica, Checks::CorrectProgram).unwrap();
        reply
    }

    pub(crate) fn command(&mut self, account: &str, command: Command) -> Reply {
        self.apply(encode(account, command))
    }

    pub(crate) fn try_transact(
        &mut self,
        command: TransactionCommand,
    ) -> Result<Answer, Rejection> {
        self.entries += 1;
        let reply = self.apply(GroupCommand::Transaction(command).encoded().into())?;
        Ok(Answer::decode_all(reply).expect("an answer"))
    }

    pub(crate) fn transact(&mut self, command: TransactionCommand) -> Answer {
        self.try_transact(command).expect("nothing is locked")
    }

    /// Asks for a vote. The request does not wait for locks.
    pub(crate) fn prepare(&mut self, id: TransactionId, calls: Vec<Call>) -> Answer {
        self.transact(prepare(id, calls, false))
    }

    pub(crate) fn finish(&mut self, id: TransactionId, decision: Decision) -> Answer {
        self.transact(TransactionCommand::Finish { id, decision })
    }

    pub(crate) fn resolve(&mut self, id: TransactionId) -> Option<Decision> {
        match self.transact(TransactionCommand::Resolve { id, expires: EXPIRES }) {
            Answer::Decided(decision) => decision,
            other => panic!("{other:?} is no decision"),
        }
    }

    /// Demands the decision, as a group with locks does.
    pub(crate) fn demand(&mut self, id: TransactionId) -> Result<Answer, Rejection> {
        let demand = GroupCommand::DemandDecision { id, expires: MUCH_LATER };
        let reply = self.apply(demand.encoded().into())?;
        Ok(Answer::decode_all(reply).expect("an answer"))
    }

    pub(crate) fn ask(&self, query: &TransactionQuery) -> Result<Answer, Rejection> {
        let reply = self.replica.query(&query.to_request())?;
        Ok(Answer::decode_all(reply).expect("an answer"))
    }

    /// Returns the balance that a caller is told.
    pub(crate) fn read(&self, account: &str) -> Result<u64, Rejection> {
        let reply = self.replica.query(&query(account))?;
        Ok(rmp_serde::from_slice(&reply).expect("a balance"))
    }

    /// Returns the balances of all accounts, whether they are locked or not.
    pub(crate) fn balances(&self) -> Vec<u64> {
        let balance =
            |name| self.replica.machine().states().get(name).map_or(0, |account| account.balance);
        vec![balance("a"), balance("b")]
    }

    /// Replaces the replica with one that is restored from its snapshot.
    pub(crate) fn restore(&mut self) {
        let mut saved = Vec::new();
        self.replica.save(&mut saved).expect("memory does not fail");
        let restored = Replica::restore(self.id, &mut saved.as_slice());
        self.replica = bug::replica(restored.expect("it was just saved"));
    }
}

/// Returns a request for a vote in a transaction whose home is group 9.
pub(crate) fn prepare(id: TransactionId, calls: Vec<Call>, waits: bool) -> TransactionCommand {
    prepare_for(GroupId(9), id, calls, waits)
}

pub(crate) fn prepare_for(
    home: GroupId,
    id: TransactionId,
    calls: Vec<Call>,
    waits: bool,
) -> TransactionCommand {
    TransactionCommand::Prepare { reports_time: false, id, home, expires: EXPIRES, waits, calls }
}

/// Returns a commit of a transaction without an idempotency key.
pub(crate) fn commit(
    id: TransactionId,
    calls: Vec<Call>,
    participants: Vec<Participant>,
) -> TransactionCommand {
    TransactionCommand::Commit {
        id,
        expires: EXPIRES,
        waits: false,
        key: None,
        calls,
        participants,
        replies: Bytes::new(),
        procedure: None,
    }
}

/// A part of a transaction: the position of its group, and what the group does.
pub(crate) type Part = (usize, Role, Vec<Call>);

/// A transaction with its groups. The last group is the home.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    pub(crate) groups: Vec<Group>,
    parts: Vec<Part>,
    coordinator: Coordinator,
    /// What the coordinator has requested.
    pub(crate) effects: VecDeque<Effect>,
    pub(crate) verdict: Option<Verdict>,
    pub(crate) messages: usize,
    read_at: Index,
    is_home_prepared: bool,
}

impl Run {
    pub(crate) fn new(groups: usize, parts: Vec<Part>) -> Self {
        let mut out = Vec::new();
        let roles = parts.iter().map(|(_, role, _)| *role).collect();
        let coordinator = Coordinator::start(roles, false, false, &mut out);
        Self {
            groups: (1..=groups as u64).map(Group::new).collect(),
            parts,
            coordinator,
            effects: out.into(),
            verdict: None,
            messages: 0,
            read_at: Index::ZERO,
            is_home_prepared: false,
        }
    }

    /// Transfers 30 from each of two groups to the home.
    pub(crate) fn transfer() -> Self {
        let pay = || vec![withdraw("a", 30)];
        let receive = vec![deposit("b", 60)];
        Self::new(
            3,
            vec![(0, Role::Group, pay()), (1, Role::Group, pay()), (2, Role::Home, receive)],
        )
    }

    pub(crate) fn home(&mut self) -> &mut Group {
        self.groups.last_mut().expect("there is a home")
    }

    pub(crate) fn is_done(&self) -> bool {
        self.coordinator.is_done()
    }

    /// Passes an event to the coordinator.
    pub(crate) fn on(&mut self, event: Event) {
        let mut out = Vec::new();
        self.coordinator.on_event(event, &mut out);
        check_coordinator(&self.coordinator).unwrap();
        self.effects.extend(out);
    }

    /// Carries out an effect, and returns the answer.
    pub(crate) fn carry_out(&mut self, effect: Effect) -> Option<Event> {
        if let Effect::Answer(verdict) = effect {
            self.verdict = Some(verdict);
            return None;
        }
        // Nobody waits for an answer to the order to abort or to forget.
        let is_answered = !matches!(effect, Effect::Finish(_, Decision::Abort) | Effect::Forget);
        self.messages += 1 + usize::from(is_answered);
        let home = self.groups.len() - 1;
        let part = |at: usize| self.parts[at].clone();
        let queries = |at: usize| -> Vec<Bytes> {
            let call = |call| match call {
                Call::Query(bytes) | Call::Command(bytes) => bytes,
            };
            part(at).2.into_iter().map(call).collect()
        };
        match effect {
            Effect::Read(at) => {
                let group = &self.groups[part(at).0];
                let answer = group.ask(&TransactionQuery::Read(queries(at)));
                self.read_at = group.replica.applied();
                Some(Event::Voted(at, vote(answer)))
            }
            Effect::Prepare { participant, waits } => {
                let (group, _, calls) = part(participant);
                self.is_home_prepared |= group == home;
                let prepare = prepare_for(self.groups[home].id, ID, calls, waits);
                Some(Event::Voted(participant, vote(self.groups[group].try_transact(prepare))))
            }
            Effect::Retime(_) => unreachable!("no call of these tests reads the time"),
            Effect::Check(at) => {
                let since = self.read_at;
                let queries = queries(at);
                let query = TransactionQuery::IsUnchanged { since, queries };
                let answer = self.groups[part(at).0].ask(&query);
                Some(Event::Checked(at, answer == Ok(Answer::IsUnchanged(true))))
            }
            Effect::Commit => {
                let commit = self.commit();
                Some(Event::Decided(vote(self.groups[home].try_transact(commit))))
            }
            Effect::Resolve => self.groups[home].resolve(ID).map(Event::Resolved),
            Effect::Finish(at, decision) => {
                self.groups[part(at).0].finish(ID, decision);
                Some(Event::Finished(at))
            }
            Effect::Forget => {
                self.groups[home].transact(TransactionCommand::Forget { ids: vec![ID] });
                None
            }
            Effect::Begin | Effect::Answer(_) => None,
        }
    }

    fn commit(&self) -> TransactionCommand {
        let others = self.parts.iter().filter(|(_, role, _)| *role == Role::Group);
        let others = others.map(|(at, ..)| Participant::Group(self.groups[*at].id));
        let home = self.parts.iter().find(|(_, role, _)| *role == Role::Home);
        let calls = home.filter(|_| !self.is_home_prepared).map(|(_, _, calls)| calls.clone());
        commit(ID, calls.unwrap_or_default(), others.collect())
    }

    /// Carries out the next effect, and tells the coordinator the answer.
    pub(crate) fn step(&mut self) -> Option<Effect> {
        let effect = self.effects.pop_front()?;
        if let Some(event) = self.carry_out(effect) {
            self.on(event);
        }
        Some(effect)
    }

    /// Runs until the coordinator requests an effect. That effect is not carried out.
    pub(crate) fn run_until(&mut self, is_it: impl Fn(&Effect) -> bool) {
        while self.effects.front().is_some_and(|effect| !is_it(effect)) {
            self.step();
        }
    }

    pub(crate) fn run(&mut self) -> Option<Verdict> {
        self.run_until(|_| false);
        self.verdict
    }

    /// Lets the leaders of all groups finish the transaction after its coordinator has failed.
    pub(crate) fn recover(&mut self) {
        self.effects.clear();
        let mut recoveries = vec![Recovery::default(); self.groups.len()];
        for second in 0..60 {
            let now = Time::after_start(Duration::from_secs(second));
            for (at, recovery) in recoveries.iter_mut().enumerate() {
                let unfinished: Vec<_> = self.groups[at].replica.unfinished().collect();
                for action in recovery.due_actions(now, unfinished.into_iter()) {
                    self.act(at, action);
                }
            }
            for group in self.groups.iter_mut() {
                group.now = group.now + Duration::from_secs(1);
            }
        }
    }

    fn act(&mut self, at: usize, action: Action) {
        let place = |id: GroupId| self.groups.iter().position(|group| group.id == id);
        match action {
            Action::Resolve { id, home, .. } => {
                let home = place(home).expect("the home is there");
                if let Some(decision) = self.groups[home].resolve(id) {
                    self.groups[at].finish(id, decision);
                }
            }
            Action::Override { id, decision } => {
                self.groups[at].transact(TransactionCommand::Override { id, decision });
            }
            Action::Finish { id, participants } => {
                for participant in participants {
                    let Participant::Group(group) = participant else { continue };
                    let group = self.groups.iter_mut().find(|candidate| candidate.id == group);
                    group.expect("it is there").finish(id, Decision::Commit);
                }
                self.groups[at].transact(TransactionCommand::Forget { ids: vec![id] });
            }
        }
    }

    /// Returns the balances of all groups. They must have finished the transaction.
    pub(crate) fn balances(&self) -> Vec<Vec<u64>> {
        for group in &self.groups {
            let unfinished: Vec<_> = group.replica.unfinished().collect();
            assert_eq!(unfinished, [], "{:?}", group.id);
            assert!(!group.replica.has_locks(), "{:?}", group.id);
        }
        self.groups.iter().map(Group::balances).collect()
    }
}

/// Returns the vote that an answer means.
pub(crate) fn vote(answer: Result<Answer, Rejection>) -> Vote {
    match answer {
        Ok(Answer::Accepted { .. }) => Vote::Yes,
        Ok(Answer::Locked { .. }) | Err(Rejection::Locked) => Vote::Conflict,
        Ok(Answer::Expired) => Vote::Expired,
        Ok(_) | Err(_) => Vote::No,
    }
}
