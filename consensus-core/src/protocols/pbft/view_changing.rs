//! The change of views: replicas tell what was prepared, and the next primary begins its view
//! (section 4.4).

use super::{
    Pbft, Role,
    backup::Backup,
    message::{Message, NewView, Signed, View, ViewChange},
    mutant::Mutant,
    new_view::Beginning,
    primary::Primary,
    record::Record,
    state::State,
};
use crate::{
    base::time::Time,
    contract::{
        process::{Effects, Input},
        role::{Next, Step},
    },
};

/// The role of a replica that has left its view and waits for the next one.
#[derive(Clone, Debug)]
pub struct ViewChanging {
    /// The time since when a quorum has changed to this view or a later one.
    since: Option<Time>,
}

impl ViewChanging {
    /// Leaves the view for `view`. The tick lets this replica begin the view at once if it is the
    /// primary, and the others wait for it.
    pub(super) fn start(state: &mut State, view: View, out: &mut Effects<Pbft>) -> Next<Pbft> {
        state.set_view(view);
        state.suspicion.failed_views += 1;
        let mut prepared = Vec::new();
        if !state.config.has_bug(Mutant::PreparedNotTold) {
            prepared.extend(state.slots.values().filter_map(|slot| slot.prepared.clone()));
        }
        let change =
            state.config.sign(ViewChange { view, watermark: state.watermark.clone(), prepared });
        state.persist(Record::ViewChange(change.clone()), out);
        state.view_changes.insert(state.config.id(), change.clone());
        state.send_all(&Message::ViewChange(change), out);
        Next::Redeliver(Self { since: None }.into(), Input::Tick)
    }

    /// Waits for the primary of this view, but only once it can begin (PBFT-P09).
    fn is_late(&mut self, state: &State) -> bool {
        let changed =
            state.view_changes.values().filter(|change| change.body.view >= state.view).count();
        changed >= state.config.quorum()
            && state.now.since(*self.since.get_or_insert(state.now)) >= state.view_timeout()
    }
}

impl Step<Pbft> for ViewChanging {
    fn name(&self) -> &'static str {
        "view change"
    }

    fn step(
        &mut self,
        state: &mut State,
        _: Time,
        input: Input<Pbft>,
        out: &mut Effects<Pbft>,
    ) -> Next<Pbft> {
        if let Some(next) = state.step_any_role(input, out).or_else(|| state.begin_view(out)) {
            return next;
        }
        let is_late = self.is_late(state);
        state.watch_primary(is_late, out);
        state.leave_view_if_wanted(out)
    }

    fn retire(&mut self, _: &mut State, _: &mut Effects<Pbft>) {}
}

impl State {
    /// Returns the role for this replica's view.
    pub(super) fn role(&self) -> Role {
        match (self.has_begun(), self.is_primary()) {
            (false, _) => ViewChanging { since: None }.into(),
            (true, false) => Backup.into(),
            (true, true) => Primary::new(self).into(),
        }
    }

    /// Leaves the view if a correct replica wants that, or if the primary itself has left.
    pub(super) fn leave_view_if_wanted(&mut self, out: &mut Effects<Pbft>) -> Next<Pbft> {
        if let Some(view) = self.view_to_join() {
            for suspect in self.suspicion.wanting(view) {
                self.send_all(&Message::Suspect(suspect.clone()), out);
            }
            return ViewChanging::start(self, view, out);
        }
        // A primary that has moved on to a later view has given up this one.
        let of_primary = self.view_changes.get(&self.primary());
        let Some(resigned) = of_primary.filter(|change| change.body.view > self.view) else {
            return Next::Stay;
        };
        self.send_all(&Message::ViewChange(resigned.clone()), out);
        ViewChanging::start(self, self.view.next(), out)
    }

    /// Keeps the view change of another replica. An invalid one hides no other (PBFT-P07).
    pub(super) fn on_view_change(&mut self, change: Signed<ViewChange>) {
        let known = self.view_changes.get(&change.signer).map(|known| known.body.view);
        let is_new = self.awaits(change.body.view) && Some(change.body.view) > known;
        if is_new && change.signer != self.config.id() && self.config.is_valid_view_change(&change)
        {
            self.view_changes.insert(change.signer, change);
        }
    }

    /// Returns whether this replica can still enter a view.
    pub(super) fn awaits(&self, view: View) -> bool {
        view > self.view || view == self.view && !self.has_begun()
    }

    /// Begins the view if this replica is its primary, and a quorum waits for it.
    fn begin_view(&mut self, out: &mut Effects<Pbft>) -> Option<Next<Pbft>> {
        let view = self.view;
        let quorum = self.config.quorum();
        let changes = self.view_changes.values().filter(|change| change.body.view == view);
        if !self.is_primary() || changes.clone().count() < quorum {
            return None;
        }
        let view_changes: Vec<_> = changes.take(quorum).cloned().collect();
        let beginning = Beginning::of(&self.config, view, &view_changes);
        let pre_prepares =
            beginning.proposals.iter().map(|proposal| self.config.sign(*proposal)).collect();
        let new_view = self.config.sign(NewView { view, view_changes, pre_prepares });
        Some(self.enter(&new_view, beginning, out))
    }

    /// Enters a view. An invalid message changes nothing: any replica could send it (PBFT-P12).
    pub(super) fn on_new_view(
        &mut self,
        new_view: &Signed<NewView>,
        out: &mut Effects<Pbft>,
    ) -> Option<Next<Pbft>> {
        if !self.awaits(new_view.body.view) {
            return None;
        }
        let beginning = self.config.check_new_view(new_view)?;
        Some(self.enter(new_view, beginning, out))
    }

    fn enter(
        &mut self,
        new_view: &Signed<NewView>,
        beginning: Beginning,
        out: &mut Effects<Pbft>,
    ) -> Next<Pbft> {
        // Otherwise the primary could propose other batches for the positions before its first one.
        self.raise_watermark(beginning.watermark, out);
        self.persist(Record::NewView(new_view.clone()), out);
        self.set_new_view(new_view);
        tracing::info!(view = self.view.0, primary = %self.primary(), "a new view begins");
        if self.is_primary() {
            self.send_all(&Message::NewView(new_view.clone()), out);
        }
        for proposed in &new_view.body.pre_prepares {
            self.accept(proposed, out);
        }
        for waiting in self.pool.after(0) {
            self.send_to_primary(&waiting.request, out);
        }
        Next::Redeliver(self.role(), Input::Tick)
    }

    pub(super) fn set_new_view(&mut self, new_view: &Signed<NewView>) {
        let view = new_view.body.view;
        self.set_view(view);
        self.new_view = Some(new_view.clone());
        self.view_changes.retain(|_, change| change.body.view > view);
    }
}
