//! The answer of a step, for the handler of its compensation.

use std::future::{Ready, ready};

use actix_web::{
    Error as ActixError, FromRequest, HttpMessage, HttpRequest, dev::Payload,
    error::ErrorInternalServerError,
};
use serde::de::DeserializeOwned;

use super::{once_service::StoredAnswer, read_answer};

/// The stored answer of the step, which is kept in the extensions of the request.
pub(super) struct Output(pub(super) Option<StoredAnswer>);

/// The output of the step that is to be undone, for the handler of a compensation behind
/// [`Once`](super::Once).
///
/// `None` if the output is unknown: the process crashed before the step was answered, or the answer
/// was too large to be stored. Then the handler has to undo whatever was done under the request's
/// key. If the answer is not a `T`, the request fails, and the saga treats the outcome as unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepOutput<T>(pub Option<T>);

impl<T: DeserializeOwned> FromRequest for StepOutput<T> {
    type Error = ActixError;
    type Future = Ready<Result<Self, ActixError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let extensions = request.extensions();
        let Some(Output(kept)) = extensions.get() else {
            return ready(Err(ErrorInternalServerError(
                "`StepOutput` needs a request to undo a step, in a handler behind `Once`",
            )));
        };
        let read = |kept: &StoredAnswer| read_answer(&kept.body);
        let brought = kept.as_ref().map(read).transpose().map(Self);
        ready(brought.map_err(|error| {
            ErrorInternalServerError(format!(
                "the output of the step does not have the type of `StepOutput`: {error}"
            ))
        }))
    }
}
