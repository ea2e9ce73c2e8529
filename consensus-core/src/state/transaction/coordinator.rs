//! The coordinator of one transaction: two-phase commit with presumed abort (Mohan, Lindsay and
//! Obermarck, "Transaction management in the R* distributed database management system", 1986).
//!
//! The coordinator has no durable state. The decision is stored by the home, which is a replicated
//! group. If the coordinator fails, the leaders of the groups finish the transaction
//! ([`Recovery`](super::Recovery)).
//!
//! # Locks
//!
//! The host lists the participants in an order that is the same for all transactions: services,
//! then groups by id. A request waits for a lock only if all locks that the transaction holds come
//! earlier in this order, so transactions never wait for each other in a cycle. If more than one
//! participant besides the home must lock something, they are first asked at the same time, without
//! waiting. If that fails, the transaction is repeated in order.
//!
//! The home is asked last, and is usually the last group that changes. A transaction without
//! readers may have an earlier home ([`BusyKeys`](super::BusyKeys)). Its commit then must not wait
//! for a lock, apart from a moment in the leader's [`LockQueue`](super::LockQueue).
//!
//! # Time
//!
//! Each group tries its calls at the time of its own log. If the calls of several groups read that
//! time, the home prepares too, and then all vote again, at the latest of their times.

use super::command::Decision;

/// What a participant does in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It is a service with locks of its own. It always waits for them.
    Service,
    /// It is a group that changes.
    Group,
    /// It is the group that stores the decision, and it has calls, too.
    Home,
    /// It is the procedure at the home, which is never prepared. Other calls to the same group are a
    /// participant of their own.
    Procedure,
    /// It is a group that is only read.
    Reader,
}

/// The answer of a participant to a request of the first phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vote {
    /// It has prepared its branch, or answered its queries.
    Yes,
    /// It refuses.
    No,
    /// Another transaction has locked or changed what it uses.
    Conflict,
    /// The transaction has expired.
    Expired,
    /// There is no answer. It may have prepared its branch.
    Lost,
}

/// An event for the coordinator. Participants are numbered from 0, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The home has noted that a transaction with an idempotency key begins.
    Begun,
    /// A participant has voted.
    Voted(usize, Vote),
    /// Whether what a reader has answered is unchanged.
    Checked(usize, bool),
    /// The home has answered the request to commit.
    Decided(Vote),
    /// The home has answered what it has decided.
    Resolved(Decision),
    /// A participant has carried out the decision.
    Finished(usize),
    /// The caller waits no longer.
    Deadline,
}

/// A request of the coordinator to its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Tell the home that a transaction with an idempotency key begins.
    Begin,
    /// Ask a reader its queries.
    Read(usize),
    /// Ask a participant to prepare its branch.
    Prepare {
        /// The participant.
        participant: usize,
        /// Whether it waits for locks.
        waits: bool,
    },
    /// Ask a prepared group to vote again, unless its calls have seen the latest time or none.
    Retime(usize),
    /// Ask a reader whether its answers are unchanged.
    Check(usize),
    /// Ask the home to commit, and to store that.
    Commit,
    /// Ask the home what it has decided, until it answers.
    Resolve,
    /// Tell a participant the decision. It must be told to commit until it answers.
    Finish(usize, Decision),
    /// Tell the home that all participants have carried out the decision to commit.
    Forget,
    /// Answer the caller.
    Answer(Verdict),
}

/// The result of a transaction for its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is committed.
    Committed,
    /// It is committed, but the replies of the home are lost.
    CommittedWithoutReplies,
    /// A participant has refused, so nothing is applied. `None` is the home without calls.
    Refused(Option<usize>),
    /// Another transaction was in the way, so nothing is applied. It can be repeated.
    Conflict,
    /// A participant has not answered in time, so nothing is applied.
    TimedOut(Option<usize>),
    /// It has expired before it was committed, so nothing is applied.
    Expired,
    /// It may be committed.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    Idle,
    /// It was asked to prepare, and has not answered.
    Asked,
    /// It has voted yes, or may have.
    Ready,
    /// Its reads are being checked.
    Checking,
    /// It was told to commit, and has not answered.
    Committing,
    /// It needs nothing more.
    Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Beginning,
    Reading,
    Preparing,
    Checking,
    /// The home was asked to commit.
    Deciding,
    /// The home's answer is lost.
    Resolving,
    Committed,
    Aborted,
    /// The home's answer is lost, and no participant needs the decision.
    Unknown,
}

/// Whether the groups must agree on the time of their calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timing {
    /// At most one of them reads it.
    Separate,
    /// They must, once all are prepared.
    Shared,
    /// They were asked to.
    Retimed,
}

/// The coordinator of one transaction.
#[derive(Clone, Debug)]
pub struct Coordinator {
    pub(super) roles: Vec<Role>,
    pub(super) standings: Vec<Standing>,
    pub(super) phase: Phase,
    /// Whether groups are asked one after the other, and wait for locks.
    pub(super) is_ordered: bool,
    pub(super) is_answered: bool,
    pub(super) timing: Timing,
}

impl Coordinator {
    /// Starts a transaction. `is_ordered` is set if it is repeated after a conflict, and `is_keyed`
    /// if it must first announce its idempotency key with [`Effect::Begin`].
    pub fn start(
        roles: Vec<Role>,
        is_ordered: bool,
        is_keyed: bool,
        out: &mut Vec<Effect>,
    ) -> Self {
        let mut coordinator = Self {
            standings: vec![Standing::Idle; roles.len()],
            phase: Phase::Beginning,
            is_ordered,
            is_answered: false,
            timing: Timing::Separate,
            roles,
        };
        // A transaction that changes nothing has no home, and can be repeated.
        if is_keyed && !coordinator.only_reads() {
            out.push(Effect::Begin);
        } else {
            coordinator.read(out);
        }
        coordinator
    }

    /// Gives the calls of all groups one time. The transaction must change at least two of them.
    #[must_use]
    pub fn sharing_time(self) -> Self {
        Self { timing: Timing::Shared, ..self }
    }

    /// Returns whether the home prepares its branch. Otherwise it locks and commits with one entry.
    pub fn prepares_home(&self) -> bool {
        let has_procedure = self.roles.contains(&Role::Procedure);
        !has_procedure && (self.has_readers() || self.timing != Timing::Separate)
    }

    /// Returns whether nothing is left to do.
    pub fn is_done(&self) -> bool {
        let is_over = matches!(self.phase, Phase::Committed | Phase::Aborted | Phase::Unknown);
        let is_busy =
            |standing: &Standing| matches!(standing, Standing::Asked | Standing::Committing);
        is_over && !self.standings.iter().any(is_busy)
    }

    /// Returns whether the caller has its answer.
    pub fn is_answered(&self) -> bool {
        self.is_answered
    }

    /// Returns whether the request to commit may wait for the locks of the home.
    pub fn may_commit_wait(&self) -> bool {
        // The keys of a procedure are not known before it runs, so nothing can wait for them.
        if self.roles.contains(&Role::Procedure) {
            return false;
        }
        let mut from_home = self.roles.iter().skip_while(|role| **role != Role::Home);
        !from_home.any(|role| *role == Role::Group)
    }

    /// Handles an event.
    pub fn on_event(&mut self, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::Begun if self.phase == Phase::Beginning => self.read(out),
            Event::Voted(participant, vote) => self.on_vote(participant, vote, out),
            Event::Checked(participant, is_same) => self.on_checked(participant, is_same, out),
            Event::Decided(vote) if self.phase == Phase::Deciding => self.on_decided(vote, out),
            Event::Resolved(decision) if self.phase == Phase::Resolving => {
                self.on_resolved(decision, out);
            }
            Event::Finished(participant) => self.on_finished(participant, out),
            Event::Deadline => self.on_deadline(out),
            // Late answers.
            Event::Begun | Event::Decided(_) | Event::Resolved(_) => {}
        }
    }

    fn with_role(&self, role: Role) -> impl Iterator<Item = usize> + '_ {
        self.roles
            .iter()
            .enumerate()
            .filter(move |(_, assigned)| **assigned == role)
            .map(|(at, _)| at)
    }

    pub(super) fn has_readers(&self) -> bool {
        self.with_role(Role::Reader).next().is_some()
    }

    /// Returns whether the transaction changes nothing.
    fn only_reads(&self) -> bool {
        self.roles.iter().all(|role| *role == Role::Reader)
    }

    pub(super) fn set(&mut self, participant: usize, standing: Standing) {
        if let Some(place) = self.standings.get_mut(participant) {
            *place = standing;
        }
    }

    pub(super) fn is(&self, participant: usize, standing: Standing) -> bool {
        self.standings.get(participant) == Some(&standing)
    }

    /// Asks the readers. They may wait for locks, since the transaction holds none.
    fn read(&mut self, out: &mut Vec<Effect>) {
        self.phase = Phase::Reading;
        let readers: Vec<usize> = self.with_role(Role::Reader).collect();
        for reader in &readers {
            self.set(*reader, Standing::Asked);
            out.push(Effect::Read(*reader));
        }
        if readers.is_empty() {
            self.prepare(out);
        }
    }

    /// Asks the participants that come next to prepare their branches, or goes on if all have.
    fn prepare(&mut self, out: &mut Vec<Effect>) {
        if self.standings.contains(&Standing::Asked) {
            return;
        }
        self.phase = Phase::Preparing;
        let idle = |role| self.with_role(role).find(|at| self.is(*at, Standing::Idle));
        if let Some(service) = idle(Role::Service) {
            self.set(service, Standing::Asked);
            return out.push(Effect::Prepare { participant: service, waits: true });
        }
        let mut groups: Vec<usize> =
            self.with_role(Role::Group).filter(|at| self.is(*at, Standing::Idle)).collect();
        let count = self.with_role(Role::Group).count();
        if groups.is_empty() && self.prepares_home() {
            groups.extend(idle(Role::Home));
        }
        let is_one = self.is_ordered || count <= 1 || groups.iter().any(|at| self.is_home(*at));
        groups.truncate(if is_one { 1 } else { usize::MAX });
        if groups.is_empty() && self.timing == Timing::Shared {
            return self.retime(out);
        }
        if groups.is_empty() {
            return self.check(out);
        }
        let waits = is_one;
        for group in groups {
            self.set(group, Standing::Asked);
            out.push(Effect::Prepare { participant: group, waits });
        }
    }

    /// Asks all prepared groups to vote again. They hold their locks, so none of them waits.
    fn retime(&mut self, out: &mut Vec<Effect>) {
        self.timing = Timing::Retimed;
        let groups = Vec::from_iter(self.with_role(Role::Group).chain(self.with_role(Role::Home)));
        for group in groups {
            self.set(group, Standing::Asked);
            out.push(Effect::Retime(group));
        }
    }

    fn is_home(&self, participant: usize) -> bool {
        self.roles.get(participant) == Some(&Role::Home)
    }

    fn on_vote(&mut self, participant: usize, vote: Vote, out: &mut Vec<Effect>) {
        if !self.is(participant, Standing::Asked) {
            return;
        }
        if self.phase == Phase::Aborted {
            self.set(participant, Standing::Done);
            // It may have prepared its branch after it was told to abort.
            let may_be_prepared = matches!(vote, Vote::Yes | Vote::Lost);
            if may_be_prepared && self.roles.get(participant) != Some(&Role::Reader) {
                out.push(Effect::Finish(participant, Decision::Abort));
            }
            return;
        }
        let verdict = match vote {
            Vote::Yes => {
                self.set(participant, Standing::Ready);
                return self.prepare(out);
            }
            Vote::No => Verdict::Refused(Some(participant)),
            Vote::Conflict => Verdict::Conflict,
            Vote::Expired => Verdict::Expired,
            Vote::Lost => Verdict::TimedOut(Some(participant)),
        };
        // A participant whose vote is lost is told to abort, and is not asked again.
        let standing = if vote == Vote::Lost { Standing::Ready } else { Standing::Done };
        self.set(participant, standing);
        self.abort(verdict, out);
    }

    /// Checks that what was read is unchanged, now that everything else is locked.
    ///
    /// So there is a moment at which all reads were valid and all locks were held. If one group was
    /// read and nothing changes, its answer needs no check.
    pub(super) fn check(&mut self, out: &mut Vec<Effect>) {
        let readers: Vec<usize> = self.with_role(Role::Reader).collect();
        let needs_no_check = self.only_reads() && readers.len() <= 1;
        if readers.is_empty() || needs_no_check {
            return self.decide(out);
        }
        self.phase = Phase::Checking;
        for reader in readers {
            self.set(reader, Standing::Checking);
            out.push(Effect::Check(reader));
        }
    }

    fn on_checked(&mut self, participant: usize, is_same: bool, out: &mut Vec<Effect>) {
        if self.phase != Phase::Checking || !self.is(participant, Standing::Checking) {
            return;
        }
        self.set(participant, Standing::Done);
        if !is_same {
            self.abort(Verdict::Conflict, out);
        } else if !self.standings.contains(&Standing::Checking) {
            self.decide(out);
        }
    }

    /// Asks the home to commit. A transaction that changes nothing needs no decision.
    pub(super) fn decide(&mut self, out: &mut Vec<Effect>) {
        if self.only_reads() {
            return self.commit(Verdict::Committed, out);
        }
        self.phase = Phase::Deciding;
        out.push(Effect::Commit);
    }

    fn on_decided(&mut self, vote: Vote, out: &mut Vec<Effect>) {
        match vote {
            Vote::Yes => self.commit(Verdict::Committed, out),
            Vote::No => {
                let home = self.with_role(Role::Home).next();
                self.abort(Verdict::Refused(home), out);
            }
            Vote::Conflict => self.abort(Verdict::Conflict, out),
            Vote::Expired => self.abort(Verdict::Expired, out),
            // The home keeps no record if no other participant needs the decision.
            Vote::Lost if self.participants_in_doubt().is_empty() => {
                self.phase = Phase::Unknown;
                self.answer(Verdict::Unknown, out);
            }
            Vote::Lost => {
                self.phase = Phase::Resolving;
                out.push(Effect::Resolve);
            }
        }
    }

    fn on_resolved(&mut self, decision: Decision, out: &mut Vec<Effect>) {
        match decision {
            Decision::Commit => self.commit(Verdict::CommittedWithoutReplies, out),
            // The participants may have committed already, told by the leader of the home, which
            // then forgets the decision. In that case they ignore the order to abort.
            Decision::Abort => self.abort(Verdict::Unknown, out),
        }
    }

    /// Returns the participants besides the home that have voted yes, or may have.
    pub(super) fn participants_in_doubt(&self) -> Vec<usize> {
        let changes = |at: &usize| {
            matches!(self.roles.get(*at), Some(Role::Service | Role::Group))
                && (self.is(*at, Standing::Ready) || self.is(*at, Standing::Asked))
        };
        (0..self.roles.len()).filter(changes).collect()
    }

    fn commit(&mut self, verdict: Verdict, out: &mut Vec<Effect>) {
        self.phase = Phase::Committed;
        self.answer(verdict, out);
        let in_doubt = self.participants_in_doubt();
        for participant in &in_doubt {
            self.set(*participant, Standing::Committing);
            out.push(Effect::Finish(*participant, Decision::Commit));
        }
    }

    /// Tells all participants that may have prepared a branch to abort. Nobody waits for their
    /// answers, and nothing is stored: a transaction without a decision counts as aborted.
    fn abort(&mut self, verdict: Verdict, out: &mut Vec<Effect>) {
        self.phase = Phase::Aborted;
        self.answer(verdict, out);
        let mut in_doubt = self.participants_in_doubt();
        in_doubt.extend(self.with_role(Role::Home).filter(|at| {
            self.prepares_home() && !self.is(*at, Standing::Idle) && !self.is(*at, Standing::Done)
        }));
        for participant in in_doubt {
            if self.is(participant, Standing::Ready) {
                self.set(participant, Standing::Done);
            }
            out.push(Effect::Finish(participant, Decision::Abort));
        }
    }

    fn on_finished(&mut self, participant: usize, out: &mut Vec<Effect>) {
        if self.phase != Phase::Committed || !self.is(participant, Standing::Committing) {
            return;
        }
        self.set(participant, Standing::Done);
        if !self.standings.contains(&Standing::Committing) {
            out.push(Effect::Forget);
        }
    }

    /// Ends the transaction, unless the home may have committed it.
    fn on_deadline(&mut self, out: &mut Vec<Effect>) {
        match self.phase {
            Phase::Beginning | Phase::Reading | Phase::Preparing | Phase::Checking => {
                let late = self.standings.iter().position(|standing| *standing == Standing::Asked);
                self.abort(Verdict::TimedOut(late), out);
            }
            Phase::Deciding | Phase::Resolving => self.answer(Verdict::Unknown, out),
            Phase::Committed | Phase::Aborted | Phase::Unknown => {}
        }
    }

    fn answer(&mut self, verdict: Verdict, out: &mut Vec<Effect>) {
        if !std::mem::replace(&mut self.is_answered, true) {
            out.push(Effect::Answer(verdict));
        }
    }
}
