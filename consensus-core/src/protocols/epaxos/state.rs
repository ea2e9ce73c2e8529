//! The state of a replica, and the part that each input goes to.

use std::{collections::VecDeque, error::Error, time::Duration};

use super::{
    Control, EPaxos, Message, Record, VOTERS_MAX,
    catching_up::CatchUp,
    changes::Changes,
    coordinator::Attempts,
    epochs::{Epoch, EpochProgress},
    executor::Executor,
    instance::{Footprint, Id, IdSet, Instances, Phase, Rank, Slot},
    message::{Body, Fact},
    mutant::Mutant,
    peers::Peers,
    proposals::Proposals,
    reads::Reads,
    snapshots::Snapshots,
};
use crate::{
    base::{bug_switch::Bugs, time::Time},
    contract::{
        error::{RecoverError, SubmitError},
        log::{Decided, Index},
        membership::{Membership, Parts, voters::NodeId},
        process::{Address, Effect, Effects, Input, RoleId, Status, Token},
    },
    protocols::{
        leadership::{Confirmed, check_timing},
        log_protocol::LogConfig,
    },
};

pub(super) type Out = Effects<EPaxos>;

/// The configuration of a replica, from [`configure`](crate::LogProtocol::configure).
#[derive(Clone, Debug)]
pub struct Config {
    pub(super) log: LogConfig,
    pub(super) epoch: Epoch,
    /// The members, in the order of their ranks.
    ranked: Vec<NodeId>,
    /// The rank of this node; the number of members if it is not a member.
    pub(super) me: Rank,
    pub(super) bugs: Bugs<Mutant>,
}

impl Config {
    /// Checks that EPaxos supports these settings, and returns the configuration of the first epoch.
    pub(super) fn new(log: &LogConfig) -> Result<Self, Box<dyn Error + Send + Sync>> {
        check_timing(log.election_timeout, log.heartbeat)?;
        let voters = Vec::from_iter(log.membership.voters().voters());
        if voters.len() > VOTERS_MAX {
            return Err(format!(
                "epaxos has at most {VOTERS_MAX} nodes, not {}; use fewer, or raft",
                voters.len()
            )
            .into());
        }
        if log.membership.is_member(log.id) && !log.membership.is_voter(log.id) {
            return Err(
                "epaxos has no learners; `promote` or `remove` them first, or use raft".into()
            );
        }
        // A learner may have joined the cluster just before the group's first members were fixed.
        // The voters begin without it, since that choice cannot be made again.
        let parts = Parts { learners: Default::default(), ..log.membership.parts().clone() };
        let epoch = Epoch { number: 0, start: Index::ZERO, members: Membership::of(parts) };
        Ok(Self::with_ranks(log, epoch, Bugs::default()))
    }

    /// Returns the same settings for another epoch.
    pub(super) fn in_epoch(&self, epoch: Epoch) -> Self {
        Self::with_ranks(&self.log, epoch, self.bugs)
    }

    /// Returns the same settings and epoch for another node.
    pub(super) fn of(&self, node: NodeId) -> Self {
        let log = LogConfig { id: node, ..self.log.clone() };
        Self::with_ranks(&log, self.epoch.clone(), self.bugs)
    }

    /// Gives each member its rank, by which instance ids and dependency vectors name it.
    fn with_ranks(log: &LogConfig, epoch: Epoch, bugs: Bugs<Mutant>) -> Self {
        let voters = epoch.members.voters();
        let outgoing = epoch.members.outgoing().voters().filter(|node| !voters.is_voter(*node));
        let ranked = Vec::from_iter(voters.voters().chain(outgoing));
        let me = ranked.iter().take_while(|member| **member != log.id).count() as Rank;
        Self { log: log.clone(), epoch, ranked, me, bugs }
    }

    pub(super) fn members(&self) -> &Membership {
        &self.epoch.members
    }

    /// Tells whether this node votes in its epoch.
    pub(super) fn is_voter(&self) -> bool {
        self.me < self.count()
    }

    /// Returns the number of voters.
    pub(super) fn count(&self) -> Rank {
        self.members().voters().voters().len() as Rank
    }

    pub(super) fn node(&self, rank: Rank) -> Option<NodeId> {
        self.ranked.get(usize::from(rank)).copied()
    }

    pub(super) fn rank(&self, node: NodeId) -> Option<Rank> {
        let position = self.ranked.iter().position(|member| *member == node)?;
        Some(position as Rank)
    }

    pub(super) fn others(&self) -> impl Iterator<Item = Rank> + use<> {
        let me = self.me;
        (0..self.count()).filter(move |rank| *rank != me)
    }

    /// Returns a majority: the paper's n - f.
    pub(super) fn quorum(&self) -> usize {
        usize::from(self.count()) / 2 + 1
    }

    /// Returns how many nodes the fast path can do without: the largest e up to f with
    /// n >= 2e + f - 1.
    pub(super) fn spared(&self) -> usize {
        let tolerated_failures = usize::from(self.count()).saturating_sub(self.quorum());
        tolerated_failures.min(self.quorum().div_ceil(2))
    }

    /// Returns the time after which a silent node counts as down.
    pub(super) fn timeout(&self) -> Duration {
        self.log.election_timeout
    }
}

/// The state of a replica.
#[derive(Clone, Debug)]
pub struct State {
    pub(super) config: Config,
    /// The time of this step.
    pub(super) now: Time,
    pub(super) instances: Instances,
    pub(super) attempts: Attempts,
    pub(super) proposals: Proposals,
    pub(super) peers: Peers,
    pub(super) reads: Reads,
    pub(super) confirmed: Option<Confirmed>,
    pub(super) snapshots: Snapshots,
    pub(super) catch_up: CatchUp,
    pub(super) changes: Changes,
    pub(super) epoch_progress: EpochProgress,

    pub(super) executor: Executor,
    pub(super) executed: IdSet,
    /// The index of the last executed command.
    pub(super) index: Index,
    pub(super) barrier: LastBarrier,
    /// The members of the next epoch, once this replica has executed the stop.
    pub(super) next_members: Option<Membership>,

    /// The newest record.
    pub(super) persisting: Token,
    /// The newest durable record.
    pub(super) durable: Token,
    /// The instances that this node has decided, until their records are durable.
    pub(super) deciding: VecDeque<(Token, Id)>,
    /// Whether the disk is full.
    pub(super) is_full: bool,
    /// Whether too many entries wait to be applied.
    pub(super) is_behind: bool,
    /// How many of its own instances this process has committed.
    pub(super) own_commits: u64,
    /// How many of those took the fast path.
    pub(super) fast_commits: u64,
}

/// The last barrier that a replica has executed.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastBarrier {
    /// `None` until the epoch has executed a barrier.
    pub(super) id: Option<Id>,
    pub(super) index: Index,
}

impl State {
    /// Rebuilds a replica from the records in its journal.
    ///
    /// Execution is not journaled. It begins again at the last recorded snapshot, so the first step
    /// executes the commits after that snapshot once more.
    pub(super) fn restart(
        mut config: Config,
        now: Time,
        records: &mut dyn Iterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let mut instances = Instances::default();
        let mut snapshots = Snapshots::default();
        let mut last_token = Token::default();
        for (token, Record(fact)) in records {
            last_token = token;
            match *fact {
                Fact::Vote(id, vote, batch) => instances.write(token, id, vote, batch),
                Fact::Snapshot(base, floor) => {
                    snapshots.set_base(base);
                    instances.drop_all(floor);
                }
                Fact::SnapshotInEpoch(epoch, base, floor) => {
                    config = config.in_epoch(epoch);
                    snapshots.set_base(base);
                    instances.drop_all(floor);
                }
                Fact::Switch(epoch, base) => {
                    config = config.in_epoch(epoch);
                    instances = Instances::default();
                    snapshots = Snapshots::default();
                    snapshots.set_base(base);
                }
            }
        }
        // Commands are written no later than the first vote for them, and execution needs them.
        let lacks_commands = |slot: &Slot| slot.vote.dependencies.is_some() && slot.batch.is_none();
        if let Some(slot) = instances.slots.values().find(|slot| lacks_commands(slot)) {
            return Err(RecoverError::Contradiction {
                token: slot.token.0,
                reason: "a vote lacks its commands",
            });
        }
        let mut state = Self {
            instances,
            snapshots,
            persisting: last_token,
            durable: last_token,
            ..Self::blank(config, now)
        };
        state.snapshots.is_lost = !state.has_base_in_epoch();
        state.reset_executor();
        Ok(state)
    }

    /// Returns a replica that knows no instance and has no snapshot.
    pub(super) fn blank(config: Config, now: Time) -> Self {
        let mut epoch_progress = EpochProgress::default();
        epoch_progress.entered_at = now;
        let mut snapshots = Snapshots::default();
        // Only the first epoch begins with the empty state.
        snapshots.is_lost = config.epoch.number > 0;
        Self {
            now,
            instances: Instances::default(),
            attempts: Attempts::default(),
            proposals: Proposals::default(),
            peers: Peers::default(),
            reads: Reads::new(config.log.reads_from),
            confirmed: None,
            snapshots,
            catch_up: CatchUp::default(),
            changes: Changes::default(),
            epoch_progress,
            executor: Executor::default(),
            executed: IdSet::default(),
            index: Index::ZERO,
            barrier: LastBarrier { id: None, index: Index::ZERO },
            next_members: None,
            persisting: Token::default(),
            durable: Token::default(),
            deciding: VecDeque::new(),
            is_full: false,
            is_behind: false,
            own_commits: 0,
            fast_commits: 0,
            config,
        }
    }

    /// Returns how many of its own instances this process has committed on the fast path, and in
    /// all.
    pub fn paths(&self) -> [u64; 2] {
        [self.fast_commits, self.own_commits]
    }

    /// Describes this replica in the terms of a log with a leader, which all protocols share. The
    /// lowest serving node stands in for the leader, and each epoch is a term. An instance has no
    /// index until it is executed, so `last` counts one entry for each pending instance.
    pub(super) fn status(&self, role: &'static str) -> Status {
        Status {
            role,
            leader: self.peers.first_serving,
            term: self.config.epoch.number + 1,
            committed: self.index,
            last: Index(self.index.0 + self.executor.len() as u64),
            snapshot: self.snapshots.base.index,
            first: self.snapshots.base.index.next(),
            priority: self.config.log.priority,
            disk_stalls: self.disk_stalls() && !self.is_full,
            membership: self.config.members().clone(),
            ..Status::default()
        }
    }

    pub(super) fn has_bug(&self, mutant: Mutant) -> bool {
        self.config.bugs.has(mutant)
    }

    /// Handles one input, and then does all work that the input has unblocked.
    pub(super) fn step(&mut self, now: Time, input: Input<EPaxos>, out: &mut Out) {
        self.now = now;
        match input {
            Input::Tick => self.on_tick(out),
            Input::Receive { from, message } => self.on_receive(from, message, out),
            Input::Submit(submissions) => self.on_submit(submissions, out),
            Input::Persisted { upto } => self.on_persisted(upto, out),
            Input::Snapshot(report) => self.on_report(report, out),
            Input::Control(control) => self.on_control(control, out),
        }
        // Any input may have ended a wait, and each of these steps may end one for those below it.
        self.resume_recoveries(out);
        self.execute(out);
        self.answer_reads(out);
        self.use_barrier(out);
        self.propose(out);
    }

    /// Lets the instances be executed whose commits have become durable.
    fn on_persisted(&mut self, upto: Token, out: &mut Out) {
        self.durable = self.durable.max(upto);
        while let Some((_, id)) = self.deciding.pop_front_if(|(token, _)| *token <= upto) {
            self.pass_to_executor(id);
        }
        if let Some(base_record) = self.snapshots.record.take_if(|record| *record <= upto) {
            self.release_records(base_record, out);
            self.advance_epoch(out);
        }
    }

    /// Drops a message with impossible ids, or one that does not count in this epoch.
    fn on_receive(&mut self, from: NodeId, message: Message, out: &mut Out) {
        let is_plausible = message.body.is_plausible(self.config.count());
        if let Body::Announce(epoch, holds_snapshot) = &*message.body
            && is_plausible
        {
            self.on_announce(from, epoch, *holds_snapshot, out);
        } else if let Some(sender) = self.check_epoch(from, &message, out)
            && is_plausible
        {
            self.on_message(sender, *message.body, out);
        }
    }

    /// Passes a peer's message to its handler. While the disk is full or too many entries wait to
    /// be applied, requests and commits are dropped, since they would add records and entries.
    pub(super) fn on_message(&mut self, from: Rank, body: Body, out: &mut Out) {
        match body {
            // This node can take no more work. The sender repeats a request, and this node fetches
            // a missed commit later.
            Body::Request(..) | Body::Commit(..) if self.is_full || self.is_behind => {}
            Body::Request(id, ballot, request) => self.on_request(from, id, ballot, &request, out),
            Body::Reply(id, ballot, reply) => self.on_reply(from, id, ballot, reply, out),
            Body::Commit(id, dependencies, batch) => self.on_commit(id, dependencies, batch, out),
            Body::Waiting(id, votes) => self.on_waiting(id, votes),
            Body::Heartbeat(heartbeat) => self.on_heartbeat(from, heartbeat, out),
            Body::Read(number, footprints) => self.on_peer_read(from, number, &footprints, out),
            Body::ReadReply(number, vectors) => self.on_read_reply(from, number, &vectors),
            Body::Fetch(after, upto) => self.on_fetch(from, after, upto, out),
            Body::FetchReply => self.on_fetch_reply(out),
            Body::FindSnapshot(index) => self.on_find_snapshot(from, index, out),
            Body::FindSnapshotReply(checkpoint, id, parts) => {
                self.on_find_snapshot_reply(from, checkpoint, id, parts, out)
            }
            Body::FetchPart(snapshot, part) => self.on_fetch_part(from, snapshot, part, out),
            Body::FetchPartReply(snapshot, part, bytes) => {
                self.on_fetch_part_reply(from, snapshot, part, bytes, out)
            }
            Body::Trial => self.on_trial(from, out),
            Body::TrialReply(has_saved) => self.on_trial_reply(from, has_saved, out),
            Body::Sealed => self.on_sealed(from, out),
            // `on_receive` handles this one, since its sender may have no rank here.
            Body::Announce(..) => {}
        }
    }

    /// Handles a request or a notice from the host. Several of them change whether this node can
    /// commit or take calls, so `review_peers` then decides that again and reroutes the calls.
    fn on_control(&mut self, control: Control, out: &mut Out) {
        match control {
            Control::Read(reads) => return self.on_read(reads, out),
            Control::Admin(ticket) => {
                out.push(Effect::Answer { ticket, error: SubmitError::Unsupported })
            }
            Control::Change(ticket, change) => self.on_change(ticket, change, out),
            Control::Resign(ticket) => {
                self.peers.has_resigned = true;
                out.push(Effect::Done { ticket });
            }
            Control::StorageFull(is_full) => self.is_full = is_full,
            Control::Behind(is_behind) => self.is_behind = is_behind,
            Control::Stopped(is_stopped) => self.peers.is_stopped = is_stopped,
            Control::Presence(node, is_present) => self.on_presence(node, is_present, out),
            Control::TakeSnapshot => self.request_snapshot(out),
            Control::MakeRoom => self.make_room(out),
            Control::Recover(owner, counter) => {
                if let Some(owner) = self.config.rank(owner) {
                    self.recover(Id { owner, counter }, out);
                }
            }
        }
        self.review_peers(out);
    }

    pub(super) fn persist(&mut self, fact: Fact, out: &mut Out) -> Token {
        self.persisting = self.persisting.next();
        out.push(Effect::Persist { token: self.persisting, record: Record(fact.into()) });
        self.persisting
    }

    pub(super) fn send(&self, to: Rank, body: Body, out: &mut Out) {
        if let Some(node) = self.config.node(to) {
            self.send_to_node(node, body, out);
        }
    }

    /// Sends a message. The host holds back one about instances until all records so far are
    /// durable, so that no peer relies on a vote that a crash could erase (EPX-P03). `FetchReply`
    /// waits too, since it must not overtake the commits whose end it marks.
    pub(super) fn send_to_node(&self, node: NodeId, body: Body, out: &mut Out) {
        let is_about_instances = matches!(
            body,
            Body::Request(..) | Body::Reply(..) | Body::Commit(..) | Body::FetchReply
        );
        let must_wait = is_about_instances && self.persisting > self.durable;
        out.push(Effect::Send {
            to: Address { node, seat: RoleId::ONLY },
            message: Message { epoch: self.config.epoch.number, body: body.into() },
            after: must_wait.then_some(self.persisting),
        });
    }

    pub(super) fn broadcast(&self, body: &Body, out: &mut Out) {
        for to in self.config.others() {
            self.send(to, body.clone(), out);
        }
    }

    /// Resets execution to the snapshot, and gives all known instances to a new executor.
    ///
    /// It runs at a restart and when a peer's snapshot is restored. In both cases the state machine
    /// has exactly the snapshot's state, so all commits outside of it are still to be executed.
    pub(super) fn reset_executor(&mut self) {
        let base = &self.snapshots.base;
        self.index = base.index;
        self.barrier = LastBarrier { id: base.barrier, index: base.index };
        self.executed = base.executed.clone();
        self.next_members = base.next_members.clone();
        self.instances.highest = self.instances.highest.union(self.executed.highest());

        let bugs = self.config.bugs;
        self.executor = Executor::new(self.executed.clone(), bugs);

        // Own commits that are not durable yet are skipped. `on_persisted` passes them on later.
        let awaits_sync = |id: &Id| self.deciding.iter().any(|(_, decided)| decided == id);
        let mut committed = Vec::new();
        for (id, slot) in &self.instances.slots {
            if let Some(batch) = &slot.batch {
                self.executor.add(*id, batch.footprint);
            }
            if slot.vote.phase == Phase::Committed && !awaits_sync(id) {
                committed.push(*id);
            }
        }
        for id in committed {
            self.pass_to_executor(id);
        }
    }

    /// Tells the executor that an instance is committed, so that it runs after its dependencies.
    ///
    /// A commit whose dependencies are `None` is a Nop: a recovery has discarded its commands. It
    /// counts as executed at once. If the commands were this node's, they are proposed again.
    pub(super) fn pass_to_executor(&mut self, id: Id) {
        if self.executed.contains(id) {
            return;
        }
        match self.instances.vote(id).dependencies {
            Some(dependencies) => self.executor.commit(id, dependencies),
            // Replicas learn of a Nop at different points, so it gets no index.
            None => {
                self.executor.remove(id);
                self.executed.insert(id);
                self.propose_again(id);
            }
        }
    }

    /// Numbers the commands whose dependencies are all committed, and has them applied.
    ///
    /// A component is one instance, or several that depend on each other in a cycle. The state at a
    /// barrier is used after each component, since the next one would move past it. For the same
    /// reason, an epoch ends after the whole component that has its stop.
    pub(super) fn execute(&mut self, out: &mut Out) {
        // There is no state to apply commands to until a peer's snapshot has arrived.
        if self.snapshots.is_lost {
            return;
        }
        for component in self.executor.take_components() {
            if self.has_reached_stop() {
                return;
            }
            let mut decided = Vec::new();
            let mut bytes = 0;
            for id in component {
                bytes += self.execute_instance(id, &mut decided);
            }
            out.push(Effect::Apply(decided));
            self.schedule_snapshot(bytes);
            if self.has_reached_stop() {
                self.on_stop_executed(out);
            }
            self.use_barrier(out);
        }
    }

    /// Numbers the commands of an instance, and appends them to `decided`. Returns their size in
    /// bytes, which counts towards the next snapshot.
    fn execute_instance(&mut self, id: Id, decided: &mut Vec<Decided>) -> usize {
        let batch = self.instances.batch(id).expect("a vote has its commands").clone();
        // Only the node that proposed the commands has tickets, which lead replies to the callers.
        let mut tickets = self.take_tickets(id).into_iter();
        let mut append = |command| {
            self.index = self.index.next();
            decided.push(Decided { index: self.index, command, ticket: tickets.next() });
        };
        for command in batch.commands.iter() {
            append(Some(command.clone()));
        }
        if batch.commands.is_empty() {
            // A barrier without commands gets an index too.
            append(None);
        }
        // Snapshots and reads of the whole state are possible only while `index` is at a barrier.
        if batch.footprint == Footprint::All {
            self.barrier = LastBarrier { id: Some(id), index: self.index };
        }
        // Of two stops in one component, the first counts. It is the same one on all replicas.
        let may_stop = self.next_members.is_none();
        if let Some(next_members) = &batch.next_members
            && may_stop
            && Epoch::can_run_with(next_members)
        {
            self.next_members = Some(next_members.clone());
        }
        self.executed.insert(id);
        batch.bytes()
    }

    /// Tells whether a barrier was executed last. All replicas pass through such a state.
    pub(super) fn is_at_barrier(&self) -> bool {
        self.barrier.index == self.index
    }

    /// At a barrier, answers the reads of the whole state and takes a snapshot if one is wanted.
    ///
    /// A barrier is ordered with every command, so all replicas have the same state there. Between
    /// barriers, they may execute the commands of different keys in different orders.
    fn use_barrier(&mut self, out: &mut Out) {
        if self.is_at_barrier() {
            for ticket in self.reads.at_barrier.drain(..) {
                out.push(Effect::ReadReady { ticket, at: self.index });
            }
            self.take_wanted_snapshot(out);
        }
    }
}
