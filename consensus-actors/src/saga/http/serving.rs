//! The side of the service: reading the requests of sagas, and answering them.

use std::{
    future::{Ready, ready},
    str::FromStr,
};

use actix_web::{
    FromRequest, HttpRequest, HttpResponse, Responder,
    body::BoxBody,
    dev::Payload,
    error::ErrorBadRequest,
    http::{
        StatusCode,
        header::{HeaderMap, RETRY_AFTER},
    },
};
use consensus_core::saga::{Age, CoordinatorId, EffectKey, Epoch, Place};
use serde::Serialize;

use super::{
    super::{Guarded, Request},
    IDEMPOTENCY_KEY, REJECTED, Rejected, SAGA_COORDINATOR, SAGA_EPOCH, SAGA_OLDEST, SAGA_PLACE,
};

/// The body of a response that neither completes nor rejects a step.
#[derive(Serialize)]
struct Refused {
    refused: &'static str,
}

/// The saga's request according to the headers. If a header is missing, the response is 400 and
/// names that header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FromSaga(pub Request);

impl FromRequest for FromSaga {
    type Error = actix_web::Error;
    type Future = Ready<Result<Self, Self::Error>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        ready(read(request.headers()).map(Self).map_err(ErrorBadRequest))
    }
}

/// Reads the saga's request from the headers.
pub(super) fn read(headers: &HeaderMap) -> Result<Request, String> {
    let key: EffectKey = parsed(headers, IDEMPOTENCY_KEY)?;
    let coordinator = text(headers, SAGA_COORDINATOR)?;
    let coordinator = u64::from_str_radix(coordinator, 16).map_err(|error| {
        let needed = "16 hexadecimal digits are needed";
        format!("the header {SAGA_COORDINATOR} is {coordinator:?}; {needed}: {error}")
    })?;
    let epoch = Epoch(parsed(headers, SAGA_EPOCH)?);
    let age = Age {
        place: Place(parsed(headers, SAGA_PLACE)?),
        oldest: Place(parsed(headers, SAGA_OLDEST)?),
    };
    Ok(Request { key, coordinator: CoordinatorId(coordinator), epoch, age })
}

fn parsed<T: FromStr<Err: std::fmt::Display>>(
    headers: &HeaderMap,
    name: &str,
) -> Result<T, String> {
    let text = text(headers, name)?;
    text.parse().map_err(|error| format!("the header {name} is {text:?}: {error}"))
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Result<&'a str, String> {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    value.ok_or_else(|| {
        format!(
            "the header {name} is missing; a request for a step needs all headers of \
             `SagaCx::headers`"
        )
    })
}

impl<T: Serialize> Responder for Guarded<T> {
    type Body = BoxBody;

    fn respond_to(self, _: &HttpRequest) -> HttpResponse<BoxBody> {
        match self {
            Self::Done(value) => HttpResponse::Ok().json(value),
            Self::Rejected(rejected) => {
                let status = StatusCode::from_u16(REJECTED).unwrap_or(StatusCode::CONFLICT);
                HttpResponse::build(status).json(Rejected { rejected })
            }
            Self::Refused => {
                HttpResponse::PreconditionFailed().insert_header((RETRY_AFTER, "1")).json(Refused {
                    refused: "nothing was done: a newer executor has taken over, or the step was \
                              undone, or an earlier request for it has not finished",
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use actix_web::{App, http::StatusCode, test, web};

    use super::*;
    use crate::saga::{Op, SagaCx, SagaId, StepId, StepOutcome};

    async fn take(FromSaga(of): FromSaga, how: web::Path<String>) -> Guarded<String> {
        match how.as_str() {
            "done" => Guarded::Done(of.key.to_string()),
            "rejected" => Guarded::Rejected("none left".to_owned()),
            _ => Guarded::Refused,
        }
    }

    fn cx() -> SagaCx {
        let key = EffectKey { saga: SagaId(7), step: StepId(2), op: Op::Action, round: 1 };
        let age = Age { place: Place(3), oldest: Place(2) };
        SagaCx::of(Request { key, coordinator: CoordinatorId(0xabc), epoch: Epoch(9), age })
    }

    /// Sends a request with these headers, and returns the status and body of the response.
    async fn asked(how: &str, headers: &[(&'static str, String)]) -> (StatusCode, Vec<u8>) {
        let app = App::new().route("/take/{how}", web::post().to(take));
        let app = test::init_service(app).await;
        let mut request = test::TestRequest::post().uri(&format!("/take/{how}"));
        for (name, value) in headers {
            request = request.insert_header((*name, value.as_str()));
        }
        let response = test::call_service(&app, request.to_request()).await;
        (response.status(), test::read_body(response).await.to_vec())
    }

    // Goal: a service understands the headers of a step, and the step understands the response, for
    // each of the three outcomes.
    #[actix_web::test]
    async fn step_and_service_understand_each_other() {
        let cx = cx();
        for (how, outcome) in [
            ("done", StepOutcome::Done(cx.key().to_string())),
            ("rejected", StepOutcome::Rejected("none left".to_owned())),
            ("refused", StepOutcome::Unknown),
        ] {
            let (status, body) = asked(how, &cx.headers()).await;
            assert_eq!(StepOutcome::<String>::from_response(status.as_u16(), &body), outcome);
        }
    }

    // Goal: if a header is missing or invalid, the response names it.
    #[actix_web::test]
    async fn missing_or_invalid_header_is_named() {
        let headers = cx().headers();
        for (place, (name, _)) in headers.iter().enumerate().take(5) {
            let mut without = headers.to_vec();
            let mut odd = headers.to_vec();
            without.remove(place);
            odd[place].1 = "?".to_owned();
            for headers in [without, odd] {
                let (status, body) = asked("done", &headers).await;
                assert_eq!(status, StatusCode::BAD_REQUEST);
                assert!(String::from_utf8_lossy(&body).contains(name));
            }
        }
    }

    // Goal: only the two agreed statuses with their bodies count as final answers.
    #[actix_web::test]
    async fn other_responses_are_unknown_outcomes() {
        for (status, body) in [
            (200, "no json"),
            (204, ""),
            (200, " "),
            (409, "in use"),
            (409, "{}"),
            (404, "{\"rejected\": \"no\"}"),
            (500, "{\"rejected\": \"no\"}"),
            (302, "7"),
        ] {
            let outcome = StepOutcome::<u32>::from_response(status, body.as_bytes());
            assert_eq!(outcome, StepOutcome::Unknown, "{status} {body}");
        }
    }

    // Goal: an answer without a body is valid for a step without output.
    #[actix_web::test]
    async fn response_without_a_body_means_null() {
        for (status, body) in [(204, ""), (200, ""), (202, "\r\n"), (200, "null")] {
            let outcome = StepOutcome::<()>::from_response(status, body.as_bytes());
            assert_eq!(outcome, StepOutcome::Done(()), "{status} {body:?}");
        }
        let outcome = StepOutcome::<Option<u32>>::from_response(204, b"");
        assert_eq!(outcome, StepOutcome::Done(None));
        assert_eq!(StepOutcome::<()>::from_response(500, b""), StepOutcome::Unknown);
    }

    // Goal: each attempt is a span of its own in the trace of its saga.
    #[actix_web::test]
    async fn an_attempt_is_a_span_of_its_saga() {
        let [.., (_, first)] = cx().headers();
        let [.., (_, second)] = SagaCx { attempt: 2, ..cx() }.headers();
        assert!(first.starts_with(&format!("00-{:032x}-", 7)) && first.ends_with("-01"));
        assert_eq!(first.len(), 55);
        assert_ne!(first, second);
    }
}
