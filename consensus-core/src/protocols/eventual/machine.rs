//! Runs the commands and queries of a user's struct on a record.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    call::Failure,
    field::{Edit, FieldReader, FieldWriter, Mergeable},
    record::{Item, Record},
};
use crate::{
    base::msgpack::{COMMAND_DEPTH_MAX, is_deeper, read_value},
    state::{
        index::{Definition, Values},
        replica::{Rejection, encode_reply},
        state_machine::{Cx, StateMachine, operation_name},
    },
};

type Reply = Result<Bytes, Failure>;

/// A state machine whose fields can be merged, without its type.
#[derive(Clone, Copy, Debug)]
pub struct Machine {
    apply: fn(&mut Edit, &mut Cx, &[u8]) -> Reply,
    answer: fn(&Record, &[u8]) -> Reply,
    pub(crate) state: fn(&Record) -> Reply,
    pub(super) version: u32,
    pub(super) indexes: &'static [Definition],
    add_index_values: fn(&Record, &str, &mut Values),
}

impl Machine {
    /// Returns the state machine `S`.
    pub const fn of<S: StateMachine + Mergeable>() -> Self {
        Self {
            apply: apply::<S>,
            answer: |record, query| encode(&load::<S>(record)?.answer(decode(query)?)),
            state: |record| encode(&load::<S>(record)?),
            version: S::VERSION,
            indexes: S::INDEX_DEFINITIONS,
            add_index_values: |record, index, values| match load::<S>(record) {
                Ok(state) => state.add_index_values(index, values),
                Err(_) => values.fail("its state cannot be read".to_owned()),
            },
        }
    }

    /// Runs a command. After a failure, `edit` must be dropped.
    pub(super) fn apply(&self, edit: &mut Edit, cx: &mut Cx, command: &[u8]) -> Reply {
        let apply = AssertUnwindSafe(|| (self.apply)(edit, cx, command));
        catch_unwind(apply).unwrap_or(Err(Failure::Panicked))
    }

    /// Adds the values that a record's state has in an index. A deleted state has none.
    pub(super) fn add_index_values(&self, record: &Record, index: &str, values: &mut Values) {
        if record.items.values().any(Item::is_live) {
            (self.add_index_values)(record, index, values);
        }
    }

    pub(super) fn answer(&self, record: &Record, query: &[u8]) -> Reply {
        let answer = AssertUnwindSafe(|| (self.answer)(record, query));
        catch_unwind(answer).unwrap_or(Err(Failure::Panicked))
    }
}

fn apply<S: StateMachine + Mergeable>(edit: &mut Edit, cx: &mut Cx, command: &[u8]) -> Reply {
    let since = operation_name(command).map_or(1, S::since);
    if since > cx.version() {
        return Err(Failure::NotYet(since));
    }
    let mut state = load::<S>(&edit.record)?;
    let reply = encode(&state.apply(cx, decode(command)?))?;
    edit.last = cx.last_dot();
    state.store(&mut FieldWriter { edit, path: Vec::new(), is_new: false })?;
    Ok(reply)
}

fn load<S: Mergeable>(record: &Record) -> Result<S, Failure> {
    Ok(S::load(&FieldReader { record, path: Vec::new() })?)
}

fn decode<T: DeserializeOwned>(operation: &[u8]) -> Result<T, Failure> {
    if is_deeper(operation, COMMAND_DEPTH_MAX) {
        return Err(Failure::Invalid(format!("the call has over {COMMAND_DEPTH_MAX} levels")));
    }
    read_value(operation).map_err(|error| {
        Failure::Invalid(format!("this node cannot read the call: {error}; check its release"))
    })
}

fn encode(reply: &impl Serialize) -> Reply {
    encode_reply(&mut Vec::new(), reply, true).map_err(|rejection| match rejection {
        Rejection::ReplyTooLarge => Failure::TooLarge(format!("{rejection}; return less")),
        _ => Failure::Panicked,
    })
}
