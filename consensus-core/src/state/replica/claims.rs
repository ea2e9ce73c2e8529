//! Applies the claims of leaders, and keeps a replica from running what it must not. `history/`
//! explains the rules.

use std::collections::BTreeSet;

use super::{AnyState, GroupCommand, Replica, StopReason};
use crate::{
    contract::log::Index,
    state::{
        history::{Additions, Authority, Build, Builds, Claim, Recorded},
        request::Call,
        secret::Secret,
    },
};

impl<S: AnyState + ?Sized> Replica<S> {
    /// Says which build this is. Without that, the replica runs the commands of every build.
    pub fn set_builds(&mut self, builds: Option<Builds>) {
        self.builds = builds;
    }

    /// Returns whose results count.
    pub fn authority(&self) -> Authority {
        self.history.authority
    }

    /// Returns whether the state has results that no receipt has confirmed. No caller may see it.
    #[inline]
    pub fn is_unconfirmed(&self) -> bool {
        self.history.unconfirmed.entries > 0
    }

    /// Returns the index of the last entry that this process has run, and another build might not.
    pub fn last_command(&self) -> Index {
        self.last_command
    }

    pub(crate) fn claimed_by(&self) -> Option<Build> {
        self.history.claimed_by
    }

    pub(crate) fn has_secret(&self) -> bool {
        self.history.secret.is_some()
    }

    /// Returns this program's schema, unless the group has recorded it.
    pub(crate) fn unrecorded_schema(&self) -> Option<bytes::Bytes> {
        let own = (self.state_type.description?.schema)();
        self.history.schema.as_ref().is_none_or(|recorded| recorded.text != own).then_some(own)
    }

    #[inline]
    pub(crate) fn awaits_receipts(&self) -> bool {
        matches!(self.history.authority, Authority::Receipts { .. })
    }

    pub(super) fn own_build(&self) -> Option<Build> {
        self.builds.as_ref().map(|builds| builds.own)
    }

    /// Returns whether a command that writes to a new field is refused. Otherwise an earlier
    /// release runs it too, and this replica must get the same state.
    pub(super) fn refuses_new_fields(&self) -> bool {
        let oldest = self.history.authority.oldest_program();
        oldest.is_some_and(|oldest| oldest >= self.program.version()) && self.undoes_failures()
    }

    /// Checks that this build may run an entry.
    #[inline]
    pub(super) fn check_authority(&self, entry: &[u8]) -> Result<(), StopReason> {
        if let (Authority::Build { build, .. }, Some(builds)) =
            (&self.history.authority, &self.builds)
            && *build != builds.own
            && !builds.replays(Some(*build))
            && GroupCommand::may_use_state(entry)
            && !self.bugs.has(super::Mutant::OtherBuildReplays)
        {
            return Err(StopReason::OtherBuild(*build));
        }
        Ok(())
    }

    /// Counts an entry that needs a receipt. Any entry after the first may change the states that
    /// the leader has hashed, so it counts too.
    #[inline]
    pub(super) fn count_for_receipt(&mut self, entry: &[u8]) {
        if self.awaits_receipts() && (self.is_unconfirmed() || GroupCommand::may_use_state(entry)) {
            self.history.unconfirmed.add_entry(self.own_build());
            self.last_command = self.applied;
        }
    }

    /// Notes the reply to a command, and that its state may have changed.
    #[cold]
    pub(super) fn note_result(&mut self, command: &[u8], reply: Option<&[u8]>) {
        let key = self.key_of_command(command);
        let unconfirmed = &mut self.history.unconfirmed;
        unconfirmed.add_reply(command, reply, &self.additions.fields);
        unconfirmed.keys.extend(key.map(str::to_owned));
    }

    /// Returns the keys of the states that the commands among these calls use.
    pub(super) fn keys_changed_by<'a>(
        &self,
        calls: impl Iterator<Item = &'a Call>,
    ) -> BTreeSet<String> {
        let key_of = |call: &Call| match call {
            Call::Query(_) => None,
            Call::Command(_) if !self.state_type.is_family => Some(String::new()),
            Call::Command(_) => Some(self.state_type.key_if_readable(call)?.into_text()),
        };
        calls.filter_map(key_of).collect()
    }

    /// Notes that a command has written to a new field, and that the value is dropped.
    pub(super) fn note_lost_write(&mut self, field: &'static str) {
        self.local.discarded_field = Some(field);
        self.history.unconfirmed.has_lost_write |= self.awaits_receipts();
    }

    /// Checks a claim that a replica proposes under PBFT. It may be a lie, which must stop nobody.
    pub(super) fn check_untrusted_claim(&self, claim: &Claim) -> Result<(), String> {
        let own_schema = self.state_type.description.map(|description| (description.schema)());
        let has_other_schema = claim.schema.is_some() && claim.schema != own_schema;
        if claim.next != Authority::Any || has_other_schema {
            return Err("the claim is not one that this program would make".to_owned());
        }
        Ok(())
    }

    /// Checks that this program agrees with a claim.
    pub(super) fn read_claim(&self, claim: &Claim) -> Result<(), StopReason> {
        if let Some(text) = &claim.schema {
            self.admit_schema(&self.next_record(text))?;
        }
        let unconfirmed = &self.history.unconfirmed;
        let Some(builds) = &self.builds else { return Ok(()) };
        match &claim.receipt {
            Some(receipt)
                if unconfirmed.is_covered_by(receipt)
                    && unconfirmed.run_by != claim.by
                    && !builds.replays(claim.by) =>
            {
                self.compare_with(receipt).map_err(|what| self.explain_difference(what, claim.by))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns why this replica stops, whose results differ from those of the build `by`.
    fn explain_difference(&self, what: String, by: Option<Build>) -> StopReason {
        // While this release was away, the others did not imitate it, as before a rollback. They
        // do again when it is back, so a snapshot is all that it needs.
        let oldest = self.history.authority.oldest_program();
        let was_away = oldest.is_some_and(|oldest| oldest > self.program.version());
        match by {
            Some(build) if was_away => StopReason::OtherBuild(build),
            Some(_) | None => StopReason::OtherResults { what, by },
        }
    }

    /// Applies a claim that [`Self::read_claim`] has accepted.
    #[cold]
    pub(super) fn apply_claim(&mut self, claim: Claim) {
        // Only a faulty replica sends it so early. A snapshot could not keep it.
        if !self.versions.has_claims() {
            return;
        }
        let unconfirmed = &mut self.history.unconfirmed;
        if claim.receipt.is_some_and(|receipt| unconfirmed.is_covered_by(&receipt)) {
            unconfirmed.begin_next_round();
        }
        if let (None, Some(entropy)) = (&self.history.secret, claim.entropy) {
            self.history.secret = Some(Secret { entropy, since: self.seen_index().0 });
            self.forget_spares();
        }
        if self.is_unconfirmed() {
            return;
        }
        self.history.authority = claim.next;
        self.history.claimed_by = claim.by;
        if let Some(text) = &claim.schema {
            self.history.schema = Some(self.next_record(text));
            self.check_schema().expect("the claim was read before");
        }
    }

    fn next_record(&self, text: &[u8]) -> Recorded {
        Recorded::after(self.history.schema.clone(), text, self.versions.program)
    }

    /// Checks that this program may use the data of a group with the recorded schema.
    pub(super) fn check_schema(&mut self) -> Result<(), StopReason> {
        if let Some(recorded) = &self.history.schema {
            self.additions = self.admit_schema(recorded)?;
        }
        Ok(())
    }

    fn admit_schema(&self, recorded: &Recorded) -> Result<Additions, StopReason> {
        match &self.state_type.description {
            // A tool that reads only the tables pretends to be another program.
            Some(description) if self.program == self.state_type.program => {
                recorded.admit(description).map_err(StopReason::UnsafeChange)
            }
            Some(_) | None => Ok(Additions::default()),
        }
    }
}
