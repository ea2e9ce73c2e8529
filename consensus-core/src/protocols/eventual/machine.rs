//! Runs the commands and queries of a user's struct on a record.

use std::{
    cell::LazyCell,
    panic::{AssertUnwindSafe, catch_unwind},
};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    call::Failure,
    field::{Edit, FieldReader, FieldWriter, Mergeable},
    field_types::Survey,
    record::Record,
};
use crate::{
    base::{
        codec::to_compact,
        msgpack::{COMMAND_DEPTH_MAX, is_deeper, read_value},
    },
    state::{
        effects::EffectQuery,
        index::{Definition, Values},
        replica::{Rejection, export::ExportedState},
        reply::encode_reply,
        state_machine::{Cx, StateMachine, operation_name},
    },
};

type Reply = Result<Bytes, Failure>;

/// A decoded state. It takes its key and the name of an index, and adds its values in that index.
type IndexSource = Box<dyn Fn(&str, &str, &mut Values)>;

/// A state machine whose fields can be merged, without its type.
#[derive(Clone, Copy, Debug)]
pub struct Machine {
    apply: fn(&mut Edit, &mut Cx, &[u8]) -> Reply,
    answer: fn(&Record, &[u8]) -> Reply,
    pub(crate) state: fn(&Record) -> Reply,
    try_load: fn(&FieldReader<'_>) -> Result<(), Failure>,
    pub(super) version: u32,
    form: u32,
    pub(super) indexes: &'static [Definition],
    load_for_indexes: fn(&Record) -> Option<IndexSource>,
}

impl Machine {
    /// Returns the state machine `S`.
    pub const fn of<S: StateMachine + Mergeable>() -> Self {
        Self {
            apply: apply::<S>,
            answer: |record, query| encode(&load::<S>(record)?.answer(decode(query)?)),
            state: |record| encode(&load::<S>(record)?),
            try_load: |reader| Ok(S::load(reader).map(drop)?),
            version: S::VERSION,
            form: S::FORM,
            indexes: S::INDEX_DEFINITIONS,
            load_for_indexes: |record| {
                let state = load::<S>(record).ok()?;
                Some(Box::new(move |key, index, values| state.add_index_values(key, index, values)))
            },
        }
    }

    /// Runs a command. After a failure, `edit` must be dropped.
    pub(super) fn apply(&self, edit: &mut Edit, cx: &mut Cx, command: &[u8]) -> Reply {
        let apply = AssertUnwindSafe(|| (self.apply)(edit, cx, command));
        catch_unwind(apply).unwrap_or(Err(Failure::Panicked))
    }

    /// Returns a function that adds the values of a record's state in an index. A deleted state has
    /// none. The state is decoded in the first call, where the indexes catch a panic.
    pub(super) fn index_source(self, key: &str, record: &Record) -> impl Fn(&str, &mut Values) {
        let state = LazyCell::new(move || (self.load_for_indexes)(record));
        move |index, values| {
            if !record.is_live() {
                return;
            }
            match &*state {
                Some(add_values) => add_values(key, index, values),
                None => values.fail("its state cannot be read".to_owned()),
            }
        }
    }

    /// Builds the state of a record, and drops it.
    pub(super) fn try_load(&self, record: &Record, survey: Option<&Survey>) -> Result<(), Failure> {
        let reader = FieldReader { record, path: Vec::new(), survey };
        let load = AssertUnwindSafe(|| (self.try_load)(&reader));
        catch_unwind(load).unwrap_or(Err(Failure::Panicked))
    }

    pub(super) fn export(&self, record: &Record) -> ExportedState {
        let encode = AssertUnwindSafe(|| (self.state)(record));
        match catch_unwind(encode).unwrap_or(Err(Failure::Panicked)) {
            Ok(state) => ExportedState::Encoded { form: self.form, state },
            Err(failure) => ExportedState::Failed(failure.to_string()),
        }
    }

    pub(super) fn answer(&self, record: &Record, query: &[u8]) -> Reply {
        if EffectQuery::is_export(query) {
            return Ok(to_compact(&self.export(record)));
        }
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
    let reply = state.apply(cx, decode(command)?);
    if crate::state::undo::is_error(&reply) {
        return encode(&reply);
    }
    let reply = encode(&reply)?;
    edit.last = cx.last_dot();
    state.store(&mut FieldWriter { edit, path: Vec::new(), is_new: false })?;
    Ok(reply)
}

fn load<S: Mergeable>(record: &Record) -> Result<S, Failure> {
    Ok(S::load(&FieldReader { record, path: Vec::new(), survey: None })?)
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
