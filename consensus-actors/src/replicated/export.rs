//! Reads the states themselves, and converts them to lines of JSON.

use std::{
    io::Read,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use consensus_core::{
    StateMachine,
    effects::EffectQuery,
    internal::{ExportedState, users_key},
    msgpack::Nils,
    replica::AnyState,
};
use serde_json::{Value, value::to_raw_value};

use super::scan::{Page, ScanPlan, blame_release, check_limit};
use crate::{
    base::{
        error::{Code, Error, Result},
        json::{untyped, with_infinities},
    },
    group::{
        calls::{call::Call, pending_call::CallSink},
        hosted::HostedType,
    },
};

/// Converts a state through its own type, since a UUID, for example, is a text only in JSON.
pub(super) fn state_to_json<S: StateMachine>(
    form: u32,
    mut input: &mut dyn Read,
) -> Result<String, String> {
    let state = S::restore(form, &mut input).map_err(|error| error.to_string())?;
    let typed = match to_raw_value(&state) {
        Ok(json) if !json.get().contains("null") => return Ok(Box::<str>::from(json).into()),
        typed => typed,
    };
    let mut encoded = Vec::new();
    state.write_to(&mut encoded, Nils::Ignored).map_err(|error| error.to_string())?;
    let json = match typed {
        Ok(json) => with_infinities(json, &encoded),
        // JSON has no maps whose keys are tuples or structs.
        Err(_) => untyped(&encoded),
    };
    json.map(|json| json.get().to_owned()).map_err(|error| error.message().to_owned())
}

pub(super) fn refuse(_: u32, _: &mut dyn Read) -> Result<String, String> {
    Err("it belongs to the framework; for sagas, use `saga list`".to_owned())
}

/// Reads a page of the states of a family.
pub(crate) async fn read_states(mut plan: ScanPlan) -> Result<Page<(String, ExportedState)>> {
    check_limit(plan.range.limit)?;
    plan.range.query = Some(EffectQuery::Export.to_request());
    plan.run().await.map_err(|error| blame_release(error, "an export"))?.decoded()
}

/// Reads the state of a group without keys.
pub(crate) async fn read_only_state(group: Arc<dyn CallSink>) -> Result<ExportedState> {
    let call = Call::<ExportedState>::of_effect_query(group, &EffectQuery::Export);
    call.await.map_err(|error| blame_release(error, "an export"))
}

impl HostedType {
    /// Returns the line for a state that a replica has sent. Its key is the stored one.
    pub(crate) fn export_line(&self, key: Option<&str>, state: ExportedState) -> Result<String> {
        Ok(self.line_of(key, &self.exported_to_json(key, state)?))
    }

    /// Returns the JSON of the state with a stored key. The thread needs a stack for any state.
    pub(crate) fn exported_to_json(
        &self,
        key: Option<&str>,
        state: ExportedState,
    ) -> Result<String> {
        let (form, state) = match state {
            ExportedState::Encoded { form, state } => (form, state),
            ExportedState::Failed(reason) => return Err(not_exported(key, &reason)),
        };
        if form > self.state.program.form() {
            let message = "the states have the form of a later release; ask a node that is updated";
            return Err(Error::new(Code::NotYet, message));
        }
        self.read_as_json(key, form, &mut &*state)
    }

    /// Reads one encoded state, and returns its line. The thread needs a stack for any state.
    pub(crate) fn read_export_line(
        &self,
        key: Option<&str>,
        form: u32,
        input: &mut dyn Read,
    ) -> Result<String> {
        Ok(self.line_of(key, &self.read_as_json(key, form, input)?))
    }

    fn read_as_json(&self, key: Option<&str>, form: u32, input: &mut dyn Read) -> Result<String> {
        let to_json = self.of_key(key.unwrap_or_default()).state_to_json;
        let key = key.map(|key| users_key(key, self.is_keyspace()));
        let converted = catch_unwind(AssertUnwindSafe(|| to_json(form, input)));
        let converted = converted.unwrap_or_else(|_| Err("converting it panics".to_owned()));
        converted.map_err(|reason| not_exported(key, &reason))
    }

    fn line_of(&self, key: Option<&str>, state: &str) -> String {
        match key.map(|key| users_key(key, self.is_keyspace())) {
            Some(key) => format!(r#"{{"key":{},"state":{state}}}"#, Value::from(key)),
            None => format!(r#"{{"state":{state}}}"#),
        }
    }
}

fn not_exported(key: Option<&str>, reason: &str) -> Error {
    let of_key = key.map(|key| format!(" of {key:?}")).unwrap_or_default();
    Error::new(Code::Undecodable, format!("the state{of_key} cannot be exported: {reason}"))
}
