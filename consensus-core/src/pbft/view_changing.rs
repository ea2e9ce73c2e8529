//! The change of views: replicas tell what was prepared, and the next primary begins its view.

use std::time::Duration;

use super::{
    Pbft, Role,
    backup::Backup,
    message::{Message, NewView, PreparedProof, Signed, View, ViewChange},
    mutant::Mutant,
    new_view::Beginning,
    primary::Primary,
    record::Record,
    state::State,
};
use crate::{
    process::{Effects, Input, Token},
    role::{Next, Step},
    time::Time,
};

/// The longest wait for a view is the request timeout times two to this power: with the default, a
/// day and a half.
const DOUBLINGS_MAX: u32 = 16;

/// The role of a replica that has left its view and waits for the next one.
#[derive(Clone, Debug)]
pub struct ViewChanging {
    /// The time since when a quorum wants this view or a later one.
    since: Option<Time>,
}

impl ViewChanging {
    /// Leaves the view for `view`. The tick lets this replica begin the view at once if it is the
    /// primary, and the others wait for it.
    pub(super) fn start(state: &mut State, view: View, out: &mut Effects<Pbft>) -> Next<Pbft> {
        state.leave_view();
        state.view = view;
        state.failed_views += 1;
        let stable = state.stable.sequence();
        let prepared = state.slots.range(stable.next()..).filter_map(|(_, it)| it.prepared.clone());
        let prepared: Vec<PreparedProof> = match state.config.has_bug(Mutant::PreparedNotTold) {
            true => Vec::new(),
            false => prepared.collect(),
        };
        let change = ViewChange { view, stable: state.stable.clone(), prepared };
        let change = state.config.sign(change);
        let token = state.persist(Record::ViewChange(change.clone()), out);
        state.view_changes.insert(state.config.id(), change.clone());
        state.send_all(&Message::ViewChange(change), Some(token), out);
        Next::Redeliver(Self { since: None }.into(), Input::Tick)
    }

    /// Makes the role of a replica that was restarted while it waited.
    pub(super) fn resume() -> Self {
        Self { since: None }
    }

    /// Waits for the primary of this view, but only once it can begin (PBFT-P09).
    fn is_over(&mut self, state: &State, now: Time) -> bool {
        let wanted = state.view_changes.values().filter(|it| it.body.view >= state.view).count();
        if wanted < state.config.quorum() {
            self.since = None;
            return false;
        }
        let since = *self.since.get_or_insert(now);
        now.since(since) >= state.view_timeout()
    }
}

impl State {
    /// Returns how long to wait for the present view to begin, and in it for the oldest request. It
    /// doubles with each view in which nothing was executed, so it becomes long enough for any
    /// network.
    pub(super) fn view_timeout(&self) -> Duration {
        let doublings = self.failed_views.saturating_sub(1).min(DOUBLINGS_MAX);
        self.config.request_timeout * 2_u32.pow(doublings)
    }

    /// Handles that another replica leaves its view.
    pub(super) fn on_view_change(
        &mut self,
        change: Signed<ViewChange>,
        out: &mut Effects<Pbft>,
    ) -> Next<Pbft> {
        let known = self.view_changes.get(&change.signer).map(|known| known.body.view);
        let is_new = known.is_none_or(|known| change.body.view > known);
        let is_own = change.signer == self.config.id();
        if !is_new || is_own || !self.config.is_valid_view_change(&change) {
            return Next::Stay;
        }
        self.view_changes.insert(change.signer, change);
        match self.view_to_join() {
            Some(view) => ViewChanging::start(self, view, out),
            None => Next::Stay,
        }
    }

    /// Returns the view to which this replica must change, since a correct replica has: the lowest
    /// of those after its own (PBFT-P22).
    fn view_to_join(&self) -> Option<View> {
        let later = self.view_changes.values().map(|it| it.body.view).filter(|it| *it > self.view);
        let needed = match self.config.has_bug(Mutant::OneViewChangeJoined) {
            true => 1,
            false => self.config.one_correct(),
        };
        (later.clone().count() >= needed).then(|| later.min()).flatten()
    }

    /// Begins the view if this replica is its primary, and a quorum waits for it.
    fn begin_view(&mut self, now: Time, out: &mut Effects<Pbft>) -> Next<Pbft> {
        let view = self.view;
        if !self.is_primary() {
            return Next::Stay;
        }
        let changes = self.view_changes.values().filter(|change| change.body.view == view);
        let view_changes: Vec<_> = changes.cloned().collect();
        if view_changes.len() < self.config.quorum() {
            return Next::Stay;
        }
        let beginning = Beginning::of(&self.config, view, &view_changes);
        let pre_prepares = beginning.proposals.iter().map(|it| self.config.sign(*it)).collect();
        let new_view = self.config.sign(NewView { view, view_changes, pre_prepares });
        Next::Become(self.enter(now, (new_view, beginning), out))
    }

    /// Handles that the primary of a view begins it.
    pub(super) fn on_new_view(
        &mut self,
        now: Time,
        new_view: Signed<NewView>,
        out: &mut Effects<Pbft>,
    ) -> Next<Pbft> {
        let view = new_view.body.view;
        if view < self.view || view == self.view && self.has_begun() {
            return Next::Stay;
        }
        // An invalid message changes nothing: anyone could send it (PBFT-P12).
        let Some(beginning) = self.config.check_new_view(&new_view) else { return Next::Stay };
        Next::Become(self.enter(now, (new_view, beginning), out))
    }

    fn enter(
        &mut self,
        now: Time,
        (new_view, beginning): (Signed<NewView>, Beginning),
        out: &mut Effects<Pbft>,
    ) -> Role {
        let token = self.persist(Record::NewView(new_view.clone()), out);
        if new_view.signer == self.config.id() {
            self.send_all(&Message::NewView(new_view.clone()), Some(token), out);
        }
        self.on_stable_proof(beginning.stable, out);
        self.leave_view();
        let role = self.begin(&new_view, Some(token), out);
        self.requests.restart_timer();
        self.requests.watch(now);
        self.send_requests(out);
        role
    }

    /// Accepts the proposals with which a view begins, and returns this replica's role in it.
    pub(super) fn begin(
        &mut self,
        new_view: &Signed<NewView>,
        after: Option<Token>,
        out: &mut Effects<Pbft>,
    ) -> Role {
        let NewView { view, view_changes, pre_prepares } = &new_view.body;
        self.view = *view;
        self.new_view = Some(new_view.clone());
        self.view_changes.retain(|_, change| change.body.view > *view);
        for proposed in pre_prepares {
            self.accept(proposed, after, out);
        }
        if !self.is_primary() {
            return Backup::new().into();
        }
        let stable = view_changes.iter().map(|it| it.body.stable.sequence()).max();
        let last = pre_prepares.last().map(|proposed| proposed.body.sequence);
        Primary::new(last.max(stable).unwrap_or_default()).into()
    }
}

impl Step<Pbft> for ViewChanging {
    fn name(&self) -> &'static str {
        "view change"
    }

    fn step(
        &mut self,
        state: &mut State,
        now: Time,
        input: Input<Pbft>,
        out: &mut Effects<Pbft>,
    ) -> Next<Pbft> {
        let next = state.step_any_role(now, input, out);
        if !matches!(next, Next::Stay) {
            return next;
        }
        if let Next::Become(role) = state.begin_view(now, out) {
            return Next::Become(role);
        }
        if self.is_over(state, now) {
            return Self::start(state, state.view.next(), out);
        }
        Next::Stay
    }

    fn retire(&mut self, _: &mut State, _: &mut Effects<Pbft>) {}
}
