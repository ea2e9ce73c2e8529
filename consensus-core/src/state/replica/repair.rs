//! The entries with which an operator copies the states of one replica to all others.
//!
//! The operator's node marks an index of the log, reads the replicas at that index
//! (`inspection.rs`), and sends the chosen states in pieces. A piece counts only if it directly
//! follows the mark or the previous piece. So no command has run since the states were read, and a
//! repair never undoes one.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{AnyState, Read, Replica, Reply, StopReason};
use crate::{
    base::codec::{
        DecodeError, from_compact, put_all, put_bytes, take_all, take_bytes, take_u8, to_compact,
    },
    contract::log::Index,
    state::{request::MARK, transaction::Parts},
};

/// An entry of a repair. Its reply is its index, or `None` if it has come too late to count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairStep {
    /// Gives the replicas an index at which they are compared, and changes nothing.
    Mark,
    /// A part of the encoded states.
    Piece {
        /// The index of the mark, or of the previous piece.
        after: u64,
        /// The part.
        bytes: Bytes,
        /// Whether the states are now complete, and replace those of the replica.
        is_last: bool,
    },
}

impl RepairStep {
    /// The second byte of its encoding as a command.
    pub(super) const TAG: u8 = 16;
}

/// What the pieces of a repair contain together.
#[derive(Serialize, Deserialize)]
pub(super) struct Replacement {
    /// The version in which the encoding of the states last changed.
    pub(super) form: u32,
    /// Each key with an encoded family that has only its state, or is empty if it has none. A group
    /// without keys has its whole state under the empty key.
    pub(super) states: Vec<(String, Bytes)>,
}

/// The decoded states of a [`Replacement`].
pub(super) struct NewStates(Vec<(String, Box<dyn AnyState>)>);

/// The pieces of a replacement that is not complete.
#[derive(Clone, Debug)]
pub(super) struct Pieces {
    /// The index of the last piece. After any further entry, the pieces are void.
    index: Index,
    pieces: Vec<Bytes>,
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Checks a step before it enters the log.
    pub(super) fn check_repair_step(&self, step: &RepairStep) -> Result<(), String> {
        if !self.versions.reaches_floor() {
            return Err("not all members of the group know repairs yet".to_owned());
        }
        // Its states could not be checked now, and might stop all replicas later.
        if matches!(step, RepairStep::Piece { after, .. } if *after > self.applied.0) {
            return Err("the piece of a repair follows an entry that is not applied".to_owned());
        }
        Ok(())
    }

    /// Decodes the states if the next entry, which has this step, completes them. A replica that
    /// cannot decode them thus stops before it has changed anything.
    pub(super) fn read_new_states(&self, step: &RepairStep) -> Result<Option<Read>, StopReason> {
        let RepairStep::Piece { after, bytes, is_last: true } = step else { return Ok(None) };
        if *after != self.applied.0 {
            return Ok(None);
        }
        let mut encoded = self.pieces_up_to(self.applied).concat();
        encoded.extend_from_slice(bytes);
        let Replacement { form, states } =
            from_compact(&encoded, "repair").map_err(StopReason::UnreadableEntry)?;

        let mut decoded = Vec::new();
        for (key, encoded) in states {
            let state = self.state_type.decode(form, &*encoded);
            let state = state.map_err(|reason| self.unreadable_state("repair", &key, &reason))?;
            decoded.push((key, state));
        }
        Ok(Some(Read::NewStates(Box::new(NewStates(decoded)))))
    }

    /// Applies a step that completes no states.
    pub(super) fn execute_repair_step(&mut self, step: RepairStep) -> Reply {
        let previous = Index(self.applied.0 - 1);
        let mut pieces = self.pieces_up_to(previous).to_vec();
        self.repair = None;
        if let RepairStep::Piece { after, bytes, .. } = step {
            if after != previous.0 {
                return Ok(to_compact(&None::<u64>));
            }
            pieces.push(bytes);
            self.repair = Some(Box::new(Pieces { index: self.applied, pieces }));
        }
        Ok(to_compact(&Some(self.applied.0)))
    }

    /// Applies the last piece. Indexes follow the states, and timers stay as they are.
    #[cold]
    pub(super) fn replace_states(&mut self, NewStates(states): NewStates) -> Reply {
        self.repair = None;
        self.forget_spares();
        for (key, mut state) in states {
            // A later release, with further fields, may be replaying this entry.
            if let Some(kept) = &self.kept_fields {
                state.keep_fields(kept);
            }
            self.note_changed_key(key.as_bytes());
            self.machine.erased().replace_state(&key, &mut *state);
            self.record_repair(&key);
        }
        self.record_changes();
        // Watches and transactions that have read before this entry must read again.
        self.tables.transactions.note_change(&Parts::All, self.applied);
        Ok(to_compact(&Some(self.applied.0)))
    }

    /// Returns the pieces so far, if the entry at `index` has the last of them.
    fn pieces_up_to(&self, index: Index) -> &[Bytes] {
        match &self.repair {
            Some(repair) if repair.index == index => &repair.pieces,
            Some(_) | None => &[],
        }
    }

    /// Appends the pieces so far to a snapshot, if there are any. [`MARK`] tells them from the span
    /// that may follow, which is in MessagePack.
    pub(super) fn put_repair(&self, out: &mut Vec<u8>) {
        let pieces = self.pieces_up_to(self.applied);
        if !pieces.is_empty() {
            out.push(MARK);
            put_all(out, pieces.iter(), |out, piece| put_bytes(out, piece));
        }
    }

    /// Reads what [`Self::put_repair`] wrote.
    pub(super) fn take_repair(&mut self, input: &mut Bytes) -> Result<(), DecodeError> {
        if input.first() != Some(&MARK) {
            return Ok(());
        }
        take_u8(input)?;
        let mut pieces = Vec::new();
        take_all(input, |input| {
            pieces.push(take_bytes(input)?);
            Ok(())
        })?;
        self.repair = Some(Box::new(Pieces { index: self.applied, pieces }));
        Ok(())
    }
}
