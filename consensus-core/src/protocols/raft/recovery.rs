//! Rebuilds a replica's state from its records.

use super::{config::Config, log::TermAt, message::Term, record::Record, state::State};
use crate::{
    base::time::Time,
    contract::{error::RecoverError, log::Index, process::Token},
    storage::snapshot::Cut,
};

/// The state while records are replayed. `gap_since` is set while the log starts with entries whose
/// predecessors are missing and not covered by a snapshot yet.
///
/// The journal frees only whole segments, so a restart may find the newer part of the records that
/// were given up. Later records must replace or cover their entries.
struct Replay {
    state: State,
    gap_since: Option<Token>,
}

impl State {
    /// Rebuilds the state from durable records.
    pub(crate) fn recover(
        config: Config,
        now: Time,
        records: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let mut replay = Replay { state: Self::blank(config, now), gap_since: None };
        for (token, record) in records {
            replay.apply(token, record)?;
        }
        let Replay { mut state, gap_since } = replay;
        if let Some(token) = gap_since {
            return contradiction(token, "entries follow a gap in the log");
        }
        // Checked at the end, since the record of the entry's own term may have been deleted after
        // that of a later term was written.
        if state.log.last_term() > state.term {
            let reason = "the log has an entry of a later term than the replica's";
            return contradiction(state.durable, reason);
        }
        state.stable = state.log.last_index();
        state.committed = state.snapshots.covered();
        // The only voter campaigns at once, since it needs no other votes.
        if !state.membership().is_alone(state.id()) {
            state.reset_election_timer(now);
        }
        state.assume_live_leader(now);
        Ok(state)
    }
}

impl Replay {
    fn apply(&mut self, token: Token, record: Record) -> Result<(), RecoverError> {
        match record {
            Record::Vote { term, voted_for } => {
                let state = &mut self.state;
                if term < state.term {
                    return contradiction(token, "the term decreases");
                }
                state.term = term;
                state.voted_for = voted_for;
                state.vote_token = token;
            }
            Record::Append { after, entries } => {
                self.restart_after_gap(token, after)?;
                let state = &mut self.state;
                state.write(token, after, entries);
            }
            Record::Snapshot { cut, replaces } => self.cover(token, cut, replaces)?,
        }
        self.state.persisting = token;
        self.state.durable = token;
        Ok(())
    }

    /// Restarts the log if the predecessors of new entries are missing. They were deleted, so a
    /// later record must cover them.
    fn restart_after_gap(&mut self, token: Token, after: Index) -> Result<(), RecoverError> {
        let state = &mut self.state;
        let covered = state.snapshots.covered();
        if after == Index::ZERO && covered == Index::ZERO {
            state.log.reset(after, Term::default());
            self.gap_since = None;
        } else if after > state.log.last_index()
            || self.gap_since.is_some() && after < state.log.base()
        {
            state.retained.clear();
            // The remaining old records may hold only the last of the entries that these entries
            // replaced. These entries may still follow the snapshot directly.
            let preceding_cut = state.snapshots.cut().filter(|cut| cut.index == after).cloned();
            self.gap_since = preceding_cut.is_none().then_some(token);
            match preceding_cut {
                Some(cut) => state.start_log(&cut, Term(cut.term)),
                None => state.log.reset(after, Term::default()),
            }
        } else if after < state.log.base() {
            return contradiction(token, "entries replace others that a snapshot covers");
        }
        Ok(())
    }

    /// Removes the entries that a snapshot covers.
    fn cover(&mut self, token: Token, cut: Cut, replaces: bool) -> Result<(), RecoverError> {
        let state = &mut self.state;
        let index = cut.index;
        let term = Term(cut.term);
        let base = state.log.base();
        let last = state.log.last_index();
        if replaces || index > last {
            // The missing entries before it were deleted.
            state.start_log(&cut, term);
            state.retained.clear();
            self.gap_since = None;
        } else if (index > base || index == base && self.gap_since.is_none())
            && state.log.term_at(index) == TermAt::Known(term)
        {
            state.log.compact(index);
            state.configurations.cover(index, cut.membership.clone());
            self.gap_since = None;
        } else if index == base && self.gap_since.take().is_some() {
            let entries = state.log.from(index.next()).to_vec();
            state.start_log(&cut, term);
            state.extend(entries);
        } else if index >= base || self.gap_since.is_none() {
            return contradiction(token, "a snapshot contradicts the log");
        }
        state.retained.cover(token, index, state.log.last_index());
        state.snapshots.cover(cut);
        Ok(())
    }
}

fn contradiction<T>(token: Token, reason: &'static str) -> Result<T, RecoverError> {
    Err(RecoverError::Contradiction { token: token.0, reason })
}
