//! Checks that a group owns the keys of a request, and applies the entries of a hand-over.

use std::{borrow::Cow, collections::BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    AnyState, Batch, EnvelopeRef, GroupCommand, Rejection, Replica, Reply, pages::ReadPage,
    side_tables::Removal, transaction_keys::FORMER_HOMES,
};
#[cfg(feature = "mutants")]
use crate::base::bug_switch::Bugs;
use crate::{
    base::{
        codec::{Decode, to_compact},
        time::WallTime,
    },
    contract::log::Index,
    state::{
        effects::{EffectCommand, EffectQuery, Staged},
        request::split_key,
        spans::{
            Action, Counters, Layout, Mutant, Ownership, Phase, Progress, Rules, Settlement, Span,
            Step,
        },
        transaction::{Call, Parts, TransactionCommand},
    },
};

/// How many keys one entry looks at when it frees data. Callers wait for so long.
const SWEPT_MAX: usize = 4_096;

/// How far these times may be apart. It allows for the entry's way from one log to the other.
const TIMES_APART_MS_MAX: u64 = 10_000;

/// What a replica of a region has for hand-overs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RegionState {
    pub(super) own: Ownership,
    /// What is added to the index that commands see.
    index_offset: u64,
    /// The pieces of a page that has not ended.
    pub(super) pieces: Vec<Bytes>,
    pub(super) staged: Staged,
    /// The time up to which a sweep has removed idempotency keys.
    #[serde(default, skip_serializing_if = "crate::state::fields::is_default")]
    keys_swept: WallTime,
    /// Only the replica from which the pages are read has it.
    #[serde(skip)]
    pub(super) changes: Option<Changes>,
}

/// The keys of a span that have changed since they were last read for a page.
#[derive(Clone, Debug)]
pub(super) struct Changes {
    pub(super) id: u64,
    pub(super) span: Span,
    pub(super) keys: BTreeSet<String>,
}

impl RegionState {
    /// Creates the state of a region that owns what `own` says, and holds no data of a hand-over.
    pub(super) fn new(own: Ownership) -> Box<Self> {
        Box::new(Self {
            own,
            index_offset: 0,
            pieces: Vec::new(),
            staged: Staged::default(),
            keys_swept: WallTime::default(),
            changes: None,
        })
    }
}

/// Calls `read` with the key of the state that a command or query is for, if it is for one.
#[inline]
pub fn with_key_of<T>(request: &[u8], read: impl FnOnce(&[u8]) -> T) -> Option<T> {
    match split_key(request) {
        Some((key, _)) => Some(read(key)),
        None => inner_key(request).map(|key| read(&key)),
    }
}

/// Returns the key of the state that a command or query of the framework is for.
fn inner_key(request: &[u8]) -> Option<Vec<u8>> {
    let command = EffectCommand::in_request(request);
    if let Some(key) = command.as_ref().and_then(EffectCommand::deleted_key) {
        return Some(key.into());
    }
    match (command, EffectQuery::in_request(request)) {
        (Some(EffectCommand::CancelTimer { key, .. }), _)
        | (_, Some(EffectQuery::Events { key: Some(key), .. })) => Some(key.into()),
        (_, Some(EffectQuery::Log(query))) => Some(query.key.into()),
        (Some(EffectCommand::Fenced { command: inner, .. }), _)
        | (Some(EffectCommand::Complete { command: inner, .. }), _)
        | (_, Some(EffectQuery::WithCursor(inner))) => Some(split_key(&inner)?.0.into()),
        _ => None,
    }
}

/// Checks.
impl<S: AnyState + ?Sized> Replica<S> {
    /// Puts a known bug of the hand-over back, for tests that must find it.
    #[cfg(feature = "mutants")]
    pub fn set_range_bug(&mut self, bug: Mutant) {
        self.hand_over_bugs = Bugs::only(bug);
    }

    #[cfg(feature = "mutants")]
    pub(crate) fn hand_over_bugs(&self) -> Bugs<Mutant> {
        self.hand_over_bugs
    }

    /// Returns which keys the group owns, unless it takes all that it is sent.
    #[inline]
    pub fn ownership(&self) -> Option<&Ownership> {
        self.region.as_ref().map(|region| &region.own)
    }

    /// Returns the id of the last hand-over that has changed which keys the group owns.
    pub fn epoch(&self) -> u64 {
        self.ownership().map_or(0, |ownership| ownership.epoch)
    }

    pub(crate) fn layout(&self) -> Layout {
        self.ownership().map_or_else(|| Layout::first_of(self.state_type), |own| own.layout)
    }

    /// Returns whether the group is a region without a span.
    pub(super) fn owns_nothing(&self) -> bool {
        self.ownership().is_some_and(|ownership| ownership.span.is_none())
    }

    /// Returns the index that a command sees.
    #[inline]
    pub(super) fn seen_index(&self) -> Index {
        let offset_of_region = self.region.as_ref().map_or(0, |region| region.index_offset);
        Index(self.applied.0 + self.index_offset.max(offset_of_region))
    }

    /// Returns false while the versions must stay equal to those of another group.
    pub(crate) fn may_raise(&self) -> bool {
        self.ownership().is_none_or(|ownership| ownership.phase == Phase::Idle)
    }

    /// Checks that the group serves a key. `Locked` means that the request must wait.
    #[inline]
    pub(super) fn check_key(&self, key: &[u8], writes: bool) -> Result<(), Rejection> {
        let Some(ownership) = self.ownership() else { return Ok(()) };
        if !writes && self.hand_over_bugs.has(Mutant::MovedKeyRead) {
            return Ok(());
        }
        let writes = writes && !self.hand_over_bugs.has(Mutant::FrozenKeyChanged);
        ownership.layout.with_position(key, |position| ownership.check(position, writes))
    }

    /// Checks that the group serves all keys of a span.
    pub(super) fn check_span(&self, span: &Span, writes: bool) -> Result<(), Rejection> {
        let Some(ownership) = self.ownership() else { return Ok(()) };
        ownership.check_span(span, writes)
    }

    /// Checks the key of an encoded command or query of the user.
    #[inline]
    pub(super) fn check_operation(&self, operation: &[u8], writes: bool) -> Result<(), Rejection> {
        if self.region.is_none() {
            return Ok(());
        }
        let (key, _) = split_key(operation).ok_or(Rejection::Malformed)?;
        self.check_key(key, writes)
    }

    /// Checks the key of a command that is about to run, and notes that it changes.
    #[inline]
    pub(super) fn enter(&mut self, command: &[u8]) -> Result<(), Rejection> {
        self.check_operation(command, true)?;
        self.note_changed(command);
        self.note_for_observer(command, super::Cause::Call);
        Ok(())
    }

    /// Returns whether [`Self::enter`] has anything to do.
    #[inline]
    pub(super) fn looks_at_keys(&self) -> bool {
        self.region.is_some()
            || self.local.size_sample.is_some()
            || self.local.observation.is_some()
            || !self.local.pins.is_empty()
    }

    /// Notes that a command may change the state of its key.
    #[inline]
    fn note_changed(&mut self, command: &[u8]) {
        if !self.looks_at_keys() {
            return;
        }
        match split_key(command) {
            Some((key, _)) => self.note_changed_key(key),
            // The decoder also accepts encodings that our clients do not write.
            None => self.local.pins.end_all(),
        }
    }

    /// Notes that the state of a key is about to change. Pins must save it first. The sample from
    /// which the group's size is estimated must measure it again. If a hand-over is copying the key
    /// from this replica, a later page must carry it again.
    pub(super) fn note_changed_key(&mut self, key: &[u8]) {
        if !self.local.pins.is_empty() {
            self.save_for_pins(key);
        }
        if let Some(sample) = &mut self.local.size_sample {
            sample.note_change(key);
        }
        if let Some(RegionState { own, changes: Some(changes), .. }) = self.region.as_deref_mut()
            && own.layout.is_in(key, &changes.span)
        {
            changes.keys.insert(String::from_utf8_lossy(key).into_owned());
        }
    }

    /// Checks that the group serves the keys of a transaction's calls, and the idempotency key that
    /// the transaction claims, which belongs to a region as the key of a state does. `Locked` means
    /// that the entry must wait for a hand-over, and `Moved` that the caller must find the owner
    /// again.
    fn check_transaction_keys(&self, command: &TransactionCommand) -> Result<(), Rejection> {
        // A commit out of the order of locks must not wait for a hand-over. The hand-over waits for
        // other transactions, which may be waiting for this one in another group.
        let must_not_wait = matches!(command, TransactionCommand::Commit { waits: false, .. })
            && self.versions.allows_busy_homes();
        for Call::Command(operation) | Call::Query(operation) in command.calls() {
            match self.check_operation(operation, true) {
                Err(Rejection::Locked) if must_not_wait => return Err(Rejection::Moved),
                checked => checked?,
            }
        }
        match command {
            TransactionCommand::Begin { key, .. } => {
                let owner = self.scope_of(key).map(|(state, _)| state);
                owner.or_else(|| key.claimed()).map_or(Ok(()), |owner| self.check_key(owner, true))
            }
            TransactionCommand::Commit { .. } if self.owns_nothing() => Err(Rejection::Moved),
            // A commit gets `Moved` even for a frozen key. It must not wait for the hand-over,
            // which may itself be waiting for this transaction's locks.
            TransactionCommand::Commit { key: Some(key), .. } => match key.claimed() {
                Some(claimed) if self.check_key(claimed, true).is_err() => Err(Rejection::Moved),
                Some(_) | None => Ok(()),
            },
            _ => Ok(()),
        }
    }

    /// Checks that the group serves the keys of a transaction's entry that is about to be applied.
    /// It also notes those keys as changed, so that a running hand-over copies them again, and the
    /// estimate of the group's size measures them again.
    pub(super) fn enter_transaction(
        &mut self,
        command: &TransactionCommand,
    ) -> Result<(), Rejection> {
        if !self.looks_at_keys() {
            return Ok(());
        }
        self.check_transaction_keys(command)?;
        let is_copying = self.region.as_ref().is_some_and(|region| region.changes.is_some());
        if is_copying || self.local.size_sample.is_some() || !self.local.pins.is_empty() {
            // A commit also applies the calls that an earlier entry has prepared.
            let committed = self.tables.transactions.calls_committed_by(command);
            let calls = [command.calls(), committed].concat();
            for Call::Command(operation) | Call::Query(operation) in calls {
                self.note_changed(&operation);
            }
        }
        Ok(())
    }

    /// Returns whether some entries must wait for a hand-over.
    #[inline]
    pub(crate) fn holds_entries(&self) -> bool {
        self.ownership()
            .is_some_and(|ownership| matches!(ownership.phase, Phase::Frozen(_) | Phase::Loaded(_)))
    }

    /// Returns whether the leader should hold an entry back until a hand-over has gone on. That is
    /// so if its keys are frozen or not yet activated, since applying it would only answer
    /// `Locked`.
    pub(crate) fn must_hold(&self, entry: &Bytes) -> bool {
        let Some(command) = EnvelopeRef::command(entry) else { return false };
        // A batch is checked as it is applied, and runs up to its first key that is not served.
        if Batch::in_command(&command).is_some() {
            return false;
        }
        let checked = match with_key_of(&command, |key| self.check_key(key, true)) {
            Some(checked) => checked,
            // Entries of transactions and messages have no single key, and need their own checks.
            None => match GroupCommand::decode_all(command) {
                Ok(
                    GroupCommand::Transaction(command)
                    | GroupCommand::ScopedTransaction(command, _),
                ) => self.check_transaction_keys(&command),
                Ok(GroupCommand::Effect(command)) => self.check_effect_keys(&command),
                Ok(_) | Err(_) => Ok(()),
            },
        };
        checked == Err(Rejection::Locked)
    }

    /// Checks that the group may now write to the receivers of a delivery or of a dead letter. A
    /// delivery records its progress for a whole span of receivers, so the group must serve all of
    /// that span, which for `Deliver` is every key. Other entries have no key, or are checked key
    /// by key as they run.
    pub(super) fn check_effect_keys(&self, command: &EffectCommand) -> Result<(), Rejection> {
        match command {
            EffectCommand::Deliver { .. } => self.check_span(&Span::default(), true),
            EffectCommand::DeliverWithin { spans, .. } => self.check_span(&spans.receivers, true),
            // The other region of the hand-over would keep its copies, and lack the brake.
            EffectCommand::DropOutbox if self.holds_entries() => Err(Rejection::Locked),
            EffectCommand::RetryLetter(revision) | EffectCommand::DropLetter(revision) => {
                match self.tables.effects.dead_letters.find(*revision) {
                    Some(letter) => self.check_operation(letter.value(), true),
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the hand-over `id` has frozen its span, and no transaction has a lock in it.
    /// From then on its states cannot change, so the last page may be read.
    pub(crate) fn is_frozen_without_locks(&self, id: u64) -> bool {
        let Some(Ownership { layout, phase: Phase::Frozen(given), .. }) =
            self.ownership().filter(|ownership| ownership.last == id)
        else {
            return false;
        };
        !self.lock_table().has_where(&|key| layout.is_in(key.as_bytes(), &given.span))
            || self.hand_over_bugs.has(Mutant::LocksIgnored)
    }
}

/// Changes.
impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns what the receiver of a span adopts, or compares with its own.
    pub(crate) fn rules(&self) -> Rules {
        Rules {
            versions: self.versions,
            fields: self.fields.clone(),
            key_lifetime: self.key_lifetime,
            origin: self.tables.effects.numbers.origin,
            time: Some(self.now),
        }
    }

    /// Returns the numbers that must not go back for the keys of a span when that moves.
    pub(crate) fn counters(&self) -> Counters {
        Counters {
            index: self.seen_index().0,
            time: self.now,
            revision: self.tables.effects.counter(),
        }
    }

    /// Notes from now on which keys of a span change.
    pub(crate) fn note_changes(&mut self, id: u64, span: &Span) {
        if let Some(region) = &mut self.region
            && region.own.last == id
            && matches!(region.own.phase, Phase::Copying(_))
        {
            region.changes = Some(Changes { id, span: span.clone(), keys: BTreeSet::new() });
        }
    }

    /// Applies a log entry of a hand-over, and replies with the encoded `Progress` for the process
    /// that drives it. A late or repeated step leaves the ownership as it is. `page` is the decoded
    /// page if the step is a `Load` that carries the last piece of one.
    pub(super) fn execute_step(&mut self, step: Step, page: Option<ReadPage>) -> Reply {
        // Snapshots keep the ownership only from the framework's version with effects on, so
        // earlier steps are refused. `Expect` is exempt, since it gives a new region its versions.
        let is_too_early =
            !self.versions.has_effects() && !matches!(step.action, Action::Expect(..));
        if !self.state_type.is_family || is_too_early {
            return Err(Rejection::Malformed);
        }
        let counters = self.counters();
        let mut region =
            self.region.take().unwrap_or_else(|| RegionState::new(Ownership::before(&step)));
        let progress = match region.own.after(&step, counters) {
            None => region.own.without_effect(&step),
            Some(next) => self
                .take_step(&mut region, next, step.action, page)
                .unwrap_or_else(|reason| Progress::Failed(reason.to_owned())),
        };
        self.region = Some(region);
        let raised = self.counters();
        assert!(raised.index >= counters.index, "the index that commands see never falls");
        assert!(raised.time >= counters.time, "the time in the log never goes back");
        assert!(raised.revision >= counters.revision, "revisions never fall");
        Ok(to_compact(&progress))
    }

    /// Makes the changes to the replica's data that a step of a hand-over needs, and then makes
    /// `next` the ownership. The caller has checked that the step fits the phase. `page` is the
    /// page that a `Load` completes, if it completes one.
    ///
    /// `Partly` asks for the same step again, to free more data. An error is the reason to abort
    /// the hand-over, and leaves the ownership as it was.
    fn take_step(
        &mut self,
        region: &mut RegionState,
        mut next: Ownership,
        action: Action,
        page: Option<ReadPage>,
    ) -> Result<Progress, &'static str> {
        match action {
            Action::Begin(_) => {
                self.expire_keys();
                if self.tables.keys.contains(FORMER_HOMES) {
                    return Err("idempotency keys of an earlier release must first expire");
                }
            }
            // In a split, the receiver has no span yet, and adopts the rules of the giver.
            Action::Expect(_, rules) if next.span.is_none() => {
                self.fields = rules.fields;
                self.key_lifetime = rules.key_lifetime;
                self.tables.effects.numbers.origin = rules.origin;
                self.set_versions(rules.versions);
            }
            Action::Expect(_, rules) if rules.versions != self.versions => {
                return Err("the two regions use different versions; finish the update");
            }
            // The merged region gets the later time. For the keys of the other one, that jump would
            // fire timers early, and expire idempotency keys.
            Action::Expect(_, Rules { time: Some(time), .. })
                if time.0.abs_diff(self.now.0) > TIMES_APART_MS_MAX =>
            {
                return Err("the times in the logs of the two regions differ; see \
                            docs/failures.md#after-the-clocks-were-ahead");
            }
            Action::Load { piece, .. } => match page {
                Some(page) => self.store_page(region, page)?,
                None => region.pieces.push(piece),
            },
            Action::Release => {
                region.changes = None;
                self.tables.logs.end_copy();
                self.keep_only(&next, Removal::Release);
            }
            Action::Activate(counters) => self.activate(region, counters),
            Action::Abort => {
                region.changes = None;
                self.tables.logs.end_copy();
            }
            Action::Drop | Action::Discard => {
                region.pieces = Vec::new();
                region.staged = Staged::default();
                self.sweep(&mut next, &mut region.keys_swept, SWEPT_MAX);
            }
            Action::Own | Action::Expect(..) | Action::Freeze => {}
        }
        if next.epoch != region.own.epoch {
            // Streams and transactions that have read before this entry must ask again.
            self.tables.effects.next_revision();
            self.tables.transactions.note_change(&Parts::All, self.applied);
        }
        assert!(next.last >= region.own.last, "hand-overs happen in the order of their ids");
        region.own = next;
        let is_sweeping = matches!(region.own.phase, Phase::Sweeping(_));
        Ok(if is_sweeping { Progress::Partly } else { Progress::Done })
    }

    /// Prepares the target of a hand-over to serve the span that it has loaded. It raises its
    /// index, time and revision to at least the source's, so that none goes back for a moved key,
    /// and adds the staged events and messages to its own.
    fn activate(&mut self, region: &mut RegionState, Counters { index, time, revision }: Counters) {
        // The log's index cannot jump, so commands see it with an offset.
        region.index_offset = region.index_offset.max(index.saturating_sub(self.applied.0));
        self.raise(time, revision);
        for table in self.tables.each_mut() {
            table.activate(&region.own, &mut region.staged, self.versions);
        }
    }

    /// Lets all tables remove data outside the span of `kept`. Returns false if one of them has more
    /// to do. The tables after that one wait for the next call.
    fn keep_only(&mut self, kept: &Ownership, mut removal: Removal<'_>) -> bool {
        let mut tables = self.tables.each_mut().into_iter();
        tables.all(|table| table.keep_only(kept, &mut removal, self.versions))
    }

    /// Raises the time in the log and the counter of effects to at least these values.
    pub(super) fn raise(&mut self, time: WallTime, revision: u64) {
        self.now = self.now.max(time);
        self.tables.effects.numbers.counter = self.tables.effects.counter().max(revision);
    }

    /// Frees some of the data outside the group's span, which is left after the group has released
    /// a span or discarded a copy. It looks at about `limit` idempotency keys and `limit` states,
    /// so that one entry does not stall the group.
    ///
    /// Idempotency keys go first, and `keys_swept` is the time up to which they are done. States
    /// and timers follow, from the key in the phase on. Events go last, and the phase becomes
    /// `Idle`.
    fn sweep(&mut self, ownership: &mut Ownership, keys_swept: &mut WallTime, limit: usize) {
        let Phase::Sweeping(first) = &ownership.phase else { return };
        if !self.keep_only(ownership, Removal::BeforeStates { swept: keys_swept, limit }) {
            return;
        }
        let mut keys = self.keys_with_data(first);
        let examined = keys.by_ref().take(limit);
        let foreign: Vec<String> =
            examined.filter(|key| !ownership.owns(key)).map(Cow::into_owned).collect();
        let next = keys.next().map(Cow::into_owned);
        drop(keys);
        for key in &foreign {
            self.remove_key(key);
        }
        if next.is_none() {
            self.keep_only(ownership, Removal::AfterStates);
            *keys_swept = WallTime::default();
        }
        ownership.phase = next.map_or(Phase::Idle, Phase::Sweeping);
    }

    /// Gives a restored replica the span that `settlement` assigns to it in a new cluster, and
    /// removes all data that it does not keep. This ends any hand-over that was running when the
    /// replica was saved.
    pub fn settle(&mut self, settlement: &Settlement) {
        // A root that never had a hand-over keeps all of its keys.
        if self.region.is_none() && settlement.epoch == 0 {
            return;
        }
        // Snapshots of earlier versions could not keep the ownership.
        self.versions = self.versions.with_effects();
        // A loaded span may have been assigned to this copy, so its staged effects are taken over.
        // If it was not, they are removed again below.
        if let Some(mut region) = self.region.take() {
            self.activate(&mut region, Counters::default());
        }
        // One sweep without a limit removes all data that the copy does not keep.
        let mut kept = Ownership {
            span: settlement.kept.clone(),
            phase: Phase::Sweeping(String::new()),
            ..settlement.ownership()
        };
        self.keep_only(&kept, Removal::Restore(self.state_type));
        self.sweep(&mut kept, &mut WallTime::default(), usize::MAX);
        self.region = Some(RegionState::new(settlement.ownership()));
    }
}
